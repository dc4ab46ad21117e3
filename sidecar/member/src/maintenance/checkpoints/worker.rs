//! Background work on checkpoints: fetches those that the log names and this disk lacks, removes those that
//! it no longer names, and rereads the others at intervals to see that they are still readable.

use super::Checkpoints;
use super::file::FileId;
use std::collections::HashMap;
use std::time::Duration;
use synod_log::value::Checkpoint;
use synod_net::runtime::backoff::Backoff;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::rate_limit::RateLimiter;
use synod_paxos::Consistency;
use tokio::time::Instant;

/// Pause between two attempts to fetch what is missing: the first one, and the longest.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Interval between checks when there is nothing to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Time between two reads of an intact file.
const SCRUB_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// Rate of these reads, in bytes per second.
const SCRUB_RATE: u64 = 32 << 20;
/// Timeout for confirming that the log does not name a checkpoint.
const READ_POINT_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps this member's checkpoints in line with the log.
#[derive(Debug)]
pub struct CheckpointWorker {
    checkpoints: Checkpoints,
    backoff: Backoff,
    /// The last logged reason why a checkpoint is missing.
    logged_error: String,
}

impl CheckpointWorker {
    /// A worker for `checkpoints`.
    pub fn new(checkpoints: Checkpoints) -> CheckpointWorker {
        CheckpointWorker {
            checkpoints,
            backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF),
            logged_error: String::new(),
        }
    }

    /// Runs until the process stops.
    pub async fn run(mut self) {
        let checkpoints = self.checkpoints.clone();
        tokio::select! {
            () = checkpoints.0.shared.stopped() => {}
            () = self.reconcile() => {}
            () = scrub(&checkpoints) => {}
        }
    }

    async fn reconcile(&mut self) {
        loop {
            let mut changes = self.checkpoints.0.shared.handle().checkpoints();
            let listed = changes.borrow_and_update().clone();
            let mut named = listed.states();
            named.sort_by_key(|checkpoint| listed.is_newest(checkpoint));
            self.sweep(listed).await;
            let missing = self.fetch(&named).await;
            let wait = if missing > 0 {
                self.backoff.next_delay()
            } else {
                self.backoff.reset();
                IDLE_INTERVAL
            };
            let wake = &self.checkpoints.0.wake;
            tokio::select! {
                changed = changes.changed() => if changed.is_err() {
                    // The disk was renewed: wait for the new core.
                    tokio::time::sleep(MIN_BACKOFF).await;
                },
                () = wake.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    async fn sweep(&self, listed: synod_log::checkpoints::Checkpoints) {
        let this = self.checkpoints.clone();
        let old = run_blocking(move || this.0.store.sweep(&listed.by_name().collect())).await;
        if old.is_empty() {
            return;
        }
        // These were saved here or pulled for another member, and the log has not named them for long. This
        // member may just have been cut off: a linearizable read point shows what a quorum has chosen by now.
        let handle = self.checkpoints.0.shared.handle();
        if handle
            .read_point(Consistency::Linearizable, Instant::now() + handle.extend(READ_POINT_TIMEOUT))
            .await
            .is_err()
        {
            return;
        }
        let Ok(named) = self.checkpoints.list().await else { return };
        for name in old {
            let is_named = named.iter().any(|listed| FileId::of(&listed.checkpoint) == name);
            if !is_named {
                let this = self.checkpoints.clone();
                run_blocking(move || this.0.store.forget(&name)).await;
            }
        }
    }

    /// Fetches missing checkpoints, the last first, and returns how many are still missing.
    async fn fetch(&mut self, named: &[Checkpoint]) -> usize {
        let inner = self.checkpoints.0.clone();
        let is_missing = |checkpoint: &&Checkpoint| !inner.store.has(checkpoint);
        let mut missing = named.iter().filter(is_missing).count();
        inner.metrics.checkpoints_missing.set(i64::try_from(missing).unwrap_or(i64::MAX));
        if inner.context.linked_members().is_empty() {
            // The member has just started, or is cut off.
            return missing;
        }
        // One that is being uploaded here may take as long as its caller likes.
        let is_free = |checkpoint: &&Checkpoint| !inner.store.is_locked(&FileId::of(checkpoint));
        for checkpoint in named.iter().rev().filter(is_missing).filter(is_free) {
            match self.checkpoints.ensure_local(*checkpoint, None).await {
                Ok(()) => {
                    self.logged_error.clear();
                    missing -= 1;
                    inner.metrics.checkpoints_missing.dec();
                }
                Err(error) => {
                    let why = error.to_string();
                    if why != self.logged_error {
                        tracing::warn!(
                            why,
                            index = checkpoint.index.0,
                            "a checkpoint is missing on this disk; retrying"
                        );
                        self.logged_error = why;
                    }
                }
            }
        }
        missing
    }
}

/// Rereads the files in an endless loop, each one every [`SCRUB_INTERVAL`]. Damaged files are moved aside, and the
/// worker fetches them again.
async fn scrub(checkpoints: &Checkpoints) {
    let limiter = RateLimiter::new(SCRUB_RATE);
    let mut read: HashMap<FileId, Instant> = HashMap::new();
    loop {
        let mut changes = checkpoints.0.shared.handle().checkpoints();
        let named = changes.borrow_and_update().states();
        read.retain(|name, _| named.iter().any(|checkpoint| FileId::of(checkpoint) == *name));
        for checkpoint in &named {
            let name = FileId::of(checkpoint);
            if read.get(&name).is_some_and(|read| read.elapsed() < SCRUB_INTERVAL) {
                continue;
            }
            let Some(local) = checkpoints.open_local(*checkpoint).await else { continue };
            let mut offset = 0;
            while offset < checkpoint.length {
                let Some(bytes) = local.read(offset).await else { break };
                offset += bytes.len() as u64;
                limiter.acquire(bytes.len()).await;
            }
            if offset >= checkpoint.length {
                read.insert(name, Instant::now());
            }
        }
        tokio::select! {
            // A member that has just started learns here what the log names, and has not read any of it yet.
            changed = changes.changed() => if changed.is_err() {
                tokio::time::sleep(MIN_BACKOFF).await;
            },
            () = tokio::time::sleep(IDLE_INTERVAL) => {}
        }
    }
}
