//! Sends small reads and loads of streams in batches on one stream, because a request costs far more than their entries.
//!
//! A few batches of each consistency are in flight, and the reads that begin meanwhile go into the next one. No timer delays a
//! read: a lone one is a batch of one. A read gets a request of its own only if the member declines to serve it in a batch.

use super::{log, sequential};
use crate::error::RequestError;
use crate::retry::{BatchWaiter, batch_timeout, finish_batch, join_batches};
use crate::transport::Transport;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{ReadMode, ReadRequest, ReadResponse, ReadStreamRequest, ReadStreamResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Status};

/// Largest `limit` of an unfiltered read that is combined with others.
const MAX_LIMIT: u64 = 64;
const MAX_TAG_BYTES: usize = 255;
/// Largest number of reads in one batch.
const MAX_READS: usize = 256;
/// More than one, so that a batch which waits for the disk does not delay the next.
const BATCHES_IN_FLIGHT: usize = 4;
/// An unused stream is closed after this time, because the member counts it as an open request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

struct WaitingRead {
    request: ReadRequest,
    /// The index that the member must have applied; `None` for a linearizable read.
    at_least: Option<u64>,
    page: BatchWaiter<ReadResponse>,
}

/// The queues of the tasks that send batches. They end with the last clone of the client.
#[derive(Clone, Debug)]
pub(crate) struct Batcher {
    linearizable: mpsc::UnboundedSender<WaitingRead>,
    sequential: mpsc::UnboundedSender<WaitingRead>,
}

impl Batcher {
    pub(crate) fn start(channel: &Transport) -> Batcher {
        let start = || {
            // Bounded by the number of callers.
            let (queue, reads) = mpsc::unbounded_channel();
            tokio::spawn(send_batches(channel.clone(), reads));
            queue
        };
        Batcher { linearizable: start(), sequential: start() }
    }

    /// Returns the page; `None` if the caller must send its own request.
    pub(super) async fn read(
        &self,
        read: &ReadRequest,
        timeout: Duration,
    ) -> Result<Option<ReadResponse>, RequestError> {
        let Some(request) = Batcher::batched(read) else { return Ok(None) };
        let (queue, at_least) = match read.consistency.and_then(|consistency| consistency.kind) {
            None | Some(Kind::Linearizable(_)) => (&self.linearizable, None),
            Some(Kind::Sequential(wanted)) => (&self.sequential, Some(wanted.at_least)),
            Some(Kind::StaleBounded(_)) => return Ok(None),
        };
        let join = |page| drop(queue.send(WaitingRead { request: request.clone(), at_least, page }));
        let page = Box::pin(join_batches(timeout, join)).await?;
        Ok(page.filter(|page| page.next != 0))
    }

    /// Returns the read as a batch has it, if it should join one.
    fn batched(read: &ReadRequest) -> Option<ReadRequest> {
        let continues_a_copy = !read.position.is_empty() || read.mode() == ReadMode::State && read.from > 1;
        if continues_a_copy || read.reverse || read.retained_only || read.mode() == ReadMode::Raw {
            return None;
        }
        let stream = match read.query.as_ref().map(|query| &query.items[..]) {
            None if read.mode() == ReadMode::Events && (1..=MAX_LIMIT).contains(&read.limit) => None,
            Some([item]) if item.types.is_empty() && item.tags.len() == 1 && item.categories.is_empty() => {
                // A long name could fail the whole batch.
                Some(item.tags.first().filter(|tag| tag.len() <= MAX_TAG_BYTES)?.clone())
            }
            _ => return None,
        };
        Some(ReadRequest {
            from: read.from,
            limit: read.limit,
            stream,
            mode: read.mode,
            ..ReadRequest::default()
        })
    }
}

async fn send_batches(channel: Transport, mut queue: mpsc::UnboundedReceiver<WaitingRead>) {
    let mut reads = Vec::new();
    while queue.recv_many(&mut reads, MAX_READS).await > 0 {
        run_stream(&channel, std::mem::take(&mut reads), &mut queue).await;
    }
}

/// Opens a stream for `reads`, and sends the later ones too, until the stream is idle or ends.
async fn run_stream(
    channel: &Transport,
    mut reads: Vec<WaitingRead>,
    queue: &mut mpsc::UnboundedReceiver<WaitingRead>,
) {
    // Bounded by `BATCHES_IN_FLIGHT`.
    let (requests, outgoing) = mpsc::unbounded_channel();
    let mut log = log(channel.clone());
    // Reads are safe to repeat, so the first batch does not wait until the member has accepted the stream.
    let opening = log.read_stream(UnboundedReceiverStream::new(outgoing));
    let mut responses = pin!(stream::once(opening).map_ok(Response::into_inner).try_flatten());
    let mut closed = pin!(channel.binding.closed.cancelled());
    let (mut in_flight, mut last_id) = (HashMap::new(), 0);
    let status = loop {
        reads.retain(|read| !read.page.is_gone());
        if !reads.is_empty() {
            last_id += 1;
            let (request, waiters) = encode_batch(last_id, std::mem::take(&mut reads));
            in_flight.insert(last_id, waiters);
            // If the stream has ended, its responses say why.
            drop(requests.send(request));
        }
        tokio::select! {
            biased;
            () = &mut closed => return,
            response = responses.next() => match response {
                Some(Ok(ReadStreamResponse { request_id, pages, failure })) => {
                    let result = failure.map_or(Ok(pages), |failure| Err(failure.to_status()));
                    finish_batch(in_flight.remove(&request_id).unwrap_or_default(), result);
                }
                Some(Err(status)) => break status,
                None => break Status::unavailable("the member closed the stream"),
            },
            count = queue.recv_many(&mut reads, MAX_READS), if in_flight.len() < BATCHES_IN_FLIGHT => {
                if count == 0 {
                    return;
                }
            }
            () = tokio::time::sleep(IDLE_TIMEOUT), if in_flight.is_empty() => return,
        }
    };
    finish_batch(in_flight.into_values().flatten().collect(), Err(status));
}

/// A batch is sent after all its reads have begun, so a linearizable one is linearizable for each of them.
fn encode_batch(
    request_id: u64,
    reads: Vec<WaitingRead>,
) -> (ReadStreamRequest, Vec<BatchWaiter<ReadResponse>>) {
    let consistency = reads.iter().filter_map(|read| read.at_least).max().map(sequential);
    let (reads, waiters): (_, Vec<_>) = reads.into_iter().map(|read| (read.request, read.page)).unzip();
    let timeout_ms = u32::try_from(batch_timeout(&waiters).as_millis()).unwrap_or(u32::MAX).max(1);
    (ReadStreamRequest { request_id, consistency, reads, timeout_ms }, waiters)
}
