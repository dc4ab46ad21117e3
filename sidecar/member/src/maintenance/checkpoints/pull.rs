//! Gets a checkpoint from a peer that has it: to this disk, or through to a client.

use super::file::{CheckpointWriter, FileId, WriteLock};
use super::{Checkpoints, Error, LocalCheckpoint, to_proto};
use crate::maintenance::transfer::{self, next_chunk};
use bytes::Bytes;
use futures::Stream;
use synod_log::MemberId;
use synod_log::value::Checkpoint;
use synod_net::runtime::blocking::run_blocking;
use synod_proto::peer::v1::peer_checkpoints_client::PeerCheckpointsClient;
use synod_proto::peer::v1::{Between, FileChunk, ReadCheckpointRequest};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

impl Checkpoints {
    /// The header of each message between members.
    pub(super) fn between(&self, to: MemberId) -> Result<Between, Error> {
        self.0.context.between(to).ok_or(Error::NotActive)
    }

    /// Opens a separate connection to `peer`: a large transfer must not delay a heartbeat.
    pub(super) async fn connect_to_peer(
        &self,
        peer: MemberId,
    ) -> Result<PeerCheckpointsClient<Channel>, Status> {
        let channel = self.0.context.channel(peer).await?;
        Ok(PeerCheckpointsClient::new(channel))
    }

    /// Opens a peer's copy of a checkpoint.
    async fn open_at_peer(
        &self,
        peer: MemberId,
        checkpoint: &Checkpoint,
        offset: u64,
    ) -> Result<Streaming<FileChunk>, Status> {
        let between = self.between(peer).map_err(|error| Status::failed_precondition(error.to_string()))?;
        let request =
            ReadCheckpointRequest { between: Some(between), checkpoint: Some(to_proto(checkpoint)), offset };
        transfer::open(async { self.connect_to_peer(peer).await?.read(request).await }).await
    }

    /// Fetches the checkpoint to this disk if it is missing, from `first` or any other member that has it. An
    /// interrupted transfer is resumed. Returns when the checkpoint is durable.
    pub(crate) async fn ensure_local(
        &self,
        checkpoint: Checkpoint,
        first: Option<MemberId>,
    ) -> Result<(), Error> {
        let write_lock = self.0.store.lock_for_write(FileId::of(&checkpoint)).await;
        self.0.store.renew(&checkpoint);
        let this = self.clone();
        let reader = run_blocking(move || this.open_reader(&checkpoint)).await;
        if reader.map_err(|error| self.0.store.failed(error))?.is_some() {
            return Ok(());
        }
        let mut why = "no peer is connected".to_owned();
        for peer in transfer::sources(&self.0.context, first) {
            match self.pull(&checkpoint, peer, write_lock.clone()).await {
                Ok(()) => {
                    tracing::info!(index = checkpoint.index.0, bytes = checkpoint.length, %peer, "a checkpoint was fetched");
                    return Ok(());
                }
                Err(PullError::Peer(status)) => why = format!("{peer}: {}", status.message()),
                Err(PullError::Local(error)) => return Err(error),
            }
        }
        Err(Error::NoSource(why))
    }

    /// Resumes the part on this disk with bytes from one peer.
    async fn pull(
        &self,
        checkpoint: &Checkpoint,
        peer: MemberId,
        write_lock: WriteLock,
    ) -> Result<(), PullError> {
        let (this, wanted) = (self.clone(), *checkpoint);
        let mut writer = run_blocking(move || this.0.store.resume(&wanted, write_lock)).await?;
        if writer.length() < checkpoint.length {
            let mut chunks = self.open_at_peer(peer, checkpoint, writer.length()).await?;
            while let Some(bytes) = next_chunk(&mut chunks).await? {
                self.0.metrics.checkpoint_bytes_received.inc_by(bytes.len() as u64);
                writer = self.push(writer, bytes, checkpoint.length).await?;
            }
        }
        if writer.length() < checkpoint.length {
            return Err(Status::unavailable("the stream ended before the end of the checkpoint").into());
        }
        Ok(self.commit_file(writer, checkpoint).await?)
    }

    /// Appends bytes to a file in progress, if the disk has space.
    pub(super) async fn push(
        &self,
        mut writer: CheckpointWriter,
        bytes: Bytes,
        length: u64,
    ) -> Result<CheckpointWriter, Error> {
        let this = self.clone();
        run_blocking(move || {
            if writer.length() + bytes.len() as u64 > length {
                writer.discard();
                return Err(Error::Mismatch);
            }
            let pushed = this.0.store.check_space(bytes.len() as u64);
            let pushed =
                pushed.and_then(|()| writer.push(&bytes).map_err(|error| this.0.store.failed(error)));
            match pushed {
                Ok(()) => Ok(writer),
                // Nothing incomplete may remain on a full disk.
                Err(error) => {
                    writer.discard();
                    Err(error)
                }
            }
        })
        .await
    }

    /// Called when all bytes are there: makes the file a durable checkpoint, or removes it
    /// if its digest is wrong.
    pub(super) async fn commit_file(
        &self,
        writer: CheckpointWriter,
        checkpoint: &Checkpoint,
    ) -> Result<(), Error> {
        let (this, wanted) = (self.clone(), *checkpoint);
        run_blocking(move || {
            if writer.length() != wanted.length || writer.digest() != wanted.digest {
                writer.discard();
                return Err(Error::Mismatch);
            }
            let store = &this.0.store;
            writer.finish(wanted.index).map_err(|error| store.failed(error))?;
            Ok(())
        })
        .await
    }

    /// Streams a checkpoint from `offset` on: from this disk, or else from a peer, continuing with another
    /// peer if one fails.
    pub fn read(
        &self,
        checkpoint: Checkpoint,
        offset: u64,
    ) -> impl Stream<Item = Result<Bytes, Error>> + Send + use<> {
        let source = Source::Unknown;
        let reading = CheckpointStream { checkpoints: self.clone(), checkpoint, offset, source };
        futures::stream::try_unfold(reading, |mut reading| async move {
            let bytes = reading.advance().await?;
            Ok(bytes.map(|bytes| (bytes, reading)))
        })
    }
}

/// Source of a reader's next bytes.
enum Source {
    /// No source yet, or the last one failed.
    Unknown,
    Local(LocalCheckpoint),
    Peer(Streaming<FileChunk>),
}

struct CheckpointStream {
    checkpoints: Checkpoints,
    checkpoint: Checkpoint,
    offset: u64,
    source: Source,
}

impl CheckpointStream {
    async fn advance(&mut self) -> Result<Option<Bytes>, Error> {
        if self.offset >= self.checkpoint.length {
            return Ok(None);
        }
        let bytes = match &mut self.source {
            Source::Local(local) => local.read(self.offset).await,
            Source::Peer(chunks) => next_chunk(chunks).await.ok().flatten(),
            Source::Unknown => None,
        };
        if let Some(bytes) = bytes.filter(|bytes| self.fits(bytes)) {
            return Ok(Some(self.consume(bytes)));
        }
        self.source = Source::Unknown;
        if let Some(local) = self.checkpoints.open_local(self.checkpoint).await
            && let Some(bytes) = local.read(self.offset).await
        {
            self.source = Source::Local(local);
            return Ok(Some(self.consume(bytes)));
        }
        let mut why = "no peer is connected".to_owned();
        for peer in transfer::sources(&self.checkpoints.0.context, None) {
            let opened = async {
                let mut chunks = self.checkpoints.open_at_peer(peer, &self.checkpoint, self.offset).await?;
                Ok::<_, Status>((next_chunk(&mut chunks).await?, chunks))
            };
            match opened.await {
                Ok((Some(bytes), chunks)) if self.fits(&bytes) => {
                    self.source = Source::Peer(chunks);
                    return Ok(Some(self.consume(bytes)));
                }
                Ok(_) => why = format!("{peer} sent other bytes than were requested"),
                Err(status) => why = format!("{peer}: {}", status.message()),
            }
        }
        Err(Error::NoSource(why))
    }

    fn fits(&self, bytes: &Bytes) -> bool {
        self.offset + bytes.len() as u64 <= self.checkpoint.length
    }

    fn consume(&mut self, bytes: Bytes) -> Bytes {
        self.offset += bytes.len() as u64;
        bytes
    }
}

enum PullError {
    /// The attempt failed because of this peer: another may succeed.
    Peer(Status),
    /// The attempt failed because of this member: no other peer would help.
    Local(Error),
}

impl From<Status> for PullError {
    fn from(status: Status) -> Self {
        PullError::Peer(status)
    }
}

impl From<Error> for PullError {
    fn from(error: Error) -> Self {
        match error {
            // The peer sent wrong bytes, or a crash had left some.
            Error::Mismatch => {
                PullError::Peer(Status::data_loss("the local partial file does not match the digest"))
            }
            error => PullError::Local(error),
        }
    }
}
