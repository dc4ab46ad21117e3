//! Responds to the requests of a connection that has no tunnel, so that its client learns the cause.

use super::dial::{Upstream, unreachable_failure};
use crate::http::error_response;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use synod_net::connections::{AuthorityRewriter, discard_body, is_grpc};
use synod_proto::v1::{Failure, Reason};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How long the connection waits for a first request, and then for the client to read the responses.
const LINGER: Duration = Duration::from_secs(2);

/// Why a connection has no tunnel.
pub(super) struct FailedAttempt {
    pub(super) failure: Failure,
    pub(super) upstream: Upstream,
    /// The token when the attempt began.
    pub(super) token: Option<String>,
}

impl FailedAttempt {
    /// The failure for a request that arrives now. Clients connect ahead of their requests, and do not retry if the token is
    /// rejected. So a request must not get the rejection of a token that has been replaced since.
    async fn current_failure(&self) -> Failure {
        let is_about_token =
            matches!(self.failure.reason(), Reason::Unauthenticated | Reason::PermissionDenied);
        if is_about_token && self.upstream.token().await.ok().flatten() != self.token {
            return *unreachable_failure(
                "the proxy's token was replaced: the next connection uses the new one",
            );
        }
        self.failure.clone()
    }
}

/// Fails every request. The connection closes after the first one, so that a retry opens a tunnel again.
pub(super) async fn serve(client: UnixStream, attempt: FailedAttempt) {
    let attempt = Arc::new(attempt);
    let requested = Arc::new(Notify::new());
    let service = service_fn(|request: Request<Incoming>| {
        let path = request.uri().path();
        let is_append = path.contains("Log/Append") || (path == "/v1/entries" && request.method() == "POST");
        let (attempt, requested) = (attempt.clone(), requested.clone());
        async move {
            let failure = attempt.current_failure().await;
            let failure = if is_append { failure.before_append() } else { failure };
            let response = error_response(failure, !is_grpc(&request));
            discard_body(request.version(), request.into_body()).await;
            requested.notify_one();
            Ok::<_, Infallible>(response)
        }
    });
    let (reader, writer) = client.into_split();
    let client = tokio::io::join(RewritingReader(reader, AuthorityRewriter::new()), writer);
    let builder = auto::Builder::new(TokioExecutor::new());
    let mut serving = pin!(builder.serve_connection(TokioIo::new(client), service));
    tokio::select! {
        _ = serving.as_mut() => return,
        _ = timeout(LINGER, requested.notified()) => {}
    }
    serving.as_mut().graceful_shutdown();
    // The client may be gone.
    drop(timeout(LINGER, serving).await);
}

struct RewritingReader(OwnedReadHalf, AuthorityRewriter);

impl AsyncRead for RewritingReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.0).poll_read(context, buffer);
        self.1.edit(&mut buffer.filled_mut()[before..]);
        polled
    }
}
