//! Applies a step of the leader's follow-up work, which appends markers, advances a cursor of the life cycle, and may change jobs.

use super::SystemState;
use super::errors::ApplyError;
use crate::life_cycle::advance;
use crate::life_cycle::deletion::{FollowUp, Lane};
use crate::life_cycle::retention::TimerRelease;
use crate::model::entry::Entry;
use crate::model::errors::CommandError;
use crate::types::Index;
use alloc::sync::Arc;

impl SystemState {
    /// Applies a step, and gives its markers their indexes. It fails with [`ApplyError::Recheck`] if its search is out of date.
    pub(crate) fn follow_up(&mut self, step: &FollowUp, markers: &[Entry]) -> Result<(), ApplyError> {
        self.check_writable()?;
        self.check_step(step, markers)?;
        let first = self.last_index.next();
        self.index_entries(first, markers);
        self.last_index = self.last_index.plus(markers.len() as u64);
        let next_release =
            TimerRelease { due: self.due_end().timer, noted_at: self.log_time, ..TimerRelease::default() };
        let removals = &mut self.history.removals;
        match step {
            FollowUp::Expiry { lane, name, to, .. } => {
                let floors = Arc::make_mut(&mut removals.floors);
                let records = if *lane == Lane::TypeAge { &mut floors.types } else { &mut floors.categories };
                if let Some(floor) = records.get_mut(name) {
                    advance(floor, *lane, *to, next_release);
                }
                for (index, tag) in (first.0..).map(Index).zip(markers.iter().flat_map(Entry::tags)) {
                    floors.note_marker(tag, index);
                    self.history.deletions.last_tombstone = index;
                }
                floors.note_change(self.last_index);
            }
            FollowUp::Deaths { revision, jobs, .. } => self.queues.note_reported(*revision, jobs),
            FollowUp::Deletions { to, redacted, .. } => {
                removals.followed = *to;
                if !markers.is_empty() {
                    removals.last_redaction_marker = self.last_index;
                }
                self.queues.revoke_receipts(redacted);
            }
        }
        Ok(())
    }

    pub(crate) fn check_reports(
        &self,
        revision: u64,
        jobs: &[Index],
        checked: Index,
        reports: &[Entry],
    ) -> Result<(), ApplyError> {
        if reports
            .iter()
            .any(|report| !report.is_death_report() || report.system_kind().is_some() || report.has_due())
        {
            return Err(CommandError::Marker.into());
        }
        if !self.queues.are_unreported(revision, jobs) {
            return Err(ApplyError::Recheck);
        }
        inject!(DeathRevivesStream, return Ok(()));
        if self.history.deletions.last_tombstone <= checked {
            return Ok(());
        }
        // A report must not revive a stream that has ended since the search.
        for tag in reports.iter().flat_map(Entry::tags) {
            if self.conflicts.search(checked)?.contains(self.hasher.tag(tag).tombstone())? {
                return Err(ApplyError::Recheck);
            }
        }
        Ok(())
    }
}
