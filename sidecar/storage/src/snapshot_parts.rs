//! Parts of a snapshot that is being fetched. Unreadable parts are fetched again, so they are not reported as
//! damage.

use crate::StorageError;
use crate::encoding::FETCHED;
use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable, WriteTransaction};
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_paxos::{Slot, SnapshotChunk};
use xxhash_rust::xxh3::Xxh3;

/// Size of the header: slot, total, digest, checksum.
const HEADER_BYTES: usize = 40;

fn checksum(part: &SnapshotChunk) -> u64 {
    let mut hash = Xxh3::new();
    [part.slot.0, part.total, part.offset].iter().for_each(|number| hash.update(&number.to_le_bytes()));
    hash.update(&part.digest.to_le_bytes());
    hash.update(&part.bytes);
    hash.digest()
}

pub(crate) fn encode(part: &SnapshotChunk) -> Bytes {
    let mut w = Writer::with_capacity(HEADER_BYTES + part.bytes.len());
    w.u64(part.slot.0);
    w.u64(part.total);
    w.array(&part.digest.to_le_bytes());
    w.u64(checksum(part));
    w.array(&part.bytes);
    w.finish()
}

/// Decodes the part at `offset`; `None` if it is damaged.
pub(crate) fn decode(offset: u64, stored: &[u8]) -> Option<SnapshotChunk> {
    let (head, bytes) = stored.split_at_checked(HEADER_BYTES)?;
    let mut reader = Reader::new(Bytes::copy_from_slice(head));
    let mut read = || {
        let (slot, total) = (Slot(reader.u64()?), reader.u64()?);
        let digest = u128::from_le_bytes(reader.array()?);
        let part = SnapshotChunk { slot, total, digest, offset, bytes: Bytes::copy_from_slice(bytes) };
        Ok::<_, DecodeError>((reader.u64()?, part))
    };
    read().ok().filter(|(sum, part)| checksum(part) == *sum).map(|(_, part)| part)
}

/// Stores a part. The first one replaces all earlier parts.
pub(crate) fn put(transaction: &WriteTransaction, part: &SnapshotChunk) -> Result<(), StorageError> {
    if part.offset == 0 {
        clear(transaction)?;
    }
    transaction.open_table(FETCHED)?.insert(part.offset, encode(part).as_ref())?;
    Ok(())
}

/// Removes all parts.
pub(crate) fn clear(transaction: &WriteTransaction) -> Result<(), StorageError> {
    transaction.open_table(FETCHED)?.retain(|_, _| false)?;
    Ok(())
}

/// Removes the parts of a snapshot that is no longer needed.
pub(crate) fn trim(transaction: &WriteTransaction, through: Slot) -> Result<(), StorageError> {
    let mut table = transaction.open_table(FETCHED)?;
    table.retain(|offset, stored| decode(offset, stored).is_some_and(|part| part.slot > through))?;
    Ok(())
}

/// Returns the consecutive parts from the first byte on.
pub(crate) fn load(transaction: &ReadTransaction) -> Result<Vec<SnapshotChunk>, StorageError> {
    let mut parts: Vec<SnapshotChunk> = Vec::new();
    for record in transaction.open_table(FETCHED)?.iter()? {
        let (offset, stored) = record?;
        match decode(offset.value(), stored.value()) {
            Some(part) if parts.last().map_or(part.offset == 0, |last| part.directly_follows(last)) => {
                parts.push(part)
            }
            _ => break,
        }
    }
    Ok(parts)
}

/// Copies the parts into the next segment.
pub(crate) fn copy_to_next_segment(
    before: &ReadTransaction,
    transaction: &WriteTransaction,
) -> Result<(), StorageError> {
    let mut to = transaction.open_table(FETCHED)?;
    for record in before.open_table(FETCHED)?.iter()? {
        let (offset, stored) = record?;
        to.insert(offset.value(), stored.value())?;
    }
    Ok(())
}
