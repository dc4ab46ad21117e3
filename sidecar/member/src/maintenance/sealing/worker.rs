//! The I/O of [`Worker`]. Garbage is removed in the same loop, so no file disappears between a check and its report.

use super::eviction::{Evictor, excess_bytes};
use super::garbage::Collector;
use super::lookup::LookupWorker;
use super::purge::Purger;
use super::storage::with_storage;
use crate::maintenance::checkpoints::Checkpoints;
use crate::replica::driver::Handle;
use crate::replica::log_view;
use crate::replica::shared::Shared;
use crate::transport::Context;
use std::sync::Arc;
use std::time::Duration;
use synod_log::history::{Local, Manifest, Outcome, Step, Task, Worker};
use synod_log::{Index, MemberId};
use synod_net::runtime::clock;
use synod_paxos::status::MemberState;
use tokio::time::{Instant, sleep};

/// Interval of checks while the leader's log grows or work is pending, and of retries.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a proposal, and of the wait for the tombstones.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn run(
    context: &Context,
    checkpoints: &Checkpoints,
    handle: &Handle,
    evictor: &Evictor,
    lookups: &LookupWorker,
) {
    let (shared, store) = (&context.shared, handle.history_store());
    let (mut worker, mut collector, mut purger) =
        (Worker::default(), Collector::default(), Purger::default());
    let (mut history, mut files) = (handle.watch_history(), store.changes());
    loop {
        // The driver has ended if this fails, and the caller notices that.
        let _ = handle.watch_summary().wait_for(|summary| summary.state == MemberState::Active).await.is_ok();
        let seen = history.borrow_and_update().clone();
        let (member, mut positions) = (shared.identity().borrow().member, handle.watch());
        files.mark_unchanged();
        let paused = evictor.pause().await;
        let has_no_garbage = collector.collect(handle, shared.space()).await;
        let is_purging =
            seen.deletions.trimmed > purger.through().max(seen.progress_of(member).cleared_through);
        if is_purging && has_no_garbage && !checkpoints.has_erased_garbage(&seen).await {
            purger.step(handle, &seen.deletions, lookups).await;
        }
        let local = local(context, handle, member, purger.through());
        let (store, is_leader) = (store.clone(), local.is_leader);
        let next = handle.inspect(move |state| {
            (
                worker.next(state, &local, |file| store.local_copy(file)),
                state.history().manifest.clone(),
                worker,
            )
        });
        let (step, manifest);
        (step, manifest, worker) = next.await.ok().flatten().unwrap_or_default();
        drop(paused);
        let is_busy = is_purging || step.is_some() || seen.task.is_some();
        match step {
            Some(Step::Run(task)) => {
                if manifest != seen.manifest {
                    let _paused = evictor.pause().await;
                    // The task may need the space of the previous one's inputs.
                    collector.collect(handle, shared.space()).await;
                }
                let outcome = run_task(shared, handle, &task, manifest).await;
                worker.finish(task.id, outcome, clock::now());
                continue;
            }
            // The next step follows from the state, whatever the response.
            Some(Step::Propose(operation)) => {
                let deadline = Instant::now() + handle.extend(TIMEOUT);
                drop(handle.propose_and_wait(operation.into(), Some(deadline)).await);
            }
            Some(Step::Evict(_)) => {
                evictor.wake();
                continue;
            }
            None => {}
        }
        let growth = async {
            sleep(BUSY_INTERVAL).await;
            positions.changed().await
        };
        // Every deletion changes the published state, but gives this loop nothing to do.
        let work = async {
            let changed = history.wait_for(|now| {
                now.deletions.last == seen.deletions.last && *now != seen
                    || now.last_task != seen.last_task
                    || now.task.is_some() != seen.task.is_some()
            });
            changed.await.is_ok()
        };
        tokio::select! {
            true = work => {}
            Ok(()) = files.changed() => {}
            Ok(()) = growth, if is_leader => {}
            () = sleep(if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL }) => {}
        }
    }
}

fn local(context: &Context, handle: &Handle, member: MemberId, purged: Index) -> Local {
    let (space, is_leader, peers) =
        (context.shared.space(), handle.summary().leads, context.linked_members());
    Local {
        now: clock::now(),
        member,
        is_leader,
        peers,
        volume: space.bytes().1,
        cleared_through: purged,
        excess_bytes: excess_bytes(space),
    }
}

/// The task's outcome; `None` if it fails, or ends without this member.
async fn run_task(
    shared: &Shared,
    handle: &Handle,
    task: &Arc<Task>,
    manifest: Arc<Manifest>,
) -> Option<Outcome> {
    let running = async {
        let tombstones = match task.purge.0 {
            0 => Arc::default(),
            _ => {
                let deadline = Instant::now() + handle.extend(TIMEOUT);
                handle.applied(task.purge, deadline).await.map_err(|error| error.to_string())?;
                log_view::tombstones(handle, deadline).await.map_err(|error| error.to_string())?
            }
        };
        let task = task.clone();
        let hasher = handle.hasher();
        let outcome =
            with_storage(shared, handle, move |storage| task.run(&manifest, &tombstones, hasher, storage));
        outcome.await.map_err(|error| error.to_string())
    };
    let mut history = handle.watch_history();
    let ended =
        history.wait_for(|now| now.last_task > task.id || now.last_task == task.id && now.task.is_none());
    let result = tokio::select! {
        biased;
        _ = ended => return None,
        result = running => result,
    };
    if let Err(error) = &result {
        handle.history_store().metrics().history_task_failures.inc();
        let work = if task.seal.is_some() { "seal" } else { "rewrite" };
        let (first, last) = (task.range.after.next().0, task.range.through.0);
        tracing::warn!(
            error,
            first,
            last,
            "a {work} has failed at this member; it is retried unless a quorum succeeds"
        );
    }
    result.ok()
}
