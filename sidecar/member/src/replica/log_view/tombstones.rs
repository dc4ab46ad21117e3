//! Fills the table of tombstones after a start or a snapshot.

use super::search::Scan;
use super::view::{ReadError, ReadView, with_view};
use crate::replica::driver::{Handle, PageSize};
use crate::runtime::blocking::run_blocking;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use synod_index::Direction;
use synod_log::Index;
use synod_log::history::{Range, Tombstones};
use synod_log::query::{TermHash, TermQuery};
use tokio::time::Instant;

const PAGE: PageSize = PageSize { entries: 1_024, bytes: 1 << 20 };
/// Interval of warnings while a page cannot be read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The complete table, once it is loaded. A deletion copies the table while this is held.
pub(crate) async fn tombstones(handle: &Handle, deadline: Instant) -> Result<Arc<Tombstones>, ReadError> {
    let table = |_| {
        let published = handle.applied_history().read();
        ready(
            (published.unloaded == Index(0)).then(|| published.tombstones.clone()).ok_or(ReadError::Pending),
        )
    };
    with_view(handle, deadline, table).await
}

/// Loads the tombstones whenever some are missing. Never returns.
pub(crate) async fn load_tombstones(handle: &Handle) {
    let mut changes = handle.watch_history();
    loop {
        let deadline = Instant::now() + PAGE_TIMEOUT;
        if handle.applied_history().read().unloaded == Index(0) {
            // The handle keeps the sender alive.
            drop(changes.changed().await);
        } else if let Err(error) = with_view(handle, deadline, |view| load_page(view, deadline)).await {
            tracing::warn!(%error, "tombstones cannot be loaded yet, so reads of earlier entries wait");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Newest first, and one file at a time: a tombstone hides only earlier entries, so a missing file delays no read after it.
async fn load_page(view: ReadView, deadline: Instant) -> Result<(), ReadError> {
    let through = view.handle.applied_history().read().unloaded;
    if through > view.handle.position().index {
        return Err(ReadError::Pending);
    }
    let all = Range { after: view.history.manifest.purged_through, through };
    let Some(range) = view.unsealed(all) else {
        return run_blocking(move || load_sealed_page(&view, all)).await;
    };
    let scan = Scan { range, direction: Direction::Backward, bounds: PAGE };
    let candidates = scan.candidates(&view, &TermQuery::of(TermHash::TOMBSTONE), deadline).await?;
    let page = scan.read(&view, candidates).await?;
    let entries = Vec::from_iter(page.entries.into_iter().map(|(index, logged)| (index, logged.entry)));
    view.handle.applied_history().load(view.generation, page.through, &entries);
    Ok(())
}

/// Reads only the tables of a file. Blocks.
fn load_sealed_page(view: &ReadView, range: Range) -> Result<(), ReadError> {
    let (mut from, mut entries) = (range.after.next(), Vec::<(Index, _)>::new());
    if let Some(file) = view.files(range, Direction::Backward).next() {
        entries =
            view.read_file(file, |reader| reader.tombstones(range.through).take(PAGE.entries).collect())?;
        from = entries.get(PAGE.entries - 1).map_or(file.after.next(), |(index, _)| *index).max(from);
        entries.retain(|(index, _)| *index >= from);
    }
    view.handle.applied_history().load(view.generation, from, &entries);
    Ok(())
}
