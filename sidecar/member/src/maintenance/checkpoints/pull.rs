//! Gets a checkpoint from a peer that has it: to this disk, or through to a client.

use super::file::{CheckpointWriter, FileId, WriteLock};
use super::{Checkpoints, Error, to_proto};
use crate::maintenance::file_store::fetch::{Destination, Download, FetchError};
use crate::maintenance::file_store::local::{self, LocalFile};
use crate::maintenance::file_store::transfer::{self, next_chunk};
use bytes::Bytes;
use futures::Stream;
use std::sync::Arc;
use synod_log::MemberId;
use synod_log::value::Checkpoint;
use synod_net::runtime::blocking::run_blocking;
use synod_proto::peer::v1::FileChunk;
use synod_proto::peer::v1::read_file_request::File;
use tonic::{Status, Streaming};

impl Checkpoints {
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
        let part = Part { checkpoints: self.clone(), checkpoint, writer: None, write_lock };
        let download = Download::new(part, checkpoint.length);
        match download.fetch_from_peers(&self.0.context, File::Checkpoint(to_proto(&checkpoint)), first).await
        {
            Ok(()) => {
                tracing::info!(
                    index = checkpoint.index.0,
                    bytes = checkpoint.length,
                    "a checkpoint was fetched"
                );
                Ok(())
            }
            Err(FetchError::Source(why)) => Err(Error::NoSource(why)),
            Err(FetchError::Local(error)) => Err(error),
        }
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
    Local(Arc<dyn LocalFile>),
    Peer(Box<Streaming<FileChunk>>),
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
            Source::Local(file) => local::read(file, self.offset).await,
            Source::Peer(chunks) => next_chunk(chunks).await.ok().flatten(),
            Source::Unknown => None,
        };
        if let Some(bytes) = bytes.filter(|bytes| self.fits(bytes)) {
            return Ok(Some(self.consume(bytes)));
        }
        self.source = Source::Unknown;
        if let Some(file) = self.checkpoints.open_local(FileId::of(&self.checkpoint)).await
            && file.length() == self.checkpoint.length
            && let Some(bytes) = local::read(&file, self.offset).await
        {
            self.source = Source::Local(file);
            return Ok(Some(self.consume(bytes)));
        }
        let mut why = "no peer is connected".to_owned();
        for peer in transfer::sources(&self.checkpoints.0.context, None) {
            let opened = async {
                let file = File::Checkpoint(to_proto(&self.checkpoint));
                let rest = self.checkpoint.length - self.offset;
                let mut chunks = transfer::request(&self.checkpoints.0.context, peer, file, rest).await?;
                Ok::<_, Status>((next_chunk(&mut chunks).await?, chunks))
            };
            match opened.await {
                Ok((Some(bytes), chunks)) if self.fits(&bytes) => {
                    self.source = Source::Peer(Box::new(chunks));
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

/// A checkpoint that is being fetched. Its file outlives the download, and an upload of the same state can complete it.
struct Part {
    checkpoints: Checkpoints,
    checkpoint: Checkpoint,
    writer: Option<CheckpointWriter>,
    write_lock: WriteLock,
}

impl Part {
    fn take_writer(&mut self) -> Result<CheckpointWriter, Error> {
        match self.writer.take() {
            Some(writer) => Ok(writer),
            None => self.checkpoints.0.store.resume(&self.checkpoint, self.write_lock.clone()),
        }
    }
}

impl Destination for Part {
    type Error = Error;

    fn resume(&mut self) -> Result<u64, Error> {
        let writer = self.take_writer()?;
        Ok(self.writer.insert(writer).length())
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.checkpoints.0.metrics.checkpoint_bytes_received.inc_by(bytes.len() as u64);
        let writer = self.take_writer()?;
        self.writer = Some(self.checkpoints.0.store.push(writer, bytes)?);
        Ok(())
    }

    fn commit(&mut self) -> Result<bool, Error> {
        let writer = self.take_writer()?;
        match self.checkpoints.0.store.commit(writer, &self.checkpoint) {
            Ok(()) => Ok(true),
            Err(Error::Mismatch) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
