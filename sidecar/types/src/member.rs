//! States and roles of a member.

use alloc::string::String;

/// State of a member in its life cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The disk is empty: no cluster, no vote.
    Uninitialized,
    /// Waits until its peers agree on the genesis, or for the log.
    Joining,
    /// Waits until a quorum has answered its handshake.
    Recovering,
    /// Is active in its cluster.
    Active,
    /// Its disk is behind the counters that its peers remember, or its log differs from a quorum's. It never becomes
    /// active again and must be replaced. The text is the reason.
    Quarantined(String),
    /// It stopped because continuing could be wrong. An administrator must investigate: replacing it would not help.
    /// The text is the reason.
    Halted(String),
    /// A chosen entry removed it, and its vote is no longer needed.
    Removed,
}

impl MemberState {
    /// Part of the reason of a member that is quarantined because its log differs from a quorum's. Its volume may have
    /// the only copy of acknowledged entries, so it must not be replaced automatically. The text is stored on the
    /// member's disk: it must not change.
    pub const DIVERGED: &str = "this member's state differs from a quorum's";

    /// The beginning of the reason of a member that is not ready because the end of its WAL is unreadable.
    pub const UNDECIDED: &str = "its last WAL record is unreadable and may have been acknowledged";

    /// Start of the reason of a member that is halted because its volume was restored from another namespace.
    pub const RESTORED_COPY: &str = "RESTORED_COPY";

    /// Says why a member in this state serves no calls.
    pub fn explanation(&self) -> &str {
        match self {
            MemberState::Uninitialized => {
                "this member belongs to no cluster yet: initialize it, or add it to one"
            }
            MemberState::Joining | MemberState::Recovering => {
                "this member is not active in its cluster yet: try again in a moment"
            }
            MemberState::Active => "this member is not active in its cluster now: try again in a moment",
            MemberState::Quarantined(why) | MemberState::Halted(why) => why,
            MemberState::Removed => "this member was removed from its cluster: use another one",
        }
    }
}

/// Why a member is not ready, where its state alone does not say what to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The state says all that a program needs.
    #[default]
    Other,
    /// See [`MemberState::DIVERGED`].
    Diverged,
    /// See [`MemberState::RESTORED_COPY`].
    RestoredCopy,
    /// See [`MemberState::UNDECIDED`].
    Undecided,
}

impl Cause {
    /// The cause that a member's reason marks. A disk stores only the reason, so the member calls this to report the cause.
    /// Others call it only for a member of 0.5.0, which reports none.
    pub fn of_reason(reason: &str) -> Cause {
        let markers = [
            (MemberState::DIVERGED, Cause::Diverged),
            (MemberState::RESTORED_COPY, Cause::RestoredCopy),
            (MemberState::UNDECIDED, Cause::Undecided),
        ];
        let marked = markers.into_iter().find(|(marker, _)| reason.contains(marker));
        marked.map_or(Cause::Other, |(_, cause)| cause)
    }
}

/// Role of a member in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Not in any configuration.
    None,
    /// Receives the log and has no vote.
    Learner,
    /// A voter that follows a leader or waits for one.
    Follower,
    /// Campaigns: pre-votes, prepares or recovers.
    Candidate,
    /// Leads; its LeaderStart is applied.
    Leader,
}
