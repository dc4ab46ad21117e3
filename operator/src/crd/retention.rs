//! `spec.retention` and `status.retention`. docs: guides/retention.md.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration;

/// How much of the log is kept. The fields `max...` are the default retention, for entries without tags and truncated streams.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Rules by type and by category. That of an entry's type decides; otherwise it lives as long as its longest-lived stream.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub rules: Vec<RetentionRule>,

    /// How long a stricter retention and other delayed changes wait, so that a mistake can be reverted; 1h by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub grace_period: Option<String>,

    /// The time within which the bytes of deleted streams leave every volume; 7d by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub purge_within: Option<String>,

    /// Number of entries to keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_entries: Option<i64>,

    /// Size of the entries to keep, such as 10Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self)").message(
        "retention.maxBytes must be a quantity, such as 5Gi"
    ))]
    pub max_bytes: Option<String>,

    /// Age up to which entries are kept, such as 7d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub max_age: Option<String>,

    /// Entries with an idempotency key are kept for at least this long, so that retries are recognized; 10m by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub deduplication_window: Option<String>,
}

/// How long the entries of some types, or the streams of a category, are kept.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.types) ? !has(self.category) : has(self.category) || has(self.truncate)").message("give either types or a category"),
    validation = Rule::new("[has(self.maxAge), has(self.maxIdle), has(self.keepLast), has(self.keep), has(self.truncate) && self.truncate].exists_one(given, given)").message(
        "give exactly one of maxAge, maxIdle, keepLast, keep and truncate"
    ),
    validation = Rule::new("has(self.category) || !(has(self.maxIdle) || has(self.keepLast))").message(
        "maxIdle and keepLast apply to streams: give a category, not types"
    ),
    validation = Rule::new("!(has(self.types) && has(self.truncate))").message("truncate applies to streams: give a category, not types")
)]
pub struct RetentionRule {
    /// It governs the entries of these types, whatever their streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 255)))]
    pub types: Vec<String>,

    /// It governs the streams of this category: `order` for `order:17`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255), regex(pattern = r"^[^:*]+$"))]
    pub category: Option<String>,

    /// Keeps each entry for this long, such as 7d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub max_age: Option<String>,

    /// Keeps a whole stream for this long after its last entry, such as 24h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any())]
    pub max_idle: Option<String>,

    /// Keeps this many of the newest entries of each stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub keep_last: Option<i64>,

    /// `forever` keeps the entries until they are deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    /// Puts the category under the default retention; without a category, all streams that have no other rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub truncate: Option<bool>,
}

/// The value of `keep`.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Keep {
    /// Until the entries are deleted.
    Forever,
}

/// The grace period and the purge, as the leader last reported them.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionStatus {
    /// Minutes for which former rules still protect their entries, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_minutes_left: Option<i64>,

    /// Index of the newest tombstone that deletes or erases a stream.
    #[serde(default)]
    pub deleted_through: i64,

    /// No member's volume has what the tombstones up to this index have deleted. `leftoverPVCs` may.
    #[serde(default)]
    pub purged_through: i64,

    /// The same for the log's archive, if there is a backup. It rises only with `backup.keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_purged_through: Option<i64>,

    /// The copies outside the members' volumes that may have deleted entries, each with what it waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unclean_copies: Vec<String>,

    /// What the purge waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purge_waits_for: Vec<String>,

    /// Whether a deletion is older than `purgeWithin`, and not purged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge_overdue: bool,
    /// Whether streams without a rule keep the log from meeting the default retention.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub streams_exceed_retention: bool,
}
