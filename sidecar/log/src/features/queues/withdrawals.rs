//! Withdrawals: jobs that an append cancels or expedites. The append's first entry is the marker for the jobs that have no record (docs:
//! design/queues.md, "Operations on jobs").

use super::Queues;
use super::admission::LogEnd;
use super::command::{JobAction, Withdrawal};
use super::error::QueueError;
use crate::model::errors::{CommandError, Undecided};
use crate::model::jobs::Match;
use alloc::vec::Vec;

impl Queues {
    /// Returns the jobs that still have neither a record nor a marker.
    pub(crate) fn check_withdrawal(
        &self,
        withdrawal: &Withdrawal,
        log: LogEnd<'_>,
    ) -> Result<Vec<Match>, QueueError> {
        let name = &withdrawal.queue;
        let queue = self.by_name.get(name).ok_or_else(|| QueueError::NotFound { name: name.clone() })?;
        if (queue.id, queue.last_seek) != (withdrawal.id, withdrawal.last_seek) {
            return Err(Undecided.into());
        }
        // The marker is already part of the entry, and would hide a job that has left the required status since its member
        // looked. So the member must select the jobs again.
        let has_left = |job: &Match| {
            withdrawal
                .if_status
                .zip(queue.status_of(job, log.end))
                .is_some_and(|(required, actual)| required != actual)
        };
        if withdrawal.pending.iter().any(has_left) {
            return Err(Undecided.into());
        }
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

    /// The number of jobs that the withdrawal would change.
    pub(crate) fn count_withdrawn(
        &self,
        withdrawal: &Withdrawal,
        log: LogEnd<'_>,
    ) -> Result<u32, QueueError> {
        let queue = self.by_name.get(&withdrawal.queue);
        let records = queue.map_or(0, |queue| {
            queue.count_affected(withdrawal.action, &queue.select(&withdrawal.indexes, withdrawal.if_status))
        });
        Ok(records + self.check_withdrawal(withdrawal, log)?.len() as u32)
    }
}
