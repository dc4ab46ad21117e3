//! Where a log and its settings come from: the logs that it continues, and the operator's record (docs: decisions/0210).
//!
//! Both are replicated state because they must travel with the entries, through restores and switchovers.

use super::outcome::Reply;
use crate::codec::{DecodeError, Reader, Writer};
use crate::types::ClusterId;
use alloc::vec::Vec;
use bytes::Bytes;

const PUT_RECORD: u8 = 194;
const CONTINUE: u8 = 195;
/// The number of switchovers through which a log id stays valid.
const MAX_PREDECESSORS: usize = 64;

/// The operator's record of what the spec owns. The log does not interpret it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpecRecord {
    /// The number of times that it was written.
    pub version: u64,
    /// At most [`SpecRecord::MAX_BYTES`].
    pub data: Bytes,
}

impl SpecRecord {
    /// The largest record, in bytes.
    pub const MAX_BYTES: usize = 512 << 10;

    fn write(&self, w: &mut Writer) {
        w.u64(self.version);
        w.bytes(&self.data);
    }

    fn read(r: &mut Reader) -> Result<SpecRecord, DecodeError> {
        let version = r.u64()?;
        // A slice would keep the whole batch or snapshot in memory.
        Ok(SpecRecord { version, data: Bytes::copy_from_slice(&r.bytes("spec record", Self::MAX_BYTES)?) })
    }
}

/// Logs of which each has taken over from the previous one without losing an entry, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Succession(Vec<ClusterId>);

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
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProvenanceOperation {
    /// Replaces the record with the version before this one, and no other (compare-and-swap).
    PutRecord(SpecRecord),
    /// Records a switchover. Only a restore writes this.
    Continue {
        /// The log that has committed its demotion.
        source: ClusterId,
        /// The log that has all its entries.
        successor: ClusterId,
    },
}

impl ProvenanceOperation {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::PutRecord(record) => record.data.len(),
            Self::Continue { .. } => 0,
        }
    }

    pub(super) fn write(&self, w: &mut Writer) {
        match self {
            Self::PutRecord(record) => {
                w.u8(PUT_RECORD);
                record.write(w);
            }
            Self::Continue { source, successor } => {
                w.u8(CONTINUE);
                w.array(&source.0);
                w.array(&successor.0);
            }
        }
    }

    pub(super) fn read(tag: u8, r: &mut Reader) -> Result<Self, DecodeError> {
        match tag {
            PUT_RECORD => SpecRecord::read(r).map(Self::PutRecord),
            CONTINUE => {
                Ok(Self::Continue { source: ClusterId(r.array()?), successor: ClusterId(r.array()?) })
            }
            _ => Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        }
    }
}

/// Where a log and its settings come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The operator's record; empty outside Kubernetes.
    pub record: SpecRecord,
    /// The switchovers that have led to this log.
    pub succession: Succession,
}

impl Provenance {
    pub(super) fn apply(&mut self, operation: ProvenanceOperation) -> Reply {
        match operation {
            ProvenanceOperation::PutRecord(record) => {
                if self.record.version.checked_add(1) == Some(record.version) {
                    self.record = record;
                }
            }
            ProvenanceOperation::Continue { source, successor } => self.succession.extend(source, successor),
        }
        Reply::Done
    }

    pub(super) fn write(&self, w: &mut Writer) {
        self.record.write(w);
        w.list(&self.succession.0, |w, log| w.array(&log.0));
    }

    pub(super) fn read(r: &mut Reader) -> Result<Provenance, DecodeError> {
        let record = SpecRecord::read(r)?;
        let logs = r.list("predecessors", MAX_PREDECESSORS + 1, 16, |r| r.array().map(ClusterId))?;
        Ok(Provenance { record, succession: Succession(logs) })
    }
}
