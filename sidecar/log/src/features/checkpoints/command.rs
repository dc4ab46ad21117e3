//! The operations on checkpoints, and their bounds.

use crate::model::checkpoint::Checkpoint;
use crate::model::errors::CommandError;
use crate::model::{limits, names};
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// An operation on the checkpoints of one name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum CheckpointOperation {
    /// Lists a state that an application has saved, in place of any at its index.
    #[n(0)]
    Save {
        /// 1 to [`limits::NAME_BYTES`] bytes.
        #[n(0)]
        name: String,
        /// Its index must be in the log.
        #[n(1)]
        checkpoint: Checkpoint,
    },
    /// Removes the name and its checkpoints.
    #[n(1)]
    Delete {
        /// The name.
        #[n(0)]
        name: String,
    },
    /// Removes all but the newest checkpoint of the name, to make room for the next.
    #[n(2)]
    Prune {
        /// The name.
        #[n(0)]
        name: String,
    },
    /// Corrects the list of an existing name after states were lost. Only a restore writes this.
    #[n(3)]
    Replace {
        /// The name.
        #[n(0)]
        name: String,
        /// The states that exist. Without any, the name is removed.
        #[n(1)]
        checkpoints: Vec<Checkpoint>,
    },
}

impl CheckpointOperation {
    /// The name that it changes.
    pub(super) fn name(&self) -> &str {
        let (Self::Save { name, .. }
        | Self::Delete { name }
        | Self::Prune { name }
        | Self::Replace { name, .. }) = self;
        name
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        if matches!(self, Self::Replace { checkpoints, .. } if checkpoints.len() > limits::CHECKPOINTS) {
            return Err(CommandError::Field("a name has at most 8 checkpoints"));
        }
        Ok(names::check(self.name())?)
    }
}

/// The result of an operation on checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointReply {
    Saved,
    /// The checkpoint is saved in place of another state at the same index.
    Replaced,
    /// An operation other than a save was applied.
    Done,
}
