//! No group starves: while it has a job that could run, no other group starts more than a few (docs: design/queues.md,
//! "Fairness").

use super::transition::{Transition, has_receipt};
use crate::violation::{Violation, ensure};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::query::TermHash;
use synod_log::queues::{Choice, JobState, Queue, QueueAction, QueueReply};
use synod_log::value::Operation;
use synod_log::{Index, Reply};

/// The jobs of a group that come back from a backoff or as dead letters share a turn, and the workloads allow three of each.
const MAX_OVERTAKES: u32 = 9;

#[derive(Debug, Default)]
pub(super) struct TurnModel {
    /// By queue and waiting group: the leases of each other group since it began to wait.
    overtakes: BTreeMap<u64, BTreeMap<TermHash, BTreeMap<TermHash, u32>>>,
}

/// A job without a group is a group of its own.
fn group_of(queue: &Queue, index: Index) -> TermHash {
    queue.record(index).and_then(|job| job.group).unwrap_or(TermHash(index.0))
}

/// Whether the job is its group's only record, and so the one that the group would start next.
fn is_next_of(queue: &Queue, index: Index, group: TermHash) -> bool {
    let of_group = queue.jobs.records().keys().filter(|other| group_of(queue, **other) == group);
    of_group.eq([&index])
}

/// The groups that wait for nothing but a claim.
fn waiting_groups(queue: &Queue) -> BTreeSet<TermHash> {
    let ready =
        queue.jobs.records().iter().filter(|(_, job)| job.state == JobState::Ready && !job.is_suspect);
    ready
        .filter(|(index, job)| !queue.jobs.waits_for_group(**index, job))
        .map(|(index, _)| group_of(queue, *index))
        .collect()
}

impl TurnModel {
    pub(super) fn check(&mut self, step: &Transition<'_>) -> Result<(), Violation> {
        let Some((Operation::Queue(operation), Reply::Queue(QueueReply::Claimed(leases, _)))) =
            step.accepted()
        else {
            return Ok(());
        };
        let [before, after] = [step.before, step.after].map(|state| &state.queues().all()[&operation.name]);
        let started = leases.iter().filter(|lease| !has_receipt(step.before, &operation.name, lease.receipt));
        let leased = Vec::from_iter(started.map(|lease| group_of(after, lease.receipt.index)));
        let mut waiting = waiting_groups(before);
        waiting.retain(|group| !leased.contains(group));
        let overtakes = self.overtakes.entry(after.generation()).or_default();
        overtakes.retain(|group, _| waiting.contains(group));
        // A worker that knows only some jobs must overtake the others.
        if let QueueAction::Claim { scan, .. } = &operation.action
            && let Some(Choice::Among { known, .. }) = &scan.choice
        {
            waiting.retain(|group| known.iter().any(|index| is_next_of(before, *index, *group)));
        }
        for group in waiting {
            for other in &leased {
                let count = overtakes.entry(group).or_default().entry(*other).or_default();
                *count += 1;
                ensure!(
                    *count <= MAX_OVERTAKES,
                    "no group starves",
                    "{group:?} behind {other:?} in {after:?}"
                );
            }
        }
        Ok(())
    }
}
