//! The status of a member.

use synod_proto::v1;

/// The range of the log at the member that was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tail {
    /// The first index that can be read; `last_index + 1` if there is none.
    pub first_index: u64,
    /// The last index; 0 if the log is empty.
    pub last_index: u64,
}

/// State of a member in its life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberState {
    /// It does not belong to a cluster yet.
    Uninitialized,
    /// It waits for its peers, or for the log.
    Joining,
    /// It has restarted and waits for a quorum.
    Recovering,
    /// It is an active member of its cluster.
    Active,
    /// Its disk is behind what its peers remember, so it is no longer active.
    Quarantined,
    /// It was removed from its cluster.
    Removed,
    /// It stopped because continuing could be wrong.
    Halted,
    /// A state that this version does not know.
    Unknown,
}

impl MemberState {
    /// Returns its name in failures, as over HTTP and gRPC: `QUARANTINED`, for instance.
    pub fn word(self) -> &'static str {
        match self {
            MemberState::Uninitialized => "UNINITIALIZED",
            MemberState::Joining => "JOINING",
            MemberState::Recovering => "RECOVERING",
            MemberState::Active => "ACTIVE",
            MemberState::Quarantined => "QUARANTINED",
            MemberState::Removed => "REMOVED",
            MemberState::Halted => "HALTED",
            MemberState::Unknown => "UNKNOWN",
        }
    }
}

impl From<v1::MemberState> for MemberState {
    fn from(wire: v1::MemberState) -> MemberState {
        match wire {
            v1::MemberState::Uninitialized => MemberState::Uninitialized,
            v1::MemberState::Joining => MemberState::Joining,
            v1::MemberState::Recovering => MemberState::Recovering,
            v1::MemberState::Active => MemberState::Active,
            v1::MemberState::Quarantined => MemberState::Quarantined,
            v1::MemberState::Removed => MemberState::Removed,
            v1::MemberState::Halted => MemberState::Halted,
            v1::MemberState::Unspecified => MemberState::Unknown,
        }
    }
}

/// Role of a member in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// No role.
    None,
    /// It receives the log and has no vote.
    Learner,
    /// It votes and follows a leader.
    Follower,
    /// It tries to become leader.
    Candidate,
    /// It leads.
    Leader,
}

/// The state of a member and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Its id.
    pub member: u64,
    /// Its name, which is that of its pod.
    pub name: String,
    /// Its state in its life cycle.
    pub state: MemberState,
    /// Its role.
    pub role: Role,
    /// The id of the leader, if known.
    pub leader: Option<u64>,
    /// The newest leadership that it has applied; never decreases.
    pub fencing_epoch: u64,
    /// The last index that it has applied.
    pub last_index: u64,
    /// Whether it is ready to serve.
    pub ready: bool,
    /// Why it is not ready; empty if it is.
    pub reason: String,
    /// The version of its program.
    pub version: String,
    /// The id of its log, which may differ from the client's; `None` if it belongs to no cluster.
    pub log_id: Option<String>,
}

impl Status {
    pub(crate) fn new(wire: v1::StatusResponse, log_id: Option<String>) -> Status {
        let state = wire.state().into();
        let role = match wire.role() {
            v1::Role::Unspecified | v1::Role::None => Role::None,
            v1::Role::Learner => Role::Learner,
            v1::Role::Follower => Role::Follower,
            v1::Role::Candidate => Role::Candidate,
            v1::Role::Leader => Role::Leader,
        };
        Status {
            member: wire.member,
            name: wire.name,
            state,
            role,
            leader: wire.leader,
            fencing_epoch: wire.fencing_epoch,
            last_index: wire.last_index,
            ready: wire.ready,
            reason: wire.reason,
            version: wire.version,
            log_id,
        }
    }
}
