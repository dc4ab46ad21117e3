//! Server-sent events from a stream of messages.

use super::problem::Problem;
use crate::service::ResponseStream;
use axum::body::Body;
use axum::http::{HeaderValue, Response, header};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use std::convert::Infallible;
use synod_proto::v1::Failure;

/// A response with one event for each message. The last event is `end`, or `failure` with the problem as its data:
/// without either, the connection was cut.
pub(super) fn response<T: 'static>(
    messages: ResponseStream<T>,
    text: impl Fn(T) -> Bytes + Send + 'static,
) -> Response<Body> {
    let mut response = Response::new(Body::from_stream(events(messages, text)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn events<T: 'static>(
    messages: ResponseStream<T>,
    text: impl Fn(T) -> Bytes + Send + 'static,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    futures::stream::unfold(Some((messages, text)), |state| async move {
        let (mut messages, text) = state?;
        Some(match messages.next().await {
            Some(Ok(message)) => (Ok(text(message)), Some((messages, text))),
            None => (Ok(Bytes::from_static(b"event: end\ndata: {}\n\n")), None),
            Some(Err(failure)) => (Ok(failure_event(failure)), None),
        })
    })
}

/// The event that ends a stream with an error.
pub(crate) fn failure_event(failure: Box<Failure>) -> Bytes {
    Bytes::from(format!("event: failure\ndata: {}\n\n", Problem::from(failure).to_json_line()))
}
