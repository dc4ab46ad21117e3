//! The encoding of a record: the data that one commit makes durable, under one checksum.
//!
//! ```text
//!  0   "synodjnl"
//!  8   checksum (16): xxh3 over all that follows, without the padding
//!  24  log (4): 0, reserved for several logs that share a WAL
//!  28  length (4) of the content
//!  32  key (8): random at each start, so that no older record is mistaken for one of this run
//!  40  sequence number (8): consecutive from 1
//!  48  content, then zeros up to the next block
//! ```
//! Numbers are little-endian. A record begins at a block boundary, so that a torn write cannot damage an
//! earlier record.

use super::sector::BLOCK_CONTENT_BYTES;
use crate::segment::contents::IndexExtent;
use bytes::Bytes;
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_paxos::messages::Counters;
use synod_paxos::{Ballot, Incarnation, Index, MemberId, Slot, SlotRecord, Write, WriteCounter};
use xxhash_rust::xxh3::xxh3_128;

const MAGIC: &[u8; 8] = b"synodjnl";
/// Offset of the part that the checksum covers.
const CHECKSUMMED_OFFSET: usize = 24;
const HEADER_BYTES: usize = 48;
/// A record exceeds [`Entry::size`] by at most its two counters and two lengths.
pub(super) const UNCOUNTED_BYTES: usize = 32;

/// The data that one commit makes durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) written: WriteCounter,
    /// Extents up to this slot are in this entry or in earlier ones.
    pub(crate) known_through: Slot,
    pub(crate) extents: Vec<IndexExtent>,
    pub(crate) writes: Vec<Write>,
}

impl Entry {
    /// Whether a record can hold the entry. Other kinds of writes are rare and go directly to the database.
    pub(crate) fn is_recordable(&self) -> bool {
        self.writes.iter().all(|write| match write {
            Write::Promised(_)
            | Write::Record(_)
            | Write::ChosenThrough(_)
            | Write::System { .. }
            | Write::Peer { .. } => true,
            Write::Snapshot { .. }
            | Write::Trim { .. }
            | Write::SnapshotPart(_)
            | Write::Install { .. }
            | Write::Lease(_)
            | Write::Genesis(_)
            | Write::Joined { .. }
            | Write::GenesisConfirmed
            | Write::Tombstone { .. }
            | Write::Undecided(_)
            | Write::Quarantined(_) => false,
        })
    }

    /// Approximate size of the entry in a record, in bytes.
    pub(crate) fn size(&self) -> usize {
        let writes = self.writes.iter().map(|write| match write {
            Write::Record(slot_record) => 64 + slot_record.value.len(),
            Write::System { state, .. } => 32 + state.len(),
            _ => 32,
        });
        let extents = self.extents.iter().map(|extent| 32 + 4 * extent.skipped.len());
        HEADER_BYTES + writes.chain(extents).sum::<usize>()
    }

    fn encode(&self, w: &mut Writer) {
        w.u64(self.written.0);
        w.u64(self.known_through.0);
        w.length(self.extents.len());
        for extent in &self.extents {
            w.u64(extent.first.0);
            w.u64(extent.slot.0);
            w.u32(extent.count);
            w.length(extent.skipped.len());
            extent.skipped.iter().for_each(|position| w.u32(*position));
        }
        w.length(self.writes.len());
        for write in &self.writes {
            encode_write(write, w);
        }
    }

    fn decode(bytes: Bytes) -> Result<Entry, DecodeError> {
        let bound = bytes.len();
        let mut r = Reader::new(bytes);
        let (written, known_through) = (WriteCounter(r.u64()?), Slot(r.u64()?));
        let mut extents = Vec::new();
        for _ in 0..r.length("extents", bound, 24)? {
            let (first, slot, count) = (Index(r.u64()?), Slot(r.u64()?), r.u32()?);
            let skipped = r.length("skipped entries", bound, 4)?;
            let skipped = (0..skipped).map(|_| r.u32()).collect::<Result<_, _>>()?;
            extents.push(IndexExtent { first, slot, count, skipped });
        }
        let mut writes = Vec::new();
        for _ in 0..r.length("writes", bound, 9)? {
            writes.push(decode_write(&mut r, bound)?);
        }
        r.end()?;
        Ok(Entry { written, known_through, extents, writes })
    }
}

fn encode_write(write: &Write, w: &mut Writer) {
    match write {
        Write::Promised(ballot) => {
            w.u8(1);
            encode_ballot(*ballot, w);
        }
        Write::Record(slot_record) => {
            w.u8(2);
            w.u64(slot_record.slot.0);
            encode_ballot(slot_record.ballot, w);
            w.bool(slot_record.chosen);
            w.u64(slot_record.checksum);
            w.bytes(&slot_record.value);
        }
        Write::ChosenThrough(slot) => {
            w.u8(3);
            w.u64(slot.0);
        }
        Write::System { applied, state } => {
            w.u8(4);
            w.u64(applied.0);
            w.bytes(state);
        }
        Write::Peer { member, counters } => {
            w.u8(5);
            w.u64(member.0);
            w.u64(counters.incarnation.0);
            w.u64(counters.written.0);
        }
        other => unreachable!("{other:?} is in no record: see is_recordable"),
    }
}

fn decode_write(r: &mut Reader, bound: usize) -> Result<Write, DecodeError> {
    Ok(match r.u8()? {
        1 => Write::Promised(decode_ballot(r)?),
        2 => Write::Record(SlotRecord {
            slot: Slot(r.u64()?),
            ballot: decode_ballot(r)?,
            chosen: r.bool()?,
            checksum: r.u64()?,
            value: r.bytes("a value", bound)?,
        }),
        3 => Write::ChosenThrough(Slot(r.u64()?)),
        4 => Write::System { applied: Slot(r.u64()?), state: r.bytes("the system state", bound)? },
        5 => Write::Peer {
            member: MemberId(r.u64()?),
            counters: Counters { incarnation: Incarnation(r.u64()?), written: WriteCounter(r.u64()?) },
        },
        found => return Err(DecodeError::Unknown { what: "write", found: u64::from(found) }),
    })
}

fn encode_ballot(ballot: Ballot, w: &mut Writer) {
    w.u64(ballot.round);
    w.u64(ballot.member.0);
}

fn decode_ballot(r: &mut Reader) -> Result<Ballot, DecodeError> {
    Ok(Ballot { round: r.u64()?, member: MemberId(r.u64()?) })
}

fn checksum(covered: &[u8]) -> u128 {
    xxh3_128(if mutant!(HeaderAloneChecked) {
        &covered[..HEADER_BYTES - CHECKSUMMED_OFFSET]
    } else {
        covered
    })
}

/// Encodes a record into `buffer`, padded to whole blocks. Earlier contents are replaced.
pub(super) fn write(entry: &Entry, key: u64, sequence: u64, buffer: &mut Vec<u8>) {
    let mut w = Writer::with_capacity(entry.size());
    entry.encode(&mut w);
    let content = w.finish();
    buffer.clear();
    buffer.extend_from_slice(MAGIC);
    buffer.extend_from_slice(&[0; 16]);
    buffer.extend_from_slice(&0_u32.to_le_bytes());
    // A record is smaller than its file, which has a few MiB.
    buffer.extend_from_slice(&(content.len() as u32).to_le_bytes());
    buffer.extend_from_slice(&key.to_le_bytes());
    buffer.extend_from_slice(&sequence.to_le_bytes());
    buffer.extend_from_slice(&content);
    let checksum = checksum(&buffer[CHECKSUMMED_OFFSET..]);
    buffer[MAGIC.len()..CHECKSUMMED_OFFSET].copy_from_slice(&checksum.to_le_bytes());
    buffer.resize(buffer.len().next_multiple_of(BLOCK_CONTENT_BYTES), 0);
}

/// A record that was found in a file.
pub(super) struct RawRecord {
    pub(super) sequence: u64,
    pub(super) content: Bytes,
    /// Its length in bytes, without the padding.
    pub(super) length: usize,
}

/// Returns the sequence number and the length in bytes that the record at the beginning of `bytes` claims, if it
/// has this key. The record may be incomplete.
pub(super) fn read_header(bytes: &[u8], key: u64) -> Option<(u64, usize)> {
    let head = bytes.get(..HEADER_BYTES)?;
    let number = |from: usize| -> Option<u64> { Some(u64::from_le_bytes(*head[from..].first_chunk()?)) };
    if !head.starts_with(MAGIC) || number(32)? != key {
        return None;
    }
    let length = u32::from_le_bytes(*head[28..].first_chunk()?) as usize;
    Some((number(40)?, HEADER_BYTES.checked_add(length)?))
}

/// Decodes the record at the beginning of `bytes`, if it is intact and has this key.
pub(super) fn read(bytes: &Bytes, key: u64) -> Option<RawRecord> {
    let (sequence, length) = read_header(bytes, key)?;
    let covered = bytes.get(CHECKSUMMED_OFFSET..length)?;
    let is_intact = u128::from_le_bytes(*bytes[MAGIC.len()..].first_chunk()?) == checksum(covered);
    if !is_intact && !mutant!(TornRecordReplayed) {
        return None;
    }
    Some(RawRecord { sequence, content: bytes.slice(HEADER_BYTES..length), length })
}

impl RawRecord {
    /// Decodes the data that the record makes durable.
    pub(super) fn entry(&self) -> Result<Entry, DecodeError> {
        Entry::decode(self.content.clone())
    }
}
