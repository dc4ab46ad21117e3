//! The slot records and the format of one segment.

use super::pieces::{self, EntryCursor, PieceTable};
use crate::StorageError;
use crate::encoding::{self, FORMAT, META, PIECES, PieceKey, RECORDS, StoredRecord, name};
use bytes::Bytes;
use redb::{OwnedRange, ReadOnlyTable, ReadTransaction, ReadableTable, Table, WriteTransaction};
use std::sync::Arc;
use synod_log::Genesis;
use synod_paxos::{ClusterId, Slot, SlotRecord};

/// The records of a segment, for reading.
pub(crate) struct RecordTable {
    table: ReadOnlyTable<u64, &'static [u8]>,
    pieces: Arc<PieceTable>,
    cluster: Option<ClusterId>,
}

impl RecordTable {
    /// Opens the records of a segment of this cluster.
    pub(crate) fn open(
        transaction: &ReadTransaction,
        cluster: Option<ClusterId>,
    ) -> Result<RecordTable, StorageError> {
        check_format(&transaction.open_table(META)?)?;
        let (table, pieces) = (transaction.open_table(RECORDS)?, Arc::new(transaction.open_table(PIECES)?));
        Ok(RecordTable { table, pieces, cluster })
    }

    fn stored(&self, slot: u64) -> Result<Option<StoredRecord>, StorageError> {
        Ok(self.table.get(slot)?.map(|stored| StoredRecord::decode(slot, stored.value())))
    }

    pub(crate) fn get(&self, slot: u64) -> Result<Option<SlotRecord>, StorageError> {
        self.stored(slot)?.map(|stored| pieces::join(&self.pieces, stored, self.cluster)).transpose()
    }

    /// Returns the verified value of a slot.
    pub(crate) fn value(&self, slot: u64) -> Result<Option<Bytes>, StorageError> {
        let Some(stored) = self.stored(slot)? else { return Ok(None) };
        let cluster = self.cluster.ok_or(StorageError::DamagedRecord { slot: Slot(slot) })?;
        pieces::intact_value(&self.pieces, stored, cluster).map(Some)
    }

    /// Returns a reader of single entries of the batch in a slot.
    pub(crate) fn entries(&self, slot: u64) -> Result<Option<EntryCursor<'_>>, StorageError> {
        let Some(stored) = self.stored(slot)? else { return Ok(None) };
        let cluster = self.cluster.ok_or(StorageError::DamagedRecord { slot: Slot(slot) })?;
        EntryCursor::new(&self.pieces, stored, cluster).map(Some)
    }

    pub(crate) fn from(&self, slot: u64) -> Result<RecordsFrom, StorageError> {
        let (pieces, cluster) = (self.pieces.clone(), self.cluster);
        Ok(RecordsFrom { range: self.table.range_owned(slot..)?, pieces, cluster })
    }
}

/// Iterates over records in ascending order of slots.
pub(crate) struct RecordsFrom {
    range: OwnedRange<u64, &'static [u8]>,
    pieces: Arc<PieceTable>,
    cluster: Option<ClusterId>,
}

impl Iterator for RecordsFrom {
    type Item = Result<SlotRecord, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self.range.next()? {
            Ok((slot, stored)) => {
                pieces::join(&self.pieces, StoredRecord::decode(slot.value(), stored.value()), self.cluster)
            }
            Err(error) => Err(error.into()),
        })
    }
}

/// The records of a segment, for writing.
pub(crate) struct RecordWriter<'t> {
    table: Table<'t, u64, &'static [u8]>,
    pieces: Table<'t, PieceKey, &'static [u8]>,
}

impl<'t> RecordWriter<'t> {
    pub(crate) fn open(transaction: &'t WriteTransaction) -> Result<RecordWriter<'t>, StorageError> {
        Ok(RecordWriter { table: transaction.open_table(RECORDS)?, pieces: transaction.open_table(PIECES)? })
    }

    /// Adds a record, or replaces that of its slot.
    pub(crate) fn put(
        &mut self,
        record: &SlotRecord,
        cluster: Option<ClusterId>,
    ) -> Result<(), StorageError> {
        let slot = record.slot.0;
        self.remove_pieces(slot)?;
        let stored = pieces::write(&mut self.pieces, record, cluster)?;
        self.table.insert(slot, stored.encode().as_slice())?;
        Ok(())
    }

    /// Copies a record of another segment as it is stored.
    pub(crate) fn copy(&mut self, slot: u64, stored: &[u8], from: &PieceTable) -> Result<(), StorageError> {
        self.remove_pieces(slot)?;
        for piece in from.range(pieces::keys_of(slot..=slot))? {
            let (key, piece) = piece?;
            self.pieces.insert(key.value(), piece.value())?;
        }
        self.table.insert(slot, stored)?;
        Ok(())
    }

    fn remove_pieces(&mut self, slot: u64) -> Result<(), StorageError> {
        // Most slots are written once, and their records are much cheaper to look up.
        if self.table.get(slot)?.is_some() {
            self.pieces.retain_in(pieces::keys_of(slot..=slot), |_, _| false)?;
        }
        Ok(())
    }

    /// Removes the records from this slot on.
    pub(crate) fn truncate(&mut self, from: u64) -> Result<(), StorageError> {
        self.table.retain_in(from.., |_, _| false)?;
        Ok(self.pieces.retain_in(pieces::keys_of(from..=u64::MAX), |_, _| false)?)
    }
}

/// Returns the cluster of a segment; `None` if it was written before the genesis.
pub(crate) fn cluster(transaction: &ReadTransaction) -> Result<Option<ClusterId>, StorageError> {
    let meta = transaction.open_table(META)?;
    let Some(sealed) = meta.get(name::GENESIS)? else { return Ok(None) };
    let genesis = encoding::unseal(name::GENESIS, sealed.value())?;
    let genesis = Genesis::decode(Bytes::copy_from_slice(genesis));
    Ok(Some(genesis.map_err(|e| StorageError::damaged("the genesis", e))?.cluster))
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
