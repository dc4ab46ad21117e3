//! Replaces the transport's own errors by errors with a reason.
//!
//! The transport checks a message's length before it reads the message, so that a large one uses no
//! memory, and it ends a request whose deadline has passed. But its errors carry no reason that a program
//! could tell from others.

use super::{deadline, unbuffered};
use crate::failure;
use crate::log_id::LogHeader;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use synod_member::replica::shared::Shared;
use synod_proto::v1::{Failure, Outcome, Reason, Resource};
use tokio::time::{Instant, Sleep};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::{Code, Status};

/// The error to return instead, if the transport produced `status`: our own errors always have details.
pub(super) fn add_details(status: &Status) -> Option<Status> {
    if !status.details().is_empty() {
        return None;
    }
    let (reason, message) = match status.code() {
        // Each service has its own limit, which the transport's message names after the size that it found.
        Code::OutOfRange => {
            let sizes =
                status.message().rsplit_once("too large: ").map_or(status.message(), |(_, sizes)| sizes);
            let message = format!(
                "the request is too large for this call ({sizes}): split it into several requests, which are not atomic together"
            );
            (Reason::TooLarge.of(Resource::Request), message)
        }
        Code::Internal => (
            Reason::Invalid.of(Resource::Request),
            format!("the request cannot be decoded: {}", status.message()),
        ),
        _ => return None,
    };
    Some(failure::rejected(reason, message).into())
}

/// A service whose transport errors are replaced by errors with a reason.
#[derive(Clone, Debug)]
pub struct WithErrorDetails<S> {
    service: S,
    /// Named in every response.
    log: LogHeader,
}

impl<S> WithErrorDetails<S> {
    pub(crate) fn new(service: S, shared: Arc<Shared>) -> WithErrorDetails<S> {
        WithErrorDetails { service, log: LogHeader::new(shared) }
    }
}

impl<S: NamedService> NamedService for WithErrorDetails<S> {
    const NAME: &'static str = S::NAME;
}

type ResponseResult = Result<http::Response<Body>, Infallible>;

/// A response in progress. At the deadline the transport would end the request with CANCELLED and no
/// message. This future responds first, since it is polled before the transport checks its own timer,
/// which was also started later.
pub struct ResponseFuture<F> {
    /// `None` if the request was rejected before.
    inner: Option<Pin<Box<F>>>,
    rejected: Option<Failure>,
    log: LogHeader,
    deadline: Option<Pin<Box<Sleep>>>,
    is_append: bool,
}

fn with_details(result: ResponseResult, is_append: bool) -> ResponseResult {
    let mut response = result?;
    unbuffered::install_body(&mut response);
    let Some(status) = Status::from_header_map(response.headers()) else { return Ok(response) };
    let detailed = add_details(&status);
    let is_ours = detailed.is_none();
    let status = detailed.unwrap_or(status);
    match Failure::from_status(&status) {
        // The codec does not know which call the message belongs to.
        Some(failure) if is_append && failure.outcome() == Outcome::Unspecified => {
            Ok(failure.of_append().to_status().into_http())
        }
        _ if is_ours => Ok(response),
        _ => Ok(status.into_http()),
    }
}

impl<F: Future<Output = ResponseResult>> ResponseFuture<F> {
    fn new(
        inner: Option<F>,
        rejected: Option<Failure>,
        log: LogHeader,
        deadline: Option<Instant>,
        is_append: bool,
    ) -> ResponseFuture<F> {
        let deadline = deadline.map(|at| Box::pin(tokio::time::sleep_until(at)));
        ResponseFuture { inner: inner.map(Box::pin), rejected, log, deadline, is_append }
    }

    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<ResponseResult> {
        let of_append = |failure: Failure| if self.is_append { failure.of_append() } else { failure };
        if let Some(failure) = self.rejected.take() {
            return Poll::Ready(Ok(of_append(failure).to_status().into_http()));
        }
        if let Some(Poll::Ready(result)) = self.inner.as_mut().map(|inner| inner.as_mut().poll(context)) {
            return Poll::Ready(with_details(result, self.is_append));
        }
        let Some(deadline) = self.deadline.as_mut() else { return Poll::Pending };
        if deadline.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        let failure = if self.is_append { failure::unknown_append() } else { deadline::passed() };
        Poll::Ready(Ok(of_append(failure).to_status().into_http()))
    }
}

impl<F: Future<Output = ResponseResult>> Future for ResponseFuture<F> {
    type Output = ResponseResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<ResponseResult> {
        let result = self.poll_response(context);
        result.map(|result| {
            result.map(|mut response| {
                self.log.add_to_response(response.headers_mut());
                response
            })
        })
    }
}

impl<S, B> Service<http::Request<B>> for WithErrorDetails<S>
where
    S: Service<http::Request<B>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let is_append = request.uri().path().ends_with("Log/Append");
        let deadline = deadline::hard_deadline(request.headers());
        let log = self.log.for_request(request.headers());
        let rejected = log.rejection(request.headers());
        let inner = rejected.is_none().then(|| self.service.call(request));
        ResponseFuture::new(inner, rejected, log, deadline, is_append)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    async fn timed_out(path: &str) -> Failure {
        let mut headers = http::HeaderMap::new();
        headers.insert("grpc-timeout", http::HeaderValue::from_static("1m"));
        let never = std::future::pending::<ResponseResult>();
        let (last, is_append) = (deadline::hard_deadline(&headers), path.ends_with("Log/Append"));
        let response =
            ResponseFuture::new(Some(never), None, LogHeader::none(), last, is_append).await.unwrap();
        Failure::from_status(&Status::from_header_map(response.headers()).unwrap()).unwrap()
    }

    /// Regression: calls with tight deadlines ended with a bare CANCELLED.
    #[tokio::test]
    async fn deadline_error_has_a_reason() {
        let append = timed_out("/synod.v1.Log/Append").await;
        assert_eq!((append.reason(), append.outcome()), (Reason::OutcomeUnknown, Outcome::Unknown));
        let tail = timed_out("/synod.v1.Log/Tail").await;
        assert_eq!((tail.reason(), tail.outcome()), (Reason::Deadline, Outcome::Unspecified));
    }
}
