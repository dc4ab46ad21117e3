//! `status` of a PaxosCluster: what the operator last observed, and why it waits.
//!
//! The log's configuration is the source of truth, and the status is a cache of it. The exceptions are `clusterId`,
//! `bootstrap`, `restore` and `history.pinnedBackup`, which are written before they are used (docs: design/operator-rules.md, rule 1).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use super::{
    AccessStatus, BackupStatus, ChangesStatus, Demotion, HistoryStatus, JobsStatus, MachinesStatus,
    RestoreStatus, RetentionStatus, SiteRecord,
};

/// The observed state of a cluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PaxosClusterStatus {
    /// The generation of the spec that this status describes; -1 before the first reconcile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Namespace and name of the lease of the operator that runs this cluster. Another operator leaves the cluster
    /// alone while that lease is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,

    /// Id of the log, a UUID. Only a PaxosRecovery changes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// Ids that the log had before it was recovered from the loss of a quorum, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_cluster_ids: Vec<String>,

    /// The approved recovery, while it is in progress. Every PaxosRecovery of the old log continues it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryOrder>,

    /// The bootstrap members of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapStatus>,

    /// Version of the newest configuration that a member has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_version: Option<i64>,

    /// The current operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationStatus>,

    /// The pod of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,

    /// The members, ordered by ordinal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberStatus>,

    /// The sites of the log, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<SiteRecord>,

    /// The members at the other sites.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remote_members: Vec<MemberStatus>,

    /// PVCs with this cluster's names that no member uses. They may contain a copy of the log.
    #[serde(default, rename = "leftoverPVCs", skip_serializing_if = "Vec::is_empty")]
    pub leftover_pvcs: Vec<LeftoverPvc>,

    /// The smallest size that a member's PVC requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub volume_size: Option<String>,

    /// Whether the members are moving to other volumes. The log has one more member meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub migrating_storage: bool,

    /// The number of members that the operator works towards, without the spare of a migration. Hibernation does not change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>")]
    pub target_replicas: Option<u32>,

    /// A value of `spec.replicas` that is not applied, because an autoscaler would remove the log's redundancy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_scale_down: Option<BlockedScaleDown>,

    /// Number of members that vote, at all sites.
    #[serde(default)]
    pub voters: i32,

    /// Number of pods.
    #[serde(default)]
    pub replicas: i32,

    /// Number of ready pods.
    #[serde(default)]
    pub ready_replicas: i32,

    /// Number of pods of the newest revision.
    #[serde(default)]
    pub updated_replicas: i32,

    /// Label selector of the pods, for `/scale`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub selector: String,

    /// Index of the last entry, as of the last 30 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_index: Option<i64>,

    /// Version of the leader's sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,

    /// How remote clients reach the log, if the spec has `access`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessStatus>,

    /// The archive of the log, if the spec has `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,

    /// The grace period of changed rules and the purge of deleted streams, as of the last 30 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionStatus>,

    /// The changes of the spec that wait for a grace period or a confirmation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<ChangesStatus>,

    /// The state of `spec.queues` and `spec.schedules`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<JobsStatus>,

    /// The application's replicated state machines and their replicas, as the leader last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_machines: Option<MachinesStatus>,

    /// What is on the volumes and what is in the archive, if the log is tiered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryStatus>,

    /// The restore that creates the log, or has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,

    /// Set while the log accepts no writes because another one takes over, as the leader last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub demotion: Option<Demotion>,

    /// The conditions, by type.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
}

/// A scale-down that waits for a confirmation.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedScaleDown {
    /// The name of the HorizontalPodAutoscaler.
    pub autoscaler: String,
    /// The number of members that it asks for.
    pub replicas: i32,
}

/// A PVC that no member uses.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftoverPvc {
    /// Its name.
    pub name: String,
    /// Why it still exists.
    pub reason: LeftoverReason,
}

/// Why a PVC without a member still exists.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeftoverReason {
    /// Its member was removed, and `whenScaled: Retain` or a recovery keeps it.
    Retained,
    /// No member has reported from it, so the operator does not know its content and does not delete it.
    Unidentified,
    /// `whenScaled` applies to it once its pod is gone and no member needs it.
    Pending,
}

/// An approved recovery.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryOrder {
    /// Id of the new log, a UUID.
    pub new_cluster_id: String,
    /// The pod on whose volume it is created.
    pub pod: String,
    /// The digest of the approved report.
    pub digest: String,
    /// Ids of the surviving members.
    pub survivors: Vec<String>,
    /// Ids of the voters that are destroyed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub destroyed: Vec<String>,
}

/// The bootstrap members of a cluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapStatus {
    /// The members. Each of them was initialized with the same list.
    #[serde(default)]
    pub members: Vec<BootstrapMember>,
    /// Whether all of them have confirmed it.
    #[serde(default)]
    pub done: bool,
    /// The settings with which all of them are initialized, even if the spec changes meanwhile: members with different
    /// settings would never agree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<InitialSettings>,
}

/// The log's initial settings.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InitialSettings {
    /// Milliseconds between the leader's heartbeats.
    pub heartbeat_ms: u32,
    /// Milliseconds without a heartbeat before an election.
    pub election_timeout_ms: u32,
    /// Whether the leader may serve reads under a lease.
    pub leases: bool,
    /// Maximum difference in rate between clocks, in percent.
    pub clock_drift_percent: u32,
    /// Number of entries to keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_entries: Option<u64>,
    /// Size of the entries to keep, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Age up to which entries are kept, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<u64>,
}

/// One of the bootstrap members.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapMember {
    /// Its pod.
    pub pod: String,
    /// Its member id: 16 hexadecimal digits.
    pub member_id: String,
}

/// The current operation.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationStatus {
    /// Id of the membership change, by which the log detects a retry.
    pub id: String,
    /// The kind of operation.
    #[serde(rename = "type")]
    pub kind: OperationType,
    /// The affected pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// When it started.
    pub started_at: Time,
    /// What it waits for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub waiting_for: String,
}

/// Kinds of operation.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OperationType {
    /// The cluster is being bootstrapped.
    Bootstrap,
    /// The log is being created from an archive.
    Restore,
    /// The site is joining an existing log.
    Join,
    /// Hibernated or deleted pods are started again.
    Wake,
    /// The pods are being deleted; the volumes are kept.
    Hibernate,
    /// A member is being added.
    Grow,
    /// A member is being removed.
    Shrink,
    /// A lost member is being replaced.
    Replace,
    /// Pods are being restarted with a new revision.
    Roll,
    /// A broken pod is being restarted.
    Repair,
    /// Volumes are being expanded.
    Resize,
    /// The log's settings are being changed.
    Configure,
}

/// A pod and its member.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The pod.
    pub pod: String,
    /// The member's id: 16 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,
    /// Number of times that it has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<i64>,
    /// UID of its PVC.
    #[serde(default, rename = "pvcUID", skip_serializing_if = "Option::is_none")]
    pub pvc_uid: Option<String>,
    /// Its role in the newest configuration.
    #[serde(default)]
    pub role: MemberRole,
    /// Whether it leads.
    #[serde(default)]
    pub leader: bool,
    /// The zone of its node, if any. Requires Kubernetes 1.35 or later, or `spec.leader`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Every slot up to this one is known to it as chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_through: Option<i64>,
    /// The last index that it has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<i64>,
    /// The version of the grants that it has loaded: compare it with `access.version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_version: Option<String>,
    /// Whether it is reachable and ready.
    #[serde(default)]
    pub healthy: bool,
    /// Since when it has been unreachable and the node of its volume has been gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_since: Option<Time>,
}

/// A member's role in the newest configuration.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRole {
    /// It votes.
    Voter,
    /// It receives the log and has no vote.
    Learner,
    /// It is not in the configuration.
    #[default]
    None,
}

/// A standard Kubernetes condition.
pub type Condition = k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// Schema of `status.conditions`: a map by type.
fn conditions_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    let text = |max: u32| serde_json::json!({ "type": "string", "maxLength": max });
    schemars::json_schema!({
        "type": "array",
        "description": "Conditions, by type.",
        "items": {
            "type": "object",
            "required": ["type", "status", "lastTransitionTime", "reason", "message"],
            "properties": {
                "type": text(316),
                "status": { "type": "string", "enum": ["True", "False", "Unknown"] },
                "observedGeneration": { "type": "integer", "format": "int64", "minimum": 0 },
                "lastTransitionTime": { "type": "string", "format": "date-time" },
                "reason": text(1024),
                "message": text(32768),
            },
        },
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
    })
}

/// Condition types, in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, IntoStaticStr)]
pub enum ConditionType {
    /// The cluster is as the spec requests: all members are there and have caught up.
    Ready,
    /// A quorum is reachable and a leader is known.
    Available,
    /// The operator is changing the cluster, or will.
    Reconciling,
    /// The operator cannot continue without help.
    Stalled,
    /// The cluster works, but with less fault tolerance than requested.
    Degraded,
    /// The cluster has been bootstrapped.
    Bootstrapped,
    /// Exactly the clients in `spec.access` have access. The condition is absent without that field.
    AccessReady,
    /// Entries reach the archive, and it can be restored. The condition is absent without `spec.backup`.
    BackupReady,
    /// The log has the queues and schedules of the spec. The condition is absent without any.
    JobsReady,
    /// A change of the spec waits, because it could do harm. The condition is absent otherwise.
    ChangesPending,
    /// A quorum would remain after the loss of any one zone. The condition is absent without zones.
    ZoneRedundant,
    /// This site is in the log's list, agrees with the primary site, and reaches the others. The condition is absent without sites.
    SiteReady,
    /// A quorum would remain after the loss of any one site. The condition is absent without other sites.
    SiteRedundant,
    /// Another operator also watches the namespace. The condition is absent otherwise.
    Contested,
}

impl ConditionType {
    /// The name in the status.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Why a condition has its status: a closed list, so that tools can match on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, IntoStaticStr, VariantArray)]
pub enum Reason {
    /// The cluster matches its spec.
    AsDesired,
    /// The cluster is being bootstrapped.
    Bootstrapping,
    /// The pods are starting on their existing volumes.
    Waking,
    /// `replicas: 0`: no pods, every disk kept.
    Hibernated,
    /// The pods are being deleted; the volumes are kept.
    Hibernating,
    /// Members are being added.
    Growing,
    /// Members are being removed.
    Shrinking,
    /// Pods are being restarted into a new revision.
    Rolling,
    /// A lost member is being replaced.
    Replacing,
    /// A broken pod is being restarted.
    Repairing,
    /// Volumes are being expanded.
    Resizing,
    /// The log's settings are being changed.
    Configuring,
    /// Members that should be ready are not.
    MembersNotReady,
    /// `paused: true`.
    Paused,
    /// The object is being deleted.
    Deleting,
    /// The spec is invalid.
    InvalidSpec,
    /// The pod template is invalid, or the API server rejects it.
    InvalidTemplate,
    /// The volumes belong to several clusters.
    ForeignDisks,
    /// An object that the operator needs to create exists and belongs to someone else.
    NameConflict,
    /// A quota or an admission policy prevents the creation of a pod.
    FailedCreate,
    /// A pod's image cannot be fetched.
    ImagePullFailed,
    /// A container is crash-looping.
    CrashLooping,
    /// A pod cannot be scheduled.
    Unschedulable,
    /// A pod's node is not ready, or no longer exists.
    NodeNotReady,
    /// A volume of a pod cannot be attached or mounted.
    MountFailed,
    /// A pod is not restarted, because no node would accept it afterwards.
    RestartBlocked,
    /// No progress within `progressDeadlineSeconds`.
    ProgressDeadlineExceeded,
    /// A quorum is reachable and a leader is known.
    QuorumAvailable,
    /// Too few members are reachable.
    QuorumLost,
    /// A quorum is reachable, but no leader is known yet.
    NoLeader,
    /// A quorum has been reachable for a long time without electing a leader.
    ElectionStuck,
    /// Objects or volumes were restored from another namespace.
    RestoredCopy,
    /// A quorum follows a leader that the operator cannot reach.
    LeaderUnreachable,
    /// The cluster has not been bootstrapped yet.
    NotBootstrapped,
    /// The cluster was bootstrapped.
    Formed,
    /// Existing volumes or objects of this name were adopted.
    Adopted,
    /// Nothing is wrong.
    Healthy,
    /// Voters share a node.
    VotersShareNode,
    /// The voters outside one zone are no quorum.
    VotersShareZone,
    /// A voter's zone is not known.
    ZoneUnknown,
    /// One or two voters: drains are blocked by the budget.
    DrainsBlocked,
    /// One or two voters, although the spec requests more.
    VotersMissing,
    /// A member's disk has lost data that its peers know it had.
    MemberQuarantined,
    /// A voter is not active.
    VoterDown,
    /// A voter is connected, but falls ever further behind the leader.
    VoterLagging,
    /// A member is healthy, but the application in its pod is not ready.
    ApplicationNotReady,
    /// A member's PVC is terminating: its data is deleted with its pod.
    PvcTerminating,
    /// A member's disk has no space for appends.
    DiskFull,
    /// A member's disk will soon have no space for appends.
    DiskLow,
    /// A member's disk completes no writes.
    DiskStalled,
    /// The API server rejects a write; everything else continues.
    Rejected,
    /// An operator upgrade changes the pods, and other clusters are rolled first.
    UpgradePending,
    /// The volumes have a format that this version does not open. Nothing is changed until a user has migrated the log.
    MigrationRequired,
    /// Two operators are installed for this namespace.
    TwoOperators,
    /// Some members have not loaded the current grants.
    GrantsPending,
    /// Queues or schedules of the spec are not applied yet.
    JobsPending,
    /// A change applies when its grace period ends.
    GracePeriod,
    /// A change waits for a confirmation or a correction.
    ChangeBlocked,
    /// Remote clients lack the log's address or CA, or would reject its certificates.
    ClientsNotConfigured,
    /// The backup is starting, or no leader reports on it.
    BackupPending,
    /// The leader cannot upload.
    BackupFailing,
    /// The last verification found damage that no member could repair.
    ArchiveDamaged,
    /// The archive has several branches of this log.
    ArchiveForked,
    /// Another log claims to have taken over, and this one still accepts appends.
    SuccessorExists,
    /// The log accepts no writes, because another one takes over.
    Demoted,
    /// An earlier log of this name has an archive, and the spec does not restore it.
    ArchiveExists,
    /// The log is being created from an archive.
    Restoring,
    /// The standby follows its source's archive.
    Standby,
    /// The standby lags, or its source is silent or was replaced.
    StandbyStale,
    /// The restore waits for its source to stop.
    SourceRunning,
    /// The log is not created, because the object store does not respond.
    StoreUnavailable,
    /// The log is not created until the spec, a Secret or the archive is corrected.
    RestoreBlocked,
    /// The log was created from an archive.
    Restored,
    /// The site is joining its log.
    Joining,
    /// The log's list of sites lacks this one.
    NotListed,
    /// The operator does not reach the members of another site.
    SiteUnreachable,
    /// The spec differs from what is in force at all sites.
    SpecDiffers,
    /// The voters outside one site are no quorum.
    VotersShareSite,
    /// Two working voters are not connected to each other.
    LinkMissing,
    /// Nothing blocks the operator.
    NotStalled,
    /// Nothing is due.
    Idle,
}

impl Reason {
    /// The name in the status.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
