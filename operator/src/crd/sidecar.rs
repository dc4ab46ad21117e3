//! `spec.sidecar`: settings of the sidecar process.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::duration;

/// Settings of the sidecar process. A change restarts the pods one at a time.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sidecar {
    /// Log level: `off`, `error`, `warn`, `info`, `debug` or `trace`, optionally per module, as in `info,synod_paxos=debug`.
    /// By default `info`. The audit log stays on unless the list names it, as in `info,synod::audit=off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    #[x_kube(validation = Rule::new(
        "self.matches('^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$')"
    ).message("sidecar.logLevel must be off, error, warn, info, debug or trace, also for a part, as in info,synod_paxos=debug"))]
    pub log_level: Option<String>,

    /// Free space below which a member rejects appends, such as 1Gi. By default a quarter of the volume, from 16Mi to 64Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Mi')) >= 0").message(
        "sidecar.diskReserve must be a quantity of at least 1Mi, such as 1Gi"
    ))]
    pub disk_reserve: Option<String>,

    /// Maximum number of subscriptions at each member's socket, and again at its client port. By default 1024.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub max_subscriptions: Option<i32>,

    /// How the members check their disks for damage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub: Option<Scrub>,
}

/// The periodic scan of a member's whole log, which finds and repairs corruption before the entries are read.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Scrub {
    /// Time between two scans, such as 24h. By default 6h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    pub every: Option<String>,

    /// Maximum bytes per second that a scan reads, such as 64Mi. By default 16Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Mi')) >= 0").message(
        "sidecar.scrub.rate must be a quantity of at least 1Mi, such as 16Mi"
    ))]
    pub rate: Option<String>,
}
