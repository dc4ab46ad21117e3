//! A claim leases jobs once, however often it arrives, and a lost response uses no attempt (docs: design/queues.md,
//! "Lost responses").

use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use synod_log::queues::{ClaimId, Job, JobState, QueueAction, QueueReply, Receipt};
use synod_log::value::Operation;
use synod_log::{Reply, SystemState};

#[derive(Debug, Default)]
pub(super) struct ClaimModel {
    /// For each used id, its queue and the receipts that no worker has shown to have.
    used: BTreeMap<ClaimId, (String, Vec<Receipt>)>,
}

/// The receipt's job, while its lease lasts.
fn leased_job<'a>(state: &'a SystemState, queue: &str, receipt: Receipt) -> Option<&'a Job> {
    let job = state.queues().all().get(queue)?.record(receipt.index)?;
    (job.token == Some(receipt.token) && matches!(job.state, JobState::Leased(_)) && !job.is_cancelled)
        .then_some(job)
}

impl ClaimModel {
    pub(super) fn check(&mut self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<(), Violation> {
        let Some((Operation::Queue(operation), Reply::Queue(reply))) = step.accepted() else { return Ok(()) };
        match (&operation.action, reply) {
            (QueueAction::Claim { id: Some(id), .. }, QueueReply::Claimed(leases, _)) => {
                let receipts = Vec::from_iter(leases.iter().map(|lease| lease.receipt));
                if let Some((_, first)) = self.used.get(id) {
                    let left = first
                        .iter()
                        .filter(|receipt| leased_job(step.before, &operation.name, **receipt).is_some());
                    ensure!(
                        left.eq(&receipts),
                        "a retried claim gets its own leases",
                        "{receipts:?} after {first:?}"
                    );
                    coverage.count_case_if(!receipts.is_empty(), Case::ClaimRepeated);
                } else if !receipts.is_empty() {
                    self.used.insert(*id, (operation.name.clone(), receipts));
                }
            }
            (QueueAction::CancelClaim(id), QueueReply::Count(count)) => {
                let (queue, receipts) = std::mem::take(self.used.entry(*id).or_default());
                let mut released = 0;
                for receipt in receipts {
                    let Some(before) = leased_job(step.before, &queue, receipt) else { continue };
                    let after = step.after.queues().all()[&queue]
                        .record(receipt.index)
                        .map(|job| (job.state, job.attempts));
                    ensure!(
                        after == Some((JobState::Ready, before.attempts.saturating_sub(1))),
                        "a cancelled claim uses no attempt",
                        "{after:?}"
                    );
                    coverage.count_case(Case::ClaimCancelled);
                    released += 1;
                }
                ensure!(
                    *count == released,
                    "a cancelled claim releases only its own jobs",
                    "{count}, not {released}"
                );
            }
            (QueueAction::Settle(receipts, _), QueueReply::Settled(lost)) => {
                for (_, unseen) in self.used.values_mut() {
                    unseen.retain(|receipt| !receipts.contains(receipt) || lost.contains(receipt));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
