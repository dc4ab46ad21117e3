//! The options of a replica.

use super::{ReplicaStatus, StatusListener};
use crate::error::RequestError;
use crate::{Position, Query};
use std::time::{Duration, SystemTime};

/// What a replica follows, and how often its machine is saved. The member chooses the replica that saves a checkpoint.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// The entries that are its commands; by default all. Other entries, and their removal, do not concern the replica. A query
    /// needs a `checkpoint_name`. A release may add types to it: their proposals wait until every live replica has them.
    pub query: Option<Query>,
    /// The categories whose deletions and erasures the machine gets, besides those of the categories that its commands have used.
    pub tombstones: Vec<String>,
    /// Identifies the application's code, in 1 to 64 bytes, so that the member can tell an old release from a new one. Default:
    /// `$SYNOD_RELEASE`, or else a hash of the executable and the machine's type name.
    pub release: Option<String>,
    /// For a machine that stores its state: the last entry that it has applied. The replica continues after that entry, and
    /// restores a checkpoint only if the log no longer has the later ones. The start fails with `Reason::OtherLog` if the position
    /// is of another log, or beyond this log's end.
    pub position: Option<Position>,
    /// The time of the entry at `position`. With it, the start also detects a log that was rolled back and has since grown past
    /// the position.
    pub position_time: Option<SystemTime>,
    /// The name of the machine and of its [checkpoints](crate::Checkpoints::named); empty for the default.
    pub checkpoint_name: String,
    /// Saves a checkpoint after so many commands and tombstones; `None`: not because of their number. Default: 10,000.
    pub checkpoint_every: Option<u64>,
    /// Saves a checkpoint after this time, if the machine has had any input; `None`: not because of time. Default: 5 min.
    pub checkpoint_interval: Option<Duration>,
    /// Receives each change of [`super::Replica::status`]. Set it with [`ReplicaOptions::on_status`].
    pub on_status: Option<StatusListener>,
}

impl Default for ReplicaOptions {
    fn default() -> Self {
        ReplicaOptions {
            query: None,
            tombstones: Vec::new(),
            release: None,
            position: None,
            position_time: None,
            checkpoint_name: String::new(),
            checkpoint_every: Some(10_000),
            checkpoint_interval: Some(Duration::from_mins(5)),
            on_status: None,
        }
    }
}

impl ReplicaOptions {
    /// Sets a function that receives each change of the replica's status. The replica applies nothing until the function returns.
    #[must_use]
    pub fn on_status(self, listener: impl Fn(ReplicaStatus) + Send + Sync + 'static) -> ReplicaOptions {
        ReplicaOptions { on_status: Some(StatusListener::new(listener)), ..self }
    }

    pub(super) fn check(&self) -> Result<(), RequestError> {
        if self.checkpoint_every == Some(0) || self.checkpoint_interval == Some(Duration::ZERO) {
            let message = "checkpoint_every and checkpoint_interval must be positive; None turns either off";
            return Err(RequestError::invalid_argument(message));
        }
        if self.query.is_some() && self.checkpoint_name.is_empty() {
            let message = "a replica with a query needs a checkpoint_name, so that it never restores another machine's state";
            return Err(RequestError::invalid_argument(message));
        }
        Ok(())
    }
}
