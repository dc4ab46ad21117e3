//! Fetching chosen values.

use crate::row::Row;
use crate::types::Slot;
use alloc::vec::Vec;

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
}

/// Chosen values from slot `from` on, without a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Learned {
    /// The `from` of the [`LearnRequest`].
    pub from: Slot,
    /// The sender has deleted every slot up to this one, so the receiver needs a snapshot for them.
    pub trim_through: Slot,
    /// The end of the sender's chosen prefix.
    pub chosen_through: Slot,
    /// Rows in ascending order, each marked as chosen.
    pub rows: Vec<Row>,
}
