//! The scrubber: reads all data again, piece by piece, to find damage before the data is needed (docs:
//! design/storage.md, "The scrubber").

use crate::StorageError;
use crate::encoding::{self, EXTENTS, ExtentRecord, META, RECORD_HEADER_BYTES, SKIPPED, name};
use crate::load::snapshot;
use crate::read::LogReader;
use crate::segment::layout::{CurrentSegment, Layout, layout};
use crate::segment::records::cluster;
use crate::segment::{file_name, trim_through, with_file_name};
use crate::view::View;
use bytes::Bytes;
use redb::ReadableTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_log::{Slot, SystemState};

/// Size of an extent on disk, including its key, in bytes.
const EXTENT_BYTES: u64 = 28;

/// The position of a scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubPosition {
    /// The record of this slot.
    Record(Slot),
    /// The extents of this segment, or of the next existing one.
    Extents(u64),
    /// The snapshot of this slot, or the next existing one.
    Snapshots(u64),
}

impl Default for ScrubPosition {
    fn default() -> ScrubPosition {
        ScrubPosition::Record(Slot(0))
    }
}

/// The result of one piece of a scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Number of records read.
    pub records: u64,
    /// Number of bytes read.
    pub bytes: u64,
    /// Slots whose record has a wrong checksum, or is missing although the disk knows the slot to be chosen.
    pub damaged: Vec<Slot>,
    /// Slots of unreadable snapshots.
    pub snapshots: Vec<Slot>,
    /// Descriptions of damage that no peer can heal.
    pub broken: Vec<String>,
    /// Where the next piece begins; `None` if everything was read.
    pub next: Option<ScrubPosition>,
}

impl LogReader {
    /// Returns the snapshot at a slot.
    ///
    /// # Errors
    /// Returns an error if there is none, or if it cannot be read.
    pub fn snapshot(&self, slot: Slot) -> Result<Bytes, StorageError> {
        let layout = layout(&self.layout);
        match snapshot_catalog(&layout)?.get(&slot.0) {
            Some(segment) => snapshot(&layout, slot.0, *segment),
            None => Err(StorageError::damaged("a snapshot", format!("that of slot {slot} is not listed"))),
        }
    }

    /// Scrubs one piece: about `bytes` of the records in use, the extents of one segment, or one snapshot.
    ///
    /// It skips records that were written again later, since they are never served.
    ///
    /// # Errors
    /// Returns an error if the newest segment cannot be read. Other damage is part of the result.
    pub fn scrub(&self, from: ScrubPosition, bytes: u64) -> Result<ScrubReport, StorageError> {
        let layout = Arc::new(layout(&self.layout).without_cache());
        match from {
            ScrubPosition::Record(slot) => scrub_records(layout, slot, bytes),
            ScrubPosition::Extents(segment) => scrub_extents(&layout, segment),
            ScrubPosition::Snapshots(slot) => scrub_snapshot(&layout, slot),
        }
    }
}

fn scrub_records(layout: Arc<Layout>, from: Slot, max_bytes: u64) -> Result<ScrubReport, StorageError> {
    let CurrentSegment { number, db } = layout.current.clone();
    let read = || {
        let transaction = db.begin_read()?;
        let meta = transaction.open_table(META)?;
        let sealed = meta.get(name::CHOSEN_THROUGH)?;
        let sealed = sealed.ok_or_else(|| StorageError::damaged("the watermark", "it is missing"))?;
        let chosen = encoding::unseal(name::CHOSEN_THROUGH, sealed.value())?;
        let chosen = encoding::read_number(name::CHOSEN_THROUGH, chosen)?;
        Ok((cluster(&transaction)?, trim_through(&transaction)?, chosen))
    };
    let (cluster, trim, chosen) = with_file_name(&*layout.files, number, read())?;
    // Read the watermark before the view is opened, so that the view has the records of all slots up to it.
    let view = View::open(layout.clone())?;
    let mut found = ScrubReport::default();
    let mut next = from.max(trim.next()).0;
    let walked = view.for_each_record(Slot(next), |record| {
        if found.bytes >= max_bytes {
            return Ok(false);
        }
        let slot = record.slot.0;
        found.damaged.extend((next..slot.min(chosen + 1)).map(Slot));
        next = slot + 1;
        found.records += 1;
        found.bytes += (RECORD_HEADER_BYTES + record.value.len()) as u64;
        if !cluster.is_some_and(|cluster| record.is_intact(cluster)) {
            found.damaged.push(record.slot);
        }
        Ok(true)
    });
    match walked {
        Ok(true) => {
            found.damaged.extend((next..=chosen).map(Slot));
            found.next = Some(ScrubPosition::Extents(0));
        }
        Ok(false) => found.next = Some(ScrubPosition::Record(Slot(next))),
        Err(StorageError::File { file, why, .. }) => {
            found.broken.push(format!("{}: {why}", file.display()));
            // Continue after the unreadable file.
            let after = layout.older.iter().map(|older| older.summary.slots.last).find(|last| *last >= next);
            found.next =
                Some(after.map_or(ScrubPosition::Extents(0), |last| ScrubPosition::Record(Slot(last + 1))));
        }
        Err(error) => return Err(error),
    }
    Ok(found)
}

fn scrub_extents(layout: &Layout, from: u64) -> Result<ScrubReport, StorageError> {
    let mut found = ScrubReport::default();
    let numbers = layout.older.iter().map(|older| older.summary.number).chain([layout.current.number]);
    let number = numbers.into_iter().find(|number| *number >= from).unwrap_or(layout.current.number);
    found.next = Some(match number {
        newest if newest == layout.current.number => ScrubPosition::Snapshots(0),
        older => ScrubPosition::Extents(older + 1),
    });
    let read = || {
        let transaction = layout.find(number)?.begin_read()?;
        let (extents, skipped) = (transaction.open_table(EXTENTS)?, transaction.open_table(SKIPPED)?);
        let (mut damaged, mut bytes) = (Vec::new(), 0);
        for extent in extents.range(0..)? {
            let (first, location) = extent?;
            bytes += EXTENT_BYTES;
            let positions = skipped.get(ExtentRecord::from(location.value()).slot)?;
            let positions = positions.as_ref().map(|positions| positions.value());
            if let Err(error) = encoding::read_extent(first.value(), location.value().into(), positions) {
                damaged.push(format!("{}: {error}", file_name(number)));
            }
        }
        Ok((damaged, bytes))
    };
    match with_file_name(&*layout.files, number, read()) {
        // Lost extents can often be derived from their neighbours.
        Ok((damaged, bytes)) => (found.broken, found.bytes) = (damaged, bytes),
        Err(StorageError::File { file, why, .. }) => {
            found.broken.push(format!("{}: {why}", file.display()));
        }
        Err(error) => return Err(error),
    }
    Ok(found)
}

/// Returns the segment of each snapshot, by slot.
fn snapshot_catalog(layout: &Layout) -> Result<BTreeMap<u64, u64>, StorageError> {
    let CurrentSegment { number, db } = &layout.current;
    let read = || {
        let meta = db.begin_read()?.open_table(META)?;
        let sealed = meta.get(name::SNAPSHOTS)?;
        let listed =
            sealed.map(|sealed| encoding::read_catalog(encoding::unseal(name::SNAPSHOTS, sealed.value())?));
        Ok(listed.transpose()?.unwrap_or_default())
    };
    with_file_name(&*layout.files, *number, read())
}

fn scrub_snapshot(layout: &Layout, from: u64) -> Result<ScrubReport, StorageError> {
    let mut found = ScrubReport::default();
    let listed = snapshot_catalog(layout)?;
    let mut listed = listed.range(from..);
    let Some((slot, segment)) = listed.next() else { return Ok(found) };
    found.next = listed.next().map(|(next, _)| ScrubPosition::Snapshots(*next));
    let intact = match snapshot(layout, *slot, *segment) {
        Ok(state) => {
            found.bytes = state.len() as u64;
            SystemState::decode(state).is_ok()
        }
        Err(error) if error.is_damage() => false,
        Err(error) => return Err(error),
    };
    if !intact {
        found.snapshots.push(Slot(*slot));
    }
    Ok(found)
}
