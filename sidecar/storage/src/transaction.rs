//! The bookkeeping of the database's writer, and how a batch of writes becomes records of a segment.

use crate::StorageError;
use crate::encoding::{
    self, EXTENTS, META, PEERS, RECORD_HEADER_BYTES, SKIPPED, SNAPSHOTS, Summary, name, peer_checksum, seal,
};
use crate::segment::contents::IndexExtent;
use crate::segment::read_meta_values;
use crate::segment::records::RecordWriter;
use crate::snapshot_parts;
use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable, ReadableTableMetadata, Table, WriteTransaction};
use std::collections::BTreeMap;
use synod_paxos::{Ballot, ClusterId, Slot, Write, WriteCounter};

/// The writer's manifest of segments and snapshots, which each transaction updates.
#[derive(Clone, Debug)]
pub(crate) struct Manifest {
    pub(crate) summary: Summary,
    /// The cluster, once its genesis is stored.
    pub(crate) cluster: Option<ClusterId>,
    /// The number of the segment that has each snapshot, by slot.
    pub(crate) snapshots: BTreeMap<u64, u64>,
    pub(crate) older: Vec<Summary>,
    pub(crate) trim_through: Slot,
}

/// The last value in the batch for each overwritten record.
#[derive(Default)]
struct LatestValues<'a> {
    promised: Option<Ballot>,
    chosen_through: Option<Slot>,
    system: Option<(Slot, &'a Bytes)>,
}

impl LatestValues<'_> {
    fn store(self, meta: &mut Meta<'_>) -> Result<(), StorageError> {
        if let Some(ballot) = self.promised {
            put(meta, name::PROMISED, &encoding::pair(ballot.round, ballot.member.0))?;
        }
        if let Some(slot) = self.chosen_through {
            put(meta, name::CHOSEN_THROUGH, &encoding::number(slot.0))?;
        }
        if let Some((applied, state)) = self.system {
            put(meta, name::APPLIED, &encoding::number(applied.0))?;
            put(meta, name::SYSTEM, state)?;
        }
        Ok(())
    }
}

pub(crate) type Meta<'t> = Table<'t, &'static str, &'static [u8]>;

/// Stores a value with its checksum.
pub(crate) fn put(meta: &mut Meta<'_>, name: &str, value: &[u8]) -> Result<(), StorageError> {
    meta.insert(name, seal(name, value).as_slice())?;
    Ok(())
}

impl Manifest {
    pub(crate) fn write(
        &mut self,
        transaction: &WriteTransaction,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), StorageError> {
        let mut meta = transaction.open_table(META)?;
        let mut last = LatestValues::default();
        let mut records = None;
        for write in writes {
            match write {
                Write::Record(record) => {
                    let records = match &mut records {
                        Some(records) => records,
                        none => none.insert(RecordWriter::open(transaction)?),
                    };
                    records.put(record, self.cluster)?;
                    self.summary.add_record(record.slot.0);
                    self.summary.bytes += (RECORD_HEADER_BYTES + record.value.len()) as u64;
                }
                Write::Promised(ballot) => last.promised = Some(*ballot),
                Write::ChosenThrough(slot) => last.chosen_through = Some(*slot),
                Write::System { applied, state } => last.system = Some((*applied, state)),
                Write::Snapshot { slot, state } => self.snapshot(transaction, *slot, state)?,
                Write::Trim { through } => {
                    self.trim_through = *through;
                    self.snapshots.retain(|slot, _| *slot >= through.0);
                    // Snapshots in other segments are removed with their files.
                    transaction.open_table(SNAPSHOTS)?.retain_in(..through.0, |_, _| false)?;
                    snapshot_parts::trim(transaction, *through)?;
                }
                Write::SnapshotPart(part) => {
                    snapshot_parts::put(transaction, part)?;
                    self.summary.bytes += part.bytes.len() as u64;
                }
                Write::Install { slot, state } => {
                    self.trim_through = *slot;
                    self.snapshots.clear();
                    transaction.open_table(SNAPSHOTS)?.retain(|_, _| false)?;
                    snapshot_parts::clear(transaction)?;
                    self.snapshot(transaction, *slot, state)?;
                    last.chosen_through = Some(*slot);
                    last.system = Some((*slot, state));
                }
                Write::Lease(longest) => {
                    let nanos = u64::try_from(longest.as_nanos()).unwrap_or(u64::MAX);
                    put(&mut meta, name::LEASE, &encoding::number(nanos))?;
                }
                Write::Genesis(genesis) => {
                    put(&mut meta, name::GENESIS, &genesis.encode())?;
                    self.cluster = Some(genesis.cluster);
                }
                Write::Joined { cluster, digest } => {
                    put(&mut meta, name::JOINED, &encoding::encode_joined(*cluster, *digest))?;
                }
                Write::GenesisConfirmed => put(&mut meta, name::CONFIRMED, &[])?,
                Write::Peer { member, counters } => {
                    let (incarnation, written) = (counters.incarnation.0, counters.written.0);
                    let record = (incarnation, written, peer_checksum(member.0, incarnation, written));
                    transaction.open_table(PEERS)?.insert(member.0, record)?;
                }
                Write::Tombstone { version, slot } => {
                    put(&mut meta, name::TOMBSTONE, &encoding::pair(*version, slot.0))?;
                }
                Write::Undecided(true) => put(&mut meta, name::UNDECIDED, &[])?,
                Write::Undecided(false) => drop(meta.remove(name::UNDECIDED)?),
                Write::Quarantined(why) => put(&mut meta, name::QUARANTINED, why.as_bytes())?,
            }
        }
        last.store(&mut meta)?;
        put(&mut meta, name::WRITTEN, &encoding::number(written.0))
    }

    fn snapshot(
        &mut self,
        transaction: &WriteTransaction,
        slot: Slot,
        state: &Bytes,
    ) -> Result<(), StorageError> {
        let sealed = encoding::seal_snapshot(slot.0, state);
        transaction.open_table(SNAPSHOTS)?.insert(slot.0, sealed.as_slice())?;
        self.snapshots.insert(slot.0, self.summary.number);
        Ok(())
    }

    pub(crate) fn write_extents(
        &mut self,
        transaction: &WriteTransaction,
        new: &[IndexExtent],
    ) -> Result<(), StorageError> {
        if new.is_empty() {
            return Ok(());
        }
        let mut extents = transaction.open_table(EXTENTS)?;
        let mut skipped = transaction.open_table(SKIPPED)?;
        // Extents of trimmed slots are not needed.
        for extent in new.iter().filter(|extent| extent.slot > self.trim_through) {
            let (first, slot, count) = (extent.first.0, extent.slot.0, extent.count);
            let positions = encoding::encode_positions(&extent.skipped);
            let checksum = encoding::extent_checksum(first, slot, count, &positions);
            extents.insert(first, (slot, count, checksum))?;
            if !extent.skipped.is_empty() {
                skipped.insert(extent.slot.0, positions.as_slice())?;
            }
            self.summary.add_extent(first, slot);
        }
        Ok(())
    }

    /// Removes the segments from the list that have nothing left that is needed.
    pub(crate) fn drop_trimmed(&mut self) {
        let Manifest { snapshots, trim_through, older, .. } = self;
        older.retain(|summary| {
            !summary.is_trimmed(trim_through.0) || snapshots.values().any(|number| *number == summary.number)
        });
    }

    /// Writes the lists of older segments and of snapshots.
    pub(crate) fn list(&self, meta: &mut Meta<'_>, closed: u64) -> Result<(), StorageError> {
        put(meta, name::SEGMENTS, &encoding::encode_segments(closed, &self.older))?;
        put(meta, name::SNAPSHOTS, &encoding::encode_catalog(&self.snapshots))
    }
}

/// Starts a segment with everything that the previous one has about the member. All of these values must be
/// intact.
pub(crate) fn copy_member_state(
    before: &ReadTransaction,
    transaction: &WriteTransaction,
) -> Result<(), StorageError> {
    let mut meta = transaction.open_table(META)?;
    meta.remove(name::PREPARED)?;
    let found = read_meta_values(&before.open_table(META)?)?;
    if let Some(missing) = name::REQUIRED.iter().find(|name| !found.contains_key(**name)) {
        return Err(StorageError::damaged("the member's metadata", format!("`{missing}` is missing")));
    }
    for (name, value) in &found {
        meta.insert(name.as_str(), value.as_slice())?;
    }
    let mut peers = transaction.open_table(PEERS)?;
    let stored = before.open_table(PEERS)?;
    let mut carried = 0;
    for record in stored.iter()? {
        let (member, counters) = record?;
        peers.insert(member.value(), counters.value())?;
        carried += 1;
    }
    if carried != stored.len()? || found.len() as u64 != before.open_table(META)?.len()? {
        // A page is lost, so the promise that is left may be older than the last one given.
        return Err(StorageError::damaged("the member's metadata", "some of it is missing"));
    }
    snapshot_parts::copy_to_next_segment(before, transaction)
}
