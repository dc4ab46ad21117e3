//! How members send each other large files, checkpoints and history alike: in checksummed chunks from any offset, on a
//! connection of its own.

use super::local::{self, LocalFile, Pacer};
use crate::transport::Context;
use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::{self, BoxStream};
use prometheus_client::metrics::counter::Counter;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use synod_log::MemberId;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::rate_limit::RateLimiter;
use synod_proto::peer::v1::peer_files_client::PeerFilesClient;
use synod_proto::peer::v1::read_file_request::File;
use synod_proto::peer::v1::{FileChunk, ReadFileRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use xxhash_rust::xxh3::xxh3_64;

/// Number of simultaneous transfers of one sender; further ones wait.
const MAX_TRANSFERS: usize = 16;
/// Largest chunk, in bytes. Chunks are small so that the receiver sees the progress of a narrow link.
const MAX_CHUNK_BYTES: usize = 128 << 10;
/// Timeout for a peer's next chunk; its rate limiter never delays one that long. It is constant, because 9 kB/s suffice for it.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) type Chunks = BoxStream<'static, Result<FileChunk, Status>>;

/// Limits the number and the total rate of outgoing transfers; clones share the limits.
#[derive(Clone)]
pub(crate) struct Sender {
    permits: Arc<Semaphore>,
    pacer: Arc<Pacer>,
}

impl Sender {
    /// Allows `rate` bytes per second, and counts them in `bytes`.
    pub(crate) fn new(rate: u64, bytes: Counter) -> Sender {
        let pacer = Arc::new(Pacer { limiter: RateLimiter::new(rate), bytes });
        Sender { permits: Arc::new(Semaphore::new(MAX_TRANSFERS)), pacer }
    }

    /// Streams the end of a file. `open` may block, and is called when the transfer may start.
    ///
    /// `NOT_FOUND` means that this member certainly has no such copy: an administrator may give up a file on that evidence.
    pub(crate) async fn send(
        &self,
        open: impl FnOnce() -> io::Result<Option<Arc<dyn LocalFile>>> + Send + 'static,
        last_bytes: u64,
    ) -> Result<Chunks, Status> {
        let permit = self.permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Status::unavailable("this member is stopping"))?;
        let file = run_blocking(open).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let file = file.ok_or_else(|| Status::not_found("it has no intact copy"))?;
        let offset =
            file.length().checked_sub(last_bytes).ok_or_else(|| Status::not_found("it has no whole copy"))?;
        let transfer = Transfer { file, offset, pacer: self.pacer.clone(), _permit: permit };
        let reads = stream::try_unfold(transfer, Transfer::advance);
        Ok(Box::pin(reads.map_ok(|bytes| stream::iter(split(bytes).map(Ok))).try_flatten()))
    }
}

/// One file that is being sent.
struct Transfer {
    file: Arc<dyn LocalFile>,
    offset: u64,
    pacer: Arc<Pacer>,
    _permit: OwnedSemaphorePermit,
}

impl Transfer {
    async fn advance(mut self) -> Result<Option<(Bytes, Transfer)>, Status> {
        if self.offset >= self.file.length() {
            return Ok(None);
        }
        let bytes = local::read(&self.file, self.offset).await;
        let bytes = bytes.ok_or_else(|| Status::data_loss("this member's copy is damaged"))?;
        self.pacer.acquire(bytes.len()).await;
        self.offset += bytes.len() as u64;
        Ok(Some((bytes, self)))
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
pub(crate) fn sources(context: &Context, first: Option<MemberId>) -> Vec<MemberId> {
    let leader = context.shared.handle().summary().leader;
    let mut others = context.linked_members();
    others.retain(|member| Some(*member) != first);
    others.sort_by_key(|member| Some(*member) == leader);
    first.into_iter().chain(others).collect()
}

/// Opens a separate connection to `peer`: a large transfer must not delay a heartbeat.
pub(crate) async fn connect(context: &Context, peer: MemberId) -> Result<PeerFilesClient<Channel>, Status> {
    Ok(PeerFilesClient::new(context.channel(peer).await?))
}

/// Requests the end of a file from a peer.
pub(crate) async fn request(
    context: &Context,
    peer: MemberId,
    file: File,
    last_bytes: u64,
) -> Result<Streaming<FileChunk>, Status> {
    let request = ReadFileRequest { between: context.between(peer), file: Some(file), last_bytes };
    let request = async { connect(context, peer).await?.read(request).await };
    let response = tokio::time::timeout(CHUNK_TIMEOUT, request).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("the request timed out"))??.into_inner())
}

/// The next bytes, as the peer sent them.
pub(crate) async fn next_chunk(chunks: &mut Streaming<FileChunk>) -> Result<Option<Bytes>, Status> {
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
