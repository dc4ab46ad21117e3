//! Leadership transfer, and retirement of removed members.

use crate::types::{Ballot, Slot};

/// The leader asks the receiver to take over leadership; or, sent to the leader, the sender asks to take it over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderTransfer {
    /// The leader's ballot.
    pub ballot: Ballot,
}

/// Tells a removed member that its vote is no longer needed anywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retire {
    /// The version of the configuration without it.
    pub version: u64,
    /// The slot of the entry that removed it.
    pub slot: Slot,
}
