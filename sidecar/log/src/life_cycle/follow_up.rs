//! How the life cycle checks and takes the steps of the leader's follow-up work.

use super::LifeCycle;
use super::deletion::{FollowUp, Lane};
use super::log_view::LogView;
use super::retention::{Floor, TimerRelease};
use crate::model::conflicts::ConflictWindow;
use crate::model::entry::{Entry, JobPosition, SystemEntryKind};
use crate::model::errors::Undecided;
use crate::types::Index;
use alloc::sync::Arc;

/// Why a step has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepError {
    /// It would append an entry that is not of its kind of markers.
    WrongMarker,
    /// The log may have changed under its search, so the leader must search again.
    Outdated,
}

impl From<Undecided> for StepError {
    fn from(_: Undecided) -> StepError {
        StepError::Outdated
    }
}

/// Moves one of the floor's cursors. `next_release` has the timers that are due now.
fn advance(floor: &mut Floor, lane: Lane, to: JobPosition, next_release: TimerRelease) {
    match lane {
        Lane::TypeAge | Lane::CategoryAge => {
            (floor.age_scanned, floor.index) = (to.index, floor.index.max(to.index))
        }
        Lane::Idle => floor.idle_scanned = to.index,
        Lane::Timers if to < floor.timers.due => floor.timers.scanned = to,
        Lane::Timers => floor.timers = TimerRelease { scanned: floor.timers.due, ..next_release },
    }
}

impl LifeCycle {
    /// Whether a deletion lacks its redaction markers, or may have jobs that are not cancelled yet.
    pub(crate) fn has_unfollowed_deletions(&self) -> bool {
        self.history.removals.followed.through < self.history.deletions.last
    }

    /// Checks that a step has the right kind of markers, and that nothing on which its search depends has changed since.
    pub(crate) fn check_step(
        &self,
        step: &FollowUp,
        markers: &[Entry],
        conflicts: &ConflictWindow,
        log: &LogView<'_>,
    ) -> Result<(), StepError> {
        let removals = &self.history.removals;
        let (is_current, kind, checked) = match step {
            FollowUp::Expiry { version, to, checked, .. } => {
                let has_same_rules = *version == removals.floors.version;
                inject!(ExpiryIgnoresNewRules, has_same_rules = true);
                (has_same_rules && to.index <= log.last_index, SystemEntryKind::Idle, *checked)
            }
            FollowUp::Deaths { checked, .. } => {
                return self.check_reports(*checked, markers, conflicts, log);
            }
            FollowUp::Deletions { from, to, checked, .. } => {
                let is_next =
                    *from == removals.followed && from <= to && to.through <= self.history.deletions.last;
                (is_next, SystemEntryKind::Redaction, *checked)
            }
        };
        if markers.iter().any(|marker| marker.system_kind() != Some(kind)) {
            return Err(StepError::WrongMarker);
        }
        if !is_current {
            return Err(StepError::Outdated);
        }
        inject!(IdleMarkerUnconditional, return Ok(()));
        for marker in markers {
            // A stream that has grown since the search has not expired, and one that was deleted must not be named again.
            let conflict = match marker.redacted_stream() {
                Some(_) if self.history.deletions.last <= checked => continue,
                Some(tag) => log.hasher.tag(tag).tombstone(),
                None => log.hasher.tag(marker.tags().next().unwrap_or_default()),
            };
            if conflicts.search(checked)?.contains(conflict)? {
                return Err(StepError::Outdated);
            }
        }
        Ok(())
    }

    fn check_reports(
        &self,
        checked: Index,
        reports: &[Entry],
        conflicts: &ConflictWindow,
        log: &LogView<'_>,
    ) -> Result<(), StepError> {
        if reports
            .iter()
            .any(|report| !report.is_death_report() || report.system_kind().is_some() || report.has_due())
        {
            return Err(StepError::WrongMarker);
        }
        inject!(DeathRevivesStream, return Ok(()));
        if self.history.deletions.last_tombstone <= checked {
            return Ok(());
        }
        // A report must not revive a stream that has ended since the search.
        for tag in reports.iter().flat_map(Entry::tags) {
            if conflicts.search(checked)?.contains(log.hasher.tag(tag).tombstone())? {
                return Err(StepError::Outdated);
            }
        }
        Ok(())
    }

    /// Advances the cursor of a checked step, whose `markers` were just appended from the index `first` on.
    pub(crate) fn take_step(&mut self, step: &FollowUp, first: Index, markers: &[Entry], log: &LogView<'_>) {
        let removals = &mut self.history.removals;
        match step {
            FollowUp::Expiry { lane, name, to, .. } => {
                let next_release =
                    TimerRelease { due: log.due_position, noted_at: log.log_time, ..TimerRelease::default() };
                let floors = Arc::make_mut(&mut removals.floors);
                let records = if *lane == Lane::TypeAge { &mut floors.types } else { &mut floors.categories };
                if let Some(floor) = records.get_mut(name) {
                    advance(floor, *lane, *to, next_release);
                }
                for (index, tag) in (first.0..).map(Index).zip(markers.iter().flat_map(Entry::tags)) {
                    floors.note_marker(tag, index);
                    self.history.deletions.last_tombstone = index;
                }
                floors.note_change(log.last_index);
            }
            FollowUp::Deletions { to, .. } => {
                removals.followed = *to;
                if !markers.is_empty() {
                    removals.last_redaction_marker = log.last_index;
                }
            }
            // The cursor of these reports is in their queue.
            FollowUp::Deaths { .. } => {}
        }
    }
}
