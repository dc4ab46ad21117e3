//! Finds damaged files, and fetches those that this disk lacks.

use super::peer::fetch_from_peers;
use crate::replica::driver::Handle;
use crate::replica::history::store::HistoryStore;
use crate::runtime::backoff::Backoff;
use crate::runtime::blocking::run_blocking;
use crate::runtime::rate_limit::RateLimiter;
use crate::runtime::space::SpaceLevel;
use crate::transport::Context;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_history::{Error, Verifier};
use synod_log::Digest;
use synod_log::history::HistoryFile;
use tokio::time::{Instant, sleep};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// After this time a missing file is logged, and a damaged copy is read again in case the disk has recovered.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(super) async fn run(context: &Context, handle: &Handle, backup: &impl ArchivedFiles) {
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
        for file in manifest.files.iter().filter(|file| !store.has(file) && !is_paused) {
            let since = known.get(&file.digest).copied().filter(|since| since.elapsed() < REPORT_INTERVAL);
            let replaced = history
                .wait_for(|now| now.manifest.files_in(file.range()).iter().all(|f| f.digest != file.digest));
            let why = tokio::select! {
                biased;
                _ = replaced => None,
                result = obtain(context, store, backup, file, since.is_none()) => result.err(),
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
    backup: &impl ArchivedFiles,
    file: &HistoryFile,
    rereads: bool,
) -> Result<(), String> {
    if !rereads || verify(store, file, None).await.is_err() {
        let (space, length) = (context.shared.space().clone(), file.length);
        if !run_blocking(move || space.has_room_to_fetch(length)).await {
            return Err("the disk has no space for it: make the volume larger".into());
        }
        if let Err(peers) = fetch_from_peers(context, file).await {
            let fetched = backup.fetch(store.data_dir(), file).await;
            fetched.map_err(|archive| format!("{peers}; the archive: {archive}"))?;
        }
    }
    store.add(file.content());
    Ok(())
}

async fn verify(
    store: &HistoryStore,
    file: &HistoryFile,
    limiter: Option<&RateLimiter>,
) -> Result<(), Error> {
    let (dir, file) = (store.data_dir().to_owned(), file.clone());
    let mut verifier = run_blocking(move || Verifier::open(&dir, &file)).await?;
    loop {
        let chunk;
        (chunk, verifier) = run_blocking(move || (verifier.next_chunk(), verifier)).await;
        let Some(bytes) = chunk?.map(|chunk| chunk.len()) else { return Ok(()) };
        if let Some(limiter) = limiter {
            store.metrics().scrub_bytes.inc_by(bytes as u64);
            limiter.acquire(bytes).await;
        }
    }
}

/// Compares each listed file with its digest, and has the damaged ones repaired.
pub(crate) async fn scrub(handle: &Handle, limiter: &RateLimiter) {
    let (store, manifest) = (handle.history_store(), handle.watch_history().borrow().manifest.clone());
    for file in manifest.files.iter().filter(|file| store.has(file)) {
        if let Err(error) = verify(store, file, Some(limiter)).await {
            store.report(&file.digest, &error);
        }
    }
}

/// The copies of the files in the log's archive.
pub(crate) trait ArchivedFiles: Send + Sync {
    /// Downloads a file into a data directory.
    fn fetch(
        &self,
        data_dir: &std::path::Path,
        file: &HistoryFile,
    ) -> impl Future<Output = synod_archive::Result<()>> + Send;
}
