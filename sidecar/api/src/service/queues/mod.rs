//! Work queues: the entries that match a query, leased to competing workers (docs: design/queues.md, "Work queues").

mod backfill;
mod claim;
pub(super) mod config;
mod control;
mod count;
mod create;
pub(crate) mod deaths;
mod declarations;
mod error_text;
pub(crate) mod jobs;
mod listing;
mod outcome;
mod priorities;
mod start;
pub(crate) mod status;
mod strays;
mod targets;

pub(super) use claim::Dispatchers;

use super::read::consistency;
use super::{RequestContext, Service};
use crate::failure::{self, Result};
use crate::receipts;
use status::QueueState;
use std::collections::BTreeSet;
use synod_log::deletion::DeletionScan;
use synod_log::queues::{JobFilter, Match, QueueAction, QueueOperation, QueueReply, Settlement};
use synod_log::state_machine::Reply;
use synod_log::value::Operation;
use synod_log::{ApplyError, Index, limits};
use synod_member::replica::driver::Handle;
use synod_member::replica::shared::Shared;
use synod_net::access::{Permission, RateClass};
use synod_proto::v1::settle_request::Action;
use synod_proto::v1::*;
use tokio::time::Instant;

/// The follow-up of deletions that is due, with each queue narrowed to its grant: a tenant must not count the jobs of others.
pub(crate) async fn deletion_scan(shared: &Shared, handle: &Handle) -> Result<Option<DeletionScan>> {
    let read = handle.inspect(|system| {
        let states = system.queues().all().iter().map(|(name, queue)| QueueState::new(name, queue, system));
        Some((DeletionScan::new(system)?, Vec::from_iter(states)))
    });
    let Some((mut scan, states)) = read.await?.flatten() else { return Ok(None) };
    let narrowed = states.into_iter().map(|state| state.within_grant(shared));
    scan.queues = narrowed.map(|state| (state.name, state.progress)).collect();
    Ok(Some(scan))
}

/// The entry as a job of the queue, if it is one. An entry that all of the queue's cursors have passed is not read.
pub(crate) async fn find_unreached_job(
    shared: &Shared,
    name: &str,
    index: Index,
    deadline: Instant,
) -> Result<Option<Match>> {
    let (handle, name) = (shared.handle(), name.to_owned());
    let read = handle.inspect(move |system| {
        let queue = system.queues().all().get(&name).filter(|queue| queue.min_cursor().index < index)?;
        Some(QueueState::new(&name, queue, system))
    });
    let Some(state) = read.await?.flatten().map(|state| state.within_grant(shared)) else { return Ok(None) };
    Ok(Box::pin(state.reader(&handle, deadline).find(vec![index])).await?.pop())
}

fn unknown_queue(name: &str) -> failure::Error {
    failure::Error::new(failure::rejection(&ApplyError::NoSuchQueue { name: name.to_owned() }.into()))
}

pub(crate) fn operation(name: &str, action: QueueAction) -> Operation {
    Operation::Queue(Box::new(QueueOperation { name: name.to_owned(), action }))
}

fn settlement(action: Option<Action>) -> Result<Settlement> {
    Ok(
        match action.ok_or_else(|| {
            failure::invalid("set one of `ack`, `fail`, `extend`, `release` and `dead_letter`")
        })? {
            Action::Ack(_) => Settlement::Ack,
            Action::Release(release) => match config::duration("delay", release.delay)? {
                Some(delay) if !delay.is_zero() => Settlement::Snooze(delay),
                _ => Settlement::Release,
            },
            Action::Fail(fail) => Settlement::Retry {
                delay: config::duration("delay", fail.delay)?,
                error: error_text::shorten(&fail.error),
            },
            Action::Extend(extend) => Settlement::Extend(config::duration("lease", extend.lease)?),
            Action::DeadLetter(letter) => Settlement::DeadLetter(error_text::shorten(&letter.error)),
        },
    )
}

impl RequestContext {
    /// Whether such a queue reveals only categories that the client may read. Another client may have created it.
    fn may_read_query(&self, query: &synod_log::query::Query, order_by: &str) -> bool {
        let Some(readable) = self.remote.as_ref().and_then(|remote| remote.readable()) else { return true };
        !query.matches_all()
            && query
                .items
                .iter()
                .all(|item| !item.tags.is_empty() && item.tags.iter().all(|tag| readable.contain(tag)))
            && (order_by.is_empty() || readable.contain(order_by))
    }

    fn may_read_queue(&self, filter: &JobFilter) -> bool {
        filter.versions.iter().all(|version| self.may_read_query(&version.query, &filter.order_by))
    }

    fn check_job_filter(&self, filter: &JobFilter) -> Result<()> {
        match &self.remote {
            Some(remote) if !self.may_read_queue(filter) => {
                // If the grant has changed during the request, the filter is that of the new one, and a retry succeeds.
                remote.principal.check(None)?;
                Err(remote.deny_category("queue"))
            }
            _ => Ok(()),
        }
    }

    /// Fails unless the client may use this queue and see the log's entries through it.
    fn check_queue_and_read(&self, name: &str) -> Result<()> {
        self.check_queue(name)?;
        self.remote
            .as_ref()
            .map_or(Ok(()), |remote| Ok(remote.principal.require("queue", Some(Permission::Read))?))
    }
}

impl Service {
    async fn act_on_queue(
        &self,
        context: &RequestContext,
        name: &str,
        action: QueueAction,
    ) -> Result<QueueReply> {
        context.check_queue(name)?;
        match self.execute(context, operation(name, action)).await? {
            Reply::Queue(reply) => Ok(reply),
            other => unreachable!("the core replied to an operation on a queue with {other:?}"),
        }
    }

    pub(crate) async fn delete_queue(
        &self,
        context: &RequestContext,
        request: DeleteQueueRequest,
    ) -> Result<DeleteQueueResponse> {
        if request.if_empty {
            Box::pin(self.delete_empty_queue(context, &request.name)).await?;
        } else {
            self.act_on_queue(context, &request.name, QueueAction::Delete).await?;
        }
        Ok(DeleteQueueResponse {})
    }

    pub(crate) async fn settle(
        &self,
        context: &RequestContext,
        request: SettleRequest,
    ) -> Result<SettleResponse> {
        let SettleRequest { queue: name, receipts: texts, action } = request;
        let is_heartbeat = matches!(action, Some(Action::Extend(_)));
        context
            .charge_request(if is_heartbeat { RateClass::JobHeartbeat } else { RateClass::Settlement })
            .await?;
        if texts.len() > limits::JOBS_PER_REQUEST {
            return Err(failure::invalid("give 1 to 1,000 receipts"));
        }
        let log = self.shared.cluster();
        let parsed: Vec<_> = texts.iter().map(|text| receipts::parse(text, log)).collect::<Result<_>>()?;
        // A repeated receipt would be reported as lost.
        let unique = parsed.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
        let lost = match self
            .act_on_queue(context, &name, QueueAction::Settle(unique, settlement(action)?))
            .await?
        {
            QueueReply::Settled(lost) => BTreeSet::from_iter(lost),
            other => unreachable!("the core settled jobs with {other:?}"),
        };
        let lost = texts.into_iter().zip(parsed).filter(|(_, receipt)| lost.contains(receipt));
        Ok(SettleResponse { lost: lost.map(|(text, _)| text).collect() })
    }

    pub(crate) async fn get_queue(
        &self,
        context: &RequestContext,
        GetQueueRequest { name, consistency }: GetQueueRequest,
    ) -> Result<GetQueueResponse> {
        context.check_queue(&name)?;
        let _permit = self.read_permit(context)?;
        let (handle, _) =
            consistency::read_point_for_jobs(&self.shared, consistency, context.deadline).await?;
        let state =
            QueueState::read(&self.shared, &handle, &name).await?.ok_or_else(|| unknown_queue(&name))?;
        context.check_job_filter(&state.progress.filter)?;
        Ok(GetQueueResponse { queue: Some(state.describe(&self.shared, context.deadline).await?) })
    }

    pub(crate) async fn list_queues(
        &self,
        context: &RequestContext,
        request: ListQueuesRequest,
    ) -> Result<ListQueuesResponse> {
        let _permit = self.read_permit(context)?;
        let (handle, _) =
            consistency::read_point_for_jobs(&self.shared, request.consistency, context.deadline).await?;
        let mut queues = Vec::new();
        let mut states = QueueState::read_all(&self.shared, &handle).await?;
        states.retain(|state| context.may_see(&state.name) && context.may_read_queue(&state.progress.filter));
        for state in states {
            queues.push(state.describe(&self.shared, context.deadline).await?);
        }
        Ok(ListQueuesResponse { queues })
    }
}
