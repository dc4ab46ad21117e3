//! Reads entries by index, for clients, and views of slot records, for the core.

use crate::StorageError;
use crate::encoding::{self, EXTENTS, ExtentRecord, SKIPPED, Span, Summary};
use crate::load::load_newest;
use crate::segment::contents::IndexExtent;
use crate::segment::layout::{CurrentLayout, CurrentSegment, Layout, OlderSegment, layout};
use crate::segment::records::{RecordTable, cluster};
use crate::segment::{Db, trim_through, with_file_name};
use crate::view::View;
use crate::wal::{Recent, Shared};
use redb::{ReadOnlyTable, ReadTransaction, ReadableTable};
use std::sync::{Arc, Weak};
use synod_log::value::{LogEntry, entries_added};
use synod_paxos::{ClusterId, DurableState, Index, Slot};

type SkippedTable = ReadOnlyTable<u64, &'static [u8]>;
type ExtentTable = ReadOnlyTable<u64, (u64, u32, u64)>;

/// Reads durable data. Calls block, so they must not run on the async runtime's own threads.
#[derive(Clone, Debug)]
pub struct LogReader {
    pub(crate) layout: CurrentLayout,
    recent: Recent,
    /// Moves records from the WAL into the database; gone if the directory is only read.
    mover: Weak<Shared>,
}

/// The tables of one segment.
struct Tables {
    summary: Summary,
    records: RecordTable,
    extents: ExtentTable,
    skipped: SkippedTable,
    /// Declared after the tables that are read from it, so that it is dropped last.
    db: Db,
}

/// The log at one moment, for reads by index. `open` begins with the newest segment; older ones are opened
/// when needed.
struct IndexReader {
    open: Vec<Tables>,
    layout: Arc<Layout>,
    cluster: Option<ClusterId>,
}

impl IndexReader {
    fn new(layout: Arc<Layout>) -> Result<IndexReader, StorageError> {
        let CurrentSegment { number, db } = layout.current.clone();
        let transaction = db.begin_read()?;
        let cluster = with_file_name(&*layout.files, number, cluster(&transaction))?;
        // The newest segment grows, so it may contain any later slot.
        let slots = Span { first: db.file_state().lowest_slot(), ..Span::ALL };
        let summary = Summary { number, slots, extents: Span::ALL, ..Summary::default() };
        let newest = tables(summary, db, &transaction, cluster)?;
        Ok(IndexReader { open: vec![newest], layout, cluster })
    }

    /// Returns the position of a segment in `open`.
    fn find(&mut self, older: &Arc<OlderSegment>) -> Result<usize, StorageError> {
        let number = older.summary.number;
        if let Some(at) = self.open.iter().position(|tables| tables.summary.number == number) {
            return Ok(at);
        }
        let db = self.layout.open(older)?;
        let transaction = db.begin_read()?;
        let tables = tables(older.summary, db, &transaction, self.cluster);
        let tables = with_file_name(&*self.layout.files, number, tables)?;
        self.open.push(tables);
        Ok(self.open.len() - 1)
    }

    /// Searches the segments that may contain something, newest first, until `lookup` finds it. Also returns
    /// the position in `open`.
    fn search<T>(
        &mut self,
        may_contain: impl Fn(&Summary) -> bool,
        lookup: impl Fn(&Tables) -> Result<Option<T>, StorageError>,
    ) -> Result<Option<(usize, T)>, StorageError> {
        let layout = self.layout.clone();
        let newest = std::iter::once(None);
        for older in
            newest.chain(layout.older.iter().rev().filter(|older| may_contain(&older.summary)).map(Some))
        {
            let at = older.map_or(Ok(0), |older| self.find(older))?;
            let number = self.open[at].summary.number;
            if let Some(found) = with_file_name(&*layout.files, number, lookup(&self.open[at]))? {
                return Ok(Some((at, found)));
            }
        }
        Ok(None)
    }

    /// Returns the extent whose entries include index `wanted`.
    fn extent(&mut self, wanted: Index) -> Result<Option<IndexExtent>, StorageError> {
        let found = self.search(
            |summary| summary.extents.first <= wanted.0 && summary.extents.last != 0,
            |tables| match tables.extents.range(..=wanted.0)?.next_back().transpose()? {
                Some((first, stored)) => {
                    let found = tables.extent(first.value(), stored.value().into())?;
                    Ok((found.first.plus(u64::from(found.count)) > wanted).then_some(found))
                }
                None => Ok(None),
            },
        )?;
        Ok(found.map(|(_, found)| found))
    }

    /// Returns the extent whose entries include index `wanted`, derived from its neighbours if it is lost.
    fn locate_extent(&mut self, wanted: Index) -> Result<IndexExtent, StorageError> {
        let found = match self.extent(wanted) {
            Err(error) if error.is_damage() => None,
            found => found?,
        };
        let found = match found {
            None => self.derive_extent(wanted)?,
            found => found,
        };
        found.ok_or_else(|| StorageError::damaged("the log", format!("entry {wanted} has no slot")))
    }

    /// Reads from the newest segment that has a record of the slot. `read` returns `None` if a segment has none.
    fn read_slot<T>(
        &mut self,
        slot: Slot,
        read: impl Fn(&RecordTable) -> Result<Option<T>, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        // A lookup of an earlier slot would read the segment's first page, which can have a record of a MiB.
        let lookup = |tables: &Tables| match slot.0 < tables.summary.slots.first {
            true => Ok(None),
            false => read(&tables.records),
        };
        let read = |tables: &Tables| match lookup(tables)? {
            // The lost record may have replaced the one in an older segment.
            None if tables.db.is_damaged() => Err(StorageError::DamagedRecord { slot }),
            found => Ok(found),
        };
        match self.search(|summary| (summary.slots.first..=summary.slots.last).contains(&slot.0), read) {
            // Peers have the same records as the unreadable file.
            Err(StorageError::File { .. }) => Err(StorageError::DamagedRecord { slot }),
            found => Ok(found?.map(|(_, found)| found)),
        }
    }

    /// Returns the entries of a slot's batch, except those at the `skipped` positions. They share the slot's buffer.
    fn read_batch(&mut self, slot: Slot, skipped: &[u32]) -> Result<Option<Vec<LogEntry>>, StorageError> {
        self.read_slot(slot, |records| {
            let Some(value) = records.value(slot.0)? else { return Ok(None) };
            entries_added(value, skipped).map(Some).map_err(|e| StorageError::damaged("a value", e))
        })
    }

    /// Returns all entries that an extent's slot added.
    fn read_added_entries(&mut self, extent: &IndexExtent) -> Result<Vec<LogEntry>, StorageError> {
        let slot = extent.slot;
        let added = self.read_batch(slot, &extent.skipped)?.ok_or(StorageError::DamagedRecord { slot })?;
        if added.len() as u64 != u64::from(extent.count) {
            let why = format!("slot {slot} holds {} entries, not {}", added.len(), extent.count);
            return Err(StorageError::damaged("the log", why));
        }
        Ok(added)
    }

    /// Returns the entries at the first of these indexes, as far as they are in the slot of the very first one: about `bytes`
    /// of them, but at least one. Each has a buffer of its own.
    fn read_entries_at(&mut self, indexes: &[Index], bytes: usize) -> Result<Vec<LogEntry>, StorageError> {
        let extent = self.locate_extent(indexes[0])?;
        let slot = extent.slot;
        let found = self.read_slot(slot, |records| {
            let Some(mut cursor) = records.entries(slot.0)? else { return Ok(None) };
            if cursor.count() != extent.count as usize + extent.skipped.len() {
                return Err(StorageError::DamagedRecord { slot });
            }
            let (mut found, mut total) = (Vec::new(), 0);
            let mut positions = indexes.iter().map_while(|index| extent.position_of(*index)).peekable();
            while let Some(position) = positions.next() {
                if positions.peek().is_none() {
                    found.push(cursor.read_last(position)?);
                    break;
                }
                let logged = cursor.read(position)?;
                total += logged.entry.size();
                found.push(logged);
                if total >= bytes {
                    break;
                }
            }
            Ok(Some(found))
        })?;
        found.ok_or(StorageError::DamagedRecord { slot })
    }

    /// Derives the extent that includes index `wanted` from its neighbours, if it is lost: the slots between
    /// them added the entries between them. This works only if none of those calls can have been rejected, and
    /// if no entry is in doubt.
    fn derive_extent(&mut self, wanted: Index) -> Result<Option<IndexExtent>, StorageError> {
        let (mut below, mut above): (Option<IndexExtent>, Option<IndexExtent>) = (None, None);
        let layout = self.layout.clone();
        for older in std::iter::once(None).chain(layout.older.iter().map(Some)) {
            let at = match older.map_or(Ok(0), |older| self.find(older)) {
                Err(error) if error.is_damage() => continue,
                at => at?,
            };
            let tables = &self.open[at];
            for extent in tables.extents.range(..=wanted.0)?.rev().take(1) {
                let (first, stored) = extent?;
                below = below.max_by_first(tables.extent(first.value(), stored.value().into()).ok());
            }
            for extent in tables.extents.range(wanted.0 + 1..)?.take(1) {
                let (first, stored) = extent?;
                above = above.min_by_first(tables.extent(first.value(), stored.value().into()).ok());
            }
        }
        if below.is_none() && trim_through(&self.layout.current.db.begin_read()?)? == Slot(0) {
            // Start before the first entry, since the log was never trimmed.
            below = Some(IndexExtent { first: Index(1), slot: Slot(0), count: 0, skipped: Vec::new() });
        }
        let (Some(below), Some(above)) = (below, above) else { return Ok(None) };
        let mut next = below.first.plus(u64::from(below.count));
        let mut found = None;
        for slot in below.slot.0 + 1..above.slot.0 {
            // The batch tells whether the slot added entries.
            let count = self.read_batch(Slot(slot), &[])?.map_or(0, |added| added.len() as u64);
            if count > 0 && wanted >= next && wanted < next.plus(count) {
                let count = u32::try_from(count).unwrap_or(u32::MAX);
                found = Some(IndexExtent { first: next, slot: Slot(slot), count, skipped: Vec::new() });
            }
            next = next.plus(count);
        }
        Ok(found.filter(|_| next == above.first))
    }
}

/// Selects the nearer of two extents.
trait Nearest: Sized {
    fn max_by_first(self, other: Self) -> Self;
    fn min_by_first(self, other: Self) -> Self;
}

impl Nearest for Option<IndexExtent> {
    fn max_by_first(self, other: Self) -> Self {
        self.into_iter().chain(other).max_by_key(|extent| extent.first)
    }

    fn min_by_first(self, other: Self) -> Self {
        self.into_iter().chain(other).min_by_key(|extent| extent.first)
    }
}

impl Tables {
    fn extent(&self, first: u64, stored: ExtentRecord) -> Result<IndexExtent, StorageError> {
        let positions = self.skipped.get(stored.slot)?;
        let skipped =
            encoding::read_extent(first, stored, positions.as_ref().map(|positions| positions.value()))?;
        Ok(IndexExtent { first: Index(first), slot: Slot(stored.slot), count: stored.count, skipped })
    }
}

fn tables(
    summary: Summary,
    db: Db,
    transaction: &ReadTransaction,
    cluster: Option<ClusterId>,
) -> Result<Tables, StorageError> {
    Ok(Tables {
        summary,
        records: RecordTable::open(transaction, cluster)?,
        extents: transaction.open_table(EXTENTS)?,
        skipped: transaction.open_table(SKIPPED)?,
        db,
    })
}

impl LogReader {
    /// Returns a reader for a directory that is opened read-only.
    pub(crate) fn new(layout: CurrentLayout) -> LogReader {
        LogReader::of(layout, Recent::default(), Weak::new())
    }

    pub(crate) fn of(layout: CurrentLayout, recent: Recent, mover: Weak<Shared>) -> LogReader {
        LogReader { layout, recent, mover }
    }

    /// Bytes of values that are in the WAL, and will still take space in a segment. Does not block.
    pub fn unmoved_bytes(&self) -> usize {
        self.recent.value_bytes()
    }

    /// Starts to move the WAL's records into the database, and does not block. A promise must wait until all earlier records
    /// are in the database, so a member that expects to make one can do most of that work in advance.
    pub fn start_move(&self) {
        if let Some(mover) = self.mover.upgrade() {
            mover.start_move();
        }
    }

    /// The data directory.
    pub fn data_dir(&self) -> std::path::PathBuf {
        layout(&self.layout).files.path().to_owned()
    }

    /// Returns the first index of the next readable extent after `from`; `None` if there is none.
    pub(crate) fn next_extent_after(&self, from: Index) -> Result<Option<Index>, StorageError> {
        let mut reader = IndexReader::new(layout(&self.layout))?;
        let layout = reader.layout.clone();
        let mut nearest: Option<u64> = None;
        for older in std::iter::once(None).chain(layout.older.iter().map(Some)) {
            let at = match older.map_or(Ok(0), |older| reader.find(older)) {
                Err(error) if error.is_damage() => continue,
                at => at?,
            };
            if let Some(extent) = reader.open[at].extents.range(from.0 + 1..)?.next() {
                let first = extent?.0.value();
                nearest = Some(nearest.map_or(first, |nearest| nearest.min(first)));
            }
        }
        Ok(nearest.map(Index))
    }

    /// Returns what the disk holds besides its records; of the snapshots only the one that the log begins with.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn head(&self) -> Result<DurableState, StorageError> {
        if let Some(mover) = self.mover.upgrade() {
            mover.move_all()?;
        }
        let layout = layout(&self.layout);
        let mut state =
            with_file_name(&*layout.files, layout.current.number, load_newest(&layout, true))?.state;
        let first = state.trim_through;
        if std::mem::take(&mut state.snapshots).contains_key(&first) {
            state.snapshots.insert(first, self.snapshot(first)?);
        }
        Ok(state)
    }

    /// Returns a view of the records that are durable now.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn view(&self) -> Result<View, StorageError> {
        // Hold the lock until the database view is open, so that every record is in one of the two.
        let recent = self.recent.lock();
        View::open_with_recent(layout(&self.layout), recent.clone())
    }

    /// Returns the entries `from ..= through`, at most `entries` of them and about `bytes`, but at least one.
    ///
    /// The caller must know that all slots up to that of `through` are chosen, and that their records and extents
    /// are durable.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read. If the record of the first entry is damaged or missing, this
    /// is [`StorageError::DamagedRecord`].
    pub fn entries(
        &self,
        from: Index,
        through: Index,
        entries: usize,
        bytes: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        if let Some(mover) = self.mover.upgrade() {
            mover.move_through(through)?;
        }
        let mut reader = IndexReader::new(layout(&self.layout))?;
        let (mut found, mut total) = (Vec::new(), 0);
        let mut next = from;
        // A full page must not read another slot only to discard it.
        while next <= through && (found.is_empty() || (found.len() < entries && total < bytes)) {
            let read = reader
                .locate_extent(next)
                .and_then(|extent| Ok((reader.read_added_entries(&extent)?, extent)));
            let (added, extent) = match read {
                // Return what can be read first; the next call reports the error.
                Err(_) if !found.is_empty() => return Ok(found),
                read => read?,
            };
            for (offset, entry) in (0..).zip(added) {
                let index = extent.first.plus(offset);
                if index < from {
                    continue;
                }
                if index > through || found.len() >= entries || total >= bytes {
                    return Ok(found);
                }
                total += entry.entry.size();
                found.push(entry);
            }
            next = extent.first.plus(u64::from(extent.count));
        }
        Ok(found)
    }

    /// Returns the entries at the first of these indexes: about `bytes` of them, but at least one. It reads only the pages
    /// that have them. The caller must know of each what [`LogReader::entries`] requires.
    ///
    /// # Errors
    /// As for [`LogReader::entries`].
    pub fn entries_at(&self, indexes: &[Index], bytes: usize) -> Result<Vec<LogEntry>, StorageError> {
        if let (Some(mover), Some(last)) = (self.mover.upgrade(), indexes.iter().max()) {
            mover.move_through(*last)?;
        }
        let mut reader = IndexReader::new(layout(&self.layout))?;
        let (mut found, mut left) = (Vec::new(), bytes.max(1));
        while found.len() < indexes.len() && left > 0 {
            let more = match reader.read_entries_at(&indexes[found.len()..], left) {
                // Return what can be read first; the next call reports the error.
                Err(_) if !found.is_empty() => break,
                read => read?,
            };
            left = left.saturating_sub(more.iter().map(|logged| logged.entry.size()).sum());
            found.extend(more);
        }
        Ok(found)
    }
}
