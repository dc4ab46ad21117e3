//! The invariants of the life cycle.

use super::LifeCycle;
use super::deletion::MAX_BOUNDARIES;
use super::log_view::LogView;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use alloc::collections::BTreeSet;

impl LifeCycle {
    pub(crate) fn check_invariants(&self, log: &LogView<'_>) -> Result<(), Violation> {
        let end = log.end_point();
        self.trimming.check_invariants(&end)?;
        self.timeline.check_invariants(&end)?;
        self.overhead.check_invariants(&end)?;
        self.hold_limits.check_invariants(log.log_time)?;
        self.check_history_invariants(log)
    }

    fn check_history_invariants(&self, log: &LogView<'_>) -> Result<(), Violation> {
        const PART: &str = "history";
        let history = &self.history;
        let (manifest, sealed) = (&history.manifest, &history.sealed_point);
        manifest.check_invariants()?;
        history.rules.check_invariants(log.log_time)?;
        history.removals.floors.check_invariants(log.last_index)?;
        self.ages.check_invariants(log.last_index, log.log_time)?;
        ensure_le!(PART, history.removals.followed.through, history.deletions.last);
        ensure_le!(
            PART,
            history.truncated_through().max(history.removals.gaps.lost_through),
            manifest.last_expired_by_default
        );

        // Reads take the entries after the sealed point from slots, so those must not be trimmed.
        let is_retained = *sealed == self.trimming.base || self.trimming.points.contains(sealed);
        ensure!(PART, is_retained, "it is sealed to {sealed:?}, which is no snapshot point of the log");
        let through = manifest.sealed_through;
        ensure!(PART, sealed.index == through, "it is sealed to {sealed:?}, but the manifest to {through}");
        // Members and the archive name files by their versions.
        let versions = BTreeSet::from_iter(manifest.files.iter().map(|file| file.version));
        ensure!(PART, versions.len() == manifest.files.len(), "two files have the same version");
        ensure_le!(PART, history.tiering.recalled, history.tiering.epoch);
        ensure!(
            PART,
            self.archive.is_some() || history.archived == 0,
            "files are archived without an archive"
        );

        self.check_task_invariants()?;
        self.check_deletion_invariants(log)
    }

    fn check_task_invariants(&self) -> Result<(), Violation> {
        const PART: &str = "task";
        let history = &self.history;
        let Some(task) = &history.task else {
            ensure!(PART, history.reports.is_empty(), "there are reports, but no task");
            return Ok(());
        };
        ensure!(PART, task.id == history.last_task, "task {} is not the newest", task.id);
        ensure_le!(PART, task.purge, history.deletions.last);
        // Otherwise its commit would drop entries that it has not read.
        let range = task.range;
        let has_its_input = match task.seal {
            Some(point) => range.after == history.manifest.sealed_through && range.through == point.index,
            None => self.whole_files(range).is_some(),
        };
        ensure!(PART, has_its_input, "its range {range} does not fit the manifest");
        Ok(())
    }

    fn check_deletion_invariants(&self, log: &LogView<'_>) -> Result<(), Violation> {
        const PART: &str = "deletions";
        let (deletions, manifest) = (&self.history.deletions, &self.history.manifest);
        // A deletion passes the stages in order.
        ensure_le!(PART, deletions.trimmed, manifest.purged_through);
        ensure_le!(PART, manifest.purged_through, deletions.last);
        ensure_le!(PART, deletions.last, deletions.last_tombstone);
        ensure_le!(PART, deletions.last_tombstone, log.last_index);
        ensure_le!(PART, deletions.swept_at, log.applied);
        ensure_le!(PART, deletions.pending, limits::TOMBSTONES);
        ensure_le!(PART, deletions.waiting_since, Some(log.log_time));
        ensure_le!(PART, deletions.clearing_since, Some(log.log_time));

        let (mut taken_through, mut in_purge) = (manifest.purged_through, 0);
        if let Some(purge) = deletions.purge {
            let is_unfinished = purge.cursor.max(manifest.purged_through) < purge.target;
            ensure!(PART, is_unfinished, "{purge:?} has reached its target, but has not ended");
            ensure_le!(PART, purge.target, deletions.last);
            ensure_le!(PART, purge.count, deletions.pending);
            ensure_le!(PART, purge.since, log.log_time);
            (taken_through, in_purge) = (purge.target, purge.count);
        }
        // A deletion that no purge has taken needs a deadline, or its bytes would stay forever.
        let is_any_waiting = deletions.last > taken_through;
        let has_deadline = deletions.waiting_since.is_some();
        let is_any_counted = deletions.pending > in_purge;
        ensure!(
            PART,
            is_any_waiting == has_deadline && is_any_waiting == is_any_counted,
            "{deletions:?} does not match those after {taken_through}, which wait for a purge"
        );
        let boundaries = self.history.purge_boundaries();
        ensure_le!(PART, boundaries.len(), MAX_BOUNDARIES);
        // Each cohort has a deletion, and so has the one after the last boundary.
        let mut previous = (taken_through, in_purge);
        for boundary in boundaries {
            let is_ordered = (previous.0.next()..deletions.last).contains(&boundary.last)
                && (previous.1 + 1..deletions.pending).contains(&boundary.pending);
            ensure!(PART, is_ordered, "{boundary:?} is not among the waiting ones of {deletions:?}");
            ensure_le!(PART, boundary.next_since, log.log_time);
            previous = (boundary.last, boundary.pending);
        }
        self.deletion_shares.check_invariants(deletions.pending, in_purge, boundaries.len())
    }
}
