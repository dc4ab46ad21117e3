//! Tombstones as they are applied, and the stages of their purge (docs: design/retention.md, "Purging").
//!
//! A deletion hides entries at once. Their bytes leave in stages, each with the index of the last deletion that has passed it:
//!
//! | stage | watermark | then the bytes are gone from |
//! |---|---|---|
//! | tasks sweep over the files | `manifest.purged_through` | the files that the manifest lists |
//! | the log is trimmed past the sweep | `deletions.trimmed` | the slots and snapshots too |
//! | each member clears its volume | `progress.cleared_through` | that member's whole volume |

use super::LifeCycle;
use super::deletion::{Boundary, Cohorts, change_list, push_bounded};
use super::history::{Manifest, Purge};
use super::holds::Holds;
use super::log_view::LogView;
use super::side_effects::{SideEffect, SideEffects};
use crate::model::arithmetic::{Minus, log_time_after};
use crate::model::limits;
use crate::model::range::Range;
use crate::types::settings::Settings;
use crate::types::{Index, MemberId};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// What a purge waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PurgeDelay {
    /// It begins by itself after this much log time.
    Schedule(Duration),
    /// The leader has yet to append redaction markers, or to cancel jobs.
    FollowUp,
    /// The newest checkpoint of this name is before the last tombstone.
    Checkpoint(String),
    /// The archive lacks files or slots that are to be replaced.
    Archive,
    /// This many files remain to be examined.
    Files(usize),
    /// The log has not been sealed and trimmed yet.
    Trim,
    /// This member has not cleared its volume.
    Member(MemberId),
}

/// How far deletions are purged from the volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeStatus {
    /// No member's volume has what was deleted up to this index.
    pub through: Index,
    /// The same for the archive; `None` if the log has none.
    pub archive_through: Option<Index>,
    /// The newest deletion; all are purged if `through` has reached it.
    pub last_deletion: Index,
    /// The age of the oldest deletion that is not purged, in log time.
    pub age: Option<Duration>,
    /// What the purge waits for.
    pub delays: Vec<PurgeDelay>,
}

/// The index after which the first file begins that a sweep at `cursor` has not passed, or else the end of the sealed entries.
fn next_unswept(manifest: &Manifest, cursor: Index) -> Index {
    let unswept = manifest.files_in(Range { after: cursor, through: manifest.sealed_through });
    unswept.first().map_or(manifest.sealed_through, |file| file.after)
}

impl LifeCycle {
    /// The deletions that wait for a purge, if any do.
    fn cohorts(&self, log: &LogView<'_>) -> Option<Cohorts<'_>> {
        Some(Cohorts {
            since: self.history.deletions.waiting_since?,
            boundaries: self.history.purge_boundaries(),
            last: self.history.deletions.last,
            now: log.log_time,
            purge_within: self.history.rules.policy.purge_within,
        })
    }

    /// Below its format level all waiting deletions are one cohort, so that a purge takes them all.
    pub(super) fn close_cohort_if_due(&mut self, log: &LogView<'_>) {
        if log.settings.format_level < Settings::PARTIAL_PURGE_LEVEL
            || !self.cohorts(log).is_some_and(|cohorts| cohorts.is_newest_closed())
        {
            return;
        }
        let deletions = &self.history.deletions;
        let boundary =
            Boundary { last: deletions.last, pending: deletions.pending, next_since: log.log_time };
        change_list(&mut self.history.purge_boundaries, |boundaries| push_bounded(boundaries, boundary));
        self.deletion_shares.add_boundary();
    }

    /// Starts a purge of all deletions so far, which may begin its sweep after `delay`. A purge in progress starts over if there
    /// are newer deletions, because the files that it has passed may have their entries.
    pub(super) fn start_purge(&mut self, delay: Duration, log: &LogView<'_>) {
        let deletions = &mut self.history.deletions;
        let not_before = log_time_after(log.log_time, delay);
        if let Some(since) = deletions.waiting_since.take() {
            let since = deletions.purge.map_or(since, |unfinished| unfinished.since);
            self.deletion_shares.start_purge();
            self.history.purge_boundaries = None;
            deletions.purge = Some(Purge {
                target: deletions.last,
                cursor: Index(0),
                not_before,
                count: deletions.pending,
                since,
            });
        }
        if let Some(purge) = &mut deletions.purge {
            purge.not_before = purge.not_before.min(not_before);
        }
    }

    /// Starts a purge that spares the deletions which readers may not have seen yet. No purge is in progress.
    fn start_automatic_purge(&mut self, log: &LogView<'_>, holds: &impl Holds) {
        // Subscribers and conditions in flight must get to see the newest tombstones.
        let delay = log.settings.deduplication_window.min(self.history.rules.policy.purge_within / 32);
        let Some((end, since)) =
            self.end_of_automatic_purge(log, holds).zip(self.history.deletions.waiting_since)
        else {
            return self.start_purge(delay, log);
        };
        let boundaries = self.history.purge_boundaries();
        let (Boundary { last, pending, next_since }, later) = (boundaries[end], boundaries.len() - 1 - end);
        change_list(&mut self.history.purge_boundaries, |boundaries| _ = boundaries.drain(..=end));
        self.deletion_shares.start_purge_at(later);
        let not_before = log_time_after(log.log_time, delay);
        let deletions = &mut self.history.deletions;
        deletions.waiting_since = Some(next_since);
        deletions.purge = Some(Purge { target: last, cursor: Index(0), not_before, count: pending, since });
    }

    /// The position of the boundary at which that purge ends; `None` if it takes all deletions.
    fn end_of_automatic_purge(&self, log: &LogView<'_>, holds: &impl Holds) -> Option<usize> {
        let consumers = holds.consumers().map(|consumer| self.reader_limit(consumer, log));
        let earliest = self.cohorts(log)?.end_of_purge(consumers.fold(log.last_index, Index::min))?;
        // Deletions are rejected once the table or a share is full. So the purge must free half of whichever is nearly full.
        let (boundaries, pending) = (self.history.purge_boundaries(), self.history.deletions.pending);
        (earliest..boundaries.len()).find(|end| {
            let is_table_relieved = !self.is_table_nearly_full() || 2 * boundaries[*end].pending >= pending;
            is_table_relieved && self.deletion_shares.are_relieved_at(boundaries.len() - 1 - end, pending)
        })
    }

    fn is_table_nearly_full(&self) -> bool {
        self.history.deletions.pending >= limits::TOMBSTONES / 8 * 7
    }

    /// The log time until the next purge starts by itself. An eighth of the deadline is left for the work.
    fn time_to_purge(&self, now: Duration) -> Option<Duration> {
        let waited = now.minus(self.history.deletions.waiting_since?);
        Some((self.history.rules.policy.purge_within / 8 * 7).saturating_sub(waited))
    }

    /// The purge in progress, if its delay is over and nothing holds it.
    pub(super) fn ready_purge(&self, log: &LogView<'_>, holds: &impl Holds) -> Option<Purge> {
        let purge = self.history.deletions.purge?;
        let is_held = purge.target > self.purge_hold(log, holds) || self.awaits_follow_up(&purge);
        (purge.not_before <= log.log_time && !is_held).then_some(purge)
    }

    /// A purge removes the postings by which the leader finds the jobs and the other streams of a deleted one.
    fn awaits_follow_up(&self, purge: &Purge) -> bool {
        inject!(PurgeBeforeFollowUp, return false);
        self.history.removals.followed.through < purge.target
    }

    /// Whether [`LifeCycle::advance_purge`] may change the life cycle at log time `now`.
    pub(super) fn may_advance_purge(&self, now: Duration) -> bool {
        let (manifest, deletions) = (&self.history.manifest, &self.history.deletions);
        if deletions.last == Index(0) {
            return false;
        }
        if deletions.trimmed != manifest.purged_through || deletions.clearing_since.is_some() {
            return true;
        }
        match deletions.purge {
            Some(purge) => {
                purge.cursor >= purge.target || next_unswept(manifest, purge.cursor) > purge.cursor
            }
            None => self.is_purge_due(now),
        }
    }

    /// Moves deletions on through the stages of their purge, as far as that needs no task.
    pub(super) fn advance_purge(&mut self, log: &LogView<'_>, holds: &impl Holds, effects: &mut SideEffects) {
        if self.is_purge_due(log.log_time) {
            self.start_automatic_purge(log, holds);
        }
        if let Some(purge) = self.history.deletions.purge {
            effects.push(SideEffect::CheckpointsNeeded { through: purge.target });
        }
        let purged_before = self.history.manifest.purged_through;
        self.advance_sweep(log);

        let purged_through = self.history.manifest.purged_through;
        if purged_through > purged_before {
            effects.push(SideEffect::Purged { through: purged_through });
        }
        let is_trimmed_past_sweep = self.trimming.base.slot >= self.history.deletions.swept_at;
        inject!(PurgeSkipsSlots, is_trimmed_past_sweep = true);
        if is_trimmed_past_sweep {
            self.history.deletions.trimmed = purged_through;
        }
        if self.history.deletions.clearing_since.is_some() && self.cleared_through(log) >= purged_through {
            self.history.deletions.clearing_since = None;
        }
    }

    /// A purge may rewrite every file, so it collects deletions for as long as the deadline and the table of tombstones allow.
    fn is_purge_due(&self, now: Duration) -> bool {
        let deletions = &self.history.deletions;
        // Each sweep moves the slot that the trim must reach, so a series of them could keep the first from finishing.
        let awaits_trim = deletions.trimmed != self.history.manifest.purged_through;
        if deletions.purge.is_some() || awaits_trim {
            return false;
        }
        let is_deadline_near = self.time_to_purge(now) == Some(Duration::ZERO);
        is_deadline_near
            || self.is_table_nearly_full()
            || self.deletion_shares.is_any_nearly_used(deletions.pending)
    }

    /// Moves the sweep over sealed ranges that have no file, and ends it at its target.
    fn advance_sweep(&mut self, log: &LogView<'_>) {
        let manifest = &mut self.history.manifest;
        let deletions = &mut self.history.deletions;
        let Some(purge) = &mut deletions.purge else { return };
        purge.cursor = purge.cursor.max(next_unswept(manifest, purge.cursor));
        if purge.cursor < purge.target {
            return;
        }
        debug_assert!(manifest.purged_through < purge.target, "each purge has a new deletion");
        Arc::make_mut(manifest).purged_through = purge.target;
        deletions.pending = deletions.pending.minus(purge.count);
        for boundary in self.history.purge_boundaries.iter_mut().flatten() {
            boundary.pending = boundary.pending.minus(purge.count);
        }
        deletions.clearing_since.get_or_insert(purge.since);
        // The slot that is being applied.
        deletions.swept_at = log.applied.next();
        deletions.purge = None;
        self.deletion_shares.finish_purge();
    }

    /// No member's volume has what was deleted up to this index.
    fn cleared_through(&self, log: &LogView<'_>) -> Index {
        let members = log.configuration().members.keys();
        members
            .map(|member| self.history.progress_of(*member).cleared_through)
            .fold(self.history.deletions.trimmed, Index::min)
    }

    /// How far deletions are purged, and what delays the rest.
    pub(crate) fn purge_status(&self, log: &LogView<'_>, holds: &impl Holds) -> PurgeStatus {
        let deletions = &self.history.deletions;
        PurgeStatus {
            through: self.cleared_through(log),
            archive_through: self.archive.map(|_| deletions.archive_purged),
            last_deletion: deletions.last,
            age: deletions.oldest().map(|since| log.log_time.minus(since)),
            delays: self.purge_delays(log, holds),
        }
    }

    /// All that deletions wait for, in the order of the stages.
    fn purge_delays(&self, log: &LogView<'_>, holds: &impl Holds) -> Vec<PurgeDelay> {
        let deletions = &self.history.deletions;
        let mut delays = Vec::new();
        let time_to_sweep = match deletions.purge {
            Some(purge) => purge.not_before.saturating_sub(log.log_time),
            None => self.time_to_purge(log.log_time).unwrap_or_default(),
        };
        if !time_to_sweep.is_zero() {
            delays.push(PurgeDelay::Schedule(time_to_sweep));
        }
        if let Some(purge) = &deletions.purge {
            self.add_sweep_delays(purge, &mut delays, log, holds);
        } else if deletions.trimmed < self.history.manifest.purged_through {
            let awaits_archive = self.awaits_archive(deletions.swept_at);
            delays.push(if awaits_archive { PurgeDelay::Archive } else { PurgeDelay::Trim });
        }
        for &member in log.configuration().members.keys() {
            if self.history.progress_of(member).cleared_through < deletions.trimmed {
                delays.push(PurgeDelay::Member(member));
            }
        }
        delays
    }

    fn add_sweep_delays(
        &self,
        purge: &Purge,
        delays: &mut Vec<PurgeDelay>,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) {
        if self.awaits_follow_up(purge) {
            delays.push(PurgeDelay::FollowUp);
        }
        for checkpoint in holds.checkpoints() {
            if self.reader_limit(checkpoint, log) < purge.target {
                delays.push(PurgeDelay::Checkpoint(checkpoint.name.into()));
            }
        }
        let unswept = self.history.manifest.files_in(Range { after: purge.cursor, through: purge.target });
        delays.push(match unswept.first() {
            Some(next) if !self.is_archived(next) => PurgeDelay::Archive,
            Some(_) => PurgeDelay::Files(unswept.len()),
            // The rest is still in slots.
            None => PurgeDelay::Trim,
        });
    }
}
