//! The list of the application's checkpoints. The log is not trimmed past the newest one.

use super::Context;
use super::outcome::{ApplyError, Reply};
use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::types::{Digest, Index};
use alloc::vec::Vec;

/// An application's state at an index, as the log lists it. Its bytes are stored outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last entry that the state includes.
    pub index: Index,
    /// Length of the state, in bytes.
    pub length: u64,
    /// The SHA-256 of the state.
    pub digest: Digest,
}

impl Checkpoint {
    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.index.0);
        w.u64(self.length);
        w.array(&self.digest.0);
    }

    pub(super) fn read(r: &mut Reader) -> Result<Checkpoint, DecodeError> {
        Ok(Checkpoint { index: Index(r.u64()?), length: r.u64()?, digest: Digest(r.array()?) })
    }
}

/// The newest checkpoints, at most [`limits::CHECKPOINTS`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoints(Vec<Checkpoint>);

impl Checkpoints {
    /// The checkpoints, ascending by index.
    pub fn as_slice(&self) -> &[Checkpoint] {
        &self.0
    }

    /// Adds a checkpoint at an index that the log has (docs: protocol.md, "Snapshots"), in place of any at that index.
    pub(super) fn save(&mut self, checkpoint: Checkpoint, context: &Context) -> Result<Reply, ApplyError> {
        context.check_retained(checkpoint.index)?;
        let differs = self.0.iter().any(|stored| stored.index == checkpoint.index && *stored != checkpoint);
        self.0.retain(|stored| stored.index != checkpoint.index);
        self.0.push(checkpoint);
        self.0.sort_by_key(|stored| stored.index);
        if self.0.len() > limits::CHECKPOINTS {
            self.0.remove(0);
        }
        Ok(if differs { Reply::CheckpointReplaced } else { Reply::CheckpointSaved })
    }

    /// Removes the checkpoint at `index`, if there is one.
    pub(super) fn forget(&mut self, index: Index) -> Reply {
        self.0.retain(|stored| stored.index != index);
        Reply::Done
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.list(&self.0, |w, checkpoint| checkpoint.write(w));
    }

    pub(super) fn read(r: &mut Reader) -> Result<Checkpoints, DecodeError> {
        r.list("checkpoints", limits::CHECKPOINTS, 48, Checkpoint::read).map(Checkpoints)
    }
}
