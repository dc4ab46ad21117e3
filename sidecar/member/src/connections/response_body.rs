//! The bodies of responses, which count against a budget until they have left memory
//! (docs: reliability.md, "Bounds").

use super::admission::{Open, Work};
use super::fair_share::{Cut, Full, Held};
use super::metrics::Seen;
use super::request_body::{Budgets, Rejected, Weight};
use super::stall_detector::{PIECE, Wire};
use bytes::Bytes;
use http_body::{Body, Frame};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// Answers up to this size, in bytes, are not counted.
const SMALL: usize = 256;

/// What a piece of a response holds until it was written to the socket or dropped by the transport.
#[derive(Clone, Debug, Default)]
struct Rights {
    /// The call's place among the open calls.
    _call: Option<Arc<Held>>,
    /// The share for the complete answer, if it was in memory as a whole from the start.
    whole: Option<Arc<(Held, Weight)>>,
    /// The share for the part that the piece belongs to.
    part: Option<Arc<Held>>,
}

/// A piece of a response. It is a copy, since a slice would keep the whole part in memory.
struct Piece {
    bytes: Box<[u8]>,
    _rights: Rights,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The body of a response. Each part counts against the budget until its last piece has left memory.
///
/// The transport takes pieces before it can send them. Each piece holds its share of the budget, so
/// that everything in memory is counted, and is small, so that little stays in the transport when
/// the call is ended.
pub(super) struct Given<B> {
    /// `None` if there was no memory for it.
    body: Option<B>,
    budgets: Budgets,
    connection: u64,
    /// Signals that the call must end.
    cut: Arc<Cut>,
    wire: Arc<Wire>,
    rights: Rights,
    /// The rest of the current part, which was not handed over yet.
    rest: Option<Bytes>,
    ended: bool,
    /// Whether the call is not a gRPC call, so that no status can follow the body.
    is_plain: bool,
    /// Counts the call when the response has ended.
    seen: Option<Seen>,
    /// Whether the member works on the response, or waits for the caller to take it.
    work: Option<Work>,
    _open: Option<Open>,
}

impl<B> Given<B> {
    pub(super) fn new(
        body: B,
        budgets: &Budgets,
        connection: u64,
        (cut, wire): (Arc<Cut>, Arc<Wire>),
        call: Option<Held>,
        open: Option<Open>,
    ) -> Given<B> {
        let budgets = budgets.clone();
        Given {
            body: Some(body),
            budgets,
            connection,
            cut,
            wire,
            rights: Rights { _call: call.map(Arc::new), ..Rights::default() },
            rest: None,
            ended: false,
            is_plain: false,
            seen: None,
            work: None,
            _open: open,
        }
    }

    /// Counts a response that is in memory as a whole, if it gives its size.
    pub(super) fn weighing(mut self, weight: Option<Weight>) -> Given<B> {
        if let Some(weight) = weight {
            match self.budgets.outgoing.take(self.connection, weight.bytes, &self.cut) {
                Ok(held) => self.rights.whole = Some(Arc::new((held, weight))),
                Err(Full) => self.body = None,
            }
        }
        self
    }

    /// Marks the response to a request that is not a gRPC call.
    pub(super) fn plain(mut self, is_plain: bool) -> Given<B> {
        self.is_plain = is_plain;
        self
    }

    /// Counts the call when the response ends.
    pub(super) fn seen(mut self, seen: Seen) -> Given<B> {
        self.seen = Some(seen);
        self
    }

    /// Reports in `work` whether the member works on this call.
    pub(super) fn working(mut self, work: Work) -> Given<B> {
        self.work = Some(work);
        self
    }

    fn works(&self, works: bool) {
        if let Some(work) = &self.work {
            work.set(works);
        }
    }

    /// The next piece of the current part.
    fn piece(&mut self) -> Option<Bytes> {
        let rest = self.rest.as_mut()?;
        let piece = rest.split_to(rest.len().min(PIECE));
        let piece = Piece { bytes: Box::from(&*piece), _rights: self.rights.clone() };
        if self.rest.as_ref().is_some_and(Bytes::is_empty) {
            (self.rest, self.rights.part) = (None, None);
        }
        self.wire.piece();
        Some(Bytes::from_owner(piece))
    }

    fn end(&mut self, trailers: &HeaderMap) {
        if let Some(seen) = &mut self.seen {
            seen.trailers(trailers);
        }
    }

    /// Ends the response with a status, because there is no memory for the rest.
    fn reject(&mut self) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.ended = true;
        let status = (self.budgets.explain)(Rejected::Outgoing);
        if self.is_plain {
            return Poll::Ready(Some(Err(status)));
        }
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        self.end(&trailers);
        Poll::Ready(Some(match added {
            Ok(()) => Ok(Frame::trailers(trailers)),
            Err(_) => Err(status),
        }))
    }
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for Given<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(piece) = self.piece() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        let Some(body) = &mut self.body else { return self.reject() };
        let polled = Pin::new(body).poll_frame(context);
        self.works(polled.is_pending());
        let frame = match polled {
            Poll::Ready(Some(Ok(frame))) => frame,
            other => {
                if matches!(other, Poll::Ready(None)) {
                    self.end(&HeaderMap::new());
                }
                return other;
            }
        };
        if let Some(trailers) = frame.trailers_ref() {
            self.end(trailers);
        } else if self.body.as_ref().is_some_and(Body::is_end_stream) {
            // The body of a response without trailers may not be polled again at its end.
            self.end(&HeaderMap::new());
        }
        let bytes = match frame.into_data() {
            Ok(bytes) => bytes,
            Err(frame) => return Poll::Ready(Some(Ok(frame))),
        };
        if bytes.len() > SMALL && self.rights.whole.is_none() {
            let Ok(held) = self.budgets.outgoing.take(self.connection, bytes.len(), &self.cut) else {
                return self.reject();
            };
            self.rights.part = Some(Arc::new(held));
        }
        self.rest = Some(bytes);
        let piece = self.piece().unwrap_or_default();
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && (self.ended || self.body.as_ref().is_some_and(Body::is_end_stream))
    }
}
