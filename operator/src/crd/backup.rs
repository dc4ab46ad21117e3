//! `spec.backup` and `spec.restoreFrom`, and their status. docs: design/operator-rules.md, "Backup and restore".

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration;

/// Continuous backup to object storage.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. The archive is in NAMESPACE/NAME/CLUSTER-ID below it, so
    /// many clusters can share a URL.
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^(s3|gs|az)://[^/@?# ]+(/[^@?# ]*)?$')").message(
        "backup.url must be s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH; put credentials in the Secret of \
         backup.credentials, and the address of an S3-compatible server in backup.endpoint"
    ))]
    pub url: String,

    /// The NAME in the archive's path; by default that of this PaxosCluster. All sites of a log need the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40), extend("pattern" = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: Option<String>,

    /// How the members reach the store.
    #[serde(flatten)]
    pub access: StoreAccess,

    /// Longest time that an acknowledged entry waits for its upload, 100ms to 1h: about as much is lost with all volumes.
    #[serde(default = "default_interval")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::bounds(
        &["self"], "duration(self) >= duration('100ms') && duration(self) <= duration('1h')"
    ).message("backup.interval must be a duration from 100ms to 1h, such as 5s"))]
    pub interval: String,

    /// How far back the log can be restored, such as 30d; rounded up to whole hours. By default, nothing expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    #[x_kube(validation = duration::bounds(&["self"], "duration(self) >= duration('1h')").message(
        "backup.keep must be at least 1h, such as 30d; leave it out to keep everything"
    ))]
    pub keep: Option<String>,

    /// What happens while the archive is behind. `Hold`: the log is not trimmed, even if its disks fill up. `Skip`: it is
    /// trimmed when a disk is nearly full, which leaves a gap in the archive.
    #[serde(default)]
    pub when_behind: WhenBehind,
}

impl Backup {
    /// Whether both lead to the same archive. `own` is the name of the PaxosCluster.
    pub fn is_same_archive(&self, other: &Backup, own: &str) -> bool {
        self.url.trim_end_matches('/') == other.url.trim_end_matches('/')
            && (self.access.endpoint == other.access.endpoint || mutant!(PinIgnoresEndpoint))
            && self.name.as_deref().unwrap_or(own) == other.name.as_deref().unwrap_or(own)
    }
}

/// The default of `backup.interval`.
pub(crate) fn default_interval() -> String {
    "5s".to_owned()
}

/// What happens while the archive is behind.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenBehind {
    /// Nothing is trimmed before it is archived.
    #[default]
    Hold,
    /// A nearly full disk ends the hold.
    Skip,
}

// No docstring: it would replace the description of the fields into which this is flattened.
#[allow(missing_docs)]
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreAccess {
    /// The URL of an S3-compatible server, such as https://s3.example.com. By default, the provider's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^@?# ]*)?$')").message(
        "endpoint must be a URL without credentials, such as https://s3.example.com:9000"
    ))]
    pub endpoint: Option<String>,

    /// The region of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub region: Option<String>,

    /// S3: addresses the bucket as BUCKET.HOST instead of HOST/BUCKET.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_hosted: Option<bool>,

    /// S3: the id or ARN of the KMS key for server-side encryption (SSE-KMS). By default, the bucket's setting applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,

    /// S3: omits the checksum header of uploads, for a server that rejects it. A bucket with Object Lock needs the header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disable_checksums: Option<bool>,

    /// A Secret whose `ca.crt` is trusted for the store, in addition to the public CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretRef>,

    /// A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; or GOOGLE_SERVICE_ACCOUNT_KEY; or
    /// AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY. By default, the workload identity of the template's
    /// ServiceAccount is used. On Azure, that needs a Secret with only AZURE_STORAGE_ACCOUNT_NAME.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<SecretRef>,

    /// A Secret with the encryption keys by id, each 32 bytes as hex or base64. With several, `current` has the id of the
    /// one to write with. Keep a copy outside this Kubernetes cluster: nothing can be restored without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<SecretRef>,
}

/// A Secret in the namespace of the PaxosCluster. Only the sidecar mounts it, and reloads it when it changes.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretRef {
    /// Its name.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: String,
}

/// The archive from which the log is created.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "self.ifEmpty != 'Create' || !(self.standby || has(self.until) || has(self.clusterId) || has(self.branch))"
).message("restoreFrom.ifEmpty Create contradicts standby, until, clusterId and branch, which need an archive: remove one of them"))]
pub struct RestoreFrom {
    /// The PaxosCluster that wrote the archive. Defaults to this one's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: Option<String>,

    /// Its namespace. Defaults to this one's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,

    /// Its `backup.url`. Without it, the URL and every unset field of the store are those of `spec.backup`; with it,
    /// none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^(s3|gs|az)://[^/@?# ]+(/[^@?# ]*)?$')").message(
        "restoreFrom.url must be the source's backup.url: s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH"
    ))]
    pub url: Option<String>,

    /// How the member reaches the store.
    #[serde(flatten)]
    pub access: StoreAccess,

    /// The id of the log to restore. By default, the newest log of that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36))]
    #[x_kube(validation = Rule::new("self.matches('^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$')").message(
        "restoreFrom.clusterId must be a UUID, as in status.clusterId of the source"
    ))]
    pub cluster_id: Option<String>,

    /// The branch to restore, if the archive has forked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), regex(pattern = r"^[0-9a-f]{16}$"))]
    pub branch: Option<String>,

    /// The last entry to restore. By default, the last one in the archive. Under the source's name, a choice of less than
    /// the newest log's end must be confirmed for each restore: the condition Ready has the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Until>,

    /// Keeps following the archive with one pod, until `kubectl synod admin switchover` or `kubectl synod admin promote --force`
    /// promotes it. Setting it to false does not.
    #[serde(default)]
    pub standby: bool,

    /// What happens if there is no archive. `Fail`: the cluster waits for one. `Create`: it starts with an empty log, so
    /// one manifest serves for the first installation and after a disaster.
    #[serde(default)]
    pub if_empty: IfEmpty,
}

/// The target of a point-in-time restore.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.index) != has(self.time)").message(
    "restoreFrom.until needs either index or time; leave it out to restore everything"
))]
pub struct Until {
    /// The index of the last entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub index: Option<i64>,

    /// Entries after this time are left out. RFC 3339, such as 2026-12-24T14:00:00Z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40), extend("format" = "date-time"))]
    pub time: Option<String>,
}

/// What happens if there is no archive to restore.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfEmpty {
    /// The cluster waits.
    #[default]
    Fail,
    /// It starts with an empty log.
    Create,
}

/// The archive of the log. Positions are at most 30 s old while members run.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The directory of the archive.
    pub url: String,
    /// The points to which the log can be restored, oldest first, with a gap between each two. At most the newest 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<RestorableRange>,
    /// The last archived index.
    #[serde(default)]
    pub last_index: i64,
    /// Age of the oldest entry that is not archived yet. Unset without a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// Number of objects in the archive.
    #[serde(default)]
    pub objects: i64,
    /// Their size.
    #[serde(default)]
    pub bytes: i64,
    /// The last verification. Members verify the archive once a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
}

/// Consecutive points to which a log can be restored.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestorableRange {
    /// The lowest index.
    pub first_index: i64,
    /// The highest index.
    pub last_index: i64,
    /// The earliest time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_time: Option<MicroTime>,
    /// The latest time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_time: Option<MicroTime>,
}

/// A verification of the archive.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// When it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<MicroTime>,
    /// The last index that it replayed.
    pub last_index: i64,
    /// What is damaged or missing.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// The restore that creates the log, or has created it.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// Its phase.
    pub phase: RestorePhase,
    /// How the new log relates to its source, as the member was last asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<RestoreMode>,
    /// In the phase Blocked: the cause in one word. The condition Ready has the message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The directory of the source's archives.
    #[serde(default)]
    pub source: String,
    /// The id of the source's log, once its archive is chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_cluster_id: Option<String>,
    /// Id of the new log. It is recorded before the log is created, and is valid only for the volume of `memberId`.
    pub new_cluster_id: String,
    /// The member on the empty volume that is restored to.
    pub member_id: String,
    /// The generation of the spec that the member was last asked to restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_generation: Option<i64>,
    /// A hash of that request, which annotations change too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_hash: Option<String>,
    /// The value of the annotation `synod.dev/confirm-restore` that confirms the spec's choice for this restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<String>,
    /// Whether the cluster's own directory had the newest log. It then takes precedence over another source in the spec.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_archive: bool,
    /// Whether the cluster is or was a standby.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_standby: bool,
    /// How far it is, as of the last 30 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<RestoreProgress>,
    /// Indexes of the application's checkpoints that the archive lacked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_checkpoints: Vec<i64>,
    /// Time since the member last had everything in the archive. Unset if it does not report, and once the log exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// For how long the archive has shown no sign of the source. A running one writes each minute. Unset like `lagSeconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_silence_seconds: Option<i64>,
    /// The source's demotion, as far as it was replayed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_demotion: Option<Demotion>,
    /// What the user should know about the restore. Each is also an Event.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// How a restored log relates to its source.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreMode {
    /// An independent copy beside the source.
    Copy,
    /// It follows the source, and takes over in a switchover.
    Standby,
    /// It replaces a source that has been silent for three minutes.
    Takeover,
    /// It replaces the source at once.
    Force,
}

/// Why a log accepts no writes.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demotion {
    /// Its phase.
    pub phase: DemotionPhase,
    /// The id of the log that takes over.
    pub successor: String,
    /// The last index that the successor has of this log.
    pub index: i64,
}

/// Phases of a demotion.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DemotionPhase {
    /// A switchover has begun, and can be aborted.
    Prepared,
    /// The standby takes over, or has taken over.
    Committed,
    /// Another log has taken over by force.
    Forced,
}

/// How far a restore is.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RestoreProgress {
    /// The last restored index.
    pub index: i64,
    /// The time of that entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<MicroTime>,
    /// The share of the archive's bytes that were read, 0 to 100.
    pub percent: i64,
}

/// Phases of a restore.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    /// The member has not begun, or has restarted.
    #[default]
    Pending,
    /// It reads the archive.
    Restoring,
    /// The standby has caught up with the archive, and follows it.
    Following,
    /// It waits until the source has been silent for three minutes.
    WaitingForSource,
    /// It cannot proceed, and retries.
    Blocked,
    /// The log exists.
    Done,
}
