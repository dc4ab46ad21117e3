//! `spec.storage`: the members' volumes, and what happens to them.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::CustomMetadata;
use super::duration;

/// Storage of the members: one PVC for each pod.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.autoGrow) || !isQuantity(self.size) || !isQuantity(self.autoGrow.max) || quantity(self.autoGrow.max).compareTo(quantity(self.size)) >= 0").message(
        "storage.autoGrow.max must not be below storage.size"
    )
)]
pub struct Storage {
    /// Size of each volume. Raising it expands the volumes. Lowering it moves the members to new ones, one at a time, if
    /// the data fits.
    #[serde(default = "default_size")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('64Mi')) >= 0").message(
        "storage.size must be a quantity of at least 64Mi, such as 10Gi"
    ))]
    pub size: String,

    /// Storage class of the volumes. Defaults to the cluster's default class. Naming another one moves the members to new
    /// volumes, one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,

    /// Labels and annotations for the PVCs only. They override `commonMetadata`, and a change needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<CustomMetadata>,

    /// Expands the volumes automatically before they are full. The storage class must allow volume expansion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,

    /// What happens to the volume of a member that was removed by scaling down.
    #[serde(default)]
    pub when_scaled: WhenScaled,

    /// What happens to the volumes when the PaxosCluster is deleted.
    #[serde(default)]
    pub when_deleted: WhenDeleted,

    /// When a member whose volume can no longer be used is replaced.
    #[serde(default)]
    pub replace_lost: ReplaceLost,
}

fn default_size() -> String {
    "10Gi".to_owned()
}

impl Default for Storage {
    fn default() -> Self {
        Storage {
            size: default_size(),
            storage_class_name: None,
            metadata: None,
            auto_grow: None,
            when_scaled: WhenScaled::default(),
            when_deleted: WhenDeleted::default(),
            replace_lost: ReplaceLost::default(),
        }
    }
}

/// Automatic volume expansion. All volumes grow together, by half their size each time.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AutoGrow {
    /// Usage of any one volume that triggers an expansion, from 50% to 95%.
    #[serde(default = "default_grow_at")]
    #[schemars(length(max = 3))]
    #[x_kube(validation = Rule::new("self.matches('^(5[0-9]|[6-8][0-9]|9[0-5])%$')").message(
        "storage.autoGrow.at must be a whole percentage from 50% to 95%, such as 80%"
    ))]
    pub at: String,

    /// Maximum size for automatic expansion, such as 100Gi.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self)").message(
        "storage.autoGrow.max must be a quantity, such as 100Gi"
    ))]
    pub max: String,
}

fn default_grow_at() -> String {
    "80%".to_owned()
}

/// What happens to the volume of a removed member.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenScaled {
    /// The PVC is deleted when the other members no longer need it.
    #[default]
    Delete,
    /// The PVC is kept, with the label `synod.dev/retired`.
    Retain,
}

/// What happens to the volumes of a deleted cluster.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenDeleted {
    /// The PVCs are kept. A new cluster with the same name adopts them.
    #[default]
    Retain,
    /// The PVCs are deleted with the cluster.
    Delete,
}

/// When a member counts as lost. This never applies to a volume that another node can use.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
// A misspelt field must be rejected, not pruned, or volumes would be given up that should be retained. Both fields have
// defaults, so a third one is unknown.
#[schemars(extend("x-kubernetes-preserve-unknown-fields" = true, "maxProperties" = 2))]
pub struct ReplaceLost {
    /// Who decides that it is lost.
    #[serde(default)]
    pub policy: ReplacePolicy,

    /// How long its node must have been gone, such as 5m.
    #[serde(default = "default_replace_after")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub after: String,
}

fn default_replace_after() -> String {
    "5m".to_owned()
}

impl Default for ReplaceLost {
    fn default() -> Self {
        ReplaceLost { policy: ReplacePolicy::default(), after: default_replace_after() }
    }
}

/// Who decides that a member is lost.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacePolicy {
    /// The operator, when the volume is bound to a node that no longer exists.
    #[default]
    NodeGone,
    /// Only a user, with the annotation `synod.dev/replace=<member id>`.
    Manual,
}
