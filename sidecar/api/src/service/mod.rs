//! The client API, independent of the protocol.
//!
//! Each request is a method of [`Service`] that takes a [`RequestContext`] and the request's message. Limits, admission
//! control and errors are decided here, so they are the same over gRPC and HTTP.

pub(crate) mod admission;
pub(crate) mod appends;
mod audit;
pub(crate) mod checkpoints;
pub(crate) mod cluster;
mod consumers;
pub(crate) mod declarations;
mod leader_loss;
mod locks;
pub(crate) mod machines;
mod permits;
pub(crate) mod queues;
pub(crate) mod read;
pub(crate) mod schedules;
pub(crate) mod scope;
mod session_quota;
pub(crate) mod tables;
mod trace_headers;

use crate::failure::{self, Result};
use futures::Stream;
use permits::{Permit, Permits};
use scope::Remote;
use session_quota::SessionQuotas;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use synod_member::maintenance::checkpoints::Checkpoints;
use synod_member::replica::shared::Shared;
use synod_net::connections::Caller;
use synod_net::spans::Trace;
use synod_proto::v1::{Reason, Resource};
use tokio::time::Instant;
use tonic::Extensions;

/// Largest number of claims in flight at one member, waiting or not (docs: reference/reliability.md, "Bounds").
const MAX_CLAIMS: usize = 1_024;
/// The same for requests to acquire a lock.
const MAX_ACQUISITIONS: usize = 1_024;
/// Largest number of concurrent reads at one member. Each holds up to two pages that its client has not read yet, or
/// waits for a read point.
const MAX_READS: usize = 1_024;
/// Largest number of listings of streams or types at one member. They run one at a time.
const MAX_LISTINGS: usize = 16;
/// Timeout of a request that sets none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The messages of a streaming response. An error is the last item.
pub(crate) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T>> + Send>>;

/// What the service knows about a request besides its message.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext {
    /// When to stop waiting and respond with an error.
    pub(crate) deadline: Instant,
    /// The trace that the request belongs to.
    trace: Option<Trace>,
    /// The client's user id, if the system reports it.
    uid: Option<u32>,
    /// The person for whom a client of the socket says that it acts. Only the audit log uses it.
    pub(crate) on_behalf_of: Option<Arc<str>>,
    /// Set on the client port.
    pub(crate) remote: Option<Remote>,
}

/// The deadline is slightly before the client's own, because an error with a reason is more useful than a bare
/// "deadline exceeded". On a busy machine either side may be some tens of milliseconds late.
fn deadline_after(timeout: Option<Duration>) -> Instant {
    let with_margin = |timeout: Duration| timeout - (timeout / 10).min(Duration::from_millis(100));
    Instant::now() + timeout.map_or(DEFAULT_TIMEOUT, with_margin)
}

impl RequestContext {
    /// The context of a request with these extensions and the client's `timeout`.
    pub(crate) fn new(extensions: &Extensions, timeout: Option<Duration>) -> RequestContext {
        RequestContext {
            deadline: deadline_after(timeout),
            trace: extensions.get().cloned(),
            uid: extensions.get().and_then(Caller::uid),
            on_behalf_of: None,
            remote: extensions.get().cloned(),
        }
    }

    /// Sets the deadline for a message of a stream, which has its own `timeout`.
    pub(crate) fn restart_timeout(&mut self, timeout: Option<Duration>) {
        self.deadline = deadline_after(timeout);
    }

    /// The name of a remote client's grant.
    fn grant(&self) -> Option<&str> {
        self.remote.as_ref().map(|remote| remote.principal.grant.name.as_str())
    }

    /// Fails unless the client may use this consumer.
    fn check_consumer(&self, name: &str) -> Result<()> {
        self.remote.as_ref().map_or(Ok(()), |remote| remote.check_name("consumer", name))
    }

    /// Fails unless the client may use this queue.
    fn check_queue(&self, name: &str) -> Result<()> {
        self.remote.as_ref().map_or(Ok(()), |remote| remote.check_name("queue", name))
    }

    /// Whether the consumer, queue, lock or schedule with this name is listed to the client.
    fn may_see(&self, name: &str) -> bool {
        self.remote.as_ref().is_none_or(|remote| remote.principal.grant.owns_consumer(name))
    }
}

/// The client API of one member. All its listeners share it.
pub struct Service {
    pub(crate) shared: Arc<Shared>,
    pub(crate) checkpoints: Checkpoints,
    subscribers: Permits,
    claims: Permits,
    acquisitions: Permits,
    reads: Permits,
    listings: Permits,
    /// Listings take turns, so that they use one thread.
    listing_turn: tokio::sync::Mutex<()>,
    fetches: Permits,
    remote_uploads: Permits,
    sessions: SessionQuotas,
    disk: admission::DiskAdmission,
    dispatchers: queues::Dispatchers,
    machines: machines::Hosts,
}

impl Service {
    /// The service of the member that `checkpoints` belongs to.
    pub fn new(checkpoints: Checkpoints, max_subscriptions: usize) -> Service {
        let subscriptions = checkpoints.metrics().grant_subscriptions.clone();
        Service {
            shared: checkpoints.shared().clone(),
            checkpoints,
            subscribers: Permits::new(max_subscriptions).with_gauge(subscriptions),
            claims: Permits::new(MAX_CLAIMS),
            acquisitions: Permits::new(MAX_ACQUISITIONS),
            reads: Permits::new(MAX_READS),
            listings: Permits::new(MAX_LISTINGS),
            listing_turn: tokio::sync::Mutex::default(),
            fetches: Permits::new(checkpoints::MAX_FETCHES),
            remote_uploads: Permits::new(checkpoints::MAX_REMOTE_UPLOADS),
            sessions: SessionQuotas::default(),
            disk: admission::DiskAdmission::default(),
            dispatchers: queues::Dispatchers::default(),
            machines: machines::Hosts::default(),
        }
    }

    /// Acquires a permit to read or to wait for a read point.
    fn read_permit(&self, context: &RequestContext) -> Result<Permit> {
        self.reads.try_acquire(context.grant()).map_err(|limit| {
            let message = format!("{limit} reads are already in flight: read their responses, or retry");
            failure::rejected(Reason::Backpressure, message)
                .retry_after(failure::BACKPRESSURE_RETRY_HINT)
                .into()
        })
    }

    fn claim_permit(&self, context: &RequestContext) -> Result<Permit> {
        self.claims.try_acquire(context.grant()).map_err(|limit| {
            let message =
                format!("{limit} claims are already in flight: retry, or claim several jobs at once");
            failure::rejected(Reason::Backpressure, message)
                .retry_after(failure::BACKPRESSURE_RETRY_HINT)
                .into()
        })
    }

    fn subscriber_permit(&self, context: &RequestContext) -> Result<Permit> {
        let quota = context.remote.as_ref().and_then(|remote| remote.principal.grant.quota.subscriptions);
        let quota = quota.unwrap_or(self.subscribers.limit.div_ceil(2));
        self.subscribers.try_acquire_within(context.grant(), |_| quota).map_err(|limit| {
            let setting = if limit < self.subscribers.limit {
                "the grant's quota.subscriptions"
            } else {
                "--max-subscriptions"
            };
            let message = format!(
                "{limit} subscriptions and role watches are open already: close some, or raise {setting}"
            );
            failure::rejected(Reason::NoCapacity.of(Resource::Subscription), message).into()
        })
    }
}
