//! Why something is due but not done.

use strum::IntoStaticStr;

/// Reasons why something is due but not done. The list is closed, and each reason is counted in the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum GateKind {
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
    /// The first members do not agree yet.
    BootstrapAgreement,
    /// The disks belong to several clusters, or to another one.
    ForeignDisks,
    /// Part of the spec is invalid, and no earlier state exists that could be kept.
    InvalidSpec,
    /// No quorum answers.
    QuorumLost,
    /// No member answers the operator, although their nodes report that enough of them participate.
    Unreachable,
    /// A quorum answers, but there is no leader.
    NoLeader,
    /// A change is not in force yet.
    ChangePending,
    /// A removed member is still needed for older slots.
    Retiring,
    /// A learner is catching up.
    CatchingUp,
    /// Members that must be healthy before the next step are not.
    MembersNotReady,
    /// The step would not leave a live quorum.
    QuorumAtRisk,
    /// No member is able to take over leadership.
    NoSuccessor,
    /// A PVC is still being deleted.
    ClaimTerminating,
    /// The StatefulSet controller has not processed the last write.
    RevisionUnknown,
    /// The API server rejects a write that the step needs.
    Refused,
    /// No node would accept a pod after its restart.
    RestartBlocked,
}

impl GateKind {
    /// The name in the metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A closed gate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gate {
    /// The kind.
    pub kind: GateKind,
    /// What the cluster waits for, as a message for users.
    pub message: String,
}

impl Gate {
    /// A gate with its message.
    pub fn new(kind: GateKind, message: impl Into<String>) -> Gate {
        Gate { kind, message: message.into() }
    }
}

impl GateKind {
    /// Whether the gate waits for members, rather than for the user.
    pub(super) fn is_about_members(self) -> bool {
        matches!(self, GateKind::PodsStarting | GateKind::BootstrapAgreement)
    }
}

impl Gate {
    /// Whether the user or the deletion forbids all writes, except those that decide whether
    /// data outlives the object.
    pub(crate) fn forbids_writes(&self) -> bool {
        matches!(self.kind, GateKind::Deleting | GateKind::Paused)
    }

    /// Whether the following classes may continue; `overdue` says whether the deadline has passed.
    pub(super) fn yields(&self, overdue: bool) -> bool {
        match self.kind {
            GateKind::Refused | GateKind::RestartBlocked => true,
            GateKind::ChangePending | GateKind::Retiring | GateKind::ForeignDisks => false,
            _ => overdue,
        }
    }
}
