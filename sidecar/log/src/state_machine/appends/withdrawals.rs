//! Cancels or expedites jobs as part of an append, whose first entry is the marker for those without a record (docs:
//! design/queues.md, "Operations on jobs").

use super::command::Append;
use crate::features::queues::{JobAction, LogEnd, Withdrawal};
use crate::model::entry::SystemEntryKind;
use crate::model::errors::CommandError;
use crate::model::jobs::Match;
use crate::state_machine::SystemState;
use crate::state_machine::outcome::ApplyError;
use alloc::vec::Vec;

impl Append {
    /// Makes the withdrawal a part of this append.
    pub fn set_withdrawal(&mut self, withdrawal: Withdrawal) {
        if let Some(first) = self.entries.first_mut().filter(|_| !withdrawal.pending.is_empty()) {
            first.set_withdrawn(
                withdrawal.id,
                &Vec::from_iter(withdrawal.pending.iter().map(Match::position)),
            );
        }
        self.preconditions.get_or_insert_default().withdrawal = Some(withdrawal);
    }

    /// The jobs that the append cancels or expedites, if there are any.
    pub fn withdrawal(&self) -> Option<&Withdrawal> {
        self.preconditions.as_ref()?.withdrawal.as_ref()
    }

    /// Whether it exists only for its withdrawal. Its reply is then the number of jobs.
    pub fn is_withdrawal_record(&self) -> bool {
        self.withdrawal().is_some()
            && self.entries.iter().all(|entry| entry.system_kind() == Some(SystemEntryKind::Withdrawal))
    }
}

impl SystemState {
    /// Returns the jobs that still have neither a record nor a marker.
    pub(crate) fn check_withdrawal(&self, withdrawal: &Withdrawal) -> Result<Vec<Match>, ApplyError> {
        let name = &withdrawal.queue;
        let queue =
            self.queues.all().get(name).ok_or_else(|| ApplyError::NoSuchQueue { name: name.clone() })?;
        if (queue.id, queue.last_seek) != (withdrawal.id, withdrawal.last_seek) {
            return Err(ApplyError::Recheck);
        }
        let (end, gone_through) = (self.due_end(), self.jobs_gone_through());
        // The marker is already part of the entry, and would hide a job that has left the required status since its member
        // looked. So the member must select the jobs again.
        let has_left = |job: &Match| {
            withdrawal
                .if_status
                .zip(queue.status_of(job, end))
                .is_some_and(|(required, actual)| required != actual)
        };
        if withdrawal.pending.iter().any(has_left) {
            return Err(ApplyError::Recheck);
        }
        let log = LogEnd { hasher: self.hasher, end, gone_through, conflicts: &self.conflicts };
        let mut pending = Vec::new();
        for job in withdrawal.pending.iter().filter(|job| queue.is_pending(job)) {
            let is_withdrawn = queue.is_withdrawn(job.index, withdrawal.checked, log)?;
            inject!(WithdrawnTwice, is_withdrawn = false);
            if !is_withdrawn {
                pending.push(*job);
            }
        }
        if withdrawal.action == JobAction::RetryNow && pending.len() > queue.free_expedited() {
            let rule = "at most `max_in_flight`, and at most 1,000, scheduled jobs can wait to run early: retry fewer, or \
                        wait for the workers";
            return Err(CommandError::Queue(rule).into());
        }
        Ok(pending)
    }

    /// The number of jobs that the append's withdrawal would change.
    pub(crate) fn count_withdrawn(&self, append: &Append) -> Result<u32, ApplyError> {
        let Some(withdrawal) = append.withdrawal() else { return Ok(0) };
        let queue = self.queues.all().get(&withdrawal.queue);
        let records = queue.map_or(0, |queue| {
            queue.count_affected(withdrawal.action, &queue.select(&withdrawal.indexes, withdrawal.if_status))
        });
        Ok(records + self.check_withdrawal(withdrawal)?.len() as u32)
    }
}
