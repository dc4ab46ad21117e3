//! Cold reads: the bytes of evicted files, from object storage through a cache (docs: design/storage.md, "Cold reads").
//!
//! A request belongs to the cache, not to a reader. So readers share it, and one that gives up finds the bytes when it retries.

use super::read_ahead::ReadAhead;
use super::tier::Tier;
use crate::replica::telemetry::Metrics;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use synod_archive::{Error, Result};
use synod_log::Digest;
use synod_log::history::HistoryFile;
use synod_net::runtime::task::spawn;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

const CACHE_BYTES: u64 = 32 << 20;
/// An extent counts at least this much against the cache, which bounds their number.
const MIN_EXTENT_BYTES: u64 = 16 << 10;
/// The largest request.
pub(crate) const REQUEST_BYTES: u64 = 2 << 20;
/// The bound of the requests in flight: in bytes, and in number.
const IN_FLIGHT_BYTES: u64 = 16 << 20;
const IN_FLIGHT_REQUESTS: u64 = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A request that fails is repeated at most this often.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The error of a wait for the store that has ended without a response.
pub(crate) fn timed_out() -> Error {
    Error::Store("it has not responded in time".into())
}

/// A range of a file, requested or received. Dropping its last clone cancels the request.
#[derive(Clone, Debug)]
struct Extent {
    bytes: Range<u64>,
    response: watch::Receiver<Option<Result<Bytes>>>,
    requested_at: Instant,
    used_at: Instant,
}

impl Extent {
    fn memory(&self) -> u64 {
        (self.bytes.end - self.bytes.start).max(MIN_EXTENT_BYTES)
    }

    fn is_retry_due(&self) -> bool {
        matches!(*self.response.borrow(), Some(Err(_))) && self.requested_at.elapsed() >= RETRY_INTERVAL
    }
}

/// A range of a file that is cached or on its way.
pub(crate) struct PendingRead {
    bytes: Range<u64>,
    extents: Vec<Extent>,
}

impl PendingRead {
    /// The time since the newest of its requests began.
    pub(crate) fn age(&self) -> Duration {
        self.extents.iter().map(|extent| extent.requested_at.elapsed()).min().unwrap_or_default()
    }

    /// The result, if it has arrived. It is a copy, so that it keeps no larger extent in memory.
    pub(crate) fn try_get(&self) -> Option<Result<Bytes>> {
        let Range { start, end } = self.bytes;
        let mut all = Vec::with_capacity((end - start) as usize);
        for Extent { bytes, response, .. } in &self.extents {
            let [from, to] = [start, end].map(|at| (at.clamp(bytes.start, bytes.end) - bytes.start) as usize);
            match response.borrow().as_ref()? {
                Ok(received) => all.extend_from_slice(&received[from..to]),
                Err(error) => return Some(Err(error.clone())),
            }
        }
        Some(Ok(all.into()))
    }

    /// Waits for the result until the deadline.
    pub(crate) async fn get(mut self, deadline: Instant) -> Result<Bytes> {
        for extent in &mut self.extents {
            drop(tokio::time::timeout_at(deadline, extent.response.wait_for(Option::is_some)).await);
        }
        self.try_get().unwrap_or_else(|| Err(timed_out()))
    }
}

/// The access of one log to its tier.
#[derive(Debug)]
pub struct ColdStore {
    /// Weak, because the tier refers to the member.
    tier: OnceLock<Weak<dyn Tier>>,
    /// By file and end. Those of a file are disjoint.
    extents: Mutex<BTreeMap<(Digest, u64), Extent>>,
    scans: Mutex<ReadAhead>,
    in_flight: Semaphore,
    is_failing: AtomicBool,
    metrics: Arc<Metrics>,
}

impl ColdStore {
    pub(super) fn new(metrics: Arc<Metrics>) -> Arc<ColdStore> {
        let (tier, extents, scans, is_failing) = Default::default();
        let in_flight = Semaphore::new(IN_FLIGHT_BYTES as usize);
        Arc::new(ColdStore { tier, extents, scans, in_flight, is_failing, metrics })
    }

    pub(crate) fn set_tier(&self, tier: &Arc<dyn Tier>) {
        self.tier.get_or_init(|| Arc::downgrade(tier));
    }

    pub fn tier(&self) -> Result<Arc<dyn Tier>> {
        self.tier
            .get()
            .and_then(Weak::upgrade)
            .ok_or_else(|| Error::local("this member is starting or stopping"))
    }

    pub fn cache_bytes(&self) -> u64 {
        self.extents.lock().values().map(Extent::memory).sum()
    }

    /// Whether a read has failed since the last one that succeeded.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    pub(crate) fn note_failure(&self, error: &Error) {
        self.metrics.history_cold_failures.inc();
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            tracing::warn!(%error, "evicted entries cannot be read from object storage");
        }
    }

    /// [`Tier::confirm`] with a timeout.
    pub(crate) async fn confirm(&self, file: &HistoryFile) -> Result<()> {
        tokio::time::timeout(REQUEST_TIMEOUT, self.tier()?.confirm(file)).await.map_err(|_| timed_out())?
    }

    /// Reads at most [`REQUEST_BYTES`], without the cache.
    pub(crate) async fn download(&self, file: &HistoryFile, bytes: Range<u64>) -> Result<Bytes> {
        let length = bytes.end - bytes.start;
        let read = async {
            // The semaphore is never closed.
            let _permit =
                self.in_flight.acquire_many(length.max(IN_FLIGHT_BYTES / IN_FLIGHT_REQUESTS) as u32).await;
            self.tier()?.read(file, bytes).await
        };
        let received = tokio::time::timeout(REQUEST_TIMEOUT, read).await.map_err(|_| timed_out())??;
        if received.len() as u64 != length {
            return Err(Error::Store("its response has the wrong length".into()));
        }
        self.is_failing.store(false, Ordering::Relaxed);
        Ok(received)
    }

    fn request(self: &Arc<Self>, file: &HistoryFile, bytes: Range<u64>) -> Extent {
        let (this, file, range) = (self.clone(), file.clone(), bytes.clone());
        let ((sender, response), now) = (watch::channel(None), Instant::now());
        self.metrics.history_cold_requests.inc();
        spawn(async move {
            let result = tokio::select! {
                result = this.download(&file, range) => result,
                () = sender.closed() => return,
            };
            match &result {
                Ok(bytes) => drop(this.metrics.history_cold_read_bytes.inc_by(bytes.len() as u64)),
                Err(error) => this.note_failure(error),
            }
            sender.send_replace(Some(result));
        });
        Extent { bytes, response, requested_at: now, used_at: now }
    }

    /// Requests what the cache lacks of a range. Dropping the result makes it a prefetch.
    pub(crate) fn read(self: &Arc<Self>, file: &HistoryFile, bytes: Range<u64>) -> PendingRead {
        let (mut cache, mut extents, mut at) = (self.extents.lock(), Vec::new(), bytes.start);
        let mut has_grown = false;
        while at < bytes.end {
            let next = cache.range_mut((file.digest, at + 1)..=(file.digest, u64::MAX)).next();
            match next.map(|(key, extent)| (*key, extent)) {
                Some((key, extent)) if extent.is_retry_due() => drop(cache.remove(&key)),
                Some((_, extent)) if extent.bytes.start <= at => {
                    (at, extent.used_at) = (extent.bytes.end, Instant::now());
                    extents.push(extent.clone());
                }
                next => {
                    let end = next
                        .map_or(u64::MAX, |(_, extent)| extent.bytes.start)
                        .min(bytes.end)
                        .min(at + REQUEST_BYTES);
                    cache.insert((file.digest, end), self.request(file, at..end));
                    has_grown = true;
                }
            }
        }
        let mut memory: u64 = if has_grown { cache.values().map(Extent::memory).sum() } else { 0 };
        while memory > CACHE_BYTES
            && let Some((&oldest, extent)) = cache.iter().min_by_key(|(_, extent)| extent.used_at)
        {
            memory -= extent.memory();
            cache.remove(&oldest);
        }
        PendingRead { bytes, extents }
    }

    /// Records the read of a page, by its position among the data of all files. Returns what to prefetch, if it continues a scan.
    pub(crate) fn note_page(&self, page: Range<u64>) -> Option<Range<u64>> {
        self.scans.lock().advance(page, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::BoxFuture;
    use synod_log::history::Content;

    /// Each byte is its offset. Requests beyond the first 256 hang.
    #[derive(Default)]
    struct FakeTier(Mutex<Vec<Range<u64>>>);

    impl Tier for FakeTier {
        fn repair(&self, file: &HistoryFile) -> BoxFuture<'static, synod_archive::Result<()>> {
            self.confirm(file)
        }

        fn read(&self, _: &HistoryFile, bytes: Range<u64>) -> BoxFuture<'static, Result<Bytes>> {
            self.0.lock().push(bytes.clone());
            Box::pin(async move {
                if bytes.end > 256 {
                    std::future::pending().await
                } else {
                    Ok(bytes.map(|at| at as u8).collect())
                }
            })
        }

        fn confirm(&self, _: &HistoryFile) -> BoxFuture<'static, Result<()>> {
            Box::pin(async { Ok(()) })
        }
    }

    #[tokio::test]
    async fn only_gaps_are_requested_and_a_hanging_store_takes_bounded_memory() {
        let (store, tier) = (ColdStore::new(Arc::default()), Arc::<FakeTier>::default());
        store.set_tier(&(tier.clone() as Arc<dyn Tier>));
        let content = Content { length: 1 << 30, digest: Digest([1; 32]) };
        let file = HistoryFile::new(Default::default(), content, Default::default());
        for bytes in [10..20, 30..40, 12..15, 5..50, 19..31] {
            let read = store.read(&file, bytes.clone()).get(Instant::now() + REQUEST_TIMEOUT).await.unwrap();
            assert!(read.into_iter().map(u64::from).eq(bytes));
        }
        assert_eq!(std::mem::take(&mut *tier.0.lock()), [10..20, 30..40, 5..10, 20..30, 40..50]);

        let hanging = store.read(&file, 1 << 20..201 << 20);
        assert_eq!(hanging.get(Instant::now() + Duration::from_millis(10)).await, Err(timed_out()));
        assert_eq!(store.cache_bytes(), CACHE_BYTES);
        assert!(tier.0.lock().len() as u64 <= IN_FLIGHT_BYTES / REQUEST_BYTES);
    }
}
