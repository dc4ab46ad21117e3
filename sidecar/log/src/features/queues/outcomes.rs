//! How jobs have ended (docs: design/queues.md, "Outcomes").
//!
//! Most jobs succeed, so a queue records only the exceptions. A job that is neither unfinished nor recorded is done, provided that
//! the records are complete for its index.

use super::exceptions::Exception;
use super::queue::Queue;
use crate::model::limits;
use crate::types::Index;

/// How a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    /// A worker has acknowledged it.
    Done,
    /// It is a dead letter, or was removed as one.
    Dead,
    /// It was cancelled.
    Cancelled,
    /// The queue cannot tell.
    Unknown,
}

impl Queue {
    /// The first index from which the queue knows how its jobs have ended.
    pub fn outcomes_from(&self) -> Index {
        self.outcomes.incomplete_through.max(self.filter.start()).next()
    }

    /// How the job at `index` has ended; `None` if it has a record and is unfinished. The caller has found that no scan will
    /// bring it, and says whether its entry can be read and `is_job`.
    pub fn outcome(&self, index: Index, is_job: bool) -> Option<JobOutcome> {
        if self.dead_letters.contains_key(&index) {
            return Some(JobOutcome::Dead);
        }
        if self.record(index).is_some_and(|job| !job.is_cancelled) || self.expedited.contains_key(&index) {
            return None;
        }
        let is_complete = index >= self.outcomes_from();
        Some(match self.outcomes.records.get(&index) {
            Some(Exception::Cancelled) => JobOutcome::Cancelled,
            Some(Exception::Discarded | Exception::CancelledDead) => JobOutcome::Dead,
            None if self.expiry.outcomes.contains(&index) => JobOutcome::Dead,
            None if is_complete && is_job => JobOutcome::Done,
            None => JobOutcome::Unknown,
        })
    }

    /// Whether the queue remembers that the job was cancelled.
    pub fn was_cancelled(&self, index: Index) -> bool {
        matches!(self.outcomes.records.get(&index), Some(Exception::Cancelled | Exception::CancelledDead))
    }

    pub(super) fn record_outcome(&mut self, index: Index, exception: Exception) {
        inject!(CancellationUnrecorded, return);
        self.outcomes.records.insert(index, exception);
        if self.outcomes.records.len() > limits::QUEUE_OUTCOMES
            && let Some((oldest, _)) = self.outcomes.records.pop_first()
        {
            inject!(DroppedOutcomeIsDone, return);
            self.forget_outcomes_through(oldest);
        }
    }

    pub(super) fn record_expiry(&mut self, index: Index) {
        self.expiry.outcomes.insert(index);
        if self.expiry.outcomes.len() > limits::QUEUE_OUTCOMES
            && let Some(oldest) = self.expiry.outcomes.pop_first()
        {
            self.forget_outcomes_through(oldest);
        }
    }

    /// Notes that jobs up to this index may end without a record.
    pub(super) fn forget_outcomes_through(&mut self, index: Index) {
        self.outcomes.incomplete_through = self.outcomes.incomplete_through.max(index);
    }
}
