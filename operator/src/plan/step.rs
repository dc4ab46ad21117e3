//! The output of the planner: the plan, its steps, and what came of them.

use strum::IntoStaticStr;
use uuid::Uuid;

use super::gate::Gate;
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::settings::Settings;
use crate::validate::Desired;

/// The next action, and what to report about it.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// Replicas of the StatefulSet, which are applied before the step.
    pub size: u32,
    /// `minAvailable` of the disruption budget; `None` for no budget.
    pub budget: Option<u32>,
    /// The single next step; `None` if nothing is due or a gate is closed.
    pub step: Option<Step>,
    /// Why something is due but not done; `None` if there is no reason to wait.
    pub gate: Option<Gate>,
    /// The operation that this belongs to; if a class is stuck past its deadline, the stuck one.
    pub operation: Option<Operation>,
    /// Patches of PVCs, which are independent of the step and of each other.
    pub pvcs: Vec<PvcPatch>,
    /// Whether the PaxosCluster's finalizer must be added, or removed once the PVCs are patched; `None` if it is as it
    /// should be.
    pub finalizer: Option<bool>,
}

/// A change of one PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcPatch {
    /// The PVC's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// The change.
    pub change: PvcChange,
}

/// Kinds of changes of a PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PvcChange {
    /// Whether the PVC is deleted with its PaxosCluster.
    Own(bool),
    /// The requested size, as a quantity.
    Resize(String),
    /// Its labels and annotations, as a merge patch of the metadata.
    Metadata(serde_json::Value),
}

/// The operation that a step belongs to, for the status and the Events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The kind.
    pub kind: OperationType,
    /// The ordinal that it affects.
    pub ordinal: Option<u32>,
}

/// A proposed change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Ordinal of the leader, which receives the request.
    pub via: u32,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The version of the configuration on which the change is based.
    pub version: u64,
    /// Id of the change, which is the same whenever it is planned from the same version: a repeat
    /// returns the original outcome.
    pub operation: Uuid,
    /// The affected member.
    pub member: MemberId,
    /// Its ordinal.
    pub ordinal: u32,
}

/// A step. Each reconcile carries out at most one.
#[derive(Clone, Debug, PartialEq, IntoStaticStr)]
pub enum Step {
    /// Changes the number of pods to [`Plan::size`].
    Scale {
        /// The old number; 0 if there is no StatefulSet.
        from: u32,
        /// The new number.
        to: u32,
    },
    /// Adopts the log that the disks name.
    Adopt {
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Records the first members before they are initialized.
    RecordBootstrap {
        /// Id of the new cluster.
        cluster: ClusterId,
        /// Its members and their ordinals.
        members: Vec<(u32, MemberId)>,
        /// The settings that some of them were told already; `None` for those of the spec.
        settings: Option<Settings>,
    },
    /// Initializes the first members.
    Initialize {
        /// The cluster's id.
        cluster: ClusterId,
        /// Its members and their ordinals. Every member gets the same list.
        members: Vec<(u32, MemberId)>,
        /// Ordinals that are not initialized yet.
        targets: Vec<u32>,
    },
    /// Records that the cluster is formed.
    ConfirmBootstrap,
    /// Updates labels, the budget and the marks on PVCs.
    Tighten {
        /// Pods whose role labels must change.
        labels: Vec<RoleLabel>,
        /// PVCs whose marks must change.
        marks: Vec<PvcMark>,
        /// Whether the budget must be written ([`Plan::budget`]).
        budget: bool,
    },
    /// Tells an empty member which cluster it will join.
    Join {
        /// The pod's ordinal.
        ordinal: u32,
        /// The cluster's id.
        cluster: ClusterId,
        /// Digest of its genesis.
        digest: Vec<u8>,
    },
    /// Adds a learner, a member without a vote.
    AddLearner(Change),
    /// Makes a learner a voter.
    Promote(Change),
    /// Removes a member.
    RemoveMember(Change),
    /// Changes the log's settings.
    ChangeSettings {
        /// Ordinal of the leader, which receives the request.
        via: u32,
        /// The cluster's id.
        cluster: ClusterId,
        /// The version of the settings on which the change is based.
        version: u64,
        /// The new settings.
        settings: Settings,
    },
    /// Transfers leadership.
    TransferLeader {
        /// Ordinal of the current leader.
        from: u32,
        /// Ordinal of the new leader.
        to: u32,
        /// Its member id.
        member: MemberId,
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Has a member ask for the leadership of one that the operator cannot reach.
    TakeLeadership {
        /// Ordinal of the new leader.
        ordinal: u32,
        /// Its member id.
        member: MemberId,
        /// The cluster's id.
        cluster: ClusterId,
        /// The member that leads now.
        from: MemberId,
    },
    /// Makes a member that has no place in the log start again with an empty disk and a new id.
    Renew {
        /// The pod's ordinal.
        ordinal: u32,
        /// The id that it gives up.
        member: MemberId,
        /// The log that it belongs to, if a recovery has replaced that one.
        left: Option<ClusterId>,
    },
    /// Deletes a pod that does not work, or whose disk is gone.
    DeletePod {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Whether to skip the grace period. Only if its member is already removed.
        force: bool,
    },
    /// Restarts a healthy pod, if the budget allows it.
    Evict {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
    },
    /// Deletes the PVC of a removed member.
    DeleteClaim {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Its resourceVersion.
        version: String,
    },
    /// Keeps the PVC of a removed member and labels it.
    RetireClaim {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Its resourceVersion.
        version: String,
        /// The removed member.
        member: MemberId,
    },
}

/// A role label that must be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleLabel {
    /// The pod's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// `voter`, `learner` or `none`.
    pub role: &'static str,
    /// Whether the disruption budget counts it.
    pub counted: bool,
}

/// The ids that a PVC must name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcMark {
    /// The PVC's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// The member on its disk.
    pub member: MemberId,
    /// The cluster on its disk; `None` removes the annotation.
    pub cluster: Option<ClusterId>,
}

/// The result of a plan.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The step was taken.
    Done,
    /// Nothing was due, or a gate is closed.
    Nothing,
    /// The StatefulSet was written, and must be read again before the next action.
    Again,
    /// The StatefulSet was adopted, and must be read again before the next action.
    Adopted,
    /// The API server rejected the step, or a part of it. The next plan knows that, and continues with other steps.
    Deferred,
    /// The disruption budget does not allow an eviction now. This is an answer, not a failure.
    Refused(String),
}

impl Step {
    /// The name in metrics and Events.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}

/// Describes a step in a sentence, for Events and logs.
pub fn describe(desired: &Desired, step: &Step) -> String {
    let pod = |ordinal: &u32| desired.name.pod(*ordinal);
    match step {
        Step::Scale { from, to } => format!("StatefulSet from {from} to {to} pods"),
        Step::Adopt { cluster } => format!("adopts the log {cluster} that the disks hold"),
        Step::RecordBootstrap { members, .. } if members.is_empty() => {
            "a first member is lost before the log was formed: the others start over".to_owned()
        }
        Step::RecordBootstrap { cluster, members, .. } => {
            format!("log {cluster} will be formed by {} members", members.len())
        }
        Step::Initialize { targets, .. } => {
            let pods: Vec<String> = targets.iter().map(pod).collect();
            format!("tells {} who the first members are", pods.join(", "))
        }
        Step::ConfirmBootstrap => "the first members agree and have a leader".into(),
        Step::Tighten { labels, marks, budget } => {
            let (labels, marks) = (labels.len(), marks.len());
            let budget = if *budget { ", and writes the disruption budget" } else { "" };
            format!("labels {labels} pods and {marks} claims by the parts of their members{budget}")
        }
        Step::Join { ordinal, .. } => format!("tells {} which log it will follow", pod(ordinal)),
        Step::AddLearner(c) => format!("adds {} as a learner (member {})", pod(&c.ordinal), c.member),
        Step::Promote(c) => format!("gives {} a vote (member {})", pod(&c.ordinal), c.member),
        Step::RemoveMember(c) => format!("takes {} out (member {})", pod(&c.ordinal), c.member),
        Step::ChangeSettings { version, settings, .. } => {
            let leases = if settings.leases { "on" } else { "off" };
            format!(
                "changes the log's settings from version {version}: heartbeat {} ms, election timeout {} ms, \
                 leases {leases}, retention as in the spec",
                settings.heartbeat_ms, settings.election_timeout_ms
            )
        }
        Step::TransferLeader { from, to, .. } => {
            format!("hands leadership from {} to {}", pod(from), pod(to))
        }
        Step::TakeLeadership { ordinal, from, .. } => {
            format!("has {} lead instead of member {from}, which does not answer the operator", pod(ordinal))
        }
        Step::Renew { ordinal, member, left: None } => {
            format!("starts the disk of {} over: member {member} was removed", pod(ordinal))
        }
        Step::Renew { ordinal, member, left: Some(left) } => format!(
            "starts the disk of {} over: member {member} is of the log {left}, which was recovered",
            pod(ordinal)
        ),
        Step::DeletePod { ordinal, force: false, .. } => {
            format!("restarts {}, which does not work", pod(ordinal))
        }
        Step::DeletePod { ordinal, force: true, .. } => {
            format!("removes {}, which is not heard of any more, so that it starts again", pod(ordinal))
        }
        Step::Evict { ordinal, .. } => format!("restarts {} into the new revision", pod(ordinal)),
        Step::DeleteClaim { ordinal, .. } => format!("deletes claim {}", desired.name.pvc(*ordinal)),
        Step::RetireClaim { ordinal, member, .. } => {
            format!("keeps claim {} of removed member {member}", desired.name.pvc(*ordinal))
        }
    }
}
