//! Fills the table of tombstones after a start or a snapshot.

use super::search::Scan;
use super::view::{ReadError, ReadView, with_view};
use crate::replica::driver::{Handle, PageSize};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use synod_files::index::Direction;
use synod_log::Index;
use synod_log::deletion::Tombstones;
use synod_log::history::Range;
use synod_log::query::{TermHash, TermQuery};
use synod_net::runtime::blocking::run_blocking;
use tokio::time::Instant;

const PAGE: PageSize = PageSize { entries: 1_024, bytes: 1 << 20 };
/// Interval of warnings while a page cannot be read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The complete table, once it is loaded. A deletion copies the table while this is held.
pub(crate) async fn tombstones(handle: &Handle, deadline: Instant) -> Result<Arc<Tombstones>, ReadError> {
    let table = |_| {
        let published = handle.applied_history().read();
        let is_loaded = published.unloaded == Index(0);
        ready(if is_loaded { Ok(published.tombstones.clone()) } else { Err(ReadError::Pending) })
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

/// Loads the newest tombstones that are missing, from the slots or from one file. A tombstone hides only earlier entries, so in
/// this order a missing file delays no read after it.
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

/// Loads tombstones from the last file in `range`. They are in its tables, so this needs no object storage. Does blocking I/O.
fn load_sealed_page(view: &ReadView, range: Range) -> Result<(), ReadError> {
    let table = view.handle.applied_history();
    let Some(file) = view.files(range, Direction::Backward).next() else {
        table.load(view.generation, range.after.next(), &[]);
        return Ok(());
    };
    let mut newest_first: Vec<(Index, _)> =
        view.read_file(file, |reader| reader.tombstones(range.through).take(PAGE.entries).collect())?;
    // After a full page, the file may have older tombstones.
    let complete_from = match newest_first.get(PAGE.entries - 1) {
        Some((oldest, _)) => *oldest,
        None => file.after.next(),
    };
    let from = complete_from.max(range.after.next());
    newest_first.retain(|(index, _)| *index >= from);
    table.load(view.generation, from, &newest_first);
    Ok(())
}
