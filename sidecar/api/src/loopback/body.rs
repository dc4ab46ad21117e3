//! Relayed bodies. One that breaks off must not look complete at the other side.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::HeaderMap;
use hyper::body::Incoming;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// What a gRPC library reports for a broken connection. It has no details, because the request's outcome is unknown.
pub(super) fn broken_connection() -> Status {
    Status::unavailable("the connection to the member broke")
}

/// The body of a request over HTTP/2. hyper reports a reset with the code `NO_ERROR` as a regular end, and the member would
/// then store half of an entry or a checkpoint.
pub(super) struct Http2Request(pub(super) Incoming);

impl Body for Http2Request {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_frame(context)) {
            Some(frame) => Some(frame.map_err(io::Error::other)),
            None if self.0.is_end_stream() => None,
            None => Some(Err(io::ErrorKind::UnexpectedEof.into())),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

/// The body of a gRPC response, which always ends with a status. Libraries would report a reset stream as `INTERNAL`, which
/// clients do not retry. It is `None` after the status.
pub(super) struct GrpcResponse(Option<Incoming>);

impl GrpcResponse {
    pub(super) fn new(body: Incoming) -> GrpcResponse {
        // A response without a body has its status in the headers.
        GrpcResponse((!body.is_end_stream()).then_some(body))
    }
}

impl Body for GrpcResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let frame = match ready!(Pin::new(body).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            Some(Err(_)) | None => {
                let mut trailers = HeaderMap::new();
                broken_connection().add_header(&mut trailers)?;
                Frame::trailers(trailers)
            }
        };
        if frame.is_trailers() {
            self.0 = None;
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
