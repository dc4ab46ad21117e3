//! Views: the rows at one moment. The current version of a row is in the WAL, or else in the newest
//! segment that has its slot.

use crate::StorageError;
use crate::encoding::{self, Span, Summary};
use crate::segment::layout::{CurrentSegment, Layout, OlderSegment};
use crate::segment::rows::{RowTable, RowsFrom};
use crate::segment::{Db, trim_through, with_file_name};
use crate::wal::Rows as Recent;
use std::iter::Peekable;
use std::sync::Arc;
use synod_paxos::bounds::ITEM_BYTES;
use synod_paxos::{Row, Slot};

/// The rows that were durable when the view was opened.
pub struct View {
    rows: RowTable,
    /// Rows up to this slot are trimmed, even if they are not deleted yet.
    trim_through: Slot,
    /// Rows that were not in the database yet.
    recent: Arc<Recent>,
    /// Declared after `rows`: the last holder of a database closes it.
    layout: Arc<Layout>,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "View of segments through {}", self.layout.current.number)
    }
}

/// The rows of one segment from some slot on. If the segment has damaged blocks, every slot in its span gets
/// a row. One that is not found is returned as damaged, because an older segment may have only an outdated
/// version.
struct SegmentRows {
    number: u64,
    /// The rows and their database, which is dropped last; `None` if the segment cannot be opened.
    open: Option<(Peekable<RowsFrom>, Db)>,
    /// The next slot to return, and the last slot that the segment may have, if known.
    next: u64,
    last: Option<u64>,
}

impl SegmentRows {
    fn new(summary: &Summary, db: Db, table: &RowTable, from: u64) -> Result<SegmentRows, StorageError> {
        let rows = table.from(from)?.peekable();
        let last = (summary.slots.last < u64::MAX).then_some(summary.slots.last);
        Ok(SegmentRows {
            number: summary.number,
            open: Some((rows, db)),
            next: from.max(summary.slots.first),
            last,
        })
    }

    /// Returns a source for a segment that cannot be opened.
    fn unreadable(summary: &Summary, from: u64) -> SegmentRows {
        let next = from.max(summary.slots.first);
        SegmentRows { number: summary.number, open: None, next, last: Some(summary.slots.last) }
    }

    /// The slot of the next row.
    fn slot(&mut self) -> Result<Option<u64>, StorageError> {
        let last = self.last;
        let absent = |next: u64| last.is_some_and(|last| next <= last).then_some(next);
        let Some((rows, db)) = &mut self.open else { return Ok(absent(self.next)) };
        let found = match rows.peek() {
            Some(Ok(row)) => Some(row.slot.0),
            Some(Err(_)) => match rows.next() {
                Some(Err(error)) if !error.is_damage() => return Err(error),
                _ => {
                    self.open = None;
                    return Ok(absent(self.next));
                }
            },
            None => None,
        };
        let gap = found.is_none_or(|found| self.next < found);
        // Check for damage only now: looking for the row has read the block that would contain it.
        Ok(if gap && db.is_damaged() { absent(self.next).or(found) } else { found })
    }

    /// Returns the row that [`SegmentRows::slot`] announced.
    fn take(&mut self, slot: u64) -> Result<Row, StorageError> {
        self.next = slot + 1;
        let found = self
            .open
            .as_mut()
            .and_then(|(rows, _)| rows.next_if(|row| row.as_ref().is_ok_and(|row| row.slot.0 == slot)));
        found.unwrap_or_else(|| Ok(encoding::damaged_row(slot)))
    }
}

impl View {
    /// Returns a view of the database.
    pub(crate) fn open(layout: Arc<Layout>) -> Result<View, StorageError> {
        View::open_with_recent(layout, Arc::default())
    }

    /// Returns a view of the database, with `recent` rows that it may not have yet.
    pub(crate) fn open_with_recent(layout: Arc<Layout>, recent: Arc<Recent>) -> Result<View, StorageError> {
        let transaction = layout.current.db.begin_read()?;
        let trim_through = trim_through(&transaction)?;
        Ok(View { rows: RowTable::open(&transaction)?, trim_through, recent, layout })
    }

    /// Returns rows in ascending order from `from` on: about `bytes` of them, but at least one row if there
    /// is one. Also returns whether the view has no rows after these.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn read(&self, from: Slot, bytes: usize) -> Result<(Vec<Row>, bool), StorageError> {
        let mut rows = Vec::new();
        let mut total = 0;
        let end = self.for_each_row(from, |row| {
            // A row takes more than its value in a message, which has a maximum size.
            let size = row.value.len() + ITEM_BYTES;
            if !rows.is_empty() && total + size > bytes {
                return Ok(false);
            }
            total += size;
            rows.push(row);
            Ok(true)
        })?;
        Ok((rows, end))
    }

    /// Passes the rows from `from` on to `each`, in ascending order, until it returns false. Returns whether
    /// the end was reached.
    pub(crate) fn for_each_row(
        &self,
        from: Slot,
        mut each: impl FnMut(Row) -> Result<bool, StorageError>,
    ) -> Result<bool, StorageError> {
        let first = from.max(self.trim_through.next()).0;
        let mut recent = self.recent.range(first..).peekable();
        let is_end = self.for_each_stored_row(from, |row| {
            while let Some((_, (_, before))) = recent.next_if(|(slot, _)| **slot < row.slot.0) {
                if !each(before.clone())? {
                    return Ok(false);
                }
            }
            let newer = recent.next_if(|(slot, _)| **slot == row.slot.0);
            each(newer.map_or(row, |(_, (_, newer))| newer.clone()))
        })?;
        if !is_end {
            return Ok(false);
        }
        for (_, (_, row)) in recent {
            if !each(row.clone())? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`View::for_each_row`], but only for the database. Each older segment is opened when its first
    /// slot is reached.
    fn for_each_stored_row(
        &self,
        from: Slot,
        mut each: impl FnMut(Row) -> Result<bool, StorageError>,
    ) -> Result<bool, StorageError> {
        let from = from.max(self.trim_through.next()).0;
        let (layout, files) = (&*self.layout, &*self.layout.files);
        let mut waiting: Vec<&Arc<OlderSegment>> =
            layout.older.iter().filter(|older| older.summary.slots.last >= from).collect();
        // The lowest is at the end.
        waiting.sort_by_key(|older| std::cmp::Reverse(older.summary.slots.first));
        let CurrentSegment { number, db } = layout.current.clone();
        let current = Summary { number, slots: Span::ALL, ..Summary::default() };
        let mut open = vec![with_file_name(files, number, SegmentRows::new(&current, db, &self.rows, from))?];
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
                        tracing::error!(%error, "its rows are fetched from peers");
                        SegmentRows::unreadable(&older.summary, from)
                    }
                    source => source?,
                });
                waiting.pop();
                continue;
            }
            let Some(lowest) = lowest else { return Ok(true) };
            // With ascending numbers, the last segment that has the slot has its newest row.
            open.sort_by_key(|source| source.number);
            let mut newest = None;
            for source in &mut open {
                if source.slot()? == Some(lowest) {
                    newest = Some((source.number, source.take(lowest)?));
                }
            }
            if let Some((number, row)) = newest {
                let row =
                    if self.may_be_replaced(number, lowest)? { encoding::damaged_row(lowest) } else { row };
                if !with_file_name(files, number, each(row))? {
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

    /// Whether the newest segment may have had, and lost, a later version of a row in an older segment.
    fn may_be_replaced(&self, number: u64, slot: u64) -> Result<bool, StorageError> {
        let CurrentSegment { number: current, db } = &self.layout.current;
        if number == *current || !db.is_damaged() {
            return Ok(false);
        }
        let before = self.layout.older.iter().map(|older| older.summary.slots.last).max().unwrap_or(0);
        Ok(slot + crate::segment::contents::accept_window(&db.begin_read()?)? > before)
    }

    fn source(&self, older: &Arc<OlderSegment>, from: u64) -> Result<SegmentRows, StorageError> {
        let db = self.layout.open(older)?;
        let table = RowTable::open(&db.begin_read()?)?;
        SegmentRows::new(&older.summary, db, &table, from)
    }
}
