//! Waits for a lock on behalf of a client, and gives it up if the client goes away.

use super::to_proto;
use crate::service::{RequestContext, Service, undo};
use futures::future::OptionFuture;
use std::sync::Arc;
use std::time::Duration;
use synod_log::Reply;
use synod_log::locks::{LockAction, LockOperation, LockRequest, LockStatus};
use synod_log::value::Operation;
use synod_member::failure::{self, Result};
use synod_member::replica::driver::{Handle, LockChanges, RequestError};
use synod_net::runtime::clock;
use synod_net::runtime::task::spawn;
use synod_paxos::Rejection;
use synod_proto::v1::{AcquireLockRequest, AcquireLockResponse, Reason};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument;

const DEFAULT_TTL: Duration = Duration::from_secs(15);
const MAX_WAIT: Duration = Duration::from_secs(300);
/// A request stops waiting at most this long before its deadline, so that it has time to leave the queue.
const PROPOSAL_TIME: Duration = Duration::from_secs(1);

type Responder = oneshot::Sender<Result<AcquireLockResponse>>;

/// One Acquire RPC. It runs in a task of its own, so that a disconnect never interrupts a proposal.
struct Acquisition {
    service: Arc<Service>,
    context: RequestContext,
    name: String,
    request: LockRequest,
    began: Instant,
    wait_until: Instant,
    keep_waiting: bool,
    /// When it began the last proposal that succeeded, and so restarted the TTL.
    renewed: Option<Instant>,
    /// Whether a proposal has succeeded, or has an unknown outcome.
    may_be_in_log: bool,
}

impl Acquisition {
    async fn serve(mut self, mut responder: Responder) {
        let result = self.run(&mut responder).await.map(|status| AcquireLockResponse {
            acquired: status.holder == self.request.holder,
            lock: Some(to_proto(self.name.clone(), status)),
            waited: self.renewed.map(|renewed| synod_proto::duration(renewed - self.began)),
        });
        let has_failed = result.is_err() && !self.keep_waiting;
        let has_client_left = responder.send(result).is_err();
        if (has_client_left || has_failed) && self.may_be_in_log {
            self.abandon().await;
        }
    }

    /// Gives up the lock, or the place in its queue.
    ///
    /// The acquisition may still be in flight, so a dry run could find nothing to give up. A proposal follows it in the log.
    /// It needs no admission control, because there is at most one for each acquisition that was admitted.
    async fn abandon(&self) {
        let operation = self.operation(LockAction::Abandon(self.request.nonce));
        if let Err(failure) = undo::propose(&self.service.shared.handle(), operation).await {
            tracing::debug!(lock = self.name, error = failure.message, "a lock was not given up");
        }
    }

    fn operation(&self, action: LockAction) -> Operation {
        let lock = LockOperation { name: self.name.clone(), action };
        Operation::Lock(Box::new(lock)).with_grant(self.context.share())
    }

    async fn acquire(&mut self, waits: bool) -> Result<LockStatus> {
        let operation = self.operation(LockAction::Acquire { request: self.request.clone(), waits });
        let handle = self.service.shared.handle();
        let reply = match self.service.admit_operation(&self.context, &handle, &operation).await? {
            Some(unchanged) => unchanged,
            None => {
                let outcome = handle.propose_and_wait(operation, Some(self.context.deadline)).await;
                self.may_be_in_log |= matches!(
                    outcome,
                    Ok(_) | Err(RequestError::Deadline | RequestError::Rejected(Rejection::OutcomeUnknown))
                );
                outcome?
            }
        };
        match reply {
            Reply::Lock(reply) => Ok(reply.status),
            other => unreachable!("the core replied to an acquisition with {other:?}"),
        }
    }

    async fn run(&mut self, responder: &mut Responder) -> Result<LockStatus> {
        let handle = self.service.shared.handle();
        let (mut changes, _tail_reader) = (handle.watch_lock(&self.name), handle.tail_reader());
        loop {
            let now = Instant::now();
            let is_waiting = now < self.wait_until;
            let status = self.acquire(is_waiting || self.keep_waiting).await?;
            self.renewed = Some(now);
            if status.holder == self.request.holder || !is_waiting {
                return Ok(status);
            }
            let drained = OptionFuture::from(self.context.remote.as_ref().map(|remote| remote.drained()));
            tokio::select! {
                biased;
                () = responder.closed() => return Ok(status),
                Some(status) = self.wait_for_turn(&mut changes, status.token) => {
                    if self.has_acquired(&handle, status.token).await? {
                        return Ok(status);
                    }
                }
                Some(why) = drained => return Err(why.into()),
                () = self.service.shared.stopped() => return Err(failure::stopping().into()),
                () = handle.stopped() => return Err(failure::stopping().into()),
                () = tokio::time::sleep_until(self.wait_until.min(now + self.request.ttl / 3)) => {}
            }
            self.context.check_lock(&self.name)?;
        }
    }

    /// Waits until the lock has passed to this holder id since `token`, or becomes free. It can become free although this request
    /// waits, because the undo of an earlier attempt removes the waiter that both share.
    async fn wait_for_turn(&self, changes: &mut LockChanges, token: u64) -> Option<LockStatus> {
        loop {
            changes.changed().await.ok()?;
            if let Some(status) = &*changes.borrow_and_update() {
                let is_free = status.token == 0;
                let is_own = status.token > token && status.holder == self.request.holder;
                if is_free || is_own {
                    return Some(status.clone());
                }
            }
        }
    }

    /// Whether the lock has passed to this very request. If it has passed to another attempt with the same holder id, that
    /// attempt's undo could still release it, so this request must be proposed again.
    async fn has_acquired(&self, handle: &Handle, token: u64) -> Result<bool> {
        let (name, nonce) = (self.name.clone(), self.request.nonce);
        let is_held = handle.inspect(move |state| state.locks().is_held_by_request(&name, token, nonce));
        Ok(is_held.await?.unwrap_or_default())
    }
}

impl Service {
    pub(crate) async fn acquire_lock(
        self: &Arc<Self>,
        context: &RequestContext,
        AcquireLockRequest { name, holder, value, ttl, wait, keep_waiting }: AcquireLockRequest,
    ) -> Result<AcquireLockResponse> {
        context.check_lock(&name)?;
        // The core rejects a TTL of 0, and names the bounds.
        let ttl = ttl.map_or(DEFAULT_TTL, |ttl| synod_proto::span(&ttl).unwrap_or_default());
        let wait = synod_proto::span(&wait.unwrap_or_default()).filter(|wait| *wait <= MAX_WAIT);
        let wait = wait.ok_or_else(|| failure::invalid("`wait` must be between 0 and 5 minutes"))?;
        if keep_waiting && holder.is_empty() {
            return Err(failure::invalid(
                "`keep_waiting` needs `holder`, by which the next request is recognized",
            ));
        }
        let permit = self.acquisitions.try_acquire(context.grant()).map_err(|limit| {
            let message = format!("{limit} requests for locks are already in flight: retry");
            failure::rejected(Reason::Backpressure, message).retry_after(failure::BACKPRESSURE_RETRY_HINT)
        })?;
        let nonce = clock::random_seed().map_err(|error| failure::rejected(Reason::Internal, error))?;
        let holder = if holder.is_empty() { uuid::Uuid::new_v4().to_string() } else { holder };
        let began = Instant::now();
        let left = context.deadline.saturating_duration_since(began);
        let acquisition = Acquisition {
            service: self.clone(),
            context: context.clone(),
            name,
            request: LockRequest { holder, value, ttl, nonce },
            began,
            wait_until: began + wait.min(left - self.shared.handle().extend(PROPOSAL_TIME).min(left / 2)),
            keep_waiting,
            renewed: None,
            may_be_in_log: false,
        };
        let (responder, response) = oneshot::channel();
        let serve = async move {
            acquisition.serve(responder).await;
            drop(permit);
        };
        spawn(serve.in_current_span());
        response.await.map_err(|_| failure::stopping())?
    }
}
