//! Errors, grouped by how an application can react.

use std::path::PathBuf;
use std::time::Duration;
use synod_proto::v1::{Failure, MemberState, Outcome, Reason, Resource};
use synod_proto::{ErrorKind, RetryClass};
use tonic::{Code, Status};

/// Why a client cannot be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// Neither `SYNOD_SOCKET` nor `SYNOD_ENDPOINT` is set.
    #[error("SYNOD_SOCKET is not set: in a pod the operator sets it; elsewhere set it or SYNOD_ENDPOINT")]
    NoVariable,
    /// The endpoint, its token file or its CA file cannot be used.
    #[error("{0}")]
    Endpoint(String),
    /// The path is empty or too long for a socket.
    #[error("{} is {length} bytes long: a socket path has between 1 and 107 bytes", path.display())]
    Path {
        /// The path.
        path: PathBuf,
        /// Its length in bytes.
        length: usize,
    },
    /// The text is no log id.
    #[error("{0:?} is not a log id: pass one that `Client::log_id` returned")]
    LogId(String),
    /// The client is bound to another log already.
    #[error("the client is bound to another log already: call `with_log_id` before the first request")]
    AlreadyBound,
}

/// The error of a failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message} ({})", self.kind().word())]
#[non_exhaustive]
pub struct RequestError {
    /// The reason, for programs; [`Reason::Transport`] if the connection failed.
    pub reason: Reason,
    /// What the failure is about, such as the queue that was not found.
    pub resource: Resource,
    /// The reason as a sentence, for people.
    pub message: String,
    /// Whether an append took effect; [`Outcome::Unspecified`] for other requests.
    pub outcome: Outcome,
    /// The earliest time for a retry, if the member suggested one.
    pub retry_after: Option<Duration>,
    /// With [`Reason::BeyondTail`], the last index. With [`Reason::Behind`],
    /// the last index that the member has applied.
    pub tail: Option<u64>,
    /// With [`Reason::Compacted`], the first index that can still be read; `None` if skipping ahead is no remedy.
    pub first_index: Option<u64>,
    /// With [`Reason::Conflict`], and with [`Reason::Compacted`] if there is one, the index of the newest
    /// checkpoint.
    pub checkpoint: Option<u64>,
    /// With [`Reason::Fenced`], the newest leadership.
    pub fencing_epoch: Option<u64>,
    /// With [`Reason::NotActive`], the member's state.
    pub state: Option<crate::MemberState>,
    /// The gRPC code, which is the only information if the connection failed.
    pub(crate) code: Code,
    pub(crate) local_cause: Option<LocalCause>,
    /// Set if a copy of a state is out of date: whether a read from the beginning can replace it.
    pub(crate) can_reload: Option<bool>,
}

/// Why this client has made up an error whose reason a member could have sent too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalCause {
    NoResponse,
    InvalidArgument,
}

impl RequestError {
    pub(crate) fn from_failure(failure: Failure) -> RequestError {
        let state = Some(failure.state()).filter(|state| *state != MemberState::Unspecified);
        let code = Code::from_i32(i32::try_from(failure.code).unwrap_or(0));
        RequestError {
            reason: failure.reason(),
            resource: failure.resource(),
            outcome: failure.outcome(),
            retry_after: failure.retry_hint(),
            code,
            message: failure.message,
            tail: failure.tail,
            first_index: failure.first_index,
            checkpoint: failure.checkpoint,
            fencing_epoch: failure.fencing_epoch,
            state: state.map(crate::MemberState::from),
            local_cause: None,
            can_reload: failure.can_reload,
        }
    }

    /// Returns the reason and the resource, for a comparison with a value such as `Reason::NotFound.of(Resource::Queue)`.
    pub fn kind(&self) -> ErrorKind {
        self.reason.of(self.resource)
    }

    /// Whether the proxy cannot connect to any member.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.kind() == Reason::Unavailable.of(Resource::Connection)
    }

    /// Returns whether no member answered: the connection failed, or nothing came before the deadline. A
    /// member that responds says what it waits for, also at the deadline.
    pub fn is_no_response(&self) -> bool {
        self.reason == Reason::Transport || self.is_unreachable() || self.is_late()
    }

    /// Returns whether the SDK rejected an argument, and sent nothing.
    pub fn is_invalid_argument(&self) -> bool {
        self.local_cause == Some(LocalCause::InvalidArgument)
    }

    /// Whether the deadline passed before the member responded.
    pub(crate) fn is_late(&self) -> bool {
        self.local_cause == Some(LocalCause::NoResponse)
    }

    pub(crate) fn invalid_argument(message: &str) -> RequestError {
        RequestError {
            local_cause: Some(LocalCause::InvalidArgument),
            ..RequestError::local(Reason::Invalid, message)
        }
    }

    /// Returns the error of every request of a closed client.
    pub(crate) fn closed() -> RequestError {
        RequestError::from_failure(closed())
    }

    /// Whether no request of this client can succeed any more.
    pub(crate) fn ends_client(&self) -> bool {
        matches!(self.reason, Reason::OtherLog | Reason::Closed)
    }

    /// Whether the token or the grant does not allow the request. A retry does not help, but a later request may succeed.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.reason, Reason::Unauthenticated | Reason::PermissionDenied)
    }

    /// Returns an error that this client detected.
    pub(crate) fn local(kind: impl Into<ErrorKind>, message: impl Into<String>) -> RequestError {
        RequestError::from_failure(Failure::new(kind, message))
    }

    /// Returns the same error for an append, with its outcome.
    pub(crate) fn of_append(self, outcome: Outcome) -> RequestError {
        RequestError { outcome, ..self }
    }

    /// Converts the status of a failed request into an error.
    pub(crate) fn from_status(status: &Status) -> RequestError {
        if let Some(failure) = Failure::from_status(status) {
            return RequestError::from_failure(failure);
        }
        let error = RequestError::local(Reason::Transport, describe(status));
        match status.code() {
            // The transport reports its own timeout as CANCELLED.
            Code::DeadlineExceeded | Code::Cancelled if is_timeout(status) => {
                let error = RequestError::local(Reason::Deadline, "no response arrived before the deadline");
                RequestError { local_cause: Some(LocalCause::NoResponse), ..error }
            }
            code => RequestError { code, ..error },
        }
    }

    /// Whether a stream that failed with this error may be resumed, and whether an idempotent request
    /// may be retried.
    pub(crate) fn is_retryable(&self) -> bool {
        match self.reason {
            Reason::Transport => matches!(
                self.code,
                Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal | Code::DeadlineExceeded
            ),
            Reason::Unspecified => {
                matches!(self.code, Code::Unavailable | Code::Aborted | Code::DeadlineExceeded)
            }
            reason => reason.retry_class() == RetryClass::Retry,
        }
    }

    /// Returns whether this error ends a subscription, a replica or a worker. They wait out every other one.
    pub fn is_final(&self) -> bool {
        !self.is_retryable() && self.reason.retry_class() != RetryClass::Wait
    }
}

/// The failure of every request of a closed client.
pub(crate) fn closed() -> Failure {
    Failure::new(Reason::Closed, "the client is closed: create a new one")
}

/// Converts the status of a failed request. This is not a `From` impl, which would expose the transport's type.
pub(crate) fn status_to_error(status: Status) -> RequestError {
    RequestError::from_status(&status)
}

fn is_timeout(status: &Status) -> bool {
    let first = std::error::Error::source(status);
    let mut chain = std::iter::successors(first, |error| error.source());
    status.code() == Code::DeadlineExceeded || chain.any(|error| error.is::<tonic::TimeoutExpired>())
}

/// Describes a failed connection by its root cause. The layers above that only repeat it.
fn describe(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    let cause = causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string);
    cause.split(" (os error ").next().unwrap_or_default().to_owned()
}

/// Why a checkpoint could not be saved or fetched.
#[cfg(feature = "checkpoints")]
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// The member rejected, or could not be reached in time.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The state could not be read or written by this process.
    #[error("the state cannot be read or written: {0}")]
    Io(#[from] std::io::Error),
}

/// A member's message is about one attempt, and its advice may be wrong for the append as a whole.
fn describe_unknown_outcome(error: &RequestError) -> String {
    let advice = "it may have been appended, and a retry may append it twice unless both have the same idempotency key";
    match error.reason {
        Reason::OutcomeUnknown => format!("{advice} ({})", error.kind().word()),
        _ => format!("{advice}. The cause: {error}"),
    }
}

fn describe_conflict(conflict: u64) -> String {
    match conflict {
        0 => "the stream never had this version, or it was removed".to_owned(),
        index => format!("entry {index} matches it"),
    }
}

/// Why an append failed. Only [`AppendError::OutcomeUnknown`] leaves open whether anything was appended.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// Nothing was appended, for certain. If a retry could help, the append was retried until the deadline.
    #[error("not appended: {0}")]
    NotAppended(RequestError),
    /// Nothing was appended, because the append's condition failed: load the entries again, and decide again.
    #[error("not appended: the condition failed, because {}", describe_conflict(*.conflict))]
    ConditionFailed {
        /// The index of a matching entry; 0 if there is none, but the stream never had the expected version.
        conflict: u64,
    },
    /// The entries may have been appended, or may be a little later: the deadline passed before the outcome
    /// was known, or the session or key was forgotten meanwhile. Appending again may duplicate them, even if a
    /// read does not show them yet, unless both appends have the same idempotency key.
    #[error("{}", describe_unknown_outcome(.0))]
    OutcomeUnknown(RequestError),
}

impl AppendError {
    /// Whether the log could not take the append now, whatever its content.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, AppendError::NotAppended(error) | AppendError::OutcomeUnknown(error) if !error.is_final())
    }

    pub(crate) fn invalid_argument(message: &str) -> AppendError {
        AppendError::NotAppended(RequestError::invalid_argument(message).of_append(Outcome::NotAppended))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_read_from_a_status() {
        let failure = Failure { tail: Some(7), ..Failure::new(Reason::BeyondTail, "the last index is 7") };
        let error = RequestError::from_status(&failure.of_append().to_status());
        assert_eq!((error.reason, error.tail, error.retry_after), (Reason::BeyondTail, Some(7), None));
        assert_eq!(error.to_string(), "the last index is 7 (BEYOND_TAIL)");
        assert!(error.outcome == Outcome::NotAppended && !error.is_retryable());
        let cut = RequestError::from_status(&Status::unavailable("gone"));
        assert_eq!((cut.reason, cut.outcome), (Reason::Transport, Outcome::Unspecified));
        assert!(cut.is_retryable() && cut.is_no_response() && !error.is_no_response());
    }

    /// A member that is paused says nothing; one that waits for its peers says so at the deadline.
    #[test]
    fn silent_member_differs_from_waiting_member() {
        let waits = Failure::new(Reason::Deadline, "no quorum confirmed the read").to_status();
        let silent = Status::deadline_exceeded("timed out");
        for (status, is_no_response) in [(waits, false), (silent, true)] {
            let error = RequestError::from_status(&status);
            assert_eq!((error.reason, error.is_no_response()), (Reason::Deadline, is_no_response));
        }
    }

    #[tokio::test]
    async fn connection_error_has_only_the_address_and_the_cause() -> Result<(), ConnectError> {
        let client = crate::Client::connect("/nowhere")?.timeout(Duration::from_millis(500));
        let error = client.tail(crate::Consistency::Sequential).await.map_err(|error| error.message);
        assert_eq!(error, Err("/nowhere: No such file or directory".to_owned()));
        Ok(())
    }
}
