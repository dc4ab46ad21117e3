//! Pre-vote and phase 1.

use crate::slot_record::SlotRecord;
use crate::types::{Ballot, Slot};
use alloc::vec::Vec;
use core::time::Duration;

/// Identifies a storage view at the member that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ViewId(pub u64);

/// Asks whether the receiver would promise a ballot (pre-vote).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreVote {
    /// Echoed in the response.
    pub id: u64,
    /// The ballot that the sender would raise.
    pub ballot: Ballot,
    /// The first slot that it would prepare.
    pub from: Slot,
    /// The ballot of the leader that transferred leadership to the sender, if one did.
    pub leader_transfer: Option<Ballot>,
}

/// The response to [`PreVote`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreVoteReply {
    /// The id of the [`PreVote`].
    pub id: u64,
    /// Whether the sender would promise the ballot now.
    pub willing: bool,
    /// The highest ballot that the sender has promised.
    pub promised: Ballot,
    /// The end of the sender's chosen prefix.
    pub chosen_through: Slot,
}

/// Phase 1a for every slot from `from` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepare {
    /// The candidate's ballot.
    pub ballot: Ballot,
    /// The first slot after the candidate's chosen prefix.
    pub from: Slot,
    /// The ballot of the leader that transferred leadership to the sender, if one did. Having heard that leader then does
    /// not prevent a promise.
    pub leader_transfer: Option<Ballot>,
}

/// Phase 1b: one chunk of the records accepted from slot `from` on, read from one storage view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The candidate's ballot.
    pub ballot: Ballot,
    /// The `from` of the [`Prepare`].
    pub from: Slot,
    /// The view from which all chunks are read.
    pub view: ViewId,
    /// The chunk's number, from 0.
    pub chunk: u32,
    /// Whether this is the last chunk, which completes the promise.
    pub last: bool,
    /// Every slot up to this one may be deleted at the sender.
    pub trim_through: Slot,
    /// The end of the sender's chosen prefix.
    pub chosen_through: Slot,
    /// Ascending records; each says whether its value is known to be chosen.
    pub records: Vec<SlotRecord>,
    /// Whether the sender may have forgotten votes, because the end of its WAL was unreadable.
    pub undecided: bool,
}

/// Asks for the next chunk of a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromiseMore {
    /// The candidate's ballot.
    pub ballot: Ballot,
    /// The view of the promise.
    pub view: ViewId,
    /// The number of the chunk to send.
    pub chunk: u32,
}

/// Rejects a ballot because the sender has promised a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nack {
    /// The rejected ballot.
    pub ballot: Ballot,
    /// The higher ballot that the sender has promised.
    pub promised: Ballot,
}

/// The sender has granted a lease that is still valid. Until it expires, the sender promises to no other
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Busy {
    /// The ballot that must wait.
    pub ballot: Ballot,
    /// How long the lease still lasts, by the sender's clock.
    pub wait: Duration,
}
