//! Waits for a lock on behalf of a client. If the client goes away, nothing is undone (docs: design/queues.md, "Lost responses").

use super::to_proto;
use crate::failure::{self, Result};
use crate::service::{RequestContext, Service};
use futures::future::OptionFuture;
use std::time::Duration;
use synod_log::limits;
use synod_log::locks::{LockAction, LockRequest, LockStatus};
use synod_member::replica::driver::LockChanges;
use synod_proto::v1::{AcquireLockRequest, AcquireLockResponse, Reason};
use tokio::time::Instant;

const MAX_WAIT: Duration = Duration::from_secs(300);
/// A request stops waiting at most this long before its deadline, so that it has time to leave the queue.
const PROPOSAL_TIME: Duration = Duration::from_secs(1);

/// One AcquireLock RPC.
struct Acquisition<'a> {
    service: &'a Service,
    context: &'a RequestContext,
    name: &'a str,
    request: LockRequest,
    /// When it responds without the lock.
    wait_until: Instant,
    /// When its place among the waiters ends.
    place_until: Instant,
}

impl Acquisition<'_> {
    /// Returns the lock's state, and the start of the last proposal, which restarted the TTL.
    async fn run(&self) -> Result<(LockStatus, Instant)> {
        let handle = self.service.shared.handle();
        let (mut changes, _tail_reader) = (handle.watch_lock(self.name), handle.tail_reader());
        loop {
            let now = Instant::now();
            let action = LockAction::Acquire {
                request: self.request.clone(),
                wait: self.place_until.saturating_duration_since(now),
            };
            let status = self.service.update_lock(self.context, self.name, action).await?.status;
            if self.request.is_granted(&status) || now >= self.wait_until {
                return Ok((status, now));
            }
            let drained = OptionFuture::from(self.context.remote.as_ref().map(|remote| remote.drained()));
            tokio::select! {
                biased;
                Some(status) = self.wait_for_turn(&mut changes, status.token) => {
                    if self.request.is_granted(&status) {
                        return Ok((status, now));
                    }
                }
                Some(why) = drained => return Err(why.into()),
                () = self.service.shared.stopped() => return Err(failure::stopping().into()),
                () = handle.stopped() => return Err(failure::stopping().into()),
                () = tokio::time::sleep_until(self.wait_until.min(now + self.request.ttl / 3)) => {}
            }
            self.context.check_lock(self.name)?;
        }
    }

    /// Waits until the lock has passed to this holder id since `token`, or becomes free. It can become free although this request
    /// waits, because a delayed earlier attempt can end the waiter that both share.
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
}

impl Service {
    pub(crate) async fn acquire_lock(
        &self,
        context: &RequestContext,
        AcquireLockRequest { name, holder, value, ttl, wait, keep_waiting }: AcquireLockRequest,
    ) -> Result<AcquireLockResponse> {
        context.check_lock(&name)?;
        // The core rejects a TTL of 0, and names the bounds.
        let ttl = ttl.map_or(limits::LOCK_FIRST_TTL, |ttl| synod_proto::span(&ttl).unwrap_or_default());
        let wait = synod_proto::span(&wait.unwrap_or_default()).filter(|wait| *wait <= MAX_WAIT);
        let wait = wait.ok_or_else(|| failure::invalid("`wait` must be between 0 and 5 minutes"))?;
        if keep_waiting && holder.is_empty() {
            return Err(failure::invalid(
                "`keep_waiting` needs `holder`, by which the next request is recognized",
            ));
        }
        let _permit = self.acquisitions.try_acquire(context.grant()).map_err(|limit| {
            let message = format!("{limit} requests for locks are already in flight: retry");
            failure::rejected(Reason::Backpressure, message).retry_after(failure::BACKPRESSURE_RETRY_HINT)
        })?;
        let holder = if holder.is_empty() { uuid::Uuid::new_v4().to_string() } else { holder };
        let began = Instant::now();
        let left = context.deadline.saturating_duration_since(began);
        let wait_until = began + wait.min(left - self.shared.handle().extend(PROPOSAL_TIME).min(left / 2));
        let place_until = if keep_waiting { context.deadline } else { wait_until };
        let request = LockRequest { holder, value, ttl };
        let acquisition =
            Acquisition { service: self, context, name: &name, request, wait_until, place_until };
        let (status, renewed) = acquisition.run().await?;
        let acquired = acquisition.request.is_granted(&status);
        let state = Some(to_proto(name.clone(), status));
        // A client that forgets to check `acquired` must not find a valid token where its own would be.
        let (lock, held_by) = if acquired { (state, None) } else { (None, state) };
        Ok(AcquireLockResponse {
            acquired,
            lock,
            held_by,
            waited: Some(synod_proto::duration(renewed - began)),
        })
    }
}
