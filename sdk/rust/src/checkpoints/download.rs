//! Receiving a saved state.

use super::{Checkpoint, Checkpoints, Progress, StallTimer};
use crate::error::{CheckpointError, RequestError, status_to_error};
use crate::retry::Backoff;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::fmt;
use synod_proto::v1::{FetchCheckpointResponse, Reason};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tonic::Streaming;

/// A saved state that is being received.
pub struct Fetched {
    checkpoints: Checkpoints,
    checkpoint: Checkpoint,
    chunks: Option<Streaming<FetchCheckpointResponse>>,
    digest: Sha256,
    offset: u64,
    backoff: Backoff,
    timeout: StallTimer,
}

impl fmt::Debug for Fetched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetched").field("checkpoint", &self.checkpoint).finish_non_exhaustive()
    }
}

impl Fetched {
    pub(super) fn new(
        checkpoints: Checkpoints,
        checkpoint: Checkpoint,
        chunks: Streaming<FetchCheckpointResponse>,
        timeout: StallTimer,
    ) -> Fetched {
        let (chunks, digest) = (Some(chunks), Sha256::new());
        Fetched { checkpoints, checkpoint, chunks, digest, offset: 0, backoff: Backoff::default(), timeout }
    }

    /// The checkpoint that is being received.
    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// Returns the next bytes of the state; `None` at its end. The last bytes are returned only if the whole
    /// state has the digest in the log. An interrupted transfer resumes where it stopped.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Unavailable` if no reachable member has the state.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, RequestError> {
        // The time that the caller has spent on the last chunk is no stall of the transfer.
        self.timeout.record_progress();
        while self.offset < self.checkpoint.length {
            let error = match self.advance().await {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(error) => error,
            };
            self.chunks = None;
            let timeout = &self.timeout;
            if !self.checkpoints.wait_for_retry(&error, timeout, &mut self.backoff, 0).await {
                return Err(error);
            }
        }
        Ok(None)
    }

    async fn advance(&mut self) -> Result<Bytes, RequestError> {
        let Checkpoint { index, length, digest } = self.checkpoint;
        let chunk = self.timeout.run_unless_stalled(async {
            if self.chunks.is_none() {
                let digest = Bytes::copy_from_slice(&digest);
                self.chunks = Some(self.checkpoints.open(Some(index), digest, self.offset).await?.1);
            }
            match &mut self.chunks {
                Some(chunks) => chunks.message().await.map_err(status_to_error),
                None => Ok(None),
            }
        });
        let chunk = chunk.await?.map(|message| message.chunk).unwrap_or_default();
        if chunk.is_empty() {
            return Err(RequestError::local(Reason::Transport, "the stream ended before the state"));
        }
        self.digest.update(&chunk);
        self.offset += chunk.len() as u64;
        self.timeout.record_progress();
        self.backoff.reset();
        let ended = self.offset >= length;
        if ended && (self.offset > length || self.digest.clone().finalize() != digest) {
            let message = "the received state does not match the digest in the log: fetch it again";
            return Err(RequestError::local(Reason::Damaged, message));
        }
        (self.checkpoints.observer)(Progress::Fetched(self.offset));
        Ok(chunk)
    }

    /// Writes the whole state to `target` and flushes it.
    ///
    /// # Errors
    /// See [`Fetched::chunk`] and [`CheckpointError`].
    pub async fn copy_to<W>(mut self, target: &mut W) -> Result<Checkpoint, CheckpointError>
    where
        W: AsyncWrite + Unpin,
    {
        while let Some(chunk) = self.chunk().await? {
            target.write_all(&chunk).await?;
        }
        target.flush().await?;
        Ok(self.checkpoint)
    }

    /// Converts the state into a stream of chunks, which ends with the first error.
    pub fn into_stream(self) -> impl futures::Stream<Item = Result<Bytes, RequestError>> + Send {
        futures::stream::try_unfold(self, |mut fetched| async move {
            let chunk = fetched.chunk().await?;
            Ok(chunk.map(|chunk| (chunk, fetched)))
        })
    }
}
