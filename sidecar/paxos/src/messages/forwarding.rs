//! Clients' commands on their way to the leader.

use crate::types::{Ballot, Incarnation, Index, RequestId, SessionId};
use alloc::string::String;
use bytes::Bytes;

/// Forwards a client's command to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// The sender's id of the command.
    pub request: RequestId,
    /// The ballot of the leader that should take the command; under any other ballot it is rejected.
    pub ballot: Ballot,
    /// Number of the command among those that the sender forwarded under this ballot, from 1 and without a gap.
    /// With it the leader takes a command only once, even if it is sent again after a broken connection.
    pub sequence: u64,
    /// The encoded [`synod_log::value::Command`]; empty if the command was cancelled, and only its sequence number remains.
    pub command: Bytes,
}

/// The outcome of a forwarded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardReply {
    /// The receiver's id of the command.
    pub request: RequestId,
    /// The receiver's incarnation: request ids start over with each.
    pub incarnation: Incarnation,
    /// The ballot under which the command was forwarded.
    pub ballot: Ballot,
    /// What became of the command.
    pub outcome: ForwardOutcome,
}

/// The outcome of a forwarded command. The member that forwarded it learns all other outcomes when it applies the
/// slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardOutcome {
    /// The command was applied and appended entries. For a group of several: each of its commands did, and none is a duplicate.
    Appended {
        /// The index of the first entry.
        first: Index,
        /// The index of the last entry.
        last: Index,
        /// Whether the command is a duplicate of an earlier one, whose indexes these are.
        duplicate: bool,
    },
    /// The command was applied and opened this session.
    SessionOpened(SessionId),
    /// The leader took the command under that ballot and never proposed it: nothing was appended.
    Rejected(String),
    /// The leader took the command, and stepped down before it had proposed it: the next leader can have it.
    Returned,
}
