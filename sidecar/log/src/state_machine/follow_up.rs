//! Applies a step of the leader's follow-up work, which appends markers, advances a cursor of the life cycle, and may change jobs.

use super::SystemState;
use super::errors::ApplyError;
use crate::life_cycle::deletion::FollowUp;
use crate::model::entry::Entry;

impl SystemState {
    /// Applies a step, and gives its markers their indexes. It fails with [`ApplyError::Recheck`] if its search is out of date.
    pub(super) fn follow_up(&mut self, step: &FollowUp, markers: &[Entry]) -> Result<(), ApplyError> {
        self.check_writable()?;
        self.life_cycle.check_step(step, markers, &self.conflicts, &self.log_view())?;
        if let FollowUp::Deaths { revision, jobs, .. } = step
            && !self.queues.are_unreported(*revision, jobs)
        {
            return Err(ApplyError::Recheck);
        }

        let first = self.last_index.next();
        self.index_entries(first, markers);
        self.last_index = self.last_index.plus(markers.len() as u64);
        self.change_life_cycle(|life_cycle, log, _, _| life_cycle.take_step(step, first, markers, log));
        match step {
            FollowUp::Expiry { .. } => {}
            FollowUp::Deaths { revision, jobs, .. } => self.queues.note_reported(*revision, jobs),
            FollowUp::Deletions { redacted, .. } => self.queues.revoke_receipts(redacted),
        }
        Ok(())
    }
}
