//! The database writer: each commit is one transaction in the newest segment.

use crate::encoding::{self, Format, MARKS, META, ROWS, SKIPPED, SNAPSHOTS, Summary, name};
use crate::files::explain_io;
use crate::segment::contents::{Mark, left_of};
use crate::segment::layout::{Current, Layout, Older, layout};
use crate::segment::worker::{Job, Keeper};
use crate::segment::{Db, Segment, begin};
use crate::transaction::{Draft, Meta, carry_member, put};
use crate::wal_position::{WalLayout, WalPosition};
use crate::{Options, StorageError};
use redb::{ReadableDatabase, ReadableTable, WriteTransaction};
use std::sync::{Arc, PoisonError};
use synod_paxos::{Slot, Storage, Write, WriteCounter};

/// Divisor of the minimum segment size. If the part of an old segment that is not trimmed is no larger than
/// the result, it is copied into the next one, so that the old file can be removed.
const CARRY_PARTS: u64 = 16;
/// Size that redb writes to a new file at once, in bytes. Below it, the file's size says nothing about its
/// contents.
const EMPTY_FILE: u64 = 1_500_000;
/// Divisor of the log's size that gives the size of a segment, and so the share of the log that may be
/// trimmed and not removed yet.
const PARTS: u64 = 8;

/// The only writer of a data directory's database.
#[derive(Debug)]
pub(crate) struct RedbStorage {
    pub(crate) keeper: Keeper,
    pub(crate) current: Segment,
    pub(crate) layout: Current,
    pub(crate) options: Options,
    /// The contents of the current segment, and the list of the older ones.
    pub(crate) draft: Draft,
    pub(crate) marks: Vec<Mark>,
    /// Marks up to this slot are in `marks` or durable.
    pub(crate) noted: Slot,
    /// Marks up to this slot are durable.
    pub(crate) marked: Slot,
    /// Whether to start the next segment early, because most of the current one is trimmed.
    pub(crate) leave: bool,
    /// Size of the current segment, in bytes, at which the next one is requested again.
    pub(crate) ask_at: u64,
    /// The log's format level, as far as the storage knows it.
    pub(crate) level: u32,
    /// The WAL in front of the database, as the next commit records it.
    pub(crate) wal: Option<WalPosition>,
    /// The write counter of the last commit.
    pub(crate) written: WriteCounter,
}

impl RedbStorage {
    /// Adds marks to the next commit, after which all marks up to `noted` are known.
    pub(crate) fn add_marks(&mut self, marks: impl IntoIterator<Item = Mark>, noted: Slot) {
        self.marks.extend(marks);
        self.noted = noted;
    }

    /// Every slot up to this one that added entries has a durable mark.
    pub(crate) fn marked(&self) -> Slot {
        self.marked
    }

    /// Sets the log's format level, which determines the format of new segments.
    pub(crate) fn note_level(&mut self, level: u32) {
        self.level = self.level.max(level);
    }

    /// Whether the log's format has a WAL.
    pub(crate) fn has_wal(&self) -> bool {
        self.draft.format >= Format::Fourth
    }

    /// The layout of a WAL that begins now.
    pub(crate) fn wal_layout(&self) -> WalLayout {
        if self.draft.format >= Format::Fifth { WalLayout::Sectors } else { WalLayout::Plain }
    }

    /// Records that the next commit contains the WAL's records up to this one.
    pub(crate) fn moved_through(&mut self, sequence: u64) {
        if let Some(position) = &mut self.wal {
            position.moved = sequence;
        }
    }

    /// Records durably that the WAL may have records that the database lacks; `None` if it
    /// has none.
    pub(crate) fn begin_wal(&mut self, position: Option<WalPosition>) -> Result<(), StorageError> {
        let before = std::mem::replace(&mut self.wal, position);
        if before != self.wal {
            self.commit(self.written, &mut std::iter::empty())?;
        }
        Ok(())
    }

    /// Whether to start the next segment early: little of the current one is needed, or its format is not the
    /// log's.
    fn leaves(&self) -> bool {
        self.leave || self.draft.format < Format::at_level(self.level)
    }

    /// Does the work of the background thread, if [`Options::background`] is off.
    pub(crate) fn keep_house(&mut self) {
        self.keeper.work();
    }

    /// Size at which the current segment is succeeded, in bytes. It is a fraction of the log's size, so that
    /// little trimmed data remains.
    fn room(&self) -> u64 {
        let kept = self.draft.older.iter().map(|summary| summary.bytes).sum::<u64>();
        (kept / PARTS).clamp(self.options.least_bytes, self.options.most_bytes)
    }

    /// Approximate size of the current segment's contents, in bytes.
    fn size(&self) -> u64 {
        match self.current.watch.bytes() {
            ..EMPTY_FILE => self.draft.summary.bytes,
            used => used,
        }
    }

    /// Returns the next segment, if it is due and ready.
    fn take_next(&mut self) -> Result<Option<Segment>, StorageError> {
        if self.current.watch.is_damaged() {
            return self.keeper.next_now(self.current.number + 1).map(Some);
        }
        if !self.leaves() && self.size() < self.room() {
            return Ok(None);
        }
        Ok(self.keeper.take_next())
    }

    /// Requests the next segment before it is due.
    fn ask(&mut self) {
        let size = self.size();
        let wanted = self.leaves() || size >= self.room() / 2;
        if wanted && size >= self.ask_at && !self.keeper.is_asked() {
            // If there was no space for it, do not ask again with every commit.
            self.ask_at = size + self.options.least_bytes / 16;
            self.keeper.post(Job::Prepare(self.current.number + 1));
        }
    }

    /// Whether the part of the current segment that is not trimmed is small enough to be copied.
    fn is_little_left(&self) -> Result<bool, StorageError> {
        let (summary, trim) = (&self.draft.summary, self.draft.trim_through.0);
        if summary.slots.0 > trim {
            return Ok(false);
        }
        let transaction = self.current.database.begin_read()?;
        let (mut left, most) = (0, self.options.least_bytes / CARRY_PARTS);
        for row in transaction.open_table(ROWS)?.range(trim + 1..)? {
            left += row?.1.value().len() as u64 + 64;
            if left > most {
                return Ok(false);
            }
        }
        let snapshots = transaction.open_table(SNAPSHOTS)?;
        for (slot, _) in self.draft.snapshots.iter().filter(|(_, number)| **number == summary.number) {
            left += snapshots.get(slot)?.map_or(0, |state| state.value().len() as u64);
        }
        Ok(left <= most)
    }

    /// Starts the next segment with everything that the current one has about the member. It copies the rows
    /// only if they are few. Afterwards `draft` describes the new segment.
    fn bear(
        &self,
        transaction: &WriteTransaction,
        draft: &mut Draft,
        number: u64,
    ) -> Result<(), StorageError> {
        let damaged = self.current.watch.is_damaged();
        let carry = !damaged && self.is_little_left()?;
        let before = self.current.database.begin_read()?;
        let left = Summary { bytes: self.size(), ..draft.summary };
        draft.summary = Summary { number, ..Summary::default() };
        let format = draft.format;
        carry_member(&before, transaction, draft, self.level)?;
        if damaged {
            // The damaged segment's rows are read from where they are, and lost ones are healed from peers.
            let mut kept = left_of(left.number, &before, &draft.older)?;
            if left.slots != (0, 0) {
                // The slots that this process wrote are known exactly.
                kept.add_row(left.slots.0);
                kept.add_row(left.slots.1);
            }
            draft.older.push(Summary { bytes: left.bytes, ..kept });
            return Ok(());
        }
        if !carry {
            draft.older.push(left);
            return Ok(());
        }
        let trim = draft.trim_through.0;
        let mut rows = transaction.open_table(ROWS)?;
        for row in before.open_table(ROWS)?.range(trim + 1..)? {
            let (slot, stored) = row?;
            let (slot, stored) = (slot.value(), stored.value());
            rows.insert(slot, encoding::convert_row(format, draft.format, slot, stored).as_slice())?;
            draft.summary.add_row(slot);
        }
        let (mut marks, mut skipped) = (transaction.open_table(MARKS)?, transaction.open_table(SKIPPED)?);
        for mark in before.open_table(MARKS)?.iter()?.rev() {
            let (first, place) = mark?;
            if place.value().0 <= trim {
                break;
            }
            marks.insert(first.value(), place.value())?;
            draft.summary.add_mark(first.value(), place.value().0);
        }
        for row in before.open_table(SKIPPED)?.range(trim + 1..)? {
            let (slot, places) = row?;
            skipped.insert(slot.value(), places.value())?;
        }
        let (mut snapshots, stored) = (transaction.open_table(SNAPSHOTS)?, before.open_table(SNAPSHOTS)?);
        for (slot, segment) in draft.snapshots.iter_mut().filter(|(_, segment)| **segment == left.number) {
            if let Some(state) = stored.get(slot)? {
                snapshots.insert(slot, state.value())?;
                *segment = number;
            }
        }
        Ok(())
    }

    fn note_wal(&self, meta: &mut Meta<'_>) -> Result<(), StorageError> {
        if let Some(WalPosition { key, moved, layout }) = self.wal {
            return put(meta, layout.meta_name(), &encoding::pair(key, moved));
        }
        meta.remove(name::PLAIN_WAL)?;
        meta.remove(name::WAL)?;
        Ok(())
    }

    /// Makes a durable transaction visible to readers, and hands replaced segments to the keeper.
    fn adopt(&mut self, draft: Draft, next: Option<Segment>) {
        let same = next.is_none() && draft.older.len() == self.draft.older.len();
        self.draft = draft;
        if self.draft.format >= Format::Third {
            next.as_ref().unwrap_or(&self.current).watch.keep();
        }
        if same {
            return;
        }
        let rolled = next.is_some();
        let before = layout(&self.layout);
        let mut after = Layout::clone(&before);
        if let Some(next) = next {
            let summary = match self.draft.older.last() {
                Some(last) if last.number == self.current.number => *last,
                // Its rows were copied, so the segment is not needed.
                _ => Summary { number: self.current.number, ..Summary::default() },
            };
            let db = Db::Written(self.current.database.clone(), self.current.watch.clone());
            after.older.push(Arc::new(Older::new(before.files.clone(), summary, Some(db))));
            after.current = (next.number, Db::Written(next.database.clone(), next.watch.clone()));
            self.current = next;
            (self.leave, self.ask_at) = (false, 0);
        }
        let kept = |older: &Older| self.draft.older.iter().any(|s| s.number == older.summary.number);
        let (kept, gone): (Vec<_>, Vec<_>) = after.older.into_iter().partition(|older| kept(older));
        let left = kept.last().filter(|older| older.summary.number + 1 == after.current.0 && rolled).cloned();
        after.older = kept;
        *self.layout.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(after);
        drop(before);
        if let Some(left) = left {
            self.keeper.post(Job::Settle(left));
        }
        gone.into_iter().for_each(|older| self.keeper.post(Job::Remove(older)));
    }
}

impl Storage for RedbStorage {
    type Error = StorageError;

    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), StorageError> {
        self.keeper.check()?;
        let was_damaged = self.current.watch.is_damaged();
        let next = self.take_next()?;
        let transaction = begin(&next.as_ref().unwrap_or(&self.current).database)?;
        let mut draft = self.draft.clone();
        if let Some(next) = &next {
            self.bear(&transaction, &mut draft, next.number)?;
        }
        draft.raise(&mut transaction.open_table(META)?, self.level)?;
        draft.write(&transaction, written, writes)?;
        draft.mark(&transaction, &std::mem::take(&mut self.marks))?;
        self.note_wal(&mut transaction.open_table(META)?)?;
        let trims = draft.trim_through != self.draft.trim_through;
        if trims {
            let trim_through = encoding::number(draft.trim_through.0);
            put(&mut transaction.open_table(META)?, name::TRIM_THROUGH, &trim_through)?;
        }
        if trims {
            draft.drop_trimmed();
        }
        let lists = next.is_some()
            || draft.older.len() != self.draft.older.len()
            || draft.snapshots != self.draft.snapshots;
        if lists {
            let closed = self.keeper.closed_through(self.current.number);
            draft.list(&mut transaction.open_table(META)?, closed)?;
        }
        if !was_damaged && self.current.watch.is_damaged() {
            // What was read for this transaction may have had holes, and so may have what it would write. The next start goes
            // on in another segment.
            transaction.abort()?;
            return Err(StorageError::damaged("the newest segment", "a block could not be read for a write"));
        }
        transaction.commit().map_err(|error| match StorageError::from(error) {
            StorageError::Database(redb::Error::Io(error)) => {
                explain_io(layout(&self.layout).files.place(), error)
            }
            other => other,
        })?;
        self.adopt(draft, next);
        (self.marked, self.written) = (self.noted, written);
        let damaged = self.current.watch.is_damaged();
        if trims && !damaged && self.size() > self.options.least_bytes / 2 {
            self.leave = self.is_little_left()?;
        }
        self.ask();
        Ok(())
    }
}
