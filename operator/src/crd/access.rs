//! `spec.access`: who may use the log from outside its own pods. docs: reference/remote-access.md, "On Kubernetes".

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration;

/// The name by which the access file refers to the API server as an issuer.
pub const KUBERNETES_ISSUER: &str = "kubernetes";

/// Access to the log from other pods and from outside Kubernetes.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemoteAccess {
    /// Who may do what. Everyone else is denied. A change needs no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub grants: Vec<Grant>,

    /// OpenID Connect providers whose tokens are accepted, in addition to this Kubernetes cluster's ServiceAccount tokens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 15), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub issuers: Vec<Issuer>,

    /// The issuer of ServiceAccount tokens, if their keys are to be found there by OpenID Connect discovery. By default, the API
    /// server is asked for the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https://[^\s/]+\S*$"))]
    pub service_account_issuer: Option<String>,

    /// A Service named NAME-external for the client port. None by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalService>,

    /// How long a new CA is published to clients before the members use it, such as 3m. The default covers the kubelet's
    /// refresh of mounted ConfigMaps. Raise it if you copy the CA to clients yourself.
    #[serde(default = "default_ca_rotation_delay")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::bounds(&["self"], "duration(self) <= duration('720h')").message(
        "access.caRotationDelay must be at most 30d"
    ))]
    pub ca_rotation_delay: String,
}

fn default_ca_rotation_delay() -> String {
    "3m".to_owned()
}

/// Permissions for a set of clients.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "(has(self.serviceAccounts) && size(self.serviceAccounts) > 0) || (has(self.subjects) && size(self.subjects) > 0)"
).message("a grant needs serviceAccounts or subjects: name its clients, or remove it"))]
#[x_kube(validation = Rule::new(
    "!has(self.categories) || !has(self.categories.read) || !('raw' in self.allow || has(self.allConsumers) && self.allConsumers)"
).message("categories.read excludes the permission raw and allConsumers, which would reveal other categories"))]
pub struct Grant {
    /// Scopes the clients' idempotency keys, sessions and consumers, so renaming a grant discards its keys and sessions.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9-]+$"))]
    pub name: String,

    /// ServiceAccounts of this Kubernetes cluster. Each can be in one grant only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub service_accounts: Vec<ServiceAccountRef>,

    /// Identities of other issuers. Each can be in one grant only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub subjects: Vec<Subject>,

    /// `read`: entries, checkpoints and the status. `append`: appends and sessions. `consume`: the consumers and queues
    /// whose name begins with the grant's name and a slash. `checkpoint`: saving checkpoints. `delete`: with `append`, deleting
    /// and erasing streams. `raw`: reading deleted entries until they are purged, which replicated state machines need.
    /// `lock`, and with `append` `schedule`: the locks and schedules whose name begins with the grant's name and a slash.
    #[schemars(length(min = 1, max = 8), extend("x-kubernetes-list-type" = "set"))]
    pub allow: Vec<Permission>,

    /// Limits the grant to the streams of some categories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub categories: Option<Categories>,

    /// Whether the permissions cover all consumers, queues and checkpoints of the log, whatever their names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_consumers: bool,

    /// Limits for all of the grant's clients together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
}

/// The categories of a grant, such as `order` for the stream `order:17`. Without a list there is no limit; an empty one allows nothing.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Categories {
    /// Those that it may read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(max = 253), regex(pattern = r"^[^:*]+$")))]
    pub read: Option<Vec<String>>,

    /// Those that it may append to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(max = 253), regex(pattern = r"^[^:*]+$")))]
    pub append: Option<Vec<String>>,
}

/// What the clients of a grant may use.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// Bytes of requests per second at each member, such as 1Mi. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), regex(pattern = r"^[1-9][0-9]{0,8}(\.[0-9]{1,3})?(k|M|G|Ki|Mi|Gi)?$"))]
    pub bytes_per_second: Option<String>,

    /// Requests per second at each member. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub requests_per_second: Option<i32>,

    /// The grant's share of each table of the log, such as that of sessions, in percent of the rows that others leave free.
    /// By default 50.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub rows_percent: Option<i32>,

    /// Subscriptions at each member. At most `sidecar.maxSubscriptions`, and by default half of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub subscriptions: Option<i32>,

    /// How long the grant may hold back retention, such as 24h, and at least 10m. After that the log is trimmed, and its
    /// consumers get COMPACTED. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::bounds(&["self"], "duration(self) >= duration('10m')").message(
        "quota.retentionHold must be at least 10m, so that an alert can fire first"
    ))]
    pub retention_hold: Option<String>,
}

/// A ServiceAccount.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceAccountRef {
    /// Its namespace. Defaults to that of the PaxosCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,

    /// Its name. There are no wildcards.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
}

/// An identity of an OpenID Connect provider.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// The name of an entry of `issuers`.
    #[schemars(length(min = 1, max = 63))]
    pub issuer: String,

    /// The `sub` claim of its tokens.
    #[schemars(length(min = 1, max = 512))]
    pub subject: String,
}

/// What a grant can allow.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Entries, checkpoints and the status.
    Read,
    /// Appends and sessions.
    Append,
    /// Consumers.
    Consume,
    /// Saving checkpoints.
    Checkpoint,
    /// Deleting and erasing streams.
    Delete,
    /// Reading entries as they were appended.
    Raw,
    /// Locks.
    Lock,
    /// Schedules.
    Schedule,
}

/// An OpenID Connect provider.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Issuer {
    /// The name by which grants refer to it.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9-]+$"))]
    #[x_kube(validation = Rule::new("self != 'kubernetes'").message(
        "the issuer name 'kubernetes' is reserved for this cluster's ServiceAccounts: rename the issuer"
    ))]
    pub name: String,

    /// The `iss` claim of its tokens, an HTTPS URL.
    #[schemars(length(max = 512), regex(pattern = r"^https://[^\s/]+\S*$"))]
    pub issuer: String,

    /// The `aud` claim that its tokens need. The default, `status.access.issuerAudience`, has the UID of this PaxosCluster.
    /// Set one to keep it when the object is recreated, and give no other environment the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub audience: Option<String>,

    /// The HTTPS URL of its public keys. By default, OpenID Connect discovery finds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https://[^\s/]+\S*$"))]
    pub jwks_url: Option<String>,

    /// The CAs of its server, as PEM. By default, the public CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16_384), regex(pattern = r"-----BEGIN CERTIFICATE-----"))]
    pub ca_bundle: Option<String>,
}

/// The Service for clients outside Kubernetes.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.type == 'LoadBalancer' || !has(self.sourceRanges)").message(
    "access.external.sourceRanges requires the type LoadBalancer"
))]
pub struct ExternalService {
    /// The type of the Service.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,

    /// The names or IPv4 addresses that clients dial, which are added to the members' certificates. The DNS records are yours to create.
    #[schemars(
        length(min = 1, max = 16),
        inner(length(max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))
    )]
    pub dns_names: Vec<String>,

    /// The CIDRs from which the load balancer accepts connections. All by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 43)))]
    #[x_kube(validation = Rule::new("self.all(range, isCIDR(range))").message(
        "access.external.sourceRanges must be CIDRs, such as 10.0.0.0/8 or 10.0.0.1/32"
    ))]
    pub source_ranges: Vec<String>,

    /// Annotations of the Service, such as those of a cloud's load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Types of Services.
#[derive(
    JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr,
)]
pub enum ServiceType {
    /// A load balancer of the platform.
    #[default]
    LoadBalancer,
    /// A port on every node.
    NodePort,
    /// Only inside the cluster: for a TLS passthrough gateway, or `kubectl port-forward`.
    #[serde(rename = "ClusterIP")]
    #[strum(serialize = "ClusterIP")]
    ClusterIp,
}

/// How remote clients reach the log.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessStatus {
    /// A hash of the grants and issuers in the spec. `members[].accessVersion` shows what each member has loaded.
    pub version: String,
    /// The address of the client port inside the Kubernetes cluster.
    pub endpoint: String,
    /// The audience that the tokens of ServiceAccounts must have.
    pub audience: String,
    /// The audience that the tokens of `issuers` must have, unless the issuer sets its own.
    #[serde(default)]
    pub issuer_audience: String,
    /// The ConfigMap with `endpoint` and `ca.crt`, in this and every granted namespace.
    pub config_map: String,
}
