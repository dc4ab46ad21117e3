//! Ends a request when its token expires or its grant is removed. This is middleware, so that no handler can forget it.

use super::rules::{Delivery, Rule};
use crate::http;
use crate::service::scope::Remote;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use synod_proto::v1::{Failure, Outcome, Reason};
use tonic::service::Routes;

/// The same routes for remote clients. `is_http` is unset for gRPC.
pub fn enforce(routes: Routes, is_http: bool) -> Routes {
    Routes::from(routes.into_axum_router().layer(from_fn(move |request, next| run(request, next, is_http))))
}

async fn run(request: Request, next: Next, is_http: bool) -> Response {
    let (Some(remote), Some(&rule)) =
        (request.extensions().get::<Remote>().cloned(), request.extensions().get::<Rule>())
    else {
        return http::error_response(
            Failure::new(Reason::Internal, "the request was not authorized"),
            is_http,
        );
    };
    let is_append = rule.rpc.contains("Log/Append");
    let mut revocation: BoxFuture<'static, Failure> = Box::pin(async move {
        let failure = tokio::select! {
            biased;
            failure = remote.principal.clone().wait_for_revocation(rule.permission) => *failure,
            failure = remote.drained(), if rule.delivery == Delivery::Watch => failure,
            // An append is cancelled by its handler instead, which learns whether it was proposed.
            failure = remote.wait_for_leader_loss(), if rule.delivery == Delivery::Unary && !is_append => failure,
        };
        // An append that was authorized may already be proposed.
        if is_append { Failure { outcome: Outcome::Unknown.into(), ..failure } } else { failure }
    });
    let response = tokio::select! {
        biased;
        response = next.run(request) => response,
        failure = &mut revocation => return http::error_response(failure, is_http),
    };
    if rule.delivery == Delivery::Unary {
        return response;
    }
    let framing = match response.headers().get(header::CONTENT_TYPE) {
        _ if !is_http => Framing::Grpc,
        Some(kind) if kind == "text/event-stream" => Framing::Events,
        _ => Framing::Bytes,
    };
    response.map(|body| Body::new(RevocableBody { body, revocation: Some(revocation), framing }))
}

/// How a stream reports an error.
#[derive(Clone, Copy)]
enum Framing {
    Grpc,
    Events,
    Bytes,
}

/// A response body that ends with an error at its revocation. Every frame of `body` consists of whole messages.
struct RevocableBody {
    body: Body,
    revocation: Option<BoxFuture<'static, Failure>>,
    framing: Framing,
}

impl http_body::Body for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(Poll::Ready(failure)) =
            self.revocation.as_mut().map(|revocation| revocation.as_mut().poll(context))
        else {
            return Pin::new(&mut self.body).poll_frame(context);
        };
        (self.body, self.revocation) = (Body::empty(), None);
        Poll::Ready(Some(match self.framing {
            Framing::Grpc => {
                let mut trailers = HeaderMap::new();
                failure
                    .to_status()
                    .add_header(&mut trailers)
                    .map(|()| Frame::trailers(trailers))
                    .map_err(axum::Error::new)
            }
            Framing::Events => Ok(Frame::data(http::failure_event(failure.into()))),
            Framing::Bytes => Err(axum::Error::new(failure.to_status())),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
