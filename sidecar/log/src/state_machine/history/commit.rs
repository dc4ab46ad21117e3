//! Applies the operations on history: a task's beginning and commit, and the other changes of the manifest.

use super::operation::{HistoryOperation, Report, Work};
use crate::codec::Writer;
use crate::history::stored::Stored;
use crate::history::{
    HistoryFile, Liveness, Outcome, Policy, Preview, Range, RemoteCopy, SnapshotPoint, Task,
};
use crate::limits;
use crate::settings::Retention;
use crate::state_machine::SystemState;
use crate::types::{Digest, Index, MemberId, Time};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::time::Duration;
use sha2::{Digest as _, Sha256};

fn digest(outcome: &Outcome) -> Digest {
    let mut w = Writer::default();
    outcome.write(&mut w);
    Digest(Sha256::digest(w.finish()).into())
}

impl SystemState {
    pub(crate) fn change_history(&mut self, operation: HistoryOperation) {
        match operation {
            HistoryOperation::SetPolicy(policy) => self.set_policy(policy),
            HistoryOperation::Purge => self.start_purge(Duration::ZERO),
            HistoryOperation::Begin(work) => {
                if let Some(task) = self.new_task(work) {
                    (self.history.last_task, self.history.failed) = (task.id, None);
                    self.history.task = Some(Arc::new(task));
                }
            }
            HistoryOperation::Report(report) => self.record_report(*report),
            HistoryOperation::Progress(member, mut progress) => {
                // A commit may have raised it since the member read its state.
                progress.version = progress.version.max(self.history.progress_of(member).version);
                self.history.progress.insert(member, progress);
            }
            HistoryOperation::Archived { destination, version } => {
                if self.archive.is_some_and(|hold| hold.destination == destination) {
                    self.history.archived = self.history.archived.max(version);
                }
            }
            HistoryOperation::ArchivePurged { destination, through } => {
                if self.archive.is_some_and(|hold| hold.destination == destination) {
                    self.history.deletions.archive_purged = through;
                }
            }
            HistoryOperation::Abandon(range) => self.abandon(range),
            HistoryOperation::SetTiering { is_enabled, local_bytes } => {
                self.set_tiering(is_enabled, local_bytes)
            }
            HistoryOperation::Checked(check) => self.record_check(check),
            HistoryOperation::ResetTiering => {
                self.set_tiering(false, None);
                self.history.forget_remote_copies();
            }
        }
        self.finish_recall();
        let members = &self.configurations.latest().members;
        self.history.progress.retain(|member, _| members.contains_key(member));
        self.tick_history();
    }

    /// Ends grace periods, and advances the purge.
    pub(crate) fn tick_history(&mut self) {
        if self.history.rules.lapsed(self.log_time) > 0 {
            Arc::make_mut(&mut self.history.rules).end_grace(self.log_time);
        }
        if self.history.deletions.last > Index(0) {
            self.advance_purge();
        }
    }

    fn set_policy(&mut self, policy: Policy) {
        let rules = Arc::make_mut(&mut self.history.rules);
        if policy.rules != rules.policy.rules {
            if self.last_index > Index(0) && !rules.only_protects_more(&policy.rules) {
                rules.begin_grace(self.settings.retention, self.log_time);
            }
            rules.version = rules.version.wrapping_add(1);
        }
        rules.policy = policy;
    }

    /// In a log with rules, a lower default retention has their grace period too.
    pub(crate) fn note_default_retention(&mut self, former: Retention) {
        fn is_lower<T: Ord>(new: Option<T>, old: Option<T>) -> bool {
            new.is_some_and(|new| old.is_none_or(|old| new < old))
        }
        let Retention { entries, bytes, age } = self.settings.retention;
        let is_stricter =
            is_lower(entries, former.entries) || is_lower(bytes, former.bytes) || is_lower(age, former.age);
        if is_stricter && self.last_index > Index(0) && !self.history.rules.is_empty() {
            Arc::make_mut(&mut self.history.rules).begin_grace(former, self.log_time);
            self.tick_history();
        }
    }

    /// This policy and default retention at the wall clock's time `now`, for [`plan`](crate::history::plan).
    pub fn preview(&self, policy: Policy, retention: &Retention, now: Time) -> Preview {
        let by_entries = retention.entries.map(|count| Index(self.last_index.0.saturating_sub(count)));
        let by_bytes = retention
            .bytes
            .map(|bytes| self.timeline.index_at(self.stored_bytes.saturating_sub(bytes), &self.end_point()));
        Preview { policy, floor: by_entries.max(by_bytes).unwrap_or_default(), age: retention.age, now }
    }

    /// Whether no archive waits for the file.
    pub(super) fn is_archived(&self, file: &HistoryFile) -> bool {
        self.archive.is_none() || file.version <= self.history.archived || mutant!(UnarchivedFileReplaced)
    }

    /// The files that make up `range`, if it begins and ends with one.
    fn whole_files(&self, range: Range) -> Option<&[HistoryFile]> {
        let files = self.history.manifest.files_in(range);
        (files.first()?.after == range.after && files.last()?.through == range.through).then_some(files)
    }

    /// The range of the work, if it can begin.
    pub(super) fn range_of(&self, work: Work) -> Option<Range> {
        let manifest = &self.history.manifest;
        match work {
            Work::Seal(slot) => {
                let is_possible =
                    slot > self.history.sealed_point.slot && manifest.files.len() < limits::HISTORY_FILES;
                is_possible.then_some(Range {
                    after: manifest.sealed_through,
                    through: self.trimming.point_at(slot)?.index,
                })
            }
            Work::Rewrite(range) => {
                self.whole_files(range)?.iter().all(|file| self.is_archived(file)).then_some(range)
            }
        }
    }

    fn new_task(&self, work: Work) -> Option<Task> {
        let history = &self.history;
        let range = self.range_of(work).filter(|_| history.task.is_none())?;
        let seal = if let Work::Seal(slot) = work { self.trimming.point_at(slot) } else { None };
        let hold = if seal.is_some() && history.was_seal_outdated { Index(0) } else { self.reader_hold() };
        // A tombstone may go only when all earlier files are purged.
        let purge =
            self.ready_purge(hold).filter(|purge| range.after <= purge.cursor || mutant!(PurgeOutOfOrder));
        Some(Task {
            id: history.last_task.wrapping_add(1),
            range,
            seal,
            purge: purge.map_or(Index(0), |purge| purge.target),
            liveness: Liveness {
                now: if mutant!(AgeByWallClock) {
                    Duration::from_micros(self.entry_time.0)
                } else {
                    self.log_time
                },
                timeline: self.timeline.clone(),
                rules: history.rules.clone(),
                default_floor: self.default_floor(1),
            },
            hold,
            queues: self.queue_holds(range),
            due_clock: self.has_unfinished_timers().then_some(self.due_clock),
            released_timers: self.released_timers.clone(),
            deduplication_window: self.settings.deduplication_window,
            is_expiry_due: history.manifest.files_in(range).iter().any(|file| self.is_expiry_due(file, hold)),
            settings: self.settings.version,
            newest_queue: self.queues.all().values().map(|queue| queue.id).max().unwrap_or(0),
        })
    }

    fn record_report(&mut self, report: Report) {
        let configuration = self.configurations.latest();
        let is_member = |member: &MemberId| configuration.members.contains_key(member);
        let task =
            self.history.task.clone().filter(|task| task.id == report.task && is_member(&report.member));
        let Some(task) = task else { return };
        let outcome =
            report.outcome.filter(|outcome| outcome.file.iter().all(|file| file.range() == task.range));
        let own = outcome.as_ref().map(digest);
        self.history.reports.insert(report.member, own);

        let reports = &self.history.reports;
        let holders = |of: &Option<Digest>| -> BTreeSet<MemberId> {
            let agrees =
                |other: &Option<Digest>| other.is_some() && (other == of || mutant!(OutcomesUncompared));
            reports.iter().filter(|(_, other)| agrees(other)).map(|(member, _)| *member).collect()
        };
        let is_agreed = |of| configuration.has_quorum(&holders(of)) || mutant!(CommitWithoutQuorum);
        let is_complete = report.peers.iter().all(|peer| reports.contains_key(peer) || !is_member(peer));
        match outcome.filter(|_| is_agreed(&own) && (is_complete || report.is_overdue)) {
            Some(outcome) if self.is_still_valid(&task, &outcome) => {
                self.commit(&task, outcome, &holders(&own))
            }
            Some(_) => {
                self.history.was_seal_outdated |= task.seal.is_some();
                self.history.failed = Some(task.range).filter(|_| task.seal.is_none());
            }
            None if is_complete && !reports.values().any(is_agreed) => self.history.failed = Some(task.range),
            None => return,
        }
        self.history.end_task();
    }

    /// Whether all that the outcome removes may still be removed.
    fn is_still_valid(&self, task: &Task, outcome: &Outcome) -> bool {
        let has_same_rules = self.history.rules.version == task.liveness.rules.version
            && self.settings.version == task.settings;
        let mut new_queues = self.queues.all().values().filter(|queue| queue.id > task.newest_queue);
        let checks = [
            has_same_rules || mutant!(CommitIgnoresNewRules),
            self.reader_hold() >= outcome.removed || mutant!(CommitIgnoresNewConsumer),
            new_queues.all(|queue| self.oldest_pending(queue).min(queue.trim_limit()) >= outcome.removed)
                || mutant!(CommitIgnoresNewQueue),
        ];
        self.history.manifest.files_in(task.range).iter().all(|file| self.is_archived(file))
            && (!checks.contains(&false) || outcome.removed.max(outcome.dropped_key) == Index(0))
    }

    fn commit(&mut self, task: &Task, outcome: Outcome, holders: &BTreeSet<MemberId>) {
        let history = &mut self.history;
        let manifest = Arc::make_mut(&mut history.manifest);
        let (newest, start) = (manifest.newest_version(), manifest.min_reader_position());
        let file = outcome.file.map(|file| {
            let same = manifest.files_in(task.range).iter().find(|input| input.digest == file.digest);
            let version = same.map_or(manifest.version.saturating_add(1), |input| input.version);
            let remote = same
                .filter(|_| !mutant!(RewriteForgetsRemoteCopy))
                .map_or(RemoteCopy::None, |input| input.remote);
            manifest.version = manifest.version.max(version);
            HistoryFile { version, remote, ..file }
        });
        manifest.files.splice(manifest.positions(task.range), file);
        for member in holders {
            let progress = history.progress.entry(*member).or_default();
            if progress.version >= newest || mutant!(BuilderHoldsAllFiles) {
                progress.version = manifest.version;
            }
        }
        if let Some(point) = task.seal {
            (manifest.sealed_through, history.was_seal_outdated) = (point.index, false);
            history.sealed_point = core::cmp::max_by_key(history.sealed_point, point, |point| point.slot);
        }
        if let Some(purge) = history.deletions.purge.as_mut().filter(|purge| purge.target == task.purge) {
            purge.cursor = purge.cursor.max(task.range.through);
        }
        self.keys.note_dropped(outcome.dropped_key);
        self.conflicts.evict_through(outcome.dropped_key);
        self.note_removal(outcome.removed, outcome.compacted);
        // Unless only the default retention has removed them, no read would tell a consumer of what it has missed.
        if outcome.removed > outcome.compacted || !self.history.rules.is_empty() {
            self.consumers.note_overrun(outcome.removed);
        }
        self.queues.drop_jobs(&outcome.dropped_jobs, &outcome.overrun, task.due_clock.is_some());
        self.queues.skip_removed(start, self.history.manifest.min_reader_position());
    }

    /// Records that entries up to `removed` are gone or changed, so that checks which have seen them are repeated.
    fn note_removal(&mut self, removed: Index, compacted: Index) {
        if removed == Index(0) {
            return;
        }
        let manifest = Arc::make_mut(&mut self.history.manifest);
        manifest.last_changed = manifest.last_changed.max(removed);
        manifest.last_expired_by_default = manifest.last_expired_by_default.max(compacted);
        if !mutant!(RemovalKeepsChecks) {
            manifest.change_count = manifest.change_count.wrapping_add(1);
            self.conflicts.evict_through(removed);
        }
    }

    fn abandon(&mut self, range: Range) {
        if self.whole_files(range).is_none() {
            return;
        }
        self.history.end_task();
        let manifest = Arc::make_mut(&mut self.history.manifest);
        let start = manifest.min_reader_position();
        manifest.files.drain(manifest.positions(range));
        let deletions = &mut self.history.deletions;
        if range.after.max(manifest.purged_through) < range.through.min(deletions.last) {
            deletions.losses = deletions.losses.wrapping_add(1);
        }
        self.keys.note_dropped(range.through);
        self.note_removal(range.through, range.through);
        self.queues.skip_removed(start, self.history.manifest.min_reader_position());
    }

    /// Whether a trim to this point loses nothing that must be kept. A log without rules and timers need not seal what has expired.
    pub fn may_trim(&self, point: &SnapshotPoint) -> bool {
        let history = &self.history;
        if point.index <= history.manifest.sealed_through {
            return history.is_stored(self.configurations.latest()) || mutant!(TrimWithoutHistoryQuorum);
        }
        let has_only_default = history.rules.is_empty() || mutant!(TrimIgnoresRules);
        has_only_default
            && (!self.has_unfinished_timers() || mutant!(TrimPastTimer))
            && (point.index <= self.trim_limit() || mutant!(TrimPastConsumer))
            && history.manifest.files.iter().all(|file| self.is_archived(file))
    }

    /// Records that the slots up to `point` are gone, and so are their unsealed entries. If those have `expired`, then all
    /// earlier ones have too.
    pub(crate) fn note_trim(&mut self, point: SnapshotPoint, expired: bool) {
        if point.index > self.history.manifest.sealed_through {
            self.history.end_task();
            let manifest = Arc::make_mut(&mut self.history.manifest);
            manifest.sealed_through = point.index;
            manifest.files.retain(|_| !expired);
            self.note_removal(point.index, point.index);
            self.keys.drop_through(point.index);
        }
        self.keys.note_trim(point.index);
        let history = &mut self.history;
        history.sealed_point = core::cmp::max_by_key(history.sealed_point, point, |point| point.slot);
        self.timeline.forget(|old| old.slot <= point.slot && old.index <= history.manifest.empty_through());
        self.tick_history();
    }
}
