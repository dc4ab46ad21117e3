//! The status of a job, as clients see it.
//!
//! A listing shows the status, and a cancellation or a retry can require it. Both use the functions here, so a job that was
//! listed as dead is cancelled "if dead" exactly as long as a new listing would still call it so.

use super::job::{Job, JobState, JobStatus};
use super::queue::Queue;
use crate::model::jobs::{Cursor, Match};
use crate::types::Index;
use alloc::vec::Vec;

impl Queue {
    /// The status of a job that has this record.
    pub fn record_status(&self, index: Index, job: &Job) -> JobStatus {
        match job.state {
            JobState::Leased(_) => JobStatus::Leased,
            JobState::Delayed(_) => JobStatus::Retrying,
            JobState::Ready if self.dead_letters.contains_key(&index) => JobStatus::Dead,
            JobState::Ready if self.jobs.waits_for_group(index, job) => JobStatus::Blocked,
            JobState::Ready => JobStatus::Available,
        }
    }

    /// The status of an unfinished job without a record. `end` is the cursor
    /// that has passed all due jobs.
    pub fn pending_status(&self, job: &Match, end: Cursor) -> JobStatus {
        if job.jiffy >= end.timer.jiffy && !self.expedited.contains_key(&job.index) {
            JobStatus::Scheduled
        } else {
            self.due_status(job)
        }
    }

    /// The status of a job without a record that no longer waits for a time.
    fn due_status(&self, job: &Match) -> JobStatus {
        if job.group.is_some_and(|group| self.jobs.is_blocking(group)) {
            JobStatus::Blocked
        } else {
            JobStatus::Available
        }
    }

    /// The status of a job that has a record or waits to run early; `None` for any other index.
    pub fn tracked_status(&self, index: Index) -> Option<JobStatus> {
        match self.record(index) {
            Some(job) => (!job.is_cancelled).then(|| self.record_status(index, job)),
            None => self.expedited.get(&index).map(|timer| self.due_status(&timer.job)),
        }
    }

    /// The status of a job that a member has found in the log, whether or not it is tracked; `None` if it has finished.
    pub fn status_of(&self, job: &Match, end: Cursor) -> Option<JobStatus> {
        self.tracked_status(job.index).or_else(|| self.is_pending(job).then(|| self.pending_status(job, end)))
    }

    /// The tracked jobs among `indexes` that have the required status, or all indexes if none is required.
    ///
    /// Callers select before they change anything, because the cancellation of one job can unblock the next of its group.
    pub fn select(&self, indexes: &[Index], required: Option<JobStatus>) -> Vec<Index> {
        let is_selected = |index: &Index| required.is_none() || self.tracked_status(*index) == required;
        indexes.iter().copied().filter(is_selected).collect()
    }
}
