//! How an append carries a withdrawal of jobs, and what the queues get to see of the log to decide on it.

use super::command::Append;
use crate::features::queues::{LogEnd, Withdrawal};
use crate::model::entry::SystemEntryKind;
use crate::model::jobs::Match;
use crate::state_machine::SystemState;
use crate::state_machine::errors::ApplyError;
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
        Ok(self.queues.check_withdrawal(withdrawal, self.log_end())?)
    }

    /// The number of jobs that the append's withdrawal would change.
    pub(crate) fn count_withdrawn(&self, append: &Append) -> Result<u32, ApplyError> {
        let Some(withdrawal) = append.withdrawal() else { return Ok(0) };
        Ok(self.queues.count_withdrawn(withdrawal, self.log_end())?)
    }

    /// What a queue checks the jobs in a request against.
    pub(crate) fn log_end(&self) -> LogEnd<'_> {
        let (end, gone_through) = (self.due_end(), self.jobs_gone_through());
        LogEnd { hasher: self.hasher, end, gone_through, conflicts: &self.conflicts }
    }
}
