//! The observed state as plain data, so that the stages that evaluate it need no client.
//!
//! [`crate::observe`] fills it from fresh reads of the API server and of each member's admin port.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use k8s_openapi::api::core::v1::{Taint, Toleration};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use synod_proto::v1::ListMachinesResponse;
use synod_types::ParseError;
use uuid::Uuid;

use crate::crd::PaxosClusterStatus;
use crate::model::backup::{ArchiveListings, BackupReport};
use crate::model::names::{ClusterId, MemberId};
use crate::model::report::{Ballot, Report, VolumeReport};
use crate::model::sites::{LogRecord, PodRef, RemotePod};

/// Everything that one reconcile knows.
#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    /// Time of the reads.
    pub now: Timestamp,
    /// Time since which this operator has reconciled the cluster without a long gap. It cannot know what happened before.
    pub observed_since: Timestamp,
    /// A random id for the plan, in case it needs one: the plan itself has no randomness.
    pub fresh_id: Uuid,
    /// Generation of the PaxosCluster.
    pub generation: i64,
    /// Whether the PaxosCluster is being deleted.
    pub deleting: bool,
    /// Whether it has the operator's finalizer.
    pub has_finalizer: bool,
    /// Whether its deletion leaves its objects in place (`kubectl delete --cascade=orphan`).
    pub orphans: bool,
    /// The members in the annotation `synod.dev/replace`. An id may stay there after its member was replaced: no other
    /// member ever has it.
    pub replace: BTreeSet<MemberId>,
    /// The annotation `synod.dev/transfer-leader`, if it is valid.
    pub transfer: Option<Transfer>,
    /// The annotation `synod.dev/rotate-ca`. A value that differs from the last one acted on requests a new CA.
    pub rotate: Option<String>,
    /// Whether the annotation `synod.dev/ignore-archive` has the UID of the PaxosCluster.
    pub ignores_archive: bool,
    /// The annotation `synod.dev/confirm-restore`.
    pub confirm_restore: Option<String>,
    /// The annotation `synod.dev/force-takeover`.
    pub force_takeover: Option<String>,
    /// The value of the annotation `synod.dev/erasures`.
    pub erasure_override: Option<String>,
    /// The current status.
    pub status: PaxosClusterStatus,
    /// The StatefulSet, if there is one.
    pub set: Option<ObservedSet>,
    /// The pods, by ordinal.
    pub pods: BTreeMap<u32, ObservedPod>,
    /// The PVCs, by ordinal.
    pub pvcs: BTreeMap<u32, ObservedPvc>,
    /// The PVCs that wait for a volume which the spec no longer asks for.
    pub unbound_pvcs: Vec<UnboundPvc>,
    /// The content of the members' volumes, by ordinal; empty unless a volume is about to be given up.
    pub volumes: BTreeMap<u32, VolumeReport>,
    /// The members' reports, by ordinal.
    pub reports: BTreeMap<u32, Report>,
    /// The other sites of the log.
    pub sites: ObservedSites,
    /// The members' reports on backup and restore, by ordinal; empty for a cluster with neither.
    pub backups: BTreeMap<u32, BackupReport>,
    /// The archives that decide how a new log is created.
    pub archives: ArchiveListings,
    /// The leader's list of state machines; `None` if no leader has sent one. Only the status uses it.
    pub machines: Option<ListMachinesResponse>,
    /// Why the other members are unreachable, by ordinal.
    pub unreachable: BTreeMap<u32, String>,
    /// The unreachable members that cannot start because their disks are full.
    pub disk_full: BTreeSet<u32>,
    /// `minAvailable` of our disruption budget, if there is one.
    pub budget: Option<i32>,
    /// The number of pods that the budget selected when Kubernetes last calculated its status.
    pub budget_pods: usize,
    /// Whether the budget lacks its owner, or has other metadata than the spec requests.
    pub budget_outdated: bool,
    /// Whether the API server rejected our budget recently. The rejection is reported, and nothing
    /// waits for the budget.
    pub budget_rejected: bool,
    /// Writes of steps that the API server rejected recently, with its messages.
    pub rejected: BTreeMap<Write, String>,
    /// Whether this operator builds the pods differently from the previous version, and other
    /// clusters are rolled first.
    pub awaits_rollout_slot: bool,
    /// The state of the connection ConfigMaps; `None` before the first attempt to write them.
    pub publication: Option<super::publication::Publication>,
    /// Whether the API server has rejected the StatefulSet's template recently.
    pub template_rejected: bool,
    /// UIDs of the pods whose members have run for a while without following the leader.
    pub partitioned: BTreeSet<String>,
    /// Seconds for which every reconcile has found a quorum that responds and has no leader.
    pub leaderless_seconds: i64,
    /// Seconds for which every reconcile has found that the StatefulSet lacks a pod.
    pub missing_pod_seconds: i64,
    /// Whether a voter in a better zone than the leader's has been fit to lead for long enough.
    pub is_leader_return_due: bool,
    /// The members that lag far, and have not gained on the leader for a while.
    pub falling_behind: BTreeSet<MemberId>,
    /// Why pods could not be created (FailedCreate events), newest first.
    pub failed_creates: Vec<String>,
    /// Those nodes of the pods that exist, by name; `None` if the operator may not read them.
    pub nodes: Option<BTreeMap<String, ObservedNode>>,
}

/// The observations beyond this site, which are empty for a log without sites.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedSites {
    /// The members that have responded.
    pub members: BTreeMap<RemotePod, RemoteMember>,
    /// Why the other pods that were asked have not.
    pub unreachable: BTreeMap<RemotePod, String>,
    /// `None` if it was not read.
    pub record: Option<LogRecord>,
    /// The annotation `synod.dev/promote-site`.
    pub promotion: Option<i64>,
}

/// What a member at another site has reported.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteMember {
    /// Its status.
    pub report: Report,
    /// The state of its backup; only the leader is asked.
    pub backup: Option<BackupReport>,
    /// The content of its volume; it is asked only before a voter loses its vote.
    pub volume: Option<VolumeReport>,
}

impl Observed {
    /// The reports from all sites, those of this one first.
    pub fn all_reports(&self) -> impl Iterator<Item = (PodRef, &Report)> + Clone {
        let own = self.reports.iter().map(|(ordinal, report)| (PodRef::Own(*ordinal), report));
        own.chain(self.sites.members.iter().map(|(pod, member)| (PodRef::Remote(*pod), &member.report)))
    }

    /// The report of a member at any site, with its pod.
    pub fn report_of(&self, member: MemberId) -> Option<(PodRef, &Report)> {
        self.all_reports().find(|(_, report)| report.member == member)
    }

    /// The backup report from a pod at any site.
    pub(crate) fn backup_at(&self, pod: PodRef) -> Option<&BackupReport> {
        match pod {
            PodRef::Own(ordinal) => self.backups.get(&ordinal),
            PodRef::Remote(pod) => self.sites.members.get(&pod)?.backup.as_ref(),
        }
    }

    /// The content of the volume of a member at any site.
    pub(crate) fn volume_of(&self, member: MemberId) -> Option<VolumeReport> {
        match self.report_of(member)?.0 {
            PodRef::Own(ordinal) => self.volumes.get(&ordinal).copied(),
            PodRef::Remote(pod) => self.sites.members.get(&pod)?.volume,
        }
    }

    /// Whether more than one disruption budget selects a pod, so that Kubernetes refuses to evict it.
    pub(crate) fn has_several_budgets(&self, ordinal: u32) -> bool {
        let count =
            |pod: &ObservedPod| pod.other_budgets.len() + usize::from(pod.counted && self.budget.is_some());
        self.pods.get(&ordinal).is_some_and(|pod| count(pod) > 1)
    }
}

/// A write that a step needs: to the pod or the PVC of an ordinal, or to the StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Write {
    /// Labels the pod.
    Label(u32),
    /// Evicts or deletes the pod.
    Stop(u32),
    /// Annotates, retires or deletes the PVC.
    Pvc(u32),
    /// Changes the replicas of the StatefulSet.
    Size,
    /// Changes its update strategy.
    Fallback,
    /// Deletes it, so that it is created with other claim templates.
    Recreate,
}

impl Write {
    /// The key under which a rejection is cached, and the object's UID, so that a recreated object is tried at once.
    pub(crate) fn key(self, observed: &Observed) -> (String, &str) {
        let uid = match self {
            Write::Label(ordinal) | Write::Stop(ordinal) => observed.pods.get(&ordinal).map(|p| &p.uid),
            Write::Pvc(ordinal) => observed.pvcs.get(&ordinal).map(|c| &c.uid),
            Write::Size | Write::Fallback | Write::Recreate => observed.set.as_ref().map(|s| &s.uid),
        };
        (format!("{self:?}"), uid.map_or("", String::as_str))
    }
}

/// The key and the value of a label. Most are the same on thousands of nodes, which share them.
pub type Label = std::sync::Arc<(String, String)>;

/// A node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedNode {
    /// Its labels. Volumes are bound by these, never by the node's name.
    pub labels: Vec<Label>,
    /// Whether a user declared the node shut down (taint `node.kubernetes.io/out-of-service`).
    pub out_of_service: bool,
    /// Whether its Ready condition is false or unknown.
    pub not_ready: bool,
    /// The taints that keep new pods away, including that of a cordon.
    pub taints: Vec<Taint>,
}

/// Why a node accepts no new pod of this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The node.
    pub node: String,
    /// The reason.
    pub kind: ObstacleKind,
}

/// Reasons why a node accepts no new pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObstacleKind {
    /// It is not ready.
    NotReady,
    /// It is cordoned.
    Cordoned,
    /// It has a taint with this key, which the pod does not tolerate.
    Tainted(String),
    /// Unknown: reading the node failed.
    Unreadable,
}

/// The volumeClaimTemplate of a StatefulSet, which is immutable.
#[derive(Clone, Debug, PartialEq)]
pub struct PvcTemplate {
    /// The storage request.
    pub size: String,
    /// The storage class.
    pub storage_class: Option<String>,
    /// Its name, labels and annotations.
    pub metadata: kube::api::ObjectMeta,
    /// The claim templates of the application, which follow it.
    pub application: Vec<Value>,
}

/// An edit of `spec.storage` that needs new volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageChange {
    /// `size` was lowered. The class may have changed too.
    SmallerSize,
    /// `storageClassName` has changed.
    OtherClass,
}

/// A PVC of a member or of the application that never had a volume, and whose claim template was changed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnboundPvc {
    /// The ordinal of its pod.
    pub ordinal: u32,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// Its resourceVersion, which changes when it is bound.
    pub version: String,
}

/// The StatefulSet.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedSet {
    /// Its UID.
    pub uid: String,
    /// The resourceVersion, on which writes are conditional.
    pub resource_version: String,
    /// `spec.replicas`.
    pub replicas: u32,
    /// The replicas that the operator last wrote; `None` without the annotation. If they differ from `replicas`, someone
    /// else has scaled the StatefulSet.
    pub applied_size: Option<u32>,
    /// The generation of the PaxosCluster from which its pods were built; `None` without the annotation.
    pub source_generation: Option<i64>,
    /// Hash of its pod template as the operator built it; `None` without the annotation.
    pub template: Option<String>,
    /// Whether it has the annotation of a cluster that holds a rollout slot.
    pub has_rollout_slot: bool,
    /// Whether its members have data that this version cannot read.
    pub needs_migration: bool,
    /// `metadata.generation`.
    pub generation: i64,
    /// `status.observedGeneration`: the generation to which `update_revision` applies.
    pub observed_generation: i64,
    /// `status.updateRevision`.
    pub update_revision: String,
    /// `status.currentRevision`: the last revision in which all pods were ready while `has_fallback` was true.
    pub current_revision: String,
    /// Whether its update strategy creates a missing pod from `current_revision`.
    pub has_fallback: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Whether it has fields that the operator never sets, and that contradict those that it sets.
    pub has_conflicting_fields: bool,
    /// Its volumeClaimTemplate.
    pub pvc_template: Option<PvcTemplate>,
}

/// A pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedPod {
    /// Its UID, which deletes and evictions carry.
    pub uid: String,
    /// Time at which it was created.
    pub created: Option<Timestamp>,
    /// Whether it has containers of an application beside the sidecar.
    pub has_application: bool,
    /// The names of its volumes that come from claim templates.
    pub claims: BTreeSet<String>,
    /// The disruption budgets that select it, apart from the operator's own.
    pub other_budgets: Vec<String>,
    /// Its label `synod.dev/serving`.
    pub serving: Option<String>,
    /// Whether a container has ever run in it.
    pub has_started: bool,
    /// Its address; `None` before it has one.
    pub ip: Option<String>,
    /// Its node; `None` before it has one.
    pub node: Option<String>,
    /// The zone of its node; `None` where nodes have none, and before Kubernetes 1.35 without `spec.leader`.
    pub zone: Option<String>,
    /// Whether it is Ready, including the application's containers.
    pub ready: bool,
    /// Time since which it is Ready; `None` if it is not.
    pub ready_since: Option<Timestamp>,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The end of its grace period; `None` if it is not being deleted.
    pub grace_period_end: Option<Timestamp>,
    /// Its `controller-revision-hash`.
    pub revision: String,
    /// Its label `synod.dev/role`.
    pub role: Option<String>,
    /// Whether it has the label by which the disruption budget counts it.
    pub counted: bool,
    /// Whether the kubelet reports the sidecar container as ready, which means that the member is active. False if the node
    /// is unreachable.
    pub sidecar_ready: bool,
    /// Whether the kubelet reports that the sidecar container has started, but is not ready.
    pub sidecar_unready: bool,
    /// Why it cannot run; `None` if it can.
    pub failure: Option<PodFailure>,
    /// The newest warning Event, as `REASON: message`, while it is scheduled and has no address.
    pub warning: Option<Warning>,
    /// Whether Kubernetes has marked it not ready because its kubelet stopped reporting.
    pub node_unreachable: bool,
    /// Its tolerations, including those that admission has added.
    pub tolerations: Vec<Toleration>,
    /// Why no node that can use its volume would accept it. Checked only if it is unschedulable or due for a restart.
    pub obstacle: Option<Obstacle>,
}

/// A warning Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The cause in one word, such as `FailedMount`.
    pub reason: String,
    /// The text for people.
    pub message: String,
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.reason, self.message)
    }
}

/// Why a pod cannot run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodFailure {
    /// The kind of problem.
    pub kind: FailureKind,
    /// Whether the container that fails is the sidecar.
    pub is_sidecar: bool,
    /// The message of the kubelet or the scheduler.
    pub message: String,
}

/// Kinds of problems that keep a pod from running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// An image cannot be fetched.
    Image,
    /// A container fails repeatedly, or cannot be created.
    Crash,
    /// No node can run the pod.
    Unschedulable,
    /// The pod has ended.
    Failed,
}

/// A PVC.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedPvc {
    /// Its UID, which deletes carry.
    pub uid: String,
    /// Its resourceVersion. Decisions about a disk are executed only if nobody has changed the PVC since.
    pub version: String,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Its label `synod.dev/retired`: the removed member.
    pub retired: Option<String>,
    /// Its annotation `synod.dev/member-id`.
    pub member: Option<MemberId>,
    /// Its annotation `synod.dev/cluster-id`.
    pub cluster: Option<ClusterId>,
    /// Whether the PVC is bound, but its identity annotations name no volume, so they may describe an earlier one.
    /// Annotations that name another volume are ignored.
    pub identity_lacks_volume: bool,
    /// The requested size in bytes.
    pub requested: u64,
    /// The volume's size in bytes; 0 while unknown.
    pub capacity: u64,
    /// Time since which a file system resize is pending; `None` if none is.
    pub resize_pending_since: Option<Timestamp>,
    /// Whether it is owned by our PaxosCluster.
    pub owned: bool,
    /// Whether it is owned by an earlier PaxosCluster of the same name, so that the garbage collector will delete it.
    pub inherited: bool,
    /// Its volume; `None` before it has one.
    pub volume: Option<String>,
    /// Whether its volume is bound to a node that does not exist. This is checked only if a member is unreachable.
    pub stranded: bool,
    /// Whether it lacks the cluster's label, and was found by its name.
    pub unlabelled: bool,
    /// The merge patch that brings its labels and annotations up to date.
    pub metadata_patch: Option<Value>,
    /// The edit of the spec that it cannot follow.
    pub storage_change: Option<StorageChange>,
}

/// A user's request for a leadership transfer. It names the current ballot, so it is executed at most once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The ballot.
    pub ballot: Ballot,
    /// The pod that should lead next; `None` for any.
    pub to: Option<String>,
}

impl FromStr for Transfer {
    type Err = ParseError;

    /// Parses `ROUND.MEMBER` or `ROUND.MEMBER/POD`, with the ballot as `synod status` prints it.
    fn from_str(text: &str) -> Result<Transfer, ParseError> {
        let (ballot, to) = text.split_once('/').map_or((text, None), |(ballot, to)| (ballot, Some(to)));
        Ok(Transfer { ballot: ballot.parse()?, to: to.map(str::to_owned) })
    }
}
