//! Reloads the settings, samples the log, and keeps the trim hold in line with both (docs: reference/backup.md, "The trim hold").

use super::config::{BackupConfig, BackupFile, ConfigSource, ForcedTakeover, WhenBehind};
use super::state::{Progress, State};
use super::successor;
use super::termination::MoveDetector;
use crate::space::SpaceLevel;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::Error;
use synod_log::Slot;
use synod_log::backup::ArchiveHold;
use synod_log::value::{ArchiveOperation, HistoryOperation, Operation};
use tokio::time::{Instant, sleep};

/// Time between two reads of the backup file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two samples of a log with a backup.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Largest number of samples. Beyond them, an upload finds positions by a replay.
const MAX_SAMPLES: usize = 4_096;
/// Timeout of a change of the hold.
pub(super) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// An archive counts as behind if it has lacked a slot for this much longer than the interval.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Runs until the member closes.
pub(super) async fn run(state: Arc<State>, source: ConfigSource) {
    let control = async {
        let (mut is_known, mut reload_at) = (false, Instant::now());
        let (mut moves, mut takeover) = (MoveDetector::default(), None);
        loop {
            if reload_at <= Instant::now() {
                is_known |= reload(&state, &source, &mut takeover).await;
                reload_at = Instant::now() + RELOAD_INTERVAL;
            }
            let config = state.config.borrow().clone();
            sample(&state, config.as_deref()).await;
            let deadline = Instant::now() + state.shared().handle().extend(PROPOSAL_TIMEOUT);
            successor::enforce(&state, takeover, deadline).await;
            // An unreadable file must not be taken for the wish to release the hold.
            if is_known {
                moves.check(&state, config.as_ref().map(|config| &config.location)).await;
                update_hold(&state, config.as_deref()).await;
                report_history(&state).await;
            }
            sleep(if config.is_some() { SAMPLE_INTERVAL } else { RELOAD_INTERVAL }).await;
        }
    };
    tokio::select! {
        () = state.shared().closed() => {}
        () = control => {}
    }
}

/// Returns whether the settings are valid. Otherwise the last valid ones stay in force.
async fn reload(state: &State, source: &ConfigSource, takeover: &mut Option<ForcedTakeover>) -> bool {
    let loaded = source.load().await.inspect(|file| *takeover = file.takeover);
    match loaded.and_then(|file| check_destination(state, file)) {
        Ok(file) => {
            let config = file.backup.map(Arc::new);
            state.config.send_if_modified(|current| std::mem::replace(current, config.clone()) != config);
            *state.file.lock() = (file.version, None);
            true
        }
        Err(error) => {
            if state.file.lock().1.replace(error.clone()).as_ref() != Some(&error) {
                tracing::error!(%error, "the backup file is invalid; the previous settings stay in force");
            }
            false
        }
    }
}

/// Rejects settings that would take the archive away from a log whose history it has.
fn check_destination(state: &State, file: BackupFile) -> Result<BackupFile, Error> {
    let handle = state.shared().handle();
    let configured = file.backup.as_ref().zip(state.shared().cluster());
    let wanted = configured.map(|(config, cluster)| config.location.destination(cluster));
    let held = handle.summary().archive.map(|hold| hold.destination);
    if wanted != held && handle.watch_history().borrow().is_pinned() {
        let message = "the archive has the only copy of tiered history, so the backup can be neither removed nor moved. \
                       Put the previous URL, endpoint and name back; to change them, run `synod admin tiering disable` first, and \
                       wait for the recall";
        return Err(Error::config("url", message));
    }
    Ok(file)
}

/// Records the log's position if it has changed.
async fn sample(state: &State, config: Option<&BackupConfig>) {
    let destination =
        config.zip(state.shared().cluster()).map(|(config, cluster)| config.location.destination(cluster));
    let handle = state.shared().handle();
    let sampled = {
        let mut progress = state.progress.lock();
        progress.reset_for(destination);
        progress.view.as_ref().map(|view| view.end.slot)
    };
    if destination.is_none() || sampled == Some(handle.position().slot) {
        return;
    }
    let view = handle
        .log_view()
        .await
        .filter(|view| config.map(|c| c.location.destination(view.genesis.cluster)) == destination);
    let mut progress = state.progress.lock();
    if let Some(end) = view.as_ref().map(|view| view.end).filter(|end| end.slot > progress.uploaded) {
        progress.samples.truncate(MAX_SAMPLES - 1);
        progress.samples.push_back((Instant::now(), end));
    }
    progress.view = view;
}

/// Proposes the change of the hold that is due, if any. A failed proposal is due again at the next call.
async fn update_hold(state: &State, config: Option<&BackupConfig>) {
    let (handle, space) = (state.shared().handle(), state.shared().space());
    let core = handle.summary().clone();
    if core.settings.is_none() {
        return;
    }
    let is_pinned = handle.watch_history().borrow().is_pinned();
    let operation = {
        let progress = state.progress.lock();
        let is_low = || space.level() >= SpaceLevel::Low || !space.full_peers().is_empty();
        let skips = !is_pinned
            && config.is_some_and(|config| {
                config.when_behind == WhenBehind::Skip && is_behind(&progress, config) && is_low()
            });
        next_operation(
            core.archive,
            core.leads && !is_pinned,
            progress.destination.filter(|_| !skips),
            progress.archived,
        )
    };
    let Some(operation) = operation else { return };
    let deadline = Instant::now() + handle.extend(PROPOSAL_TIMEOUT);
    match (handle.propose_and_wait(Operation::Archive(operation), Some(deadline)).await, operation) {
        (Ok(_), ArchiveOperation::Release) => tracing::warn!("trimming no longer waits for the archive"),
        (Ok(_), ArchiveOperation::Hold { .. }) => tracing::info!("trimming waits for the archive"),
        (outcome, _) => tracing::debug!(?operation, ?outcome, "proposed a change of the trim hold"),
    }
}

/// Tells the log which history files the archive has, so that they may be replaced.
async fn report_history(state: &State) {
    let handle = state.shared().handle();
    let (own, version) = {
        let progress = state.progress.lock();
        (progress.destination, progress.archived_history)
    };
    let held = handle.summary().archive.map(|hold| hold.destination);
    let reported = handle.watch_history().borrow().archived;
    if let Some(destination) = held.filter(|_| held == own && version > reported) {
        let operation = HistoryOperation::Archived { destination, version }.into();
        let outcome =
            handle.propose_and_wait(operation, Some(Instant::now() + handle.extend(PROPOSAL_TIMEOUT))).await;
        tracing::debug!(version, ?outcome, "reported the archived history files");
    }
}

fn is_behind(progress: &Progress, config: &BackupConfig) -> bool {
    let is_late = progress.backlog_age(Instant::now()).is_some_and(|age| age > config.interval + MAX_DELAY);
    is_late || progress.failure.is_some()
}

/// The operation that takes `hold` towards the `wanted` destination, whose archive is complete through `archived`.
///
/// Only the leader sets and releases the hold, so members with different settings cannot fight over it. Whoever has
/// uploaded may raise it.
fn next_operation(
    hold: Option<ArchiveHold>,
    leads: bool,
    wanted: Option<u64>,
    archived: Slot,
) -> Option<ArchiveOperation> {
    match (hold, wanted) {
        (Some(hold), Some(destination)) if hold.destination == destination => (archived > hold.archived)
            .then_some(ArchiveOperation::Advance(ArchiveHold { destination, archived })),
        (_, Some(destination)) => leads.then_some(ArchiveOperation::Hold { destination }),
        (hold, None) => hold.filter(|_| leads).map(|_| ArchiveOperation::Release),
    }
}
