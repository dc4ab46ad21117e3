//! Checkpoints of the application: its state at an index, streamed in and out, kept by every member beside
//! the log in `DIR/checkpoints` (docs: design/protocol.md, "Snapshots, checkpoints, trim"; design/protocol.md, "Checkpoints").
//!
//! ```text
//!  application --Save--> file --Hold--> peers pull it --a quorum has it--> the log lists it
//!                          ^                                                     |
//!  application <--Fetch----+------Read---- any member that has it <--worker------+ members that lack it
//! ```
//! The log is not trimmed past the newest checkpoint of any name, so it may list one only after a quorum has the state on
//! disk. Each state has one file, however many names list it, and is never in memory as a whole. It is checked
//! against its digest before it gets its name, and block by block whenever it is read.

mod file;
mod local;
mod offline;
mod pull;
mod save;
mod store;
mod worker;

pub use offline::{Import, Integrity, copy, copy_all, read, verify};
pub use save::{SaveTarget, Upload};
pub use store::FOLDER;
pub use store::sync_existing;
pub use worker::CheckpointWorker;

use crate::replica::driver::{ApplicationState, RequestError};
use crate::replica::shared::Shared;
use crate::replica::telemetry::Metrics;
use crate::transport::Context;
use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::Store;
use synod_log::value::Checkpoint;
use synod_log::{Digest, Index, MemberId};
use synod_net::runtime::blocking::run_blocking;
use synod_proto::v1;
use tokio::sync::{Notify, Semaphore};

/// Largest part of a state in one message, in bytes.
pub const CHUNK_BYTES: usize = 1 << 20;
/// Number of states that one member receives at a time.
const MAX_UPLOADS: usize = 8;

/// Reasons why a checkpoint cannot be saved, fetched or pulled.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk has too little space.
    #[error(
        "the disk of this member has no space for the checkpoint: make the volume larger, or save a smaller state"
    )]
    Full {
        /// Bytes that were to be written; 0 if the system reported the full disk.
        needed: u64,
        /// Bytes that were free beyond the log's reserve.
        free: u64,
    },
    /// The grant's checkpoints would exceed its share of the disk.
    #[error(
        "this grant's share of the disk has {allowance} bytes left for a checkpoint: delete unused names, make the volume \
         larger, or raise the grant's quota.rowsPercent"
    )]
    ShareFull {
        /// The largest state that would fit, in bytes.
        allowance: u64,
    },
    /// The system reported an error.
    #[error("{} cannot be used for checkpoints: {source}", dir.display())]
    Disk {
        /// The checkpoints' directory.
        dir: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The received state is not the announced one.
    #[error("the received state does not match the announced SHA-256 or length: send it again")]
    Mismatch,
    /// The caller wants to resume at an offset that differs from what this member has.
    #[error("{received} bytes of this state were already received: resume at that offset")]
    Offset {
        /// Number of bytes that this member has.
        received: u64,
    },
    /// The index is beyond what this member has applied.
    #[error("the log ends at index {tail} at this member: a checkpoint cannot include later entries")]
    BeyondTail {
        /// The last index applied here.
        tail: Index,
    },
    /// The entries after the index are trimmed.
    #[error(
        "the log begins at index {first} now: a checkpoint at an earlier index could not be resumed from"
    )]
    Compacted {
        /// The first index of the log.
        first: Index,
    },
    /// A newer checkpoint exists.
    #[error("there is a checkpoint at index {newest} already: an older one is not needed")]
    Superseded {
        /// The index of the newest one.
        newest: Index,
    },
    /// Too many states are received at once.
    #[error("{MAX_UPLOADS} checkpoints are already being saved at this member: retry later")]
    Busy,
    /// The upload is slow and blocks another transfer.
    #[error(
        "the state arrives at less than 1 MiB in 5 s, and blocks other transfers: resume it with another request"
    )]
    TooSlow,
    /// No such checkpoint is known.
    #[error("there is no such checkpoint: list the checkpoints")]
    Unknown,
    /// The log's name for it has not reached this member yet.
    #[error("this member has not caught up since it started: try again in a moment, or fetch elsewhere")]
    Behind,
    /// No reachable member has it.
    #[error("no reachable member has the complete checkpoint: {0}")]
    NoSource(String),
    /// The core rejected the request or did not respond.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// This member belongs to no cluster.
    #[error("this member belongs to no cluster")]
    NotActive,
    /// The process is stopping.
    #[error("this member is stopping: try again in a moment")]
    Stopping,
}

/// A checkpoint from a message; `None` if the message names none, or not a valid one.
pub fn from_proto(wire: Option<v1::Checkpoint>) -> Option<Checkpoint> {
    let v1::Checkpoint { index, length, digest } = wire?;
    Some(Checkpoint { index: Index(index), length, digest: Digest(digest.as_ref().try_into().ok()?) })
}

/// A checkpoint for a message.
pub fn to_proto(checkpoint: &Checkpoint) -> v1::Checkpoint {
    let Checkpoint { index, length, digest } = checkpoint;
    v1::Checkpoint { index: index.0, length: *length, digest: Bytes::copy_from_slice(&digest.0) }
}

struct Inner {
    shared: Arc<Shared>,
    context: Context,
    metrics: Arc<Metrics>,
    store: Store,
    saves: Arc<Semaphore>,
    /// Wakes the worker when there is something to fetch or check.
    wake: Notify,
}

/// This member's checkpoints; clones share their state.
#[derive(Clone)]
pub struct Checkpoints(Arc<Inner>);

/// One checkpoint of a list.
#[derive(Clone, Debug)]
pub struct ListedCheckpoint {
    /// Its name.
    pub name: String,
    /// The checkpoint as the log names it.
    pub checkpoint: Checkpoint,
    /// The last index for which it stands.
    pub valid_through: Index,
    /// Whether it is on this disk.
    pub here: bool,
}

impl Checkpoints {
    /// Opens the directory in `data_dir`. Below `reserve` free bytes the log accepts no appends; checkpoints
    /// are accepted only while twice as many are free, so that they stop first. Blocks for a moment.
    pub fn open(context: Context, metrics: Arc<Metrics>, data_dir: &Path, reserve: u64) -> Checkpoints {
        Checkpoints(Arc::new(Inner {
            shared: context.shared.clone(),
            context,
            metrics,
            store: Store::open(data_dir, reserve.saturating_mul(2)),
            saves: Arc::new(Semaphore::new(MAX_UPLOADS)),
            wake: Notify::new(),
        }))
    }

    /// The member's shared state.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    /// The member's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// The number of checkpoints that the log lists and this disk lacks.
    pub async fn count_missing(&self) -> usize {
        let listed = self.0.shared.handle().checkpoints().borrow().states();
        let this = self.clone();
        run_blocking(move || listed.iter().filter(|checkpoint| !this.0.store.has(checkpoint)).count()).await
    }

    fn me(&self) -> MemberId {
        self.0.shared.identity().borrow().member
    }

    async fn application(&self) -> Result<ApplicationState, Error> {
        Ok(self.0.shared.handle().application().await?)
    }

    /// The checkpoints that the log names, as far as it is applied here, by name and index.
    ///
    /// # Errors
    /// If the core has stopped.
    pub async fn list(&self) -> Result<Vec<ListedCheckpoint>, Error> {
        let named = &self.application().await?.checkpoints;
        let listed = named.by_name().flat_map(|(name, listed)| {
            listed.iter().map(move |&checkpoint| ListedCheckpoint {
                name: name.to_owned(),
                checkpoint,
                valid_through: named.valid_through(name, checkpoint.index),
                here: self.0.store.has(&checkpoint),
            })
        });
        Ok(listed.collect())
    }

    /// The checkpoint of `name` at `index`, or its newest one; if a digest is given, it must match.
    ///
    /// # Errors
    /// [`Error::Unknown`] if there is none.
    pub async fn find(
        &self,
        name: &str,
        index: Option<Index>,
        digest: Option<Digest>,
    ) -> Result<Checkpoint, Error> {
        let named = self.application().await?.checkpoints;
        let found = match index {
            Some(index) => named.get(name).iter().find(|checkpoint| checkpoint.index == index),
            None => named.get(name).last(),
        };
        let found = found.filter(|found| digest.is_none_or(|digest| found.digest == digest));
        found.copied().ok_or(Error::Unknown)
    }

    /// Whether this disk still has a checkpoint that the log does not list, and that may have what a purged erasure has erased.
    pub(crate) async fn has_erased_garbage(&self, history: &synod_log::history::History) -> bool {
        let index = history.removals.last_erasure.min(history.deletions.trimmed);
        let listed = self.shared().handle().checkpoints().borrow().states();
        let this = self.clone();
        let files = run_blocking(move || this.0.store.complete_files()).await;
        files
            .iter()
            .any(|found| found.index < index && !listed.iter().any(|own| file::FileId::of(own) == *found))
    }

    /// How many of the state's bytes this member has.
    pub fn received_bytes(&self, checkpoint: &Checkpoint) -> u64 {
        self.0.store.received_bytes(checkpoint)
    }
}

impl std::fmt::Debug for Checkpoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Checkpoints").field(&self.0.store).finish()
    }
}
