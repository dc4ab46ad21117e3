//! How members send each other large files, checkpoints and history alike: in checksummed chunks from any offset, on a
//! connection of its own.

use crate::transport::Context;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use synod_log::MemberId;
use synod_net::runtime::rate_limit::RateLimiter;
use synod_proto::peer::v1::FileChunk;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Response, Status, Streaming};
use xxhash_rust::xxh3::xxh3_64;

/// Largest request in bytes: a request holds only a few ids.
pub(super) const MAX_REQUEST_BYTES: usize = 4 << 10;
/// Number of simultaneous transfers of one sender; further ones wait.
const MAX_TRANSFERS: usize = 16;
/// Largest chunk, in bytes. Chunks are small so that the receiver sees the progress of a narrow link.
const MAX_CHUNK_BYTES: usize = 128 << 10;
/// Timeout for a peer's next chunk; its rate limiter never delays one that long. It is constant, because 9 kB/s suffice for it.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) type Chunks = Pin<Box<dyn Stream<Item = Result<FileChunk, Status>> + Send>>;

/// Limits the number and the total rate of outgoing transfers; clones share the limits.
#[derive(Clone)]
pub(super) struct Sender {
    permits: Arc<Semaphore>,
    limiter: Arc<RateLimiter>,
}

/// The right to send one file.
pub(super) struct Transfer {
    _permit: OwnedSemaphorePermit,
    limiter: Arc<RateLimiter>,
}

impl Sender {
    /// Allows `rate` bytes per second.
    pub(super) fn new(rate: u64) -> Sender {
        Sender { permits: Arc::new(Semaphore::new(MAX_TRANSFERS)), limiter: Arc::new(RateLimiter::new(rate)) }
    }

    /// Waits until another transfer may start.
    pub(super) async fn admit(&self) -> Result<Transfer, Status> {
        let permit = self.permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Status::unavailable("this member is stopping"))?;
        Ok(Transfer { _permit: permit, limiter: self.limiter.clone() })
    }
}

impl Transfer {
    /// Streams a range of a file. `read` returns some bytes at an offset, or `None` if they are damaged.
    pub(super) fn send<F: Future<Output = Option<Bytes>> + Send>(
        self,
        range: Range<u64>,
        read: impl Fn(u64) -> F + Send + 'static,
    ) -> Response<Chunks> {
        let Range { start, end } = range;
        let chunks =
            futures::stream::try_unfold((start, self, read), move |(offset, this, read)| async move {
                if offset >= end {
                    return Ok(None);
                }
                let reading = read(offset);
                let bytes =
                    reading.await.ok_or_else(|| Status::data_loss("this member's copy is damaged"))?;
                this.limiter.acquire(bytes.len()).await;
                let offset = offset + bytes.len() as u64;
                Ok::<_, Status>(Some((futures::stream::iter(split(bytes).map(Ok)), (offset, this, read))))
            });
        Response::new(Box::pin(chunks.try_flatten()))
    }
}

/// Divides bytes into chunks. No bytes give one empty chunk, which the receiver rejects.
fn split(bytes: Bytes) -> impl Iterator<Item = FileChunk> {
    (0..bytes.len().max(1)).step_by(MAX_CHUNK_BYTES).map(move |start| {
        let bytes = bytes.slice(start..bytes.len().min(start + MAX_CHUNK_BYTES));
        FileChunk { checksum: xxh3_64(&bytes), bytes }
    })
}

/// Reachable members that may have a file: `first`, then the others, with the leader last because it has the most work.
pub(super) fn sources(context: &Context, first: Option<MemberId>) -> Vec<MemberId> {
    let leader = context.shared.handle().summary().leader;
    let mut others = context.linked_members();
    others.retain(|member| Some(*member) != first);
    others.sort_by_key(|member| Some(*member) == leader);
    first.into_iter().chain(others).collect()
}

/// Waits for the response to a request for a file.
pub(super) async fn open(
    request: impl Future<Output = Result<Response<Streaming<FileChunk>>, Status>>,
) -> Result<Streaming<FileChunk>, Status> {
    let response = tokio::time::timeout(CHUNK_TIMEOUT, request).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("the request timed out"))??.into_inner())
}

/// The next bytes, as the peer sent them.
pub(super) async fn next_chunk(chunks: &mut Streaming<FileChunk>) -> Result<Option<Bytes>, Status> {
    let chunk = tokio::time::timeout(CHUNK_TIMEOUT, chunks.message()).await;
    match chunk.map_err(|_| Status::deadline_exceeded("the transfer stalled"))?? {
        Some(FileChunk { bytes, checksum }) if xxh3_64(&bytes) == checksum && !bytes.is_empty() => {
            Ok(Some(bytes))
        }
        Some(_) => Err(Status::data_loss("the received data fails its checksum")),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reads_are_sent_in_small_chunks() {
        let bytes = Bytes::from_iter((0..=250).cycle().take(2 * MAX_CHUNK_BYTES + 1));
        let chunks = Vec::from_iter(split(bytes.clone()).map(|chunk| chunk.bytes));
        assert_eq!(Vec::from_iter(chunks.iter().map(Bytes::len)), [MAX_CHUNK_BYTES, MAX_CHUNK_BYTES, 1]);
        assert_eq!(chunks.concat(), bytes);
    }
}
