//! The last stage of a purge: removes deleted bytes from this volume (docs: design/storage.md, "Purging a volume").

use super::lookup::LookupWorker;
use crate::replica::driver::Handle;
use crate::replica::indexer;
use crate::storage;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;
use synod_files::index::{Compactor, Span};
use synod_log::Index;
use synod_log::history::Deletions;
use synod_net::runtime::blocking::run_blocking;
use tokio::time::Instant;

/// Bytes of slots that may be copied at once, and that many more for each second of waiting. A copy delays writes, and in a
/// busy log the next trims make it unnecessary.
const COPY_BYTES: u64 = 4 << 20;
/// The pause after a step is the time since the first one, divided by this.
const PAUSE_DIVISOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Clears the volume of one log.
#[derive(Default)]
pub(super) struct Purger {
    through: Index,
    began: Option<Instant>,
    next_step: Option<Instant>,
}

impl Purger {
    /// The highest [`Deletions::trimmed`] for which this process has cleared the volume.
    pub(super) fn through(&self) -> Index {
        self.through
    }

    /// Does what is possible now. The caller has removed the history files that were unlisted in the state of `deletions`.
    pub(super) async fn step(&mut self, handle: &Handle, deletions: &Deletions, lookups: &LookupWorker) {
        if !lookups.purge(deletions.trimmed) || self.next_step.is_some_and(|next| Instant::now() < next) {
            return;
        }
        let waited = self.began.get_or_insert_with(Instant::now).elapsed();
        self.next_step = Some(Instant::now() + (waited / PAUSE_DIVISOR).min(MAX_PAUSE));
        let Ok(Some(base)) = handle.inspect(|state| state.trimming().base.slot).await else { return };
        // `swept_at` may be that of a later purge, whose slots are not trimmed yet.
        if !handle.purge_slots(deletions.swept_at.min(base), COPY_BYTES * (1 + waited.as_secs())).await {
            return;
        }
        let (index, through) = (handle.tag_index().state(), deletions.trimmed);
        // The index has the tags and their hashes. What its parts have of later entries is rebuilt.
        index.index.trim(through.0);
        index.index.discard(Span { first: 1, last: through.0 });
        index.feeder.notify_one();
        index.compactor.notify_one();
        let dir = handle.history_store().data_dir().to_owned();
        match run_blocking(move || clear_other_files(&dir, through)).await {
            Ok(true) => {
                tracing::info!(index = through.0, "deleted entries are purged from this volume");
                *self = Purger { through, ..Purger::default() };
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "this volume cannot be purged; retrying"),
        }
    }
}

/// Removes the logs of former members, and makes all removals durable. Returns false while the tag index has old files.
fn clear_other_files(dir: &Path, through: Index) -> io::Result<bool> {
    let index = dir.join(indexer::FOLDER);
    if Compactor::has_files_through(&index, through.0)? {
        return Ok(false);
    }
    for log in storage::former_logs(dir)? {
        fs::remove_dir_all(&log)?;
        tracing::warn!(log = %log.display(), "removed the log of a former member, which may have erased entries");
    }
    synod_archive::HistoryFinder::remove_leftovers(dir)?;
    for folder in [index, dir.join(synod_files::history::LOOKUP_FOLDER)] {
        if folder.exists() {
            File::open(folder)?.sync_all()?;
        }
    }
    File::open(dir)?.sync_all()?;
    synod_files::history::folder(dir).sync().map(|()| true)
}
