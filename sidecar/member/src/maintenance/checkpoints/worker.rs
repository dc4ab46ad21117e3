//! Tells the file store which checkpoints are missing, and which are garbage.

use super::Checkpoints;
use super::file::{COMPLETE_EXTENSION, FileId};
use crate::maintenance::file_store::garbage::{self, Policy};
use crate::maintenance::file_store::repair::{self, Inventory, Round};
use std::time::Duration;
use synod_log::checkpoints::Checkpoints as Listed;
use synod_log::value::Checkpoint;
use synod_net::runtime::blocking::run_blocking;
use tokio::sync::watch;
use tokio::time::sleep;

/// Pause while the core is replaced, after the disk was renewed.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Interval between rounds when nothing changes: unlisted files become garbage by their age.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps this member's checkpoints in line with the log.
#[derive(Debug)]
pub struct CheckpointWorker {
    checkpoints: Checkpoints,
    listed: watch::Receiver<Listed>,
}

impl CheckpointWorker {
    /// A worker for `checkpoints`.
    pub fn new(checkpoints: Checkpoints) -> CheckpointWorker {
        let listed = checkpoints.shared().handle().checkpoints();
        CheckpointWorker { checkpoints, listed }
    }

    /// Runs until the process stops.
    pub async fn run(self) {
        let shared = self.checkpoints.shared().clone();
        tokio::select! {
            () = shared.stopped() => {}
            () = repair::run(self) => {}
        }
    }

    async fn collect_garbage(&self, listed: Listed) {
        let this = self.checkpoints.clone();
        let never_listed = run_blocking(move || this.0.store.sweep(&listed.by_name().collect())).await;
        let handle = self.checkpoints.shared().handle();
        garbage::collect(&handle, AbandonedSaves(self.checkpoints.clone()), never_listed).await;
    }
}

#[tonic::async_trait]
impl Inventory for CheckpointWorker {
    type File = Checkpoint;

    fn name(checkpoint: &Checkpoint) -> String {
        FileId::of(checkpoint).file(COMPLETE_EXTENSION)
    }

    fn log_missing(checkpoint: &Checkpoint, why: &str) {
        tracing::warn!(
            why,
            index = checkpoint.index.0,
            "a checkpoint is missing on this disk: connect a member that has it. If none has, readers need a newer \
             one, and this warning ends once eight newer ones are saved"
        );
    }

    async fn begin_round(&mut self) -> Round<Checkpoint> {
        self.listed = self.checkpoints.shared().handle().checkpoints();
        let listed = self.listed.borrow_and_update().clone();
        let mut missing = listed.states();
        // The newest of each name first: readers need those to continue after a trim.
        missing.sort_by_key(|checkpoint| listed.is_newest(checkpoint));
        missing.reverse();
        // The missing files may need the space of those that they replace.
        self.collect_garbage(listed).await;
        let inner = &self.checkpoints.0;
        missing.retain(|checkpoint| !inner.store.has(checkpoint));
        inner.metrics.checkpoints_missing.set(i64::try_from(missing.len()).unwrap_or(i64::MAX));
        Round { missing, is_partial: false }
    }

    async fn obtain(&mut self, checkpoint: &Checkpoint, _is_first_attempt: bool) -> Result<(), String> {
        // An upload may take as long as its client likes, and must not hold up the other files.
        if self.checkpoints.0.store.is_locked(&FileId::of(checkpoint)) {
            return Err("it is still being received".into());
        }
        self.checkpoints.ensure_local(*checkpoint, None).await.map_err(|error| error.to_string())?;
        self.checkpoints.0.metrics.checkpoints_missing.dec();
        Ok(())
    }

    async fn changed(&mut self) {
        tokio::select! {
            changed = self.listed.changed() => if changed.is_err() {
                sleep(RESTART_DELAY).await;
            },
            () = self.checkpoints.0.wake.notified() => {}
            () = sleep(IDLE_INTERVAL) => {}
        }
    }
}

/// The policy for complete files that have waited in vain to be listed.
struct AbandonedSaves(Checkpoints);

#[tonic::async_trait]
impl Policy for AbandonedSaves {
    type File = FileId;

    async fn unneeded(&self, mut files: Vec<FileId>) -> Vec<FileId> {
        let Ok(state) = self.0.application().await else { return Vec::new() };
        let listed = state.checkpoints.states();
        files.retain(|file| !listed.iter().any(|checkpoint| FileId::of(checkpoint) == *file));
        files
    }

    /// The sweep has removed the obsolete files itself, under the lock that keeps a new save from counting them.
    fn is_obsolete(&self, _: &FileId) -> bool {
        false
    }

    async fn remove(&mut self, file: FileId) -> bool {
        let checkpoints = self.0.clone();
        run_blocking(move || checkpoints.0.store.forget(&file)).await
    }
}
