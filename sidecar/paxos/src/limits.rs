//! Bounds on all input from outside. Those that decide how an entry is applied are replicated
//! ([`crate::settings::Limits`]); these are the highest values that settings can have.

pub use crate::types::settings::{BATCH_BYTES, CONFLICT_WINDOW, ENTRY_BYTES, SESSION_ROWS};
use core::time::Duration;

/// Maximum number of entries in one command, and in one slot's batch.
pub const BATCH_ENTRIES: usize = 4_096;
/// Maximum size of an encoded value, in bytes: a full batch in which each entry has its own command with the
/// longest name or key.
pub const VALUE_BYTES: usize = BATCH_BYTES + BATCH_ENTRIES * 320 + BATCH_FIELDS_BYTES + 1_024;
/// Maximum number of headers of one entry.
pub const HEADERS: usize = 32;
/// Maximum length of a header's name, in bytes; the minimum is 1.
pub const HEADER_NAME_BYTES: usize = 64;
/// Maximum length of a header's value, in bytes.
pub const HEADER_VALUE_BYTES: usize = 1_024;
/// Maximum number of headers in one command, over all its entries. It bounds the memory that one request can
/// take.
pub const REQUEST_HEADERS: usize = 8_192;
/// Maximum number of tags of one entry, and of one item of a query.
pub const TAGS: usize = 64;
/// Maximum length of a tag or a type, in bytes; the minimum is 1.
pub const TAG_BYTES: usize = 255;
/// Maximum number of tags in one command, over all its entries.
pub const REQUEST_TAGS: usize = 8_192;
/// Maximum number of items of a query.
pub const QUERY_ITEMS: usize = 128;
/// Maximum number of types and tags in a query, over all its items.
pub const QUERY_TERMS: usize = 1_024;
/// Maximum number of candidates that one page of a filtered read examines.
pub const PAGE_CANDIDATES: usize = 65_536;
/// Maximum number of queues.
pub const QUEUES: usize = 256;
/// Maximum sum of the queues' quotas of jobs, and likewise of dead letters.
pub const QUEUE_ROWS: usize = 65_536;
/// Maximum total length of the types and tags in a queue's query, in bytes.
pub const QUEUE_QUERY_BYTES: usize = 16 << 10;
/// Maximum delay of a job.
pub const QUEUE_DELAY: Duration = Duration::from_secs(24 * 3_600);
/// Length of a job's lease.
pub const QUEUE_LEASE: core::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=QUEUE_DELAY;
/// Maximum number of jobs that one request claims, settles, requeues or discards by name.
pub const JOBS_PER_REQUEST: usize = 1_000;
/// Maximum number of matches that one claim offers to its queue.
pub const SCAN_MATCHES: usize = 4_096;
/// Maximum length of a dead letter's error, in bytes.
pub const JOB_ERROR_BYTES: usize = 256;
/// Maximum size of a batch's optional fields, encoded, in bytes.
pub const BATCH_FIELDS_BYTES: usize = 1_024;
/// Maximum number of commands of one session whose outcomes are remembered until the client confirms that it has
/// them.
pub const SESSION_WINDOW: usize = 4_096;
/// Maximum length of an idempotency key, in bytes; the minimum is 1.
pub const KEY_BYTES: usize = 64;
/// Maximum number of named consumers.
pub const CONSUMERS: usize = 1_024;
/// How long a consumer's owner may be silent before the consumer is removed automatically.
pub const CONSUMER_EXPIRY: core::ops::RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(100 * 365 * 24 * 3_600);
/// Maximum number of application checkpoints that the log keeps track of.
pub const CHECKPOINTS: usize = 8;
/// Maximum number of snapshot points: slots at which every member takes a snapshot, kept until the log is trimmed past
/// them.
pub const SNAPSHOT_POINTS: usize = 64;
/// Maximum size of an encoded system state, which is a snapshot, in bytes. It bounds the memory used to
/// assemble a fetched one.
pub const SNAPSHOT_BYTES: u64 = 512 << 20;
/// Maximum number of members in one configuration, learners included.
pub const MEMBERS: usize = 31;
/// Maximum length of a member's name, in bytes.
pub const NAME_BYTES: usize = 253;
/// Number of slots between a configuration entry and its effect.
pub const ALPHA: core::ops::RangeInclusive<u32> = 1..=4_096;
/// Maximum number of configurations in the history. Older ones are dropped once they govern nothing.
pub const HISTORY: usize = 4_096;
/// Maximum payload of the rows in one message, in bytes.
pub const CHUNK_BYTES: usize = 1 << 20;
/// The same for a member that catches up while appends continue. Smaller messages delay the appends for a
/// shorter time.
pub const SMALL_CHUNK_BYTES: usize = 64 << 10;
/// When the writes that wait for its disk take this much memory, in bytes, a member that catches up asks for no more.
pub const LEARN_BACKLOG_BYTES: usize = 16 << 20;
/// Rate at which a member serves rows to all members that catch up while appends continue, in bytes per second.
/// Twice the rate of the appends is added, so that a member catches up whatever is appended.
pub const LEARN_BYTES_PER_SECOND: u64 = 40 << 20;
/// The slowest link, in bytes per second, for which timers allow: half of the 1 MB/s that is promised to
/// work.
pub const SLOWEST_LINK: u64 = 512 << 10;
/// Maximum size of the values that are in flight to one member, in Accepts or forwarded commands that it has not
/// answered, in bytes. Further ones wait for a response. A single value that is larger goes alone.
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
