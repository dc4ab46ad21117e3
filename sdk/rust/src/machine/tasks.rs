//! The tasks of a replica: one applies the log, one saves checkpoints.

use super::{ApplyError, Machine, ReplicaError, ReplicaOptions, Shared};
use crate::error::{CheckpointError, RequestError};
use crate::retry::MAX_TIMEOUT;
use crate::{Client, Entry, Reason, Resource, Subscription};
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
/// How often a replica with a query notes its progress over entries that do not match.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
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

/// Returns the index of the newest checkpoint. If there is none, it tries to save the machine's state: the log is not trimmed
/// past its newest checkpoint, but without any, retention alone decides.
async fn ensure_checkpoint<M: Machine>(shared: &Shared<M>) -> Result<Option<u64>, ReplicaError> {
    // Unlike a transfer, this ends at the client's timeout.
    if let Some(index) = newest_index(shared).await? {
        return Ok(Some(index));
    }
    match save_now(shared).await {
        Ok(index) => Ok(Some(index)),
        // The subscription fails if a command is missing. Otherwise `protect_commands` saves a later state.
        Err(ReplicaError::Request(error)) if error.reason == Reason::Compacted => {
            Ok(newest_index(shared).await?)
        }
        Err(ReplicaError::Request(error)) if error.reason == Reason::PermissionDenied => {
            tracing::warn!(%error, "the log has no checkpoint, so retention may trim entries that replicas need");
            // Another replica may have saved one meanwhile. If not, the subscription shows whether any command is missing.
            Ok(newest_index(shared).await?)
        }
        Err(error) => Err(error),
    }
}

/// Returns the index of the newest checkpoint once there is one; 0 if the grant may not save any. The log accepts no checkpoint
/// before its last removal, so a new replica with a query has to get past that first. [`apply`] must be running.
pub(super) async fn protect_commands<M: Machine>(shared: &Shared<M>) -> Result<u64, ReplicaError> {
    let mut removed = 0;
    loop {
        // This request also ends the wait if the log becomes unreachable.
        if let Some(index) = newest_index(shared).await? {
            return Ok(index);
        }
        match tokio::time::timeout(IDLE_INTERVAL, shared.wait_until_applied(removed)).await {
            Ok(reached) => reached?,
            Err(_) => continue,
        }
        match save_now(shared).await {
            Err(ReplicaError::Request(error)) if error.reason == Reason::Compacted => {
                removed = error.first_index.ok_or(error)?.saturating_sub(1);
            }
            Err(ReplicaError::Request(error)) if error.reason == Reason::PermissionDenied => return Ok(0),
            saved => return saved,
        }
    }
}

async fn newest_index<M: Machine>(shared: &Shared<M>) -> Result<Option<u64>, RequestError> {
    Ok(shared.checkpoints.list().await?.iter().map(|listed| listed.checkpoint.index).max())
}

/// Restores the newest checkpoint unless the machine is ahead of it, and returns its index.
async fn restore<M: Machine>(shared: &Shared<M>) -> Result<u64, ReplicaError> {
    let mut bytes = Vec::new();
    let index = shared.checkpoints.fetch(None).await?.copy_to(&mut bytes).await.map_err(request_error)?.index;
    let applied = *shared.applied.borrow();
    if index >= applied {
        shared.write(|state| {
            state.applied = index;
            run_catching_panics("restore", index, || state.machine.restore(&bytes))
        })?;
        shared.applied.send_replace(index);
    }
    Ok(index)
}

async fn subscribe<M: Machine>(log: &Client, shared: &Shared<M>) -> Result<Subscription, RequestError> {
    // Every replica must apply the same entries, whenever it reads them.
    let raw = crate::SubscribeOptions { raw: true, query: shared.query.clone(), ..Default::default() };
    let applied = *shared.applied.borrow();
    log.subscribe_with(applied.saturating_add(1), raw).await
}

/// Like [`resume`], but a machine that has a position keeps its state if the log has the entries after that.
pub(super) async fn start<M: Machine>(
    log: &Client,
    shared: &Shared<M>,
) -> Result<(u64, Subscription), ReplicaError> {
    let has_position = *shared.applied.borrow() > 0;
    if has_position {
        match subscribe(log, shared).await {
            Ok(entries) => return Ok((ensure_checkpoint(shared).await?.unwrap_or(0), entries)),
            Err(error) if error.reason == Reason::Compacted => {}
            Err(error) => return Err(error.into()),
        }
    }
    resume(log, shared).await
}

/// Restores the newest checkpoint, and returns its index and a subscription to the entries after it.
async fn resume<M: Machine>(log: &Client, shared: &Shared<M>) -> Result<(u64, Subscription), ReplicaError> {
    let mut trimmed_after = None;
    loop {
        let index = match ensure_checkpoint(shared).await? {
            Some(_) => restore(shared).await?,
            None => 0,
        };
        match subscribe(log, shared).await {
            // A newer checkpoint may have allowed the trim.
            Err(error) if error.reason == Reason::Compacted && trimmed_after < Some(index) => {
                trimmed_after = Some(index)
            }
            Err(error) if error.reason == Reason::Compacted => {
                let message = "entries were removed without a checkpoint that covers them: if they were not this machine's \
                               commands, give the replica a query that a retention rule keeps, and run `synod admin accept-loss` \
                               for its types; otherwise restore a backup, or save a checkpoint";
                return Err(RequestError { message: message.to_owned(), ..error }.into());
            }
            entries => return Ok((index, entries?)),
        }
    }
}

/// Waits for the next command. Meanwhile the position passes other entries, so that checkpoints do not hold those for ever.
async fn next_command<M: Machine>(
    shared: &Shared<M>,
    entries: &mut Subscription,
) -> Result<Option<Entry>, RequestError> {
    if shared.query.is_none() {
        return entries.recv().await;
    }
    loop {
        if let Ok(next) = tokio::time::timeout(IDLE_INTERVAL, entries.recv()).await {
            return next;
        }
        let (through, applied) = (entries.through(), *shared.applied.borrow());
        if through > applied {
            shared.state.write().applied = through;
            shared.applied.send_replace(through);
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
        match next_command(shared, &mut entries).await {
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
    match newest_index(shared).await? {
        Some(index) if index > known => Ok(index),
        _ => save_now(shared).await,
    }
}

/// Saves the present state. Returns the index of the log's newest checkpoint.
async fn save_now<M: Machine>(shared: &Shared<M>) -> Result<u64, ReplicaError> {
    let (index, state) = snapshot(shared)?;
    match shared.checkpoints.save(index, Cursor::new(state)).await.map_err(request_error) {
        Ok(saved) => Ok(saved.index),
        Err(error) if error.kind() == Reason::Conflict.of(Resource::Checkpoint) => {
            Ok(error.checkpoint.unwrap_or(index))
        }
        Err(error) => Err(error.into()),
    }
}
