//! Reads and verifies a copy on this disk.

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use std::sync::Arc;
use synod_files::store::ContentHasher;
use synod_log::history::Content;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::rate_limit::RateLimiter;

/// An open file. It stays readable when it is removed or replaced.
pub(crate) trait LocalFile: Send + Sync {
    /// The number of bytes that the digest covers.
    fn length(&self) -> u64;

    /// Reads at least one byte at an offset below the length. Returns `None` if that fails, and reports any damage. Blocks.
    fn read(&self, offset: u64) -> Option<Bytes>;

    /// Stops counting the copy and offering it to peers, and has it repaired. Blocks.
    fn report_damage(&self, why: &str);
}

/// [`LocalFile::read`], on a thread that may block.
pub(crate) async fn read(file: &Arc<dyn LocalFile>, offset: u64) -> Option<Bytes> {
    let file = file.clone();
    run_blocking(move || file.read(offset)).await
}

/// Limits the rate of reads in the background, and counts their bytes.
pub(crate) struct Pacer {
    pub(crate) limiter: RateLimiter,
    pub(crate) bytes: Counter,
}

impl Pacer {
    /// Counts bytes, and waits until the rate allows them.
    pub(crate) async fn acquire(&self, bytes: usize) {
        self.bytes.inc_by(bytes as u64);
        self.limiter.acquire(bytes).await;
    }
}

/// Reads a whole file, and returns whether its content `is_expected`. Reports the file as damaged if it is not.
pub(crate) async fn verify(
    file: Arc<dyn LocalFile>,
    is_expected: impl FnOnce(Content) -> bool,
    pacer: Option<&Pacer>,
) -> bool {
    let mut hasher = ContentHasher::default();
    while hasher.length() < file.length() {
        let Some(bytes) = read(&file, hasher.length()).await else { return false };
        if let Some(pacer) = pacer {
            pacer.acquire(bytes.len()).await;
        }
        hasher = run_blocking(move || {
            hasher.update(&bytes);
            hasher
        })
        .await;
    }
    if is_expected(hasher.content()) {
        return true;
    }
    run_blocking(move || file.report_damage("its length or SHA-256 differs from what the log lists")).await;
    false
}
