//! Each queue as a list of all its unfinished jobs, without bounds, cursors or markers (docs: design/queues.md, "Work queues").

mod queue;

use super::holds::HoldModel;
use super::removal::{Change, RemovalModel};
use super::transition::{Intent, Transition, has_receipt};
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure, violation};
use queue::{Job, QueueModel, with_status};
use std::collections::BTreeMap;
use synod_log::queues::{
    JobOutcome, Lease, Queue, QueueAction, QueueOperation, QueueReply, Receipt, Seek, Settlement,
};
use synod_log::value::{Append, Operation};
use synod_log::{ApplyError, Index, Reply, Time};

#[derive(Debug, Default)]
pub(crate) struct JobModel {
    queues: BTreeMap<String, QueueModel>,
}

impl JobModel {
    /// The unfinished jobs of a queue, each with its due time.
    pub(crate) fn unfinished(&self, queue: &str) -> Vec<(Index, Time)> {
        let Some(queue) = self.queues.get(queue) else { return Vec::new() };
        queue.jobs.iter().map(|(index, job)| (*index, job.due)).collect()
    }

    /// Whether a worker has got this receipt. The token with which an erasure revokes a receipt is given to nobody.
    pub(crate) fn was_issued(&self, queue: &str, receipt: Receipt) -> bool {
        self.queues.get(queue).is_some_and(|queue| queue.issued.contains(&receipt))
    }

    /// Ends the jobs whose dead letters have expired.
    pub(super) fn expire(&mut self, queue: &str, dead_letters: &[Index]) {
        let Some(queue) = self.queues.get_mut(queue) else { return };
        for index in dead_letters {
            queue.finish(*index, JobOutcome::Dead);
        }
    }

    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        log: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        self.check_follow_up(step, intent, log)?;
        match step.outcome() {
            Some((Operation::Queue(operation), Ok(Reply::Queue(reply)))) => {
                self.check_operation(step, intent, operation, reply, log)?;
            }
            Some((Operation::Append(append), Ok(_))) => self.check_append(step, append, log)?,
            Some((Operation::Append(append), Err(ApplyError::LeaseLost { index }))) => {
                let Some(ack) = append.ack() else {
                    return violation("only a worker loses a lease", format!("{append:?}"));
                };
                let queue = self.queues.get(&ack.queue);
                let is_held =
                    queue.is_some_and(|queue| queue.is_leased(ack.receipts[0], step.after.log_time()));
                ensure!(
                    !is_held || !log.record(*index).has_payload(),
                    "a receipt is valid during its lease",
                    "{append:?}"
                );
                coverage.count_case_if(!log.record(*index).has_payload(), Case::DeletedJob);
            }
            _ => {}
        }
        self.queues.retain(|_, queue| !step.releases(&queue.owner));
        for queue in self.queues.values_mut() {
            for (index, _) in step.appended() {
                queue.offer(log.record(index));
            }
            if step.changes_manifest() {
                let is_lost = |index: &Index| step.abandons(*index);
                let known =
                    queue.jobs.keys().copied().chain(queue.running.keys().map(|receipt| receipt.index));
                for index in Vec::from_iter(known.filter(is_lost)) {
                    queue.give_up(index);
                }
            }
        }
        Ok(())
    }

    /// The follow-up of a deletion cancels all the jobs that it must, and no other.
    fn check_follow_up(
        &self,
        step: &Transition<'_>,
        intent: &Intent,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        let followed = step.after.history().removals.followed.through;
        let has_advanced = followed != step.before.history().removals.followed.through;
        for (name, queue) in &self.queues {
            let deletion = |job: &Job| queue.cancelled_by(log.record(job.place.index), job.group.as_deref());
            if has_advanced {
                let left =
                    queue.jobs.values().find(|job| deletion(job).is_some_and(|index| index <= followed));
                ensure!(left.is_none(), "a deletion cancels its jobs", "{left:?} of {name}");
            }
            if intent.queue == Some(step.before.queues().all()[name].generation()) {
                let mut cancelled = intent.deleted_jobs.iter().filter_map(|index| queue.jobs.get(index));
                let intact = cancelled.find(|job| deletion(job).is_none());
                ensure!(intact.is_none(), "a deletion cancels no other job", "{intact:?} of {name}");
            }
        }
        Ok(())
    }

    /// The model of the claims checks which leases these are.
    fn end_released_leases(&mut self, step: &Transition<'_>) {
        for (name, queue) in &mut self.queues {
            queue.running.retain(|receipt, _| {
                has_receipt(step.before, name, *receipt) == has_receipt(step.after, name, *receipt)
            });
        }
    }

    fn queue(&mut self, name: &str) -> Result<&mut QueueModel, Violation> {
        self.queues.get_mut(name).map_or_else(|| violation("queues exist", name), Ok)
    }

    fn check_operation(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        QueueOperation { name, action }: &QueueOperation,
        reply: &QueueReply,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        match (action, reply) {
            (QueueAction::Create { config, after }, QueueReply::Created(true)) => {
                let mut queue = QueueModel::new(config.clone(), step.owner());
                log.stored_after(after.unwrap_or_default()).for_each(|record| queue.offer(record));
                self.queues.insert(name.clone(), queue);
            }
            (QueueAction::Create { config, .. }, _) => self.queue(name)?.configure(config),
            (QueueAction::Discard(_), _) => {
                let [before, after] =
                    [step.before, step.after].map(|state| &state.queues().all()[name].dead_letters);
                for index in before.keys().filter(|index| !after.contains_key(index)) {
                    self.queue(name)?.finish(*index, JobOutcome::Dead);
                }
            }
            (QueueAction::Delete, _) => drop(self.queues.remove(name)),
            (QueueAction::Update(update), QueueReply::Count(1)) => {
                let queue = self.queue(name)?;
                queue.configure(&update.config);
                queue.is_paused = update.is_paused;
                if let Some(Seek::After(after)) = update.seek {
                    queue.seek(after, log);
                }
            }
            (QueueAction::Claim { .. }, QueueReply::Claimed(leases, _)) => {
                // The workload's copies of a claim declare nothing, and one may have leased the jobs of this id first.
                let is_new = |lease: &Lease| !has_receipt(step.before, name, lease.receipt);
                let new_leases = Vec::from_iter(leases.iter().copied().filter(is_new));
                self.queue(name)?.check_declared(intent, &new_leases, log)?;
                self.queue(name)?.claim(name, leases, step, log)?
            }
            (QueueAction::CancelClaim(_), _) => self.end_released_leases(step),
            (QueueAction::Settle(receipts, settlement), QueueReply::Settled(lost)) => {
                for receipt in receipts {
                    self.queue(name)?.settle(*receipt, settlement, !lost.contains(receipt), step, log)?;
                }
            }
            (QueueAction::Jobs { action, indexes, if_status, .. }, _) => {
                let real = &step.before.queues().all()[name];
                let is_current = intent.queue.is_none_or(|generation| generation == real.generation());
                ensure!(
                    is_current,
                    "a cancellation or retry reaches only its own queue",
                    "{indexes:?} of {name}"
                );
                // A request that was not resolved finds only tracked jobs.
                let is_found = |index: &Index| intent.queue.is_some() || is_tracked(real, *index);
                let indexes = Vec::from_iter(indexes.iter().copied().filter(is_found));
                let indexes = with_status(real, &indexes, &[], *if_status);
                self.queue(name)?.withdraw(step, name, *action, &indexes)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_append(
        &mut self,
        step: &Transition<'_>,
        append: &Append,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        if let Some(ack) = append.ack() {
            for receipt in &ack.receipts {
                let record = log.record(receipt.index);
                let queue = self.queue(&ack.queue)?;
                let runs_redacted =
                    queue.cancelled_by(record, None).is_none() && !queue.with_payload.contains(receipt);
                ensure!(
                    record.has_payload() || runs_redacted,
                    "a deleted job appends no result",
                    "{record:?}"
                );
                if ack.keeps_leases {
                    let is_unfinished =
                        queue.jobs.contains_key(&receipt.index) || queue.undefined.contains(&receipt.index);
                    let is_replaced =
                        queue.running.keys().any(|other| other.index == receipt.index && other != receipt);
                    ensure!(
                        is_unfinished && !is_replaced,
                        "only a job's last worker appends for it",
                        "{receipt:?}"
                    );
                } else {
                    queue.settle(*receipt, &Settlement::Ack, true, step, log)?;
                }
            }
        }
        let Some(jobs) = append.withdrawal() else { return Ok(()) };
        self.queue(&jobs.queue)?.marked.extend(jobs.pending.iter().map(|job| job.index));
        let real = &step.before.queues().all()[&jobs.queue];
        let indexes = with_status(real, &jobs.indexes, &jobs.pending, jobs.if_status);
        self.queue(&jobs.queue)?.withdraw(step, &jobs.queue, jobs.action, &indexes)
    }

    /// Checks that retention has taken no unfinished job, except from a grant that has exceeded its hold.
    pub(super) fn check_removals(
        &mut self,
        step: &Transition<'_>,
        changes: &[Change],
        holds: &HoldModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        for (name, queue) in &mut self.queues {
            let Some(real) = step.after.queues().all().get(name) else {
                return violation("queues exist", name);
            };
            let claims_fail =
                real.check_retained(step.after.history().manifest.min_reader_position()).is_err();
            for change in changes.iter().filter(|change| change.is_expiry) {
                let may_lose = holds.may_be_overdue(&queue.owner, change.age);
                if let Some(job) = queue.jobs.get(&change.index) {
                    ensure!(may_lose, "an unfinished job does not expire", "{name}: {job:?}");
                    // Dead letters are discarded, so that the rest of the queue continues.
                    let was_dead = step.before.queues().all()[name].dead_letters.contains_key(&change.index);
                    ensure!(claims_fail || was_dead, "workers learn of expired jobs", "{job:?} of {real:?}");
                }
                if may_lose {
                    queue.give_up(change.index);
                }
            }
            if claims_fail && !queue.is_overrun {
                let has_limit = holds.may_be_overdue(&queue.owner, step.after.log_time());
                ensure!(has_limit, "only a limited hold is overrun", "{real:?}");
                coverage.count_case(Case::QueueOverrun);
                queue.is_overrun = true;
                queue.running.clear();
                queue.undefined.extend(std::mem::take(&mut queue.jobs).into_keys());
            }
        }
        Ok(())
    }

    /// Compares the real queues with the lists.
    pub(super) fn compare(&self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<(), Violation> {
        for (name, real) in step.after.queues().all() {
            let Some(queue) = self.queues.get(name) else {
                return violation("deleted queues are gone", name);
            };
            if step.before.queues().all().get(name) != Some(real)
                || step.before.due_clock() != step.after.due_clock()
            {
                queue.compare(real, step.after)?;
                count_cases(real, coverage);
            }
        }
        Ok(())
    }
}

fn is_tracked(queue: &Queue, index: Index) -> bool {
    queue.record(index).is_some() || queue.expedited.contains_key(&index)
}

fn count_cases(queue: &Queue, coverage: &mut Coverage) {
    let mut backlogs = queue.jobs.backlogs().values();
    let has_blocked_timer = backlogs.any(|backlog| backlog.through.timer.index > backlog.after.timer.index);
    coverage.count_case_if(has_blocked_timer, Case::TimerInBacklog);
    coverage.count_case_if(queue.jobs.blocked() > 1, Case::Backlog);
    coverage.count_case_if(!queue.expedited.is_empty(), Case::ExpeditedTimer);
    coverage.count_case_if(queue.jobs.cancelled() > 0, Case::CancelledWhileRunning);
    coverage.count_case_if(queue.last_seek > 0, Case::QueueSeek);
    coverage.count_case_if(queue.config.max_per_group > 1 && queue.jobs.blocked() > 0, Case::ConcurrentGroup);
    coverage.count_case_if(queue.filter.versions.len() > 1, Case::SecondQuery);
}
