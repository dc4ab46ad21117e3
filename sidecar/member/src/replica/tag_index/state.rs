//! What the readers of one index and the indexer share.

use super::watches::Watches;
use crate::replica::entry_cache::EntryCache;
use crate::replica::memory_budget::MemoryBudget;
use crate::replica::telemetry::Metrics;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use synod_files::index::{Error, Options};
use tokio::sync::Notify;

/// One log's index, and the signals between its tasks.
#[derive(Debug)]
pub struct State {
    /// The applied position and the trim point.
    pub(super) log: Arc<EntryCache>,
    pub metrics: Arc<Metrics>,
    pub index: synod_files::index::Index,
    pub(crate) watches: Watches,
    /// Tells readers that the index has grown or stalled.
    pub(crate) progress: Notify,
    /// Tells the feeder that the index has a hole, or room for more postings.
    pub(crate) feeder: Notify,
    /// Tells the feeder that a reader or a watch waits for new entries to be indexed.
    pub(crate) demand: Notify,
    /// Tells the compactor that a memtable is full.
    pub(crate) compactor: Notify,
    /// Whether the compactor's last step could not write a memtable.
    pub(crate) cannot_write: AtomicBool,
    /// The entry that the feeder cannot read from the log; 0 if there is none.
    pub(crate) unreadable: AtomicU64,
}

impl State {
    pub(super) fn new(log: Arc<EntryCache>, budget: MemoryBudget, metrics: Arc<Metrics>) -> State {
        let (watches, progress, feeder, demand, compactor, cannot_write, unreadable) = Default::default();
        let options = Options { filter_bytes: budget.bloom_filters(), ..Options::default() };
        let index = synod_files::index::Index::new(options);
        State { log, metrics, index, watches, progress, feeder, demand, compactor, cannot_write, unreadable }
    }

    /// Whether the index takes no postings until the disk has space, or a record of the log is repaired.
    pub(crate) fn is_stalled(&self) -> bool {
        self.cannot_write.load(Ordering::Acquire) && self.index.missing().is_none()
            || self.unreadable_entry().is_some()
    }

    /// The entry at which the index has stopped because the log cannot be read.
    pub fn unreadable_entry(&self) -> Option<u64> {
        Some(self.unreadable.load(Ordering::Acquire))
            .filter(|index| *index >= self.log.first_unsealed().0.max(1))
    }

    /// Logs an error of the index, and starts the rebuild after damage.
    pub(crate) fn report(&self, error: &Error) {
        tracing::warn!(%error, "a part of the tag index is not usable");
        if matches!(error, Error::Damaged { .. }) {
            self.metrics.index_damaged.inc();
            self.feeder.notify_one();
        }
    }
}
