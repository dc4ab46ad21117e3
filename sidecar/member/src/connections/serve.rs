//! Serves the connections of a Unix socket, limits what their calls hold, and ends them with the member.

use super::admission::{Activity, Open};
use super::fair_share::Cut;
use super::metrics::{Observed, Seen};
use super::request_body::{Budgets, Counted, InHand, Rejected, Weight};
use super::response_body::Given;
use super::stall_detector::{PIECE, Wire};
use super::{Accept, Caller, Connection, Incoming};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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

/// Receive windows in bytes: of a call, and of a connection. Larger ones would gain nothing over a local
/// socket. The transport holds back small frames until half of the connection's window is used, and counts
/// 256 bytes for each: this is exactly enough for [`STREAMS`] small calls at once.
const WINDOWS: (u32, u32) = (64 << 10, 512 * STREAMS);
/// Largest number of open calls of one connection. gRPC libraries queue further ones without an error, so this exceeds the
/// limit of subscriptions: a client reaches that limit and its error first, and has streams left for other requests.
const STREAMS: u32 = 1_280;
/// Largest size of a call's headers, in bytes.
const HEADERS: u32 = 8 << 10;
/// Largest size of a request's head over HTTP/1.1, in bytes, and largest number of headers: more
/// is answered with 431.
const HEAD: usize = 16 << 10;
const HEAD_LINES: usize = 64;
/// Time for the head of a request over HTTP/1.1, and for an idle connection until the next one.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two checks for what is held too long.
const LOOK: Duration = Duration::from_millis(500);
/// Time that an idle connection gets to close at the end, and time without any progress after which a
/// connection is dropped if only its callers are waited for.
const GOODBYE: Duration = Duration::from_millis(200);
/// Time that a connection gets at the end to read its responses.
const LAST_TAKING: Duration = Duration::from_millis(600);
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(30);

/// Spawns the calls of a connection, so that each can be ended from outside.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Option<Arc<Cut>>>>);

impl Calls {
    /// Assigns `cut` to the next call that is spawned. The transport spawns a call before it begins another.
    fn next(&self, cut: Arc<Cut>) {
        *self.0.lock() = Some(cut);
    }

    /// Ready when the call must end that was not spawned. Over HTTP/1.1 no call is spawned: the
    /// connection itself carries them out, one at a time, and ends with one that is ended. Must be
    /// polled after the connection.
    fn poll_cut(&self, context: &Context<'_>) -> Poll<()> {
        match &*self.0.lock() {
            Some(cut) => cut.poll(context).map(|_| ()),
            None => Poll::Pending,
        }
    }

    /// Serves until the connection ends; returns `None` if its call must end first.
    async fn serve<F: Future>(&self, mut serving: Pin<&mut F>) -> Option<F::Output> {
        std::future::poll_fn(|context| match serving.as_mut().poll(context) {
            Poll::Ready(served) => Poll::Ready(Some(served)),
            Poll::Pending => self.poll_cut(context).map(|()| None),
        })
        .await
    }
}

/// How a socket serves requests that are not gRPC calls, over HTTP/1.1 and HTTP/2.
#[derive(Clone)]
pub struct Plain {
    /// The handlers.
    pub routes: Routes,
    /// Formats a rejection.
    pub problem: fn(&Status) -> Response<Body>,
    /// Whether a request's body is consumed as it arrives, whatever its length.
    pub flows: fn(&Parts) -> bool,
}

/// How a socket's connections are served.
pub struct Terms {
    /// The budgets for what calls hold.
    pub budgets: Budgets,
    /// User ids that may call; empty: all users.
    pub allowed: Vec<u32>,
    /// What the socket serves besides gRPC; `None`: nothing.
    pub plain: Option<Plain>,
    /// How the calls are counted.
    pub observed: Observed,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Calls {
    fn execute(&self, call: F) {
        let cut = self.0.lock().take();
        tokio::spawn(async move {
            let mut call = pin!(call);
            std::future::poll_fn(|context| match &cut {
                Some(cut) if cut.poll(context).is_ready() => Poll::Ready(()),
                _ => call.as_mut().poll(context),
            })
            .await;
        });
    }
}

/// Passes the calls of one connection to the services.
#[derive(Clone)]
struct Entrance {
    routes: Routes,
    plain: Option<Plain>,
    budgets: Budgets,
    calls: Calls,
    caller: Caller,
    connection: u64,
    wire: Arc<Wire>,
    activity: Arc<Activity>,
    /// User ids that may call; empty: all.
    allowed: Arc<[u32]>,
    observed: Observed,
    /// Whether the connection is admitted.
    admitted: Arc<AtomicBool>,
    /// Signals that the connection was not admitted and must end.
    rejected: Arc<Notify>,
}

type Answer = Result<Response<Given<Body>>, Infallible>;

impl Entrance {
    /// Admits the connection at its first call, so that a rejection can be reported as the call's answer.
    fn admit(&self) -> Result<(), Rejected> {
        if self.admitted.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.caller.uid() {
            _ if self.allowed.is_empty() => {}
            Some(uid) if self.allowed.contains(&uid) => {}
            Some(uid) => return Err(Rejected::User(uid)),
            None => return Err(Rejected::UnknownUser),
        }
        self.caller.admit()?;
        self.admitted.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Answers a call with a rejection. The connection stays open until the response is sent.
    fn reject(&self, why: Rejected, (open, mut seen): (Open, Seen), plain: Option<&Plain>) -> Ready<Answer> {
        let status = (self.budgets.explain)(why);
        let answer = match plain {
            Some(plain) => (plain.problem)(&status),
            None => status.into_http(),
        };
        seen.answered(answer.headers(), answer.extensions());
        let (budgets, connection) = (&self.budgets, self.connection);
        ready(Ok(answer.map(|body| {
            let ends = (Arc::default(), self.wire.clone());
            let given = Given::new(body, budgets, connection, ends, None, Some(open));
            given.plain(plain.is_some()).seen(seen)
        })))
    }

    /// The handlers for the request, if it is not a gRPC call.
    fn plain(&self, request: &Request<hyper::body::Incoming>) -> Option<Plain> {
        let kind = request.headers().get(CONTENT_TYPE).map_or(&b""[..], |kind| kind.as_bytes());
        let is_call = request.version() == Version::HTTP_2 && kind.starts_with(b"application/grpc");
        if is_call { None } else { self.plain.clone() }
    }
}

impl hyper::service::Service<Request<hyper::body::Incoming>> for Entrance {
    type Response = Response<Given<Body>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Answer> + Send>>;

    fn call(&self, request: Request<hyper::body::Incoming>) -> Self::Future {
        let cut = Cut::of(&self.wire);
        self.calls.next(cut.clone());
        let open = self.activity.open();
        let plain = self.plain(&request);
        let (mut parts, body) = request.into_parts();
        let seen = self.observed.begin(&mut parts, plain.is_some());
        if let Err(why) = self.admit() {
            self.budgets.tally.connections_rejected.inc();
            self.rejected.notify_one();
            return Box::pin(self.reject(why, (open, seen), plain.as_ref()));
        }
        let Ok(call) = self.budgets.calls.take(self.connection, 1, &cut) else {
            return Box::pin(self.reject(Rejected::Calls, (open, seen), plain.as_ref()));
        };
        parts.extensions.insert(self.caller.clone());
        let counted = match &plain {
            Some(plain) if (plain.flows)(&parts) => {
                Ok(Counted::flowing(body, &self.budgets, self.connection))
            }
            Some(_) => Counted::plain(body, &self.budgets, self.connection),
            None => Counted::new(body, &self.budgets, self.connection, parts.uri.path()),
        };
        let work = self.activity.work();
        let body = match counted {
            Ok(body) => body.working(work.clone()).over(parts.version),
            Err(why) => return Box::pin(self.reject(why, (open, seen), plain.as_ref())),
        };
        let is_plain = plain.is_some();
        let mut routes = plain.map_or_else(|| self.routes.clone(), |plain| plain.routes);
        let answering = routes.call(Request::from_parts(parts, body));
        let (budgets, connection, wire) = (self.budgets.clone(), self.connection, self.wire.clone());
        Box::pin(async move {
            let mut seen = seen;
            let mut answer = answering.await?;
            seen.answered(answer.headers(), answer.extensions());
            let weight = answer.extensions_mut().remove::<Weight>();
            let in_hand = answer.extensions_mut().remove::<InHand>();
            let answer = answer.map(|body| {
                let given = Given::new(body, &budgets, connection, (cut, wire), Some(call), Some(open));
                given.plain(is_plain).weighing(weight).seen(seen).working(work)
            });
            // The response is counted from here on.
            drop(in_hand);
            Ok(answer)
        })
    }
}

fn builder(calls: Calls, takes_plain: bool) -> auto::Builder<Calls> {
    let mut builder = auto::Builder::new(calls);
    if !takes_plain {
        builder = builder.http2_only();
    }
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(HEAD_LINES)
        .max_buf_size(HEAD);
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        .max_concurrent_streams(STREAMS)
        // The default, 20, ends the connection of a client that cancels many calls at once on a busy machine.
        .max_pending_accept_reset_streams(STREAMS as usize)
        // By default a connection ends with the 1,024th call that the member resets on it, for example because
        // the client still sends after its response. The budgets of all calls bound what such calls can use.
        .max_local_error_reset_streams(None)
        .max_header_list_size(HEADERS)
        .max_send_buf_size(PIECE)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

/// What all connections of a socket share.
#[derive(Clone)]
struct Socket {
    routes: Routes,
    plain: Option<Plain>,
    budgets: Budgets,
    allowed: Arc<[u32]>,
    observed: Observed,
    end: watch::Receiver<bool>,
}

impl Socket {
    /// Serves one connection until it ends. When the member stops, an idle connection is closed.
    async fn serve<S>(self, connection: Connection<S>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Socket { routes, plain, budgets, allowed, observed, mut end } = self;
        let (calls, tally) = (Calls::default(), budgets.tally.clone());
        let (admitted, rejected) = (Arc::<AtomicBool>::default(), Arc::<Notify>::default());
        let (activity, wire) = (connection.activity(), Arc::<Wire>::default());
        let connection_id = budgets.connection();
        let builder = builder(calls.clone(), plain.is_some());
        let entrance = Entrance {
            routes,
            plain,
            budgets,
            allowed,
            calls: calls.clone(),
            caller: connection.connect_info(),
            connection: connection_id,
            wire: wire.clone(),
            activity: activity.clone(),
            observed,
            admitted: admitted.clone(),
            rejected: rejected.clone(),
        };
        let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), entrance));
        tokio::select! {
            served = calls.serve(serving.as_mut()) => {
                if let Some(Err(error)) = served {
                    tracing::debug!(%error, "a connection failed");
                }
                return;
            }
            // A connection that has not identified itself loses nothing when it is closed.
            _ = end.wait_for(|end| *end) => if !admitted.load(Ordering::Relaxed) { return },
            () = rejected.notified() => {}
            () = activity.displaced() => drop(tally.connections_displaced.inc()),
            () = wire.stalled() => {
                tally.connections_stalled.inc();
                return;
            }
        }
        serving.as_mut().graceful_shutdown();
        tokio::select! {
            // On a busy machine the time may be over before the last response was sent: that comes first.
            biased;
            // The outcome no longer matters.
            _ = calls.serve(serving.as_mut()) => {}
            () = wire.stalled() => {}
            () = is_left(&activity, &wire) => {}
        }
    }
}

/// Resolves once a connection that must end waits only for its own client, and that for too long.
async fn is_left(activity: &Activity, wire: &Wire) {
    let (mut pieces, mut last) = (wire.pieces(), Instant::now() + LAST_TAKING);
    loop {
        tokio::time::sleep(GOODBYE).await;
        let before = std::mem::replace(&mut pieces, wire.pieces());
        if activity.is_idle() {
            return;
        }
        if !activity.waits_for_callers() {
            last = Instant::now() + LAST_TAKING;
        } else if pieces == before || Instant::now() >= last {
            return;
        }
    }
}

/// Serves a socket until `end` resolves, and then until the open calls have ended.
pub async fn serve<L: Accept>(
    routes: Routes,
    mut incoming: Incoming<L>,
    Terms { budgets, allowed, plain, observed }: Terms,
    end: impl Future<Output = ()> + Send,
) {
    let (ending, ended) = watch::channel(false);
    let (routes, allowed) = (routes.prepare(), allowed.into());
    let socket = Socket { routes, plain, budgets, allowed, observed, end: ended };
    let mut connections = JoinSet::new();
    let mut look = tokio::time::interval(LOOK);
    let mut end = pin!(end);
    loop {
        tokio::select! {
            () = &mut end => break,
            connection = incoming.next() => drop(connections.spawn(socket.clone().serve(connection))),
            Some(_) = connections.join_next() => {}
            _ = look.tick() => socket.budgets.expire(),
        }
    }
    drop(incoming);
    ending.send_replace(true);
    while !connections.is_empty() {
        tokio::select! {
            _ = connections.join_next() => {}
            _ = look.tick() => socket.budgets.expire(),
        }
    }
}
