//! Bounds on the bytes that members send to each other, and that wait for a link or a disk.

use core::time::Duration;

/// Maximum payload of the records in one message, in bytes.
pub const CHUNK_BYTES: usize = 1 << 20;
/// The same for a member that catches up while appends continue. Smaller messages delay the appends for a
/// shorter time.
pub const SMALL_CHUNK_BYTES: usize = 64 << 10;
/// When the writes that wait for its disk take this much memory, in bytes, a member that catches up asks for no more.
pub const LEARN_BACKLOG_BYTES: usize = 16 << 20;
/// Rate at which a member serves records to all members that catch up while appends continue, in bytes per second.
/// Twice the rate of the appends is added, so that a member catches up whatever is appended.
pub const LEARN_BYTES_PER_SECOND: u64 = 40 << 20;
/// The slowest link, in bytes per second, for which timers allow at first. They back off on slower ones.
pub const SLOWEST_LINK: u64 = 512 << 10;
/// Maximum size of the values that are in flight to one member, in Accepts or forwarded commands that it has not
/// answered, in bytes. Further ones wait for a response. A single value that is larger goes alone. It is also the largest
/// window of catch-up, and bounds the records that a member holds far beyond a gap.
pub const PIPELINE_BYTES: usize = 8 << 20;
/// Maximum size of the values that a leader has proposed and that are not known to be chosen, in bytes. Above
/// it the leader forms no new batch. It bounds what the next leader has to read and propose again.
pub const PROPOSED_BYTES: usize = 16 << 20;
/// Maximum memory of the writes that wait for a follower's disk, in bytes, with the overhead of each. The follower
/// drops further Accepts as if they had been lost, and learns their slots later.
pub const ACCEPT_BACKLOG_BYTES: usize = 32 << 20;
/// Memory of an entry beside its payload, in bytes. Bounds count the overhead of other small things as multiples of it, so
/// that they hold for many small items as for few large ones.
pub const ITEM_BYTES: usize = 64;
/// Memory of a waiting request beside its entries, in units of [`ITEM_BYTES`].
pub const REQUEST_ITEMS: usize = 8;

/// The byte limits of one member. Members need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// [`CHUNK_BYTES`].
    pub chunk: usize,
    /// [`SMALL_CHUNK_BYTES`].
    pub small_chunk: usize,
    /// [`LEARN_BACKLOG_BYTES`].
    pub learn_backlog: usize,
    /// [`LEARN_BYTES_PER_SECOND`].
    pub learn_rate: u64,
    /// [`SLOWEST_LINK`].
    pub slowest_link: u64,
    /// [`PIPELINE_BYTES`].
    pub pipeline: usize,
    /// [`PROPOSED_BYTES`].
    pub proposed: usize,
    /// [`ACCEPT_BACKLOG_BYTES`].
    pub accept_backlog: usize,
    /// [`ITEM_BYTES`].
    pub item: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            chunk: CHUNK_BYTES,
            small_chunk: SMALL_CHUNK_BYTES,
            learn_backlog: LEARN_BACKLOG_BYTES,
            learn_rate: LEARN_BYTES_PER_SECOND,
            slowest_link: SLOWEST_LINK,
            pipeline: PIPELINE_BYTES,
            proposed: PROPOSED_BYTES,
            accept_backlog: ACCEPT_BACKLOG_BYTES,
            item: ITEM_BYTES,
        }
    }
}

impl Bounds {
    /// Returns the default bounds divided by `divisor`, each at least one byte: for simulations, whose
    /// entries are that much smaller.
    pub fn scaled_down(divisor: usize) -> Bounds {
        let divisor = divisor.max(1);
        let part = |bytes: usize| (bytes / divisor).max(1);
        let rate = |bytes: u64| (bytes / divisor as u64).max(1);
        let Bounds {
            chunk,
            small_chunk,
            learn_backlog,
            learn_rate,
            slowest_link,
            pipeline,
            proposed,
            accept_backlog,
            item,
        } = Bounds::default();
        Bounds {
            chunk: part(chunk),
            small_chunk: part(small_chunk),
            learn_backlog: part(learn_backlog),
            learn_rate: rate(learn_rate),
            slowest_link: rate(slowest_link),
            pipeline: part(pipeline),
            proposed: part(proposed),
            accept_backlog: part(accept_backlog),
            item: part(item),
        }
    }

    /// Time that `bytes` may take on the slowest link, not counting the first small chunk. Timers allow for
    /// it.
    pub fn max_transit_time(&self, bytes: usize) -> Duration {
        let bytes = bytes.saturating_sub(self.small_chunk) as u64;
        Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / self.slowest_link)
    }
}
