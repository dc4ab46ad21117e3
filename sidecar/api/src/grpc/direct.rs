//! Unary RPCs from an encoded request to an encoded response, for HTTP. They skip gRPC's routing, headers and trailers, which
//! would be a large part of a small read.

use crate::failure::{self, Result};
use crate::service::{RequestContext, Service};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use prost::Message;
use std::sync::Arc;
use synod_proto::codec::Codec;
use synod_proto::v1::{Reason, Resource};
use tonic::Response;
use tonic::codec::{Codec as _, EncodeBody};

/// A gRPC message follows a flag for compression and its length.
const PREFIX_BYTES: usize = 5;

pub(super) type Pending<'a> = BoxFuture<'a, Result<Bytes>>;
pub(super) type Call = for<'a> fn(&'a Arc<Service>, &'a RequestContext, Bytes) -> Pending<'a>;

/// A unary RPC.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rpc {
    pub(super) call: Call,
    pub(super) max_request_bytes: usize,
}

impl Rpc {
    pub(crate) async fn run(
        self,
        service: &Arc<Service>,
        context: &RequestContext,
        request: Bytes,
    ) -> Result<Bytes> {
        if request.len() > self.max_request_bytes {
            let message =
                format!("the request has more than {} bytes: shorten or split it", self.max_request_bytes);
            return Err(failure::rejected(Reason::TooLarge.of(Resource::Request), message).into());
        }
        (self.call)(service, context, request).await
    }
}

pub(super) fn decode<M: Message + Default>(request: Bytes) -> Result<M> {
    M::decode(request).map_err(|error| failure::rejected(Reason::Internal, error).into())
}

/// Uses the codec, because a page may hold entries that are encoded already.
pub(super) async fn encode<M: Message + Send + 'static>(response: Response<M>) -> Result<Bytes> {
    let messages = tokio_stream::once(Ok(response.into_inner()));
    let body = EncodeBody::new_client(Codec::<M, ()>::default().encoder(), messages, None, None);
    let frame = body.collect().await.map_err(|status| failure::rejected(Reason::Internal, status))?;
    Ok(frame.to_bytes().slice(PREFIX_BYTES..))
}
