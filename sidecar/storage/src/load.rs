//! Loading the contents of a disk.

use crate::StorageError;
use crate::encoding::{self, PEERS, SNAPSHOTS, name};
use crate::segment::contents::read_lists;
use crate::segment::layout::Layout;
use crate::segment::{SegmentState, file_name, segment_state, with_file_name};
use crate::snapshot_parts;
use crate::view::View;
use bytes::Bytes;
use redb::ReadableTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use synod_log::Genesis;
use synod_paxos::{Ballot, DurableState, Incarnation, MemberId, Slot, WriteCounter};

/// The records to load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotRecords {
    /// Those above the applied position, which a start needs.
    AboveApplied,
    /// All that are not trimmed, for tools that inspect a disk.
    All,
    /// No records.
    None,
    /// Those above the applied position. Snapshots are only listed, with empty bytes.
    Start,
}

/// The contents of a disk.
pub(crate) struct Loaded {
    pub(crate) state: DurableState,
    /// Errors of damaged snapshots, which `state` does not have. A member can run without them; it only
    /// cannot serve them. But a log that is copied elsewhere may need one as its beginning.
    pub(crate) damaged: Vec<StorageError>,
}

/// Loads the contents of a disk.
pub(crate) fn load(layout: &Layout, which: SlotRecords) -> Result<Loaded, StorageError> {
    let number = layout.current.number;
    let mut loaded =
        with_file_name(&*layout.files, number, load_newest(layout, which == SlotRecords::Start))?;
    let from = match which {
        SlotRecords::AboveApplied | SlotRecords::Start => loaded.state.applied,
        SlotRecords::All => loaded.state.trim_through,
        SlotRecords::None => return Ok(loaded),
    };
    let mut records = BTreeMap::new();
    let view = View::open(Arc::new(layout.clone()))?;
    view.for_each_record(from.next(), |record| {
        records.insert(record.slot, record);
        Ok(true)
    })?;
    loaded.state.records = records;
    Ok(loaded)
}

/// Loads everything except the records. Snapshots may be in any segment.
pub(crate) fn load_newest(layout: &Layout, lists_only: bool) -> Result<Loaded, StorageError> {
    let transaction = layout.current.db.begin_read()?;
    let SegmentState::Active(meta) = segment_state(&*layout.files, layout.current.number, &transaction)?
    else {
        return Err(StorageError::damaged("the member's metadata", "it is missing"));
    };
    let number = |name: &'static str| -> Result<u64, StorageError> {
        Ok(meta.get(name).map(|bytes| encoding::read_number(name, bytes)).transpose()?.unwrap_or(0))
    };
    let pair = |name: &'static str| -> Result<Option<(u64, u64)>, StorageError> {
        meta.get(name).map(|bytes| encoding::read_pair(name, bytes)).transpose()
    };
    let mut state = DurableState::empty(MemberId(number(name::MEMBER)?));
    state.incarnation = Incarnation(number(name::INCARNATION)?);
    state.written = WriteCounter(number(name::WRITTEN)?);
    if let Some((round, member)) = pair(name::PROMISED)? {
        state.promised = Ballot { round, member: MemberId(member) };
    }
    state.genesis = meta
        .get(name::GENESIS)
        .map(|bytes| {
            Genesis::decode(bytes.clone().into()).map_err(|e| StorageError::damaged("the genesis", e))
        })
        .transpose()?;
    state.joined = meta.get(name::JOINED).map(|bytes| encoding::read_joined(bytes)).transpose()?;
    state.genesis_confirmed = meta.contains_key(name::CONFIRMED);
    state.chosen_through = Slot(number(name::CHOSEN_THROUGH)?);
    state.applied = Slot(number(name::APPLIED)?);
    state.system = meta.get(name::SYSTEM).map(|state| Bytes::copy_from_slice(state)).unwrap_or_default();
    state.trim_through = Slot(number(name::TRIM_THROUGH)?);
    state.lease = Duration::from_nanos(number(name::LEASE)?);
    state.tombstone = pair(name::TOMBSTONE)?.map(|(version, slot)| (version, Slot(slot)));
    state.quarantined = meta.get(name::QUARANTINED).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    state.undecided = meta.contains_key(name::UNDECIDED);
    state.fetched = snapshot_parts::load(&transaction)?;
    for peer in transaction.open_table(PEERS)?.iter()? {
        let (member, counters) = peer?;
        let member = member.value();
        let (incarnation, written, checksum) = counters.value();
        state.peers.insert(MemberId(member), encoding::counters(member, incarnation, written, checksum)?);
    }
    let mut damaged = Vec::new();
    for (slot, segment) in read_lists(&meta)?.2 {
        match snapshot(layout, slot, segment) {
            // Read them one at a time: there may be many, and each may be as large as the state.
            Ok(snapshot) => {
                let kept = if lists_only { Bytes::new() } else { snapshot };
                state.snapshots.insert(Slot(slot), kept);
            }
            Err(error) if error.is_damage() => damaged.push(error),
            Err(error) => return Err(error),
        }
    }
    Ok(Loaded { state, damaged })
}

/// Returns the encoded system state at a snapshot point.
pub(crate) fn snapshot(layout: &Layout, slot: u64, segment: u64) -> Result<Bytes, StorageError> {
    let read = || {
        let db = layout.find(segment)?;
        let table = db.begin_read()?.open_table(SNAPSHOTS)?;
        let found = table.get(slot)?.ok_or_else(|| {
            let why = match db.is_damaged() {
                true => format!("that of slot {slot} fails its checksum"),
                false => format!("that of slot {slot} is missing in {}", file_name(segment)),
            };
            StorageError::damaged("a snapshot", why)
        })?;
        Ok(Bytes::copy_from_slice(encoding::unseal_snapshot(slot, found.value())?))
    };
    with_file_name(&*layout.files, segment, read())
}
