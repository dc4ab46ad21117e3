//! The life of a task: its beginning, the members' reports, and its commit (docs: design/retention.md, "Tasks").
//!
//! A task takes a while, and the log continues meanwhile. So it works from a copy of the state at its beginning, and the commit
//! validates its outcome against the current state, as in optimistic concurrency control.

use crate::life_cycle::LifeCycle;
use crate::life_cycle::command::{Report, Work};
use crate::life_cycle::history::{FileFormat, Hidden, HistoryFile, Manifest, Outcome, RemoteCopy, Task};
use crate::life_cycle::holds::{Holds, JobHolder};
use crate::life_cycle::log_view::LogView;
use crate::life_cycle::retention::Liveness;
use crate::life_cycle::side_effects::{SideEffect, SideEffects};
use crate::model::range::Range;
use crate::model::{encoding, limits};
use crate::types::{Digest, Index, MemberId};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use sha2::{Digest as _, Sha256};

/// What has changed since a task began, so that its outcome must not be committed.
enum CommitConflict {
    /// The log has a new archive, which lacks a file that the task replaces.
    InputNotArchived,
    /// The rules have a new version: they or the settings have changed, a grace period has ended, or timers were released.
    RulesChanged,
    /// A consumer or checkpoint was created or moved back, to before a removed entry.
    ReaderNeedsEntry,
    /// A new queue may have a job among the removed entries.
    QueueNeedsEntry,
}

fn digest(outcome: &Outcome) -> Digest {
    Digest(Sha256::digest(encoding::encode(outcome)).into())
}

/// Replaces the files in `range` by a task's output.
fn replace_files(manifest: &mut Manifest, range: Range, mut output: Option<HistoryFile>) {
    if let Some(file) = &mut output {
        match manifest.files_in(range).iter().find(|input| input.digest == file.digest) {
            // The bytes are the same, so nobody must fetch or upload them again.
            Some(input) => {
                file.version = input.version;
                file.remote = input.remote;
                inject!(RewriteForgetsRemoteCopy, file.remote = RemoteCopy::None);
            }
            None => {
                manifest.version = manifest.version.saturating_add(1);
                file.version = manifest.version;
                file.remote = RemoteCopy::None;
            }
        }
    }
    manifest.files.splice(manifest.positions(range), output);
}

impl LifeCycle {
    /// The files that make up `range`, if it begins and ends with one.
    pub(in crate::life_cycle) fn whole_files(&self, range: Range) -> Option<&[HistoryFile]> {
        let files = self.history.manifest.files_in(range);
        (files.first()?.after == range.after && files.last()?.through == range.through).then_some(files)
    }

    /// The range of the work; `None` if it cannot begin. The leader may have chosen it in an earlier state.
    pub(super) fn range_of(&self, work: Work) -> Option<Range> {
        let manifest = &self.history.manifest;
        match work {
            Work::Seal(slot) => {
                let is_sealed = slot <= self.history.sealed_point.slot;
                let is_manifest_full = manifest.files.len() >= limits::HISTORY_FILES;
                if is_sealed || is_manifest_full {
                    return None;
                }
                let point = self.trimming.point_at(slot)?;
                debug_assert!(manifest.sealed_through <= point.index, "a later point has no fewer entries");
                Some(Range { after: manifest.sealed_through, through: point.index })
            }
            Work::Rewrite(range) => self.are_archived(self.whole_files(range)?).then_some(range),
        }
    }

    /// Begins a task, unless another is in progress or the work is out of date.
    pub(in crate::life_cycle) fn begin_task(&mut self, work: Work, log: &LogView<'_>, holds: &impl Holds) {
        if self.history.task.is_some() {
            return;
        }
        debug_assert!(self.history.reports.is_empty(), "reports end with their task");
        let Some(range) = self.range_of(work) else { return };
        let task = self.new_task(work, range, log, holds);
        self.history.last_task = task.id;
        self.history.failed = None;
        self.history.task = Some(Arc::new(task));
    }

    /// Copies all that the task's decisions depend on, so that each member gets the same outcome whenever it runs the task.
    fn new_task(&self, work: Work, range: Range, log: &LogView<'_>, holds: &impl Holds) -> Task {
        let history = &self.history;
        let seal = match work {
            Work::Seal(slot) => self.trimming.point_at(slot),
            Work::Rewrite(_) => None,
        };
        // A client that keeps creating consumers could make every seal conflict, until the disk is full. So after one conflict,
        // the seal acts as if a reader held every entry.
        let keeps_everything = seal.is_some() && history.was_seal_outdated;
        let reader_hold = if keeps_everything { Index(0) } else { self.reader_hold(log, holds) };
        let inputs = history.manifest.files_in(range);
        Task {
            id: history.last_task.wrapping_add(1),
            range,
            seal,
            purge: if keeps_everything { Index(0) } else { self.purge_target_for(range, log, holds) },
            hidden: self.hidden(log),
            liveness: Liveness {
                now: log.log_time,
                timeline: self.timeline.clone(),
                rules: history.rules.clone(),
                default_cutoff: self.default_cutoff(1, log),
                removal_delay: history.rules.removal_delay(),
            },
            reader_hold,
            queues: self.queue_holds(range, log, holds),
            due_clock: self.has_unfinished_timers(log, holds).then_some(log.due_clock),
            released_timers: log.released_timers.clone(),
            deduplication_window: log.settings.deduplication_window,
            is_expiry_due: inputs
                .iter()
                .any(|file| self.rewrite_reason(&file.expiry, reader_hold, log, holds).is_some()),
            settings_version: log.settings.version,
            has_only_default_retention: history.has_only_default_retention(),
            format: Some(FileFormat::at_level(log.settings.format_level))
                .filter(|format| *format != FileFormat::default()),
            newest_queue: holds.queues().map(JobHolder::generation).max().unwrap_or(0),
        }
    }

    fn hidden(&self, log: &LogView<'_>) -> Hidden {
        let history = &self.history;
        let in_sweep = history.deletions.purge.map_or(Index(0), |purge| purge.cursor);
        Hidden {
            floors: Arc::new(self.delayed_floors(log)),
            settled: self.settled_index(log),
            swept_through: history.manifest.purged_through.max(in_sweep),
        }
    }

    /// The index up to which a task for `range` applies deletions; 0 if it is no part of a purge.
    fn purge_target_for(&self, range: Range, log: &LogView<'_>, holds: &impl Holds) -> Index {
        let Some(purge) = self.ready_purge(log, holds) else { return Index(0) };
        // The task drops the tombstones in its range. Deleted entries in an earlier file would come back without them.
        let are_earlier_files_purged = range.after <= purge.cursor;
        inject!(PurgeOutOfOrder, are_earlier_files_purged = true);
        if are_earlier_files_purged { purge.target } else { Index(0) }
    }

    /// Records a member's result, and ends the task if that decides it.
    ///
    /// The state keeps only the digests of outcomes. So only a report that itself has the quorum's outcome can commit, and members
    /// repeat their reports until the task ends.
    pub(in crate::life_cycle) fn record_report(
        &mut self,
        report: Report,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) {
        let Some(task) = self.history.task.clone() else { return };
        let members = &log.configuration().members;
        if report.task != task.id || !members.contains_key(&report.member) {
            return;
        }
        // A file for another range would corrupt the manifest, so it counts as a failure.
        let has_task_range = |outcome: &Outcome| outcome.file.iter().all(|file| file.range() == task.range);
        let outcome = report.outcome.filter(has_task_range);
        let reported = outcome.as_ref().map(digest);
        self.history.reports.insert(report.member, reported);

        let is_awaited =
            |peer: &MemberId| members.contains_key(peer) && !self.history.reports.contains_key(peer);
        let have_peers_reported = !report.peers.iter().any(is_awaited);
        if let Some(outcome) = outcome
            && self.is_agreed(reported, log)
        {
            // A member that has not finished by the commit must fetch the file, so connected members get some time.
            if have_peers_reported || report.is_overdue {
                self.finish_task(&task, outcome, &self.builders_of(reported), log, holds, effects);
            }
            return;
        }
        let is_any_agreed = self.history.reports.values().any(|other| self.is_agreed(*other, log));
        if have_peers_reported && !is_any_agreed {
            self.history.failed = Some(task.range);
            self.history.end_task();
        }
    }

    /// The members that have reported the outcome with this digest. `None` stands for a failure, which has no builders.
    fn builders_of(&self, outcome: Option<Digest>) -> BTreeSet<MemberId> {
        let mut builders = BTreeSet::new();
        for (member, reported) in &self.history.reports {
            let is_same = *reported == outcome;
            inject!(OutcomesUncompared, is_same = true);
            if reported.is_some() && is_same {
                builders.insert(*member);
            }
        }
        builders
    }

    fn is_agreed(&self, outcome: Option<Digest>, log: &LogView<'_>) -> bool {
        inject!(CommitWithoutQuorum, return true);
        log.configuration().has_quorum(&self.builders_of(outcome))
    }

    /// Commits the outcome on which a quorum agrees, or discards it if it is out of date.
    fn finish_task(
        &mut self,
        task: &Task,
        outcome: Outcome,
        builders: &BTreeSet<MemberId>,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) {
        if self.commit_conflict(task, &outcome, log, holds).is_none() {
            self.commit(task, outcome, builders, effects);
        } else if task.seal.is_some() {
            // Trims wait for the seal, so it is repeated without the backoff of a failed task.
            self.history.was_seal_outdated = true;
            self.history.failed = None;
        } else {
            self.history.failed = Some(task.range);
        }
        self.history.end_task();
    }

    /// Why the outcome must not be committed; `None` if its inputs are archived, and all that it removes may still be removed.
    fn commit_conflict(
        &self,
        task: &Task,
        outcome: &Outcome,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) -> Option<CommitConflict> {
        if !self.are_archived(self.history.manifest.files_in(task.range)) {
            return Some(CommitConflict::InputNotArchived);
        }
        if outcome.removes_nothing() {
            return None;
        }
        // The settings have the default retention and the deduplication window.
        let have_rules_changed = self.history.rules.version != task.liveness.rules.version
            || log.settings.version != task.settings_version;
        inject!(CommitIgnoresNewRules, have_rules_changed = false);
        if have_rules_changed {
            return Some(CommitConflict::RulesChanged);
        }
        let is_reader_behind = self.reader_hold(log, holds) < outcome.removed.last_released
            || self.purge_hold(log, holds) < outcome.last_changed;
        inject!(CommitIgnoresNewConsumer, is_reader_behind = false);
        if is_reader_behind {
            return Some(CommitConflict::ReaderNeedsEntry);
        }
        inject!(CommitIgnoresNewQueue, return None);
        // The task has kept the jobs of the queues that it knew, as of their last seeks. Generations only rise.
        for queue in holds.queues().filter(|queue| queue.generation() > task.newest_queue) {
            let unneeded_through = queue.oldest_pending(log.timers).min(queue.trim_limit());
            if unneeded_through < outcome.last_changed {
                return Some(CommitConflict::QueueNeedsEntry);
            }
        }
        None
    }

    /// Marks the consumers that are behind a removed entry: they have exceeded their grant's hold limit.
    fn overrun_consumers(&self, outcome: &Outcome, effects: &mut SideEffects) {
        let missed = outcome.removed.last_released;
        // In a log without rules, the consumer's next read fails with `COMPACTED` anyway.
        let do_reads_report_gap =
            self.history.has_only_default_retention() && missed <= outcome.last_expired_by_default;
        if !do_reads_report_gap {
            effects.push(SideEffect::ReadersOverrun { missed });
        }
    }

    /// Lists the task's file in the manifest, and tells the other parts of the state what was removed.
    fn commit(
        &mut self,
        task: &Task,
        outcome: Outcome,
        builders: &BTreeSet<MemberId>,
        effects: &mut SideEffects,
    ) {
        self.overrun_consumers(&outcome, effects);
        let history = &mut self.history;
        let manifest = Arc::make_mut(&mut history.manifest);
        let former_newest_version = manifest.newest_version();
        let former_min_position = manifest.min_reader_position();
        replace_files(manifest, task.range, outcome.file);
        for member in builders {
            // A version stands for all files up to it. A new member may build this file while it still lacks older ones.
            let progress = history.progress.entry(*member).or_default();
            let has_older_files = progress.version >= former_newest_version;
            inject!(BuilderHoldsAllFiles, has_older_files = true);
            if has_older_files {
                progress.version = manifest.version;
            }
        }
        if let Some(point) = task.seal {
            debug_assert_eq!(
                task.range.after, manifest.sealed_through,
                "a seal continues where the last one ended"
            );
            manifest.sealed_through = point.index;
            history.was_seal_outdated = false;
            history.advance_sealed_point(point);
        }
        // If the purge was restarted with a later target meanwhile, this task has not done its work.
        if let Some(purge) = &mut history.deletions.purge
            && purge.target == task.purge
        {
            purge.cursor = purge.cursor.max(task.range.through);
        }

        effects.push(SideEffect::KeysDropped { through: outcome.dropped_key });
        effects.push(SideEffect::TermsRemoved { through: outcome.dropped_key });
        self.note_removal(outcome.last_changed, outcome.last_expired_by_default, effects);
        if outcome.removed.is_unread {
            self.history.note_unread_truncation(task.range.through);
        }
        let gaps = Arc::make_mut(&mut self.history.removals.gaps);
        gaps.merge(&outcome.removed.gaps, self.history.manifest.change_count);
        gaps.has_kept_by_rule |= outcome.removed.has_kept_by_rule;
        effects.push(SideEffect::JobsRemoved {
            indexes: outcome.dropped_jobs,
            overrun: outcome.overrun,
            has_timers: task.due_clock.is_some(),
        });
        let current = self.history.manifest.min_reader_position();
        effects.push(SideEffect::StartMoved { former: former_min_position, current });
    }
}
