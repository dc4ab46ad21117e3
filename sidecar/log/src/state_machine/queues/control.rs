//! What an administrator does to a queue: cancel and retry its jobs, and change its configuration.

use super::config::QueueConfig;
use super::jobs::{Job, JobState};
use super::operation::JobAction;
use super::queue::{Expedited, Queue, Throttle};
use crate::jobs::{Backlog, Cursor, Match, QueryVersion};
use crate::limits;
use crate::types::Index;
use alloc::sync::Arc;

impl Queue {
    /// Whether the action changes this job, and can do so only with a marker. `end` is the log's
    /// [`due_end`](crate::SystemState::due_end).
    pub fn needs_marker(&self, action: JobAction, job: &Match, end: Cursor) -> bool {
        self.is_pending(job) && (action == JobAction::Cancel || !end.has_passed(job.position()))
    }

    /// Number of further timers that can wait to run early.
    pub(in crate::state_machine) fn free_expedited(&self) -> usize {
        limits::JOBS_PER_REQUEST.min(self.config.max_in_flight as usize).saturating_sub(self.expedited.len())
    }

    fn is_affected(&self, action: JobAction, index: Index) -> bool {
        let job = self.jobs.rows().get(&index);
        self.dead_letters.contains_key(&index)
            || match action {
                JobAction::Cancel => {
                    job.is_some_and(|job| !job.is_cancelled) || self.expedited.contains_key(&index)
                }
                JobAction::RetryNow => job.is_some_and(|job| matches!(job.state, JobState::Delayed(_))),
            }
    }

    /// The number of rows that [`Queue::change_rows`] would change.
    pub(in crate::state_machine) fn count_affected(&self, action: JobAction, indexes: &[Index]) -> u32 {
        indexes.iter().map(|index| u32::from(self.is_affected(action, *index))).sum()
    }

    pub(super) fn change_rows(&mut self, action: JobAction, indexes: &[Index]) {
        for &index in indexes {
            match action {
                _ if !self.is_affected(action, index) => {}
                JobAction::Cancel => self.cancel(index),
                JobAction::RetryNow => match self.jobs.remove(index) {
                    Some(job) => self.jobs.insert(index, Job { state: JobState::Ready, ..job }),
                    None => _ = self.resolve_dead_letters(Some([index].into()), true),
                },
            }
        }
    }

    fn cancel(&mut self, index: Index) {
        self.cancelled += 1;
        self.expedited.remove(&index);
        if let Some(job) = self.take(index).filter(Job::is_leased)
            && (job.group.is_some() || self.config.max_leased > 0)
            && !mutant!(CancelFreesGroup)
        {
            self.jobs.insert(index, Job { is_cancelled: true, ..job });
        }
    }

    /// Applies the action to jobs without a row, whose marker is the entry after `end`.
    pub(super) fn withdraw(&mut self, action: JobAction, jobs: &[Match], end: Cursor) {
        for job in jobs {
            self.last_marker = end.index.next();
            if let Some((group, backlog)) = job.group.zip(self.backlog_of(job)) {
                self.jobs
                    .set_backlog(group, Some(Backlog { jobs: backlog.jobs.saturating_sub(1), ..backlog }));
            }
            match action {
                JobAction::Cancel => self.cancelled += 1,
                JobAction::RetryNow => {
                    _ = self.expedited.insert(job.index, Expedited { job: *job, after: end })
                }
            }
        }
        self.admit_expedited();
    }

    /// Replaces the configuration by a checked one. A new query applies to the entries after `last_index`.
    pub(super) fn reconfigure(&mut self, config: QueueConfig, last_index: Index, revision: u64) {
        if config.query != self.config.query {
            let versions = &mut Arc::make_mut(&mut self.filter).versions;
            versions.push(QueryVersion { after: last_index, query: config.query.clone() });
            versions.drain(..versions.len().saturating_sub(limits::QUEUE_QUERIES));
        }
        if config.millirate != self.config.millirate {
            self.throttle = Throttle::default();
        }
        if config.blocks_on_dead_letter != self.config.blocks_on_dead_letter {
            let change = if config.blocks_on_dead_letter { 1 } else { -1 };
            self.dead_letters.values().for_each(|job| self.jobs.count_dead_letter(job.group, change));
        }
        (self.config, self.revision) = (config, revision);
    }
}
