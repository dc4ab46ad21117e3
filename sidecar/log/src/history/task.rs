//! A seal or a rewrite. Its outcome is a function of the task and the log's entries, so members can compare theirs.

use super::liveness::{Decision, Liveness, stream_rule};
use super::manifest::{Content, Expiry, HistoryFile, Layout, Manifest, Range, RemoteCopy};
use super::storage::{Source, Storage};
use super::stored::stored;
use super::streams::Streams;
use super::timeline::SnapshotPoint;
use super::tombstones::Tombstones;
use crate::due;
use crate::entry::{Entry, LogEntry, SystemEntryKind};
use crate::jobs::{Backlog, Cursor, JobFilter, Match};
use crate::terms::{TermHash, TermHasher, name_digest};
use crate::types::retention::Lifetime;
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// The shortest and the longest time after which a file is examined again for a timer or a marker that a queue has yet to pass.
const MIN_TIMER_RECHECK: Duration = Duration::from_secs(60);
const MAX_TIMER_RECHECK: Duration = Duration::from_secs(3_600);

/// The unfinished jobs of one queue within a task's range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueHold {
    pub(crate) id: u64,
    /// The jobs after this cursor are unfinished, and so are those in the backlogs of groups.
    pub(crate) scanned: Cursor,
    pub(crate) backlogs: BTreeMap<TermHash, Backlog>,
    /// The earliest of all these cursors.
    pub(crate) floor: Cursor,
    pub(crate) filter: Arc<JobFilter>,
    /// Its jobs and dead letters, ascending.
    pub(crate) rows: Vec<Index>,
    /// Its grant may no longer hold the entries up to this index, except for timers from this tick on.
    pub(crate) overdue: Index,
    pub(crate) overdue_tick: u64,
}
stored!(QueueHold: id, scanned, backlogs, floor, filter, rows, overdue, overdue_tick);

impl QueueHold {
    fn has_row(&self, index: Index) -> bool {
        self.rows.binary_search(&index).is_ok()
    }

    fn needs(&self, index: Index, entry: &Entry, hasher: TermHasher) -> bool {
        let is_pending = |job: Match| {
            let backlog = job.group.and_then(|group| self.backlogs.get(&group));
            match self.scanned.has_passed(job.position()) {
                true => {
                    backlog.is_some_and(|backlog| backlog.contains(job.position()))
                        && !mutant!(BlockedJobExpires)
                }
                false => !mutant!(UnscannedJobExpires),
            }
        };
        entry.system_kind().is_none() && self.has_row(index) && !mutant!(JobExpires)
            || self.filter.job(index, entry, hasher).is_some_and(is_pending)
    }
}

/// The replacement of a range of slots or files by at most one file, with all that it needs of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// Unique within the log.
    pub id: u64,
    /// The entries that it reads.
    pub range: Range,
    /// The snapshot point at which a seal ends; `None` for a rewrite.
    pub seal: Option<SnapshotPoint>,
    /// It applies the deletions up to this index, and drops their tombstones; 0 unless it is part of a purge.
    pub purge: Index,
    pub(crate) liveness: Liveness,
    /// Consumers and checkpoints hold the entries after this index.
    pub(crate) hold: Index,
    pub(crate) queues: Vec<QueueHold>,
    /// The due clock, if the log may have unfinished timers.
    pub(crate) due_clock: Option<Time>,
    /// See [`SystemState::released_timers`](crate::SystemState::released_timers).
    pub(crate) released_timers: BTreeMap<String, Index>,
    pub(crate) deduplication_window: Duration,
    /// Whether the input must be read even if neither a purge nor a rule for streams changes it.
    pub(crate) is_expiry_due: bool,
    /// The version of the settings and the id of the newest queue, to notice changes.
    pub(crate) settings: u64,
    pub(crate) newest_queue: u64,
}
stored!(Task: id, range, seal, purge, liveness, hold, queues, due_clock, released_timers, deduplication_window, is_expiry_due, settings, newest_queue);

/// The result of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The file with the remaining entries, if there are any. It is the input if nothing has changed.
    pub file: Option<HistoryFile>,
    /// The highest index that was removed or changed; 0 if there is none.
    pub(crate) removed: Index,
    /// The highest index that the default retention removed.
    pub(crate) compacted: Index,
    /// The highest index whose key record was dropped.
    pub(crate) dropped_key: Index,
    /// The rows of queues whose entries are gone or redacted.
    pub(crate) dropped_jobs: Vec<Index>,
    /// By the id of its queue, the last unfinished job that has expired because its grant's hold was overdue.
    pub(crate) overrun: BTreeMap<u64, Index>,
}
stored!(Outcome: file, removed, compacted, dropped_key, dropped_jobs, overrun);

impl Task {
    /// Runs the task. `manifest` is that of a state which has the task, and `tombstones` has those up to [`Task::purge`].
    ///
    /// # Errors
    /// The first error of the storage.
    pub fn run<S: Storage>(
        &self,
        manifest: &Manifest,
        tombstones: &Tombstones,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Outcome, S::Error> {
        let inputs = if self.seal.is_some() { &[] } else { manifest.files_in(self.range) };
        if let [file] = inputs
            && let Some(outcome) = self.run_without_writing(file, manifest, tombstones, hasher, storage)?
        {
            return Ok(outcome);
        }
        let slots =
            self.seal.filter(|_| self.range.after < self.range.through).map(|_| Source::Slots(self.range));
        let mut filter = Filter::new(self, manifest, tombstones, hasher, storage)?;
        let content = {
            let read =
                inputs.iter().map(Source::File).chain(slots).flat_map(|source| storage.entries(source));
            let remaining =
                read.filter_map(|read| read.map(|(index, logged)| filter.apply(index, logged)).transpose());
            let mut remaining = remaining.peekable();
            if remaining.peek().is_some() {
                Some(storage.write(self.range, hasher, remaining)?)
            } else {
                None
            }
        };
        Ok(filter.finish(content))
    }

    /// The outcome if the only input is dropped unread, or stays as it is.
    fn run_without_writing<S: Storage>(
        &self,
        file: &HistoryFile,
        manifest: &Manifest,
        tombstones: &Tombstones,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Option<Outcome>, S::Error> {
        // Only the first file's tombstones are certain to hide nothing in other files.
        if file.after == manifest.empty_through() && self.has_expired_whole(file) {
            let (removed, dropped_key) = (file.through, file.expiry.last_key);
            return Ok(Some(Outcome { removed, compacted: removed, dropped_key, ..Outcome::default() }));
        }
        let mut filter = Filter::new(self, manifest, tombstones, hasher, storage)?;
        if self.purges(file, tombstones, storage)? {
            return Ok(None);
        }
        let may_redact =
            self.purge > file.after && file.expiry.has_former_tags && !mutant!(ErasureMissesDeletedStream);
        if !self.is_expiry_due && !may_redact && filter.streams.is_empty() {
            // The mark may change during the task, and members must report the same outcome.
            let mut file = HistoryFile { remote: RemoteCopy::None, ..file.clone() };
            if let Some(through) = &mut file.expiry.streams_through {
                (*through, file.expiry.examined_at) = (manifest.sealed_through, self.liveness.now);
            }
            return Ok(Some(Outcome { file: Some(file), ..Outcome::default() }));
        }
        for read in storage.entries(Source::File(file)) {
            let (index, logged) = read?;
            if filter.apply(index, logged).is_none() || filter.outcome.removed == index {
                return Ok(None);
            }
        }
        Ok(Some(filter.finish(Some((file.content(), file.layout)))))
    }

    fn has_expired_whole(&self, file: &HistoryFile) -> bool {
        let last_key = file.expiry.last_key;
        self.liveness.rules.is_empty()
            && self.queues.is_empty()
            && self.due_clock.is_none()
            && file.expiry.rules.is_some()
            && file.through <= self.liveness.default_floor.min(self.hold)
            && (last_key == Index(0) || self.liveness.keep_for(last_key, self.deduplication_window).is_none())
    }

    /// Whether the file has a tag that this task purges.
    fn purges<S: Storage>(
        &self,
        file: &HistoryFile,
        tombstones: &Tombstones,
        storage: &S,
    ) -> Result<bool, S::Error> {
        if self.purge > file.after {
            for stream in storage.streams(file, "") {
                if tombstones.ends(&name_digest(stream?.tag.as_bytes()), file.after, self.purge) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Decides on a task's entries in their order.
struct Filter<'a> {
    task: &'a Task,
    tombstones: &'a Tombstones,
    hasher: TermHasher,
    streams: Streams,
    sealed: Index,
    outcome: Outcome,
    expiry: Expiry,
    last_expiry: Duration,
    entries: u64,
    entry_bytes: u64,
}

impl<'a> Filter<'a> {
    fn new<S: Storage>(
        task: &'a Task,
        manifest: &Manifest,
        tombstones: &'a Tombstones,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Filter<'a>, S::Error> {
        let Liveness { rules, now, .. } = &task.liveness;
        Ok(Filter {
            task,
            tombstones,
            hasher,
            streams: Streams::load(storage, manifest, &rules.policy.rules, task.range)?,
            sealed: manifest.sealed_through,
            outcome: Outcome::default(),
            expiry: Expiry { rules: Some(rules.version), examined_at: *now, ..Expiry::default() },
            last_expiry: Duration::ZERO,
            entries: 0,
            entry_bytes: 0,
        })
    }

    /// Returns what remains of the next entry.
    fn apply(&mut self, index: Index, LogEntry { time, mut entry }: LogEntry) -> Option<(Index, LogEntry)> {
        self.streams.advance(&entry);
        let was_key_only = entry.system_kind() == Some(SystemEntryKind::KeyOnly);
        if was_key_only || !self.purge(index, &mut entry) || !self.retain(index, &entry) {
            if !was_key_only {
                self.note_removed(index);
            }
            let key = self.retain_key(index, &entry);
            entry = self.retain_withdrawal(index, &entry, key)?;
        }
        if entry.key_record().is_some() {
            self.expiry.last_key = index;
        }
        self.expiry.has_former_tags |= !entry.former_tags().is_empty();
        self.streams.note_kept(&entry);
        self.entries += 1;
        self.entry_bytes += entry.size() as u64;
        Some((index, LogEntry { time, entry }))
    }

    fn note_removed(&mut self, index: Index) {
        self.outcome.removed = index;
        let dropped = &mut self.outcome.dropped_jobs;
        if dropped.last() != Some(&index) && self.task.queues.iter().any(|queue| queue.has_row(index)) {
            dropped.push(index);
        }
    }

    /// Applies the deletions to the entry. Returns whether any of it remains.
    fn purge(&mut self, index: Index, entry: &mut Entry) -> bool {
        if index > self.task.purge {
            return true;
        }
        let view = self.tombstones.view_at(index, entry.clone(), self.task.purge);
        let Some(mut view) =
            view.filter(|view| !view.system_kind().is_some_and(SystemEntryKind::is_deletion))
        else {
            return false;
        };
        if view.system_kind() == Some(SystemEntryKind::Redacted) {
            view.keep_hashed_key(entry, self.hasher);
        }
        if view.system_kind() != entry.system_kind() {
            self.note_removed(index);
        } else if view.fields() != entry.fields() {
            self.outcome.removed = index;
        }
        *entry = view;
        true
    }

    fn decide(&self, index: Index, entry: &Entry) -> Decision {
        let liveness = &self.task.liveness;
        match entry.system_kind() {
            Some(SystemEntryKind::Delete | SystemEntryKind::Erase) if !mutant!(TombstoneExpires) => {
                Decision::Kept
            }
            Some(SystemEntryKind::Idle) => {
                self.decide_idle_marker(index, entry.tags().next().unwrap_or_default())
            }
            _ => liveness.decide(index, entry, &|tag| self.streams.tail(tag, index)),
        }
    }

    /// The marker separates a stream from what remains of its predecessor, so it stays as long as that does.
    fn decide_idle_marker(&self, index: Index, tag: &str) -> Decision {
        let liveness = &self.task.liveness;
        let rules = &liveness.rules.policy.rules;
        match stream_rule(rules, tag).filter(|rule| matches!(rules[*rule].lifetime, Lifetime::MaxIdle(_))) {
            None => Decision::Kept,
            Some(_) if self.streams.may_have_earlier(tag) => Decision::KeptByStream,
            Some(rule) => liveness
                .keep_for(index, self.task.deduplication_window)
                .unwrap_or(Decision::ExpiredByRule(rule)),
        }
    }

    /// Returns whether retention, a consumer, a checkpoint or a queue keeps the entry.
    fn retain(&mut self, index: Index, entry: &Entry) -> bool {
        let decision = self.decide(index, entry);
        if !decision.is_expired() {
            self.note_kept(index, decision);
            return true;
        }
        if index > self.task.hold {
            Range::extend(&mut self.expiry.held, index);
            return true;
        }
        let hasher = self.hasher;
        let queues = self.task.queues.iter().filter(|queue| queue.needs(index, entry, hasher));
        let tick = entry.due_tick();
        if tick > 0 && entry.system_kind().is_none() {
            // Its queue may not exist yet.
            let is_waiting = self.task.due_clock.is_some_and(|clock| tick >= due::tick_after(clock));
            let released =
                entry.grant.as_ref().and_then(|grant| self.task.released_timers.get(grant.as_str()));
            if is_waiting && released < Some(&index) && !mutant!(TimerExpires)
                || queues.clone().any(|queue| index > queue.overdue || tick >= queue.overdue_tick)
            {
                self.keep_for_tick(index, tick);
                return true;
            }
        }
        if let Some(queue) = queues.clone().find(|queue| index > queue.overdue) {
            Range::extend(&mut self.expiry.jobs, index);
            self.expiry.job_count += 1;
            self.expiry.queues |= 1 << (queue.id % 64);
            return true;
        }
        self.outcome.overrun.extend(queues.map(|queue| (queue.id, index)));
        if decision == Decision::ExpiredByDefault && !mutant!(CompactionUnreported) {
            self.outcome.compacted = index;
        }
        false
    }

    /// Returns the key record of a removed entry, while a retry may need it.
    fn retain_key(&mut self, index: Index, entry: &Entry) -> Option<Entry> {
        entry.key_record()?;
        let kept = self.task.liveness.keep_for(index, self.task.deduplication_window);
        let Some(decision) = kept.filter(|_| !mutant!(KeyRemovedWithEntry)) else {
            self.outcome.dropped_key = index;
            return None;
        };
        self.note_kept(index, decision);
        entry.key_only(self.hasher)
    }

    /// Adds the withdrawal of a removed entry to what `remains` of it, while a scan may still find one of its jobs.
    fn retain_withdrawal(&mut self, index: Index, entry: &Entry, remains: Option<Entry>) -> Option<Entry> {
        let Some((id, jobs)) = entry.withdrawn().filter(|_| !mutant!(WithdrawalExpires)) else {
            return remains;
        };
        let queue = self.task.queues.iter().find(|queue| queue.id == id);
        let pending = jobs.iter().filter(|job| queue.is_some_and(|queue| !queue.floor.has_passed(**job)));
        let Some(last) = pending.max() else { return remains };
        self.keep_for_tick(index, last.tick);
        let mut remains = remains.unwrap_or_default().with_system_kind(SystemEntryKind::KeyOnly);
        remains.set_withdrawn(id, &jobs);
        Some(remains)
    }

    /// Has the file examined again after the tick; if that has passed, with exponential backoff.
    fn keep_for_tick(&mut self, index: Index, tick: u64) {
        let (time, clock) = (due::tick_time(tick), self.task.due_clock.unwrap_or(Time::LATEST));
        let distance = Duration::from_micros(time.0.abs_diff(clock.0)) + MIN_TIMER_RECHECK;
        let wait = if time > clock { distance } else { distance.min(MAX_TIMER_RECHECK) };
        // The expiry must stay within the range that is stored.
        let expiry = Duration::from_nanos(crate::settings::nanos(self.task.liveness.now + wait));
        self.note_kept(index, Decision::KeptUntil { expiry, age: 2 * MAX_TIMER_RECHECK });
    }

    fn note_kept(&mut self, index: Index, decision: Decision) {
        match decision {
            Decision::KeptByDefault => Range::extend(&mut self.expiry.by_default, index),
            Decision::KeptByStream => self.expiry.streams_through = Some(self.sealed),
            Decision::KeptUntil { expiry, age } => {
                let overdue = expiry.saturating_add(age / 2);
                self.expiry.due_at = Some(self.expiry.due_at.map_or(overdue, |due| due.min(overdue)));
                self.last_expiry = self.last_expiry.max(expiry);
            }
            Decision::Kept | Decision::ExpiredByDefault | Decision::ExpiredByRule(_) => {}
        }
    }

    fn finish(self, content: Option<(Content, Layout)>) -> Outcome {
        let Filter { entries, entry_bytes, mut expiry, .. } = self;
        expiry.due_at = expiry.due_at.map(|due| due.min(self.last_expiry));
        let file = |(content, layout)| HistoryFile {
            entries,
            entry_bytes,
            expiry,
            ..HistoryFile::new(self.task.range, content, layout)
        };
        Outcome { file: content.map(file), ..self.outcome }
    }
}
