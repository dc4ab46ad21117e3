//! What a recovery or a restore hands to the member's supervisor.

use std::collections::BTreeMap;
use synod_paxos::{Ballot, MemberId, Slot};
use tokio::sync::oneshot;

/// This member's votes above what it knows to be chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Votes {
    pub(super) promised: Ballot,
    pub(super) after: Slot,
    pub(super) records: BTreeMap<Slot, (Ballot, u64)>,
    /// What the new log keeps in the same slots. This member may learn it from the other survivors at any time.
    pub(super) kept: BTreeMap<Slot, (Ballot, u64)>,
}

/// A request to replace this member's log with the recovered or restored one.
#[derive(Debug)]
pub struct LogReplacement {
    /// The votes that the new log takes into account: if the member has voted since, the new log is invalid. `None`
    /// for a restore, which is invalid if the member has joined any cluster.
    pub votes: Option<Votes>,
    /// Receives the new member's id.
    pub reply: oneshot::Sender<MemberId>,
}
