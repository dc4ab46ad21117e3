//! Encoding of slot records and meta values: little-endian, each with a header of fixed size.

use crate::StorageError;
use bytes::Bytes;
use redb::TableDefinition;
use std::collections::BTreeMap;
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_paxos::messages::Counters;
use synod_paxos::{
    Ballot, ClusterId, Digest, Incarnation, MemberId, Slot, SlotRecord, WriteCounter, slot_record,
};
use xxhash_rust::xxh3::Xxh3;

pub(crate) const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("rows");
/// Slot, number of entries that begin in the piece or before it, and its number -> a piece of a batch; see [`crate::segment::pieces`].
pub(crate) const PIECES: TableDefinition<'_, PieceKey, &[u8]> = TableDefinition::new("pieces");
pub(crate) type PieceKey = (u64, u32, u32);
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// Member -> the highest counters that were seen of it, and [`peer_checksum`].
pub(crate) const PEERS: TableDefinition<'_, u64, (u64, u64, u64)> = TableDefinition::new("counters");
/// First index -> slot, count, and [`extent_checksum`].
pub(crate) const EXTENTS: TableDefinition<'_, u64, (u64, u32, u64)> = TableDefinition::new("extents");
/// Slot -> positions among the batch's entries, four bytes each, of those that were not added.
pub(crate) const SKIPPED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("skipped");
/// Slot of a snapshot point -> the encoded system state at that slot.
pub(crate) const SNAPSHOTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshots");
/// Offset -> a part of the snapshot that is being fetched.
pub(crate) const FETCHED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("fetched");

/// The format of a new segment: the record `format` of the table `meta`. It is the only record without a checksum, so that every
/// version can read it. The lower numbers are used up (docs: design/compatibility.md, "The test level").
pub(crate) const FORMAT: u64 = 9;

/// Names of meta records.
pub(crate) mod name {
    pub(crate) const FORMAT: &str = "format";
    pub(crate) const MEMBER: &str = "member";
    pub(crate) const INCARNATION: &str = "incarnation";
    pub(crate) const WRITTEN: &str = "written";
    pub(crate) const PROMISED: &str = "promised";
    pub(crate) const CHOSEN_THROUGH: &str = "chosen_through";
    pub(crate) const APPLIED: &str = "applied";
    pub(crate) const SYSTEM: &str = "system";
    pub(crate) const GENESIS: &str = "genesis";
    pub(crate) const JOINED: &str = "joined";
    pub(crate) const CONFIRMED: &str = "genesis_confirmed";
    pub(crate) const TOMBSTONE: &str = "tombstone";
    pub(crate) const QUARANTINED: &str = "quarantined";
    pub(crate) const TRIM_THROUGH: &str = "trim_through";
    pub(crate) const LEASE: &str = "lease";
    /// The segment's own number, while it is prepared and not written yet. Only the format is stored with it.
    pub(crate) const PREPARED: &str = "prepared";
    /// The list of the older segments and their contents.
    pub(crate) const SEGMENTS: &str = "segments";
    /// The segment of each snapshot.
    pub(crate) const SNAPSHOTS: &str = "snapshots";
    /// The key of the WAL's records, and the last one that is in the database. Absent after a clean stop.
    pub(crate) const WAL: &str = "wal";
    /// Present from the replay of a WAL with an unreadable end until the member's peers have settled it.
    pub(crate) const UNDECIDED: &str = "undecided";

    /// Names that every written segment has; if one is missing, the segment is damaged.
    pub(crate) const REQUIRED: [&str; 10] = [
        MEMBER,
        INCARNATION,
        WRITTEN,
        PROMISED,
        CHOSEN_THROUGH,
        APPLIED,
        TRIM_THROUGH,
        LEASE,
        SEGMENTS,
        SNAPSHOTS,
    ];

    /// Names that a segment may have. A name in neither list is damage, so a new name needs a new format.
    pub(crate) const OPTIONAL: [&str; 9] =
        [FORMAT, SYSTEM, GENESIS, JOINED, CONFIRMED, TOMBSTONE, QUARANTINED, WAL, UNDECIDED];
}

/// Returns a meta value, preceded by a checksum of its name and itself: a flipped bit must not change a
/// promise.
pub(crate) fn seal(name: &str, value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(8 + value.len());
    sealed.extend_from_slice(&seal_checksum(name, value).to_le_bytes());
    sealed.extend_from_slice(value);
    sealed
}

fn seal_checksum(name: &str, value: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(name.as_bytes());
    hash.update(&[0]);
    hash.update(value);
    hash.digest()
}

/// Verifies the checksum of a meta value and returns the value.
pub(crate) fn unseal<'a>(name: &str, sealed: &'a [u8]) -> Result<&'a [u8], StorageError> {
    match sealed.split_first_chunk() {
        Some((checksum, value)) if u64::from_le_bytes(*checksum) == seal_checksum(name, value) => Ok(value),
        _ => Err(StorageError::damaged("the member's metadata", format!("`{name}` fails its checksum"))),
    }
}

/// First byte of a stored snapshot.
const SEALED_SNAPSHOT_TAG: u8 = 0xff;

fn snapshot_checksum(slot: u64, state: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&slot.to_le_bytes());
    hash.update(state);
    hash.digest()
}

/// Returns a snapshot, preceded by a checksum of its slot and itself: other members must install exactly the
/// common state at that slot.
pub(crate) fn seal_snapshot(slot: u64, state: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(9 + state.len());
    sealed.push(SEALED_SNAPSHOT_TAG);
    sealed.extend_from_slice(&snapshot_checksum(slot, state).to_le_bytes());
    sealed.extend_from_slice(state);
    sealed
}

/// Verifies the checksum of a snapshot and returns the snapshot.
pub(crate) fn unseal_snapshot(slot: u64, stored: &[u8]) -> Result<&[u8], StorageError> {
    match stored.strip_prefix(&[SEALED_SNAPSHOT_TAG]).and_then(<[u8]>::split_first_chunk) {
        Some((checksum, state)) if u64::from_le_bytes(*checksum) == snapshot_checksum(slot, state) => {
            Ok(state)
        }
        _ => Err(StorageError::damaged("a snapshot", format!("that of slot {slot} fails its checksum"))),
    }
}

/// Returns the checksum of a peer's record.
pub(crate) fn peer_checksum(member: u64, incarnation: u64, written: u64) -> u64 {
    let mut hash = Xxh3::new();
    [member, incarnation, written].iter().for_each(|number| hash.update(&number.to_le_bytes()));
    hash.digest()
}

/// The lowest and the highest of some numbers; both are 0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Span {
    /// The span of a segment that still grows.
    pub(crate) const ALL: Span = Span { first: 0, last: u64::MAX };

    fn include(&mut self, number: u64) {
        self.first = if self.first == 0 { number } else { self.first.min(number) };
        self.last = self.last.max(number);
    }
}

/// The contents of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) number: u64,
    /// Slots of the records.
    pub(crate) slots: Span,
    /// First indexes of the extents.
    pub(crate) extents: Span,
    /// The slot of the last extent.
    pub(crate) last_extent_slot: u64,
    /// How far the file is written, in bytes.
    pub(crate) bytes: u64,
}

impl Summary {
    pub(crate) fn add_record(&mut self, slot: u64) {
        self.slots.include(slot);
    }

    pub(crate) fn add_extent(&mut self, first: u64, slot: u64) {
        self.extents.include(first);
        self.last_extent_slot = self.last_extent_slot.max(slot);
    }

    /// Whether everything in the segment is at or below `trim_through`.
    pub(crate) fn is_trimmed(&self, trim_through: u64) -> bool {
        self.slots.last.max(self.last_extent_slot) <= trim_through
    }
}

/// Encodes the list of older segments, oldest first, after the number up to which all were closed cleanly.
pub(crate) fn encode_segments(closed: u64, segments: &[Summary]) -> Vec<u8> {
    let numbers = segments.iter().flat_map(|segment| {
        let Summary { number, slots, extents, last_extent_slot, bytes } = *segment;
        [number, slots.first, slots.last, extents.first, extents.last, last_extent_slot, bytes]
    });
    std::iter::once(closed).chain(numbers).flat_map(u64::to_le_bytes).collect()
}

pub(crate) fn read_segments(bytes: &[u8]) -> Result<(u64, Vec<Summary>), StorageError> {
    decode("the list of segments", bytes, |r| {
        let closed = r.u64()?;
        let mut found = Vec::new();
        for _ in 0..bytes.len().saturating_sub(8) / 56 {
            found.push(Summary {
                number: r.u64()?,
                slots: Span { first: r.u64()?, last: r.u64()? },
                extents: Span { first: r.u64()?, last: r.u64()? },
                last_extent_slot: r.u64()?,
                bytes: r.u64()?,
            });
        }
        Ok((closed, found))
    })
}

/// Encodes the segment number of each snapshot, by slot.
pub(crate) fn encode_catalog(snapshots: &BTreeMap<u64, u64>) -> Vec<u8> {
    snapshots.iter().flat_map(|(slot, number)| pair(*slot, *number)).collect()
}

pub(crate) fn read_catalog(bytes: &[u8]) -> Result<BTreeMap<u64, u64>, StorageError> {
    decode("the list of snapshots", bytes, |r| {
        (0..bytes.len() / 16).map(|_| Ok((r.u64()?, r.u64()?))).collect()
    })
}

/// Size of a record's header: ballot (16), chosen (1), checksum (8), number of pieces (4).
pub(crate) const RECORD_HEADER_BYTES: usize = 29;
/// Offsets of the chosen byte and of the number of pieces in the header.
const CHOSEN_OFFSET: usize = 16;
const PIECES_OFFSET: usize = 25;

/// A value of the table [`RECORDS`].
#[derive(Debug)]
pub(crate) struct StoredRecord {
    /// If there are pieces, its value is only what precedes them.
    pub(crate) record: SlotRecord,
    pub(crate) pieces: u32,
}

impl StoredRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let StoredRecord { record, pieces } = self;
        let mut stored = Vec::with_capacity(RECORD_HEADER_BYTES + record.value.len());
        stored.extend(pair(record.ballot.round, record.ballot.member.0));
        stored.push(u8::from(record.chosen));
        stored.extend(number(slot_record::mask_checksum(record.checksum, u8::from(record.chosen))));
        stored.extend(pieces.to_le_bytes());
        stored.extend_from_slice(&record.value);
        stored
    }

    /// Decodes a stored record. An invalid one is returned with a wrong checksum, because every reader checks that
    /// and can handle a damaged record.
    pub(crate) fn decode(slot: u64, stored: &[u8]) -> StoredRecord {
        let Some((head, value)) = stored.split_first_chunk::<RECORD_HEADER_BYTES>() else {
            return StoredRecord { record: damaged_record(slot), pieces: 0 };
        };
        let number = |from: usize| u64::from_le_bytes(std::array::from_fn(|at| head[from + at]));
        let (chosen, checksum) = slot_record::unmask_checksum(number(CHOSEN_OFFSET + 1), head[CHOSEN_OFFSET]);
        let ballot = Ballot { round: number(0), member: MemberId(number(8)) };
        let value = Bytes::copy_from_slice(value);
        let pieces = u32::from_le_bytes(std::array::from_fn(|at| head[PIECES_OFFSET + at]));
        StoredRecord { record: SlotRecord { slot: Slot(slot), ballot, chosen, checksum, value }, pieces }
    }
}

/// Returns a record with a wrong checksum, in place of one that cannot be read.
pub(crate) fn damaged_record(slot: u64) -> SlotRecord {
    SlotRecord { slot: Slot(slot), ballot: Ballot::ZERO, chosen: false, value: Bytes::new(), checksum: 0 }
}

/// Returns the checksum of an extent and the entries that it skips: a flipped bit must not serve an entry under
/// another's index.
pub(crate) fn extent_checksum(first: u64, slot: u64, count: u32, skipped: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&first.to_le_bytes());
    hash.update(&slot.to_le_bytes());
    hash.update(&count.to_le_bytes());
    hash.update(skipped);
    hash.digest()
}

/// A value of the table [`EXTENTS`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExtentRecord {
    pub(crate) slot: u64,
    pub(crate) count: u32,
    pub(crate) checksum: u64,
}

impl From<(u64, u32, u64)> for ExtentRecord {
    fn from((slot, count, checksum): (u64, u32, u64)) -> ExtentRecord {
        ExtentRecord { slot, count, checksum }
    }
}

/// Verifies a stored extent, and returns the entries that it skips.
pub(crate) fn read_extent(
    first: u64,
    record: ExtentRecord,
    skipped: Option<&[u8]>,
) -> Result<Vec<u32>, StorageError> {
    let skipped = skipped.unwrap_or_default();
    if record.checksum != extent_checksum(first, record.slot, record.count, skipped) {
        return Err(StorageError::damaged(
            "an index extent",
            format!("that of index {first} fails its checksum"),
        ));
    }
    Ok(skipped.as_chunks().0.iter().map(|position| u32::from_le_bytes(*position)).collect())
}

pub(crate) fn number(value: u64) -> [u8; 8] {
    value.to_le_bytes()
}

pub(crate) fn pair(first: u64, second: u64) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&number(first));
    bytes[8..].copy_from_slice(&number(second));
    bytes
}

pub(crate) fn encode_joined(cluster: ClusterId, digest: Digest) -> Bytes {
    let mut w = Writer::with_capacity(48);
    w.array(&cluster.0);
    w.array(&digest.0);
    w.finish()
}

/// Decodes a meta value with `read`, which must consume all bytes.
pub(crate) fn decode<T>(
    what: &'static str,
    bytes: &[u8],
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<T, StorageError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
    let value = read(&mut reader).map_err(|e| StorageError::damaged(what, e))?;
    reader.end().map_err(|e| StorageError::damaged(what, e))?;
    Ok(value)
}

pub(crate) fn read_number(what: &'static str, bytes: &[u8]) -> Result<u64, StorageError> {
    decode(what, bytes, Reader::u64)
}

pub(crate) fn read_pair(what: &'static str, bytes: &[u8]) -> Result<(u64, u64), StorageError> {
    decode(what, bytes, |r| Ok((r.u64()?, r.u64()?)))
}

pub(crate) fn read_joined(bytes: &[u8]) -> Result<(ClusterId, Digest), StorageError> {
    decode("the joined cluster", bytes, |r| Ok((ClusterId(r.array()?), Digest(r.array()?))))
}

pub(crate) fn counters(
    member: u64,
    incarnation: u64,
    written: u64,
    checksum: u64,
) -> Result<Counters, StorageError> {
    if checksum != peer_checksum(member, incarnation, written) {
        return Err(StorageError::damaged("the member's metadata", "a peer's counters fail their checksum"));
    }
    Ok(Counters { incarnation: Incarnation(incarnation), written: WriteCounter(written) })
}

pub(crate) fn encode_positions(skipped: &[u32]) -> Vec<u8> {
    skipped.iter().flat_map(|position| position.to_le_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::{seal_snapshot, unseal_snapshot};

    /// Property: a sealed snapshot with any flipped bit is rejected (docs: design/storage.md, "Checksums").
    #[test]
    fn any_flipped_bit_fails_the_snapshot_checksum() {
        let sealed = seal_snapshot(7, b"\x03the state");
        assert_eq!(unseal_snapshot(7, &sealed).ok(), Some(b"\x03the state".as_slice()));
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(unseal_snapshot(7, &flipped).is_err(), "bit {bit}");
        }
        assert!(unseal_snapshot(7, b"").is_err());
    }
}
