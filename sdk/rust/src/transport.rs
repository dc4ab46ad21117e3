//! The layer under every request: it adds the token, binds the client to one log, and rejects requests once the client is
//! closed.

use crate::endpoint::TokenFile;
use crate::error::{RequestError, closed};
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use synod_proto::v1::{Failure, Reason, Resource};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::transport::Channel;
use tower::{Service, ServiceExt};

/// The header with the log id.
pub(crate) const LOG_HEADER: &str = "synod-log";
/// The one request that has its response for any log.
const STATUS: &str = "/synod.v1.Cluster/Status";

/// What all connections of a client share.
#[derive(Debug, Default)]
pub(crate) struct Binding {
    /// The id that the client was given, or that of its first response.
    pub(crate) log_id: OnceLock<HeaderValue>,
    /// Cancelled when the client is closed.
    pub(crate) closed: CancellationToken,
    /// Has a receiver for each request in flight that gives up a lock or a claim.
    pub(crate) withdrawals: tokio::sync::watch::Sender<()>,
    /// The token of a direct client.
    pub(crate) token: Option<TokenFile>,
}

/// One connection of a client, for the generated gRPC clients.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "wire"), allow(unreachable_pub))]
pub struct Transport {
    pub(crate) channel: Channel,
    pub(crate) binding: Arc<Binding>,
}

/// Whether the member denied a request before it began. Such a response has its status in the headers.
fn is_denial(response: &Response<Body>) -> bool {
    let status = tonic::Status::from_header_map(response.headers());
    status.is_some_and(|status| RequestError::from_status(&status).is_denial())
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Response<Body>, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        // Each request waits for the channel itself, so that closing the client ends that wait, too.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Transport { channel, binding } = self.clone();
        let is_checked = request.uri().path() != STATUS;
        let sent = binding.log_id.get().filter(|_| is_checked).cloned();
        if let Some(id) = &sent {
            request.headers_mut().insert(LOG_HEADER, id.clone());
        }
        let token = binding.token.as_ref().map(TokenFile::header);
        if let Some(token) = &token {
            request.headers_mut().insert(AUTHORIZATION, token.clone());
        }
        Box::pin(async move {
            let response = tokio::select! {
                biased;
                () = binding.closed.cancelled() => return Err(closed().to_status().into()),
                response = channel.oneshot(request) => response?,
            };
            if let Some(file) = &binding.token
                && is_denial(&response)
                && Some(file.reload()) != token
            {
                let message = "the token was replaced during the request: retry";
                return Err(Failure::new(Reason::Interrupted.of(Resource::Token), message)
                    .to_status()
                    .into());
            }
            // The member has checked an id that was sent. Otherwise another response may have bound the client meanwhile.
            if let Some(id) = response.headers().get(LOG_HEADER).filter(|_| sent.is_none())
                && binding.log_id.get_or_init(|| id.clone()) != id
                && is_checked
            {
                let message = "the member's log was restored or created again: create a new client";
                return Err(Failure::new(Reason::OtherLog, message).to_status().into());
            }
            Ok(response)
        })
    }
}
