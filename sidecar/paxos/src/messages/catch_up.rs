//! Fetching chosen values.

use crate::slot_record::SlotRecord;
use crate::types::{Ballot, Slot};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The flow control of a transfer of records or of a snapshot. The default starts a transfer, and asks for one part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The receiver of the request sends parts until this many bytes are unacknowledged, and at least one.
    pub bytes: usize,
    /// Whether the request acknowledges the parts before its position. Those after it are then not sent again.
    pub acknowledges: bool,
}

/// Identifies the prefix of a log that ends at a slot. A field is `None` if its sender no longer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// The last slot of the prefix.
    pub slot: Slot,
    /// The chain at that slot.
    pub chain: Option<u128>,
    /// The slot and the ballot of the newest LeaderStart in the prefix.
    pub leader_start: Option<(Slot, Ballot)>,
    /// The slot and the version of the newest configuration in the prefix.
    pub configuration: Option<(Slot, u64)>,
}

/// Asks for the chosen values of a range of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnRequest {
    /// The first slot of the range.
    pub from: Slot,
    /// The last slot of the range.
    pub through: Slot,
    /// How often the sender fell behind the trim point again before it caught up. The more retries, the faster
    /// it is served.
    pub retries: u32,
    /// How much of the range may be in flight.
    pub window: Window,
}

/// Chosen values from slot `from` on, without a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Learned {
    /// The slot of the first record: the `from` of the [`LearnRequest`], or the end of the previous part.
    pub from: Slot,
    /// The sender has deleted every slot up to this one, so the receiver needs a snapshot for them.
    pub trim_through: Slot,
    /// The end of the sender's chosen prefix.
    pub chosen_through: Slot,
    /// Records in ascending order, each marked as chosen.
    pub records: Vec<SlotRecord>,
    /// The prefix that the records extend. It is boxed because most messages are much smaller.
    pub lineage: Option<Box<Lineage>>,
}
