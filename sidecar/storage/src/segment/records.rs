//! The slot records and the format of one segment.

use crate::StorageError;
use crate::encoding::{self, FORMAT, META, RECORDS, name};
use redb::{OwnedRange, ReadOnlyTable, ReadTransaction, ReadableTable};
use synod_paxos::SlotRecord;

/// The table of records.
pub(crate) struct RecordTable {
    table: ReadOnlyTable<u64, &'static [u8]>,
}

impl RecordTable {
    pub(crate) fn open(transaction: &ReadTransaction) -> Result<RecordTable, StorageError> {
        check_format(&transaction.open_table(META)?)?;
        Ok(RecordTable { table: transaction.open_table(RECORDS)? })
    }

    pub(crate) fn get(&self, slot: u64) -> Result<Option<SlotRecord>, StorageError> {
        Ok(self.table.get(slot)?.map(|stored| encoding::read_record(slot, stored.value())))
    }

    pub(crate) fn from(&self, slot: u64) -> Result<RecordsFrom, StorageError> {
        Ok(RecordsFrom { range: self.table.range_owned(slot..)? })
    }
}

/// Iterates over records in ascending order of slots.
pub(crate) struct RecordsFrom {
    range: OwnedRange<u64, &'static [u8]>,
}

impl Iterator for RecordsFrom {
    type Item = Result<SlotRecord, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self.range.next()? {
            Ok((slot, stored)) => Ok(encoding::read_record(slot.value(), stored.value())),
            Err(error) => Err(error.into()),
        })
    }
}

/// Checks that a segment which the newest one lists has a format that this version reads.
fn check_format(meta: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<(), StorageError> {
    match stored_format(meta)? {
        FORMAT => Ok(()),
        other => Err(StorageError::damaged("the format", format!("{other} is not that of the log"))),
    }
}

/// Returns the number of a segment's format.
pub(crate) fn stored_format(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<u64, StorageError> {
    let stored =
        meta.get(name::FORMAT)?.ok_or_else(|| StorageError::damaged("the format", "it is missing"))?;
    encoding::read_number("the format", stored.value())
}
