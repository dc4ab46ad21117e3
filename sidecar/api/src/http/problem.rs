//! Failures as `application/problem+json`, with the same reasons as over gRPC.
//!
//! Stock clients and proxies read only the status and `Retry-After`, so those two must say whether a request may be repeated
//! (docs: design/clients.md, "Statuses that clients repeat").

use crate::failure;
use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse;
use std::error::Error;
use std::time::Duration;
use synod_proto::v1::{Failure, Outcome, Reason, Resource};
use synod_proto::{ErrorKind, RetryClass};
use tonic::{Code, Status};

/// The failure reason of an HTTP response, for the metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureReason(pub(crate) ErrorKind);

/// The media type of a problem (RFC 9457).
pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// The status of an append that a retry might store twice. No other failure has it, and no stock client repeats it.
const UNSAFE_TO_REPEAT: StatusCode = StatusCode::FAILED_DEPENDENCY;

/// The statuses of failures that may pass by themselves.
const TEMPORARY: [StatusCode; 5] = [
    StatusCode::REQUEST_TIMEOUT,
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
    StatusCode::INSUFFICIENT_STORAGE,
];

/// The failure of a request.
#[derive(Debug)]
pub(super) struct Problem {
    failure: failure::Error,
    /// Replaces the status of the reason if that does not fit.
    status: Option<StatusCode>,
    /// The allowed methods, if the request's method is not among them.
    allow: Option<String>,
    /// Whether the request is an append with a key or a sequence number, by which the log recognizes a retry.
    has_identity: bool,
}

/// The HTTP status for a reason.
fn http_status(kind: ErrorKind) -> StatusCode {
    match kind.reason {
        Reason::ConditionFailed => StatusCode::PRECONDITION_FAILED,
        Reason::Compacted => StatusCode::GONE,
        Reason::Deadline if kind.resource == Resource::Transfer => StatusCode::REQUEST_TIMEOUT,
        Reason::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Reason::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        Reason::NotActive => StatusCode::SERVICE_UNAVAILABLE,
        other => match other.code() {
            Code::InvalidArgument => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::FailedPrecondition | Code::AlreadyExists | Code::Aborted | Code::OutOfRange => {
                StatusCode::CONFLICT
            }
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        },
    }
}

impl Problem {
    pub(super) fn new(reason: impl Into<ErrorKind>, message: impl ToString) -> Problem {
        failure::rejected(reason, message).into()
    }

    /// The problem for a status with which the listener rejected a request.
    pub(super) fn from_status(status: &Status) -> Problem {
        Failure::from_status(status)
            .map_or_else(|| Problem::new(Reason::Internal, status.message()), Problem::from)
    }

    /// A value of the request is invalid.
    pub(super) fn invalid(message: impl ToString) -> Problem {
        Problem::new(Reason::Invalid, message)
    }

    /// This member has a bug.
    pub(super) fn internal(message: impl ToString) -> Problem {
        Problem::new(Reason::Internal, message)
    }

    pub(super) fn with_status(self, status: StatusCode) -> Problem {
        Problem { status: Some(status), ..self }
    }

    /// The path does not exist.
    pub(super) fn no_such_path(path: &str) -> Problem {
        let message = format!("no route matches {path}: /openapi.json lists the routes");
        Problem::invalid(message).with_status(StatusCode::NOT_FOUND)
    }

    /// The path exists, but not for this method.
    pub(super) fn no_such_method(allow: String) -> Problem {
        let problem = Problem::invalid(format!("this path allows only {allow}"));
        Problem { allow: Some(allow), ..problem.with_status(StatusCode::METHOD_NOT_ALLOWED) }
    }

    /// The body of the request could not be read. If this member rejected it, the cause is its own error.
    pub(super) fn from_body_error(error: &(dyn Error + 'static)) -> Problem {
        let mut cause = Some(error);
        while let Some(error) = cause {
            let rejected = error.downcast_ref::<Status>().and_then(Failure::from_status);
            if let Some(failure) = rejected {
                return failure.into();
            }
            cause = error.source();
        }
        Problem::new(Reason::Invalid.of(Resource::Request), format!("the body cannot be read: {error}"))
    }

    /// The same problem for an append. Only a failure that arose before its proposal lacks an outcome.
    pub(super) fn of_append(mut self) -> Problem {
        if self.failure.outcome() == Outcome::Unspecified {
            self.failure = failure::Error::new(self.failure.into_failure().before_append());
        }
        self
    }

    /// The same problem for an append that has, or lacks, a key or a sequence number.
    pub(super) fn with_identity(self, has_identity: bool) -> Problem {
        Problem { has_identity, ..self }
    }

    /// The problem as one line of JSON, for a response that has already begun.
    pub(super) fn to_json_line(&self) -> String {
        // RFC 9457 has its own names for the code and the message.
        let retry_after = self.failure.retry_after.filter(|_| !self.is_unsafe_to_repeat());
        let failure = Failure { code: 0, message: String::new(), retry_after, ..*self.failure };
        let mut body = synod_proto::json::to_value(&failure);
        body["title"] = self.status().canonical_reason().unwrap_or_default().into();
        body["status"] = self.status().as_u16().into();
        body["detail"] = self.detail().into();
        body.to_string()
    }

    fn is_unsafe_to_repeat(&self) -> bool {
        self.failure.outcome() == Outcome::Unknown && !self.has_identity
    }

    /// The message of a cause such as a stopping member advises a retry, which is wrong for this request.
    fn detail(&self) -> String {
        if !self.is_unsafe_to_repeat() {
            return self.failure.message.clone();
        }
        let advice = "it may have been appended, even if a read does not show it yet, and a retry may append it twice: \
                      send the header Idempotency-Key with appends that you want to retry";
        match self.failure.reason() {
            Reason::OutcomeUnknown => advice.to_owned(),
            _ => format!("{advice}. The cause: {}", self.failure.message),
        }
    }

    fn status(&self) -> StatusCode {
        if self.is_unsafe_to_repeat() {
            return UNSAFE_TO_REPEAT;
        }
        self.status.unwrap_or_else(|| http_status(self.failure.kind()))
    }

    /// The value of `Retry-After`, in whole seconds, if a retry is safe and may help.
    fn retry_after(&self) -> Option<u64> {
        let hint = self.failure.retry_hint();
        let may_help = hint.is_some()
            || TEMPORARY.contains(&self.status())
            || self.failure.reason().retry_class() == RetryClass::Retry;
        (may_help && !self.is_unsafe_to_repeat()).then(|| hint.map_or(1, |hint| millis(hint).div_ceil(1_000)))
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl<E: Into<failure::Error>> From<E> for Problem {
    fn from(error: E) -> Problem {
        Problem { failure: error.into(), status: None, allow: None, has_identity: false }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response<Body> {
        let status = self.status();
        let mut response = Response::new(Body::from(self.to_json_line() + "\n"));
        *response.status_mut() = status;
        response.extensions_mut().insert(FailureReason(self.failure.kind()));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        if let Some(seconds) = self.retry_after() {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(allow) = self.allow.and_then(|allow| HeaderValue::from_str(&allow).ok()) {
            headers.insert(header::ALLOW, allow);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_status_says_whether_an_append_may_be_repeated() {
        for reason in (1..200).filter_map(|number| Reason::try_from(number).ok()) {
            for (outcome, has_identity) in
                [(Outcome::NotAppended, false), (Outcome::Unknown, true), (Outcome::Unknown, false)]
            {
                let failure = Failure { outcome: outcome.into(), ..Failure::new(reason, "why") };
                let response = Problem::from(failure).with_identity(has_identity).into_response();
                let (status, invites_retry) =
                    (response.status().as_u16(), response.headers().contains_key(header::RETRY_AFTER));
                if outcome == Outcome::Unknown && !has_identity {
                    assert_eq!((status, invites_retry), (424, false), "{reason:?}");
                    continue;
                }
                assert_ne!(status, 424, "{reason:?}");
                let is_temporary = reason.retry_class() == RetryClass::Retry || [429, 503].contains(&status);
                assert!(invites_retry || !is_temporary, "{reason:?}");
            }
        }
    }

    #[test]
    fn problem_carries_the_reason_and_message_of_the_failure() {
        let mut failure = failure::rejected(Reason::ConditionFailed, "entry 7 matches").of_append();
        failure.conflict = Some(7);
        let failure = failure.retry_after(Duration::from_millis(50));
        let response = Problem::from(failure.clone()).into_response();
        assert_eq!(response.status(), StatusCode::PRECONDITION_FAILED);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        let problem = Problem::from(failure.clone());
        let body: serde_json::Value = serde_json::from_str(&problem.to_json_line()).unwrap();
        let expected = serde_json::json!({
            "title": "Precondition Failed", "status": 412, "detail": "entry 7 matches",
            "reason": "CONDITION_FAILED", "outcome": "NOT_APPENDED", "conflict": 7, "retry_after_ms": 50,
        });
        assert_eq!(body, expected);
    }
}
