//! The loopback port, for clients that cannot use a Unix socket (docs: reference/api.md, "The loopback port").
//!
//! It relays requests to the socket of its own process, which is a member or a proxy. So both serve the same API with the
//! same limits on the port as on the socket. Each client connection gets its own connection to the socket.
//!
//! Meshes, port forwarding and forged requests can reach a loopback address, and a mesh shares one connection among many
//! callers. Therefore every request needs the token, not only a connection's first.

mod body;
mod token;

use crate::http::error_response;
use crate::listen::{self, ListenError};
use axum::body::Body;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::{Request, Response, Uri, Version};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use synod_net::audit::Event;
use synod_net::connections::{Caller, Connection, Incoming, KnownPeers, Limits, discard_body, is_grpc};
use synod_proto::v1::{Failure, Reason, Resource};
use token::Token;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tonic::transport::server::Connected;
use tower::util::BoxCloneSyncService;

/// A connection waits until it has presented the token, so those without one cannot displace those with one.
const LIMITS: Limits = Limits {
    waiting: 128,
    waiting_by_source: 128,
    waiting_known: 0,
    admitted: 128,
    admitted_by_source: 128,
    reserved_for_known: 0,
    timeout: Duration::from_secs(10),
};
/// Number of rejected requests after which a connection is closed, so that their unread responses cannot accumulate.
const MAX_REJECTIONS: usize = 16;
/// Largest number of open requests of a connection.
const MAX_STREAMS: u32 = 4_096;
/// Largest size of a request's headers.
const MAX_HEADER_BYTES: u16 = 16 << 10;
/// The most that one unread body holds in memory.
const STREAM_WINDOW_BYTES: u32 = 128 << 10;
/// The most that the unread requests of a connection hold.
const REQUESTS_WINDOW_BYTES: u32 = 512 << 10;
/// The most that its unread responses hold. It is large, so that idle readers of subscriptions do not block other calls.
const RESPONSES_WINDOW_BYTES: u32 = 32 << 20;
/// A client's pings end here, so the relay sends its own. They detect a frozen member behind a proxy.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Reasons why the port cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LoopbackError {
    /// The port cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The file of the token cannot be written.
    #[error("cannot write the token of the loopback port to {0}: {1}")]
    Token(PathBuf, io::Error),
}

/// The file with the token of the port that belongs to `socket`.
pub fn token_path(socket: &Path) -> PathBuf {
    socket.with_added_extension("token")
}

/// Listens on `port` of 127.0.0.1, writes the token, and returns the task that serves the port.
///
/// # Errors
/// See [`LoopbackError`].
pub async fn open(
    port: u16,
    socket: &Path,
    socket_mode: u32,
) -> Result<BoxFuture<'static, ()>, LoopbackError> {
    let listener = listen::listen_tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await?;
    let path = token_path(socket);
    let token =
        Token::load_or_create(&path, socket_mode).map_err(|error| LoopbackError::Token(path, error))?;
    Ok(serve(listener, Arc::new(token), socket.into()))
}

fn serve(listener: TcpListener, token: Arc<Token>, socket: Arc<Path>) -> BoxFuture<'static, ()> {
    let mut incoming = Incoming::new(listener, LIMITS, None, KnownPeers::default());
    Box::pin(async move {
        let mut connections = JoinSet::new();
        loop {
            let connection = incoming.next().await;
            while connections.try_join_next().is_some() {}
            let relay = Relay {
                token: token.clone(),
                caller: connection.connect_info(),
                upstream: socket_client(socket.clone()),
                rejections: AtomicUsize::new(0),
                must_close: Notify::new(),
            };
            connections.spawn(Arc::new(relay).serve(connection));
        }
    })
}

type SocketClient = Client<BoxCloneSyncService<Uri, TokioIo<UnixStream>, io::Error>, Body>;

/// A client that connects at its first request, and again if the connection has ended. It never sends a request twice.
fn socket_client(socket: Arc<Path>) -> SocketClient {
    let connect = tower::service_fn(move |_: Uri| UnixStream::connect(socket.clone()).map_ok(TokioIo::new));
    Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_idle_timeout(None)
        .http2_only(true)
        .http2_initial_stream_window_size(STREAM_WINDOW_BYTES)
        .http2_initial_connection_window_size(RESPONSES_WINDOW_BYTES)
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_TIMEOUT)
        .build(BoxCloneSyncService::new(connect))
}

/// Relays the requests of one connection.
struct Relay {
    token: Arc<Token>,
    caller: Caller,
    upstream: SocketClient,
    rejections: AtomicUsize,
    must_close: Notify,
}

impl Relay {
    async fn serve(self: Arc<Self>, connection: Connection<TcpStream>) {
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).max_buf_size(MAX_HEADER_BYTES.into());
        builder
            .http2()
            .max_concurrent_streams(MAX_STREAMS)
            // As on the socket, cancelled calls do not end their connection.
            .max_pending_accept_reset_streams(MAX_STREAMS as usize)
            .max_local_error_reset_streams(None)
            .max_header_list_size(MAX_HEADER_BYTES.into())
            .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(REQUESTS_WINDOW_BYTES);
        let service = hyper::service::service_fn(|request| self.clone().respond(request));
        tokio::select! {
            ended = builder.serve_connection(TokioIo::new(connection), service) => tracing::debug!(?ended, "a connection ended"),
            () = self.must_close.notified() => {}
        }
    }

    /// Decides on a request at once, so that a flood of requests without the token holds no headers.
    fn respond(
        self: Arc<Self>,
        request: Request<hyper::body::Incoming>,
    ) -> BoxFuture<'static, io::Result<Response<Body>>> {
        let Some(failure) = self.rejection(request.headers()) else { return Box::pin(self.forward(request)) };
        if self.rejections.fetch_add(1, Ordering::Relaxed) >= MAX_REJECTIONS {
            self.must_close.notify_one();
            return Box::pin(std::future::ready(Err(io::Error::other("too many rejected requests"))));
        }
        Box::pin(async move {
            let response = error_response(failure, !is_grpc(&request));
            discard_body(request.version(), request.into_body()).await;
            Ok(response)
        })
    }

    fn rejection(&self, headers: &hyper::HeaderMap) -> Option<Failure> {
        if !self.token.authenticates(headers) {
            self.caller.actor().record(
                Event::Denial,
                "loopback",
                "UNAUTHENTICATED",
                "the token is missing or wrong",
            );
            let advice = "send the header `authorization: Bearer TOKEN`, with the token in the file $SYNOD_LOOPBACK_TOKEN_FILE";
            return Some(Failure::new(Reason::Unauthenticated, advice));
        }
        let full = |_| {
            Failure::new(
                Reason::NoCapacity.of(Resource::Connection),
                "the loopback port has too many connections: close some",
            )
        };
        self.caller.admit().err().map(full)
    }

    async fn forward(self: Arc<Self>, request: Request<hyper::body::Incoming>) -> io::Result<Response<Body>> {
        let (is_grpc, version) = (is_grpc(&request), request.version());
        let (mut head, body) = request.into_parts();
        // The token never leaves the pod.
        head.headers.remove(AUTHORIZATION);
        head.headers.remove(HOST);
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        head.uri = Uri::builder()
            .scheme("http")
            .authority("localhost")
            .path_and_query(path)
            .build()
            .map_err(io::Error::other)?;
        head.version = Version::HTTP_2;
        let body =
            if version == Version::HTTP_2 { Body::new(body::Http2Request(body)) } else { Body::new(body) };
        let mut response = match self.upstream.request(Request::from_parts(head, body)).await {
            Ok(response) if is_grpc => response.map(|body| Body::new(body::GrpcResponse::new(body))),
            Ok(response) => response.map(Body::new),
            Err(error) if error.is_connect() => error_response(
                Failure::new(
                    Reason::Unavailable.of(Resource::Connection),
                    "the sidecar is starting or stopping: retry",
                ),
                !is_grpc,
            ),
            // The request may have taken effect, so the client sees what it would see on the socket: a broken connection.
            Err(_) if is_grpc => body::broken_connection().into_http(),
            Err(error) => return Err(io::Error::other(error)),
        };
        *response.version_mut() = version;
        Ok(response)
    }
}
