//! Batches of reads on one stream. Each batch is a task of its own, so one that waits for a leader or for the disk delays no other.
//!
//! Requests are read only while the transport asks for a response, so a client that does not read cannot add work. The tasks run
//! without it: they hold permits that all clients share, until their pages count against the response budget.

use super::unbuffered::encode;
use super::{Adapter, deadline, middleware};
use crate::failure::{self, Result};
use crate::log_id;
use crate::service::read::pages::Page;
use crate::service::{RequestContext, ResponseStream};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use std::time::Duration;
use synod_log::ClusterId;
use synod_net::connections::{QueuedResponse, REASON_OK, ResponseBudget, ResponseMemory, SocketRejection};
use synod_proto::v1::{Failure, ReadStreamRequest, ReadStreamResponse, Reason};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

/// Name of one batch of a stream in the metrics.
const STREAMED_BATCH: &str = "Log.ReadStream (one batch)";
/// Largest number of batches of one stream that are in progress or wait for the client. No more are read until one is sent.
const MAX_PENDING: usize = 16;

/// An encoded response, and its share of the response budget unless it is a failure.
type Finished = (Bytes, Option<QueuedResponse>);

/// Returns the encoded responses.
pub(super) fn serve(
    adapter: &Adapter,
    mut request: Request<Streaming<ReadStreamRequest>>,
) -> Result<ResponseStream<Bytes>> {
    // Without a log, the response's headers would name none, and later pages would come from an unknown one.
    let log = log_id::current(&adapter.service.shared)?;
    let Some(budget) = request.extensions_mut().remove() else {
        return Err(Failure::new(Reason::Internal, "the stream has no budget for its responses").into());
    };
    let (context, requests) = super::split_request(request);
    let reader = BatchReader { adapter: adapter.clone(), context, budget, log };
    let closing = reader.clone().closing().boxed();
    let state =
        ReadStream { reader, requests, closing, is_open: true, pending: JoinSet::new(), final_failure: None };
    Ok(Box::pin(stream::unfold(Box::new(state), |mut state| async { Some((state.next().await?, state)) })))
}

struct ReadStream {
    reader: BatchReader,
    requests: Streaming<ReadStreamRequest>,
    /// Resolves when the client must continue on another stream.
    closing: BoxFuture<'static, Failure>,
    /// Whether further requests are read.
    is_open: bool,
    /// Dropping it cancels the batches.
    pending: JoinSet<Result<Finished>>,
    /// Ends the stream once every request that was read has its response.
    final_failure: Option<Failure>,
}

impl ReadStream {
    async fn next(&mut self) -> Option<Result<Bytes>> {
        while self.is_open || !self.pending.is_empty() {
            let has_capacity = self.is_open && self.pending.len() < MAX_PENDING;
            tokio::select! {
                biased;
                why = &mut self.closing, if self.is_open => {
                    // The batches would wait for a leader here, while another member may have one.
                    if why.reason() == Reason::NoLeader {
                        return Some(Err(why.into()));
                    }
                    self.close(Some(why));
                }
                Some(finished) = self.pending.join_next() => {
                    let finished = finished.unwrap_or_else(|error| Err(failure::rejected(Reason::Internal, error).into()));
                    // From here on the transport counts the response.
                    return Some(finished.map(|(response, _queued)| response));
                }
                request = self.requests.message(), if has_capacity => match request {
                    Ok(Some(request)) => drop(self.pending.spawn(self.reader.clone().respond(request).boxed())),
                    Ok(None) => self.close(None),
                    Err(status) => self.close(Some(unreadable(status))),
                },
            }
        }
        self.final_failure.take().map(|failure| Err(failure.into()))
    }

    fn close(&mut self, why: Option<Failure>) {
        self.is_open = false;
        self.final_failure = why;
    }
}

/// The failure for a request that could not be received.
fn unreadable(status: Status) -> Failure {
    let status = middleware::add_details(&status).unwrap_or(status);
    Failure::from_status(&status).unwrap_or_else(|| Failure::new(Reason::Transport, status.message()))
}

/// What the batches of a stream share.
#[derive(Clone)]
struct BatchReader {
    adapter: Adapter,
    context: RequestContext,
    budget: ResponseBudget,
    /// The log that the response's headers name.
    log: ClusterId,
}

impl BatchReader {
    /// Resolves when the member stops, the connection drains, or the token is about to expire.
    async fn closing(self) -> Failure {
        let shared = &self.adapter.service.shared;
        let handle = shared.handle();
        let drained = async {
            match &self.context.remote {
                Some(remote) => remote.drained().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = shared.stopped() => failure::stopping(),
            () = handle.stopped() => failure::stopping(),
            why = drained => why,
        }
    }

    async fn respond(mut self, request: ReadStreamRequest) -> Result<Finished> {
        let (request_id, began) = (request.request_id, Instant::now());
        let timeout = (request.timeout_ms > 0).then(|| Duration::from_millis(request.timeout_ms.into()));
        self.context.restart_timeout(timeout);
        let result = match timeout {
            Some(timeout) => tokio::time::timeout_at(deadline::just_before(timeout), self.read(request))
                .await
                .unwrap_or_else(|_| Err(deadline::passed().into())),
            None => self.read(request).await,
        };
        let reason = result.as_ref().map_or_else(|failure| failure.kind().word(), |_| REASON_OK);
        self.adapter.metrics.count(STREAMED_BATCH, reason, 1);
        self.adapter.metrics.time(STREAMED_BATCH, began);
        result.or_else(|failure| {
            let response =
                ReadStreamResponse { request_id, pages: Vec::new(), failure: Some(failure.into_failure()) };
            Ok((encode(response)?, None))
        })
    }

    async fn read(&self, request: ReadStreamRequest) -> Result<Finished> {
        let (service, request_id) = (&self.adapter.service, request.request_id);
        log_id::check_id(&service.shared, self.log)?;
        let Page { response: pages, memory, permit: _page_permit } =
            service.read_batch(&self.context, request).await?;
        // Encoded before it waits for the client: a small entry may keep its whole slot in memory, which no budget counts.
        let response = encode(ReadStreamResponse { request_id, pages, failure: None })?;
        let Some(queued) = self.budget.try_acquire(ResponseMemory { bytes: response.len(), ..memory }) else {
            let busy = failure::rejected(Reason::Backpressure, SocketRejection::Outgoing);
            return Err(busy.retry_after(failure::BACKPRESSURE_RETRY_HINT).into());
        };
        Ok((response, Some(queued)))
    }
}
