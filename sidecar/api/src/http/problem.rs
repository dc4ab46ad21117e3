//! Failures as `application/problem+json`, with the same reasons as over gRPC.

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse;
use schemars::JsonSchema;
use serde::Serialize;
use std::error::Error;
use std::time::Duration;
use synod_member::failure;
use synod_proto::ErrorKind;
use synod_proto::v1::{Failure, MemberState, Outcome, Reason, Resource};
use tonic::{Code, Status};

/// The failure reason of an HTTP response, for the metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureReason(pub(crate) ErrorKind);

/// The media type of a problem (RFC 9457).
pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// The failure of a request.
#[derive(Debug)]
pub(super) struct Problem {
    failure: Box<Failure>,
    /// Replaces the status of the reason if that does not fit.
    status: Option<StatusCode>,
    /// The allowed methods, if the request's method is not among them.
    allow: Option<String>,
}

/// Why a request failed (RFC 9457).
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ProblemDetails {
    /// The reason phrase of the HTTP status.
    title: String,
    /// The HTTP status.
    status: u16,
    /// What happened and what to do, for people.
    detail: String,
    /// The reason, for programs: see the table of reasons.
    reason: String,
    /// Whether a failed append may be in the log: `NOT_APPENDED` or `UNKNOWN`. Only for appends.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    /// With `NOT_ACTIVE`, the member's state.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<String>,
    /// With `BEYOND_TAIL`, the last index; with `BEHIND`, the last one that this member
    /// has applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    tail: Option<u64>,
    /// With `COMPACTED`, the first index that can still be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_index: Option<u64>,
    /// With `SEQUENCE_GAP`, the number that is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected_sequence: Option<u64>,
    /// The index of the newest checkpoint: with `SUPERSEDED`, of the name; with `COMPACTED`, of the default name, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    checkpoint: Option<u64>,
    /// With `SLOW_READER`, the index to continue from.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
    /// With `FENCED`, the newest leadership.
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_epoch: Option<u64>,
    /// With `CONDITION_FAILED`, the index of an entry that matches the condition; absent if the stream never had the
    /// expected version.
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict: Option<u64>,
    /// The earliest time for a retry, in milliseconds from now.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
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

    /// The same problem for an append, which also reports the append's outcome.
    pub(super) fn of_append(mut self) -> Problem {
        if self.failure.outcome() == Outcome::Unspecified {
            self.failure = Box::new(self.failure.of_append());
        }
        self
    }

    /// The problem as one line of JSON, for a response that has already begun.
    pub(super) fn to_json_line(&self) -> String {
        serde_json::to_string(&self.body(self.status())).unwrap_or_default()
    }

    fn status(&self) -> StatusCode {
        self.status.unwrap_or_else(|| http_status(self.failure.kind()))
    }

    fn body(&self, status: StatusCode) -> ProblemDetails {
        let failure = &*self.failure;
        let state = (failure.state() != MemberState::Unspecified).then(|| {
            let word = failure.state().as_str_name();
            word.strip_prefix("MEMBER_STATE_").unwrap_or(word).to_owned()
        });
        let outcome = failure.outcome();
        ProblemDetails {
            title: status.canonical_reason().unwrap_or_default().to_owned(),
            status: status.as_u16(),
            detail: failure.message.clone(),
            reason: failure.reason().word().to_owned(),
            outcome: (outcome != Outcome::Unspecified).then(|| outcome.word().to_owned()),
            state,
            tail: failure.tail,
            first_index: failure.first_index,
            expected_sequence: failure.expected_sequence,
            checkpoint: failure.checkpoint,
            next: failure.next,
            fencing_epoch: failure.fencing_epoch,
            conflict: failure.conflict,
            retry_after_ms: failure.retry_hint().map(millis),
        }
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl<E: Into<Box<Failure>>> From<E> for Problem {
    fn from(error: E) -> Problem {
        Problem { failure: error.into(), status: None, allow: None }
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
        if let Some(hint) = self.failure.retry_hint() {
            // The header allows whole seconds only.
            headers.insert(header::RETRY_AFTER, HeaderValue::from(millis(hint).div_ceil(1_000)));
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
    use prost::Message;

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

    /// Every detail of a failure over gRPC has the same name over HTTP.
    #[test]
    fn a_problem_has_every_detail_of_a_failure() {
        let failure = Failure {
            tail: Some(1),
            first_index: Some(2),
            expected_sequence: Some(3),
            checkpoint: Some(4),
            next: Some(5),
            fencing_epoch: Some(6),
            conflict: Some(7),
            state: MemberState::Quarantined.into(),
            outcome: Outcome::Unknown.into(),
            ..failure::rejected(Reason::Fenced, "a later leadership has begun")
        };
        let problem = Problem::from(failure.retry_after(Duration::from_millis(7)));
        let body: serde_json::Value = serde_json::from_str(&problem.to_json_line()).unwrap();
        let set = prost_types::FileDescriptorSet::decode(synod_proto::DESCRIPTORS).unwrap();
        let messages =
            set.file.iter().filter(|file| file.package() == "synod.v1").flat_map(|file| &file.message_type);
        let described = messages.into_iter().find(|message| message.name() == "Failure").unwrap();
        for field in &described.field {
            let name = match field.name() {
                // HTTP uses its own status.
                "code" => "status",
                "message" => "detail",
                "retry_after" => "retry_after_ms",
                same => same,
            };
            assert!(body.get(name).is_some(), "{name} is missing in {body}");
        }
    }
}
