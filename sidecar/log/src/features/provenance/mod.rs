//! Where a log and its settings come from: the logs that it continues, and the operator's record
//! (docs: design/operator-rules.md, "Changes that wait").
//!
//! Both are replicated state because they must travel with the entries, through restores and switchovers.

use crate::model::errors::CommandError;
use crate::types::ClusterId;
use alloc::vec::Vec;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The number of switchovers through which a log id stays valid.
const MAX_PREDECESSORS: usize = 64;

/// The operator's record of what the spec owns. The log does not interpret it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SpecRecord {
    /// The number of times that it was written.
    #[n(0)]
    pub version: u64,
    /// At most [`SpecRecord::MAX_BYTES`].
    #[cbor(n(1), with = "crate::model::encoding::byte_string")]
    #[serde(with = "crate::model::encoding::text::base64")]
    pub data: Bytes,
}

impl SpecRecord {
    /// The largest record, in bytes.
    pub const MAX_BYTES: usize = 512 << 10;
}

/// Logs of which each has taken over from the previous one without losing an entry, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Succession(#[n(0)] Vec<ClusterId>);

impl Succession {
    /// Whether the indexes of the log `former` are valid in the log `current`, which has this state.
    pub fn continues(&self, former: ClusterId, current: ClusterId) -> bool {
        self.valid_in(current).contains(&former)
    }

    /// The logs whose indexes are valid in the log `current`.
    pub fn valid_in(&self, current: ClusterId) -> &[ClusterId] {
        // A restore or a recovery copies the list into a log with another id, which may lack entries.
        if self.0.last() == Some(&current) { &self.0 } else { &[] }
    }

    fn extend(&mut self, source: ClusterId, successor: ClusterId) {
        if self.0.last() != Some(&source) {
            self.0 = alloc::vec![source];
        }
        if self.0.len() > MAX_PREDECESSORS {
            self.0.remove(0);
        }
        self.0.push(successor);
    }
}

/// A change of the [`Provenance`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ProvenanceOperation {
    /// Replaces the record with the version before this one, and no other (compare-and-swap).
    #[n(0)]
    PutRecord(#[n(0)] SpecRecord),
    /// Records a switchover. Only a restore writes this.
    #[n(1)]
    Continue {
        /// The log that has committed its demotion.
        #[n(0)]
        source: ClusterId,
        /// The log that has all its entries.
        #[n(1)]
        successor: ClusterId,
    },
}

impl ProvenanceOperation {
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        if self.size() > SpecRecord::MAX_BYTES {
            return Err(CommandError::Field("the record of a spec has at most 512 KiB"));
        }
        Ok(())
    }

    pub(crate) fn size(&self) -> usize {
        match self {
            Self::PutRecord(record) => record.data.len(),
            Self::Continue { .. } => 0,
        }
    }
}

/// Where a log and its settings come from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Provenance {
    /// The operator's record; empty outside Kubernetes.
    #[n(0)]
    record: SpecRecord,
    /// The switchovers that have led to this log.
    #[n(1)]
    succession: Succession,
}

impl Provenance {
    /// The provenance of an imported log, which no switchover has led to.
    pub(crate) fn imported(record: SpecRecord) -> Provenance {
        Provenance { record, succession: Succession::default() }
    }

    /// The operator's record; empty outside Kubernetes.
    pub fn record(&self) -> &SpecRecord {
        &self.record
    }

    /// The switchovers that have led to this log.
    pub fn succession(&self) -> &Succession {
        &self.succession
    }

    pub(crate) fn apply(&mut self, operation: ProvenanceOperation) {
        match operation {
            ProvenanceOperation::PutRecord(record) => {
                if self.record.version.checked_add(1) == Some(record.version) {
                    self.record = record;
                }
            }
            ProvenanceOperation::Continue { source, successor } => self.succession.extend(source, successor),
        }
    }
}
