//! The rows and the format of one segment.

use crate::StorageError;
use crate::encoding::{self, Format, META, ROWS, name};
use redb::{OwnedRange, ReadOnlyTable, ReadTransaction, ReadableTable};
use std::collections::BTreeMap;
use synod_paxos::Row;

/// The table of rows.
pub(crate) struct RowTable {
    table: ReadOnlyTable<u64, &'static [u8]>,
}

impl RowTable {
    pub(crate) fn open(transaction: &ReadTransaction) -> Result<RowTable, StorageError> {
        stored_format(&transaction.open_table(META)?)?;
        Ok(RowTable { table: transaction.open_table(ROWS)? })
    }

    pub(crate) fn get(&self, slot: u64) -> Result<Option<Row>, StorageError> {
        Ok(self.table.get(slot)?.map(|stored| encoding::read_row(slot, stored.value())))
    }

    pub(crate) fn from(&self, slot: u64) -> Result<RowsFrom, StorageError> {
        Ok(RowsFrom { range: self.table.range_owned(slot..)? })
    }
}

/// Iterates over rows in ascending order of slots.
pub(crate) struct RowsFrom {
    range: OwnedRange<u64, &'static [u8]>,
}

impl Iterator for RowsFrom {
    type Item = Result<Row, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self.range.next()? {
            Ok((slot, stored)) => Ok(encoding::read_row(slot.value(), stored.value())),
            Err(error) => Err(error.into()),
        })
    }
}

/// Returns a segment's format from its table of meta values.
pub(crate) fn stored_format(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Format, StorageError> {
    let format = meta.get(name::FORMAT)?;
    let layout = meta.get(name::LAYOUT)?;
    segment_format(format.as_ref().map(|stored| stored.value()), layout.as_ref().map(|stored| stored.value()))
}

/// Returns a segment's format from meta values that were already read.
pub(crate) fn format_from_meta(meta: &BTreeMap<String, Vec<u8>>) -> Result<Format, StorageError> {
    segment_format(meta.get(name::FORMAT).map(Vec::as_slice), meta.get(name::LAYOUT).map(Vec::as_slice))
}

/// Validates a segment's format. All versions read `format`; except in the initial format, `layout`
/// repeats it with a checksum.
fn segment_format(format: Option<&[u8]>, layout: Option<&[u8]>) -> Result<Format, StorageError> {
    let what = "the format version";
    let format = format.ok_or_else(|| StorageError::damaged(what, "it is missing"))?;
    let format = encoding::read_number(what, format)?;
    let sealed = layout.map(|sealed| encoding::read_number(what, encoding::unseal(name::LAYOUT, sealed)?));
    match (Format::from_number(format), sealed.transpose()?) {
        (Some(Format::Initial), None) => Ok(Format::Initial),
        (Some(found), Some(layout)) if layout == format && found != Format::Initial => Ok(found),
        _ => Err(StorageError::damaged(
            what,
            format!("{format} is not the one that the segment was written with"),
        )),
    }
}
