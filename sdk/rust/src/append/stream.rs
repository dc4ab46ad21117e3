//! The task that owns the append stream. It follows the decisions of [`Ordered`], and passes other requests
//! through.

use super::group::{self, Outgoing};
use super::session::{Next, Ordered};
use super::{Attempt, Command, IN_FLIGHT, Sessionless, append_backoff, retry_delay, transport_error};
use crate::error::{RequestError, status_to_error};
use crate::read::log;
use crate::retry::{Backoff, next_timeout};
use crate::transport::Transport;
use futures::future::{BoxFuture, FutureExt, OptionFuture};
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use synod_proto::v1::{
    AppendStreamRequest, AppendStreamResponse, CloseSessionRequest, OpenSessionRequest, Outcome as Known,
    Reason,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status, Streaming};

/// How long a member may take to open a session, at first. A member without a leader says so when this has passed, which is
/// before the deadline of most appends that wait for the session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to close a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A session that has been idle for so long is replaced (docs: design/appends.md, "Idle sessions").
const MAX_SESSION_IDLE: Duration = Duration::from_mins(10);
/// Maximum number of queued commands that are handled together.
const MAX_COMMAND_BATCH: usize = 128;

/// Who waits for the response to a request.
enum Waiting {
    Sessionless(oneshot::Sender<Attempt>),
    Ordered(u64),
}

/// An open append stream.
struct Connection {
    requests: mpsc::UnboundedSender<AppendStreamRequest>,
    responses: Streaming<AppendStreamResponse>,
}

struct StreamWorker {
    channel: Transport,
    ordered: Ordered,
    sessionless: VecDeque<Sessionless>,
    connection: Option<Connection>,
    /// Set while a connection is being opened.
    connecting: Option<BoxFuture<'static, Result<Connection, RequestError>>>,
    opening: Option<BoxFuture<'static, Result<u64, RequestError>>>,
    /// The session was last used no earlier than this.
    session_used_at: Instant,
    /// Doubles whenever opening a session times out. It starts at half of the least timeout, so the first retry is as short as the
    /// first attempt: after a leader is lost, that retry reports the cause.
    open_timeout: Duration,
    /// The appends of each message in flight.
    waiting: HashMap<u64, Vec<Waiting>>,
    /// The number of those appends.
    in_flight: usize,
    /// Until then, appends wait for a response, so that they share a message.
    lingers_until: Option<Instant>,
    next_id: u64,
    closing: Vec<oneshot::Sender<()>>,
    /// Until then, no request of the session is sent.
    paused: Option<Instant>,
    backoff: Backoff,
}

/// Runs until the client is closed, or all its clones are dropped.
pub(super) async fn run(channel: Transport, mut commands: mpsc::UnboundedReceiver<Command>) {
    let mut closed = std::pin::pin!(channel.binding.closed.clone().cancelled_owned());
    let mut pump = StreamWorker::new(channel);
    loop {
        pump.advance();
        let response = OptionFuture::from(pump.connection.as_mut().map(|c| c.responses.message()));
        let wake =
            [pump.paused, pump.lingers_until, pump.ordered.next_deadline()].into_iter().flatten().min();
        tokio::select! {
            command = commands.recv() => match command {
                Some(command) => {
                    pump.handle_command(command);
                    for _ in 0..MAX_COMMAND_BATCH {
                        let Ok(command) = commands.try_recv() else { break };
                        pump.handle_command(command);
                    }
                }
                None => break,
            },
            () = &mut closed => break,
            Some(response) = response => pump.take_all(response),
            Some(connected) = OptionFuture::from(pump.connecting.as_mut()) => pump.on_connected(connected),
            Some(opened) = OptionFuture::from(pump.opening.as_mut()) => pump.opened(opened),
            () = sleep_until_deadline(wake) => {
                let now = Instant::now();
                pump.paused = pump.paused.filter(|at| *at > now);
                if pump.ordered.next_deadline().is_some_and(|at| at <= now) {
                    pump.ordered.expire(now);
                }
            }
        }
    }
    pump.ordered.abandon(&RequestError::closed());
    close_session(pump.channel, pump.ordered.session()).await;
}

async fn sleep_until_deadline(moment: Option<Instant>) {
    match moment {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Closes a session. Failure does not matter, since an open session expires.
async fn close_session(channel: Transport, session: Option<u64>) {
    let Some(session) = session else { return };
    let mut request = Request::new(CloseSessionRequest { session });
    request.set_timeout(CLOSE_TIMEOUT);
    drop(log(channel).close_session(request).await);
}

async fn open_session(channel: Transport, timeout: Duration) -> Result<u64, RequestError> {
    let mut request = Request::new(OpenSessionRequest {});
    request.set_timeout(timeout);
    let opened = log(channel).open_session(request).await.map_err(|status| {
        let error = status_to_error(status);
        // Nothing was appended. After a connection failure or a timeout, the next attempt may succeed.
        let again = matches!(error.reason, Reason::Transport | Reason::Deadline);
        let outcome = if again { Known::Unknown } else { Known::NotAppended };
        error.of_append(outcome)
    });
    Ok(opened?.into_inner().session)
}

async fn connect(channel: Transport) -> Result<Connection, RequestError> {
    // Bounded by `IN_FLIGHT` and by the callers' permits for bytes.
    let (requests, stream) = mpsc::unbounded_channel();
    let responses = log(channel).append_stream(UnboundedReceiverStream::new(stream)).await;
    let responses = responses.map_err(status_to_error)?;
    Ok(Connection { requests, responses: responses.into_inner() })
}

impl StreamWorker {
    fn new(channel: Transport) -> StreamWorker {
        StreamWorker {
            channel,
            ordered: Ordered::new(),
            sessionless: VecDeque::new(),
            connection: None,
            connecting: None,
            opening: None,
            session_used_at: Instant::now(),
            open_timeout: OPEN_TIMEOUT / 2,
            waiting: HashMap::new(),
            in_flight: 0,
            lingers_until: None,
            next_id: 1,
            closing: Vec::new(),
            paused: None,
            backoff: append_backoff(),
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Ordered(job) => {
                if !self.ordered.has_work() {
                    self.replace_idle_session(Instant::now());
                }
                self.ordered.push(job);
            }
            Command::Sessionless(sessionless) => self.sessionless.push_back(sessionless),
            Command::Close(done) => self.closing.push(done),
        }
    }

    /// Gives up a session that the log may have forgotten, before the first append after a pause.
    fn replace_idle_session(&mut self, now: Instant) {
        if now - std::mem::replace(&mut self.session_used_at, now) > MAX_SESSION_IDLE {
            self.ordered.forget_session();
        }
    }

    /// Starts and sends everything that is possible now.
    fn advance(&mut self) {
        let now = Instant::now();
        let is_paused = self.paused.is_some();
        if self.ordered.needs_session() && self.opening.is_none() && !is_paused {
            self.opening =
                Some(open_session(self.channel.clone(), self.open_timeout.max(OPEN_TIMEOUT)).boxed());
        }
        let wants_stream = !self.sessionless.is_empty() || (self.ordered.has_work() && !is_paused);
        if wants_stream && self.connection.is_none() && self.connecting.is_none() {
            self.connecting = Some(connect(self.channel.clone()).boxed());
        }
        let is_busy = self.waiting.len() >= group::EAGER_GROUPS;
        self.lingers_until = self.lingers_until.filter(|until| is_busy && *until > now);
        if self.connection.is_some() && self.lingers_until.is_none() {
            self.send_ready(now);
        }
        if !self.closing.is_empty() && self.ordered.is_idle() && self.waiting.is_empty() {
            let (channel, session) = (self.channel.clone(), self.ordered.session());
            let closing = std::mem::take(&mut self.closing);
            self.ordered = Ordered::new();
            tokio::spawn(async move {
                close_session(channel, session).await;
                // A receiver that no longer waits does not need the response.
                for done in closing {
                    let _ = done.send(());
                }
            });
        }
    }

    /// Sends all appends that are ready, in as few messages as possible.
    fn send_ready(&mut self, now: Instant) {
        let (mut appends, mut callers) = (Vec::new(), Vec::new());
        while self.in_flight + appends.len() < IN_FLIGHT
            && let Some(Sessionless { append, response }) = self.sessionless.pop_front()
        {
            appends.push(append);
            callers.push(Waiting::Sessionless(response));
        }
        while self.paused.is_none()
            && let Some((sequence, append)) = self.ordered.take(now)
        {
            appends.push(append);
            callers.push(Waiting::Ordered(sequence));
        }
        let (mut appends, mut callers) = (appends.into_iter(), callers.into_iter());
        while !appends.as_slice().is_empty() {
            let length = group::length(appends.as_slice(), now);
            self.send(appends.by_ref().take(length).collect(), callers.by_ref().take(length).collect(), now);
        }
    }

    fn send(&mut self, appends: Vec<Outgoing>, callers: Vec<Waiting>, now: Instant) {
        let id = self.next_id;
        self.next_id += 1;
        let request = group::encode(id, appends, now);
        let is_sent = self.connection.as_ref().is_some_and(|c| c.requests.send(request).is_ok());
        if !is_sent {
            return self.retry_unsent(callers, "the connection broke");
        }
        self.in_flight += callers.len();
        self.waiting.insert(id, callers);
        self.lingers_until = (self.waiting.len() >= group::EAGER_GROUPS).then(|| now + group::LINGER);
    }

    fn retry_unsent(&mut self, callers: Vec<Waiting>, cause: &str) {
        for caller in callers {
            self.respond(caller, Attempt::NotSent(transport_error(cause)));
        }
    }

    fn respond(&mut self, caller: Waiting, attempt: Attempt) {
        match caller {
            // A caller that gave up no longer listens.
            Waiting::Sessionless(response) => drop(response.send(attempt)),
            Waiting::Ordered(sequence) => {
                if matches!(attempt, Attempt::Appended(_)) {
                    self.backoff.reset();
                }
                if let Next::Pause(hint) = self.ordered.on_response(sequence, attempt, Instant::now()) {
                    self.pause_session(hint);
                }
            }
        }
    }

    /// Pauses the requests of the session.
    fn pause_session(&mut self, hint: Option<Duration>) {
        let error = RequestError { retry_after: hint, ..transport_error("") };
        self.paused = Some(Instant::now() + retry_delay(&error, &mut self.backoff));
    }

    /// Handles `first` and all responses that have arrived after it.
    fn take_all(&mut self, first: Result<Option<AppendStreamResponse>, Status>) {
        self.take(first);
        while let Some(next) = self.connection.as_mut().and_then(|c| c.responses.message().now_or_never()) {
            self.take(next);
        }
    }

    fn take(&mut self, response: Result<Option<AppendStreamResponse>, Status>) {
        let response = match response {
            Ok(Some(response)) => response,
            Ok(None) => return self.on_disconnect(&transport_error("the member closed the stream")),
            Err(status) => return self.on_disconnect(&status_to_error(status)),
        };
        let Some(callers) = self.waiting.remove(&response.request_id) else { return };
        self.in_flight -= callers.len();
        let attempts = group::decode(response, callers.len());
        for (caller, attempt) in callers.into_iter().zip(attempts) {
            self.respond(caller, attempt);
        }
    }

    fn on_disconnect(&mut self, error: &RequestError) {
        self.connection = None;
        self.in_flight = 0;
        for waiting in self.waiting.drain().flat_map(|(_, callers)| callers) {
            if let Waiting::Sessionless(response) = waiting {
                // A caller that gave up no longer listens.
                drop(response.send(Attempt::Lost(error.clone())));
            }
        }
        self.ordered.on_disconnect(error);
        if error.ends_client() || error.is_denial() {
            self.ordered.abandon(error);
        }
        if error.is_denial() {
            // The session may have a gap now, or belong to another grant. It expires by itself.
            self.ordered = Ordered::new();
        }
        self.pause_session(None);
    }

    fn on_connected(&mut self, connected: Result<Connection, RequestError>) {
        self.connecting = None;
        match connected {
            Ok(connection) => self.connection = Some(connection),
            Err(error) => {
                for sessionless in self.sessionless.drain(..) {
                    // A caller that gave up no longer listens.
                    drop(sessionless.response.send(Attempt::NotSent(error.clone())));
                }
                self.on_disconnect(&error);
            }
        }
    }

    fn opened(&mut self, opened: Result<u64, RequestError>) {
        self.opening = None;
        match opened {
            Ok(session) => self.ordered.opened(session),
            Err(error) => {
                self.open_timeout = next_timeout(self.open_timeout, error.reason);
                let hint = error.retry_after;
                if self.ordered.on_open_failed(error) {
                    self.pause_session(hint);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::append::Job;
    use bytes::Bytes;
    use tonic::codec::Codec;
    use tonic::transport::Endpoint;
    use tonic_prost::ProstCodec;

    #[tokio::test]
    async fn only_an_idle_session_is_replaced() {
        let channel = Endpoint::from_static("http://[::1]:1").connect_lazy();
        let mut pump = StreamWorker::new(Transport { channel, binding: Default::default() });
        pump.ordered.opened(7);
        let mut now = Instant::now();
        for (minutes, session) in [(9, Some(7)), (9, Some(7)), (11, None)] {
            now += Duration::from_mins(minutes);
            pump.replace_idle_session(now);
            assert_eq!(pump.ordered.session(), session);
        }
    }

    /// A member that is killed closes its side of the stream, and this side may try to send before it has
    /// noticed. (Found by `make torture`: the task looped forever and blocked everything else on its thread.)
    #[tokio::test]
    async fn unsent_append_waits_for_the_next_stream() {
        let (requests, closed) = mpsc::unbounded_channel();
        drop(closed);
        let mut codec = ProstCodec::<AppendStreamRequest, AppendStreamResponse>::default();
        let responses = Streaming::new_empty(codec.decoder(), tonic::body::Body::empty());
        let channel = Endpoint::from_static("http://[::1]:1").connect_lazy();
        let mut pump = StreamWorker::new(Transport { channel, binding: Default::default() });
        pump.connection = Some(Connection { requests, responses });
        pump.ordered.opened(7);
        let (response, _reply) = oneshot::channel();
        let deadline = Instant::now() + Duration::from_millis(300);
        let content = vec![Bytes::from("x")].into();
        pump.ordered.push(Job { content, deadline, response, permit: None });
        pump.advance();
        assert!(pump.paused.is_some());
        assert_eq!(pump.next_id, 2, "it was tried once");
    }
}
