//! Metrics of the history files and of purging.

use super::coordination::CoordinationSample;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_log::history::{History, HistoryFile, LocalCopy, RemoteCopy};
use synod_member::replica::files::store::HistoryStore;
use synod_member::replica::shared::Shared;

/// Also registers the metrics of locks and schedules, so that a scrape reads the applied state once.
pub(super) async fn register_history(registry: &mut Registry, shared: &Shared) {
    let handle = shared.handle();
    let read = handle.inspect(|state| {
        let purge = state.purge_status();
        (
            state.history().clone(),
            state.stored_bytes(),
            state.unsealed_bytes(),
            purge.through,
            purge.age.unwrap_or_default(),
            CoordinationSample::new(state),
            state.do_streams_exceed_retention(),
        )
    });
    let (history, stored, unsealed, purged, age, coordination, streams_exceed) =
        read.await.ok().flatten().unwrap_or_default();
    coordination.register(registry);
    registry.register(
        "stored_bytes",
        "Bytes of all slots so far, also of those without entries",
        ConstCounter::new(stored),
    );
    let (store, manifest) = (handle.history_store(), &history.manifest);
    let missing = manifest.files.iter().filter(|file| store.local_copy(file) < file.minimum()).count();
    let entry_bytes = manifest.files.iter().map(|file| file.entry_bytes).sum();
    let overdue = age.saturating_sub(history.rules.policy.purge_within).as_secs();
    let cached_streams = handle.stream_cache().bytes();
    let is_slowing = shared.space().append_rate().is_some();
    for (name, help, value) in [
        ("history_files", "History files in the manifest", manifest.files.len() as u64),
        ("history_files_missing", "History files that are absent or damaged at this member", missing as u64),
        ("history_bytes", "Size of the history files", manifest.bytes()),
        ("history_entry_bytes", "Size of their entries without compression", entry_bytes),
        ("history_sealed_index", "The last index that is sealed", manifest.sealed_through.0),
        ("history_unsealed_bytes", "Size of the slots that are not sealed", unsealed),
        ("history_slows_appends", "Whether appends are slowed until seals catch up", is_slowing.into()),
        (
            "streams_exceed_retention",
            "Whether streams without a rule exceed the default retention",
            streams_exceed.into(),
        ),
        ("history_cache_bytes", "Approximate memory of cached blocks", store.cache_bytes() as u64),
        ("stream_cache_bytes", "Approximate memory of cached streams", cached_streams as u64),
        (
            "purge_pending_deletions",
            "Deletions that the history files do not reflect yet",
            history.deletions.pending,
        ),
        ("purge_completed_index", "The index up to which deletions are purged from all volumes", purged.0),
        (
            "purge_overdue_seconds",
            "Log time by which the oldest unpurged deletion exceeds purgeWithin",
            overdue,
        ),
    ] {
        register_gauge(registry, name, help, value);
    }
    register_tiering(registry, store, &history);
    register_lookups(registry, store, &history);
    register_file_counters(registry, store);
}

fn register_file_counters(registry: &mut Registry, store: &HistoryStore) {
    let metrics = store.metrics();
    for (name, help, counter) in [
        ("history_files_written", "Files that seals and rewrites wrote", &metrics.history_files_written),
        ("history_written_bytes", "Bytes that seals and rewrites wrote", &metrics.history_written_bytes),
        (
            "history_fetched_bytes",
            "Bytes of history files from peers or the archive",
            &metrics.history_fetched_bytes,
        ),
        (
            "history_files_damaged",
            "Times that a history file was found damaged",
            &metrics.history_files_damaged,
        ),
        ("history_task_failures", "Seals and rewrites that failed here", &metrics.history_task_failures),
    ] {
        registry.register(name, help, counter.clone());
    }
}

fn register_gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let gauge = Gauge::<i64>::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    registry.register(name, help, gauge);
}

fn register_lookups(registry: &mut Registry, store: &HistoryStore, history: &History) {
    let (metrics, unindexed) = (store.metrics(), store.file_index().unindexed_files(&history.manifest));
    register_gauge(
        registry,
        "history_files_unindexed",
        "History files that the file index lacks, so that no search skips them",
        unindexed as u64,
    );
    registry.register(
        "history_files_searched",
        "History files that searches and listings visited",
        metrics.history_files_searched.clone(),
    );
    registry.register(
        "history_listing_scanned_entries",
        "Unsealed entries that listings read because the tag index lacked them",
        metrics.history_listing_scanned_entries.clone(),
    );
}

fn register_tiering(registry: &mut Registry, store: &HistoryStore, history: &History) {
    let sum =
        |value: &dyn Fn(&HistoryFile) -> Option<u64>| history.manifest.files.iter().filter_map(value).sum();
    let is_evicted = |file: &HistoryFile| store.local_copy(file) == LocalCopy::Tables;
    let is_unverified =
        |file: &HistoryFile| history.tiering.is_enabled && file.remote != RemoteCopy::Verified;
    for (name, help, value) in [
        (
            "history_local_bytes",
            "Size of the history files on this volume",
            sum(&|file| store.intact_length(&file.digest)),
        ),
        (
            "history_remote_bytes",
            "Size of the data that this member reads from object storage",
            sum(&|file| is_evicted(file).then_some(file.layout.data_bytes)),
        ),
        (
            "history_table_bytes",
            "Size of the tables of the history files, which are never evicted",
            sum(&|file| file.length.checked_sub(file.layout.data_bytes)),
        ),
        (
            "history_files_evicted",
            "History files of which this member has only the tables",
            sum(&|file| is_evicted(file).then_some(1)),
        ),
        (
            "history_remote_files_damaged",
            "Tiered files that are missing or damaged in object storage",
            sum(&|file| (file.remote == RemoteCopy::Damaged).then_some(1)),
        ),
        (
            "history_unverified_bytes",
            "Size of the files of a tiered log that cannot be evicted yet",
            sum(&|file| is_unverified(file).then_some(file.length)),
        ),
        ("history_cold_cache_bytes", "Memory of cached ranges of evicted files", store.cold().cache_bytes()),
    ] {
        register_gauge(registry, name, help, value);
    }
    let metrics = store.metrics();
    for (name, help, counter) in [
        ("history_evictions", "Files whose data this member dropped", &metrics.history_evictions),
        (
            "history_cold_requests",
            "Ranges requested from object storage for evicted entries",
            &metrics.history_cold_requests,
        ),
        (
            "history_cold_read_bytes",
            "Bytes of evicted entries read from object storage",
            &metrics.history_cold_read_bytes,
        ),
        (
            "history_cold_failures",
            "Requests for evicted entries that failed or timed out",
            &metrics.history_cold_failures,
        ),
    ] {
        registry.register(name, help, counter.clone());
    }
}
