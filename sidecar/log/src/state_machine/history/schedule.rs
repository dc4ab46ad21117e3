//! Which seals and rewrites are due (docs: history.md, "Schedule"). A `volume` is the size of the leader's in bytes, or 0 if
//! that is unknown.

use super::operation::Work;
use crate::history::{HistoryFile, Range, SnapshotPoint};
use crate::limits;
use crate::state_machine::SystemState;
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

fn within_volume(bytes: u64, volume: u64) -> u64 {
    if volume == 0 { bytes } else { bytes.min(volume / VOLUME_DIVISOR) }
}

/// The cost of rewriting a file, in bytes. One that compresses very well takes longer than its length suggests.
fn weight(file: &HistoryFile) -> u64 {
    file.length.max(file.entry_bytes / 8)
}

fn rewrite(files: &[HistoryFile]) -> Option<Work> {
    Some(Work::Rewrite(Range { after: files.first()?.after, through: files.last()?.through }))
}

impl SystemState {
    /// The stored bytes from one seal to the next.
    pub fn seal_distance(&self, volume: u64) -> u64 {
        within_volume(self.settings.seal_bytes, volume)
    }

    /// The size of the slots that are not sealed, in bytes.
    pub fn unsealed_bytes(&self) -> u64 {
        self.stored_bytes.saturating_sub(self.history.sealed_point.stored_bytes)
    }

    /// The age at which entries are sealed, so that those with the shortest rule are never written.
    fn seal_age(&self) -> Duration {
        self.history.rules.shortest_age().map_or(MAX_INTERVAL, |age| age.min(MAX_INTERVAL))
    }

    /// The default retention, times a factor, keeps the entries after this index.
    pub(super) fn default_floor(&self, times: u32) -> Index {
        self.timeline.last_index(|point| self.exceeds_retention(point, times))
    }

    /// Whether a purge needs the log to be sealed beyond this point.
    fn does_purge_need_more_than(&self, point: &SnapshotPoint) -> bool {
        let deletions = &self.history.deletions;
        point.slot < deletions.swept_at
            || deletions.purge.is_some_and(|purge| {
                purge.cursor >= self.history.manifest.sealed_through && purge.target > point.index
            }) && self.ready_purge(self.reader_hold()).is_some()
    }

    /// Whether ages or a purge need a snapshot point after the `last` one.
    pub fn does_history_need_point(&self, last: &SnapshotPoint) -> bool {
        let interval = self.history.rules.shortest_age().map_or(MAX_INTERVAL, |age| age / POINTS_PER_AGE);
        self.last_index > last.index
            && self.log_time.saturating_sub(last.log_time) >= interval.min(MAX_INTERVAL)
            || self.does_purge_need_more_than(last)
    }

    /// The shortest span of log time that history waits for, if it waits. Log time must then advance in an idle log too.
    pub fn history_wait(&self) -> Option<Duration> {
        let history = &self.history;
        let waits = |HistoryFile { expiry, .. }: &HistoryFile| {
            expiry.due_at.is_some()
                || expiry.streams_through.is_some()
                || expiry.held.or(expiry.jobs).is_some()
        };
        let may_expire = !history.rules.is_empty() && self.last_index > history.manifest.sealed_through
            || history.manifest.files.iter().any(waits);
        let purge = history.deletions.oldest();
        let timers = [
            may_expire.then(|| self.seal_age()),
            history.rules.grace_ends_at().map(|_| history.rules.policy.grace_period),
            purge.map(|_| history.rules.policy.purge_within / 4),
        ];
        timers.into_iter().flatten().min().filter(|_| !mutant!(IdleLogNeverExpires))
    }

    /// The work that is due and can begin: the seal, the next step of a purge, expiry from the oldest file on, and merges.
    pub fn due_tasks(&self, volume: u64) -> Vec<Work> {
        if self.is_demoted() {
            return Vec::new();
        }
        let (manifest, hold) = (&self.history.manifest, self.reader_hold());
        let purged = self.ready_purge(hold).and_then(|purge| {
            manifest.files_in(Range { after: purge.cursor, through: purge.target }).first()
        });
        let outgrown = self.streams_outgrown_through();
        let have_streams_changed = |file: &HistoryFile| {
            let through = file.expiry.streams_through.filter(|through| *through < manifest.sealed_through);
            through.is_some_and(|through| {
                Some(through) <= outgrown || self.age_of_examination(file) >= self.seal_age()
            })
        };
        let expired =
            manifest.files.iter().filter(|file| self.is_expiry_due(file, hold) || have_streams_changed(file));
        let rewrites = purged.into_iter().chain(expired).map(|file| Work::Rewrite(file.range()));
        let all = self.due_seal(volume).into_iter().chain(rewrites).chain(self.due_merges(volume));
        all.filter(|work| self.range_of(*work).is_some()).collect()
    }

    fn due_seal(&self, volume: u64) -> Option<Work> {
        let (sealed, distance) = (&self.history.sealed_point, self.seal_distance(volume));
        // Until its slots are trimmed, a seal only takes more space.
        let untrimmed = sealed.stored_bytes.saturating_sub(self.trimming.base.stored_bytes);
        if self.awaits_archive(sealed.slot) && untrimmed >= (2 * distance).max(volume / 8) {
            return None;
        }
        let is_urgent = self.does_purge_need_more_than(sealed);
        let is_old = |point: &&SnapshotPoint| {
            is_urgent
                || self.log_time.saturating_sub(point.log_time) >= self.seal_age()
                || self.exceeds_retention(point, 1)
                    && (!self.history.rules.is_empty() || self.has_unfinished_timers())
        };
        let mut points = self.trimming.points.iter().filter(|point| point.slot > sealed.slot);
        let full =
            points.clone().find(|point| point.stored_bytes.saturating_sub(sealed.stored_bytes) >= distance);
        full.or_else(|| points.rfind(is_old)).map(|point| Work::Seal(point.slot))
    }

    fn age_of_examination(&self, file: &HistoryFile) -> Duration {
        self.log_time.saturating_sub(file.expiry.examined_at)
    }

    /// Half of the bytes of the files with `keepLast` or `maxIdle` are after this index, as with Kafka's dirty ratio.
    fn streams_outgrown_through(&self) -> Option<Index> {
        let mut files =
            self.history.manifest.files.iter().filter(|file| file.expiry.streams_through.is_some());
        let mut left = files.clone().map(weight).sum::<u64>() / 2;
        let middle = files.rfind(|file| {
            left = left.saturating_sub(weight(file));
            left == 0
        });
        middle.map(|file| file.after)
    }

    /// Whether enough of the file has expired, or some of it for long enough. Readers hold the entries after `hold`.
    pub(super) fn is_expiry_due(&self, file: &HistoryFile, hold: Index) -> bool {
        let expiry = &file.expiry;
        let is_half_passed = |range: Range, index: Index| index.0 > range.after.0.midpoint(range.through.0);
        let is_stale = self.age_of_examination(file) >= MAX_INTERVAL;
        let are_half_finished = |jobs: Range| {
            let holds =
                self.queue_holds(jobs).into_iter().filter(|queue| expiry.queues >> (queue.id % 64) & 1 == 1);
            let mut holds = holds.filter(|queue| queue.overdue < jobs.through);
            let rows = holds.try_fold(0, |rows, queue| {
                (queue.floor.index >= jobs.through).then(|| rows + queue.rows.len())
            });
            rows.is_some_and(|rows| rows as u64 <= expiry.job_count / 2)
        };
        expiry.rules != Some(self.history.rules.version)
            || expiry.due_at.is_some_and(|due| due <= self.log_time && !mutant!(SealedEntriesNeverExpire))
            || expiry.by_default.is_some_and(|range| {
                is_half_passed(range, self.default_floor(1)) || self.default_floor(2) > range.after
            })
            || expiry.held.is_some_and(|range| is_half_passed(range, hold) || is_stale && hold > range.after)
            || expiry.jobs.is_some_and(|range| is_stale || are_half_finished(range))
    }

    /// Size-tiered merges: each at least doubles a file, so an entry is merged a logarithmic number of times.
    fn due_merges(&self, volume: u64) -> impl Iterator<Item = Work> {
        let files = &self.history.manifest.files;
        let total = |files: &[HistoryFile]| files.iter().map(weight).sum::<u64>();
        let soon = self.log_time.saturating_add(MAX_INTERVAL);
        let is_worthwhile = move |run: &&[HistoryFile]| {
            let sum = total(run);
            sum <= within_volume(SEAL_BYTES, volume)
                && run
                    .iter()
                    .all(|file| 2 * weight(file) <= sum && file.expiry.due_at.is_none_or(|due| due > soon))
        };
        let balanced = MERGE_WIDTH.rev().flat_map(|width| files.windows(width)).filter(is_worthwhile);
        // The manifest is bounded, so the files of a large log grow instead. There is a choice, in case one is damaged.
        let mut pairs: Vec<_> =
            files.windows(2).filter(|_| files.len() >= limits::HISTORY_FILES / 4 * 3).collect();
        pairs.sort_by_key(|pair| total(pair));
        balanced.take(64).chain(pairs.into_iter().take(64)).filter_map(rewrite)
    }
}
