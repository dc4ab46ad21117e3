//! Streaming responses with an encoder for each message.
//!
//! Tonic's encoder for a whole stream does two things that a long-lived stream cannot afford. It keeps a buffer as large as the
//! largest message so far, which no budget counts. And it asks for the next message before it passes on a small one, so that
//! message would wait with its page permit for a client that may never read.

use crate::failure;
use crate::service::ResponseStream;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use prost::Message;
use std::pin::pin;
use std::sync::Arc;
use synod_proto::codec::Codec;
use synod_proto::v1::Reason;
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::codegen::http;
use tonic::{Response, Status};

/// What the generated service gets in place of the messages.
pub(super) type RpcStream<T> = stream::Empty<Result<T, Status>>;

/// The real body, as an extension of the response.
#[derive(Clone)]
struct Replacement(Arc<Mutex<Body>>);

/// A response that streams `messages`, once it has passed [`install_body`].
pub(super) fn streaming_response<T: Message + 'static>(
    messages: ResponseStream<T>,
) -> Response<RpcStream<T>> {
    encoded_response(Box::pin(messages.map(|message| encode(message?))))
}

/// A message with gRPC's prefix, in a buffer of its own.
pub(super) fn encode<T: Message + 'static>(message: T) -> failure::Result<Bytes> {
    // A client's body is the same as a server's, without the trailers.
    let encoder = Codec::<T, ()>::default().encoder();
    let mut body = pin!(EncodeBody::new_client(encoder, stream::iter([Ok(message)]), None, None));
    // The message is at hand, so its frame is ready.
    let frame = body.frame().now_or_never().flatten().and_then(|frame| frame.ok()?.into_data().ok());
    frame.ok_or_else(|| failure::rejected(Reason::Internal, "a response cannot be encoded").into())
}

/// As [`streaming_response`], for messages that have passed [`encode`].
pub(super) fn encoded_response<T>(messages: ResponseStream<Bytes>) -> Response<RpcStream<T>> {
    let frames = stream::unfold(Some(messages), |messages| async {
        let mut messages = messages?;
        let status = match messages.next().await {
            Some(Ok(message)) => return Some((Ok(Frame::data(message)), Some(messages))),
            Some(Err(failure)) => Status::from(failure),
            None => Status::ok(""),
        };
        let mut trailers = http::HeaderMap::new();
        Some((status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None))
    });
    let mut response = Response::new(stream::empty());
    response
        .extensions_mut()
        .insert(Replacement(Arc::new(Mutex::new(Body::new(StreamBody::new(frames.fuse()))))));
    response
}

/// Gives a response from [`streaming_response`] its body, and leaves any other as it is.
pub(super) fn install_body(response: &mut http::Response<Body>) {
    if let Some(Replacement(body)) = response.extensions_mut().remove() {
        *response.body_mut() = std::mem::take(&mut *body.lock());
    }
}
