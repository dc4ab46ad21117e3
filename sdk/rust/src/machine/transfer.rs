//! Moves snapshots between a machine and the log.
//!
//! A machine reads and writes streams with blocking calls, and the connection is asynchronous. A short channel of chunks joins
//! the two, so that a state of any size needs a few megabytes of memory.

use super::calls::{Fault, Method, Snapshot, guarded, read_chunk, unblock};
use crate::error::{CheckpointError, RequestError};
use crate::{Checkpoints, Fetched};
use bytes::{Buf, Bytes};
use std::io::{self, Cursor, Read};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;

/// The number of chunks that may wait between the machine and the connection.
const QUEUED_CHUNKS: usize = 2;

/// Why a snapshot has not reached the log, or a checkpoint has not become the machine's state.
#[derive(Debug)]
pub(super) enum TransferError {
    Machine(Fault),
    Log(RequestError),
}

pub(super) async fn upload(
    checkpoints: &Checkpoints,
    index: u64,
    snapshot: Snapshot,
) -> Result<(), TransferError> {
    let saved = match snapshot {
        Snapshot::Bytes(bytes) => checkpoints.save(index, Cursor::new(bytes)).await,
        Snapshot::Stream(stream) => {
            let (chunks, queue) = mpsc::channel(QUEUED_CHUNKS);
            let reading = unblock(move || send_chunks(stream, index, &chunks));
            let saving = checkpoints.save_stream(index, StreamReader::new(ReceiverStream::new(queue)));
            let ((), saved) = tokio::join!(reading, saving);
            saved
        }
    };
    saved.map(drop).map_err(|error| match error {
        CheckpointError::Request(error) => TransferError::Log(error),
        CheckpointError::Io(error) => {
            TransferError::Machine(Fault { method: Method::Snapshot, index, message: error.to_string() })
        }
    })
}

/// Reads a snapshot to its end, unless the upload ends first. A failure becomes the last item, so that a part is never saved.
fn send_chunks(mut stream: Box<dyn Read + Send>, index: u64, chunks: &mpsc::Sender<io::Result<Bytes>>) {
    let sent = guarded(Method::Snapshot, index, move || {
        loop {
            let chunk = read_chunk(&mut stream)?;
            if chunk.is_empty() || chunks.blocking_send(Ok(chunk.into())).is_err() {
                return Ok(());
            }
        }
    });
    if let Err(fault) = sent {
        // An upload that has ended already has its own error.
        drop(chunks.blocking_send(Err(io::Error::other(fault.message))));
    }
}

/// Downloads a checkpoint, and gives it to `restore` on a thread that may block. A stream is given at once, and bytes when they
/// are complete. Returns the result of `restore`, or the error of the download, which takes precedence.
pub(super) async fn download<T: Send + 'static>(
    mut fetched: Fetched,
    is_streamed: bool,
    restore: impl FnOnce(Snapshot) -> T + Send + 'static,
) -> Result<T, RequestError> {
    if !is_streamed {
        let mut bytes = Vec::new();
        while let Some(chunk) = fetched.chunk().await? {
            bytes.extend_from_slice(&chunk);
        }
        return Ok(unblock(move || restore(Snapshot::Bytes(bytes))).await);
    }
    let (chunks, queue) = mpsc::channel(QUEUED_CHUNKS);
    let stream = Download { queue, chunk: Bytes::new(), left: fetched.checkpoint().length };
    let restoring = unblock(move || restore(Snapshot::Stream(Box::new(stream))));
    let receiving = async move {
        while let Some(chunk) = fetched.chunk().await? {
            // The download continues even if the machine has stopped reading, because only its end verifies what was read.
            drop(chunks.send(chunk).await);
        }
        Ok(())
    };
    let (restored, received) = tokio::join!(restoring, receiving);
    received.map(|()| restored)
}

/// A checkpoint that is being downloaded, as a blocking stream. The last chunk arrives only if the whole checkpoint is intact.
struct Download {
    queue: mpsc::Receiver<Bytes>,
    chunk: Bytes,
    /// The number of bytes that have not arrived yet.
    left: u64,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.left > 0 {
            let broken = || io::Error::other("the download of the checkpoint has failed");
            self.chunk = self.queue.blocking_recv().ok_or_else(broken)?;
            self.left = self.left.saturating_sub(self.chunk.len() as u64);
        }
        let count = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_download(length: u64) -> io::Result<String> {
        let (chunks, queue) = mpsc::channel(QUEUED_CHUNKS);
        chunks.try_send("ab".into()).unwrap();
        chunks.try_send("c".into()).unwrap();
        drop(chunks);
        io::read_to_string(Download { queue, chunk: Bytes::new(), left: length })
    }

    #[test]
    fn a_download_that_breaks_off_does_not_look_like_a_shorter_state() {
        assert_eq!(read_download(3).unwrap(), "abc");
        assert!(read_download(4).is_err());
    }

    #[test]
    fn a_snapshot_that_panics_does_not_look_like_a_shorter_state() {
        struct Panics;
        impl Read for Panics {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("the file is gone")
            }
        }
        let (chunks, mut queue) = mpsc::channel(QUEUED_CHUNKS);
        send_chunks(Box::new(Panics), 7, &chunks);
        assert_eq!(queue.try_recv().unwrap().unwrap_err().to_string(), "panic: the file is gone");
    }
}
