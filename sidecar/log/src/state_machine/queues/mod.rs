//! Work queues: durable consumers with a query and a bounded table of jobs (docs: protocol.md, "Work queues").
//!
//! ```text
//!   entry --scan--> Ready --claim--> Leased --ack--> finished
//!                    ^ ^               |  \--last attempt failed, or rejected--> dead letter --discard--> finished
//!                    | +--expired------+                                            |
//!                    +--Delayed <-retry+              Ready <--------requeue--------+
//! ```

mod config;
mod jobs;
mod operation;
mod queue;

pub use super::outcome::{Lease, QueueReply, Receipt};
pub use config::QueueConfig;
pub use jobs::{Job, JobState, Jobs};
pub use operation::{Acknowledgement, Match, QueueAction, QueueOperation, Scan, Settlement};
pub use queue::{DeadLetter, Queue};

use super::Context;
use super::outcome::ApplyError;
use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// All queues of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queues {
    by_name: BTreeMap<String, Queue>,
    /// The last number that was given to a queue or a lease. None is used twice, so a receipt of a deleted queue is not
    /// valid in its successor.
    last_token: u64,
}

impl Queues {
    /// The queues, by name.
    pub fn all(&self) -> &BTreeMap<String, Queue> {
        &self.by_name
    }

    /// The log time at which the next lease or delay ends.
    pub fn next_due(&self) -> Option<Duration> {
        self.by_name.values().filter_map(|queue| Some(queue.jobs.next_timer()?.0)).min()
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Forgets the dead letters that have exceeded their grant's retention hold, so that the rest of the queue continues.
    pub(super) fn discard_trimmed_dead_letters(&mut self, trimmed: Index) {
        for queue in self.by_name.values_mut().filter(|queue| queue.owner.is_some()) {
            queue.dead_letters = queue.dead_letters.split_off(&trimmed.next());
        }
    }

    /// Forgets the jobs and dead letters up to `lost`, whose entries are gone.
    pub(super) fn skip_through(&mut self, lost: Index) {
        self.by_name.values_mut().for_each(|queue| queue.skip_through(lost));
    }

    /// Forgets the rows whose entries a task has removed. See [`Outcome`](crate::history::Outcome).
    pub(super) fn drop_jobs(&mut self, indexes: &[Index], overrun: &BTreeMap<u64, Index>) {
        for queue in self.by_name.values_mut() {
            let lost = overrun.get(&queue.id).filter(|lost| **lost > queue.finished_through());
            queue.overrun = queue.overrun.max(lost.copied());
            let is_dropped = |index: &Index| indexes.binary_search(index).is_ok();
            queue.dead_letters.retain(|index, _| !is_dropped(index));
            for index in Vec::from_iter(queue.jobs.rows().keys().copied().filter(is_dropped)) {
                queue.jobs.remove(index);
            }
        }
    }

    /// Moves the queues that had missed nothing at the log's `former` start to its new one, before which they have no job.
    pub(super) fn skip_removed(&mut self, former: Index, start: Index) {
        let intact = self.by_name.values_mut().filter(|queue| queue.check_retained(former).is_ok());
        intact.for_each(|queue| queue.skip_through(start));
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.by_name.values_mut().for_each(|queue| queue.expire(now));
    }

    /// Makes the leased jobs available again, without counting their attempts: no worker can settle them any more.
    pub(super) fn release_leases(&mut self) {
        for queue in self.by_name.values_mut() {
            queue.refund_leased_jobs(|job, _| Job { state: JobState::Ready, token: None, ..job });
        }
    }

    /// Gives the leased jobs a full lease after a demotion. Their attempts do not count, because their workers may have
    /// given up on writing the results.
    pub(super) fn renew_leases(&mut self, now: Duration) {
        for queue in self.by_name.values_mut() {
            let renewed = queue::after(now, queue.config.lease);
            queue.refund_leased_jobs(|job, due| Job { state: JobState::Leased(due.max(renewed)), ..job });
        }
    }

    pub(super) fn apply(
        &mut self,
        QueueOperation { name, action }: QueueOperation,
        context: &Context,
    ) -> Result<QueueReply, ApplyError> {
        Ok(match (action, self.by_name.get_mut(&name)) {
            (QueueAction::Create { config, after }, _) => {
                QueueReply::Created(self.create(name, config, after, context)?)
            }
            (QueueAction::Delete, _) => QueueReply::Count(self.by_name.remove(&name).is_some().into()),
            (_, None) => return Err(ApplyError::NoSuchQueue { name }),
            (QueueAction::Claim { max, scan }, Some(queue)) => {
                queue.check_retained(context.start)?;
                queue.admit(&scan, context.last_index);
                QueueReply::Claimed(queue.lease(max, context.now, &mut self.last_token), queue.config.lease)
            }
            (QueueAction::Settle(mut receipts, settlement), Some(queue)) => {
                receipts.retain(|receipt| !queue.settle(*receipt, &settlement, context.now));
                QueueReply::Settled(receipts)
            }
            (QueueAction::Requeue(indexes), Some(queue)) => {
                QueueReply::Count(queue.resolve_dead_letters(indexes, true))
            }
            (QueueAction::Discard(indexes), Some(queue)) => {
                QueueReply::Count(queue.resolve_dead_letters(indexes, false))
            }
        })
    }

    /// The response to an operation that changes nothing. The resolver decides that for claims.
    pub(super) fn no_op_outcome(
        &self,
        QueueOperation { name, action }: &QueueOperation,
        context: &Context,
    ) -> Option<Result<QueueReply, ApplyError>> {
        match (action, self.by_name.get(name)) {
            (QueueAction::Create { config, after }, queue) => {
                match self.check_create(name, config.clone(), *after, context) {
                    Ok(config) => (queue?.config == config).then_some(Ok(QueueReply::Created(false))),
                    Err(error) => Some(Err(error)),
                }
            }
            (QueueAction::Delete, queue) => queue.is_none().then_some(Ok(QueueReply::Count(0))),
            (_, None) => Some(Err(ApplyError::NoSuchQueue { name: name.clone() })),
            (QueueAction::Claim { .. }, Some(queue)) => queue.check_retained(context.start).err().map(Err),
            (QueueAction::Settle(receipts, settlement), Some(queue)) => {
                let are_lost =
                    receipts.iter().all(|receipt| queue.job_to_settle(*receipt, settlement).is_none());
                are_lost.then(|| Ok(QueueReply::Settled(receipts.clone())))
            }
            (QueueAction::Requeue(indexes) | QueueAction::Discard(indexes), Some(queue)) => {
                let selects_any = indexes.as_ref().map_or(!queue.dead_letters.is_empty(), |indexes| {
                    indexes.iter().any(|index| queue.dead_letters.contains_key(index))
                });
                (!selects_any).then_some(Ok(QueueReply::Count(0)))
            }
        }
    }

    /// Returns the configuration that the queue has after its creation or update.
    fn check_create(
        &self,
        name: &str,
        config: QueueConfig,
        after: Option<Index>,
        context: &Context,
    ) -> Result<QueueConfig, ApplyError> {
        let (current, owner) = (self.by_name.get(name).map(|queue| &queue.config), context.owner());
        let config = match current {
            Some(current) => {
                current.update(config).ok_or_else(|| ApplyError::QueueExists { name: name.into() })?
            }
            None => config,
        };
        let fits = |rows: fn(&QueueConfig) -> u32, capacity| {
            let total = |is_own: bool| -> usize {
                let queues = self
                    .by_name
                    .iter()
                    .filter(|(other, queue)| *other != name && (queue.owner == owner) == is_own);
                queues.map(|(_, queue)| rows(&queue.config) as usize).sum()
            };
            // A share shrinks when others grow, and a worker must still be able to declare its queue.
            current.is_some_and(|current| rows(current) == rows(&config))
                || context.admits(total(true) + rows(&config) as usize, total(false), capacity)
        };
        if !(fits(|_| 1, limits::QUEUES)
            && fits(|config| config.max_in_flight, limits::QUEUE_ROWS)
            && fits(|config| config.max_dead_letters, limits::QUEUE_ROWS))
        {
            return Err(ApplyError::TooManyQueues);
        }
        if current.is_none() {
            context.check_retained(after.unwrap_or(context.start))?;
        }
        Ok(config)
    }

    /// Returns whether the queue is new.
    fn create(
        &mut self,
        name: String,
        config: QueueConfig,
        after: Option<Index>,
        context: &Context,
    ) -> Result<bool, ApplyError> {
        let config = self.check_create(&name, config, after, context)?;
        if let Some(queue) = self.by_name.get_mut(&name) {
            queue.config = config;
            return Ok(false);
        }
        self.last_token += 1;
        let queue = Queue::new(self.last_token, context.owner(), config, after.unwrap_or(context.start));
        self.by_name.insert(name, queue);
        Ok(true)
    }

    /// Whether no receipt of an acknowledgement is valid, in this state or a later one.
    pub(crate) fn is_obsolete(&self, ack: &Acknowledgement) -> bool {
        let queue = self.by_name.get(&ack.queue);
        ack.receipts.iter().all(|receipt| {
            receipt.token <= self.last_token && queue.and_then(|queue| queue.job(*receipt)).is_none()
        })
    }

    /// The first job of an acknowledgement whose receipt is not valid.
    pub(super) fn find_lost(&self, ack: &Acknowledgement) -> Option<Index> {
        let queue = self.by_name.get(&ack.queue);
        let is_lost = |receipt: &&Receipt| queue.and_then(|queue| queue.job(**receipt)).is_none();
        ack.receipts.iter().find(is_lost).map(|receipt| receipt.index)
    }

    pub(super) fn acknowledge(&mut self, ack: &Acknowledgement, now: Duration) {
        let Some(queue) = self.by_name.get_mut(&ack.queue) else { return };
        for receipt in &ack.receipts {
            queue.settle(*receipt, &Settlement::Ack, now);
        }
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.last_token);
        w.list(&self.by_name, |w, (name, queue)| {
            w.short_bytes(name.as_bytes());
            queue.write(w);
        });
    }

    pub(super) fn read(r: &mut Reader) -> Result<Queues, DecodeError> {
        Ok(Queues {
            last_token: r.position("token")?,
            by_name: r
                .list("queues", limits::QUEUES, 64, |r| Ok((operation::read_name(r)?, Queue::read(r)?)))?,
        })
    }
}
