//! `spec.history` and `status.history`. docs: design/operator-rules.md, "Tiering".

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::backup::Backup;

/// Where older entries are stored.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// Lets members evict older entries that the archive of `backup` has, so that the log can be larger than a volume. The
    /// bucket then has their only copy. If it is turned off, the members download them again.
    #[serde(default)]
    pub tiered: bool,

    /// With `tiered`: the most that a member keeps of the data that it may evict, such as 5Gi. In any case it evicts when
    /// its volume is about half full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && !self.startsWith('-')").message(
        "history.localBytes must be a quantity, such as 5Gi"
    ))]
    pub local_bytes: Option<String>,
}

/// What is local and what is remote, as the leader last reported. Sizes are at most 30 s old. A file can be both.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryStatus {
    /// Whether members may evict history files.
    #[serde(default)]
    pub tiered: bool,
    /// Whether the archive may have the only copy of an entry. Without `tiered`, the members are downloading those.
    #[serde(default)]
    pub depends_on_archive: bool,
    /// The size of the history on the leader's volume.
    #[serde(default)]
    pub local_bytes: i64,
    /// The size of the files whose copy in the archive may be the only one.
    #[serde(default)]
    pub remote_bytes: i64,
    /// The size of the files that cannot be evicted, because they are not yet read back from the archive.
    #[serde(default)]
    pub unverified_bytes: i64,
    /// The indexes of the files whose copy in the archive is lost or damaged, as FIRST-LAST. At most the oldest 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged_ranges: Vec<String>,
    /// The backup that the log may depend on. The members keep it if `spec.backup` is removed, or names another store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_backup: Option<Backup>,
}
