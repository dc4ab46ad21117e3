//! The tasks of a replica: one applies the log, one saves checkpoints.

use super::{ApplyError, Machine, ReplicaError, ReplicaOptions, Shared};
use crate::error::{CheckpointError, RequestError};
use crate::retry::MAX_TIMEOUT;
use crate::{Client, Entry, Reason, Subscription};
use futures::TryStreamExt;
use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::io::Cursor;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Pause before a failed request of a running replica is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Longest delay of a remote replica before it saves a checkpoint.
const MAX_JITTER_MS: u64 = 2_000;

/// Runs a method of the machine, and turns its error or panic into the replica's failure.
fn run_catching_panics<T>(
    method: &'static str,
    index: u64,
    run: impl FnOnce() -> Result<T, Box<dyn std::error::Error + Send + Sync>>,
) -> Result<T, ReplicaError> {
    let message = match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            format!(
                "panic: {}",
                text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
            )
        }
    };
    Err(ReplicaError::MachineFailed { method, index, message })
}

/// The part of a checkpoint's error that concerns the log: states are in memory and can always be read.
fn request_error(error: CheckpointError) -> RequestError {
    match error {
        CheckpointError::Request(error) => error,
        CheckpointError::Io(error) => RequestError::local(Reason::Internal, error.to_string()),
    }
}

/// Returns the index and state of the newest checkpoint. If there is none, saves the machine's state at index 0: the log is not
/// trimmed past its newest checkpoint, but without any, retention alone decides.
async fn newest_checkpoint<M: Machine>(shared: &Shared<M>) -> Result<(u64, Vec<u8>), ReplicaError> {
    let checkpoints = &shared.checkpoints;
    // Unlike a transfer, this ends at the client's timeout.
    if checkpoints.list().await?.is_empty() {
        let (_, initial) = snapshot(shared)?;
        match checkpoints.save(0, Cursor::new(initial.clone())).await.map_err(request_error) {
            Err(error) if error.reason == Reason::PermissionDenied => {
                tracing::warn!(%error, "the log has no checkpoint, so retention may trim entries that replicas need");
                return Ok((0, initial));
            }
            // Another replica may have saved a real one meanwhile.
            Err(error) if error.reason == Reason::Compacted && checkpoints.list().await?.is_empty() => {
                let message = "the log was trimmed without a checkpoint, so the state cannot be rebuilt: restore a backup, or \
                               save a checkpoint";
                return Err(RequestError { message: message.to_owned(), ..error }.into());
            }
            Err(error) if !matches!(error.reason, Reason::Compacted | Reason::Superseded) => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    let mut state = Vec::new();
    let checkpoint = checkpoints.fetch(None).await?.copy_to(&mut state).await.map_err(request_error)?;
    Ok((checkpoint.index, state))
}

/// Restores the newest checkpoint, and returns its index and a subscription to the entries after it.
pub(super) async fn resume<M: Machine>(
    log: &Client,
    shared: &Shared<M>,
) -> Result<(u64, Subscription), ReplicaError> {
    let mut trimmed_after = None;
    loop {
        let (index, bytes) = newest_checkpoint(shared).await?;
        let applied = *shared.applied.borrow();
        if index >= applied {
            shared.write(|state| {
                state.applied = index;
                run_catching_panics("restore", index, || state.machine.restore(&bytes))
            })?;
            shared.applied.send_replace(index);
        }
        // Every replica must apply the same entries, whenever it reads them.
        let raw = crate::SubscribeOptions { raw: true, ..Default::default() };
        match log.subscribe_with(index.max(applied) + 1, raw).await {
            // A newer checkpoint may have allowed the trim.
            Err(error) if error.reason == Reason::Compacted && trimmed_after < Some(index) => {
                trimmed_after = Some(index)
            }
            entries => return Ok((index, entries?)),
        }
    }
}

/// Applies the log until a request or the machine fails. `newest` is the index of the newest checkpoint that is known here.
pub(super) async fn apply<M: Machine>(
    log: Client,
    shared: Arc<Shared<M>>,
    newest: watch::Sender<u64>,
    entries: Subscription,
) {
    let Err(error) = apply_all(&log, &shared, &newest, entries).await;
    shared.stop(error);
}

async fn apply_all<M: Machine>(
    log: &Client,
    shared: &Shared<M>,
    newest: &watch::Sender<u64>,
    mut entries: Subscription,
) -> Result<Infallible, ReplicaError> {
    loop {
        match entries.recv().await {
            Ok(Some(entry)) => apply_one(shared, &entry)?,
            Ok(None) => return Err(RequestError::local(Reason::Internal, "the subscription ended").into()),
            // The subscription repeats its error, so a failed attempt comes here again.
            Err(error) if error.reason == Reason::Compacted => match resume(log, shared).await {
                Ok((index, resumed)) => {
                    newest.send_replace(index);
                    entries = resumed;
                }
                Err(ReplicaError::Request(error)) if !error.is_final() => {
                    tracing::warn!(%error, "the replica cannot resume from a checkpoint yet");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            },
            Err(error) => return Err(error.into()),
        }
    }
}

fn apply_one<M: Machine>(shared: &Shared<M>, entry: &Entry) -> Result<(), ReplicaError> {
    shared.write(|state| {
        if entry.system {
            state.applied = entry.index;
            return Ok(());
        }
        let result = run_catching_panics("apply", entry.index, || match state.machine.apply(entry) {
            Ok(output) => Ok(Ok(output)),
            Err(ApplyError::InvalidEntry(message)) => Ok(Err(message)),
            Err(ApplyError::Fatal(error)) => Err(error),
        })?;
        if let Err(message) = &result {
            tracing::warn!(index = entry.index, cause = message, "skipping an invalid entry");
        }
        state.applied = entry.index;
        state.proposals.add(entry.index, result);
        Ok(())
    })?;
    shared.applied.send_replace(entry.index);
    Ok(())
}

/// Saves checkpoints while this member leads, or the client is remote.
pub(super) async fn save<M: Machine>(
    log: Client,
    shared: Arc<Shared<M>>,
    newest: watch::Sender<u64>,
    options: ReplicaOptions,
) {
    let mut roles = log.watch_role();
    let mut applied = shared.applied.subscribe();
    let (mut leads, mut is_remote) = (false, false);
    let (mut saved_at, mut not_before) = (Instant::now(), Instant::now());
    loop {
        let new = applied.borrow_and_update().saturating_sub(*newest.borrow());
        let due = match options.checkpoint_every {
            Some(every) if new >= every => Some(saved_at),
            _ => options.checkpoint_interval.map(|interval| saved_at + interval.min(MAX_TIMEOUT)),
        };
        let due = due.filter(|_| (leads || is_remote) && new > 0).map(|due| due.max(not_before));
        if due.is_some_and(|due| due <= Instant::now()) {
            let known = *newest.borrow();
            let saved = match is_remote {
                true => save_unless_newer(&shared, known).await,
                false => save_now(&shared).await,
            };
            match saved {
                Ok(index) => {
                    newest.send_modify(|newest| *newest = index.max(*newest));
                    saved_at = Instant::now();
                }
                Err(ReplicaError::Request(error)) if error.reason == Reason::PermissionDenied => {
                    return tracing::warn!(%error, "this replica saves no checkpoints");
                }
                Err(ReplicaError::Request(error)) if !error.ends_client() => {
                    tracing::warn!(%error, "a checkpoint could not be saved; the log retains its entries until one is");
                    not_before = Instant::now() + RETRY_DELAY;
                }
                Err(error) => return shared.stop(error),
            }
            continue;
        }
        tokio::select! {
            role = roles.try_next() => match role {
                Ok(Some(role)) => (leads, is_remote) = (role.leads, role.remote),
                Err(error) if error.ends_client() => return shared.stop(error.into()),
                ended => {
                    tracing::warn!(?ended, "the member's role is unknown, so this replica saves no checkpoints for now");
                    tokio::time::sleep(RETRY_DELAY).await;
                    (leads, is_remote, roles) = (false, false, log.watch_role());
                }
            },
            // The sender lives as long as `shared`.
            _ = applied.changed() => {}
            () = tokio::time::sleep_until(due.unwrap_or(saved_at)), if due.is_some() => {}
        }
    }
}

/// Returns the last applied index, and the state as bytes.
fn snapshot<M: Machine>(shared: &Shared<M>) -> Result<(u64, Vec<u8>), ReplicaError> {
    shared.read(|state| {
        run_catching_panics("snapshot", state.applied, || Ok((state.applied, state.machine.snapshot())))
    })?
}

/// Like [`save_now`], unless another replica saves a checkpoint after index `known` first. Remote replicas have no leader, and
/// are all due at the same entry, so each waits for a random time.
async fn save_unless_newer<M: Machine>(shared: &Shared<M>, known: u64) -> Result<u64, ReplicaError> {
    tokio::time::sleep(Duration::from_millis(RandomState::new().hash_one(()) % MAX_JITTER_MS)).await;
    match shared.checkpoints.list().await?.iter().map(|listed| listed.checkpoint.index).max() {
        Some(index) if index > known => Ok(index),
        _ => save_now(shared).await,
    }
}

/// Saves the present state. Returns the index of the log's newest checkpoint.
async fn save_now<M: Machine>(shared: &Shared<M>) -> Result<u64, ReplicaError> {
    let (index, state) = snapshot(shared)?;
    match shared.checkpoints.save(index, Cursor::new(state)).await.map_err(request_error) {
        Ok(saved) => Ok(saved.index),
        Err(error) if error.reason == Reason::Superseded => Ok(error.checkpoint.unwrap_or(index)),
        Err(error) => Err(error.into()),
    }
}
