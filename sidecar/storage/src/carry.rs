//! Copies what is not trimmed out of a segment, so that its file can be removed.

use crate::StorageError;
use crate::encoding::{EXTENTS, ExtentRecord, PIECES, RECORDS, SKIPPED, SNAPSHOTS};
use crate::segment::pieces;
use crate::segment::records::RecordWriter;
use crate::transaction::Manifest;
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

/// Approximate bytes of a record's key and extent.
const RECORD_OVERHEAD_BYTES: u64 = 64;

impl Manifest {
    /// Bytes that [`Manifest::carry`] would copy from segment `number`; `None` if they exceed `max`. It reads the same
    /// pages, so that damage shows before the copy.
    pub(crate) fn bytes_to_carry(
        &self,
        number: u64,
        from: &ReadTransaction,
        max: u64,
    ) -> Result<Option<u64>, StorageError> {
        let (mut bytes, trim) = (0, self.trim_through.0);
        for record in from.open_table(RECORDS)?.range(trim + 1..)? {
            bytes += record?.1.value().len() as u64 + RECORD_OVERHEAD_BYTES;
            if bytes > max {
                return Ok(None);
            }
        }
        for piece in from.open_table(PIECES)?.range(pieces::keys_of(trim + 1..=u64::MAX))? {
            bytes += piece?.1.value().len() as u64;
            if bytes > max {
                return Ok(None);
            }
        }
        for extent in from.open_table(EXTENTS)?.iter()?.rev() {
            if ExtentRecord::from(extent?.1.value()).slot <= trim {
                break;
            }
        }
        for record in from.open_table(SKIPPED)?.range(trim + 1..)? {
            bytes += record?.1.value().len() as u64;
        }
        let snapshots = from.open_table(SNAPSHOTS)?;
        for (slot, _) in self.snapshots.iter().filter(|(_, segment)| **segment == number) {
            bytes += snapshots.get(slot)?.map_or(0, |state| state.value().len() as u64);
        }
        Ok((bytes <= max).then_some(bytes))
    }

    /// Copies from segment `number` into the one that this manifest describes. A record replaces an earlier copy, so
    /// segments must be carried oldest first.
    pub(crate) fn carry(
        &mut self,
        number: u64,
        from: &ReadTransaction,
        to: &WriteTransaction,
    ) -> Result<(), StorageError> {
        let trim = self.trim_through.0;
        let (mut records, pieces) = (RecordWriter::open(to)?, from.open_table(PIECES)?);
        for record in from.open_table(RECORDS)?.range(trim + 1..)? {
            let (slot, stored) = record?;
            records.copy(slot.value(), stored.value(), &pieces)?;
            self.summary.add_record(slot.value());
        }
        let (mut extents, mut skipped) = (to.open_table(EXTENTS)?, to.open_table(SKIPPED)?);
        for extent in from.open_table(EXTENTS)?.iter()?.rev() {
            let (first, location) = extent?;
            let slot = ExtentRecord::from(location.value()).slot;
            if slot <= trim {
                break;
            }
            extents.insert(first.value(), location.value())?;
            self.summary.add_extent(first.value(), slot);
        }
        for record in from.open_table(SKIPPED)?.range(trim + 1..)? {
            let (slot, positions) = record?;
            skipped.insert(slot.value(), positions.value())?;
        }
        let (mut snapshots, stored) = (to.open_table(SNAPSHOTS)?, from.open_table(SNAPSHOTS)?);
        for (slot, segment) in self.snapshots.iter_mut().filter(|(_, segment)| **segment == number) {
            if let Some(state) = stored.get(slot)? {
                snapshots.insert(slot, state.value())?;
                *segment = self.summary.number;
            }
        }
        Ok(())
    }
}
