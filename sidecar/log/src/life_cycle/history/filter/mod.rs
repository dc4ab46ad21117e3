//! Decides what remains of each entry in a seal or a rewrite, like the compaction filter of an LSM tree.
//!
//! 1. The purge applies deletions to the entry. No rule and no job prevents that.
//! 2. Retention decides whether the entry has expired.
//! 3. An expired entry stays if something still holds it: see [`Hold`].
//! 4. A removed entry leaves a stub without payload and tags, for as long as its idempotency key or its withdrawal of jobs matters.
//!
//! The filter also records why entries stay, in the file's [`Expiry`], from which the next rewrite is scheduled.

mod gaps;

use super::garbage;
use super::garbage::{GarbageEstimate, SizeHistogram};
use super::manifest::{Content, Expiry, HistoryFile, Layout, Manifest};
use super::storage::Storage;
use super::streams::Streams;
use super::task::{Outcome, Task};
use crate::life_cycle::deletion::Tombstones;
use crate::life_cycle::retention::{Decision, Gap, Liveness};
use crate::model::arithmetic::log_time_after;
use crate::model::due;
use crate::model::entry::{Entry, LogEntry, SystemEntryKind};
use crate::model::range::Range;
use crate::model::terms::TermHasher;
use crate::types::retention::Lifetime;
use crate::types::{Index, Time};
use core::time::Duration;

/// The shortest and the longest time after which a file is examined again for a timer or a withdrawal that a queue has yet to pass.
const MIN_TIMER_RECHECK: Duration = Duration::from_secs(60);
const MAX_TIMER_RECHECK: Duration = Duration::from_secs(3_600);

/// Why an expired entry stays.
enum Hold {
    /// A consumer or a checkpoint has not passed it.
    Reader,
    /// It is a timer that is not due yet, or that a queue has not finished.
    Timer { jiffy: u64 },
    /// It is an unfinished job of the queue with this id.
    Job { queue: u64 },
}

/// Decides on a task's entries, which it must get in ascending order.
pub(crate) struct Filter<'a> {
    task: &'a Task,
    tombstones: &'a Tombstones,
    hasher: TermHasher,
    streams: Streams,
    /// `streams` knows the entries up to this index.
    sealed_through: Index,
    outcome: Outcome,
    expiry: Expiry,
    /// The log time at which the last of the entries with a deadline expires.
    last_expiry: Duration,
    /// The entries that later ones may make obsolete, and how long the file may stay unread for them.
    replaceable: SizeHistogram,
    max_wait: Duration,
    /// The wall-clock time of the current entry.
    entry_time: Time,
    /// The number and the size of the remaining entries.
    entries: u64,
    entry_bytes: u64,
}

impl<'a> Filter<'a> {
    pub(crate) fn new<S: Storage>(
        task: &'a Task,
        manifest: &Manifest,
        tombstones: &'a Tombstones,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Filter<'a>, S::Error> {
        let Liveness { rules, now, .. } = &task.liveness;
        let streams = Streams::load(storage, manifest, task)?;
        let known_through = manifest.boundary_through(task.hidden.settled);
        // A purge may take the tag that kept an entry forever. Its other stream may have ended long ago, so the file must be examined
        // again even if no further entry is sealed.
        let may_miss_ends = streams.has_skipped_input && task.purge > task.range.after;
        Ok(Filter {
            task,
            tombstones,
            hasher,
            streams,
            sealed_through: if may_miss_ends { task.range.after.min(known_through) } else { known_through },
            outcome: Outcome::default(),
            expiry: Expiry { rules_version: Some(rules.version), examined_at: *now, ..Expiry::default() },
            last_expiry: Duration::ZERO,
            replaceable: SizeHistogram::default(),
            max_wait: garbage::MAX_WAIT,
            entry_time: Time(0),
            entries: 0,
            entry_bytes: 0,
        })
    }

    /// Whether later entries of its streams may have made enough of the file obsolete to read it.
    pub(crate) fn may_free_enough(&self, file: &HistoryFile) -> bool {
        let has_candidates = file.expiry.streams_through.is_some() && !self.streams.is_empty();
        has_candidates && self.streams.newly_obsolete >= file.expiry.estimate.threshold
    }

    /// The highest index that was removed or changed so far.
    pub(crate) fn last_changed(&self) -> Index {
        self.outcome.last_changed
    }

    /// Returns what remains of the next entry.
    pub(crate) fn apply(
        &mut self,
        index: Index,
        LogEntry { time, mut entry }: LogEntry,
    ) -> Option<(Index, LogEntry)> {
        self.entry_time = time.unwrap_or_default();
        self.streams.advance(&entry);
        if entry.system_kind() == Some(SystemEntryKind::KeyOnly) {
            // An earlier task has removed the entry. Readers do not see its stub, so dropping that is no change for them.
            entry = self.stub_of(index, &entry)?;
        } else {
            let stays = self.apply_deletions(index, &mut entry) && self.apply_retention(index, &entry);
            if !stays {
                self.note_removed(index);
                entry = self.stub_of(index, &entry)?;
            }
        }
        self.expire_redacted_key(index, &mut entry);
        self.note_written(index, &entry);
        Some((index, LogEntry { time, entry }))
    }

    /// Takes the tags of deleted streams from the entry, and redacts it after an erasure. Returns whether any of it remains.
    fn apply_deletions(&mut self, index: Index, entry: &mut Entry) -> bool {
        if index > self.task.purge {
            return true;
        }
        let Some(mut visible) = self.tombstones.view_at(index, entry.clone(), self.task.purge) else {
            self.note_purged(index, entry, None);
            return false;
        };
        if visible.system_kind() == Some(SystemEntryKind::Redacted) {
            // A retry of the append must not bring the erased payload back.
            visible.keep_hashed_key(entry, self.hasher);
        }
        if visible.encoded_fields() != entry.encoded_fields() {
            self.outcome.last_changed = index;
            self.note_purged(index, entry, Some(&visible));
        }
        *entry = visible;
        true
    }

    /// Returns whether the tombstone of a deletion stays.
    fn retain_tombstone(&mut self, index: Index, tombstone: &Entry) -> bool {
        // A purge goes from the oldest entry to the newest. Until it is here, the entries that this hides would come back.
        let hides_entries = index > self.task.purge.max(self.task.hidden.swept_through);
        inject!(TombstoneExpires, hides_entries = false);
        if hides_entries {
            return true;
        }
        let liveness = &self.task.liveness;
        if index <= self.task.reader_hold {
            self.outcome.removed.last_released = index;
        } else if let Some(Decision::KeptUntil { expiry, .. }) =
            liveness.keep_for(index, liveness.rules.policy.purge_within)
        {
            // A consumer has yet to learn of the deletion. The tombstone names the stream, so it cannot wait forever.
            self.note_kept(index, Decision::KeptUntil { expiry, age: Duration::ZERO });
            self.note_held(index, Hold::Reader);
            return true;
        }
        inject!(DroppedTombstoneUnreported, return false);
        self.note_gap(tombstone, Gap { tombstone: index, ..Gap::default() });
        false
    }

    /// Returns whether the entry stays, because it has not expired or is held, and records why.
    fn apply_retention(&mut self, index: Index, entry: &Entry) -> bool {
        if entry.system_kind().is_some_and(SystemEntryKind::is_deletion) {
            return self.retain_tombstone(index, entry);
        }
        let decision = self.decide(index, entry);
        if !decision.is_expired() {
            self.note_kept(index, decision);
            self.outcome.removed.has_kept_by_rule |=
                decision != Decision::KeptByDefault && !entry.is_system();
            if matches!(decision, Decision::KeptByStream | Decision::KeptAsHead) {
                self.note_replaceable(index, entry, decision);
            }
            return true;
        }
        if let Some(hold) = self.find_hold(index, entry) {
            self.note_held(index, hold);
            return true;
        }
        // A queue that still needs the entry has exceeded its grant's hold limit. It must learn that it has lost a job.
        for queue in &self.task.queues {
            if queue.needs(index, entry, self.hasher) {
                self.outcome.overrun.insert(queue.id, index);
            }
        }
        self.outcome.removed.last_released = index;
        self.note_expired(index, entry, decision);
        inject!(CompactionUnreported, return false);
        if decision == Decision::ExpiredByDefault {
            self.outcome.last_expired_by_default = index;
        }
        false
    }

    fn decide(&self, index: Index, entry: &Entry) -> Decision {
        let (liveness, floors) = (&self.task.liveness, &self.task.hidden.floors);
        match entry.system_kind() {
            Some(SystemEntryKind::Idle) => {
                self.decide_expiry_marker(index, entry.tags().next().unwrap_or_default())
            }
            Some(SystemEntryKind::Redaction) => self.decide_redaction_marker(index, entry),
            _ => liveness.decide(floors, index, entry, &|tag| self.streams.tail(floors, tag, index)),
        }
    }

    /// A copy may outlive the redacted entries, so their marker stays with its stream. The purge of that stream takes it.
    fn decide_redaction_marker(&self, index: Index, entry: &Entry) -> Decision {
        let (liveness, floors) = (&self.task.liveness, &self.task.hidden.floors);
        let tag = entry.redacted_stream().unwrap_or_default();
        // The marker names its stream, so it must go at some time if the stream can expire.
        let age = match floors.stream_rule(tag) {
            Some(Lifetime::MaxAge(age) | Lifetime::MaxIdle(age)) => age,
            _ if floors.is_truncated(tag) => Duration::ZERO,
            _ => return Decision::Kept,
        };
        let lifetime = liveness.rules.policy.purge_within.max(self.task.deduplication_window).max(age);
        if let Some(kept) = liveness.keep_for(index, lifetime) {
            return kept;
        }
        // The stored entries show their redaction only after the purge. Until then, the marker is the evidence.
        if entry.redacted_by() > self.task.purge.max(self.task.hidden.swept_through) {
            return Decision::KeptUntil {
                expiry: log_time_after(liveness.now, lifetime / 8),
                age: Duration::ZERO,
            };
        }
        Decision::ExpiredWithStream
    }

    fn decide_expiry_marker(&self, index: Index, tag: &str) -> Decision {
        // A reader may be as far behind for a marker as for the stream's entries.
        let lifetime = match self.task.hidden.floors.stream_rule(tag) {
            Some(Lifetime::MaxAge(age) | Lifetime::MaxIdle(age)) => age,
            _ => self.task.liveness.rules.shortest_age().unwrap_or_default(),
        };
        if let Some(kept) = self.task.liveness.keep_for(index, lifetime.max(self.task.deduplication_window)) {
            return kept;
        }
        // The marker separates a stream from what remains of its predecessor with the same tag, so it stays as long as that does.
        if self.streams.may_have_earlier(tag) { Decision::KeptByStream } else { Decision::ExpiredWithStream }
    }

    /// Records an entry that stays until its stream changes. A stream that may end soon shortens the file's deadline, with an
    /// exponential backoff by the entry's age.
    fn note_replaceable(&mut self, index: Index, entry: &Entry, decision: Decision) {
        self.replaceable.add(entry.size());
        let liveness = &self.task.liveness;
        let max_idle = entry.tags().find_map(|tag| match self.task.hidden.floors.stream_rule(tag) {
            Some(Lifetime::MaxIdle(idle)) => Some(idle),
            _ => None,
        });
        if max_idle.is_some() || decision == Decision::KeptAsHead {
            let age = liveness.now.saturating_sub(liveness.timeline.time_of(index).unwrap_or(liveness.now));
            let wait = (2 * max_idle.unwrap_or_default()).max(4 * age).max(MIN_TIMER_RECHECK);
            self.max_wait = self.max_wait.min(wait);
        }
    }

    /// What still needs an expired entry, if anything does.
    fn find_hold(&self, index: Index, entry: &Entry) -> Option<Hold> {
        if index > self.task.reader_hold {
            return Some(Hold::Reader);
        }
        let jiffy = entry.due_jiffy();
        let is_timer = jiffy > 0;
        if is_timer && self.is_waiting_timer(index, entry) {
            return Some(Hold::Timer { jiffy });
        }
        for queue in &self.task.queues {
            if !queue.needs(index, entry, self.hasher) {
                continue;
            }
            let is_within_hold_limit = index > queue.overdue_through;
            // A timer that was appended a year ago may have been due for only a minute.
            if is_timer && (is_within_hold_limit || jiffy >= queue.first_held_jiffy) {
                return Some(Hold::Timer { jiffy });
            }
            if is_within_hold_limit {
                return Some(Hold::Job { queue: queue.id });
            }
        }
        None
    }

    /// A timer that is not due is kept even if no queue matches it, because its queue may not exist yet. The exception is a timer
    /// whose grant an administrator has released since.
    fn is_waiting_timer(&self, index: Index, timer: &Entry) -> bool {
        inject!(TimerExpires, return false);
        let Some(clock) = self.task.due_clock else { return false };
        if timer.due_jiffy() < due::jiffy_after(clock) {
            return false;
        }
        let Some(grant) = &timer.grant else { return true };
        self.task.released_timers.get(grant.as_str()).is_none_or(|released_through| index > *released_through)
    }

    /// What must outlive a removed entry; `None` if nothing must.
    fn stub_of(&mut self, index: Index, entry: &Entry) -> Option<Entry> {
        let stub = self.retain_key(index, entry);
        self.retain_withdrawal(index, entry, stub)
    }

    /// A key record has the digest of the payload, by which a retry would confirm a guess of it. So a redacted entry keeps
    /// that record no longer than a removed one does.
    fn expire_redacted_key(&mut self, index: Index, entry: &mut Entry) {
        let has_digest =
            entry.system_kind() == Some(SystemEntryKind::Redacted) && entry.key_record().is_some();
        if !has_digest {
            return;
        }
        if index > self.task.reader_hold {
            // The commit would reject a change ahead of a reader.
            self.note_held(index, Hold::Reader);
        } else if self.retain_key(index, entry).is_none() {
            *entry = entry.without_key();
            self.outcome.last_changed = index;
        }
    }

    /// Returns a stub with the entry's idempotency key, while a retry may need it.
    fn retain_key(&mut self, index: Index, entry: &Entry) -> Option<Entry> {
        entry.key_record()?;
        let kept = self.task.liveness.keep_for(index, self.task.deduplication_window);
        inject!(KeyRemovedWithEntry, kept = None);
        let Some(decision) = kept else {
            self.outcome.dropped_key = index;
            return None;
        };
        self.note_kept(index, decision);
        entry.key_only(self.hasher)
    }

    /// Adds the entry's list of withdrawn jobs to its stub, until the queue has passed them all. Otherwise a timer for next year
    /// would run, although it was cancelled today by an entry that expires next week.
    fn retain_withdrawal(&mut self, index: Index, entry: &Entry, stub: Option<Entry>) -> Option<Entry> {
        inject!(WithdrawalExpires, return stub);
        let Some((id, jobs)) = entry.withdrawn() else { return stub };
        let Some(queue) = self.task.queues.iter().find(|queue| queue.id == id) else { return stub };
        let ahead_of_queue = jobs.iter().filter(|job| !queue.min_cursor.has_passed(**job));
        let Some(last) = ahead_of_queue.max() else { return stub };
        self.recheck_after_jiffy(index, last.jiffy);
        let mut stub = stub.unwrap_or_default().with_system_kind(SystemEntryKind::KeyOnly);
        stub.set_withdrawn(id, &jobs);
        Some(stub)
    }

    /// Has the file examined again soon after the jiffy. If the jiffy has passed, the file waits for as long again, which is an
    /// exponential backoff.
    fn recheck_after_jiffy(&mut self, index: Index, jiffy: u64) {
        let due_time = due::jiffy_time(jiffy);
        // The due clock stands still while no timer is due, so it may be decades behind. Counted from the entry's own time, the
        // wait is no longer than the timer's delay.
        let clock = self.task.due_clock.unwrap_or(Time::LATEST).max(self.entry_time);
        let distance = Duration::from_micros(due_time.0.abs_diff(clock.0)) + MIN_TIMER_RECHECK;
        let wait = if due_time > clock { distance } else { distance.min(MAX_TIMER_RECHECK) };
        let expiry = log_time_after(self.task.liveness.now, wait);
        self.note_kept(index, Decision::KeptUntil { expiry, age: 2 * MAX_TIMER_RECHECK });
    }

    fn note_kept(&mut self, index: Index, decision: Decision) {
        match decision {
            Decision::KeptByDefault => Range::extend(&mut self.expiry.kept_by_default, index),
            Decision::KeptByStream => self.expiry.streams_through = Some(self.sealed_through),
            Decision::KeptWithoutRule => _ = self.expiry.first_without_rule.get_or_insert(index),
            Decision::KeptAsHead => {
                if index > self.task.liveness.default_cutoff {
                    self.note_kept(index, Decision::KeptByDefault);
                }
                self.note_kept(index, Decision::KeptByStream);
            }
            Decision::KeptUntil { expiry, age } => {
                // With `maxAge: 8d`, an expired entry waits for up to 4 days, so that one rewrite removes many.
                let deadline = expiry.saturating_add(age / 2);
                self.expiry.due_at = Some(self.expiry.due_at.map_or(deadline, |due| due.min(deadline)));
                self.last_expiry = self.last_expiry.max(expiry);
            }
            Decision::Kept
            | Decision::ExpiredByDefault
            | Decision::ExpiredWithStream
            | Decision::ExpiredByType
            | Decision::Superseded => {}
        }
    }

    fn note_held(&mut self, index: Index, hold: Hold) {
        match hold {
            Hold::Reader => Range::extend(&mut self.expiry.held_by_readers, index),
            Hold::Timer { jiffy } => self.recheck_after_jiffy(index, jiffy),
            Hold::Job { queue } => {
                Range::extend(&mut self.expiry.held_by_queues, index);
                self.expiry.job_count += 1;
                self.expiry.queues.insert(queue);
            }
        }
    }

    /// Records that the entry's payload is gone, so that the commit drops its records in queues.
    fn note_removed(&mut self, index: Index) {
        self.outcome.last_changed = index;
        if self.task.queues.iter().any(|queue| queue.has_record(index)) {
            self.outcome.dropped_jobs.push(index);
        }
    }

    fn note_written(&mut self, index: Index, entry: &Entry) {
        self.expiry.note_written(index, entry);
        self.streams.note_kept(entry);
        self.entries += 1;
        self.entry_bytes += entry.size() as u64;
    }

    /// The task's outcome. `written` describes the file with the remaining entries, if there are any.
    pub(crate) fn finish(self, written: Option<(Content, Layout)>) -> Outcome {
        let Some((content, layout)) = written else { return self.outcome };
        let Filter { entries, entry_bytes, mut expiry, .. } = self;
        // Once the last entry with a deadline has expired, waiting longer would free no more.
        expiry.due_at = expiry.due_at.map(|due| due.min(self.last_expiry));
        if expiry.streams_through.is_some() && entry_bytes > garbage::SMALL_FILE_BYTES {
            let deadline = log_time_after(self.task.liveness.now, self.max_wait);
            expiry.due_at = Some(expiry.due_at.map_or(deadline, |due| due.min(deadline)));
            match self.replaceable.threshold(entry_bytes) {
                Some(threshold) => {
                    expiry.estimate = GarbageEstimate { threshold, read_through: self.sealed_through }
                }
                // Nothing that happens to its streams can make the file worth reading before the deadline.
                None => expiry.streams_through = None,
            }
        }
        let file = HistoryFile {
            entries,
            entry_bytes,
            expiry,
            ..HistoryFile::new(self.task.range, content, layout)
        };
        Outcome { file: Some(file), ..self.outcome }
    }
}
