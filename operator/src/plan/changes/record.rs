//! What the operator remembers in the log itself. The status would be lost with the PaxosCluster, which a log outlives.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The number of used confirmations that are remembered.
const MAX_USED_CONFIRMATIONS: usize = 1_024;
/// The number of deleted queues that are remembered.
pub(super) const MAX_DELETED_QUEUES: usize = 256;

/// What specs have declared in a log, and which of their changes wait. It is stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    /// The UID of the last PaxosCluster whose spec has agreed with the log.
    pub(super) owner: Option<String>,
    /// The queues that were ever declared and created.
    pub(super) queues: BTreeSet<String>,
    /// For each renamed queue that still exists, its new name.
    pub(super) renamed: BTreeMap<String, String>,
    /// The schedules that were declared and still exist.
    pub(super) schedules: BTreeSet<String>,
    /// See [`ChangesStatus::limits`](crate::crd::ChangesStatus::limits).
    pub(super) limits: BTreeMap<String, String>,
    /// The end of each grace period in seconds since 1970, by the id of its change.
    pub(super) deadlines: BTreeMap<String, i64>,
    /// The ids of the changes that are permitted, but not known to be complete.
    pub(super) permitted: BTreeSet<String>,
    /// The ids that were permitted once, oldest first. No later change gets one of them.
    pub(super) used: Vec<String>,
}

impl Record {
    /// Parses the stored form, which is empty in a new log.
    pub(super) fn parse(data: &[u8]) -> Result<Record, serde_json::Error> {
        if data.is_empty() { Ok(Record::default()) } else { serde_json::from_slice(data) }
    }

    /// Marks the ids as used that were permitted in `former`, and whose changes are now complete or reverted.
    pub(super) fn retire_ids(&mut self, former: &Record) {
        self.used.extend(former.permitted.difference(&self.permitted).cloned());
        self.used.drain(..self.used.len().saturating_sub(MAX_USED_CONFIRMATIONS));
    }
}
