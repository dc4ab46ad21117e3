//! Keeps the tag index in step with the log (docs: design/storage.md, "The tag index").
//!
//! ```text
//!  applied entries --> feeder --> memtables --> compactor --> runs in DATA/index
//!                        |            \------- views -------/
//!                        +--> watches
//! ```
//! No write of the log waits for any of this.

mod page;
mod scrub;
mod searches;

pub(crate) use scrub::compare_with_log;
pub use searches::find_key;

use crate::replica::driver::Handle;
use crate::replica::log_view;
use crate::replica::shared::Shared;
use crate::space::{self, Space};
use crate::storage::StorageError;
use page::Page;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use synod_files::index::{Compactor, Error, Progress, SpaceBudget, Span};
use synod_net::runtime::blocking::run_blocking;
use tokio::time::sleep;

/// The index's folder in the data directory.
pub(crate) const FOLDER: &str = "index";
/// How long new entries collect while nobody waits for their postings, so that appends do not wake this task each time.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Interval of checks for trims and free space, and of attempts after an error.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of entries after which a memtable is written. It bounds what a restart reads from the log.
const MEMTABLE_LOG_BYTES: usize = 64 << 20;

/// Maintains the index of each log that this process has, one after another.
pub async fn run(shared: Arc<Shared>) {
    let mut identity = shared.identity();
    loop {
        identity.mark_unchanged();
        let handle = shared.handle();
        let tombstones = unless_stopped(&handle, log_view::load_tombstones(&handle));
        tokio::join!(maintain(&handle, shared.space()), searches::run_searches(&handle), tombstones);
        // Another log has another identity. The sender lives as long as `shared`.
        drop(identity.changed().await);
    }
}

/// Maintains the index until the driver ends. No step on the disk is cancelled, so the next log's index has the folder
/// to itself.
async fn maintain(handle: &Handle, space: &Space) {
    let Some(compactor) = load(handle, space).await else { return };
    if unless_stopped(handle, wait_for_first_term(handle)).await.is_some() {
        tokio::join!(unless_stopped(handle, feed(handle)), compact(handle, space, compactor));
    }
}

async fn unless_stopped<T>(handle: &Handle, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = handle.stopped() => None,
        done = work => Some(done),
    }
}

/// Loads the runs that belong to this log, and deletes the others. `None` if the driver ends first.
async fn load(handle: &Handle, space: &Space) -> Option<Compactor> {
    let (state, mut positions) = (handle.tag_index().state(), handle.watch());
    // A member with entries knows its cluster.
    let has_entries = async { positions.wait_for(|position| position.index.0 > 0).await.is_ok() };
    unless_stopped(handle, has_entries).await?;
    let status = handle.status().await.ok()?.status;
    let owner = format!("{} {}", status.cluster?, status.member);
    loop {
        let (index, owner) = (state.index.clone(), owner.clone());
        let (folder, applied) = (space.dir().join(FOLDER), handle.recovered_index());
        let cache = handle.history_store().cache().clone();
        match run_blocking(move || Compactor::open(&index, &folder, owner.as_bytes(), applied.0, &cache))
            .await
        {
            Ok((compactor, damage)) => {
                damage.iter().for_each(|error| state.report(error));
                return Some(compactor);
            }
            Err(error) => state.report(&error),
        }
        unless_stopped(handle, sleep(CHECK_INTERVAL)).await?;
    }
}

async fn wait_for_first_term(handle: &Handle) {
    let (state, mut positions) = (handle.tag_index().state(), handle.watch());
    loop {
        let first_tagged = positions.borrow_and_update().first_tagged;
        if let Some(last) = first_tagged.0.checked_sub(1) {
            state.index.trim(last);
            return state.watches.announce(Span { first: 1, last }, &[]);
        }
        sleep(BATCH_INTERVAL).await;
        // The handle keeps the sender alive.
        drop(positions.changed().await);
    }
}

/// Fills the first hole of the index, which is usually its end, again and again.
async fn feed(handle: &Handle) {
    let state = handle.tag_index().state();
    let (index, mut positions) = (&state.index, handle.watch());
    let mut unwritten_bytes = 0;
    loop {
        let applied = Span { first: 1, last: positions.borrow_and_update().index.0 };
        index.trim(handle.first_unsealed().previous().0);
        // A trim, a load or the end of a hole advances the index over postings that the watches have not seen.
        state.watches.skip_to(index.through().min(applied.last));
        state.progress.notify_waiters();
        let Some(span) = index.missing().and_then(|missing| missing.intersect(applied)) else {
            if state.is_stalled() {
                state.watches.trigger_all();
            }
            let new_entries = async {
                if state.watches.is_empty() {
                    // Either outcome ends the pause.
                    drop(tokio::time::timeout(BATCH_INTERVAL, state.demand.notified()).await);
                }
                positions.changed().await
            };
            tokio::select! {
                _ = new_entries => {}
                () = state.feeder.notified() => {}
            }
            continue;
        };
        match read_page(handle, span).await {
            Ok(page) if index.append(page.span, &page.entries, &page.postings) => {
                state.watches.announce(page.span, &page.postings);
                unwritten_bytes += page.bytes;
                if unwritten_bytes >= MEMTABLE_LOG_BYTES && !index.needs_flush() {
                    index.freeze();
                }
                if index.needs_flush() {
                    unwritten_bytes = 0;
                    state.compactor.notify_one();
                }
                if page.span.last < applied.last {
                    tokio::task::yield_now().await;
                }
            }
            Err(error) if handle.first_unsealed().0 <= span.first => {
                tracing::error!(%error, index = span.first, "the log cannot be read for the tag index");
                sleep(CHECK_INTERVAL).await;
            }
            // Damage or a trim has moved the hole meanwhile.
            Ok(_) | Err(_) => {}
        }
    }
}

/// Reads the next page. While its record awaits a repair the index is stalled, so readers scan the log instead of waiting.
async fn read_page(handle: &Handle, span: Span) -> Result<Page, StorageError> {
    let state = handle.tag_index().state();
    let mut page = Page::read(handle, span).await;
    if page.is_err() {
        state.unreadable.store(span.first, Ordering::Release);
        state.progress.notify_waiters();
        let mut positions = handle.watch();
        let until_trimmed = async {
            while handle.first_unsealed().0 <= span.first {
                state.watches.trigger_all();
                // The handle keeps the sender alive.
                drop(positions.changed().await);
            }
        };
        tokio::select! {
            repaired = handle.with_repair(|| Page::read(handle, span)) => page = repaired,
            () = until_trimmed => {}
        }
    }
    page.inspect(|_| state.unreadable.store(0, Ordering::Release))
}

/// A memtable may use half of the reserve, since reads and claims on a full disk need the index. A merge must not
/// bring the disk near it.
fn space_budget(space: &Space) -> SpaceBudget {
    let free = space::free_bytes(space.dir()).unwrap_or(u64::MAX);
    let reserve = space.reserve();
    SpaceBudget {
        flush: free.saturating_sub(reserve / 2),
        merge: free.saturating_sub(reserve.saturating_mul(2)),
    }
}

/// Runs the compactor's steps until the driver ends.
async fn compact(handle: &Handle, space: &Space, mut compactor: Compactor) {
    let state = handle.tag_index().state();
    let mut has_failed = false;
    loop {
        let (space, had_memtable) = (space.clone(), state.index.needs_flush());
        let result;
        (result, compactor) = run_blocking(move || (compactor.step(space_budget(&space)), compactor)).await;
        let is_unavailable = matches!(result, Err(Error::Unavailable { .. }));
        match &result {
            // A lasting failure is logged once.
            Err(error) if !(is_unavailable && has_failed) => state.report(error),
            _ => {}
        }
        has_failed = is_unavailable;
        let is_waiting = is_unavailable || matches!(result, Ok(Progress::Blocked | Progress::Idle));
        state.cannot_write.store(is_waiting && had_memtable && state.index.needs_flush(), Ordering::Release);
        state.feeder.notify_one();
        tokio::select! {
            biased;
            () = handle.stopped() => return,
            () = std::future::ready(()), if !is_waiting => {}
            () = state.compactor.notified(), if !had_memtable => {}
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}
