//! What the operator remembers in the log itself. The status would be lost with the PaxosCluster, which a log outlives.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use synod_proto::admin::v1::SpecRecord;

use crate::crd::SiteRecord;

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
    /// The sites. They are a second JSON document after the first, because an operator that does not know them would drop an
    /// unknown field when it writes the record. This way it fails to parse the record, and changes nothing.
    #[serde(skip)]
    pub(super) sites: Option<SiteRecord>,
}

impl Record {
    /// Parses the stored form, which is empty in a new log.
    pub(super) fn parse(data: &[u8]) -> Result<Record, serde_json::Error> {
        let mut documents = serde_json::Deserializer::from_slice(data).into_iter::<Record>();
        let record = documents.next().transpose()?.unwrap_or_default();
        let rest = &data[documents.byte_offset()..];
        let sites = if rest.is_empty() { None } else { Some(serde_json::from_slice(rest)?) };
        Ok(Record { sites, ..record })
    }

    /// The stored form that replaces `previous`.
    pub(super) fn encode_after(&self, previous: &SpecRecord) -> SpecRecord {
        let sites = self.sites.as_ref().map(|sites| json!(sites).to_string()).unwrap_or_default();
        SpecRecord { version: previous.version + 1, data: format!("{}{sites}", json!(self)).into() }
    }

    /// Marks the ids as used that were permitted in `former`, and whose changes are now complete or reverted.
    pub(super) fn retire_ids(&mut self, former: &Record) {
        self.used.extend(former.permitted.difference(&self.permitted).cloned());
        self.used.drain(..self.used.len().saturating_sub(MAX_USED_CONFIRMATIONS));
    }
}
