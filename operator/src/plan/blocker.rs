//! Why a step is due but cannot be taken.

use strum::IntoStaticStr;

/// Kinds of blockers. Each is counted in the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum BlockerKind {
    /// The PaxosCluster is being deleted.
    Deleting,
    /// `paused: true`.
    Paused,
    /// `replicas: 0` and no pods.
    Hibernated,
    /// Pods are starting.
    PodsStarting,
    /// Pods are stopping.
    PodsStopping,
    /// The bootstrap members do not agree yet.
    BootstrapAgreement,
    /// The disks belong to several clusters, or to another one.
    ForeignDisks,
    /// Part of the spec is invalid, and no earlier state exists that could be kept.
    InvalidSpec,
    /// No quorum is reachable.
    QuorumLost,
    /// The operator reaches no member, although the kubelets report enough of them as ready.
    Unreachable,
    /// A quorum responds, but there is no leader.
    NoLeader,
    /// A change is not in force yet.
    ChangePending,
    /// A removed member is still needed for older slots.
    Retiring,
    /// A learner is catching up.
    CatchingUp,
    /// Members that must be healthy before the next step are not.
    MembersNotReady,
    /// A member is healthy, but the application in its pod is not. That stops a roll, and nothing else.
    ApplicationNotReady,
    /// The step would not leave a live quorum.
    QuorumAtRisk,
    /// No member is able to take over leadership.
    NoSuccessor,
    /// A PVC is still being deleted.
    PvcTerminating,
    /// The StatefulSet controller has not processed the last write.
    RevisionUnknown,
    /// The API server rejects a write that the step needs.
    Rejected,
    /// No node would accept a pod after its restart.
    RestartBlocked,
    /// An earlier log of this name has an archive, and the spec does not restore it.
    ArchiveExists,
    /// A member reads an archive.
    Restoring,
    /// A standby follows an archive.
    Standby,
    /// A standby lags, or its source is silent or was replaced.
    StandbyStale,
    /// The source of a restore has not stopped.
    SourceRunning,
    /// An archive cannot be read, because its store does not respond.
    StoreUnavailable,
    /// An archive cannot be listed or restored until a user acts.
    RestoreBlocked,
    /// The members of the other sites, or the log's record of them, cannot be reached.
    SiteUnreachable,
    /// The log's list of sites lacks this one.
    NotListed,
    /// The spec of this site differs from the log.
    SpecDiffers,
    /// Another site has to get its voters first.
    VotersMissing,
}

impl BlockerKind {
    /// The name in the metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// What keeps the planner from taking a step that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The kind.
    pub kind: BlockerKind,
    /// What the cluster waits for, as a message for users.
    pub message: String,
}

impl Blocker {
    /// A blocker with its message.
    pub fn new(kind: BlockerKind, message: impl Into<String>) -> Blocker {
        Blocker { kind, message: message.into() }
    }
}

impl BlockerKind {
    /// Whether an archive keeps the log from being created.
    pub(crate) fn is_about_archives(self) -> bool {
        use BlockerKind::{
            ArchiveExists, RestoreBlocked, Restoring, SourceRunning, Standby, StandbyStale, StoreUnavailable,
        };
        matches!(
            self,
            ArchiveExists
                | Restoring
                | Standby
                | StandbyStale
                | SourceRunning
                | StoreUnavailable
                | RestoreBlocked
        )
    }

    /// Whether it waits for members, rather than for the user.
    pub(super) fn is_about_members(self) -> bool {
        matches!(self, BlockerKind::PodsStarting | BlockerKind::BootstrapAgreement)
    }
}

impl Blocker {
    /// Whether the user or the deletion forbids all writes, except those that decide whether
    /// data outlives the object.
    pub(crate) fn forbids_writes(&self) -> bool {
        matches!(self.kind, BlockerKind::Deleting | BlockerKind::Paused)
    }

    /// Whether later phases may continue; `overdue` says whether the deadline has passed.
    pub(super) fn allows_later_phases(&self, overdue: bool) -> bool {
        match self.kind {
            BlockerKind::Rejected | BlockerKind::RestartBlocked | BlockerKind::ApplicationNotReady => true,
            BlockerKind::SpecDiffers | BlockerKind::VotersMissing => true,
            BlockerKind::ChangePending | BlockerKind::Retiring | BlockerKind::ForeignDisks => false,
            _ => overdue,
        }
    }
}
