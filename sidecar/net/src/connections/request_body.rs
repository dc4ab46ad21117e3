//! The bodies of requests, which count against a budget while they are in memory
//! (docs: reference/reliability.md, "Bounds").

use super::admission::WorkGuard;
use super::fair_share::{Account, BudgetExhausted, CancelReason, CancelToken, FairBudget, SharePermit};
use super::field_counter;
use super::field_counter::{FieldCounter, Shape};
use bytes::Bytes;
use http_body::{Body, Frame};
use prometheus_client::metrics::counter::Counter;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tonic::Status;
use tonic::codegen::http::Version;

/// Largest number of open requests of all connections together, with up to [`BASE_SUBSCRIPTIONS`].
pub const MAX_OPEN_REQUESTS: usize = 8_192;
/// The same for one connection. gRPC libraries queue further requests without an error, so this exceeds the limit of
/// subscriptions: a client reaches that limit and its error first, and has streams left for other requests.
const MAX_STREAMS: u32 = 1_280;
/// Each subscription that a member allows beyond this number raises both limits by one.
const BASE_SUBSCRIPTIONS: u32 = 1_024;
/// Largest total size of incomplete messages of all connections together, in bytes.
pub const MAX_INCOMING_BYTES: usize = 48 << 20;
/// Largest total size of responses that callers have not read yet, of all connections together, in bytes.
pub const MAX_OUTGOING_BYTES: usize = 20 << 20;
/// Time in which a message must be complete. It is constant, because it bounds how long a slow client holds shared memory.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a caller must read a response; constant for the same reason.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Length of the prefix of a gRPC message in bytes: the compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// Largest size for which a message is counted, in bytes: the service that reads it rejects a longer one.
const MAX_COUNTED_BYTES: usize = 8 << 20;
/// Largest body of a request that is not a gRPC request, in bytes.
pub const MAX_HTTP_BODY_BYTES: usize = 4 << 20;
/// Unit in which a body of unknown length is counted, in bytes.
const PIECE_BYTES: usize = 64 << 10;
/// Largest total size of responses that were ended in favour of others and stay in memory until their
/// connection ends, in bytes.
const MAX_LINGERING_BYTES: usize = 8 << 20;

/// Reasons why a connection or a request is rejected before a service sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SocketRejection {
    /// There is no free slot for the connection.
    #[error(transparent)]
    Connection(#[from] super::ConnectionLimit),
    /// This user may not use the socket.
    #[error("user {0} may not use this socket: add it to the allowed ones")]
    User(u32),
    /// The system does not report the caller's user.
    #[error("the caller's user is not known, and only some may use this socket")]
    UnknownUser,
    /// The limit of open requests is reached, and this connection has the most.
    #[error(
        "too many requests are in flight at this member, most of them of this connection or grant: cancel some, or retry"
    )]
    Requests,
    /// The memory for incomplete messages is used up, and this connection holds the most of it.
    #[error("too many large messages are in flight on this connection: send fewer at a time, or retry")]
    Incoming,
    /// A message was not complete in time.
    #[error("the message was not complete within {} s: send it again", MESSAGE_TIMEOUT.as_secs())]
    Late,
    /// The memory for responses is used up, and this connection holds the most of it.
    #[error("too many responses on this connection are unread: read them, or request less at a time")]
    Outgoing,
    /// A message has more entries or headers than any request may have.
    #[error(
        "the message has more than 4,096 entries, 8,192 headers or tags, or 1,024 terms in a query: split it into several requests, which are not atomic together"
    )]
    Entries,
    /// The body of a request that is not a gRPC request is too large.
    #[error("the body is larger than {} MiB: split it into several requests, which are not atomic together", MAX_HTTP_BODY_BYTES >> 20)]
    Body,
}

/// Converts a rejection to the status that the services would return.
pub type ToStatus = fn(SocketRejection) -> Status;

/// Counts what a member's sockets rejected, and what they ended because it took too long or others needed the resources.
#[derive(Clone, Debug, Default)]
pub struct SocketMetrics {
    /// Connections that found no free slot.
    pub connections_rejected: Counter,
    /// Connections without an open request that were closed in favour of others.
    pub connections_evicted: Counter,
    /// Connections that read nothing from the socket while others needed the memory, or the member stopped.
    pub connections_stalled: Counter,
    /// Requests that were evicted for those of other connections.
    pub requests_evicted: Counter,
    /// Requests that were rejected because the limit was reached.
    pub requests_rejected: Counter,
    /// Messages that were not complete in time, or were evicted for others.
    pub messages_aborted: Counter,
    /// Messages that were rejected for lack of memory.
    pub messages_rejected: Counter,
    /// Responses that were not read in time, or were evicted for others.
    pub responses_aborted: Counter,
    /// Responses that were rejected for lack of memory.
    pub responses_rejected: Counter,
}

/// The budgets for what the requests of a member's sockets hold in memory.
#[derive(Clone, Debug)]
pub struct Budgets {
    pub(super) requests: Arc<FairBudget>,
    pub(super) incoming: Arc<FairBudget>,
    pub(super) outgoing: Arc<FairBudget>,
    /// Largest number of open requests of one connection.
    pub(super) max_streams: u32,
    pub(super) to_status: ToStatus,
    /// In one `Arc`, because every request clones the budgets several times.
    pub(super) socket_metrics: Arc<SocketMetrics>,
    /// Number of connections so far, of all sockets.
    connections: Arc<AtomicU64>,
}

impl Budgets {
    /// Unused budgets.
    pub fn new(to_status: ToStatus, socket_metrics: &SocketMetrics, max_subscriptions: u32) -> Budgets {
        let extra = max_subscriptions.saturating_sub(BASE_SUBSCRIPTIONS);
        Budgets {
            max_streams: MAX_STREAMS + extra,
            requests: FairBudget::new(
                MAX_OPEN_REQUESTS + extra as usize,
                MAX_OPEN_REQUESTS / 4,
                None,
                &socket_metrics.requests_evicted,
                &socket_metrics.requests_rejected,
            ),
            incoming: FairBudget::new(
                MAX_INCOMING_BYTES,
                MAX_INCOMING_BYTES,
                Some(MESSAGE_TIMEOUT),
                &socket_metrics.messages_aborted,
                &socket_metrics.messages_rejected,
            ),
            outgoing: FairBudget::new(
                MAX_OUTGOING_BYTES,
                MAX_LINGERING_BYTES,
                Some(RESPONSE_TIMEOUT),
                &socket_metrics.responses_aborted,
                &socket_metrics.responses_rejected,
            ),
            to_status,
            socket_metrics: Arc::new(socket_metrics.clone()),
            connections: Arc::default(),
        }
    }

    /// A unique number for a connection.
    pub(super) fn connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }

    /// Cancels shares that are held for too long. Must be called at intervals.
    pub(super) fn expire(&self) {
        for budget in [&self.requests, &self.incoming, &self.outgoing] {
            budget.expire();
        }
    }
}

/// The memory of a fully buffered response, held until its caller has read all of it. A
/// service puts it into the extensions of its response.
#[derive(Clone, Debug)]
pub struct ResponseMemory {
    /// Bytes.
    pub bytes: usize,
    /// The read permit, held as long as the memory.
    pub read_permit: Option<Arc<dyn std::any::Any + Send + Sync>>,
}

/// A page permit, held until the response counts against the budget. A service puts it into the extensions of its response.
#[derive(Clone, Debug)]
pub struct PagePermitExtension(pub Arc<SemaphorePermit<'static>>);

/// The body of a request. The bytes of a message count against the budget until the message is complete.
pub(super) struct RequestBody<B> {
    body: B,
    budgets: Budgets,
    account: Account,
    token: Arc<CancelToken>,
    /// The message whose fields are counted.
    shape: &'static Shape,
    message: Message,
    /// Held until the single message of a request is complete, so that the wait for it is bounded.
    first: Option<SharePermit>,
    permit: Option<SharePermit>,
    /// Shares of a body that is not divided into messages.
    pieces: Vec<SharePermit>,
    /// Whether the request waits for this body, or for the member.
    work: Option<WorkGuard>,
    /// Whether the body must signal its end explicitly. Over HTTP/2 a client that gives up half-way may reset its stream
    /// without an error, and the partial body looks complete.
    needs_explicit_end: bool,
    ended: bool,
}

/// Position of the next byte in a message.
enum Message {
    /// The body is not divided into messages; this many of its bytes have arrived.
    Http(usize),
    /// The body is not divided into messages, and its bytes are consumed as they arrive.
    Streaming,
    Prefix([u8; PREFIX_BYTES], usize),
    /// Bytes that are still missing, and the parser of the fields unless the message is compressed.
    Payload(usize, Option<FieldCounter>),
}

impl<B> RequestBody<B> {
    /// The body of a gRPC request at `path`.
    pub(super) fn new(
        body: B,
        budgets: &Budgets,
        account: Account,
        path: &str,
    ) -> Result<RequestBody<B>, SocketRejection> {
        let token = Arc::<CancelToken>::default();
        // The messages of a stream arrive whenever the client has something to send, so the wait for
        // one is not bounded.
        let is_stream =
            ["/AppendStream", "/ReadStream", "/SaveCheckpoint"].iter().any(|rpc| path.ends_with(rpc));
        let first = match is_stream {
            true => None,
            false => Some(
                budgets
                    .incoming
                    .acquire(account, PREFIX_BYTES, &token)
                    .map_err(|BudgetExhausted| SocketRejection::Incoming)?,
            ),
        };
        Ok(RequestBody {
            body,
            budgets: budgets.clone(),
            account,
            token,
            shape: field_counter::request_shape(path),
            message: Message::Prefix([0; PREFIX_BYTES], 0),
            first,
            permit: None,
            pieces: Vec::new(),
            work: None,
            needs_explicit_end: false,
            ended: false,
        })
    }

    /// The body of a request that is not a gRPC request.
    pub(super) fn http(
        body: B,
        budgets: &Budgets,
        account: Account,
    ) -> Result<RequestBody<B>, SocketRejection>
    where
        B: Body,
    {
        let token = Arc::<CancelToken>::default();
        let first = match body.is_end_stream() {
            true => None,
            false => Some(
                budgets
                    .incoming
                    .acquire(account, PREFIX_BYTES, &token)
                    .map_err(|BudgetExhausted| SocketRejection::Incoming)?,
            ),
        };
        Ok(RequestBody {
            body,
            budgets: budgets.clone(),
            account,
            token,
            shape: &field_counter::ANY,
            message: Message::Http(0),
            first,
            permit: None,
            pieces: Vec::new(),
            work: None,
            needs_explicit_end: false,
            ended: false,
        })
    }

    /// The body of a request that is consumed as it arrives, by a service that limits its own wait.
    pub(super) fn streaming(body: B, budgets: &Budgets, account: Account) -> RequestBody<B> {
        RequestBody {
            body,
            budgets: budgets.clone(),
            account,
            token: Arc::default(),
            shape: &field_counter::ANY,
            message: Message::Streaming,
            first: None,
            permit: None,
            pieces: Vec::new(),
            work: None,
            needs_explicit_end: false,
            ended: false,
        }
    }

    /// Reports in `work` that the member works on the request once this body has arrived.
    pub(super) fn with_work(mut self, work: WorkGuard) -> RequestBody<B> {
        self.work = Some(work);
        self
    }

    /// Sets the HTTP version of the request.
    pub(super) fn with_version(mut self, version: Version) -> RequestBody<B> {
        self.needs_explicit_end = version == Version::HTTP_2;
        self
    }

    fn count_http(&mut self, seen: usize) -> Result<(), SocketRejection> {
        // A client that gets its response while it still sends may mistake that for a broken connection: a body
        // that is slightly too large is read to its end and discarded.
        if seen > 2 * MAX_HTTP_BODY_BYTES {
            return Err(SocketRejection::Body);
        }
        while self.pieces.len() * PIECE_BYTES < seen.min(MAX_HTTP_BODY_BYTES) {
            let piece = self.budgets.incoming.acquire(self.account, PIECE_BYTES, &self.token);
            self.pieces.push(piece.map_err(|BudgetExhausted| SocketRejection::Incoming)?);
        }
        self.message = Message::Http(seen);
        Ok(())
    }

    /// Whether a body without messages exceeds its bound.
    fn is_too_large(&self) -> bool {
        matches!(self.message, Message::Http(seen) if seen > MAX_HTTP_BODY_BYTES)
    }

    /// Releases all shares.
    fn release(&mut self) {
        (self.first, self.permit) = (None, None);
        self.pieces.clear();
    }

    /// Counts the bytes that have arrived.
    fn count(&mut self, mut bytes: &[u8]) -> Result<(), SocketRejection> {
        while let Some((byte, rest)) = bytes.split_first() {
            match &mut self.message {
                Message::Http(seen) => {
                    let seen = *seen + bytes.len();
                    return self.count_http(seen);
                }
                Message::Streaming => return Ok(()),
                Message::Prefix(prefix, seen) => {
                    prefix[*seen] = *byte;
                    bytes = rest;
                    *seen += 1;
                    if *seen == PREFIX_BYTES {
                        let [compressed, length @ ..] = *prefix;
                        let length = u32::from_be_bytes(length) as usize;
                        let permit = self.budgets.incoming.acquire(
                            self.account,
                            length.min(MAX_COUNTED_BYTES),
                            &self.token,
                        );
                        self.permit = Some(permit.map_err(|BudgetExhausted| SocketRejection::Incoming)?);
                        let fields = (compressed == 0).then(|| FieldCounter::new(self.shape));
                        self.message = Message::Payload(length, fields);
                    }
                }
                Message::Payload(left, fields) => {
                    let (now, rest) = bytes.split_at(bytes.len().min(*left));
                    if let Some(fields) = fields {
                        fields.take(now).map_err(|_| SocketRejection::Entries)?;
                    }
                    *left -= now.len();
                    bytes = rest;
                }
            }
            if matches!(self.message, Message::Payload(0, _)) {
                self.message = Message::Prefix([0; PREFIX_BYTES], 0);
                (self.first, self.permit) = (None, None);
            }
        }
        Ok(())
    }

    fn reject(&mut self, why: SocketRejection) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.ended = true;
        self.release();
        Poll::Ready(Some(Err((self.budgets.to_status)(why))))
    }
}

impl<B> Body for RequestBody<B>
where
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync + 'static> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if let Poll::Ready(why) = self.token.poll(context) {
            return self.reject(match why {
                CancelReason::Evicted => SocketRejection::Incoming,
                CancelReason::TimedOut => SocketRejection::Late,
            });
        }
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Some(work) = self.work.as_ref().filter(|_| self.first.is_some()) {
            work.set(polled.is_ready());
        }
        let frame = match polled {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Ready(Some(Err(error))) => {
                return Poll::Ready(Some(Err(Status::from_error(Box::new(error)))));
            }
            Poll::Ready(None) if self.is_too_large() => return self.reject(SocketRejection::Body),
            Poll::Ready(None) if self.needs_explicit_end && !self.body.is_end_stream() => {
                self.ended = true;
                self.release();
                return Poll::Ready(Some(Err(Status::cancelled(
                    "the client cancelled before its request was complete",
                ))));
            }
            Poll::Ready(None) => {
                self.ended = true;
                self.release();
                return Poll::Ready(None);
            }
        };
        let counted = frame.data_ref().cloned().map_or(Ok(()), |bytes| self.count(&bytes));
        match counted {
            Ok(()) if self.is_too_large() => Poll::Ready(Some(Ok(Frame::data(Bytes::new())))),
            Ok(()) => Poll::Ready(Some(Ok(frame))),
            Err(why) => self.reject(why),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended || (self.body.is_end_stream() && !self.is_too_large())
    }
}
