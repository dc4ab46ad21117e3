//! What an administrator does to a queue: cancel and retry its jobs, and change its configuration.

use super::command::JobAction;
use super::config::QueueConfig;
use super::exceptions::Exception;
use super::job::{Job, JobState};
use super::jobs::Jobs;
use super::pool::RecordLimit;
use super::queue::{Expedited, Queue, Throttle};
use crate::model::context::Context;
use crate::model::jobs::{Backlog, Cursor, Match, QueryVersion};
use crate::model::limits;
use crate::types::Index;
use alloc::sync::Arc;

impl Queue {
    /// Whether the action changes this job, and can do so only with a marker. `end` is the cursor
    /// that has passed all due jobs.
    pub fn needs_marker(&self, action: JobAction, job: &Match, end: Cursor) -> bool {
        if !self.is_pending(job) {
            return false;
        }
        match action {
            JobAction::Cancel => true,
            // A job that is due runs as soon as it can anyway.
            JobAction::RetryNow => !end.has_passed(job.position()),
        }
    }

    /// Number of further timers that can wait to run early.
    pub(crate) fn free_expedited(&self) -> usize {
        // `max_in_flight` may have been lowered.
        limits::JOBS_PER_REQUEST.min(self.config.max_in_flight as usize).saturating_sub(self.expedited.len())
    }

    /// Whether the action changes a record with this index.
    pub(crate) fn is_affected(&self, action: JobAction, index: Index) -> bool {
        if self.dead_letters.contains_key(&index) {
            return action == JobAction::Cancel || self.is_reported_dead(index);
        }
        let job = self.jobs.records().get(&index);
        match action {
            JobAction::Cancel => {
                job.is_some_and(|job| !job.is_cancelled) || self.expedited.contains_key(&index)
            }
            JobAction::RetryNow => job.is_some_and(|job| matches!(job.state, JobState::Delayed(_))),
        }
    }

    /// The number of records that [`Queue::change_records`] would change.
    pub(crate) fn count_affected(&self, action: JobAction, indexes: &[Index]) -> u32 {
        indexes.iter().map(|index| u32::from(self.is_affected(action, *index))).sum()
    }

    /// Applies the action to those of the jobs that have records.
    pub(super) fn change_records(&mut self, action: JobAction, indexes: &[Index]) {
        for &index in indexes {
            if !self.is_affected(action, index) {
                continue;
            }
            match action {
                JobAction::Cancel => self.cancel(index),
                JobAction::RetryNow => self.retry_now(index),
            }
        }
    }

    /// Ends a job's backoff, or requeues a dead letter.
    fn retry_now(&mut self, index: Index) {
        if let Some(job) = self.jobs.remove(index) {
            self.jobs.insert(index, Job { state: JobState::Ready, ..job });
        } else {
            self.requeue_dead_letters(Some([index].into()));
        }
    }

    fn cancel(&mut self, index: Index) {
        self.cancelled += 1;
        // A dead letter has ended already, and its removal does not change how.
        let is_dead = self.dead_letters.contains_key(&index);
        self.record_outcome(index, if is_dead { Exception::CancelledDead } else { Exception::Cancelled });
        self.expedited.remove(&index);
        let Some(job) = self.take(index) else { return };
        // Its worker may still be running. Where the queue promises that jobs do not overlap, the record stays until the lease ends.
        let excludes_others = job.group.is_some() || self.config.max_leased > 0;
        inject!(CancelFreesGroup, excludes_others = false);
        if job.is_leased() && excludes_others {
            self.jobs.insert(index, Job { is_cancelled: true, ..job });
        }
    }

    /// A marker also hides the jobs that have got their records since its member looked, so a seek must keep those records.
    pub(super) fn note_marked_records(&mut self, marked: &[Match]) {
        for Match { index, .. } in marked {
            if let Some(dead_letter) = self.dead_letters.get_mut(index) {
                dead_letter.is_expedited = true;
            } else if let Some(job) = self.jobs.remove(*index) {
                self.jobs.insert(*index, Job { is_expedited: true, ..job });
            }
        }
    }

    /// Applies the action to jobs without a record, whose marker is the entry after `end`.
    pub(super) fn withdraw(&mut self, action: JobAction, jobs: &[Match], end: Cursor, limit: RecordLimit) {
        for job in jobs {
            self.last_marker = end.index.next();
            if let Some((group, backlog)) = job.group.zip(self.backlog_of(job)) {
                // The count is an estimate, as in `refill`.
                self.jobs.set_backlog(group, Backlog { jobs: backlog.jobs.saturating_sub(1), ..backlog });
            }
            match action {
                JobAction::Cancel => {
                    self.cancelled += 1;
                    self.record_outcome(job.index, Exception::Cancelled);
                }
                JobAction::RetryNow => {
                    // The marker keeps the scan from running the timer a second time when it is due.
                    self.expedited.insert(job.index, Expedited { job: *job, after: end });
                }
            }
        }
        self.admit_expedited(limit);
    }

    /// Replaces the configuration by a checked one. A new query applies to the entries that are appended later.
    pub(super) fn reconfigure(&mut self, config: QueueConfig, revision: u64, context: &Context) {
        let last_index = context.last_index;
        if config.query != self.config.query {
            let versions = &mut Arc::make_mut(&mut self.filter).versions;
            versions.push(QueryVersion { after: last_index, query: config.query.clone() });
            versions.drain(..versions.len().saturating_sub(limits::QUEUE_QUERIES));
        }
        if config.runs_redacted != self.config.runs_redacted {
            Arc::make_mut(&mut self.filter).runs_redacted = config.runs_redacted;
        }
        if config.millirate != self.config.millirate {
            self.throttle = Throttle::default();
        }
        // The scan has skipped entries that are jobs by the new rules, and they must not count as done.
        let grants = self.config.grant_version.zip(config.grant_version);
        let has_other_categories = grants.is_some_and(|(former, next)| former.categories != next.categories);
        if has_other_categories || config.runs_redacted != self.config.runs_redacted {
            self.forget_outcomes_through(last_index);
        }
        if config.dead_letter_type.is_empty() {
            self.unreported_deaths.clear();
        }
        let changes_groups = config.blocks_on_dead_letter != self.config.blocks_on_dead_letter
            || config.max_per_group != self.config.max_per_group;
        (self.config, self.revision) = (config, revision);
        self.reconfigure_expiry(context.now);
        if changes_groups {
            self.jobs = self.rebuilt_jobs();
        }
    }

    /// The table with all of its indexes derived again, from the records and the configuration.
    pub(super) fn rebuilt_jobs(&self) -> Jobs {
        let mut rebuilt = Jobs::new(self.config.max_per_group);
        for (group, backlog) in self.jobs.backlogs() {
            rebuilt.set_backlog(*group, *backlog);
        }
        for (index, job) in self.jobs.records() {
            rebuilt.insert(*index, job.clone());
        }
        for group in self.dead_letters.values().filter_map(|job| self.group_blocked_by(job)) {
            rebuilt.block_on_dead_letter(group);
        }
        rebuilt
    }
}
