//! Maintains the file index (docs: design/storage.md, "The file index"). No append and no read waits for this.

use crate::replica::driver::Handle;
use crate::replica::files::store::HistoryStore;
use crate::space::{Space, SpaceLevel};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use synod_files::history::{Error, FileCompactor, WriteCheck};
use synod_log::Index;
use synod_log::history::Manifest;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::rate_limit::RateLimiter;
use synod_paxos::status::MemberState;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::{sleep, timeout};

/// Interval of checks for new files and free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Held by the work for one log until its last step on the disk has ended, so that the next log has the folder to itself.
pub(super) type FolderLock = Arc<Mutex<()>>;

/// The maintenance of the file index for one log.
#[derive(Default)]
pub(super) struct LookupWorker {
    purge_requested: AtomicU64,
    purge_completed: AtomicU64,
    wakeup: Notify,
}

/// What the steps on blocking threads share.
struct Disk {
    store: HistoryStore,
    space: Space,
    _folder: OwnedMutexGuard<()>,
}

impl LookupWorker {
    /// Requests a purge whose rewrites the applied manifest reflects, and returns whether it is complete.
    pub(super) fn purge(&self, through: Index) -> bool {
        if self.purge_requested.fetch_max(through.0, Ordering::AcqRel) < through.0 {
            self.wakeup.notify_one();
        }
        self.purge_completed.load(Ordering::Acquire) >= through.0
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self, handle: &Handle, space: &Space, folder: FolderLock) {
        let store = handle.history_store().clone();
        let disk = Arc::new(Disk { store, space: space.clone(), _folder: folder.lock_owned().await });
        let running = Arc::new(());
        let compactor = loop {
            let (disk, check) = (disk.clone(), write_check(space.clone(), Arc::downgrade(&running)));
            match run_blocking(move || disk.store.open_file_index(check)).await {
                Ok(compactor) => break compactor,
                Err(error) => tracing::warn!(%error, "the file index cannot be loaded; retrying"),
            }
            sleep(RETRY_DELAY).await;
        };
        self.maintain_files(handle, &disk, compactor).await;
    }

    async fn maintain_files(&self, handle: &Handle, disk: &Arc<Disk>, compactor: FileCompactor) {
        // Until then the manifest may be empty, and all runs would look obsolete.
        let _ = handle.watch_summary().wait_for(|summary| summary.state == MemberState::Active).await.is_ok();
        loop {
            // Read before the manifest, which must be at least as new as the request.
            let requested = self.purge_requested.load(Ordering::Acquire);
            let is_purge_due = requested > self.purge_completed.load(Ordering::Acquire);
            let (disk, compactor, manifest) = (disk.clone(), compactor.clone(), manifest(handle));
            let pause = match run_blocking(move || disk.step(&compactor, &manifest, is_purge_due)).await {
                Ok(true) => {
                    self.purge_completed.store(requested, Ordering::Release);
                    continue;
                }
                Ok(false) => CHECK_INTERVAL,
                Err(error) => {
                    tracing::warn!(%error, "the file index cannot be updated, so lookups may be slower; retrying");
                    RETRY_DELAY
                }
            };
            let _ = timeout(pause, self.wakeup.notified()).await;
        }
    }
}

impl Disk {
    /// Does the purge if it is due, and else the file index's next step. Returns false if there was nothing to do. Blocks.
    fn step(
        &self,
        compactor: &FileCompactor,
        manifest: &Arc<Manifest>,
        is_purge_due: bool,
    ) -> Result<bool, Error> {
        if is_purge_due {
            return compactor.purge(manifest, room(&self.space)).map(|()| true);
        }
        // Slower lookups are better than rejected appends.
        if self.space.level() >= SpaceLevel::Full {
            return compactor.clear().map(|()| false);
        }
        let result = compactor.step(manifest, &self.store, room(&self.space));
        if let Err(error @ (Error::Damaged { file: path, .. } | Error::Missing { file: path })) = &result {
            // The file is left out until it is repaired, so that the others can be indexed.
            let mut digests = manifest.files.iter().map(|file| &file.digest);
            if let Some(digest) =
                digests.find(|digest| synod_files::history::path(self.store.data_dir(), digest) == *path)
            {
                self.store.report(digest, error);
            }
        }
        result
    }
}

fn manifest(handle: &Handle) -> Arc<Manifest> {
    handle.applied_history().read().history.manifest.clone()
}

/// The bytes that a new run may take. It must not bring the disk near its reserve.
fn room(space: &Space) -> u64 {
    space.headroom().saturating_sub(space.reserve())
}

/// Ends a write when the space is needed, or nobody waits for the result.
fn write_check(space: Space, running: Weak<()>) -> WriteCheck {
    Arc::new(move || {
        if running.strong_count() == 0 {
            return Err(io::Error::other("the work was cancelled"));
        }
        if room(&space) == 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    })
}

/// Compares the file index with the files. A run that differs is rebuilt.
pub(super) async fn scrub(handle: &Handle, limiter: &RateLimiter) {
    for rank in 0..usize::MAX {
        let (store, manifest) = (handle.history_store().clone(), manifest(handle));
        let Some(mut check) = run_blocking(move || store.file_index().check(&manifest, rank)).await else {
            return;
        };
        loop {
            let store = handle.history_store().clone();
            let result;
            (result, check) = run_blocking(move || (check.step(&store), check)).await;
            match result {
                Ok(Some(bytes)) => limiter.acquire(bytes).await,
                // The run or one of its files was replaced meanwhile.
                Ok(None) | Err(Error::Missing { .. }) => break,
                Err(error) => {
                    tracing::warn!(%error, "a run of the file index has failed its check");
                    break;
                }
            }
        }
    }
}
