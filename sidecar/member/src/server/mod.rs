//! The services of a member: the socket, the admin service and the health port.

pub mod admin;
mod convert;
mod deadline;
pub mod failure;
pub(crate) mod grpc;
pub mod health;
pub mod http;
pub mod listen;
mod log_id;
pub(crate) mod metric_labels;
mod middleware;
pub(crate) mod read;
mod session_quota;
mod trace_headers;
mod validation;

pub use grpc::checkpoints::CheckpointsService;
pub use grpc::cluster::ClusterService;
pub use grpc::consumers::ConsumersService;
pub use grpc::log::LogService;
pub(crate) use validation::check_request;

use crate::connections::{CallMetrics, Caller, ConnectionLimit, SocketRejection};
use crate::driver::Handle;
use crate::shared::Shared;
use crate::space::Space;
use session_quota::SessionQuotas;
use std::sync::Arc;
use synod_paxos::value::{Identity, Operation};
use synod_proto::v1::{AppendResponse, Failure, Outcome, Reason};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Status};

/// Largest number of subscriptions and role watches of one member (docs: reliability.md, "Bounds").
pub const MAX_SUBSCRIBERS: usize = 1_024;
/// Largest number of simultaneous reads at one member. Each holds up to two pages that its caller has not read yet, or
/// waits for a read point.
pub const MAX_READS: usize = 1_024;

/// Decides whether a request may be accepted.
#[derive(Clone, Debug)]
pub struct Guard {
    space: Space,
    subscribers: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    sessions: Arc<SessionQuotas>,
    calls: CallMetrics,
}

impl Guard {
    /// Accepts requests as long as there is space. `calls` counts the appends of a stream, which are not
    /// calls of their own.
    pub fn new(space: Space, calls: CallMetrics) -> Guard {
        let (subscribers, reads) = (Semaphore::new(MAX_SUBSCRIBERS), Semaphore::new(MAX_READS));
        let (subscribers, reads) = (Arc::new(subscribers), Arc::new(reads));
        Guard { space, subscribers, reads, sessions: Arc::default(), calls }
    }

    fn may_append(&self) -> Result<(), Box<Failure>> {
        self.space.rejection_reason().map_or(Ok(()), |why| Err(Box::new(failure::disk_full(why))))
    }

    /// Acquires a permit to read or to wait for a read point.
    fn read_permit(&self) -> Result<OwnedSemaphorePermit, Box<Failure>> {
        self.reads.clone().try_acquire_owned().map_err(|_| {
            let message =
                format!("{MAX_READS} reads are under way here already: take what they give, or try again");
            let failure = failure::rejected(Reason::Backpressure, message);
            Box::new(failure.retry_after(failure::RETRY_BACKPRESSURE))
        })
    }

    fn subscriber_permit(&self) -> Result<OwnedSemaphorePermit, Box<Failure>> {
        self.subscribers.clone().try_acquire_owned().map_err(|_| {
            let message =
                format!("{MAX_SUBSCRIBERS} subscriptions and role watches are open already: close some, or use another member");
            Box::new(failure::rejected(Reason::Subscribers, message))
        })
    }
}

/// The original response, if the append is a duplicate of one in the log. This needs no space, so it works on a full disk.
async fn duplicate_response(handle: &Handle, operation: &Operation) -> Option<AppendResponse> {
    let append = operation.as_append()?;
    if append.identity == Identity::None {
        // Without an identity, a duplicate cannot be recognised.
        return None;
    }
    let append = append.clone();
    convert::appended(handle.duplicate_reply(append).await?)
}

/// Rejects calls to the log if this member is not active in its cluster: its data may no longer be the log's,
/// however fresh the response would be.
fn ensure_active(shared: &Shared) -> Result<(), Status> {
    inactive_failure(shared).map_or(Ok(()), |failure| Err(failure::status(failure)))
}

/// Why this member serves no calls to the log; `None` if it does.
fn inactive_failure(shared: &Shared) -> Option<Failure> {
    let handle = shared.handle();
    let summary = handle.summary();
    summary.inactive_reason().map(|why| failure::not_active(&summary.state, why))
}

/// The error for a connection that cannot be admitted.
fn connection_limit_status(error: ConnectionLimit) -> Status {
    failure::status(failure::rejected(Reason::Connections, error.to_string()))
}

/// The error for what a socket rejects before a service sees it, in the same form as the services' errors.
pub fn rejection_status(why: SocketRejection) -> Status {
    let busy = failure::rejected(Reason::Backpressure, why).retry_after(failure::RETRY_BACKPRESSURE);
    failure::status(match why {
        SocketRejection::Connection(_) => failure::rejected(Reason::Connections, why),
        SocketRejection::User(_) | SocketRejection::UnknownUser => failure::rejected(Reason::Uid, why),
        SocketRejection::Calls | SocketRejection::Incoming => busy,
        // This ends a response that has begun, so the operation may have been carried out.
        SocketRejection::Outgoing => Failure { outcome: Outcome::Unknown.into(), ..busy },
        SocketRejection::Late => failure::rejected(Reason::Stalled, why),
        SocketRejection::Entries | SocketRejection::Body => failure::rejected(Reason::CallTooLarge, why),
    })
}

/// The users that may use the socket (docs: security.md, "Who is trusted").
#[derive(Clone, Debug)]
pub struct AllowedUsers {
    /// Empty: everyone who can open the file.
    allowed: Arc<[u32]>,
}

impl AllowedUsers {
    /// Allows only these user ids; an empty list allows all.
    pub fn new(allowed: &[u32]) -> AllowedUsers {
        AllowedUsers { allowed: allowed.into() }
    }
}

impl tonic::service::Interceptor for AllowedUsers {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let caller = Caller::of(request.extensions())?;
        let is_allowed =
            self.allowed.is_empty() || caller.uid().is_some_and(|uid| self.allowed.contains(&uid));
        match caller.uid() {
            _ if is_allowed => {
                caller.admit().map_err(connection_limit_status)?;
                Ok(request)
            }
            Some(uid) => {
                let message = format!("user {uid} may not use this socket: add it to the allowed ones");
                Err(failure::status(failure::rejected(Reason::Uid, message)))
            }
            None => Err(failure::status(failure::rejected(Reason::Uid, "the caller's user is not known"))),
        }
    }
}
