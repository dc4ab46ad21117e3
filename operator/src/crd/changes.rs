//! `status.changes`: the changes of the spec that wait. docs: design/operator-rules.md, "Changes that wait".

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of the last comparison of the spec with the log.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangesStatus {
    /// The changes that are not applied yet. Reverting one in the spec cancels it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingChange>,

    /// Why the newest spec could not be compared with the log, or applied. The operator retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,

    /// The values in force of `backup.keep` and of each grant's `retentionHold`: a duration, or `forever`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, String>,
}

/// A change that could lose entries, or repeat or skip jobs.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingChange {
    /// The part of the spec, such as `retention` or `queues[mail]`.
    pub field: String,

    /// What it waits for.
    pub waits_for: Prerequisite,

    /// What is at stake.
    pub message: String,

    /// The end of its grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applies_at: Option<Time>,

    /// The value of the annotation `synod.dev/confirm` that applies it now. It permits only this change, and only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<String>,
}

/// What a change waits for.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Prerequisite {
    /// The end of the grace period, or a confirmation.
    GracePeriod,
    /// A confirmation.
    Confirmation,
    /// The correction that the message names.
    Correction,
}
