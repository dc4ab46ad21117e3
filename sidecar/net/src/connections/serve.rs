//! Serves the connections of a socket or the client port, limits what their requests hold, and ends them with the member.

use super::admission::{Activity, OpenRequest};
use super::fair_share::{Account, CancelReason, CancelToken};
use super::metrics::{RequestObservation, RequestObserver};
use super::request_body::{Budgets, PagePermitExtension, RequestBody, ResponseMemory, SocketRejection};
use super::response_body::{ResponseBody, ResponseBudget};
use super::stall_detector::{PIECE_BYTES, StallDetector};
use super::{Accept, Caller, Connection, Gate, Incoming, Source};
use crate::audit::Event;
use crate::runtime::task::spawn;
use futures::FutureExt;
use futures::stream::{self, BoxStream, StreamExt};
use http_body_util::{BodyExt, Limited};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::future::ready;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{Request, Response, Version};
use tonic::service::Routes;
use tonic::transport::server::Connected;

/// Receive window of a request. A larger one would gain nothing over a local socket.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
/// The same on the client port. The transport returns credit once a third of a window is used, so at least 512 KiB cross in
/// each round trip, and 1 MB in two.
const REMOTE_STREAM_WINDOW_BYTES: u32 = 768 << 10;
/// Smallest receive window of a connection to the client port: the most that its unread requests hold. It exceeds that of a
/// request, so that one which waits does not block the others.
const REMOTE_CONNECTION_WINDOW_BYTES: u32 = 1 << 20;
/// Receive window of a connection, for each request that it may have open. The transport holds back small frames until half of
/// the window is used, and counts 256 bytes for each: this is exactly enough for all of them at once.
const WINDOW_BYTES_PER_STREAM: u32 = 512;
/// Largest size of a request's headers, in bytes.
const MAX_HEADER_BYTES: u32 = 8 << 10;
/// The same on the client port, where a token of up to 8 KiB is among them.
const MAX_REMOTE_HEADER_BYTES: u32 = 16 << 10;
/// Largest number of requests that a connection may send before it is authenticated. HPACK lets a few kilobytes encode a
/// thousand requests, each with a large token.
const MAX_UNAUTHENTICATED_REQUESTS: usize = 16;
/// How much of the body of a rejected request is read and discarded.
const MAX_DISCARDED_BYTES: usize = 8 << 20;
/// How long that may take.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the requests in flight after GOAWAY.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Largest size of a request's head over HTTP/1.1, in bytes, and largest number of headers: more
/// is rejected with 431.
const MAX_HEAD_BYTES: usize = 16 << 10;
const MAX_HEAD_LINES: usize = 64;
/// Time for the head of a request over HTTP/1.1, and for an idle connection until the next one.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks for expired shares.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// At shutdown: the grace period of an idle connection, and how long one that waits only for its callers may make no progress.
const CLOSE_GRACE: Duration = Duration::from_millis(200);
/// At shutdown: how long a client may take to read its responses.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(600);
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(30);

/// Spawns the requests of a connection, so that each can be cancelled.
#[derive(Clone, Default)]
struct RequestExecutor(Arc<Mutex<Option<Arc<CancelToken>>>>);

impl RequestExecutor {
    /// Assigns `token` to the next request that is spawned. The transport spawns a request before it begins another.
    fn next(&self, token: Arc<CancelToken>) {
        *self.0.lock() = Some(token);
    }

    /// Ready when a request that was not spawned is cancelled. HTTP/1.1 spawns no requests: the connection runs them one at a
    /// time, and closes when one is cancelled. Must be polled after the connection.
    fn poll_cancelled(&self, context: &Context<'_>) -> Poll<()> {
        match &*self.0.lock() {
            Some(token) => token.poll(context).map(|_| ()),
            None => Poll::Pending,
        }
    }

    /// Serves until the connection ends; returns `None` if its request is cancelled first.
    async fn serve<F: Future>(&self, mut serving: Pin<&mut F>) -> Option<F::Output> {
        std::future::poll_fn(|context| match serving.as_mut().poll(context) {
            Poll::Ready(served) => Poll::Ready(Some(served)),
            Poll::Pending => self.poll_cancelled(context).map(|()| None),
        })
        .await
    }
}

/// How a socket serves requests that are not gRPC requests, over HTTP/1.1 and HTTP/2.
#[derive(Clone)]
pub struct HttpApi {
    /// The handlers.
    pub routes: Routes,
    /// Formats a rejection.
    pub problem: fn(&Status) -> Response<Body>,
    /// Whether a request's body is consumed as it arrives, whatever its length.
    pub is_streaming: fn(&Parts) -> bool,
}

/// Creates the gate of each connection.
pub type GateFactory = Arc<dyn Fn(Caller) -> Arc<dyn Gate> + Send + Sync>;

/// How a socket's connections are served.
pub struct ServeOptions {
    /// The budgets for what calls hold.
    pub budgets: Budgets,
    /// User ids that may call; empty: all users.
    pub allowed: Vec<u32>,
    /// What the socket serves besides gRPC; `None`: nothing.
    pub http_api: Option<HttpApi>,
    /// How the requests are counted.
    pub observer: RequestObserver,
    /// Authenticates remote clients; `None` on a Unix socket.
    pub gates: Option<GateFactory>,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for RequestExecutor {
    fn execute(&self, call: F) {
        let token = self.0.lock().take();
        let cancelled = std::future::poll_fn(move |context| match &token {
            Some(token) => token.poll(context),
            None => Poll::Pending,
        });
        // An async block has room for a future twice: where it captures it, and where it awaits it. With thousands of open
        // requests that costs megabytes.
        spawn(call.into_stream().take_until(cancelled).collect::<()>());
    }
}

/// Passes the requests of one connection to the services.
#[derive(Clone)]
struct ConnectionService {
    routes: Routes,
    http_api: Option<HttpApi>,
    budgets: Budgets,
    requests: RequestExecutor,
    caller: Caller,
    gate: Option<Arc<dyn Gate>>,
    /// Number of requests that arrived while the gate had not admitted the connection.
    unauthenticated: Arc<AtomicUsize>,
    account: Account,
    detector: Arc<StallDetector>,
    activity: Arc<Activity>,
    /// User ids that may call; empty: all.
    allowed: Arc<[u32]>,
    observer: RequestObserver,
    /// Whether the connection is admitted.
    admitted: Arc<AtomicBool>,
    /// Signals that the connection was not admitted and must end.
    rejected: Arc<Notify>,
}

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<ResponseBody<Body>>, Infallible>> + Send>>;

/// What accompanies a request until its response is sent.
struct Exchange {
    token: Arc<CancelToken>,
    open: OpenRequest,
    observation: RequestObservation,
    /// Its handlers, if it is not a gRPC call.
    http_api: Option<HttpApi>,
}

impl ConnectionService {
    /// Admits the connection at its first call, so that a rejection can be reported as the request's response.
    fn admit(&self) -> Result<(), SocketRejection> {
        if self.admitted.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.caller.uid() {
            _ if self.allowed.is_empty() => {}
            Some(uid) if self.allowed.contains(&uid) => {}
            uid => {
                self.caller.actor().record(
                    Event::Denial,
                    "socket",
                    "PERMISSION_DENIED",
                    "the user is not allowed",
                );
                return Err(uid.map_or(SocketRejection::UnknownUser, SocketRejection::User));
            }
        }
        self.caller.admit()?;
        self.admitted.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Responds to a request with a rejection. The connection stays open until the response is sent.
    fn reject(
        &self,
        status: Status,
        Exchange { token, open, mut observation, http_api }: Exchange,
    ) -> ResponseFuture {
        let response = match &http_api {
            Some(http_api) => (http_api.problem)(&status),
            None => status.into_http(),
        };
        observation.on_response(response.headers(), response.extensions());
        let (budgets, account) = (&self.budgets, self.account);
        // A client can leave the body of an HTTP error unread, so that of a remote one counts against the budget or is omitted.
        let is_counted = http_api.is_some() && self.gate.is_some() && self.caller.is_admitted();
        let permit = is_counted.then(|| budgets.requests.acquire(account, 1, &token).ok());
        let response = if let Some(None) = permit { response.map(|_| Body::empty()) } else { response };
        Box::pin(ready(Ok(response.map(|body| {
            let detector = self.detector.clone();
            let body =
                ResponseBody::new(body, budgets, account, token, detector, permit.flatten(), Some(open));
            body.http(http_api.is_some()).with_observation(observation)
        }))))
    }

    /// Counts a request against the budgets, and passes it to its handler.
    fn dispatch(&self, mut parts: Parts, body: hyper::body::Incoming, exchange: Exchange) -> ResponseFuture {
        let to_status = self.budgets.to_status;
        if let Err(why) = self.admit() {
            self.budgets.socket_metrics.connections_rejected.inc();
            self.rejected.notify_one();
            return self.reject(to_status(why), exchange);
        }
        let Ok(permit) = self.budgets.requests.acquire(self.account, 1, &exchange.token) else {
            return self.reject(to_status(SocketRejection::Requests), exchange);
        };
        parts.extensions.insert(self.caller.clone());
        if parts.uri.path().ends_with("/ReadStream") {
            let (outgoing, token) = (self.budgets.outgoing.clone(), exchange.token.clone());
            parts.extensions.insert(ResponseBudget { outgoing, account: self.account, token });
        }
        let counted = match &exchange.http_api {
            Some(http_api) if (http_api.is_streaming)(&parts) => {
                Ok(RequestBody::streaming(body, &self.budgets, self.account))
            }
            Some(_) => RequestBody::http(body, &self.budgets, self.account),
            None => RequestBody::new(body, &self.budgets, self.account, parts.uri.path()),
        };
        let work = self.activity.begin_work();
        let body = match counted {
            Ok(body) => body.with_work(work.clone()).with_version(parts.version),
            Err(why) => return self.reject(to_status(why), exchange),
        };
        let Exchange { token, open, mut observation, http_api } = exchange;
        let is_http = http_api.is_some();
        let mut routes = http_api.map_or_else(|| self.routes.clone(), |http_api| http_api.routes);
        let responding = routes.call(Request::from_parts(parts, body));
        let (budgets, account, detector) = (self.budgets.clone(), self.account, self.detector.clone());
        // Not an async block, which would double the memory of `responding`.
        Box::pin(responding.map(move |result| {
            let mut response = result?;
            observation.on_response(response.headers(), response.extensions());
            let memory = response.extensions_mut().remove::<ResponseMemory>();
            let page_permit = response.extensions_mut().remove::<PagePermitExtension>();
            let response = response.map(|body| {
                let body =
                    ResponseBody::new(body, &budgets, account, token, detector, Some(permit), Some(open));
                body.http(is_http).with_memory(memory).with_observation(observation).with_work(work)
            });
            // The response is counted from here on.
            drop(page_permit);
            Ok(response)
        }))
    }
}

/// Whether a request is a gRPC call, and not plain HTTP.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).map_or(&b""[..], |kind| kind.as_bytes());
    request.version() == Version::HTTP_2 && kind.starts_with(b"application/grpc")
}

impl hyper::service::Service<Request<hyper::body::Incoming>> for ConnectionService {
    type Response = Response<ResponseBody<Body>>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn call(&self, request: Request<hyper::body::Incoming>) -> ResponseFuture {
        let token = CancelToken::for_connection(&self.detector);
        self.requests.next(token.clone());
        let open = self.activity.open();
        let http_api = if is_grpc(&request) { None } else { self.http_api.clone() };
        let (mut parts, body) = request.into_parts();
        let observation = self.observer.begin(&mut parts, http_api.is_some());
        let exchange = Exchange { token, open, observation, http_api };
        let Some(gate) = self.gate.clone() else { return self.dispatch(parts, body, exchange) };
        if !self.admitted.load(Ordering::Relaxed)
            && !self.caller.is_admitted()
            && self.unauthenticated.fetch_add(1, Ordering::Relaxed) >= MAX_UNAUTHENTICATED_REQUESTS
        {
            exchange.token.cancel(CancelReason::Evicted);
            self.rejected.notify_one();
            return Box::pin(std::future::pending());
        }
        let mut this = self.clone();
        let mut responding: ResponseFuture = Box::pin(async move {
            let authorized = gate.authorize(&mut parts, exchange.http_api.is_some()).await;
            this.account.grant = parts.extensions.remove::<Source>();
            let Err(failure) = authorized else {
                return this.dispatch(parts, body, exchange).await;
            };
            discard_body(parts.version, body).await;
            if !this.caller.is_admitted() {
                this.rejected.notify_one();
            }
            this.reject(failure.into(), exchange).await
        });
        if self.admitted.load(Ordering::Relaxed) {
            return responding;
        }
        // Verifying a token rarely waits, so the first request admits the connection before the transport reads the next one.
        match (&mut responding).now_or_never() {
            Some(response) => Box::pin(ready(response)),
            None => responding,
        }
    }
}

/// Reads the body of a rejected HTTP/1 request: a client that is still sending would see a broken connection, and not the response.
pub async fn discard_body(version: Version, body: hyper::body::Incoming) {
    let mut body = Limited::new(body, MAX_DISCARDED_BYTES);
    let discard = async { while version != Version::HTTP_2 && matches!(body.frame().await, Some(Ok(_))) {} };
    // The response is sent in any case.
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
}

fn connection_builder(
    requests: RequestExecutor,
    serves_http: bool,
    is_remote: bool,
    max_streams: u32,
) -> auto::Builder<RequestExecutor> {
    let window = WINDOW_BYTES_PER_STREAM * max_streams;
    let (stream_window, connection_window) = match is_remote {
        true => (REMOTE_STREAM_WINDOW_BYTES, window.max(REMOTE_CONNECTION_WINDOW_BYTES)),
        false => (STREAM_WINDOW_BYTES, window),
    };
    let mut builder = auto::Builder::new(requests);
    if !serves_http {
        builder = builder.http2_only();
    }
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(MAX_HEAD_LINES)
        .max_buf_size(MAX_HEAD_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .max_concurrent_streams(max_streams)
        // The default, 20, ends the connection of a client that cancels many requests at once on a busy machine.
        .max_pending_accept_reset_streams(max_streams as usize)
        // By default a connection ends with the 1,024th call that the member resets on it, for example because
        // the client still sends after its response. The budgets of all requests bound what such requests can use.
        .max_local_error_reset_streams(None)
        .max_header_list_size(if is_remote { MAX_REMOTE_HEADER_BYTES } else { MAX_HEADER_BYTES })
        .max_send_buf_size(PIECE_BYTES)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

/// What all connections of a socket share.
#[derive(Clone)]
struct Socket {
    routes: Routes,
    http_api: Option<HttpApi>,
    budgets: Budgets,
    allowed: Arc<[u32]>,
    observer: RequestObserver,
    gates: Option<GateFactory>,
    end: watch::Receiver<bool>,
}

impl Socket {
    /// Serves one connection until it ends. When the member stops, an idle connection is closed.
    async fn serve<S>(self, mut connection: Connection<S>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Socket { routes, http_api, budgets, allowed, observer, gates, mut end } = self;
        let gate = gates.map(|gates| gates(connection.connect_info()));
        if let Some(gate) = &gate {
            tokio::select! {
                accepted = connection.accept_tunnel(gate.as_ref()) => if accepted.is_err() { return },
                _ = end.wait_for(|end| *end) => return,
            }
        }
        let (requests, socket_metrics) = (RequestExecutor::default(), budgets.socket_metrics.clone());
        let (admitted, rejected) = (Arc::<AtomicBool>::default(), Arc::<Notify>::default());
        let (activity, detector) = (connection.activity(), Arc::<StallDetector>::default());
        let connection_id = budgets.connection();
        let builder =
            connection_builder(requests.clone(), http_api.is_some(), gate.is_some(), budgets.max_streams);
        let service = ConnectionService {
            routes,
            http_api,
            budgets,
            allowed,
            requests: requests.clone(),
            caller: connection.connect_info(),
            gate: gate.clone(),
            unauthenticated: Arc::default(),
            account: Account { grant: None, connection: connection_id },
            detector: detector.clone(),
            activity: activity.clone(),
            observer,
            admitted: admitted.clone(),
            rejected: rejected.clone(),
        };
        let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
        let serve = std::future::poll_fn({
            let mut migration = migration_signals(gate);
            let (requests, mut serving) = (&requests, serving.as_mut());
            move |context| {
                while let Poll::Ready(event) = migration.poll_next_unpin(context) {
                    let Some(()) = event else { return Poll::Ready(None) };
                    serving.as_mut().graceful_shutdown();
                }
                pin!(requests.serve(serving.as_mut())).poll(context)
            }
        });
        tokio::select! {
            served = serve => {
                if let Some(Err(error)) = served {
                    tracing::debug!(%error, "a connection failed");
                }
                return;
            }
            // A connection that has not identified itself loses nothing when it is closed.
            _ = end.wait_for(|end| *end) => if !admitted.load(Ordering::Relaxed) { return },
            () = rejected.notified() => {}
            () = activity.wait_until_displaced() => drop(socket_metrics.connections_evicted.inc()),
            () = detector.wait_for_stall() => {
                socket_metrics.connections_stalled.inc();
                return;
            }
        }
        serving.as_mut().graceful_shutdown();
        tokio::select! {
            // On a busy machine the timeout may expire before the last response is sent, so poll the connection first.
            biased;
            // The outcome no longer matters.
            _ = requests.serve(serving.as_mut()) => {}
            () = detector.wait_for_stall() => {}
            () = drained_or_timed_out(&activity, &detector) => {}
        }
    }
}

/// Yields once when the client should move to a new connection (GOAWAY), and ends when the old one must close.
fn migration_signals(gate: Option<Arc<dyn Gate>>) -> BoxStream<'static, ()> {
    let Some(gate) = gate else { return stream::pending().boxed() };
    let timeout = stream::pending().take_until(async { tokio::time::sleep(MIGRATION_TIMEOUT).await });
    stream::once(async move { gate.drain().await }).chain(timeout).boxed()
}

/// Resolves once a closing connection is idle, or has waited too long for its own client.
async fn drained_or_timed_out(activity: &Activity, detector: &StallDetector) {
    let (mut pieces, mut last) = (detector.piece_count(), Instant::now() + DRAIN_TIMEOUT);
    loop {
        tokio::time::sleep(CLOSE_GRACE).await;
        let before = std::mem::replace(&mut pieces, detector.piece_count());
        if activity.is_idle() {
            return;
        }
        if !activity.is_waiting_for_callers() {
            last = Instant::now() + DRAIN_TIMEOUT;
        } else if pieces == before || Instant::now() >= last {
            return;
        }
    }
}

/// Serves a socket until `end` resolves, and then until the open requests have ended.
pub async fn serve<L: Accept>(
    routes: Routes,
    mut incoming: Incoming<L>,
    ServeOptions { budgets, allowed, http_api, observer, gates }: ServeOptions,
    end: impl Future<Output = ()> + Send,
) {
    let (ending, ended) = watch::channel(false);
    let (routes, allowed) = (routes.prepare(), allowed.into());
    let socket = Socket { routes, http_api, budgets, allowed, observer, gates, end: ended };
    let mut connections = JoinSet::new();
    let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
    let mut end = pin!(end);
    loop {
        tokio::select! {
            () = &mut end => break,
            connection = incoming.next() => drop(connections.spawn(socket.clone().serve(connection))),
            Some(_) = connections.join_next() => {}
            _ = expiry.tick() => socket.budgets.expire(),
        }
    }
    drop(incoming);
    ending.send_replace(true);
    while !connections.is_empty() {
        tokio::select! {
            _ = connections.join_next() => {}
            _ = expiry.tick() => socket.budgets.expire(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// The windows of a request and of the connection, as the first frames announce them (RFC 9113, sections 6.5 and 6.9).
    async fn announced_windows(is_remote: bool) -> (u32, u32) {
        let (mut client, server) = tokio::io::duplex(4 << 10);
        let service =
            hyper::service::service_fn(|_| ready(Ok::<_, Infallible>(Response::new(Body::empty()))));
        let builder = connection_builder(RequestExecutor::default(), false, is_remote, 1_280);
        let read = async {
            client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
            let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
            let mut stream_window = 0;
            loop {
                let mut head = [0; 9];
                client.read_exact(&mut head).await.unwrap();
                let mut payload = vec![0; number(&head[..3]) as usize];
                client.read_exact(&mut payload).await.unwrap();
                if head[3] == 8 {
                    return (stream_window, 65_535 + number(&payload));
                }
                if let Some(setting) = payload.chunks(6).find(|setting| setting.starts_with(&[0, 4])) {
                    stream_window = number(&setting[2..]);
                }
            }
        };
        tokio::select! {
            windows = read => windows,
            ended = builder.serve_connection(TokioIo::new(server), service) => panic!("{ended:?}"),
        }
    }

    /// Regression: with the window of the socket, a remote append of 1 MB took 17 round trips.
    #[tokio::test]
    async fn only_the_client_port_has_windows_for_distant_clients() {
        let (stream, connection) = announced_windows(true).await;
        assert!(stream >= 750_000 && connection > stream && connection <= 1 << 20, "{stream}, {connection}");
        assert_eq!(announced_windows(false).await, (64 << 10, 640 << 10));
    }
}
