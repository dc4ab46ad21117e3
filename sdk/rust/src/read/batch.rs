//! Combines concurrent small reads and loads of streams into one request, which costs far more than their entries.
//!
//! One batch of each consistency is in flight, and the reads that begin meanwhile go into the next one. No timer delays a
//! read. A read is sent alone only if the member declines to serve it in a batch.

use super::{log, sequential};
use crate::error::RequestError;
use crate::retry::{BatchWaiter, batch_request, finish_batch, join_batches};
use crate::transport::Transport;
use std::time::Duration;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{ReadBatchRequest, ReadMode, ReadRequest, ReadResponse};
use tokio::sync::{mpsc, watch};

/// Largest `limit` of an unfiltered read that is combined with others.
const MAX_LIMIT: u64 = 64;
const MAX_TAG_BYTES: usize = 255;
/// Largest number of reads in one batch.
const MAX_READS: usize = 256;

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
    /// Each read in progress holds a receiver.
    readers: watch::Sender<()>,
}

impl Batcher {
    pub(crate) fn start(channel: &Transport) -> Batcher {
        let start = || {
            // Bounded by the number of callers.
            let (queue, reads) = mpsc::unbounded_channel();
            tokio::spawn(send_batches(channel.clone(), reads));
            queue
        };
        Batcher { linearizable: start(), sequential: start(), readers: watch::Sender::new(()) }
    }

    /// Counts a read as in progress until the result is dropped.
    pub(super) fn begin(&self) -> watch::Receiver<()> {
        self.readers.subscribe()
    }

    /// Returns the page; `None` if the caller must send its own request.
    pub(super) async fn read(
        &self,
        read: &ReadRequest,
        timeout: Duration,
    ) -> Result<Option<ReadResponse>, RequestError> {
        let Some(request) = self.batched(read) else { return Ok(None) };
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
    fn batched(&self, read: &ReadRequest) -> Option<ReadRequest> {
        // A lone read would only pay for the handover to the task.
        let is_alone = self.readers.receiver_count() <= 1;
        let continues_a_copy = !read.position.is_empty() || read.mode() == ReadMode::State && read.from > 1;
        if is_alone || continues_a_copy || read.reverse || read.retained_only || read.mode() == ReadMode::Raw
        {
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

/// Each batch is sent after all its reads have begun, so a linearizable one is linearizable for each of them.
async fn send_batches(channel: Transport, mut queue: mpsc::UnboundedReceiver<WaitingRead>) {
    let (mut log, mut reads) = (log(channel), Vec::new());
    while queue.recv_many(&mut reads, MAX_READS).await > 0 {
        reads.retain(|read| !read.page.is_gone());
        if reads.is_empty() {
            continue;
        }
        let consistency = reads.iter().filter_map(|read| read.at_least).max().map(sequential);
        let (requests, waiters): (_, Vec<_>) = reads.drain(..).map(|read| (read.request, read.page)).unzip();
        let batch =
            log.read_batch(batch_request(ReadBatchRequest { reads: requests, consistency }, &waiters)).await;
        finish_batch(waiters, batch.map(|batch| batch.into_inner().pages));
    }
}
