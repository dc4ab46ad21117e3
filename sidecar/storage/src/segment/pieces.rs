//! A large batch is stored in pieces of one page each, so that a read of one entry does not read its whole slot.
//!
//! ```text
//!   rows[slot]:                  header | head of the batch: its time and its grants
//!   pieces[slot, 3, 0]:          checksum | 0 | 0    | entry 0 | entry 1 | first part of entry 2
//!   pieces[slot, 5, 1]:          checksum | 3 | 1500 | rest of entry 2 | entry 3 | first part of entry 4
//! ```
//! A key has the number of entries that begin in the piece or before it. So the first piece with more than `n` in its key is the
//! one in which entry `n` begins, and an entry needs no other address than its position. That search goes forward, and so reads
//! only this piece's page. A piece has the position and the offset of the first entry that begins in it.
//!
//! The checksum of a record covers its whole value, so each piece has one of its own. That also covers the key, the cluster,
//! the head and the record's checksum: a piece of an earlier vote for the slot does not pass for one of this vote.

use crate::StorageError;
use crate::encoding::{PieceKey, StoredRecord, damaged_record};
use bytes::{Buf, Bytes, BytesMut};
use redb::{ReadOnlyTable, ReadableTable, Table};
use std::ops::RangeInclusive;
use synod_log::encoding::EntryList;
use synod_log::limits;
use synod_log::value::{BatchHead, LogEntry};
use synod_paxos::{ClusterId, Slot, SlotRecord, slot_record};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of a value in one piece. With its header, its key and the database's own fields, a piece fills a page of 4 KiB.
const PIECE_BYTES: usize = 4_032;
const CHECKSUM_BYTES: usize = 8;
/// The checksum, and the position and the offset of the piece's first entry.
const HEADER_BYTES: usize = CHECKSUM_BYTES + 2 + 2;

pub(crate) type PieceTable = ReadOnlyTable<PieceKey, &'static [u8]>;

/// The keys of all pieces of these slots.
pub(crate) fn keys_of(slots: RangeInclusive<u64>) -> RangeInclusive<PieceKey> {
    (*slots.start(), 0, 0)..=(*slots.end(), u32::MAX, u32::MAX)
}

/// What the checksums of a record's pieces have in common. The value of `head` is what precedes the pieces.
fn record_seed(cluster: ClusterId, head: &SlotRecord) -> u64 {
    slot_record::checksum(cluster, head.slot, head.ballot, &head.value) ^ head.checksum
}

fn piece_checksum(seed: u64, (_, entries, number): PieceKey, content: &[u8]) -> u64 {
    xxh3_64_with_seed(content, seed ^ (u64::from(entries) << 32 | u64::from(number)))
}

/// A record that is worth splitting.
struct Split {
    /// The length of the batch's head, which stays with the record.
    head_bytes: usize,
    /// Where each entry begins, counted from the end of the head.
    entry_offsets: Vec<usize>,
}

impl Split {
    fn of(record: &SlotRecord, cluster: ClusterId) -> Option<Split> {
        if record.value.len() <= PIECE_BYTES {
            return None;
        }
        let head = BatchHead::decode(&record.value).ok()??;
        // The pieces of a damaged value would get valid checksums.
        if head.entries.count() < 2 || !record.is_intact(cluster) {
            return None;
        }
        let (body, mut offset) = (&record.value[head.length..], 0);
        let mut entry_offsets = Vec::with_capacity(head.entries.count());
        for _ in 0..head.entries.count() {
            entry_offsets.push(offset);
            offset += EntryList::entry_bytes(body.get(offset..)?)?;
        }
        Some(Split { head_bytes: head.length, entry_offsets })
    }
}

/// Writes the pieces of a record, if it is a large batch, and returns what remains for the table of records. The caller must
/// have removed the slot's earlier pieces.
pub(crate) fn write(
    table: &mut Table<'_, PieceKey, &'static [u8]>,
    record: &SlotRecord,
    cluster: Option<ClusterId>,
) -> Result<StoredRecord, StorageError> {
    let Some((cluster, split)) = cluster.and_then(|cluster| Some((cluster, Split::of(record, cluster)?)))
    else {
        return Ok(StoredRecord { record: record.clone(), pieces: 0 });
    };
    let head = SlotRecord { value: record.value.slice(..split.head_bytes), ..record.clone() };
    let (seed, mut piece, mut pieces) = (record_seed(cluster, &head), Vec::new(), 0);
    for data in record.value[split.head_bytes..].chunks(PIECE_BYTES) {
        let start = pieces as usize * PIECE_BYTES;
        let entries_before = split.entry_offsets.partition_point(|offset| *offset < start);
        let first_entry = split.entry_offsets.get(entries_before).map_or(usize::MAX, |offset| offset - start);
        let entries_through = split.entry_offsets.partition_point(|offset| *offset < start + data.len());
        let key = (record.slot.0, entries_through as u32, pieces);
        piece.clear();
        piece.extend([0; CHECKSUM_BYTES]);
        piece.extend((entries_before as u16).to_le_bytes());
        piece.extend((first_entry.min(data.len()) as u16).to_le_bytes());
        piece.extend_from_slice(data);
        let checksum = piece_checksum(seed, key, &piece[CHECKSUM_BYTES..]);
        piece[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        table.insert(key, piece.as_slice())?;
        pieces += 1;
    }
    Ok(StoredRecord { record: head, pieces })
}

/// Returns the record with its whole value. It is damaged if a read of any one of its entries would fail, so that the scrubber
/// has it healed.
pub(crate) fn join(
    table: &PieceTable,
    stored: StoredRecord,
    cluster: Option<ClusterId>,
) -> Result<SlotRecord, StorageError> {
    let seed = cluster.filter(|_| stored.pieces > 0).map(|cluster| record_seed(cluster, &stored.record));
    concatenate(table, stored, |key, piece| seed.is_some_and(|seed| verify(seed, key, piece).is_some()))
}

/// Returns the whole value of a record. The record's checksum covers it, so those of the pieces are not computed.
pub(crate) fn intact_value(
    table: &PieceTable,
    stored: StoredRecord,
    cluster: ClusterId,
) -> Result<Bytes, StorageError> {
    let record = concatenate(table, stored, |_, _| true)?;
    if !record.is_intact(cluster) {
        return Err(StorageError::DamagedRecord { slot: record.slot });
    }
    Ok(record.value)
}

fn concatenate(
    table: &PieceTable,
    StoredRecord { record, pieces }: StoredRecord,
    is_valid: impl Fn(PieceKey, &[u8]) -> bool,
) -> Result<SlotRecord, StorageError> {
    if pieces == 0 {
        return Ok(record);
    }
    let slot = record.slot.0;
    let capacity = (pieces as usize).saturating_mul(PIECE_BYTES).min(limits::VALUE_BYTES);
    let mut value = Vec::with_capacity(record.value.len() + capacity);
    value.extend_from_slice(&record.value);
    for piece in table.range(keys_of(slot..=slot))? {
        let (key, piece) = piece?;
        let piece = piece.value();
        let Some(data) = piece.get(HEADER_BYTES..).filter(|_| is_valid(key.value(), piece)) else {
            return Ok(damaged_record(slot));
        };
        value.extend_from_slice(data);
    }
    // If a piece is lost, the value fails the record's checksum.
    Ok(SlotRecord { value: value.into(), ..record })
}

/// Reads single entries of one batch, and only the pieces that contain them.
pub(crate) struct EntryCursor<'a> {
    table: &'a PieceTable,
    slot: Slot,
    head: BatchHead,
    /// The seed of the pieces' checksums; `None` if the record has no pieces, so that all its entries are in the buffer.
    seed: Option<u64>,
    /// Verified bytes, from the beginning of the entry at `position` to the end of `last_piece`, or of the last read.
    buffer: BytesMut,
    position: u32,
    last_piece: Option<PieceKey>,
    /// The entries of a record without pieces, for a seek backwards.
    inline: Bytes,
}

impl<'a> EntryCursor<'a> {
    /// # Errors
    /// Here and in [`EntryCursor::read`], whatever fails a check is [`StorageError::DamagedRecord`].
    pub(crate) fn new(
        table: &'a PieceTable,
        stored: StoredRecord,
        cluster: ClusterId,
    ) -> Result<EntryCursor<'a>, StorageError> {
        let StoredRecord { record, pieces } = stored;
        let slot = record.slot;
        let seed = (pieces > 0).then(|| record_seed(cluster, &record));
        let head = BatchHead::decode(&record.value).ok().flatten();
        let Some(head) = head.filter(|_| seed.is_some() || record.is_intact(cluster)) else {
            return Err(StorageError::DamagedRecord { slot });
        };
        let inline = record.value.slice(head.length..);
        let (buffer, position) = (BytesMut::new(), u32::MAX);
        Ok(EntryCursor { table, slot, head, seed, buffer, position, last_piece: None, inline })
    }

    /// The number of entries in the batch. It is verified with the first entry that is read.
    pub(crate) fn count(&self) -> usize {
        self.head.entries.count()
    }

    /// Returns the entry at this position of the batch, in a buffer of its own.
    pub(crate) fn read(&mut self, position: u32) -> Result<LogEntry, StorageError> {
        self.read_entry(position, false)
    }

    /// As [`EntryCursor::read`], without a copy of the entries after it. A load needs one entry of most slots.
    pub(crate) fn read_last(mut self, position: u32) -> Result<LogEntry, StorageError> {
        self.read_entry(position, true)
    }

    fn read_entry(&mut self, position: u32, is_last: bool) -> Result<LogEntry, StorageError> {
        if !self.skip_to(position) {
            self.seek(position, is_last)?;
            if !self.skip_to(position) {
                return Err(self.damaged());
            }
        }
        let length = loop {
            match self.buffered_entry_bytes() {
                Some(length) => break length,
                None => self.read_next_piece()?,
            }
        };
        let entry = self.head.entries.decode_entry(Bytes::copy_from_slice(&self.buffer[..length]));
        self.buffer.advance(length);
        self.position += 1;
        Ok(LogEntry { time: self.head.time, entry: entry.map_err(|_| self.damaged())? })
    }

    fn damaged(&self) -> StorageError {
        StorageError::DamagedRecord { slot: self.slot }
    }

    /// The size of the first entry in the buffer, if all of it is there.
    fn buffered_entry_bytes(&self) -> Option<usize> {
        whole_entry_bytes(&self.buffer)
    }

    /// Advances within the buffer, and returns whether that has reached the position.
    fn skip_to(&mut self, position: u32) -> bool {
        while self.position < position
            && let Some(length) = self.buffered_entry_bytes()
        {
            self.buffer.advance(length);
            self.position += 1;
        }
        self.position == position
    }

    /// Fills the buffer from the entry at `position` to the end of the piece in which it begins, or to its own end if it `is_last`.
    fn seek(&mut self, position: u32, is_last: bool) -> Result<(), StorageError> {
        self.buffer.clear();
        if self.seed.is_none() {
            let (at, data) = find_entry(&self.inline, 0, position, is_last);
            self.buffer.extend_from_slice(data);
            self.position = at;
            return Ok(());
        }
        let slot = self.slot.0;
        let found = self.table.range((slot, position + 1, 0)..=(slot, u32::MAX, u32::MAX))?.next();
        let (key, piece) = found.ok_or_else(|| self.damaged())??;
        let Piece { first_position, first_offset, data } = self.verify(key.value(), piece.value())?;
        let (at, data) =
            find_entry(data.get(first_offset..).unwrap_or_default(), first_position, position, is_last);
        self.buffer.extend_from_slice(data);
        (self.position, self.last_piece) = (at, Some(key.value()));
        Ok(())
    }

    fn read_next_piece(&mut self) -> Result<(), StorageError> {
        let (slot, entries, number) = self.last_piece.ok_or_else(|| self.damaged())?;
        let found = self.table.range((slot, entries, number + 1)..=(slot, u32::MAX, u32::MAX))?.next();
        let (key, piece) = found.ok_or_else(|| self.damaged())??;
        if key.value().2 != number + 1 {
            return Err(self.damaged());
        }
        let Piece { data, .. } = self.verify(key.value(), piece.value())?;
        self.buffer.extend_from_slice(data);
        self.last_piece = Some(key.value());
        Ok(())
    }

    fn verify<'p>(&self, key: PieceKey, piece: &'p [u8]) -> Result<Piece<'p>, StorageError> {
        self.seed.and_then(|seed| verify(seed, key, piece)).ok_or_else(|| self.damaged())
    }
}

/// The size of the entry with which `data` begin, if all of it is there.
fn whole_entry_bytes(data: &[u8]) -> Option<usize> {
    EntryList::entry_bytes(data).filter(|length| *length <= data.len())
}

/// Skips whole entries of `data`, which begin with the one at `position`, up to the `wanted` one. Returns the position reached and
/// the bytes from there on; if that entry `is_last` and whole, only its own.
fn find_entry(mut data: &[u8], mut position: u32, wanted: u32, is_last: bool) -> (u32, &[u8]) {
    while let Some(length) = whole_entry_bytes(data) {
        if position >= wanted {
            return (position, if is_last { &data[..length] } else { data });
        }
        (data, position) = (&data[length..], position + 1);
    }
    (position, data)
}

/// An intact piece.
struct Piece<'a> {
    /// The position in the batch of the first entry that begins here, and its offset in `data`.
    first_position: u32,
    first_offset: usize,
    /// Its part of the value.
    data: &'a [u8],
}

fn verify(seed: u64, key: PieceKey, piece: &[u8]) -> Option<Piece<'_>> {
    let (checksum, content) = piece.split_first_chunk()?;
    if u64::from_le_bytes(*checksum) != piece_checksum(seed, key, content) {
        return None;
    }
    let (position, rest) = content.split_first_chunk()?;
    let (offset, data) = rest.split_first_chunk()?;
    let (first_position, first_offset) =
        (u16::from_le_bytes(*position).into(), u16::from_le_bytes(*offset).into());
    Some(Piece { first_position, first_offset, data })
}
