//! What segments contain, as the newest one lists it or as their own tables show it.

use crate::StorageError;
use crate::encoding::{self, META, RECORDS, Summary, name};
use crate::files::{Files, explain_io_error};
use crate::segment::{file_name, parse_name, summarize};
use redb::{ReadTransaction, ReadableTable, ReadableTableMetadata};
use std::collections::BTreeMap;
use synod_log::{Genesis, Index, Slot};

/// An index extent: the range of log indexes that one slot added. It never changes once the slot is applied. A slot
/// without an extent added no entries, whatever its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexExtent {
    /// The index of the slot's first entry.
    pub first: Index,
    /// The slot.
    pub slot: Slot,
    /// Number of entries, at least one.
    pub count: u32,
    /// The entries that were not added: their positions among those of the batch, ascending from 0.
    pub skipped: Vec<u32>,
}

impl IndexExtent {
    /// The position of an entry among those of the batch; `None` if this slot did not add it.
    pub(crate) fn position_of(&self, index: Index) -> Option<u32> {
        let offset =
            u32::try_from(index.0.checked_sub(self.first.0)?).ok().filter(|offset| *offset < self.count)?;
        Some(self.skipped.iter().fold(offset, |position, skipped| position + u32::from(*skipped <= position)))
    }
}

/// The lists in a segment's meta values: the number up to which all segments are closed, the older segments,
/// and the snapshots.
pub(crate) type Lists = (u64, Vec<Summary>, BTreeMap<u64, u64>);

pub(crate) fn read_lists(meta: &BTreeMap<String, Vec<u8>>) -> Result<Lists, StorageError> {
    let get = |name: &str| meta.get(name).map(Vec::as_slice).unwrap_or_default();
    let (closed, older) = encoding::read_segments(get(name::SEGMENTS))?;
    Ok((closed, older, encoding::read_catalog(get(name::SNAPSHOTS))?))
}

/// Returns the files of segments below the newest that are not listed, since they are trimmed. Every listed
/// segment must exist.
pub(crate) fn trimmed_files(
    files: &dyn Files,
    older: &[Summary],
    newest: u64,
) -> Result<Vec<String>, StorageError> {
    let names = files.list().map_err(|error| explain_io_error(files.path(), error))?;
    for summary in older {
        let name = file_name(summary.number);
        if !names.contains(&name) {
            return Err(StorageError::file(files, &name, "it is missing"));
        }
    }
    let listed = |number| older.iter().any(|summary| summary.number == number);
    let gone = names.into_iter().filter(|name| parse_name(name).is_some_and(|n| n < newest && !listed(n)));
    Ok(gone.collect())
}

/// Number of slots above and below a watermark that may get another vote: see the core's window of slots.
pub(crate) fn accept_window(transaction: &ReadTransaction) -> Result<u64, StorageError> {
    let meta = transaction.open_table(META)?;
    let genesis = meta.get(name::GENESIS)?.map(|sealed| sealed.value().to_vec());
    let alpha = match genesis {
        Some(sealed) => {
            Genesis::decode(encoding::unseal(name::GENESIS, &sealed)?.to_vec().into())
                .map_err(|error| StorageError::damaged("the genesis", error))?
                .alpha
        }
        None => 0,
    };
    Ok(2 * u64::from(alpha) + 64)
}

/// Returns the contents of a segment with damaged blocks, as far as they can be determined. Every slot in its
/// span whose record is not found may have had one (docs: design/storage.md, "Checksums").
pub(crate) fn summarize_damaged(
    number: u64,
    transaction: &ReadTransaction,
    older: &[Summary],
) -> Result<Summary, StorageError> {
    let mut summary = summarize(number, transaction)?;
    let records = transaction.open_table(RECORDS)?;
    let meta = transaction.open_table(META)?;
    let get = |name: &'static str| -> Result<u64, StorageError> {
        let sealed = meta.get(name)?;
        let sealed =
            sealed.ok_or_else(|| StorageError::damaged("the member's metadata", "it lacks a value"))?;
        encoding::read_number(name, encoding::unseal(name, sealed.value())?)
    };
    let chosen = get(name::CHOSEN_THROUGH)?;
    // Older segments never had records of these slots, so those that are not found are lost.
    let before = older.iter().map(|older| older.slots.last).max().unwrap_or(0).max(get(name::TRIM_THROUGH)?);
    let (mut found, mut own) = (0, 0);
    for record in records.iter()? {
        let slot = record?.0.value();
        found += 1;
        own += u64::from(slot > before && slot <= chosen);
    }
    let lost = records.len()?.saturating_sub(found);
    if lost > 0 {
        let window = accept_window(transaction)?;
        // The lost records may include some that replaced records of an older segment.
        let trimmed = get(name::TRIM_THROUGH)?;
        summary.add_record((before + 1).saturating_sub(window).max(trimmed + 1));
        summary.add_record(chosen.max(before + 1));
        if lost > chosen.saturating_sub(before).saturating_sub(own) {
            // Votes above the watermark may be lost too; this is how far they can reach.
            summary.add_record(chosen + window);
        }
    }
    Ok(summary)
}
