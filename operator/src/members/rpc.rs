//! What the clients of a member's services share: errors and timeouts.

use std::time::Duration;

use thiserror::Error;

/// Timeout for a status request. It is constant, because a member responds from memory, in one round trip.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Reasons why a request to a member failed.
#[derive(Debug, Error)]
pub enum MemberError {
    /// No connection.
    #[error("cannot be reached at {address}: {why}")]
    Unreachable {
        /// The address.
        address: String,
        /// The reason, with its causes.
        why: String,
    },
    /// The member rejected the request.
    #[error("{rpc} was rejected ({code:?}): {message}")]
    Rejected {
        /// Name of the request.
        rpc: &'static str,
        /// The gRPC status.
        code: tonic::Code,
        /// The member's message.
        message: String,
    },
    /// The member has not started, and waits for space on its disk.
    #[error("its disk is full, and it starts when there is space")]
    DiskFull,
    /// The learner lacks entries or history files, and cannot vote yet.
    #[error("{0}")]
    NotCaughtUp(String),
    /// The response is invalid.
    #[error("its response is invalid: {0}")]
    Malformed(String),
}

pub(super) fn with_timeout<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}

pub(super) fn rpc_error(rpc: &'static str) -> impl Fn(tonic::Status) -> MemberError {
    move |status| MemberError::Rejected { rpc, code: status.code(), message: status.message().to_owned() }
}
