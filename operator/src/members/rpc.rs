//! What the clients of a member's services share: errors and timeouts.

use std::error::Error as _;
use std::time::Duration;

use synod_proto::v1::{Failure, Reason};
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
        /// The member's reason, if the status has one.
        reason: Option<Reason>,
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
    move |status| {
        // A status that the transport made has its cause as the source, such as the member's refusal of a certificate.
        let message = match status.source() {
            Some(cause) => format_error_chain(cause),
            None => status.message().to_owned(),
        };
        let reason = Failure::from_status(&status).map(|failure| failure.reason());
        MemberError::Rejected { rpc, code: status.code(), reason, message }
    }
}

/// Formats an error and its causes on one line.
pub(crate) fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Error)]
    #[error("transport error")]
    struct Transport(#[source] std::io::Error);

    #[test]
    fn a_transport_error_keeps_its_cause() {
        let cause = std::io::Error::other("received fatal alert: UnknownCA");
        let error = rpc_error("Status")(tonic::Status::from_error(Box::new(Transport(cause))));
        assert!(error.to_string().ends_with("transport error: received fatal alert: UnknownCA"), "{error}");
    }
}
