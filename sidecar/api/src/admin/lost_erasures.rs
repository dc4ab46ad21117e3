//! Keeps the erasures in force whose tombstones are in a history file that is about to be given up.

use synod_log::Index;
use synod_log::history::{History, HistoryFile};
use synod_log::query::{Query, QueryItem};
use synod_log::value::{Append, Condition, Entry, Operation, SystemEntryKind};
use synod_member::replica::driver::Handle;
use synod_net::runtime::blocking::run_blocking;
use tokio::time::Instant;

/// Appends each of the file's erasures again, unless it is purged. The error says why erased entries may come back.
pub(super) async fn repeat(
    handle: &Handle,
    history: &History,
    file: &HistoryFile,
    deadline: Instant,
) -> Result<(), String> {
    let purged_through = history.manifest.purged_through;
    let may_have_tombstones = file.after.max(purged_through) < file.through.min(history.deletions.last);
    let has_earlier_entries = history.manifest.empty_through() < file.after;
    if !may_have_tombstones || !has_earlier_entries {
        return Ok(());
    }
    // The tables of an evicted file are still on this volume.
    let (store, file) = (handle.history_store().clone(), file.clone());
    let read = run_blocking(move || store.read(&file, |reader| reader.tombstones(file.through).collect()));
    let tombstones: Vec<(Index, Entry)> =
        read.await.map_err(|_| "its tombstones cannot be read".to_owned())?;
    let (mut streams, mut failed) = (std::collections::BTreeSet::new(), Vec::new());
    // They come newest first, and a stream's last erasure covers its earlier ones.
    for (index, tombstone) in tombstones {
        let is_pending = index > purged_through && tombstone.system_kind() == Some(SystemEntryKind::Erase);
        let tag: String = tombstone.tags().collect();
        if is_pending
            && streams.insert(tag.clone())
            && erase_again(handle, tag, index, deadline).await.is_none()
        {
            failed.push(index);
        }
    }
    match failed.first() {
        Some(index) => Err(format!(
            "{} of its erasures, such as that at index {index}, could not be repeated: their streams may be in use again",
            failed.len()
        )),
        None => Ok(()),
    }
}

/// The condition protects the entries that the stream has got since the erasure at `index`.
async fn erase_again(handle: &Handle, tag: String, index: Index, deadline: Instant) -> Option<()> {
    let entries = vec![Entry::tombstone(&tag, SystemEntryKind::Erase).ok()?];
    let query = Query::new(vec![QueryItem { types: Vec::new(), tags: vec![tag] }]).ok()?;
    let append = Append::of(entries)
        .with_condition(Some(Condition::new(&query, index, handle.hasher())))
        .with_names(query);
    handle.propose_and_wait(Operation::Append(append), Some(deadline)).await.ok().map(drop)
}
