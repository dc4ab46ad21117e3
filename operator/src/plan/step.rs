//! The output of the planner: the plan, its steps, and what came of them.

use k8s_openapi::jiff::Timestamp;
use strum::IntoStaticStr;
use synod_proto::admin::v1::SpecRecord;
use uuid::Uuid;

use super::blocker::Blocker;
use crate::crd::{OperationType, RestoreMode};
use crate::model::backup::{RestoreRequest, RestoreTarget};
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::UnboundPvc;
use crate::model::settings::{Settings, Tiering};
use crate::model::sites::PodRef;
use crate::validate::Desired;

/// The next action, and what to report about it.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// Replicas of the StatefulSet, which are applied before the step.
    pub size: u32,
    /// `minAvailable` of the disruption budget; `None` for no budget.
    pub budget: Option<u32>,
    /// The single next step; `None` if nothing is due or the plan is blocked.
    pub step: Option<Step>,
    /// The permit without which the step must not be taken.
    pub permit: Option<StopPermit>,
    /// Why something is due but not done; `None` if there is no reason to wait.
    pub blocker: Option<Blocker>,
    /// The operation that this belongs to; if a phase is stuck past its deadline, the stuck one.
    pub operation: Option<Operation>,
    /// Patches of PVCs, which are independent of the step and of each other.
    pub pvcs: Vec<PvcPatch>,
    /// Whether the PaxosCluster's finalizer must be added, or removed once the PVCs are patched; `None` if it is up to date.
    pub finalizer: Option<bool>,
}

/// A request for the log's permit to stop a voter, or to take its vote. docs: design/sites.md, "The permit to stop".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopPermit {
    /// The pod of the leader, which receives the request.
    pub via: PodRef,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The voter.
    pub member: MemberId,
    /// Whether all other voters must work, and not only a quorum.
    pub requires_all: bool,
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
    /// The pod of the leader, which receives the request.
    pub via: PodRef,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The version of the configuration on which the change is based.
    pub version: u64,
    /// Id of the change. It is the same whenever the change is planned from the same version, so a retry is idempotent.
    pub operation: Uuid,
    /// The affected member.
    pub member: MemberId,
    /// Its ordinal at its site.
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
    /// Deletes the StatefulSet and leaves its pods running, because its claim templates are immutable.
    RecreateSet,
    /// Deletes a PVC that never had a volume, and the pod that waits for it.
    DeleteUnboundPvc(UnboundPvc),
    /// Adopts the log that the disks name.
    Adopt {
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Records that this site belongs to an existing log.
    JoinLog {
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Copies the log's record of its sites into the status.
    RecordSites,
    /// Makes this site the primary one.
    PromoteSite {
        /// The pod of the leader, which receives the request.
        via: PodRef,
        /// The cluster's id.
        cluster: ClusterId,
        /// The record that says so.
        record: SpecRecord,
    },
    /// Makes a voter of a dropped site a learner. It names the voter's pod.
    DemoteDroppedVoter(Change, String),
    /// Removes a member of a dropped site. It names the member's pod.
    RemoveDroppedMember(Change, String),
    /// Records the id of a restored log before it is created.
    RecordRestore {
        /// Id of the new cluster.
        cluster: ClusterId,
        /// The member on the empty disk that is restored to.
        member: MemberId,
        /// Whether the cluster's own directory has the newest log.
        own_archive: bool,
    },
    /// Starts or changes the restore.
    Restore(Box<RestoreRequest>),
    /// Ends a restore that the spec no longer asks for.
    CancelRestore,
    /// Records that the restored log exists.
    CompleteRestore {
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Records the bootstrap members before they are initialized.
    RecordBootstrap {
        /// Id of the new cluster.
        cluster: ClusterId,
        /// Its members and their ordinals.
        members: Vec<(u32, MemberId)>,
        /// The settings with which some of them were already initialized; `None` for those of the spec.
        settings: Option<Settings>,
    },
    /// Initializes the bootstrap members.
    Initialize {
        /// The cluster's id.
        cluster: ClusterId,
        /// Its members and their ordinals. Every member gets the same list.
        members: Vec<(u32, MemberId)>,
        /// Ordinals that are not initialized yet.
        targets: Vec<u32>,
    },
    /// Records that the bootstrap is complete.
    ConfirmBootstrap,
    /// Updates pod labels, the identity annotations of PVCs, and the budget.
    #[strum(serialize = "Tighten")]
    SyncMetadata {
        /// Pods whose role labels must change.
        labels: Vec<RoleLabel>,
        /// PVCs whose identity annotations must change.
        identities: Vec<PvcIdentity>,
        /// Whether the budget must be written ([`Plan::budget`]).
        budget: bool,
    },
    /// Chooses the revision from which Kubernetes creates a missing pod.
    SetFallback {
        /// True for the last good revision, false for the newest.
        enabled: bool,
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
    /// Makes a voter a learner.
    DemoteVoter(Change),
    /// Removes a member.
    RemoveMember(Change),
    /// Changes the log's settings.
    ChangeSettings {
        /// The pod of the leader, which receives the request.
        via: PodRef,
        /// The cluster's id.
        cluster: ClusterId,
        /// The version of the settings on which the change is based.
        version: u64,
        /// The new settings.
        settings: Settings,
    },
    /// Changes the tiering settings.
    SetTiering {
        /// The pod of the leader, which receives the request.
        via: PodRef,
        /// The cluster's id.
        cluster: ClusterId,
        /// The new settings.
        tiering: Tiering,
    },
    /// Transfers leadership to the primary site, or to a preferred zone.
    ReturnLeadership {
        /// The pod of the current leader.
        from: PodRef,
        /// Ordinal of the new leader.
        to: u32,
        /// Its member id.
        member: MemberId,
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Transfers leadership.
    TransferLeader {
        /// The pod of the current leader.
        from: PodRef,
        /// The pod of the new leader.
        to: PodRef,
        /// Its member id.
        member: MemberId,
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Has a follower request the leadership from a leader that the operator cannot reach.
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
    /// Resets a member that is not in the configuration to an empty disk and a new id.
    Renew {
        /// The pod's ordinal.
        ordinal: u32,
        /// Its current id.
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
    /// Deletes the pod of a member that is about to be removed, so that its application shuts down first.
    StopPod {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
    },
    /// Restarts a healthy pod, if the budget allows it.
    Evict {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
    },
    /// Deletes the PVC of a member that is removed, or that has no vote and is about to be.
    #[strum(serialize = "DeleteClaim")]
    DeletePvc {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Its resourceVersion.
        version: String,
    },
    /// Keeps the PVC of a removed member and labels it.
    #[strum(serialize = "RetireClaim")]
    RetirePvc {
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

/// The identity annotations of a PVC: whose disk it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcIdentity {
    /// The PVC's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// The member on its disk.
    pub member: MemberId,
    /// The cluster on its disk; `None` removes the annotation.
    pub cluster: Option<ClusterId>,
}

/// The result of executing a plan.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The step was taken.
    Done,
    /// Nothing was due, or the plan is blocked.
    Nothing,
    /// The StatefulSet was written, and must be read again before the next action.
    SetWritten,
    /// The StatefulSet was adopted, and must be read again before the next action.
    Adopted,
    /// The API server rejected the step, or a part of it. The next plan knows that, and continues with other steps.
    Deferred,
    /// The disruption budget does not allow the eviction now, or a member does not accept leadership. This is not a failure.
    Blocked(String),
}

impl Step {
    /// The name in metrics and Events, which stays stable when a variant is renamed.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }

    /// Whether it only prepares other steps, and is of no interest to users.
    pub(crate) fn is_preparation(&self) -> bool {
        matches!(self, Step::SyncMetadata { .. } | Step::SetFallback { .. })
    }
}

/// Describes a step in a sentence, for Events and logs.
pub fn describe(desired: &Desired, step: &Step) -> String {
    let pod = |ordinal: &u32| desired.name.pod(*ordinal);
    match step {
        Step::Scale { from, to } => format!("scales the StatefulSet from {from} to {to} pods"),
        Step::RecreateSet => "recreates the StatefulSet with the new claim templates; no pod stops".into(),
        Step::DeleteUnboundPvc(pvc) => format!("recreates PVC {}, which never had a volume", pvc.name),
        Step::Adopt { cluster } => format!("adopts the log {cluster} on the existing volumes"),
        Step::JoinLog { cluster } => format!("joins the log {cluster} as a site"),
        Step::RecordSites => "takes note of the log's list of sites".into(),
        Step::PromoteSite { .. } => "makes this site the primary one".into(),
        Step::DemoteDroppedVoter(c, pod) => {
            format!("makes {pod} of a dropped site a learner (member {})", c.member)
        }
        Step::RemoveDroppedMember(c, pod) => format!("removes {pod} of a dropped site (member {})", c.member),
        Step::RecordRestore { cluster, .. } => format!("log {cluster} will be created from an archive"),
        Step::Restore(request) => describe_restore(request),
        Step::CancelRestore => "cancels the restore, which the spec no longer asks for".into(),
        Step::CompleteRestore { cluster } => format!("the log {cluster} was restored"),
        Step::RecordBootstrap { members, .. } if members.is_empty() => {
            "a bootstrap member was lost before the bootstrap completed: the bootstrap restarts".to_owned()
        }
        Step::RecordBootstrap { cluster, members, .. } => {
            format!("log {cluster} will be bootstrapped with {} members", members.len())
        }
        Step::Initialize { targets, .. } => {
            let pods: Vec<String> = targets.iter().map(pod).collect();
            format!("initializes {} with the list of bootstrap members", pods.join(", "))
        }
        Step::ConfirmBootstrap => "the bootstrap members have elected a leader".into(),
        Step::SyncMetadata { labels, identities, budget } => describe_metadata(labels, identities, *budget),
        Step::SetFallback { enabled: true } => "keeps lost pods at the last good revision".into(),
        Step::SetFallback { enabled: false } => "lets the next pod start with the newest revision".into(),
        Step::Join { ordinal, .. } => format!("has {} join the log", pod(ordinal)),
        Step::AddLearner(c) => format!("adds {} as a learner (member {})", pod(&c.ordinal), c.member),
        Step::Promote(c) => format!("promotes {} to a voter (member {})", pod(&c.ordinal), c.member),
        Step::DemoteVoter(c) => format!("makes {} a learner (member {})", pod(&c.ordinal), c.member),
        Step::StopPod { ordinal, .. } => format!("stops {}, whose member is replaced", pod(ordinal)),
        Step::RemoveMember(c) => format!("removes {} (member {})", pod(&c.ordinal), c.member),
        Step::ChangeSettings { version, settings, .. } => describe_settings(*version, settings),
        Step::SetTiering { tiering, .. } if tiering.is_enabled => "sets tiering as in the spec".into(),
        Step::SetTiering { .. } => "turns tiering off: the members download what they have evicted".into(),
        Step::ReturnLeadership { from: PodRef::Remote(_), to, .. } => {
            format!("has {} lead, which is at the primary site", pod(to))
        }
        Step::ReturnLeadership { to, .. } => format!("has {} lead, which is in a preferred zone", pod(to)),
        Step::TransferLeader { from, to, .. } => {
            format!("transfers leadership from {} to {}", desired.pod_name(*from), desired.pod_name(*to))
        }
        Step::TakeLeadership { ordinal, from, .. } => {
            format!("has {} take over from the leader {from}, which the operator cannot reach", pod(ordinal))
        }
        Step::Renew { ordinal, member, left: None } => {
            format!("resets the disk of {}: member {member} was removed", pod(ordinal))
        }
        Step::Renew { ordinal, member, left: Some(left) } => format!(
            "resets the disk of {}: member {member} belongs to the log {left}, which was recovered",
            pod(ordinal)
        ),
        Step::DeletePod { ordinal, force: false, .. } => {
            format!("restarts {}, which does not work", pod(ordinal))
        }
        Step::DeletePod { ordinal, force: true, .. } => {
            format!("force-deletes the unreachable pod {}, so that it is recreated", pod(ordinal))
        }
        Step::Evict { ordinal, .. } => format!("restarts {} into the new revision", pod(ordinal)),
        Step::DeletePvc { ordinal, .. } => format!("deletes PVC {}", desired.name.pvc(*ordinal)),
        Step::RetirePvc { ordinal, member, .. } => {
            format!("retains PVC {} of removed member {member}", desired.name.pvc(*ordinal))
        }
    }
}

fn describe_settings(version: u64, settings: &Settings) -> String {
    let leases = if settings.leases { "on" } else { "off" };
    format!(
        "changes the log's settings from version {version}: heartbeat {} ms, election timeout {} ms, leases {leases}",
        settings.heartbeat_ms, settings.election_timeout_ms
    )
}

fn describe_metadata(labels: &[RoleLabel], identities: &[PvcIdentity], budget: bool) -> String {
    let parts = [
        (!labels.is_empty()).then_some("the pods' role labels"),
        (!identities.is_empty()).then_some("the PVCs' annotations"),
        budget.then_some("the disruption budget"),
    ];
    format!("updates {}", Vec::from_iter(parts.into_iter().flatten()).join(" and "))
}

fn describe_restore(RestoreRequest { location, until, mode, .. }: &RestoreRequest) -> String {
    let purpose = match mode {
        RestoreMode::Standby => return format!("follows {location} as a standby"),
        RestoreMode::Copy => "as a copy",
        RestoreMode::Takeover => "to take over",
        RestoreMode::Force => "to take over by force",
    };
    match until {
        None => format!("restores {location} to its end, {purpose}"),
        Some(RestoreTarget::Index(index)) => format!("restores {location} up to index {index}, {purpose}"),
        Some(RestoreTarget::Time(micros)) => {
            let time = i64::try_from(*micros).ok().and_then(|at| Timestamp::from_microsecond(at).ok());
            format!("restores {location} up to {}, {purpose}", time.unwrap_or(Timestamp::MAX))
        }
    }
}
