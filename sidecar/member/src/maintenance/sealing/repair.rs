//! Finds damaged files, fetches those that this disk lacks, and recalls evicted ones.

use super::peer::{fetch_from_peers, import_chunk, length_of};
use crate::replica::driver::Handle;
use crate::replica::files::cold::REQUEST_BYTES;
use crate::replica::files::store::HistoryStore;
use crate::transport::Context;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_files::history::{Error, Verifier};
use synod_log::Digest;
use synod_log::history::{Content, HistoryFile, LocalCopy};
use synod_net::runtime::backoff::Backoff;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::rate_limit::RateLimiter;
use synod_net::runtime::space::SpaceLevel;
use synod_paxos::Consistency;
use tokio::time::{Instant, sleep};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// After this time a missing file is logged, and a damaged copy is read again in case the disk has recovered.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Requests in flight for one download from the archive.
const DOWNLOAD_REQUESTS: usize = 4;
const RECALL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(context: &Context, handle: &Handle) {
    let store = handle.history_store();
    let (mut history, mut files) = (handle.watch_history(), store.changes());
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    let mut missing_since = BTreeMap::<Digest, Instant>::new();
    loop {
        files.mark_unchanged();
        let (manifest, known) = (history.borrow().manifest.clone(), std::mem::take(&mut missing_since));
        let is_paused = {
            let summary = handle.summary();
            // The manifest of a member that lags may list files that it has just removed to catch up.
            summary.inactive_reason().is_some()
                || summary.is_behind && context.shared.space().level() >= SpaceLevel::Low
        };
        // Oldest first: the newest files are the most likely to be replaced meanwhile.
        for file in
            manifest.files.iter().filter(|file| store.local_copy(file) == LocalCopy::Missing && !is_paused)
        {
            let since = known.get(&file.digest).copied().filter(|since| since.elapsed() < REPORT_INTERVAL);
            let replaced = history.wait_for(|now| {
                now.manifest
                    .files_in(file.range())
                    .iter()
                    .all(|f| (f.digest, f.minimum()) != (file.digest, file.minimum()))
            });
            let why = tokio::select! {
                biased;
                _ = replaced => None,
                result = obtain(context, store, file, since.is_none()) => result.err(),
            };
            let Some(why) = why else { continue };
            if since.is_none() && known.contains_key(&file.digest) {
                let (name, first, last) = (hex::encode(file.digest.0), file.after.next().0, file.through.0);
                tracing::error!(
                    why,
                    name,
                    first,
                    last,
                    "a history file is missing on this disk: connect a member that has it, or copy it into the history \
                     folder; if it is lost everywhere, give up its entries with `synod admin abandon-file`"
                );
            }
            missing_since.insert(file.digest, since.unwrap_or_else(Instant::now));
        }
        let is_complete = missing_since.is_empty() && !is_paused;
        if is_complete {
            backoff.reset();
        }
        tokio::select! {
            Ok(_) = history.wait_for(|now| now.manifest != manifest) => {}
            _ = files.changed() => {}
            () = sleep(backoff.next_delay()), if !is_complete => {}
        }
    }
}

async fn obtain(
    context: &Context,
    store: &HistoryStore,
    file: &HistoryFile,
    rereads: bool,
) -> Result<(), String> {
    if rereads && let Ok(length) = verify(store, file, None).await {
        store.add(Content { length, ..file.content() });
        return Ok(());
    }
    // Only an eviction drops data: the intact blocks of a damaged copy may be the last ones.
    let copy = if store.has_data(file) { LocalCopy::Whole } else { file.minimum() };
    fetch(context, store, file, copy, length_of(file, copy)).await
}

/// Fetches a copy from a peer or else the archive, if the disk has `room` bytes.
async fn fetch(
    context: &Context,
    store: &HistoryStore,
    file: &HistoryFile,
    copy: LocalCopy,
    room: u64,
) -> Result<(), String> {
    let space = context.shared.space().clone();
    if !run_blocking(move || space.has_room_to_fetch(room)).await {
        return Err(format!("the disk has no space for {room} bytes: make the volume larger"));
    }
    let Err(peers) = fetch_from_peers(context, file, copy).await else { return Ok(()) };
    download(store, file, length_of(file, copy))
        .await
        .map_err(|archive| format!("{peers}; the archive: {archive}"))
}

/// Imports the last `length` bytes of a file from the archive.
async fn download(store: &HistoryStore, file: &HistoryFile, length: u64) -> synod_archive::Result<()> {
    let starts = futures::stream::iter((file.length - length..file.length).step_by(REQUEST_BYTES as usize));
    let read = |start: u64| store.cold().download(file, start..file.length.min(start + REQUEST_BYTES));
    let (mut chunks, mut import) = (starts.map(read).buffered(DOWNLOAD_REQUESTS).boxed(), None);
    while let Some(bytes) = chunks.try_next().await? {
        import =
            import_chunk(store, file, length, import, bytes).await.map_err(synod_archive::Error::local)?;
    }
    Ok(())
}

/// The evicted files that this member must have whole.
fn files_to_recall(handle: &Handle) -> Vec<HistoryFile> {
    let history = handle.watch_history().borrow().clone();
    let is_due = |file: &&HistoryFile| {
        history.required(file) == LocalCopy::Whole
            && handle.history_store().local_copy(file) == LocalCopy::Tables
    };
    history.manifest.files.iter().filter(is_due).cloned().collect()
}

/// Downloads the evicted files once tiering is off, if all of them fit. Runs until it is dropped.
pub(super) async fn recall(context: &Context, handle: &Handle) {
    let mut warned_at = None::<Instant>;
    loop {
        sleep(RECALL_INTERVAL).await;
        let due = files_to_recall(handle);
        // After a restart, the applied state may be older than an eviction.
        if due.is_empty()
            || handle.read_point(Consistency::Linearizable, Instant::now() + MAX_BACKOFF).await.is_err()
        {
            continue;
        }
        for HistoryFile { digest, .. } in due {
            let rest = files_to_recall(handle);
            let Some(file) = rest.iter().find(|file| file.digest == digest) else { continue };
            // Appends and seals must still be possible afterwards.
            let data: u64 = rest.iter().map(|file| file.layout.data_bytes).sum();
            let room = data + file.length + context.shared.space().bounded_reserve();
            let Err(why) = fetch(context, handle.history_store(), file, LocalCopy::Whole, room).await else {
                continue;
            };
            sleep(MIN_BACKOFF).await;
            if warned_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                warned_at = Some(Instant::now());
                tracing::warn!(why, range = %file.range(), "evicted entries cannot be recalled; retrying");
            }
        }
    }
}

/// Returns the length of the copy on this disk, if that is intact.
async fn verify(
    store: &HistoryStore,
    file: &HistoryFile,
    limiter: Option<&RateLimiter>,
) -> Result<u64, Error> {
    let (dir, file) = (store.data_dir().to_owned(), file.clone());
    let mut verifier = run_blocking(move || Verifier::open(&dir, &file)).await?;
    loop {
        let chunk;
        (chunk, verifier) = run_blocking(move || (verifier.next_chunk(), verifier)).await;
        let Some(bytes) = chunk?.map(|chunk| chunk.len()) else { return Ok(verifier.length()) };
        if let Some(limiter) = limiter {
            store.metrics().scrub_bytes.inc_by(bytes as u64);
            limiter.acquire(bytes).await;
        }
    }
}

/// Compares what is here of each listed file with its digest, and has the damaged ones repaired. Then checks the file index.
pub async fn scrub(handle: &Handle, limiter: &RateLimiter) {
    let (store, manifest) = (handle.history_store(), handle.watch_history().borrow().manifest.clone());
    for file in manifest.files.iter().filter(|file| store.local_copy(file) > LocalCopy::Missing) {
        if let Err(error) = verify(store, file, Some(limiter)).await {
            store.report(&file.digest, &error);
        }
    }
    super::lookup::scrub(handle, limiter).await;
}
