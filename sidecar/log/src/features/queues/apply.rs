//! What every member does with a chosen operation on a queue.

use super::Queues;
use super::admission::LogEnd;
use super::claim_ids::ClaimStatus;
use super::command::{QueueAction, QueueOperation, QueueUpdate, Seek, Withdrawal};
use super::config::{QueueConfig, require};
use super::error::QueueError;
use super::pool::RecordLimit;
use super::queue::Queue;
use super::reply::QueueReply;
use crate::model::context::Context;
use crate::model::jobs::{Cursor, Match};
use crate::model::limits;
use crate::types::Index;
use alloc::string::String;
use alloc::sync::Arc;

/// The queue's share of the pool after a request of this client. Only its owner's requests carry that share.
fn share_percent(queue: &Queue, context: &Context) -> u8 {
    match &context.share {
        Some(share) if queue.owner == context.owner() => share.percent,
        _ => queue.share_percent,
    }
}

/// Whether a queue has got no job, as far as apply can tell, since a member found none up to `checked`.
fn is_still_empty(queue: &Queue, revision: u64, checked: Index) -> bool {
    queue.revision == revision
        && queue.last_required <= checked
        && queue.jobs.records().len() == queue.jobs.cancelled()
        && queue.dead_letters.is_empty()
}

impl Queues {
    pub(crate) fn apply(
        &mut self,
        QueueOperation { name, action }: QueueOperation,
        context: &Context,
        log: LogEnd<'_>,
    ) -> Result<QueueReply, QueueError> {
        // Only a claim needs the limit here.
        let is_claim = matches!(action, QueueAction::Claim { .. });
        let limit = if is_claim { self.record_limit_of(&name) } else { RecordLimit(0) };
        let used_id = match action {
            QueueAction::Claim { id, .. } if self.claim_status(id) != ClaimStatus::Unused => id,
            _ => None,
        };
        Ok(match (action, self.by_name.get_mut(&name)) {
            (QueueAction::Create { config, after }, _) => {
                QueueReply::Created(self.create(name, config, after, context)?)
            }
            (QueueAction::Delete, _) => QueueReply::Count(self.remove(&name, log.hasher).into()),
            (_, None) => return Err(QueueError::NotFound { name }),
            (QueueAction::Claim { max, scan, worker, id }, Some(queue)) => {
                queue.check_retained(context.min_reader_position)?;
                queue.admit(&scan, log, limit);
                let chosen = scan.choice.as_ref().and_then(|choice| queue.apply_choice(choice));
                let leases = match used_id {
                    Some(id) => queue.repeat_leases(id, context.now),
                    None => queue.lease(max, chosen, &worker, id, context.now, &mut self.last_token),
                };
                if let Some(id) = id.filter(|_| !leases.is_empty()) {
                    self.used_claims.insert(id);
                }
                QueueReply::Claimed(leases, queue.config.first_lease())
            }
            (QueueAction::CancelClaim(id), Some(_)) => QueueReply::Count(self.cancel_claim(id, context.now)),
            (QueueAction::DeleteEmpty { revision, checked }, Some(queue)) => {
                let is_empty = is_still_empty(queue, revision, checked);
                QueueReply::Count((is_empty && self.remove(&name, log.hasher)).into())
            }
            (QueueAction::Backfill(backfill), Some(_)) => {
                QueueReply::Count(self.backfill(&name, backfill, context).into())
            }
            (QueueAction::Update(update), Some(_)) => {
                QueueReply::Count(self.update(&name, &update, context)?.into())
            }
            (QueueAction::Jobs { action, indexes, generation, if_status }, Some(queue)) => {
                queue.check_generation(generation)?;
                let indexes = queue.select(&indexes, if_status);
                let count = queue.count_affected(action, &indexes);
                queue.change_records(action, &indexes);
                QueueReply::Count(count)
            }
            (QueueAction::Settle(mut receipts, settlement), Some(queue)) => {
                // The reply lists the receipts that were not valid.
                receipts.retain(|receipt| {
                    let is_settled = queue.settle(*receipt, &settlement, context.now);
                    if is_settled {
                        queue.record_time_of_death(receipt.index, context.now, context.format_level);
                    }
                    !is_settled
                });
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
    pub(crate) fn no_op_outcome(
        &self,
        QueueOperation { name, action }: &QueueOperation,
        context: &Context,
    ) -> Option<Result<QueueReply, QueueError>> {
        match (action, self.by_name.get(name)) {
            (QueueAction::Create { config, after }, queue) => {
                match self.check_create(name, config.clone(), *after, context) {
                    Ok(config) => (queue?.config == config).then_some(Ok(QueueReply::Created(false))),
                    Err(error) => Some(Err(error)),
                }
            }
            (QueueAction::Delete, queue) => queue.is_none().then_some(Ok(QueueReply::Count(0))),
            (_, None) => Some(Err(QueueError::NotFound { name: name.clone() })),
            (QueueAction::Claim { .. }, Some(queue)) => {
                queue.check_retained(context.min_reader_position).err().map(|error| Err(error.into()))
            }
            (QueueAction::CancelClaim(id), Some(_)) => {
                self.has_claim_ended(*id).then_some(Ok(QueueReply::Count(0)))
            }
            (QueueAction::DeleteEmpty { revision, checked }, Some(queue)) => {
                (!is_still_empty(queue, *revision, *checked)).then_some(Ok(QueueReply::Count(0)))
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
            (QueueAction::Jobs { action, indexes, generation, if_status }, Some(queue)) => {
                if let Err(error) = queue.check_generation(*generation) {
                    return Some(Err(error));
                }
                let indexes = queue.select(indexes, *if_status);
                (queue.count_affected(*action, &indexes) == 0).then_some(Ok(QueueReply::Count(0)))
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

    /// Returns whether the queue is new.
    fn create(
        &mut self,
        name: String,
        config: QueueConfig,
        after: Option<Index>,
        context: &Context,
    ) -> Result<bool, QueueError> {
        let config = self.check_create(&name, config, after, context)?;
        if let Some(queue) = self.by_name.get_mut(&name) {
            if queue.config != config {
                self.last_token += 1;
                queue.reconfigure(config, self.last_token, context);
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

    /// Returns the configuration that the queue has after its creation or update.
    fn check_create(
        &self,
        name: &str,
        config: QueueConfig,
        after: Option<Index>,
        context: &Context,
    ) -> Result<QueueConfig, QueueError> {
        if let Some(Queue { config: current, .. }) = self.by_name.get(name) {
            if (&current.query, &current.order_by) != (&config.query, &config.order_by) {
                return Err(QueueError::Exists { name: name.into() });
            }
            let (widening, created) = (current.widening.clone(), current.created.clone());
            return Ok(self.complete_config(name, QueueConfig { widening, created, ..config }));
        }
        let own = self.by_name.values().filter(|queue| queue.owner == context.owner()).count();
        if !context.admits(own + 1, self.by_name.len() - own, limits::QUEUES) {
            return Err(QueueError::TooMany);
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

    /// Returns false if the update is based on another revision.
    fn update(&mut self, name: &str, update: &QueueUpdate, context: &Context) -> Result<bool, QueueError> {
        let config = self.check_update(name, update, context)?;
        let Some((config, queue)) = config.zip(self.by_name.get_mut(name)) else { return Ok(false) };
        self.last_token += 1;
        queue.reconfigure(config, self.last_token, context);
        queue.is_paused = update.is_paused;
        queue.share_percent = share_percent(queue, context);
        if let Some(seek) = update.seek {
            queue.seek(seek, context);
        }
        Ok(true)
    }

    /// Returns the configuration after the update; `None` if that is based on another revision.
    fn check_update(
        &self,
        name: &str,
        update: &QueueUpdate,
        context: &Context,
    ) -> Result<Option<QueueConfig>, QueueError> {
        let Some(queue) = self.by_name.get(name).filter(|queue| queue.revision == update.revision) else {
            return Ok(None);
        };
        queue.check_seek(update, context)?;
        require(
            update.config.query == queue.config.query
                || matches!(update.seek, Some(Seek::After(_)))
                || queue.filter.versions.len() < limits::QUEUE_QUERIES
                || update.may_drop_query,
            "a queue keeps 8 queries, and the oldest has unfinished jobs: let them finish first, or cancel them, which drops their work",
        )?;
        Ok(Some(self.complete_config(name, update.config.clone())))
    }

    /// Applies a checked withdrawal, of whose jobs these are still `pending`, in a log that ends at `end`.
    pub(crate) fn withdraw(&mut self, withdrawal: &Withdrawal, pending: &[Match], end: Cursor) {
        let limit = self.record_limit_of(&withdrawal.queue);
        let Some(queue) = self.by_name.get_mut(&withdrawal.queue) else { return };
        queue.change_records(withdrawal.action, &queue.select(&withdrawal.indexes, withdrawal.if_status));
        queue.note_marked_records(&withdrawal.pending);
        queue.withdraw(withdrawal.action, pending, end, limit);
    }

    fn record_limit_of(&self, name: &str) -> RecordLimit {
        self.by_name.get(name).map_or(RecordLimit(0), |queue| self.record_limit(queue))
    }
}
