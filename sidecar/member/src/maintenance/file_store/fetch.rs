//! Receives a file. If a source fails, the next one continues at the same offset.

use super::transfer;
use crate::transport::Context;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use parking_lot::Mutex;
use std::sync::Arc;
use synod_log::MemberId;
use synod_net::runtime::blocking::run_blocking;
use synod_proto::peer::v1::read_file_request::File;

/// The partial copy that a download writes. All methods block.
pub(crate) trait Destination: Send + 'static {
    /// A failure of this member, such as a full disk.
    type Error: Send + 'static;

    /// Prepares for the next source, and returns how many bytes are here already.
    fn resume(&mut self) -> Result<u64, Self::Error>;

    /// Appends bytes.
    fn push(&mut self, bytes: &[u8]) -> Result<(), Self::Error>;

    /// Makes the complete copy durable. If it does not match its digest, discards it and returns `false`.
    fn commit(&mut self) -> Result<bool, Self::Error>;
}

/// Why a download has failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FetchError<E> {
    /// Another source may succeed.
    #[error("{0}")]
    Source(String),
    /// No other source would help.
    #[error("{0}")]
    Local(E),
}

/// The bytes that a source sends, or why it has failed.
pub(crate) type SourceStream<'a> = BoxStream<'a, Result<Bytes, String>>;

/// The download of one copy, from any number of sources.
pub(crate) struct Download<D> {
    /// Shared with the thread that writes, which finishes its step when the download is cancelled.
    destination: Arc<Mutex<D>>,
    length: u64,
}

impl<D: Destination> Download<D> {
    /// A download of the last `length` bytes of a file.
    pub(crate) fn new(destination: D, length: u64) -> Download<D> {
        Download { destination: Arc::new(Mutex::new(destination)), length }
    }

    /// Tries `first` and then all connected peers, and returns when the copy is durable.
    pub(crate) async fn fetch_from_peers(
        &self,
        context: &Context,
        file: File,
        first: Option<MemberId>,
    ) -> Result<(), FetchError<D::Error>> {
        let mut failures = Vec::new();
        for peer in transfer::sources(context, first) {
            match self.fetch(|rest| read_at_peer(context, peer, file.clone(), rest)).await {
                Err(FetchError::Source(why)) => failures.push(format!("{peer}: {why}")),
                result => return result,
            }
        }
        let why = if failures.is_empty() { "no peer is connected".into() } else { failures.join("; ") };
        Err(FetchError::Source(why))
    }

    /// Completes the copy from one source, and returns when it is durable. `open` gets the number of missing bytes.
    pub(crate) async fn fetch<'a>(
        &self,
        open: impl Fn(u64) -> SourceStream<'a>,
    ) -> Result<(), FetchError<D::Error>> {
        // If a resumed copy is wrong, the previous source or a crash may be to blame. So this source gets a second
        // attempt, from the beginning.
        for _ in 0..2 {
            let offset = self.write(D::resume).await?;
            let rest = self.length - offset;
            if rest > 0 {
                self.receive(open(rest), rest).await?;
            }
            if self.write(D::commit).await? {
                return Ok(());
            }
            if offset == 0 {
                break;
            }
        }
        Err(FetchError::Source("its copy does not match the SHA-256".into()))
    }

    async fn receive(&self, mut source: SourceStream<'_>, mut rest: u64) -> Result<(), FetchError<D::Error>> {
        while rest > 0 {
            let Some(bytes) = source.try_next().await.map_err(FetchError::Source)? else {
                return Err(FetchError::Source("its copy is too short".into()));
            };
            if bytes.len() as u64 > rest {
                return Err(FetchError::Source("its copy is too long".into()));
            }
            rest -= bytes.len() as u64;
            self.write(move |destination| destination.push(&bytes)).await?;
        }
        Ok(())
    }

    async fn write<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut D) -> Result<T, D::Error> + Send + 'static,
    ) -> Result<T, FetchError<D::Error>> {
        let destination = self.destination.clone();
        run_blocking(move || step(&mut destination.lock())).await.map_err(FetchError::Local)
    }
}

fn read_at_peer(context: &Context, peer: MemberId, file: File, last_bytes: u64) -> SourceStream<'_> {
    let response = transfer::request(context, peer, file, last_bytes).map_ok(|chunks| {
        stream::try_unfold(chunks, |mut chunks| async move {
            let bytes = transfer::next_chunk(&mut chunks).await?;
            Ok(bytes.map(|bytes| (bytes, chunks)))
        })
    });
    response.try_flatten_stream().map_err(|status| status.message().to_owned()).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "abcdef";

    impl Destination for Vec<u8> {
        type Error = ();

        fn resume(&mut self) -> Result<u64, ()> {
            Ok(self.len() as u64)
        }

        fn push(&mut self, bytes: &[u8]) -> Result<(), ()> {
            self.extend_from_slice(bytes);
            Ok(())
        }

        fn commit(&mut self) -> Result<bool, ()> {
            Ok(std::mem::take(self) == FILE.as_bytes())
        }
    }

    /// Tries the copies in turn, of which only the last may succeed. Returns the offset of each request.
    async fn requested_offsets(copies: &[&'static str]) -> Vec<usize> {
        let download = Download::new(Vec::<u8>::new(), FILE.len() as u64);
        let offsets = Mutex::new(Vec::new());
        for (number, &copy) in (1..).zip(copies) {
            let fetched = download.fetch(|rest| {
                let offset = FILE.len() - rest as usize;
                offsets.lock().push(offset);
                stream::iter([Ok(Bytes::from(&copy[offset..]))]).boxed()
            });
            assert_eq!(fetched.await.is_ok(), number == copies.len(), "{copy}");
        }
        offsets.into_inner()
    }

    #[tokio::test]
    async fn next_source_continues_at_the_same_offset() {
        assert_eq!(requested_offsets(&["ab", "abcd", FILE]).await, [0, 2, 4]);
    }

    #[tokio::test]
    async fn source_is_not_blamed_for_the_bytes_of_another() {
        assert_eq!(requested_offsets(&["aX", FILE]).await, [0, 2, 0]);
    }

    #[tokio::test]
    async fn wrong_copies_are_rejected() {
        assert_eq!(requested_offsets(&["abcdeX", "abcdefg", FILE]).await, [0, 0, 0]);
    }
}
