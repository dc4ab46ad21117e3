//! The bodies of responses, which count against a budget until they have left memory
//! (docs: reference/reliability.md, "Bounds").

use super::admission::{OpenRequest, WorkGuard};
use super::fair_share::{Account, BudgetExhausted, CancelToken, FairBudget, SharePermit};
use super::metrics::RequestObservation;
use super::request_body::{Budgets, ResponseMemory, SocketRejection};
use super::stall_detector::{PIECE_BYTES, StallDetector};
use bytes::Bytes;
use http_body::{Body, Frame};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// Responses up to this size, in bytes, are not counted.
const UNCOUNTED_BYTES: usize = 256;

/// Counts the responses that a stream has ready before the transport takes them. A service finds it in the extensions of a read
/// stream. The stream is reset if its client leaves them unread for too long, or if other connections need the memory.
#[derive(Clone, Debug)]
pub struct ResponseBudget {
    pub(super) outgoing: Arc<FairBudget>,
    pub(super) account: Account,
    pub(super) token: Arc<CancelToken>,
}

/// The share of a response that waits for the transport, released on drop.
#[derive(Debug)]
pub struct QueuedResponse {
    _share: SharePermit,
    _memory: ResponseMemory,
}

impl ResponseBudget {
    /// Returns `None` if the budget is used up, and this connection holds the most of it.
    pub fn try_acquire(&self, memory: ResponseMemory) -> Option<QueuedResponse> {
        let share = self.outgoing.acquire(self.account, memory.bytes, &self.token).ok()?;
        Some(QueuedResponse { _share: share, _memory: memory })
    }
}

/// The permits that a piece of a response holds until it is written to the socket or dropped by the transport.
#[derive(Clone, Debug, Default)]
struct Permits {
    /// The request's share of the open requests.
    _call: Option<Arc<SharePermit>>,
    /// The share for the complete response, if it was in memory as a whole from the start.
    whole: Option<Arc<(SharePermit, ResponseMemory)>>,
    /// The share for the part that the piece belongs to.
    part: Option<Arc<SharePermit>>,
}

/// A piece of a response. It is a copy, since a slice would keep the whole part in memory.
struct Piece {
    bytes: Box<[u8]>,
    _permits: Permits,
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
/// the request is ended.
pub(super) struct ResponseBody<B> {
    /// `None` if there was no memory for it.
    body: Option<B>,
    budgets: Budgets,
    account: Account,
    /// Signals that the request must end.
    token: Arc<CancelToken>,
    detector: Arc<StallDetector>,
    permits: Permits,
    /// The rest of the current part, which was not handed over yet.
    rest: Option<Bytes>,
    ended: bool,
    /// Whether the request is not a gRPC request, so that no status can follow the body.
    is_http: bool,
    /// Counts the request when the response has ended.
    observation: Option<RequestObservation>,
    /// Whether the member works on the response, or waits for the caller to read it.
    work: Option<WorkGuard>,
    _open: Option<OpenRequest>,
}

impl<B> ResponseBody<B> {
    pub(super) fn new(
        body: B,
        budgets: &Budgets,
        account: Account,
        token: Arc<CancelToken>,
        detector: Arc<StallDetector>,
        call: Option<SharePermit>,
        open: Option<OpenRequest>,
    ) -> ResponseBody<B> {
        token.set_has_body(true);
        let budgets = budgets.clone();
        ResponseBody {
            body: Some(body),
            budgets,
            account,
            token,
            detector,
            permits: Permits { _call: call.map(Arc::new), ..Permits::default() },
            rest: None,
            ended: false,
            is_http: false,
            observation: None,
            work: None,
            _open: open,
        }
    }

    /// Counts a response that is in memory as a whole, if it gives its size.
    pub(super) fn with_memory(mut self, memory: Option<ResponseMemory>) -> ResponseBody<B> {
        if let Some(memory) = memory {
            match self.budgets.outgoing.acquire(self.account, memory.bytes, &self.token) {
                Ok(permit) => self.permits.whole = Some(Arc::new((permit, memory))),
                Err(BudgetExhausted) => self.body = None,
            }
        }
        self
    }

    /// Marks the response to a request that is not a gRPC request.
    pub(super) fn http(mut self, is_http: bool) -> ResponseBody<B> {
        self.is_http = is_http;
        self
    }

    /// Counts the request when the response ends.
    pub(super) fn with_observation(mut self, observation: RequestObservation) -> ResponseBody<B> {
        self.observation = Some(observation);
        self
    }

    /// Reports in `work` whether the member works on this request.
    pub(super) fn with_work(mut self, work: WorkGuard) -> ResponseBody<B> {
        self.work = Some(work);
        self
    }

    fn set_working(&self, is_working: bool) {
        if let Some(work) = &self.work {
            work.set(is_working);
        }
    }

    /// The next piece of the current part.
    fn next_piece(&mut self) -> Option<Bytes> {
        let rest = self.rest.as_mut()?;
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        let piece = Piece { bytes: Box::from(&*piece), _permits: self.permits.clone() };
        if self.rest.as_ref().is_some_and(Bytes::is_empty) {
            (self.rest, self.permits.part) = (None, None);
        }
        self.detector.on_piece();
        Some(Bytes::from_owner(piece))
    }

    fn end(&mut self, trailers: &HeaderMap) {
        if let Some(observation) = &mut self.observation {
            observation.trailers(trailers);
        }
    }

    /// Ends the response with a status, because there is no memory for the rest.
    fn reject(&mut self) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.ended = true;
        let status = (self.budgets.to_status)(SocketRejection::Outgoing);
        if self.is_http {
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

impl<B> Drop for ResponseBody<B> {
    fn drop(&mut self) {
        self.token.set_has_body(false);
    }
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(piece) = self.next_piece() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        let Some(body) = &mut self.body else { return self.reject() };
        let polled = Pin::new(body).poll_frame(context);
        self.set_working(polled.is_pending());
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
        if bytes.len() > UNCOUNTED_BYTES && self.permits.whole.is_none() {
            let Ok(permit) = self.budgets.outgoing.acquire(self.account, bytes.len(), &self.token) else {
                return self.reject();
            };
            self.permits.part = Some(Arc::new(permit));
        }
        self.rest = Some(bytes);
        let piece = self.next_piece().unwrap_or_default();
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && (self.ended || self.body.as_ref().is_some_and(Body::is_end_stream))
    }
}
