//! The database writer: each commit is one transaction in the newest segment.

use crate::encoding::{self, EXTENTS, META, SKIPPED, SNAPSHOTS, Summary, name};
use crate::files::explain_io_error;
use crate::segment::contents::{IndexExtent, summarize_damaged};
use crate::segment::layout::{CurrentLayout, CurrentSegment, Layout, OlderSegment, layout};
use crate::segment::records::RecordWriter;
use crate::segment::worker::{Job, SegmentWorker};
use crate::segment::{Db, Segment, begin};
use crate::transaction::{Manifest, Meta, copy_member_state, put};
use crate::wal_position::WalPosition;
use crate::{Options, StorageError};
use redb::{ReadableDatabase, WriteTransaction};
use std::sync::Arc;
use synod_log::SystemState;
use synod_paxos::{Slot, Storage, Write, WriteCounter};

/// Divisor of the minimum segment size. If the part of an old segment that is not trimmed is no larger than
/// the result, it is copied into the next one, so that the old file can be removed.
const CARRY_DIVISOR: u64 = 16;
/// Size that redb writes to a new file at once, in bytes. Below it, the file's size says nothing about its
/// contents.
const EMPTY_FILE_BYTES: u64 = 1_500_000;
/// Divisor of the log's size that gives the size of a segment, and so the share of the log that may be
/// trimmed and not removed yet.
const SEGMENT_DIVISOR: u64 = 8;

/// The only writer of a data directory's database.
#[derive(Debug)]
pub(crate) struct RedbStorage {
    pub(crate) worker: SegmentWorker,
    pub(crate) current: Segment,
    pub(crate) layout: CurrentLayout,
    pub(crate) options: Options,
    /// The contents of the current segment, and the list of the older ones.
    pub(crate) manifest: Manifest,
    pub(crate) extents: Vec<IndexExtent>,
    /// Extents up to this slot are in `extents` or durable.
    pub(crate) known_through: Slot,
    /// Extents up to this slot are durable.
    pub(crate) indexed_through: Slot,
    /// Whether to start the next segment early, because most of the current one is trimmed.
    pub(crate) roll_early: bool,
    /// Whether a commit may start the next segment. Only the current one can be truncated.
    pub(crate) may_roll: bool,
    /// Size of the current segment, in bytes, at which the next one is requested again.
    pub(crate) request_at: u64,
    /// The WAL in front of the database, as the next commit records it.
    pub(crate) wal: Option<WalPosition>,
    /// The write counter of the last commit.
    pub(crate) written: WriteCounter,
}

impl RedbStorage {
    /// Adds extents to the next commit, after which all extents up to `known_through` are known.
    pub(crate) fn add_extents(
        &mut self,
        extents: impl IntoIterator<Item = IndexExtent>,
        known_through: Slot,
    ) {
        self.extents.extend(extents);
        self.known_through = known_through;
    }

    /// Every slot up to this one that added entries has a durable extent.
    pub(crate) fn indexed_through(&self) -> Slot {
        self.indexed_through
    }

    /// Whether commits should go through a WAL. A member without a log commits too rarely to need one.
    pub(crate) fn needs_wal(&self) -> bool {
        self.manifest.cluster.is_some()
    }

    /// Records that the next commit contains the WAL's records up to this one.
    pub(crate) fn set_wal_position(&mut self, sequence: u64) {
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

    /// Does the work of the background thread, if [`Options::background`] is off.
    pub(crate) fn run_background_work(&mut self) {
        self.worker.run_pending_jobs();
    }

    /// Size at which the current segment is rolled over, in bytes. It is a fraction of the log's size, so that
    /// little trimmed data remains.
    fn target_size(&self) -> u64 {
        let kept = self.manifest.older.iter().map(|summary| summary.bytes).sum::<u64>();
        (kept / SEGMENT_DIVISOR).clamp(self.options.min_segment_bytes, self.options.max_segment_bytes)
    }

    /// Approximate size of the current segment's contents, in bytes.
    fn size(&self) -> u64 {
        match self.current.file_state.bytes() {
            ..EMPTY_FILE_BYTES => self.manifest.summary.bytes,
            used => used,
        }
    }

    /// Returns the next segment, if it is due and ready.
    fn take_next(&mut self) -> Result<Option<Segment>, StorageError> {
        if self.current.file_state.is_damaged() {
            return self.worker.take_next_blocking(self.current.number + 1).map(Some);
        }
        if !self.may_roll || !self.roll_early && self.size() < self.target_size() {
            return Ok(None);
        }
        Ok(self.worker.take_next())
    }

    /// Requests the next segment before it is due.
    fn request_next(&mut self) {
        let size = self.size();
        let wanted = self.roll_early || size >= self.target_size() / 2;
        if wanted && size >= self.request_at && !self.worker.is_next_requested() {
            // If there was no space for it, do not ask again with every commit.
            self.request_at = size + self.options.min_segment_bytes / 16;
            self.worker.submit(Job::Prepare(self.current.number + 1));
        }
    }

    /// Whether the part of the current segment that is not trimmed is small enough to be copied.
    fn is_mostly_trimmed(&self) -> Result<bool, StorageError> {
        let (summary, trim) = (&self.manifest.summary, self.manifest.trim_through.0);
        if summary.slots.first > trim {
            return Ok(false);
        }
        let transaction = self.current.database.begin_read()?;
        let max = self.options.min_segment_bytes / CARRY_DIVISOR;
        Ok(self.manifest.bytes_to_carry(summary.number, &transaction, max)?.is_some())
    }

    /// Starts the next segment with everything that the current one has about the member. It copies the records
    /// only if they are few. Afterwards `manifest` describes the new segment.
    fn roll_over(
        &self,
        transaction: &WriteTransaction,
        manifest: &mut Manifest,
        number: u64,
    ) -> Result<(), StorageError> {
        let damaged = self.current.file_state.is_damaged();
        let carry = !damaged && self.is_mostly_trimmed()?;
        let before = self.current.database.begin_read()?;
        let left = Summary { bytes: self.size(), ..manifest.summary };
        manifest.summary = Summary { number, ..Summary::default() };
        copy_member_state(&before, transaction)?;
        if damaged {
            // The damaged segment's records are read from where they are, and lost ones are healed from peers.
            let mut kept = summarize_damaged(left.number, &before, &manifest.older)?;
            if left.slots.last != 0 {
                // The slots that this process wrote are known exactly.
                kept.add_record(left.slots.first);
                kept.add_record(left.slots.last);
            }
            manifest.older.push(Summary { bytes: left.bytes, ..kept });
            return Ok(());
        }
        if !carry {
            manifest.older.push(left);
            return Ok(());
        }
        manifest.carry(left.number, &before, transaction)
    }

    /// The numbers of all segments, oldest first.
    pub(crate) fn segment_numbers(&self) -> Vec<u64> {
        self.manifest.older.iter().map(|older| older.number).chain([self.current.number]).collect()
    }

    /// Whether all segments are intact, and have at most `max` bytes that are not trimmed.
    fn can_carry_all(&self, mut max: u64) -> Result<bool, StorageError> {
        let layout = layout(&self.layout);
        for number in self.segment_numbers() {
            let db = layout.find(number)?;
            match self.manifest.bytes_to_carry(number, &db.begin_read()?, max)? {
                Some(bytes) if !db.is_damaged() => max -= bytes,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Replaces all segments by a new one that has nothing trimmed, not even in free pages. Does nothing if that would
    /// copy more than `max` bytes, if a segment cannot be read, or if there is no space.
    pub(crate) fn replace_segments(&mut self, max: u64) -> Result<(), StorageError> {
        self.worker.check()?;
        if !self.can_carry_all(max).unwrap_or(false) {
            return Ok(());
        }
        let next = match self.worker.take_next_blocking(self.current.number + 1) {
            Err(StorageError::Full { .. }) => return Ok(()),
            next => next?,
        };
        let summary = Summary { number: next.number, ..Summary::default() };
        let mut manifest = Manifest { summary, older: Vec::new(), ..self.manifest.clone() };
        let transaction = begin(&next.database)?;
        copy_member_state(&self.current.database.begin_read()?, &transaction)?;
        for number in self.segment_numbers() {
            let db = layout(&self.layout).find(number)?;
            manifest.carry(number, &db.begin_read()?, &transaction)?;
            if db.is_damaged() {
                return Err(StorageError::damaged("a segment", "a block could not be read for a copy"));
            }
        }
        manifest.list(&mut transaction.open_table(META)?, self.worker.closed_through(self.current.number))?;
        transaction.commit()?;
        self.publish(manifest, Some(next));
        Ok(())
    }

    /// Removes the records, extents and snapshots after `state`, and closes the database. Only for a draft: a member must
    /// never forget a vote.
    pub(crate) fn truncate(mut self, state: &SystemState) -> Result<(), StorageError> {
        let next = state.applied().next().0;
        if self.manifest.older.iter().any(|older| older.slots.last >= next) {
            return Err(StorageError::damaged("the draft", "a closed segment has records after its state"));
        }
        let transaction = begin(&self.current.database)?;
        RecordWriter::open(&transaction)?.truncate(next)?;
        transaction.open_table(SKIPPED)?.retain_in(next.., |_, _| false)?;
        transaction.open_table(SNAPSHOTS)?.retain_in(next.., |_, _| false)?;
        transaction.open_table(EXTENTS)?.retain_in(state.last_index().next().0.., |_, _| false)?;
        self.manifest.snapshots.retain(|slot, _| *slot < next);
        let closed = self.worker.closed_through(self.current.number);
        self.manifest.list(&mut transaction.open_table(META)?, closed)?;
        Ok(transaction.commit()?)
    }

    fn note_wal(&self, meta: &mut Meta<'_>) -> Result<(), StorageError> {
        if let Some(WalPosition { key, moved }) = self.wal {
            return put(meta, name::WAL, &encoding::pair(key, moved));
        }
        meta.remove(name::WAL)?;
        Ok(())
    }

    /// Makes a durable transaction visible to readers, and hands replaced segments to the worker.
    fn publish(&mut self, manifest: Manifest, next: Option<Segment>) {
        let same = next.is_none() && manifest.older.len() == self.manifest.older.len();
        self.manifest = manifest;
        if self.manifest.cluster.is_some() {
            next.as_ref().unwrap_or(&self.current).file_state.store_checksums_on_close();
        }
        if same {
            return;
        }
        let rolled = next.is_some();
        let before = layout(&self.layout);
        let mut after = Layout::clone(&before);
        if let Some(next) = next {
            let summary = match self.manifest.older.last() {
                Some(last) if last.number == self.current.number => *last,
                // Its records were copied, so the segment is not needed.
                _ => Summary { number: self.current.number, ..Summary::default() },
            };
            let db = Db::Writable(self.current.database.clone(), self.current.file_state.clone());
            after.older.push(Arc::new(OlderSegment::new(before.files.clone(), summary, Some(db))));
            let db = Db::Writable(next.database.clone(), next.file_state.clone());
            after.current = CurrentSegment { number: next.number, db };
            self.current = next;
            (self.roll_early, self.request_at) = (false, 0);
        }
        let kept =
            |older: &OlderSegment| self.manifest.older.iter().any(|s| s.number == older.summary.number);
        let (kept, gone): (Vec<_>, Vec<_>) = after.older.into_iter().partition(|older| kept(older));
        let left =
            kept.last().filter(|older| older.summary.number + 1 == after.current.number && rolled).cloned();
        after.older = kept;
        *self.layout.write() = Arc::new(after);
        drop(before);
        if let Some(left) = left {
            self.worker.submit(Job::Close(left));
        }
        gone.into_iter().for_each(|older| self.worker.submit(Job::Remove(older)));
    }
}

impl Storage for RedbStorage {
    type Error = StorageError;

    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), StorageError> {
        self.worker.check()?;
        let was_damaged = self.current.file_state.is_damaged();
        let next = self.take_next()?;
        let transaction = begin(&next.as_ref().unwrap_or(&self.current).database)?;
        let mut manifest = self.manifest.clone();
        if let Some(next) = &next {
            self.roll_over(&transaction, &mut manifest, next.number)?;
        }
        manifest.write(&transaction, written, writes)?;
        manifest.write_extents(&transaction, &std::mem::take(&mut self.extents))?;
        self.note_wal(&mut transaction.open_table(META)?)?;
        let trims = manifest.trim_through != self.manifest.trim_through;
        if trims {
            let trim_through = encoding::number(manifest.trim_through.0);
            put(&mut transaction.open_table(META)?, name::TRIM_THROUGH, &trim_through)?;
        }
        if trims {
            manifest.drop_trimmed();
        }
        let lists = next.is_some()
            || manifest.older.len() != self.manifest.older.len()
            || manifest.snapshots != self.manifest.snapshots;
        if lists {
            let closed = self.worker.closed_through(self.current.number);
            manifest.list(&mut transaction.open_table(META)?, closed)?;
        }
        if !was_damaged && self.current.file_state.is_damaged() {
            // What was read for this transaction may have had holes, and so may have what it would write. The next start
            // continues in another segment.
            transaction.abort()?;
            return Err(StorageError::damaged("the newest segment", "a block could not be read for a write"));
        }
        next.as_ref().unwrap_or(&self.current).file_state.set_lowest_slot(manifest.summary.slots.first);
        transaction.commit().map_err(|error| match StorageError::from(error) {
            StorageError::Database(redb::Error::Io(error)) => {
                explain_io_error(layout(&self.layout).files.path(), error)
            }
            other => other,
        })?;
        self.publish(manifest, next);
        (self.indexed_through, self.written) = (self.known_through, written);
        let damaged = self.current.file_state.is_damaged();
        if trims && !damaged && self.size() > self.options.min_segment_bytes / 2 {
            self.roll_early = self.is_mostly_trimmed()?;
        }
        self.request_next();
        Ok(())
    }
}
