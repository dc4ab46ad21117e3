//! Combines concurrent small reads and loads of streams into one request, which costs far more than their entries.
//!
//! One batch of each consistency is in flight, and the reads that begin meanwhile go into the next one. No timer delays a
//! read. Whatever a batch does not serve is sent again alone, so errors and retries are those of a single read.

use super::{log, sequential};
use crate::transport::Transport;
use std::time::Duration;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{ReadBatchRequest, ReadRange, ReadRequest, ReadResponse};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Request;

/// Largest `limit` of an unfiltered read that is combined with others.
const MAX_LIMIT: u64 = 64;
const MAX_TAG_BYTES: usize = 255;
/// Largest number of reads in one batch.
const MAX_READS: usize = 256;
/// The longest time that a read waits for a batch.
const TIMEOUT: Duration = Duration::from_millis(500);

struct WaitingRead {
    range: ReadRange,
    /// The index that the member must have applied; `None` for a linearizable read.
    at_least: Option<u64>,
    page: oneshot::Sender<ReadResponse>,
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

    /// Returns the page if a batch serves it within half of `timeout`.
    pub(super) async fn read(&self, read: &ReadRequest, timeout: Duration) -> Option<ReadResponse> {
        // A lone read would only pay for the handover to the task.
        let is_alone = self.readers.receiver_count() <= 1;
        let continues_a_copy = read.seen.is_some() || !read.resume_token.is_empty();
        if is_alone || continues_a_copy || read.reverse || read.retained_only || read.raw {
            return None;
        }
        let stream = match read.query.as_ref().map(|query| &query.items[..]) {
            None if !read.state && (1..=MAX_LIMIT).contains(&read.limit) => String::new(),
            Some([item])
                if item.types.is_empty() && item.tags.len() == 1 && !item.tags[0].ends_with(":*") =>
            {
                // An empty name would select every entry, and a long one could fail the whole batch.
                item.tags.first().filter(|tag| (1..=MAX_TAG_BYTES).contains(&tag.len()))?.clone()
            }
            _ => return None,
        };
        let (queue, at_least) = match read.consistency.and_then(|consistency| consistency.kind) {
            None | Some(Kind::Linearizable(_)) => (&self.linearizable, None),
            Some(Kind::Sequential(wanted)) => (&self.sequential, Some(wanted.at_least)),
            Some(Kind::StaleBounded(_)) => return None,
        };
        let (page, response) = oneshot::channel();
        queue
            .send(WaitingRead {
                range: ReadRange {
                    from: read.from,
                    limit: read.limit,
                    stream: stream.clone(),
                    state: read.state,
                },
                at_least,
                page,
            })
            .ok()?;
        let page = tokio::time::timeout(TIMEOUT.min(timeout / 2), response).await.ok()?.ok()?;
        // An older member ignores `stream`.
        (stream.is_empty() || page.entries.iter().all(|entry| entry.tags.contains(&stream))).then_some(page)
    }
}

/// Each batch is sent after all its reads have begun, so a linearizable one is linearizable for each of them.
async fn send_batches(channel: Transport, mut queue: mpsc::UnboundedReceiver<WaitingRead>) {
    let (mut log, mut reads) = (log(channel), Vec::new());
    while queue.recv_many(&mut reads, MAX_READS).await > 0 {
        reads.retain(|read| !read.page.is_closed());
        if reads.is_empty() {
            continue;
        }
        let consistency = reads.iter().filter_map(|read| read.at_least).max().map(sequential);
        let ranges = reads.iter_mut().map(|read| std::mem::take(&mut read.range)).collect();
        let mut request = Request::new(ReadBatchRequest { ranges, consistency });
        request.set_timeout(TIMEOUT);
        let pages =
            log.read_batch(request).await.map_or_else(|_| Vec::new(), |batch| batch.into_inner().pages);
        for (read, page) in reads.drain(..).zip(pages).filter(|(_, page)| page.next != 0) {
            // A caller that gave up no longer listens.
            drop(read.page.send(page));
        }
    }
}
