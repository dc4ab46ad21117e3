//! Drops the data of files that are in object storage (docs: design/storage.md, "Eviction"). It runs beside the worker, so that neither a
//! hanging store delays a seal, nor a long rewrite an eviction.

use super::peer::{evictable_at_leader, read_evictable};
use crate::replica::driver::Handle;
use crate::space::{Space, SpaceLevel, free_bytes};
use crate::transport::Context;
use std::time::Duration;
use synod_log::history::HistoryFile;
use synod_net::runtime::blocking::run_blocking;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// Interval of checks while the worker is busy.
const INTERVAL: Duration = Duration::from_secs(2);
/// What a copy of the tables must leave free for the WAL.
const MIN_FREE_BYTES: u64 = 2 << 20;

/// By how much the volume is more than half full, counting its reserves. The other half is for outages of the store.
pub(super) fn excess_bytes(space: &Space) -> u64 {
    (space.bytes().1 / 2).saturating_sub(space.headroom())
}

/// The evictions of one log.
#[derive(Default)]
pub(super) struct Evictor {
    due: Notify,
    /// Held from the read that permits an eviction until the data is gone.
    critical_section: Mutex<()>,
}

impl Evictor {
    pub(super) fn wake(&self) {
        self.due.notify_one();
    }

    /// No eviction is in progress while this is held. Otherwise a member could report a recall, and then drop the data.
    pub(super) async fn pause(&self) -> MutexGuard<'_, ()> {
        self.critical_section.lock().await
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self, context: &Context, handle: &Handle) {
        let mut has_warned = false;
        loop {
            match self.evict_next(context, handle).await {
                Ok(true) => {
                    has_warned = false;
                    continue;
                }
                Err(error) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!(error, "a history file cannot be evicted; retrying");
                }
                _ => {}
            }
            drop(tokio::time::timeout(INTERVAL, self.due.notified()).await);
        }
    }

    /// Returns whether it has evicted a file.
    async fn evict_next(&self, context: &Context, handle: &Handle) -> Result<bool, String> {
        let (store, space) = (handle.history_store().clone(), context.shared.space().clone());
        // Such a member drops entries, so it gets no read point, and does not learn which files are verified.
        let is_stuck = space.level() == SpaceLevel::Spent && !handle.summary().leads;
        let evictable = || async {
            if is_stuck { evictable_at_leader(context).await } else { read_evictable(handle).await }
        };
        let file = if is_stuck {
            let (digests, history) = (evictable().await, handle.watch_history().borrow().clone());
            history
                .manifest
                .files
                .iter()
                .find(|file| store.has(file) && digests.contains(&file.digest))
                .cloned()
        } else {
            next_file(handle, excess_bytes(&space)).await
        };
        let Some(file) = file else { return Ok(false) };
        store.cold().confirm(&file).await.map_err(|error| error.to_string())?;
        let _guard = self.pause().await;
        if !evictable().await.contains(&file.digest) || !store.has(&file) {
            return Ok(false);
        }
        run_blocking(move || {
            let needed = file.length - file.layout.data_bytes + MIN_FREE_BYTES;
            if free_bytes(space.dir()).is_none_or(|free| free >= needed) {
                store.evict(&file).map_err(|error| error.to_string())?;
            } else {
                // The repair fetches the tables when there is space.
                store.remove(&file.digest).map_err(|error| error.to_string())?;
            }
            store.metrics().history_evictions.inc();
            space.refresh();
            Ok(true)
        })
        .await
    }
}

async fn next_file(handle: &Handle, excess_bytes: u64) -> Option<HistoryFile> {
    if !handle.watch_history().borrow().tiering.is_enabled {
        return None;
    }
    let store = handle.history_store().clone();
    handle
        .inspect(move |state| state.next_eviction(excess_bytes, |file| store.local_copy(file)).cloned())
        .await
        .ok()??
}
