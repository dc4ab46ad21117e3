//! The custom resources `PaxosCluster` and `PaxosRecovery` of `synod.dev/v1alpha1`.
//!
//! The types are the schema: `crdgen` generates `manifests/crd.yaml` from them. The API server checks the schema and its CEL
//! rules; [`crate::validate`] checks the rest. The pod template stays raw JSON, so fields that this operator does not know
//! reach the pods unchanged.
//!
//! docs: design/operator-rules.md, "PaxosCluster".

// The schema derive copies each type into a private scope, where `pub` is unreachable.
#![allow(unreachable_pub)]

mod access;
mod backup;
mod changes;
mod classes;
mod duration;
mod history;
mod jobs;
mod machines;
mod metadata;
mod raw;
mod recovery;
mod retention;
mod sidecar;
mod sites;
mod socket;
mod status;
mod storage;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use access::{
    AccessStatus, Categories, ExternalService, Grant, Issuer, KUBERNETES_ISSUER, Permission, Quota,
    RemoteAccess, ServiceAccountRef, ServiceType, Subject,
};
pub(crate) use backup::default_interval;
pub use backup::{
    Backup, BackupStatus, Demotion, DemotionPhase, IfEmpty, RestorableRange, RestoreFrom, RestoreMode,
    RestorePhase, RestoreProgress, RestoreStatus, SecretRef, StoreAccess, Until, Verification, WhenBehind,
};
pub use changes::{ChangesStatus, PendingChange, Prerequisite};
pub use classes::{FieldClass, classified_definition};
pub use history::{History, HistoryStatus};
pub use jobs::{
    Declaration, DeclarationState, JobsStatus, MissedTicks, OnDeadLetter, Queue, QueueStart, Schedule,
    ScheduleEntry, StartPosition,
};
pub use machines::{MachineStatus, MachinesStatus, ReplicaState, ReplicaStatus};
pub use metadata::CustomMetadata;
pub use raw::{PodTemplate, RawObject, Resources};
pub use recovery::{
    ClusterRef, PaxosRecovery, PaxosRecoverySpec, PaxosRecoveryStatus, Phase, RecoveryReport, SurvivorStatus,
};
pub use retention::{Keep, Retention, RetentionRule, RetentionStatus};
pub use sidecar::{Scrub, Sidecar};
pub use sites::{Site, SiteRecord, Sites, describe_sites};
pub use socket::{Socket, Tracing};
pub use status::{
    BlockedScaleDown, BootstrapMember, BootstrapStatus, Condition, ConditionType, InitialSettings,
    LeftoverPvc, LeftoverReason, MemberRole, MemberStatus, OperationStatus, OperationType,
    PaxosClusterStatus, Reason, RecoveryOrder,
};
pub use storage::{AutoGrow, ReplaceLost, ReplacePolicy, Storage, WhenDeleted, WhenScaled};

/// A replicated log: its members, and the application that runs next to them.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "synod.dev",
    version = "v1alpha1",
    kind = "PaxosCluster",
    namespaced,
    shortname = "paxos",
    category = "all",
    status = "PaxosClusterStatus",
    derive = "PartialEq",
    doc = "One replicated log: its members and, with a template, the application that runs beside them.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas", description = "Desired members"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas", description = "Pods that are ready"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader", description = "The pod that leads"),
    printcolumn(name = "Last-Index", type_ = "integer", json_path = ".status.lastIndex", description = "Entries in the log, at most 30 s old"),
    printcolumn(name = "Config", type_ = "integer", json_path = ".status.configVersion", description = "Version of the membership"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#,
        description = "Why it is or is not Ready"
    ),
    printcolumn(
        name = "Backup",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="BackupReady")].reason"#,
        description = "Why the backup does or does not work; empty without one"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Voters", type_ = "integer", json_path = ".status.voters", priority = 1, description = "Members that vote"),
    printcolumn(name = "Cluster-ID", type_ = "string", json_path = ".status.clusterId", priority = 1),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version", priority = 1),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')").message(
        "the name must start with a letter, use only a-z, 0-9 and '-', not end in '-', and have at most 40 characters: \
         pod and DNS names derive from it"
    ),
    validation = Rule::new("(self.spec.tls.mode == oldSelf.spec.tls.mode && (!has(self.spec.tls.secretName) \
                        || !has(oldSelf.spec.tls.secretName) || self.spec.tls.secretName == oldSelf.spec.tls.secretName)) \
                        || (self.spec.replicas == 0 && oldSelf.spec.replicas == 0 \
                        && (!has(self.status) || !has(self.status.replicas) || self.status.replicas == 0))").message(
        "tls can be changed only while the cluster is hibernated: set replicas to 0 first, wait until its pods are gone, \
         then tls, then replicas. Provided certificates are renewed in their Secret"
    ),
    validation = Rule::new("!has(self.spec.access) || self.spec.tls.mode != 'Disabled'").message(
        "access needs TLS, because clients send tokens: remove it, or change tls.mode"
    ),
    validation = Rule::new("!has(self.spec.restoreFrom) || has(self.spec.restoreFrom.url) || has(self.spec.backup)").message(
        "restoreFrom needs a url, unless the archive is in the store of spec.backup"
    ),
    validation = Rule::new("!has(oldSelf.spec.backup) || (self.spec.replicas > 0 && oldSelf.spec.replicas > 0) \
                        || (has(self.spec.backup) && self.spec.backup.url == oldSelf.spec.backup.url \
                        && has(self.spec.backup.name) == has(oldSelf.spec.backup.name) \
                        && (!has(self.spec.backup.name) || self.spec.backup.name == oldSelf.spec.backup.name) \
                        && has(self.spec.backup.endpoint) == has(oldSelf.spec.backup.endpoint) \
                        && (!has(self.spec.backup.endpoint) || self.spec.backup.endpoint == oldSelf.spec.backup.endpoint))").message(
        "the backup cannot be moved or removed while the cluster is hibernated, because the members must record that in the \
         former archive: raise replicas first"
    ),
    validation = Rule::new("!has(self.spec.history) || !self.spec.history.tiered \
                        || (has(self.spec.backup) && self.spec.backup.whenBehind == 'Hold')").message(
        "history.tiered needs a backup with whenBehind Hold, because the archive has the only copy of older entries"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct PaxosClusterSpec {
    /// Number of members, 0 to 15. 0 hibernates the cluster: its pods are deleted and its volumes kept.
    #[serde(default = "default_replicas")]
    #[x_kube(validation = Rule::new("self >= 0 && self <= 15").message(
        "replicas must be between 0 and 15; 0 hibernates the cluster and keeps every disk"
    ))]
    pub replicas: i32,

    /// Maximum number of members that vote: odd, 1 to 15. Further members only receive the log.
    #[serde(default = "default_max_voters")]
    #[x_kube(
        validation = Rule::new("self >= 1 && self <= 15 && self % 2 == 1").message(
            "maxVoters must be an odd number between 1 and 15: an even number adds a voter but no fault tolerance"
        ),
        validation = Rule::new("self >= oldSelf").message(
            "maxVoters cannot be lowered: a voter does not become a learner again; lower replicas instead"
        )
    )]
    pub max_voters: i32,

    /// Image of the sidecar. Defaults to the one that the operator was installed with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// Storage of the members.
    #[serde(default)]
    pub storage: Storage,

    /// Pod template with the application's containers. Without it, the sidecar is the only container.
    ///
    /// Reserved are the container name `synod`, the volumes `synod-*`, the variables that the operator sets, labels
    /// `synod.dev/*`, the TCP ports 7400 to 7404, and the path /run/synod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "raw::template_schema")]
    pub template: Option<PodTemplate>,

    /// PVCs of the application, one of each for every pod, as in a StatefulSet. The operator never deletes one that has a
    /// volume. An edit applies to the PVCs that have none yet. Adding or removing a claim restarts the pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "raw::claim_templates_schema")]
    pub volume_claim_templates: Vec<RawObject>,

    /// Labels and annotations for every object of the cluster, including its PVCs and pods. A change restarts the pods one
    /// at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub common_metadata: Option<CustomMetadata>,

    /// The socket in the application's containers.
    #[serde(default)]
    pub socket: Socket,

    /// Who may use the log from other pods and from outside Kubernetes. Nobody by default. Adding or removing this field
    /// restarts the pods one at a time; changes inside it do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<RemoteAccess>,

    /// How fast a lost leader is replaced. A change needs no restart.
    #[serde(default)]
    pub election: Election,

    /// Where the leader should run; anywhere by default. A change needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<Leader>,

    /// How reads are served. A change needs no restart.
    #[serde(default)]
    pub reads: Reads,

    /// How much of the log is kept; everything by default. A change needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,

    /// Where older entries are stored; on every volume by default. A change needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,

    /// Work queues. One that is removed from this list is kept with its jobs. A change needs no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub queues: Vec<Queue>,

    /// Periodic entries. A schedule that is removed from this list is deleted at once. A change needs no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub schedules: Vec<Schedule>,

    /// Continuous backup to object storage. None by default. Adding or removing this field, or naming other Secrets in it,
    /// restarts the pods one at a time; other changes do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,

    /// Creates the log from an archive. It has no effect once a volume has a log. If this cluster has archived a
    /// newer log of its own, that one is restored instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,

    /// Makes this PaxosCluster one of several sites of an existing log, which may be in other Kubernetes clusters. A site
    /// never creates or restores a log. The pods restart one at a time when the log gets a second site, and when it loses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<Sites>,

    /// CPU and memory of the sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "raw::resources_schema")]
    pub resources: Option<Resources>,

    /// A Service for the application's ports. None by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ClientService>,

    /// A NetworkPolicy for the pods. None by default: mutual TLS protects the members' ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<AppNetworkPolicy>,

    /// How many members a voluntary disruption may stop.
    #[serde(default)]
    pub disruption: Disruption,

    /// Security context of the sidecar. `Restricted` meets the Pod Security Standard `restricted`; `Platform`
    /// leaves the user and group ids to the platform. The application's containers are not affected.
    #[serde(default)]
    pub pod_security: PodSecurity,

    /// Settings of the sidecar process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<Sidecar>,

    /// Where the members send traces. Nowhere by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracing: Option<Tracing>,

    /// TLS for the members' ports.
    #[serde(default)]
    pub tls: Tls,

    /// Seconds without progress after which the cluster is reported as stalled.
    #[serde(default = "default_progress_deadline")]
    #[x_kube(validation = Rule::new("self >= 30 && self <= 86400").message(
        "progressDeadlineSeconds must be between 30 and 86400"
    ))]
    pub progress_deadline_seconds: i64,

    /// Stops all changes by the operator. The status is still updated.
    #[serde(default)]
    pub paused: bool,
}

fn default_replicas() -> i32 {
    3
}

fn default_max_voters() -> i32 {
    7
}

fn default_progress_deadline() -> i64 {
    600
}

impl Default for PaxosClusterSpec {
    fn default() -> Self {
        PaxosClusterSpec {
            replicas: default_replicas(),
            max_voters: default_max_voters(),
            image: None,
            storage: Storage::default(),
            template: None,
            volume_claim_templates: Vec::new(),
            common_metadata: None,
            socket: Socket::default(),
            access: None,
            election: Election::default(),
            leader: None,
            reads: Reads::default(),
            retention: None,
            history: None,
            queues: Vec::new(),
            schedules: Vec::new(),
            backup: None,
            restore_from: None,
            sites: None,
            resources: None,
            service: None,
            network_policy: None,
            disruption: Disruption::default(),
            pod_security: PodSecurity::default(),
            sidecar: None,
            tracing: None,
            tls: Tls::default(),
            progress_deadline_seconds: default_progress_deadline(),
            paused: false,
        }
    }
}

/// How fast a lost leader is replaced.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = duration::bounds(
    &["self.heartbeat", "self.timeout"],
    "duration(self.timeout) >= duration(self.heartbeat) + duration(self.heartbeat) + duration(self.heartbeat) + \
     duration(self.heartbeat) + duration(self.heartbeat) + duration(self.heartbeat) + duration(self.heartbeat) + \
     duration(self.heartbeat) + duration(self.heartbeat) + duration(self.heartbeat)"
).message("election.timeout must be at least ten times election.heartbeat, or a slow disk causes elections"))]
#[x_kube(validation = duration::bounds(
    &["self.heartbeat", "self.timeout"],
    "duration(self.heartbeat) >= duration('20ms') && duration(self.timeout) <= duration('60s')"
).message("election.heartbeat must be at least 20ms and election.timeout at most 60s"))]
pub struct Election {
    /// Time between the leader's heartbeats, such as 100ms; at least 20ms.
    #[serde(default = "default_heartbeat")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub heartbeat: String,

    /// Time without a heartbeat before an election, such as 1s; at least ten heartbeats, at most 60s.
    #[serde(default = "default_election_timeout")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub timeout: String,
}

fn default_heartbeat() -> String {
    "100ms".to_owned()
}

fn default_election_timeout() -> String {
    "1s".to_owned()
}

impl Default for Election {
    fn default() -> Self {
        Election { heartbeat: default_heartbeat(), timeout: default_election_timeout() }
    }
}

/// Where the leader should run.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Leader {
    /// Values of the node label topology.kubernetes.io/zone, best first. The operator moves leadership to a voter in a better
    /// zone that has been healthy for 30 s, and waits longer each time if it does not stay there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 15), inner(length(min = 1, max = 63)))]
    pub preferred_zones: Vec<String>,
}

/// How reads are served.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reads {
    /// Whether the leader may serve reads under a lease, without contacting its peers.
    #[serde(default)]
    pub leases: bool,

    /// Maximum difference in rate between the clocks of two members, 0% to 20%.
    #[serde(default = "default_drift")]
    #[schemars(length(max = 4))]
    #[x_kube(validation = Rule::new("self.matches('^(20|1?[0-9])%$')").message(
        "reads.maxClockDrift must be a whole percentage from 0% to 20%, such as 5%"
    ))]
    pub max_clock_drift: String,
}

fn default_drift() -> String {
    "5%".to_owned()
}

impl Default for Reads {
    fn default() -> Self {
        Reads { leases: false, max_clock_drift: default_drift() }
    }
}

/// The application's Service.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// Ports of the application. Without any, there is no Service. If there are several, each needs a name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "raw::service_ports_schema")]
    pub ports: Vec<RawObject>,
}

/// Network rules of the application.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppNetworkPolicy {
    /// NetworkPolicy ingress rules for the application. Without any, only members and the operator have
    /// access.
    #[serde(default)]
    #[schemars(schema_with = "raw::ingress_schema")]
    pub app_ingress: Vec<RawObject>,
    /// NetworkPolicy egress rules for the application. Empty: the pods reach only their peers, DNS, and the collector of
    /// `tracing`. Unset: the policy does not restrict what they reach.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "raw::egress_schema")]
    pub app_egress: Option<Vec<RawObject>>,
    /// With `access` and `appEgress`: the egress rules by which members reach the API server and the other issuers of
    /// tokens. Unset: TCP to any address at 443, 6443 and the issuers' ports, which the application can use too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "raw::egress_schema")]
    pub issuer_egress: Option<Vec<RawObject>>,
    /// With `appEgress`, and `backup` or `restoreFrom`: the egress rules by which members reach the object store. Unset: TCP
    /// to any address at the store's port, and without `credentials` also to the cloud's token services. The application can
    /// use these rules too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "raw::egress_schema")]
    pub backup_egress: Option<Vec<RawObject>>,
}

/// How many members a voluntary disruption may stop.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Disruption {
    /// `Quorum` keeps a quorum of voters running during drains. `None` creates no PodDisruptionBudget.
    #[serde(default)]
    pub budget: Budget,
}

/// Kinds of disruption budgets.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Budget {
    /// A quorum of voters keeps running.
    #[default]
    Quorum,
    /// No budget.
    None,
}

/// Security context of the sidecar.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodSecurity {
    /// Non-root ids, and everything else that the Pod Security Standard `restricted` requires.
    #[default]
    Restricted,
    /// The platform chooses the user and group ids.
    Platform,
}

/// TLS for the members' ports.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.mode == 'Provided' || !has(self.secretName)").message(
    "tls.secretName requires tls.mode Provided: remove it, or set the mode"
))]
#[x_kube(validation = Rule::new("self.mode != 'Provided' || has(self.secretName)").message(
    "tls.mode Provided needs tls.secretName: the members' Secret, with ca.crt, tls.crt and tls.key"
))]
#[x_kube(validation = Rule::new("self.mode == 'Provided' || !has(self.operatorSecretName)").message(
    "tls.operatorSecretName requires tls.mode Provided: remove it, or set the mode"
))]
pub struct Tls {
    /// `Managed`: the operator issues the certificates. `Provided`: they are in the Secret `secretName`. `Disabled`: no
    /// encryption or authentication; for testing only.
    #[serde(default)]
    pub mode: TlsMode,

    /// For `Provided`: the Secret with the operator's client certificate in tls.crt and tls.key. No pod mounts it. If omitted, they
    /// are operator.crt and operator.key in `secretName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub operator_secret_name: Option<String>,

    /// For `Provided`: the members' Secret, with ca.crt, tls.crt and tls.key, as cert-manager writes it. A pod prefers POD.crt and POD.key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

/// Who issues the certificates.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsMode {
    /// The operator.
    #[default]
    Managed,
    /// The user.
    Provided,
    /// TLS is disabled.
    Disabled,
}
