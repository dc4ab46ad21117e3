//! A queue without bounds or indexes: every unfinished matching entry of the log, searched linearly.

use crate::terms::HASHER;
use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::Index;
use synod_log::queues::{Lease, Match, Queue, QueueAction, QueueConfig, QueueReply, Receipt, Settlement};
use synod_log::value::Entry;

#[derive(Clone, Debug, Default)]
struct ModelJob {
    group: Option<String>,
    attempts: u32,
    token: Option<u64>,
    leased_until: Option<Duration>,
    not_before: Duration,
    is_dead: bool,
    has_run: bool,
    /// Whether it was tracked after the last slot.
    is_tracked: bool,
    /// The number of the last attempt, if its lease has expired and its worker has not reported since.
    lost_attempt: Option<u32>,
}

#[derive(Debug)]
pub(super) struct QueueModel {
    config: QueueConfig,
    jobs: BTreeMap<Index, ModelJob>,
    /// The real queue's `scanned` after the last slot.
    scanned: Index,
}

impl QueueModel {
    pub(super) fn new(config: QueueConfig) -> QueueModel {
        QueueModel { config, jobs: BTreeMap::new(), scanned: Index(0) }
    }

    /// Makes the entry a job if it matches.
    pub(super) fn offer(&mut self, index: Index, entry: &Entry) {
        if super::requests::matches(&self.config.query.terms(HASHER), entry) {
            let group = self.config.group_tag(entry).map(str::to_owned);
            self.jobs.insert(index, ModelJob { group, ..ModelJob::default() });
        }
    }

    /// The oldest job or dead letter.
    pub(super) fn oldest(&self) -> Option<Index> {
        self.jobs.keys().next().copied()
    }

    pub(super) fn is_valid(&self, receipt: Receipt) -> bool {
        self.jobs.get(&receipt.index).is_some_and(|job| job.token == Some(receipt.token))
    }

    pub(super) fn finish(&mut self, index: Index) {
        self.jobs.remove(&index);
    }

    pub(super) fn expire(&mut self, now: Duration) {
        for (index, job) in &mut self.jobs {
            if let Some(until) = job.leased_until.take_if(|until| *until <= now) {
                job.not_before = until + self.config.redelivery_delay(*index, job.attempts);
                job.is_dead = job.attempts >= self.config.max_attempts;
                job.lost_attempt = Some(job.attempts);
            }
        }
    }

    /// The other jobs of a job's group, without dead letters.
    fn group_of<'a>(
        &'a self,
        index: Index,
        job: &'a ModelJob,
    ) -> impl Iterator<Item = (&'a Index, &'a ModelJob)> {
        let is_peer = move |(other, peer): &(&Index, &ModelJob)| {
            **other != index && !peer.is_dead && job.group.is_some() && peer.group == job.group
        };
        self.jobs.iter().filter(is_peer)
    }

    /// The job that a claim must lease next, if the queue has scanned it. A job in the backlog of its group counts only
    /// if the claim has `offered` it, since the group may have been busy when its member read the queue.
    fn next_job(&self, now: Duration, offered: Option<Index>) -> Option<Index> {
        let is_suspect = |job: &ModelJob| job.lost_attempt == Some(self.config.max_attempts - 1);
        let has_leased_suspect = self.jobs.values().any(|job| is_suspect(job) && job.leased_until.is_some());
        let is_available = |(index, job): &(&Index, &ModelJob)| {
            !job.is_dead
                && (job.group.is_none() || job.is_tracked || offered == Some(**index))
                && job.leased_until.is_none()
                && job.not_before <= now
                && !(has_leased_suspect && is_suspect(job))
                && self
                    .group_of(**index, job)
                    .all(|(other, peer)| other > *index && peer.leased_until.is_none())
        };
        if self.jobs.values().filter(|job| job.leased_until.is_some()).count()
            >= self.config.max_in_flight as usize
        {
            return None;
        }
        // Jobs take turns, which `models::turns` checks. Without groups, the first deliveries are in the order of the log.
        let is_in_order = self.config.order_by.is_empty()
            && offered.and_then(|index| self.jobs.get(&index)).is_some_and(|job| !job.has_run);
        let mut available = self.jobs.iter().filter(is_available);
        let next = available.find(|(index, job)| {
            is_in_order && !job.has_run || offered.is_none_or(|offered| offered == **index)
        });
        next.map(|(index, _)| *index)
    }

    /// Checks the reply to an operation, and applies the operation.
    pub(super) fn check(
        &mut self,
        action: &QueueAction,
        reply: &QueueReply,
        now: Duration,
    ) -> Result<(), Violation> {
        let is_right = match (action, reply) {
            (QueueAction::Claim { max, .. }, QueueReply::Claimed(leases, _)) => {
                leases.iter().all(|lease| self.lease(*lease, now))
                    && (leases.len() == *max as usize
                        || self.next_job(now, None).is_none_or(|job| job > self.scanned))
            }
            (QueueAction::Settle(receipts, settlement), QueueReply::Settled(lost)) => receipts
                .iter()
                .all(|receipt| self.settle(*receipt, settlement, now) != lost.contains(receipt)),
            (QueueAction::Requeue(None) | QueueAction::Discard(None), QueueReply::Count(count)) => {
                let dead = self.jobs.values().filter(|job| job.is_dead).count();
                self.jobs.retain(|_, job| !job.is_dead || matches!(action, QueueAction::Requeue(_)));
                for job in self.jobs.values_mut().filter(|job| job.is_dead) {
                    *job = ModelJob { group: job.group.take(), has_run: true, ..ModelJob::default() };
                }
                dead == *count as usize
            }
            (QueueAction::Create { .. }, QueueReply::Created(is_new)) => !is_new,
            _ => false,
        };
        match is_right {
            true => Ok(()),
            false => violation("queues act as by a full scan", format!("{action:?} at {now:?}: {reply:?}")),
        }
    }

    /// Returns whether this is the lease that is due next.
    fn lease(&mut self, Lease { receipt, attempt }: Lease, now: Duration) -> bool {
        let next = self.next_job(now, Some(receipt.index)).filter(|next| *next == receipt.index);
        let Some(job) = next.and_then(|next| self.jobs.get_mut(&next)) else { return false };
        job.attempts += 1;
        job.has_run = true;
        job.leased_until = Some(now + self.config.lease);
        job.token.replace(receipt.token) != Some(receipt.token) && attempt == job.attempts
    }

    /// Returns whether the receipt counts.
    fn settle(&mut self, receipt: Receipt, settlement: &Settlement, now: Duration) -> bool {
        let Some(mut job) = self.jobs.get(&receipt.index).filter(|_| self.is_valid(receipt)).cloned() else {
            return false;
        };
        job.lost_attempt.take_if(|lost| *lost == job.attempts);
        match settlement {
            Settlement::Ack => return self.jobs.remove(&receipt.index).is_some(),
            Settlement::Extend(lease) => {
                if job.is_dead
                    || self.group_of(receipt.index, &job).any(|(_, peer)| peer.leased_until.is_some())
                {
                    return false;
                }
                job.leased_until = Some(now + lease.unwrap_or(self.config.lease));
            }
            Settlement::Retry { delay, .. } => {
                let backoff = self.config.retry_delay(receipt.index, job.attempts);
                (job.token, job.leased_until, job.not_before) = (None, None, now + delay.unwrap_or(backoff));
                job.is_dead |= job.attempts >= self.config.max_attempts;
            }
            Settlement::Release | Settlement::Snooze(_) => {
                let delay = if let Settlement::Snooze(delay) = settlement { *delay } else { Duration::ZERO };
                (job.attempts, job.not_before) = (job.attempts.saturating_sub(1), now + delay);
                (job.token, job.leased_until, job.is_dead) = (None, None, false);
            }
            Settlement::DeadLetter(_) => (job.token, job.leased_until, job.is_dead) = (None, None, true),
        }
        self.jobs.insert(receipt.index, job);
        true
    }

    /// Checks that the real queue has exactly the unfinished matches up to its `scanned`.
    pub(super) fn compare(&mut self, real: Option<&Queue>) -> Result<(), Violation> {
        let Some(real) = real else { return violation("queues exist", "a queue has vanished") };
        self.scanned = real.scanned.index;
        self.jobs.iter_mut().for_each(|(index, job)| job.is_tracked = real.record(*index).is_some());
        let is_blocked = |(index, job): &(&Index, &ModelJob)| {
            real.is_pending(&Match {
                index: **index,
                jiffy: 0,
                group: job.group.as_ref().map(|name| HASHER.tag(name)),
                bytes: 0,
            })
        };
        let (blocked, tracked): (Vec<_>, Vec<_>) = self.jobs.range(..=self.scanned).partition(is_blocked);
        let wanted = |is_dead| tracked.iter().copied().filter(move |(_, job)| job.is_dead == is_dead);
        if blocked.len() as u64 == real.jobs.blocked()
            && wanted(false).map(|(index, _)| index).eq(real.jobs.records().keys())
            && wanted(true).map(|(index, _)| index).eq(real.dead_letters.keys())
        {
            return Ok(());
        }
        violation(
            "every scanned match is a job, a dead letter or finished",
            format!("{self:?}, but {real:?}"),
        )
    }
}
