//! Reads and scrubs the checkpoints on this disk.

use super::Checkpoints;
use super::file::{CheckpointReader, FileId, ReadError};
use crate::maintenance::file_store::local::{self, LocalFile, Pacer};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use synod_log::value::Checkpoint;
use synod_net::runtime::blocking::run_blocking;

impl Checkpoints {
    /// Opens the checkpoint on this disk; `None` if it is missing or damaged. Blocks.
    pub(crate) fn open_reader(&self, checkpoint: &Checkpoint) -> io::Result<Option<Arc<dyn LocalFile>>> {
        let file = self.open_file(FileId::of(checkpoint))?;
        Ok(file.filter(|file| file.length() == checkpoint.length))
    }

    /// Opens a file; `None` if it is missing, damaged or unreadable.
    pub(super) async fn open_local(&self, id: FileId) -> Option<Arc<dyn LocalFile>> {
        let this = self.clone();
        let opened = run_blocking(move || this.open_file(id)).await;
        opened.inspect_err(|error| warn_unreadable(id, error)).ok()?
    }

    /// Compares each complete file with the digest in its name, and has the damaged ones repaired. This includes unlisted
    /// files, because a member that has just started may not have applied their saves yet.
    pub(crate) async fn scrub(&self, pacer: &Pacer) {
        let this = self.clone();
        for id in run_blocking(move || this.0.store.complete_files()).await {
            if let Some(file) = self.open_local(id).await {
                local::verify(file, |content| content.digest.0 == id.digest, Some(pacer)).await;
            }
        }
    }

    fn open_file(&self, id: FileId) -> io::Result<Option<Arc<dyn LocalFile>>> {
        match self.0.store.open_reader(id) {
            Ok(reader) => Ok(Some(Arc::new(LocalCheckpoint { checkpoints: self.clone(), id, reader }))),
            Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) if error.is_damage() => self.quarantine(id, None, &error.to_string()).map(|()| None),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Moves a damaged file aside and wakes the worker. Blocks.
    fn quarantine(&self, id: FileId, reader: Option<&CheckpointReader>, why: &str) -> io::Result<()> {
        if self.0.store.quarantine(id, reader, why)? {
            self.0.metrics.checkpoints_damaged.inc();
        }
        self.0.wake.notify_one();
        Ok(())
    }
}

/// An open checkpoint. Each block is checked when it is read.
struct LocalCheckpoint {
    checkpoints: Checkpoints,
    id: FileId,
    reader: CheckpointReader,
}

impl LocalFile for LocalCheckpoint {
    fn length(&self) -> u64 {
        self.reader.length()
    }

    fn read(&self, offset: u64) -> Option<Bytes> {
        match self.reader.read(offset) {
            Ok(bytes) => return Some(bytes),
            Err(error) if error.is_damage() => self.report_damage(&error.to_string()),
            Err(error) => warn_unreadable(self.id, &error),
        }
        None
    }

    fn report_damage(&self, why: &str) {
        if let Err(error) = self.checkpoints.quarantine(self.id, Some(&self.reader), why) {
            warn_unreadable(self.id, &error);
        }
    }
}

fn warn_unreadable(id: FileId, error: &dyn std::error::Error) {
    tracing::warn!(%error, index = id.index.0, "a checkpoint cannot be read");
}
