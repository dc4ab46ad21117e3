//! Views: the slot records at one moment. The current version of a slot record is in the WAL, or else in the newest
//! segment that has its slot.

use crate::StorageError;
use crate::encoding::{self, Span, Summary};
use crate::segment::layout::{CurrentSegment, Layout, OlderSegment};
use crate::segment::records::{self, RecordTable, RecordsFrom};
use crate::segment::{Db, trim_through, with_file_name};
use crate::wal::SlotRecords as Recent;
use std::iter::Peekable;
use std::sync::Arc;
use synod_paxos::bounds::ITEM_BYTES;
use synod_paxos::{ClusterId, Slot, SlotRecord};

/// The records that were durable when the view was opened.
pub struct View {
    records: RecordTable,
    cluster: Option<ClusterId>,
    /// Records up to this slot are trimmed, even if they are not deleted yet.
    trim_through: Slot,
    /// Records that were not in the database yet.
    recent: Arc<Recent>,
    /// Declared after `records`: the last holder of a database closes it.
    layout: Arc<Layout>,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "View of segments through {}", self.layout.current.number)
    }
}

/// The records of one segment from some slot on. If the segment has damaged blocks, every slot in its span gets
/// a record. One that is not found is returned as damaged, because an older segment may have only an outdated
/// version.
struct SegmentRecords {
    number: u64,
    /// The records and their database, which is dropped last; `None` if the segment cannot be opened.
    open: Option<(Peekable<RecordsFrom>, Db)>,
    /// The next slot to return, and the last slot that the segment may have, if known.
    next: u64,
    last: Option<u64>,
}

impl SegmentRecords {
    fn new(
        summary: &Summary,
        db: Db,
        table: &RecordTable,
        from: u64,
    ) -> Result<SegmentRecords, StorageError> {
        let records = table.from(from)?.peekable();
        let last = (summary.slots.last < u64::MAX).then_some(summary.slots.last);
        Ok(SegmentRecords {
            number: summary.number,
            open: Some((records, db)),
            next: from.max(summary.slots.first),
            last,
        })
    }

    /// Returns a source for a segment that cannot be opened.
    fn unreadable(summary: &Summary, from: u64) -> SegmentRecords {
        let next = from.max(summary.slots.first);
        SegmentRecords { number: summary.number, open: None, next, last: Some(summary.slots.last) }
    }

    /// The slot of the next record.
    fn slot(&mut self) -> Result<Option<u64>, StorageError> {
        let last = self.last;
        let absent = |next: u64| last.is_some_and(|last| next <= last).then_some(next);
        let Some((records, db)) = &mut self.open else { return Ok(absent(self.next)) };
        let found = match records.peek() {
            Some(Ok(record)) => Some(record.slot.0),
            Some(Err(_)) => match records.next() {
                Some(Err(error)) if !error.is_damage() => return Err(error),
                _ => {
                    self.open = None;
                    return Ok(absent(self.next));
                }
            },
            None => None,
        };
        let gap = found.is_none_or(|found| self.next < found);
        // Check for damage only now: looking for the record has read the block that would contain it.
        Ok(if gap && db.is_damaged() { absent(self.next).or(found) } else { found })
    }

    /// Returns the record that [`SegmentRecords::slot`] announced.
    fn take(&mut self, slot: u64) -> Result<SlotRecord, StorageError> {
        self.next = slot + 1;
        let found = self.open.as_mut().and_then(|(records, _)| {
            records.next_if(|record| record.as_ref().is_ok_and(|record| record.slot.0 == slot))
        });
        found.unwrap_or_else(|| Ok(encoding::damaged_record(slot)))
    }
}

impl View {
    /// Returns a view of the database.
    pub(crate) fn open(layout: Arc<Layout>) -> Result<View, StorageError> {
        View::open_with_recent(layout, Arc::default())
    }

    /// Returns a view of the database, with `recent` records that it may not have yet.
    pub(crate) fn open_with_recent(layout: Arc<Layout>, recent: Arc<Recent>) -> Result<View, StorageError> {
        let transaction = layout.current.db.begin_read()?;
        let trim_through = trim_through(&transaction)?;
        let cluster = records::cluster(&transaction)?;
        Ok(View { records: RecordTable::open(&transaction, cluster)?, cluster, trim_through, recent, layout })
    }

    /// Returns records in ascending order from `from` on: about `bytes` of them, but at least one record if there
    /// is one. Also returns whether the view has no records after these.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn read(&self, from: Slot, bytes: usize) -> Result<(Vec<SlotRecord>, bool), StorageError> {
        let mut records = Vec::new();
        let mut total = 0;
        let end = self.for_each_record(from, |record| {
            // A record takes more than its value in a message, which has a maximum size.
            let size = record.value.len() + ITEM_BYTES;
            if !records.is_empty() && total + size > bytes {
                return Ok(false);
            }
            total += size;
            records.push(record);
            Ok(true)
        })?;
        Ok((records, end))
    }

    /// Passes the records from `from` on to `each`, in ascending order, until it returns false. Returns whether
    /// the end was reached.
    pub(crate) fn for_each_record(
        &self,
        from: Slot,
        mut each: impl FnMut(SlotRecord) -> Result<bool, StorageError>,
    ) -> Result<bool, StorageError> {
        let first = from.max(self.trim_through.next()).0;
        let mut recent = self.recent.range(first..).peekable();
        let is_end = self.for_each_stored_record(from, |record| {
            while let Some((_, (_, before))) = recent.next_if(|(slot, _)| **slot < record.slot.0) {
                if !each(before.clone())? {
                    return Ok(false);
                }
            }
            let newer = recent.next_if(|(slot, _)| **slot == record.slot.0);
            each(newer.map_or(record, |(_, (_, newer))| newer.clone()))
        })?;
        if !is_end {
            return Ok(false);
        }
        for (_, (_, record)) in recent {
            if !each(record.clone())? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`View::for_each_record`], but only for the database. Each older segment is opened when its first
    /// slot is reached.
    fn for_each_stored_record(
        &self,
        from: Slot,
        mut each: impl FnMut(SlotRecord) -> Result<bool, StorageError>,
    ) -> Result<bool, StorageError> {
        let from = from.max(self.trim_through.next()).0;
        let (layout, files) = (&*self.layout, &*self.layout.files);
        let mut waiting: Vec<&Arc<OlderSegment>> =
            layout.older.iter().filter(|older| older.summary.slots.last >= from).collect();
        // The lowest is at the end.
        waiting.sort_by_key(|older| std::cmp::Reverse(older.summary.slots.first));
        let CurrentSegment { number, db } = layout.current.clone();
        let current = Summary { number, slots: Span::ALL, ..Summary::default() };
        let mut open =
            vec![with_file_name(files, number, SegmentRecords::new(&current, db, &self.records, from))?];
        loop {
            let mut lowest: Option<u64> = None;
            for source in &mut open {
                let number = source.number;
                if let Some(slot) = with_file_name(files, number, source.slot())? {
                    lowest = Some(lowest.map_or(slot, |lowest| lowest.min(slot)));
                }
            }
            if let Some(older) = waiting.last()
                && lowest.is_none_or(|lowest| older.summary.slots.first <= lowest)
            {
                let number = older.summary.number;
                open.push(match with_file_name(files, number, self.source(older, from)) {
                    Err(error) if error.is_damage() => {
                        tracing::error!(%error, "its records are fetched from peers");
                        SegmentRecords::unreadable(&older.summary, from)
                    }
                    source => source?,
                });
                waiting.pop();
                continue;
            }
            let Some(lowest) = lowest else { return Ok(true) };
            // With ascending numbers, the last segment that has the slot has its newest record.
            open.sort_by_key(|source| source.number);
            let mut newest = None;
            for source in &mut open {
                if source.slot()? == Some(lowest) {
                    newest = Some((source.number, source.take(lowest)?));
                }
            }
            if let Some((number, record)) = newest {
                let record = if self.may_be_replaced(number, lowest)? {
                    encoding::damaged_record(lowest)
                } else {
                    record
                };
                if !with_file_name(files, number, each(record))? {
                    return Ok(false);
                }
            }
            let mut left = Vec::new();
            for mut source in open {
                if source.slot()?.is_some() {
                    left.push(source);
                }
            }
            open = left;
        }
    }

    /// Whether the newest segment may have had, and lost, a later version of a record in an older segment.
    fn may_be_replaced(&self, number: u64, slot: u64) -> Result<bool, StorageError> {
        let CurrentSegment { number: current, db } = &self.layout.current;
        if number == *current || !db.is_damaged() {
            return Ok(false);
        }
        let before = self.layout.older.iter().map(|older| older.summary.slots.last).max().unwrap_or(0);
        Ok(slot + crate::segment::contents::accept_window(&db.begin_read()?)? > before)
    }

    fn source(&self, older: &Arc<OlderSegment>, from: u64) -> Result<SegmentRecords, StorageError> {
        let db = self.layout.open(older)?;
        let table = RecordTable::open(&db.begin_read()?, self.cluster)?;
        SegmentRecords::new(&older.summary, db, &table, from)
    }
}
