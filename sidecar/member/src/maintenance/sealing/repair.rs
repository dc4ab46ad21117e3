//! Finds damaged files, fetches those that this disk lacks, and recalls evicted ones.

use super::copies::{begin_download, length_of, to_proto, verify};
use crate::maintenance::file_store::fetch::{FetchError, SourceStream};
use crate::maintenance::file_store::local::Pacer;
use crate::maintenance::file_store::repair::{self, Inventory, Round};
use crate::replica::driver::Handle;
use crate::replica::files::cold::REQUEST_BYTES;
use crate::replica::files::store::HistoryStore;
use crate::space::SpaceLevel;
use crate::transport::Context;
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use std::time::Duration;
use synod_log::history::History;
use synod_log::history::{Content, HistoryFile, LocalCopy, Manifest};
use synod_net::runtime::blocking::run_blocking;
use synod_paxos::Consistency;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Pause after a failed recall.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const READ_POINT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between warnings about failed recalls.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Requests in flight for one download from the archive.
const DOWNLOAD_REQUESTS: usize = 4;
const RECALL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(context: &Context, handle: &Handle) {
    let history = handle.watch_history();
    let manifest = history.borrow().manifest.clone();
    let files = handle.history_store().changes();
    repair::run(HistoryInventory {
        context: context.clone(),
        handle: handle.clone(),
        history,
        files,
        manifest,
    })
    .await;
}

struct HistoryInventory {
    context: Context,
    handle: Handle,
    history: watch::Receiver<Arc<History>>,
    files: watch::Receiver<()>,
    /// The manifest at the beginning of the round.
    manifest: Arc<Manifest>,
}

#[tonic::async_trait]
impl Inventory for HistoryInventory {
    type File = HistoryFile;

    fn name(file: &HistoryFile) -> String {
        hex::encode(file.digest.0)
    }

    fn log_missing(file: &HistoryFile, why: &str) {
        tracing::error!(
            why,
            name = Self::name(file),
            first = file.after.next().0,
            last = file.through.0,
            "a history file is missing on this disk: connect a member that has it, or copy it into the history \
             folder; if it is lost everywhere, give up its entries with `synod admin abandon-file`"
        );
    }

    async fn begin_round(&mut self) -> Round<HistoryFile> {
        self.files.mark_unchanged();
        self.manifest = self.history.borrow().manifest.clone();
        let is_behind = self.handle.summary().is_behind;
        let is_inactive = self.handle.summary().inactive_reason().is_some();
        // The manifest of a member that lags may list files that it has just removed to catch up.
        let is_making_room = is_behind && self.context.shared.space().level() >= SpaceLevel::Low;
        if is_making_room || is_inactive {
            return Round { missing: Vec::new(), is_partial: true };
        }
        // Oldest first: the newest files are the most likely to be replaced meanwhile.
        let store = self.handle.history_store();
        let missing = self.manifest.files.iter().filter(|file| store.local_copy(file) == LocalCopy::Missing);
        Round { missing: missing.cloned().collect(), is_partial: false }
    }

    async fn obtain(&mut self, file: &HistoryFile, is_first_attempt: bool) -> Result<(), String> {
        let replaced = self.history.wait_for(|now| {
            let listed = now.manifest.files_in(file.range());
            !listed.iter().any(|other| other.digest == file.digest && other.minimum() == file.minimum())
        });
        tokio::select! {
            biased;
            _ = replaced => Ok(()),
            result = obtain(&self.context, self.handle.history_store(), file, is_first_attempt) => result,
        }
    }

    async fn changed(&mut self) {
        tokio::select! {
            Ok(_) = self.history.wait_for(|now| now.manifest != self.manifest) => {}
            _ = self.files.changed() => {}
        }
    }
}

async fn obtain(
    context: &Context,
    store: &HistoryStore,
    file: &HistoryFile,
    rereads: bool,
) -> Result<(), String> {
    // A task may have written the file since the round began.
    if store.local_copy(file) > LocalCopy::Missing {
        return Ok(());
    }
    // The disk may have recovered, or an administrator may have copied the file here.
    if rereads && let Some(length) = verify(store, file, None).await {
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
    let download = begin_download(store, file, copy);
    let peers = match download.fetch_from_peers(context, to_proto(file), None).await {
        Err(FetchError::Source(why)) => why,
        result => return result.map_err(|error| error.to_string()),
    };
    let result = download.fetch(|rest| read_archive(store, file, rest)).await;
    result.map_err(|archive| format!("{peers}; the archive: {archive}"))
}

/// Streams the end of a file from the archive.
fn read_archive<'a>(store: &'a HistoryStore, file: &'a HistoryFile, last_bytes: u64) -> SourceStream<'a> {
    let starts =
        futures::stream::iter((file.length - last_bytes..file.length).step_by(REQUEST_BYTES as usize));
    let read = move |start: u64| store.cold().download(file, start..file.length.min(start + REQUEST_BYTES));
    starts.map(read).buffered(DOWNLOAD_REQUESTS).map_err(|error| error.to_string()).boxed()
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
            || handle
                .read_point(Consistency::Linearizable, Instant::now() + READ_POINT_TIMEOUT)
                .await
                .is_err()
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
            sleep(RETRY_DELAY).await;
            if warned_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                warned_at = Some(Instant::now());
                tracing::warn!(why, range = %file.range(), "evicted entries cannot be recalled; retrying");
            }
        }
    }
}

/// Compares what is here of each listed file with its digest, and has the damaged ones repaired. Then checks the file index.
pub(crate) async fn scrub(handle: &Handle, pacer: &Pacer) {
    let (store, manifest) = (handle.history_store(), handle.watch_history().borrow().manifest.clone());
    for file in manifest.files.iter().filter(|file| store.local_copy(file) > LocalCopy::Missing) {
        verify(store, file, Some(pacer)).await;
    }
    super::lookup::scrub(handle, &pacer.limiter).await;
}
