//! A dead letter expires at its age and not before, and each expiry is counted (docs: design/queues.md, "Expiry of dead letters").

use super::jobs::JobModel;
use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::Index;
use synod_log::queues::Queue;

#[derive(Debug, Default)]
pub(super) struct DeadLetterModel {
    /// The log time at which each dead letter was first seen in a queue with a TTL, by the queue's id and the job.
    first_seen: BTreeMap<(u64, Index), Duration>,
}

impl DeadLetterModel {
    /// Tells `jobs` which dead letters have expired. That model reports any other that disappears as a lost job.
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        jobs: &mut JobModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let now = step.after.log_time();
        let has_time_passed = now > step.before.log_time();
        let mut first_seen = BTreeMap::new();
        for (name, after) in step.after.queues().all() {
            let Some(before) = step.before.queues().all().get(name) else { continue };
            // Time alone removes them, so no request does.
            let due = if step.command.is_none() { self.due(before, now) } else { Vec::new() };
            let (left, gone): (Vec<Index>, Vec<Index>) =
                due.into_iter().partition(|job| after.dead_letters.contains_key(job));
            ensure!(left.is_empty() || !has_time_passed, "a dead letter expires", "{left:?} of {name}");

            let counted = (after.expired_dead_letters() - before.expired_dead_letters()) as usize;
            ensure!(counted <= gone.len(), "no dead letter expires early", "{counted} of {before:?}");
            // Otherwise retention may have taken some first.
            let is_exact = has_time_passed && !step.changes_manifest();
            ensure!(counted == gone.len() || !is_exact, "each expiry is counted", "{gone:?} of {name}");
            coverage.count_case_if(counted > 0, Case::DeadLetterExpiry);
            jobs.expire(name, &gone);

            if after.config.dead_letter_ttl.is_some() {
                for key in after.dead_letters.keys().map(|job| (after.id, *job)) {
                    first_seen.insert(key, self.first_seen.get(&key).copied().unwrap_or(now));
                }
            }
        }
        self.first_seen = first_seen;
        Ok(())
    }

    /// The dead letters that are reported, and as old as the queue's TTL.
    fn due(&self, queue: &Queue, now: Duration) -> Vec<Index> {
        let Some(ttl) = queue.config.dead_letter_ttl else { return Vec::new() };
        let is_old =
            |job: &Index| self.first_seen.get(&(queue.id, *job)).is_some_and(|seen| *seen + ttl <= now);
        let is_due = |job: &Index| is_old(job) && !queue.unreported_deaths.contains(job);
        queue.dead_letters.keys().copied().filter(is_due).collect()
    }
}
