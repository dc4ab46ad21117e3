//! Writes a restored log as a draft in a data directory.

use crate::maintenance::checkpoints::Import;
use crate::storage::{self, Draft};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use synod_archive::{Error, Result, Sink};
use synod_log::state_machine::Effect;
use synod_log::value::Checkpoint;
use synod_log::{Ballot, ClusterId, Genesis, MemberId, Slot, SystemState};

/// The log and the checkpoints of a new cluster, beside whatever the directory holds. All methods block.
pub struct DraftSink {
    dir: PathBuf,
    cluster: ClusterId,
    log: Option<Draft>,
    checkpoints: Import,
}

impl DraftSink {
    /// A sink for the log of `cluster` in `dir`. Removes an earlier draft unless it is resumable, and creates nothing yet.
    ///
    /// # Errors
    /// If an earlier draft cannot be removed.
    pub fn new(dir: &Path, cluster: ClusterId) -> Result<DraftSink> {
        if !storage::is_draft_resumable(dir) {
            storage::discard_draft(dir).map_err(Error::local)?;
        }
        Ok(DraftSink {
            dir: dir.to_owned(),
            cluster,
            log: None,
            checkpoints: Import::new(&Draft::directory(dir)).map_err(checkpoint_error)?,
        })
    }

    fn log(&mut self) -> Result<&mut Draft> {
        self.log.as_mut().ok_or_else(|| Error::local("the restored log was not begun"))
    }

    /// Completes the draft, whose last slot gave `state`, for a new member with this name, and moves the checkpoints into
    /// the directory. The caller then installs the draft. Returns the member's id.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn finish(self, state: &SystemState, name: &str) -> Result<MemberId> {
        let member = storage::random_member_id().map_err(Error::local)?;
        let log = self.log.ok_or_else(|| Error::local("the restored log was not begun"))?;
        log.finish(state, Ballot::ZERO, member, name).map_err(Error::local)?;
        self.checkpoints.move_to(&self.dir).map_err(checkpoint_error)?;
        Ok(member)
    }
}

fn checkpoint_error(error: std::io::Error) -> Error {
    Error::Local(format!("a restored checkpoint cannot be written: {error}"))
}

impl Sink for DraftSink {
    fn begin(&mut self, genesis: &Genesis, state: &SystemState) -> Result<()> {
        self.log = None;
        self.log = Some(Draft::create(&self.dir, self.cluster, genesis, state).map_err(Error::local)?);
        Ok(())
    }

    fn push(&mut self, value: &Bytes, effect: &Effect, state: &SystemState) -> Result<()> {
        self.log()?.push(value, effect, state).map_err(Error::local)
    }

    fn persist(&mut self, state: &SystemState) -> Result<()> {
        self.log()?.persist(state).map_err(Error::local)
    }

    fn resume(&mut self) -> Option<(Slot, SystemState)> {
        let resumed = Draft::resume(&self.dir, self.cluster);
        let (log, state) =
            resumed.inspect_err(|error| tracing::warn!(%error, "the restore starts over")).ok()??;
        tracing::info!(index = state.last_index.0, "found the draft of an earlier restore");
        Some((self.log.insert(log).trim_through(), state))
    }

    fn push_checkpoint(&mut self, checkpoint: &Checkpoint, offset: u64, bytes: &[u8]) -> Result<()> {
        self.checkpoints.push(checkpoint, offset, bytes).map_err(checkpoint_error)
    }

    fn remove_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        self.checkpoints.remove(checkpoint).map_err(checkpoint_error)
    }
}
