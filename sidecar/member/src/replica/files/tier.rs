//! What history needs of object storage.

use bytes::Bytes;
use futures::future::BoxFuture;
use std::ops::Range;
use synod_archive::Result;
use synod_log::history::HistoryFile;

/// The archive's copies of the history files. The futures have no timeout, and are cancelled when they are dropped.
pub trait Tier: Send + Sync {
    /// Reads a range of a file's bytes.
    fn read(&self, file: &HistoryFile, bytes: Range<u64>) -> BoxFuture<'static, Result<Bytes>>;

    /// Checks that the archive still has the file.
    fn confirm(&self, file: &HistoryFile) -> BoxFuture<'static, Result<()>>;

    /// Rebuilds the archive's copy from its older objects if necessary. `Error::Missing` means that none of them has the entries.
    fn repair(&self, file: &HistoryFile) -> BoxFuture<'static, Result<()>>;
}
