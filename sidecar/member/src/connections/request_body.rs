//! The bodies of requests, which count against a budget while they are in memory
//! (docs: reliability.md, "Bounds").

use super::admission::Work;
use super::fair_share::{Cut, Fair, Full, Held, Why};
use super::field_counter;
use super::field_counter::{Fields, Shape};
use bytes::Bytes;
use http_body::{Body, Frame};
use prometheus_client::metrics::counter::Counter;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};
use tonic::Status;
use tonic::codegen::http::Version;

/// Largest number of open calls of all connections together.
pub const CALLS: usize = 8_192;
/// Largest total size of incomplete messages of all connections together, in bytes.
pub const INCOMING: usize = 48 << 20;
/// Largest total size of responses that callers have not read yet, of all connections together, in bytes.
pub const OUTGOING: usize = 20 << 20;
/// Time in which a message must be complete.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a caller must read a response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Length of the prefix of a gRPC message in bytes: the compression flag and the length.
const PREFIX: usize = 5;
/// Largest size for which a message is counted, in bytes: the service that reads it rejects a longer one.
const LARGEST: usize = 8 << 20;
/// Largest body of a request that is not a gRPC call, in bytes.
pub const PLAIN_BODY: usize = 4 << 20;
/// Unit in which a body of unknown length is counted, in bytes.
const PIECE: usize = 64 << 10;
/// Largest total size of responses that were ended in favour of others and stay in memory until their
/// connection ends, in bytes.
const OUTGOING_ENDED: usize = 8 << 20;

/// Reasons why a connection or a call is rejected before a service sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// There is no place for the connection.
    #[error(transparent)]
    Connection(#[from] super::Crowded),
    /// This user may not use the socket.
    #[error("user {0} may not use this socket: add it to the allowed ones")]
    User(u32),
    /// The system does not report the caller's user.
    #[error("the caller's user is not known, and only some may use this socket")]
    UnknownUser,
    /// The limit of open calls is reached, and this connection has the most.
    #[error("{CALLS} calls are open at this member, most of them of this connection: end some, or try again")]
    Calls,
    /// The memory for incomplete messages is used up, and this connection holds the most of it.
    #[error(
        "too many large messages come through this connection at once: send fewer at a time, or try again"
    )]
    Incoming,
    /// A message was not complete in time.
    #[error("the message did not come whole within {} s: send it again", MESSAGE_TIMEOUT.as_secs())]
    Late,
    /// The memory for answers is used up, and this connection holds the most of it.
    #[error(
        "too much of what this connection has asked for was not taken: take it, or ask for less at a time"
    )]
    Outgoing,
    /// A message has more entries or headers than any call may have.
    #[error("the message has more than 4,096 entries or 8,192 headers: send several calls")]
    Entries,
    /// The body of a request that is not a gRPC call is too large.
    #[error("the body is larger than {} MiB: send several calls", PLAIN_BODY >> 20)]
    Body,
}

/// Converts a rejection to the status that the services would return.
pub type Explain = fn(Rejected) -> Status;

/// Counts what a member's sockets rejected, and what they ended because it took too long or
/// others needed the room.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// Connections that found no place.
    pub connections_rejected: Counter,
    /// Connections without an open call that were closed to make room for others.
    pub connections_displaced: Counter,
    /// Connections that read nothing from the socket while others needed the memory, or the member stopped.
    pub connections_stalled: Counter,
    /// Calls that were ended to make room for those of others.
    pub calls_ended: Counter,
    /// Calls that were rejected because the limit was reached.
    pub calls_rejected: Counter,
    /// Messages that were not complete in time, or were ended to make room for others.
    pub messages_ended: Counter,
    /// Messages that were rejected for lack of memory.
    pub messages_rejected: Counter,
    /// Answers that were not read in time, or were ended to make room for others.
    pub answers_ended: Counter,
    /// Answers that were rejected for lack of memory.
    pub answers_rejected: Counter,
}

/// The budgets for what the calls of a member's sockets hold in memory.
#[derive(Clone, Debug)]
pub struct Budgets {
    pub(super) calls: Arc<Fair>,
    pub(super) incoming: Arc<Fair>,
    pub(super) outgoing: Arc<Fair>,
    pub(super) explain: Explain,
    /// Behind one count, because every call clones the budgets several times.
    pub(super) tally: Arc<Tally>,
    /// Number of connections so far, of all sockets.
    connections: Arc<AtomicU64>,
}

impl Budgets {
    /// Unused budgets.
    pub fn new(explain: Explain, tally: &Tally) -> Budgets {
        let calls = (&tally.calls_ended, &tally.calls_rejected);
        let incoming = (&tally.messages_ended, &tally.messages_rejected);
        let outgoing = (&tally.answers_ended, &tally.answers_rejected);
        Budgets {
            calls: Fair::new((CALLS, CALLS / 4), None, calls),
            incoming: Fair::new((INCOMING, INCOMING), Some(MESSAGE_TIMEOUT), incoming),
            outgoing: Fair::new((OUTGOING, OUTGOING_ENDED), Some(ANSWER_TIMEOUT), outgoing),
            explain,
            tally: Arc::new(tally.clone()),
            connections: Arc::default(),
        }
    }

    /// A unique number for a connection.
    pub(super) fn connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }

    /// Ends shares that are held for too long. Must be called at intervals.
    pub(super) fn expire(&self) {
        for fair in [&self.calls, &self.incoming, &self.outgoing] {
            fair.expire();
        }
    }
}

/// What a response holds that is in memory before its caller reads any of it, until all of it is read. A
/// service puts it into the extensions of its response.
#[derive(Clone, Debug)]
pub struct Weight {
    /// Bytes.
    pub bytes: usize,
    /// Its place among the readers.
    pub place: Option<Arc<OwnedSemaphorePermit>>,
}

/// What a response holds until it is counted. A service puts it into the extensions of its response.
#[derive(Clone, Debug)]
pub struct InHand(pub Arc<SemaphorePermit<'static>>);

/// The body of a request. The bytes of a message count against the budget until the message is complete.
pub(super) struct Counted<B> {
    body: B,
    budgets: Budgets,
    connection: u64,
    cut: Arc<Cut>,
    /// The message whose fields are counted.
    shape: &'static Shape,
    message: Message,
    /// Held until the single message of a call is complete, so that the wait for it is bounded.
    first: Option<Held>,
    held: Option<Held>,
    /// Shares of a body that is not divided into messages.
    pieces: Vec<Held>,
    /// Whether the call waits for this body, or for the member.
    work: Option<Work>,
    /// Whether the body says itself that it is complete. Over HTTP/2 a client that gives up half-way may reset its stream
    /// without an error, and what has arrived looks whole.
    says_end: bool,
    ended: bool,
}

/// Position of the next byte in a message.
enum Message {
    /// The body is not divided into messages; this many of its bytes have arrived.
    Plain(usize),
    /// The body is not divided into messages, and its bytes are consumed as they arrive.
    Flow,
    Prefix([u8; PREFIX], usize),
    /// Bytes that are still missing, and the parser of the fields unless the message is compressed.
    Payload(usize, Option<Fields>),
}

impl<B> Counted<B> {
    /// The body of a gRPC call at `path`.
    pub(super) fn new(
        body: B,
        budgets: &Budgets,
        connection: u64,
        path: &str,
    ) -> Result<Counted<B>, Rejected> {
        let cut = Arc::<Cut>::default();
        // The messages of a stream arrive whenever the client has something to send, so the wait for
        // one is not bounded.
        let is_stream = path.ends_with("/AppendStream") || path.ends_with("/Save");
        let first = match is_stream {
            true => None,
            false => {
                Some(budgets.incoming.take(connection, PREFIX, &cut).map_err(|Full| Rejected::Incoming)?)
            }
        };
        Ok(Counted {
            body,
            budgets: budgets.clone(),
            connection,
            cut,
            shape: match path.rsplit('/').next() {
                Some("AppendStream") => &field_counter::TAGGED_APPEND,
                Some("Append") => &field_counter::APPEND,
                _ => &field_counter::ANY,
            },
            message: Message::Prefix([0; PREFIX], 0),
            first,
            held: None,
            pieces: Vec::new(),
            work: None,
            says_end: false,
            ended: false,
        })
    }

    /// The body of a request that is not a gRPC call.
    pub(super) fn plain(body: B, budgets: &Budgets, connection: u64) -> Result<Counted<B>, Rejected>
    where
        B: Body,
    {
        let cut = Arc::<Cut>::default();
        let first = match body.is_end_stream() {
            true => None,
            false => {
                Some(budgets.incoming.take(connection, PREFIX, &cut).map_err(|Full| Rejected::Incoming)?)
            }
        };
        Ok(Counted {
            body,
            budgets: budgets.clone(),
            connection,
            cut,
            shape: &field_counter::ANY,
            message: Message::Plain(0),
            first,
            held: None,
            pieces: Vec::new(),
            work: None,
            says_end: false,
            ended: false,
        })
    }

    /// The body of a request that is consumed as it arrives, by a service that limits its own wait.
    pub(super) fn flowing(body: B, budgets: &Budgets, connection: u64) -> Counted<B> {
        Counted {
            body,
            budgets: budgets.clone(),
            connection,
            cut: Arc::default(),
            shape: &field_counter::ANY,
            message: Message::Flow,
            first: None,
            held: None,
            pieces: Vec::new(),
            work: None,
            says_end: false,
            ended: false,
        }
    }

    /// Reports in `work` that the member works on the call once this body has arrived.
    pub(super) fn working(mut self, work: Work) -> Counted<B> {
        self.work = Some(work);
        self
    }

    /// The same body of a request of this version of HTTP.
    pub(super) fn over(mut self, version: Version) -> Counted<B> {
        self.says_end = version == Version::HTTP_2;
        self
    }

    fn count_plain(&mut self, seen: usize) -> Result<(), Rejected> {
        // A client that gets its response while it still sends may take that for a broken connection: a body
        // that is slightly too large is read to its end and discarded.
        if seen > 2 * PLAIN_BODY {
            return Err(Rejected::Body);
        }
        while self.pieces.len() * PIECE < seen.min(PLAIN_BODY) {
            let piece = self.budgets.incoming.take(self.connection, PIECE, &self.cut);
            self.pieces.push(piece.map_err(|Full| Rejected::Incoming)?);
        }
        self.message = Message::Plain(seen);
        Ok(())
    }

    /// Whether a body without messages exceeds its bound.
    fn is_too_large(&self) -> bool {
        matches!(self.message, Message::Plain(seen) if seen > PLAIN_BODY)
    }

    /// Gives back all shares.
    fn release(&mut self) {
        (self.first, self.held) = (None, None);
        self.pieces.clear();
    }

    /// Counts the bytes that have arrived.
    fn count(&mut self, mut bytes: &[u8]) -> Result<(), Rejected> {
        while let Some((byte, rest)) = bytes.split_first() {
            match &mut self.message {
                Message::Plain(seen) => {
                    let seen = *seen + bytes.len();
                    return self.count_plain(seen);
                }
                Message::Flow => return Ok(()),
                Message::Prefix(prefix, seen) => {
                    prefix[*seen] = *byte;
                    bytes = rest;
                    *seen += 1;
                    if *seen == PREFIX {
                        let [compressed, length @ ..] = *prefix;
                        let length = u32::from_be_bytes(length) as usize;
                        let held =
                            self.budgets.incoming.take(self.connection, length.min(LARGEST), &self.cut);
                        self.held = Some(held.map_err(|Full| Rejected::Incoming)?);
                        let fields = (compressed == 0).then(|| Fields::new(self.shape));
                        self.message = Message::Payload(length, fields);
                    }
                }
                Message::Payload(left, fields) => {
                    let (now, rest) = bytes.split_at(bytes.len().min(*left));
                    if let Some(fields) = fields {
                        fields.take(now).map_err(|_| Rejected::Entries)?;
                    }
                    *left -= now.len();
                    bytes = rest;
                }
            }
            if matches!(self.message, Message::Payload(0, _)) {
                self.message = Message::Prefix([0; PREFIX], 0);
                (self.first, self.held) = (None, None);
            }
        }
        Ok(())
    }

    fn reject(&mut self, why: Rejected) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.ended = true;
        self.release();
        Poll::Ready(Some(Err((self.budgets.explain)(why))))
    }
}

impl<B> Body for Counted<B>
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
        if let Poll::Ready(why) = self.cut.poll(context) {
            return self.reject(match why {
                Why::Crowded => Rejected::Incoming,
                Why::Late => Rejected::Late,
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
            Poll::Ready(None) if self.is_too_large() => return self.reject(Rejected::Body),
            Poll::Ready(None) if self.says_end && !self.body.is_end_stream() => {
                self.ended = true;
                self.release();
                return Poll::Ready(Some(Err(Status::cancelled(
                    "the client gave up before its request was whole",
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
