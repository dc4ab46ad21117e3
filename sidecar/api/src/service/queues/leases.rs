//! Leases on their way to a worker.
//!
//! A claim can be chosen after its client has timed out or disconnected, for example during an election. Its jobs would wait for
//! their leases to expire, and lose an attempt without having run. So this member releases the jobs that it cannot deliver.

use super::operation;
use crate::service::{Permit, RequestContext, Service, undo};
use std::sync::Arc;
use std::time::Duration;
use synod_log::Reply;
use synod_log::grants::Share;
use synod_log::queues::{Lease, QueueAction, QueueReply, Settlement};
use synod_member::failure::{self, Result};
use synod_member::replica::driver::{Handle, RequestError};
use synod_net::runtime::task::spawn;
use tokio::time::timeout_at;

/// How long this member follows a claim after its deadline, to release its jobs. After that, the leases expire.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// The jobs that a claim has leased. Dropping this releases them, unless they are [delivered](PendingLeases::mark_delivered).
pub(super) struct PendingLeases {
    pub(super) leases: Vec<Lease>,
    pub(super) duration: Duration,
    handle: Handle,
    queue: String,
    share: Option<Share>,
    /// An abandoned claim still counts against its grant's claims in flight.
    permit: Arc<Permit>,
}

impl PendingLeases {
    pub(super) fn mark_delivered(&mut self) {
        self.leases.clear();
    }

    fn with_reply(mut self, reply: Reply) -> PendingLeases {
        let Reply::Queue(QueueReply::Claimed(leases, duration)) = reply else {
            unreachable!("the core replied to a claim with {reply:?}")
        };
        (self.leases, self.duration) = (leases, duration);
        self
    }
}

impl Drop for PendingLeases {
    fn drop(&mut self) {
        // A member that stops may drop its requests outside the runtime.
        if self.leases.is_empty() || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let receipts = self.leases.iter().map(|lease| lease.receipt).collect();
        let release = operation(&self.queue, QueueAction::Settle(receipts, Settlement::Release))
            .with_grant(self.share.take());
        let (handle, permit) = (self.handle.clone(), self.permit.clone());
        spawn(async move {
            let _permit = permit;
            // A release invalidates its receipts, so a second one changes nothing.
            if let Err(failure) = undo::propose(&handle, release).await {
                tracing::debug!(
                    error = failure.message,
                    "cannot release undelivered jobs, so their leases will expire"
                );
            }
        });
    }
}

impl Service {
    /// Executes a [`QueueAction::Claim`]. The proposal outlives the request, so that its leases are never left without an owner.
    pub(super) async fn lease_jobs(
        &self,
        context: &RequestContext,
        queue: &str,
        claim: QueueAction,
        permit: Arc<Permit>,
    ) -> Result<PendingLeases> {
        context.check_queue(queue)?;
        let claim = operation(queue, claim).with_grant(context.share());
        let pending = PendingLeases {
            leases: Vec::new(),
            duration: Duration::ZERO,
            handle: self.shared.handle(),
            queue: queue.to_owned(),
            share: context.share(),
            permit,
        };
        if let Some(reply) = self.admit_operation(context, &pending.handle, &claim).await? {
            return Ok(pending.with_reply(reply));
        }
        let give_up_at = context.deadline + pending.handle.extend(RELEASE_TIMEOUT);
        // If nobody awaits the task any more, the runtime drops its result.
        let proposal = spawn(async move {
            let outcome = pending.handle.propose_and_wait(claim, Some(give_up_at)).await;
            outcome.map(|reply| pending.with_reply(reply))
        });
        match timeout_at(context.deadline, proposal).await {
            Ok(Ok(outcome)) => Ok(outcome?),
            Ok(Err(_cancelled)) => Err(failure::stopping().into()),
            Err(_elapsed) => Err(RequestError::Deadline.into()),
        }
    }
}
