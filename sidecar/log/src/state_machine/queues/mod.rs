//! Work queues: durable consumers with a query and a bounded table of jobs (docs: protocol.md, "Work queues").
//!
//! ```text
//!   entry --scan--> Ready --claim--> Leased --ack--> finished
//!                    ^ ^               |  \--last attempt failed, or rejected--> dead letter --discard--> finished
//!                    | +--released-----+                                            |
//!                    +--Delayed <-fail-+              Ready <--------requeue--------+
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | job | an entry that matches the queue's query; it stays in the log, and is not copied |
//! | row | the replicated state of one job; only a bounded number of jobs have one |
//! | scan | the jobs after the queue's cursor, which a member finds and puts into a claim, because apply cannot read entries |
//! | group | jobs with the same `order_by` tag, of which at most `max_per_group` run at once |
//! | backlog | the range of a group's jobs that the cursor has passed without giving them rows |
//! | pending | a job without a row that the queue's cursor, or its backlog's, has yet to reach |
//! | marker | an entry that *withdraws* pending jobs, so that scans leave them out: they were cancelled or expedited |
//! | timer, expedited | a job with a due time; a timer that is to run before that time |
//! | receipt | a job's index and the token of one lease, with which a worker settles the job |

mod admission;
mod backfill;
mod config;
mod control;
mod exceptions;
mod grant_version;
mod invariants;
mod job;
mod jobs;
mod operation;
mod outcomes;
mod pool;
mod positions;
mod queue;

pub use super::outcome::{Lease, QueueReply, Receipt};
pub use crate::entry::JobPosition;
pub use crate::jobs::{Backlog, Cursor, JobFilter, Match, QueryVersion};
pub(super) use admission::LogEnd;
pub use config::QueueConfig;
pub use grant_version::{GrantFreshness, GrantVersion};
pub use job::{Job, JobState};
pub use jobs::Jobs;
pub use operation::{
    Acknowledgement, Backfill, JobAction, QueueAction, QueueOperation, QueueUpdate, Scan, Seek, Segment,
    Settlement, Withdrawal,
};
pub use outcomes::JobOutcome;
pub use pool::RowLimit;
pub use queue::{Expedited, Queue};

use super::Context;
use super::outcome::ApplyError;
use crate::arithmetic::log_time_after;
use crate::history::Range;
use crate::limits;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// All queues of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Queues {
    #[n(0)]
    by_name: BTreeMap<String, Queue>,
    /// The last number that was given to a queue, a revision or a lease. None is used twice, so a receipt of a deleted queue is not
    /// valid in its successor.
    #[n(1)]
    last_token: u64,
}

/// The queue's share of the pool after a request of this client. Only its owner's requests carry that share.
fn share_percent(queue: &Queue, context: &Context) -> u8 {
    match &context.share {
        Some(share) if queue.owner == context.owner() => share.percent,
        _ => queue.share_percent,
    }
}

impl Queues {
    /// The queues, by name.
    pub fn all(&self) -> &BTreeMap<String, Queue> {
        &self.by_name
    }

    /// The queue that a local client would create now, for counting its jobs.
    pub fn preview(&self, config: QueueConfig, after: Index) -> Queue {
        Queue::new(self.last_token + 1, None, config, after)
    }

    /// The log time at which the next lease, delay or wait for a rate limit ends.
    pub fn next_due(&self) -> Option<Duration> {
        let ends = |queue: &Queue| [queue.jobs.next_deadline().map(|(due, _)| due), queue.throttle.until];
        self.by_name.values().flat_map(ends).flatten().min()
    }

    pub(super) fn rebuild_indexes(&mut self) {
        for queue in self.by_name.values_mut() {
            queue.jobs = queue.rebuilt_jobs();
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Forgets the dead letters that have exceeded their grant's retention hold, so that the rest of the queue continues.
    pub(super) fn discard_trimmed_dead_letters(&mut self, trimmed: Index) {
        for queue in self.by_name.values_mut().filter(|queue| queue.owner.is_some()) {
            let indexes = queue.dead_letters.range(..=trimmed).map(|(index, _)| *index).collect();
            queue.unreported_deaths.retain(|index| *index > trimmed);
            queue.discard_dead_letters(Some(indexes));
        }
    }

    /// Forgets the jobs and dead letters up to `lost`, whose entries are gone.
    pub(super) fn skip_through(&mut self, lost: Index) {
        self.by_name.values_mut().for_each(|queue| queue.skip_through(lost));
    }

    /// Forgets the rows whose entries a task has removed, and stops the queues that have lost a job to their grant's hold limit.
    /// [`Outcome`](crate::history::Outcome) describes `indexes` and `overrun`.
    pub(super) fn drop_jobs(&mut self, indexes: &[Index], overrun: &BTreeMap<u64, Index>, has_timers: bool) {
        let had_row = |index: &Index| indexes.binary_search(index).is_ok();
        for queue in self.by_name.values_mut() {
            if let Some(&lost) = overrun.get(&queue.id) {
                // The job was unfinished when the task began. If a worker has finished it since, nothing is lost.
                let is_unfinished = lost > queue.finished_through();
                // Timers do not run in the order of their indexes, so one without a row must be assumed to be unfinished.
                let may_be_pending_timer = has_timers && !had_row(&lost);
                if is_unfinished || may_be_pending_timer {
                    queue.overrun = queue.overrun.max(Some(lost));
                    queue.forget_outcomes_through(lost);
                }
            }
            queue.drop_rows(had_row);
        }
    }

    /// Moves the queues along when the log's minimum reader position rises from `former` to `current`, so that they do not seem to
    /// have lost jobs. A queue that has lost jobs before stays behind, and so keeps reporting that.
    pub(super) fn skip_removed(&mut self, former: Index, current: Index) {
        for queue in self.by_name.values_mut() {
            if queue.check_retained(former).is_ok() {
                queue.skip_through(current);
            }
        }
    }

    /// Cancels the jobs and dead letters whose entries were lost.
    pub(super) fn cancel_rows(&mut self, lost: Range) {
        for queue in self.by_name.values_mut() {
            queue.change_rows(JobAction::Cancel, &queue.rows_in(lost));
        }
    }

    /// Invalidates the receipts of jobs that stay although an erasure has redacted them. Their workers have seen the payload, so a
    /// result could bring it back. A running attempt keeps its group until its lease ends, and does not count. An error
    /// may quote the payload, so it is erased too.
    pub(super) fn revoke_receipts(&mut self, redacted: &[Index]) {
        inject!(RedactedJobKeepsReceipt, return);
        for queue in self.by_name.values_mut().filter(|queue| queue.config.runs_redacted) {
            for &index in redacted {
                if let Some(dead_letter) = queue.dead_letters.get_mut(&index) {
                    dead_letter.token = None;
                    dead_letter.error.clear();
                } else if let Some(mut job) = queue.jobs.remove(index) {
                    job.error.clear();
                    if job.token.is_some() && !job.is_cancelled {
                        self.last_token += 1;
                        job.token = Some(self.last_token);
                        job.attempts = job.attempts.saturating_sub(job.is_leased().into());
                    }
                    queue.jobs.insert(index, job);
                }
            }
        }
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.by_name.values_mut().for_each(|queue| queue.expire(now));
    }

    /// Makes the leased jobs available again, without counting their attempts: no worker can settle them any more.
    pub(super) fn release_leases(&mut self) {
        for queue in self.by_name.values_mut() {
            queue.refund_leased_jobs(|job, _| Job { state: JobState::Ready, token: None, ..job });
            queue.drop_cancelled_rows();
        }
    }

    /// Gives the leased jobs a full lease after a demotion. Their attempts do not count, because their workers may have
    /// given up on writing the results.
    pub(super) fn renew_leases(&mut self, now: Duration) {
        for queue in self.by_name.values_mut() {
            let renewed = log_time_after(now, queue.config.first_lease());
            queue.refund_leased_jobs(|job, due| Job {
                state: JobState::Leased(due.max(renewed)),
                started: now,
                ..job
            });
        }
    }

    pub(super) fn apply(
        &mut self,
        QueueOperation { name, action }: QueueOperation,
        context: &Context,
        log: LogEnd<'_>,
    ) -> Result<QueueReply, ApplyError> {
        // Only a claim needs the limit here.
        let is_claim = matches!(action, QueueAction::Claim { .. });
        let limit = if is_claim { self.row_limit_of(&name) } else { RowLimit(0) };
        Ok(match (action, self.by_name.get_mut(&name)) {
            (QueueAction::Create { config, after }, _) => {
                QueueReply::Created(self.create(name, config, after, context)?)
            }
            (QueueAction::Delete, _) => QueueReply::Count(self.by_name.remove(&name).is_some().into()),
            (_, None) => return Err(ApplyError::NoSuchQueue { name }),
            (QueueAction::Claim { max, scan, worker }, Some(queue)) => {
                queue.check_retained(context.min_reader_position)?;
                queue.admit(&scan, log, limit);
                let leases = queue.lease(max, &worker, context.now, &mut self.last_token);
                QueueReply::Claimed(leases, queue.config.first_lease())
            }
            (QueueAction::Backfill(backfill), Some(_)) => {
                QueueReply::Count(self.backfill(&name, backfill, context).into())
            }
            (QueueAction::Update(update), Some(_)) => {
                QueueReply::Count(self.update(&name, &update, context)?.into())
            }
            (QueueAction::Jobs { action, indexes, generation }, Some(queue)) => {
                queue.check_generation(generation)?;
                let count = queue.count_affected(action, &indexes);
                queue.change_rows(action, &indexes);
                QueueReply::Count(count)
            }
            (QueueAction::Settle(mut receipts, settlement), Some(queue)) => {
                // The reply lists the receipts that were not valid.
                receipts.retain(|receipt| !queue.settle(*receipt, &settlement, context.now));
                QueueReply::Settled(receipts)
            }
            (QueueAction::Requeue(indexes), Some(queue)) => {
                QueueReply::Count(queue.requeue_dead_letters(indexes))
            }
            (QueueAction::Discard(indexes), Some(queue)) => {
                QueueReply::Count(queue.discard_dead_letters(indexes))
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
            (QueueAction::Claim { .. }, Some(queue)) => {
                queue.check_retained(context.min_reader_position).err().map(Err)
            }
            (QueueAction::Backfill(backfill), Some(queue)) => {
                (!self.can_backfill(queue, backfill, context)).then_some(Ok(QueueReply::Count(0)))
            }
            (QueueAction::Update(update), Some(queue)) => match self.check_update(name, update, context) {
                Ok(Some(config)) if config != queue.config || update.is_paused != queue.is_paused => None,
                Ok(Some(_))
                    if update.seek.is_some() || share_percent(queue, context) != queue.share_percent =>
                {
                    None
                }
                checked => Some(checked.map(|config| QueueReply::Count(config.is_some().into()))),
            },
            (QueueAction::Jobs { action, indexes, generation }, Some(queue)) => {
                if let Err(error) = queue.check_generation(*generation) {
                    return Some(Err(error));
                }
                (queue.count_affected(*action, indexes) == 0).then_some(Ok(QueueReply::Count(0)))
            }
            (QueueAction::Settle(receipts, settlement), Some(queue)) => {
                let are_lost =
                    receipts.iter().all(|receipt| !queue.can_settle(*receipt, settlement, context.now));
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
        if let Some(Queue { config: current, .. }) = self.by_name.get(name) {
            if (&current.query, &current.order_by) != (&config.query, &config.order_by) {
                return Err(ApplyError::QueueExists { name: name.into() });
            }
            return Ok(self.complete_config(name, config));
        }
        let own = self.by_name.values().filter(|queue| queue.owner == context.owner()).count();
        if !context.admits(own + 1, self.by_name.len() - own, limits::QUEUES) {
            return Err(ApplyError::TooManyQueues);
        }
        context.check_retained(after.unwrap_or(context.min_reader_position))?;
        Ok(config)
    }

    /// Adds to a requested configuration what the queue keeps of its current one.
    fn complete_config(&self, name: &str, mut config: QueueConfig) -> QueueConfig {
        if let Some(queue) = self.by_name.get(name) {
            config.grant_version = config.grant_version.or(queue.config.grant_version);
        }
        config
    }

    /// Returns the configuration after the update; `None` if that is based on another revision.
    fn check_update(
        &self,
        name: &str,
        update: &QueueUpdate,
        context: &Context,
    ) -> Result<Option<QueueConfig>, ApplyError> {
        let Some(queue) = self.by_name.get(name).filter(|queue| queue.revision == update.revision) else {
            return Ok(None);
        };
        queue.check_seek(update, context)?;
        config::require(
            update.config.query == queue.config.query
                || matches!(update.seek, Some(Seek::After(_)))
                || queue.filter.versions.len() < limits::QUEUE_QUERIES
                || update.may_drop_query,
            "a queue keeps 8 queries, and the oldest has unfinished jobs: finish or cancel them, and change `query` then",
        )?;
        Ok(Some(self.complete_config(name, update.config.clone())))
    }

    /// Returns false if the update is based on another revision.
    fn update(&mut self, name: &str, update: &QueueUpdate, context: &Context) -> Result<bool, ApplyError> {
        let config = self.check_update(name, update, context)?;
        let Some((config, queue)) = config.zip(self.by_name.get_mut(name)) else { return Ok(false) };
        self.last_token += 1;
        queue.reconfigure(config, context.last_index, self.last_token);
        queue.is_paused = update.is_paused;
        queue.share_percent = share_percent(queue, context);
        if let Some(seek) = update.seek {
            queue.seek(seek, context);
        }
        Ok(true)
    }

    /// Applies a checked withdrawal, of whose jobs these are still `pending`, in a log that ends at `end`.
    pub(super) fn withdraw(&mut self, withdrawal: &Withdrawal, pending: &[Match], end: Cursor) {
        let limit = self.row_limit_of(&withdrawal.queue);
        let Some(queue) = self.by_name.get_mut(&withdrawal.queue) else { return };
        queue.change_rows(withdrawal.action, &withdrawal.indexes);
        queue.note_marked_rows(&withdrawal.pending);
        queue.withdraw(withdrawal.action, pending, end, limit);
    }

    fn row_limit_of(&self, name: &str) -> RowLimit {
        self.by_name.get(name).map_or(RowLimit(0), |queue| self.row_limit(queue))
    }

    /// Whether the queue with this revision has yet to report each of these dead letters.
    pub(super) fn are_unreported(&self, revision: u64, jobs: &[Index]) -> bool {
        inject!(DeathReportedTwice, return true);
        let queue = self.by_name.values().find(|queue| queue.revision == revision);
        queue.is_some_and(|queue| jobs.iter().all(|job| queue.unreported_deaths.contains(job)))
    }

    pub(super) fn note_reported(&mut self, revision: u64, jobs: &[Index]) {
        let Some(queue) = self.by_name.values_mut().find(|queue| queue.revision == revision) else { return };
        for job in jobs {
            queue.unreported_deaths.remove(job);
        }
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
            if queue.config != config {
                self.last_token += 1;
                queue.reconfigure(config, context.last_index, self.last_token);
            }
            return Ok(false);
        }
        self.last_token += 1;
        let mut queue = Queue::new(
            self.last_token,
            context.owner(),
            config,
            after.unwrap_or(context.min_reader_position),
        );
        Arc::make_mut(&mut queue.filter).earlier_deletions = context.unfollowed_deletion;
        queue.share_percent = share_percent(&queue, context);
        self.by_name.insert(name, queue);
        Ok(true)
    }

    /// Whether an acknowledgement finishes no job, in this state or a later one.
    pub(crate) fn is_obsolete(&self, ack: &Acknowledgement) -> bool {
        ack.keeps_leases
            || ack.receipts.iter().all(|receipt| {
                // A higher token may be from a claim that this member has yet to apply.
                let is_known = receipt.token <= self.last_token;
                is_known && !self.is_valid_receipt(&ack.queue, *receipt)
            })
    }

    fn is_valid_receipt(&self, queue: &str, receipt: Receipt) -> bool {
        self.by_name.get(queue).is_some_and(|queue| queue.job(receipt).is_some())
    }

    /// The first job of an acknowledgement whose receipt is not valid.
    pub(super) fn find_lost(&self, ack: &Acknowledgement) -> Option<Index> {
        // A dead letter may still be acknowledged late, but its worker may not go on.
        let is_dead =
            |index| self.by_name.get(&ack.queue).is_some_and(|queue| queue.dead_letters.contains_key(&index));
        let is_lost = |receipt: &&Receipt| {
            !self.is_valid_receipt(&ack.queue, **receipt) || ack.keeps_leases && is_dead(receipt.index)
        };
        Some(ack.receipts.iter().find(is_lost)?.index)
    }

    pub(super) fn acknowledge(&mut self, ack: &Acknowledgement, now: Duration) {
        let finishes_jobs = !ack.keeps_leases;
        inject!(LeaseCheckFinishesJob, finishes_jobs = true);
        let Some(queue) = self.by_name.get_mut(&ack.queue).filter(|_| finishes_jobs) else { return };
        for receipt in &ack.receipts {
            queue.settle(*receipt, &Settlement::Ack, now);
        }
    }
}
