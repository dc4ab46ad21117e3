//! Which seals and rewrites are due (docs: design/retention.md, "Schedule"). A `volume` is the size of the leader's in bytes, or 0 if
//! that is unknown.

use crate::life_cycle::LifeCycle;
use crate::life_cycle::command::Work;
use crate::life_cycle::history::{Expiry, HistoryFile};
use crate::life_cycle::holds::Holds;
use crate::life_cycle::log_view::LogView;
use crate::life_cycle::retention::SnapshotPoint;
use crate::model::arithmetic::Minus;
use crate::model::limits;
use crate::model::range::Range;
use crate::types::Index;
use crate::types::settings::SEAL_BYTES;
use alloc::vec::Vec;
use core::time::Duration;

/// The longest time for which a snapshot point stays unsealed, and a file with held entries unexamined.
const MAX_INTERVAL: Duration = Duration::from_secs(3_600);
/// A seal or a merge takes at most one part in this many of a small volume.
const VOLUME_DIVISOR: u64 = 16;
/// The number of files in a merge.
const MERGE_WIDTH: core::ops::RangeInclusive<usize> = 4..=16;
/// Number of snapshot points over the shortest age of a rule.
const POINTS_PER_AGE: u32 = 8;
/// Number of merges of each kind that are offered. The leader needs a choice, in case a file is damaged.
const MERGE_CHOICES: usize = 64;

/// Why a file is examined for expired entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RewriteReason {
    /// It was last examined by other rules, or never.
    RulesChanged,
    /// Entries with a deadline have reached it: a `maxAge`, the deduplication window, or the due time of a timer.
    Deadline,
    /// The default retention has passed enough of its entries.
    DefaultRetention,
    /// Consumers and checkpoints have passed expired entries that they held.
    ReadersAdvanced,
    /// Queues may have finished expired jobs that they held.
    JobsRecheck,
}

fn within_volume(bytes: u64, volume: u64) -> u64 {
    if volume == 0 { bytes } else { bytes.min(volume / VOLUME_DIVISOR) }
}

/// The cost of rewriting a file, in bytes. One that compresses very well takes longer than its length suggests.
fn weight(file: &HistoryFile) -> u64 {
    file.length.max(file.entry_bytes / 8)
}

fn total_weight(files: &[HistoryFile]) -> u64 {
    files.iter().map(weight).sum()
}

fn merge_of(files: &[HistoryFile]) -> Option<Work> {
    Some(Work::Rewrite(Range { after: files.first()?.after, through: files.last()?.through }))
}

impl LifeCycle {
    /// The stored bytes from one seal to the next.
    pub(crate) fn seal_distance(&self, volume: u64, log: &LogView<'_>) -> u64 {
        within_volume(log.settings.seal_bytes, volume)
    }

    /// The size of the slots that are not sealed, in bytes.
    pub(crate) fn unsealed_bytes(&self, log: &LogView<'_>) -> u64 {
        log.stored_bytes.minus(self.history.sealed_point.stored_bytes)
    }

    /// The age at which entries are sealed, so that those with the shortest rule are never written.
    fn seal_age(&self) -> Duration {
        let rules = &self.history.rules;
        rules
            .shortest_age()
            .map_or(MAX_INTERVAL, |age| age.saturating_add(rules.removal_delay()).min(MAX_INTERVAL))
    }

    /// Whether a purge needs the log to be sealed beyond this point.
    fn does_purge_need_more_than(
        &self,
        point: &SnapshotPoint,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) -> bool {
        let deletions = &self.history.deletions;
        // The slots before the end of a sweep may have deleted bytes, and can be trimmed only once they are sealed.
        if point.slot < deletions.swept_at {
            return true;
        }
        // A sweep that has passed all files continues with a seal, up to its last tombstone.
        let Some(purge) = deletions.purge else { return false };
        let has_passed_all_files = purge.cursor >= self.history.manifest.sealed_through;
        has_passed_all_files && purge.target > point.index && self.ready_purge(log, holds).is_some()
    }

    /// Whether ages or a purge need a snapshot point after the `last` one.
    pub(crate) fn does_history_need_point(
        &self,
        last: &SnapshotPoint,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) -> bool {
        // An entry begins to age at the next point.
        let interval = match self.history.rules.shortest_age() {
            Some(age) => (age / POINTS_PER_AGE).min(MAX_INTERVAL),
            None => MAX_INTERVAL,
        };
        let has_new_entries = log.last_index > last.index;
        if has_new_entries && log.log_time.minus(last.log_time) >= interval {
            return true;
        }
        self.does_purge_need_more_than(last, log, holds)
    }

    /// The shortest span of log time that history waits for, if it waits. Log time must then advance in an idle log too.
    pub(crate) fn history_wait(&self, log: &LogView<'_>) -> Option<Duration> {
        inject!(IdleLogNeverExpires, return None);
        let (manifest, rules) = (&self.history.manifest, &self.history.rules);
        let awaits_seal = !rules.is_empty() && log.last_index > manifest.sealed_through;
        let awaits_rewrite =
            |file: &HistoryFile| file.expiry.due_at.is_some() || file.expiry.is_examined_periodically();
        let may_expire = awaits_seal || manifest.files.iter().any(awaits_rewrite);
        let is_in_grace_period = !rules.former.is_empty();
        let has_deletions = self.history.deletions.oldest().is_some();
        let waits = [
            may_expire.then(|| self.seal_age()),
            is_in_grace_period.then_some(rules.policy.grace_period),
            has_deletions.then_some(rules.policy.purge_within / 4),
        ];
        waits.into_iter().flatten().min()
    }

    /// The work that is due and can begin, most urgent first: the seal, the next step of a purge, expiry from the oldest file on,
    /// and merges.
    pub(crate) fn due_tasks(&self, volume: u64, log: &LogView<'_>, holds: &impl Holds) -> Vec<Work> {
        if log.is_demoted {
            return Vec::new();
        }
        let manifest = &self.history.manifest;
        let reader_hold = self.reader_hold(log, holds);
        let mut due = Vec::from_iter(self.due_seal(volume, log, holds));
        if let Some(purge) = self.ready_purge(log, holds)
            && let Some(file) =
                manifest.files_in(Range { after: purge.cursor, through: purge.target }).first()
        {
            due.push(Work::Rewrite(file.range()));
        }
        let median = self.median_of_stream_files();
        let settled = manifest.boundary_through(self.settled_index(log));
        let floors_current_through = self.floors_current_through(log);
        for file in &manifest.files {
            // Entries leave only below their floors. If one floor is stuck, the file is still examined for the others at times.
            let awaits_floor = file.through > floors_current_through
                && self.time_since_examination(&file.expiry, log) < MAX_INTERVAL;
            let reason = self.rewrite_reason(&file.expiry, reader_hold, log, holds);
            if reason.is_some_and(|reason| reason != RewriteReason::Deadline || !awaits_floor)
                || self.are_streams_due(&file.expiry, median, settled, log)
            {
                due.push(Work::Rewrite(file.range()));
            }
        }
        due.extend(self.due_merges(volume, log));
        due.retain(|work| self.range_of(*work).is_some());
        due
    }

    /// A seal ends at the first point that makes a file of the full size, or else at the last point that must not wait for that.
    fn due_seal(&self, volume: u64, log: &LogView<'_>, holds: &impl Holds) -> Option<Work> {
        let sealed = &self.history.sealed_point;
        let distance = self.seal_distance(volume, log);
        // Until its slots are trimmed, a seal only takes more space. So seals pause while the archive holds back the trim.
        let stored_twice = sealed.stored_bytes.minus(self.trimming.base.stored_bytes);
        if self.awaits_archive(sealed.slot) && stored_twice >= (2 * distance).max(volume / 8) {
            return None;
        }
        let unsealed = || self.trimming.points.iter().filter(|point| point.slot > sealed.slot);
        if let Some(full) = unsealed().find(|point| point.stored_bytes.minus(sealed.stored_bytes) >= distance)
        {
            return Some(Work::Seal(full.slot));
        }
        let is_purge_waiting = self.does_purge_need_more_than(sealed, log, holds);
        let point =
            unsealed().rfind(|point| is_purge_waiting || self.is_old_enough_to_seal(point, log, holds))?;
        Some(Work::Seal(point.slot))
    }

    fn is_old_enough_to_seal(&self, point: &SnapshotPoint, log: &LogView<'_>, holds: &impl Holds) -> bool {
        // After the floors have risen, the seal need not write the expired entries.
        if log.log_time.minus(point.log_time) >= self.seal_age()
            && point.index <= self.floors_current_through(log)
        {
            return true;
        }
        if !self.exceeds_retention(point, 1, log) {
            return false;
        }
        // Without rules, streams and timers, a trim drops the expired entries, and no seal is needed. That trim waits for unfinished jobs. So
        // does the seal that takes its place, or a rule that matches nothing would make entries go sooner.
        let replaces_trim =
            !self.history.has_only_default_retention() && point.index <= self.trim_limit(log, holds);
        replaces_trim || self.has_unfinished_timers(log, holds)
    }

    fn time_since_examination(&self, expiry: &Expiry, log: &LogView<'_>) -> Duration {
        // `examined_at` comes from the members' reports, and apply does not validate it.
        log.log_time.saturating_sub(expiry.examined_at)
    }

    /// Whether a file is examined for entries that `keepLast` or `maxIdle` no longer keeps. Only newer entries of their streams can
    /// cause that. So it waits until the files with such streams have doubled, as with Kafka's dirty ratio, or for a while.
    fn are_streams_due(
        &self,
        expiry: &Expiry,
        median: Option<Index>,
        settled: Index,
        log: &LogView<'_>,
    ) -> bool {
        let Some(known_through) = expiry.streams_through else { return false };
        if known_through >= settled {
            return false;
        }
        let have_doubled = median.is_some_and(|median| known_through <= median);
        have_doubled || self.time_since_examination(expiry, log) >= self.seal_age()
    }

    /// At least half of the bytes of the files with `keepLast` or `maxIdle` are after this index.
    fn median_of_stream_files(&self) -> Option<Index> {
        let files = self.history.manifest.files.iter().filter(|file| file.expiry.streams_through.is_some());
        let half = files.clone().map(weight).sum::<u64>() / 2;
        let mut newer = 0;
        for file in files.rev() {
            newer += weight(file);
            if newer >= half {
                return Some(file.after);
            }
        }
        None
    }

    /// Why the file with this summary is due for a rewrite because entries have expired. Readers hold the entries after
    /// `reader_hold`. Purges, merges and the rules `keepLast` and `maxIdle` are scheduled separately.
    ///
    /// A rewrite copies the whole file, so it waits until it frees about half of what may expire. Deadlines keep the last few
    /// entries from staying forever. This only schedules the work: the task decides on each entry.
    pub(super) fn rewrite_reason(
        &self,
        expiry: &Expiry,
        reader_hold: Index,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) -> Option<RewriteReason> {
        if expiry.rules_version != Some(self.history.rules.version) {
            return Some(RewriteReason::RulesChanged);
        }
        if let Some(kept) = expiry.kept_by_default {
            let is_half_expired = kept.is_half_passed_by(self.default_cutoff(1, log));
            // With a retention of 7 days, the first of these entries is 14 days old.
            let is_first_long_expired = self.default_cutoff(2, log) > kept.after;
            if is_half_expired || is_first_long_expired {
                return Some(RewriteReason::DefaultRetention);
            }
        }
        let has_waited_long = self.time_since_examination(expiry, log) >= MAX_INTERVAL;
        if let Some(held) = expiry.held_by_readers {
            let is_any_released = reader_hold > held.after;
            if held.is_half_passed_by(reader_hold) || (has_waited_long && is_any_released) {
                return Some(RewriteReason::ReadersAdvanced);
            }
        }
        // The state cannot always count the finished jobs, so after a long wait the file is examined in any case.
        if let Some(jobs) = expiry.held_by_queues
            && (has_waited_long || self.are_half_finished(jobs, expiry, log, holds))
        {
            return Some(RewriteReason::JobsRecheck);
        }
        let is_past_deadline = expiry.due_at.is_some_and(|due| due <= log.log_time);
        inject!(SealedEntriesNeverExpire, is_past_deadline = false);
        if is_past_deadline {
            return Some(RewriteReason::Deadline);
        }
        None
    }

    /// Whether the queues that held a file's jobs are known to hold at most half as many now.
    fn are_half_finished(&self, jobs: Range, expiry: &Expiry, log: &LogView<'_>, holds: &impl Holds) -> bool {
        let mut unfinished = 0;
        for queue in self.queue_holds(jobs, log, holds) {
            let has_lost_its_hold = queue.overdue_through >= jobs.through;
            if !expiry.queues.may_contain(queue.id) || has_lost_its_hold {
                continue;
            }
            // The jobs that a queue has not reached have no records, so they cannot be counted.
            if queue.min_cursor.index < jobs.through {
                return false;
            }
            unfinished += queue.records.len() as u64;
        }
        unfinished <= expiry.job_count / 2
    }

    /// Size-tiered merges of adjacent files, widest first.
    fn due_merges(&self, volume: u64, log: &LogView<'_>) -> Vec<Work> {
        let files = &self.history.manifest.files;
        let runs = MERGE_WIDTH.rev().flat_map(|width| files.windows(width));
        let mut merges =
            Vec::from_iter(runs.filter(|run| self.is_worth_merging(run, volume, log)).take(MERGE_CHOICES));
        // The manifest is bounded, so the files of a large log must grow beyond the usual size, the smallest pairs first.
        if files.len() >= limits::HISTORY_FILES / 4 * 3 {
            let mut pairs = Vec::from_iter(files.windows(2));
            pairs.sort_by_key(|pair| total_weight(pair));
            merges.extend(pairs.into_iter().take(MERGE_CHOICES));
        }
        merges.into_iter().filter_map(merge_of).collect()
    }

    fn is_worth_merging(&self, run: &[HistoryFile], volume: u64, log: &LogView<'_>) -> bool {
        let total = total_weight(run);
        if total > within_volume(SEAL_BYTES, volume) {
            return false;
        }
        run.iter().all(|file| {
            // If each merge at least doubles an entry's file, the entry is copied a logarithmic number of times.
            let is_doubled = 2 * weight(file) <= total;
            let is_rewritten_soon = file.expiry.due_at.is_some_and(|due| due <= log.log_time + MAX_INTERVAL);
            is_doubled && !is_rewritten_soon
        })
    }
}
