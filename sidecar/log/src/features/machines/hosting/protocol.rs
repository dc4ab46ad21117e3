//! A replica's reports, and the member's instructions. `synod/v1/machines.proto` describes the same from the replica's side.

use crate::features::machines::command::{MachineAction, Ticket, check_input};
use crate::features::machines::input::Search;
use crate::features::machines::roster::{ReplicaName, Stop};
use crate::model::checkpoint::Checkpoint;
use crate::model::entry::LogEntry;
use crate::model::errors::CommandError;
use crate::model::query::Query;
use crate::model::range::Range;
use crate::types::{Digest, Index};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// A replica, as it describes itself when it opens a stream.
#[derive(Clone, Debug)]
pub struct Spec {
    /// Which one it is.
    pub name: ReplicaName,
    /// The commands that it can apply.
    pub query: Query,
    /// The categories whose deletions it needs, whatever its commands.
    pub tombstones: Vec<String>,
    /// What state it has.
    pub state: State,
    /// The last index that this state includes.
    pub applied: Index,
    /// The entries that it has skipped as invalid, and could not report.
    pub skipped: Vec<Index>,
    /// Whether an earlier stream has told it that it has started.
    pub is_started: bool,
    /// It saves a checkpoint after this many entries of input.
    pub checkpoint_every: Option<u64>,
    /// It saves a checkpoint after this time, if there was input.
    pub checkpoint_interval: Option<Duration>,
    /// Whether its machine has a digest.
    pub has_digest: bool,
    /// Whether its machine can supply a scratch instance.
    pub has_scratch: bool,
    /// False if its grant does not allow checkpoints. It then only reads: nothing that it says reaches the log.
    pub may_save: bool,
    /// Whether it runs in another pod than the member.
    pub is_remote: bool,
}

impl Spec {
    /// Checks what the client has chosen.
    ///
    /// # Errors
    /// Returns the first limit that is exceeded.
    pub fn validate(&self) -> Result<(), CommandError> {
        self.name.validate()?;
        check_input(Some(&self.query), &self.tombstones)
    }
}

/// Where a replica's state comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// A restore or a test has left it in an unknown condition.
    Undefined,
    /// It is the application's initial state, perhaps with the first commands. The first checkpoint replaces it.
    Initial,
    /// An earlier process has stored it.
    Stored,
    /// It is known to be the machine's state.
    Valid,
}

/// How a replica computes a fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// From the machine's digest.
    Digest,
    /// From a snapshot.
    Snapshot,
}

/// What a replica tells its application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether it has all that was acknowledged before its stream began, and has passed its checks.
    pub is_caught_up: bool,
    /// Whether its member has lost the leader.
    pub is_cut_off: bool,
    /// The last index for which the newest checkpoint stands.
    pub checkpoint: Index,
    /// Whether some of its commands are unknown to another replica, or to the machine.
    pub needs_admission: bool,
    /// A message for the application's log.
    pub warning: Option<String>,
}

/// What a replica is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Instruction {
    /// Nothing, but to answer if there is an id.
    Probe,
    /// Restore the checkpoint, and report the fingerprint.
    Restore(Checkpoint, Option<Method>),
    /// Apply entries.
    Apply {
        /// The input.
        entries: Vec<(Index, LogEntry)>,
        /// Those among them that every replica skips.
        invalid: Vec<Index>,
        /// The position after them.
        through: Index,
    },
    /// Report the fingerprint.
    Compare(Method),
    /// Save a checkpoint. A log that cannot register machines has no tickets.
    Save(Option<Ticket>),
    /// Restore a snapshot of its own, and then this checkpoint into the scratch instance.
    Test(Option<Checkpoint>),
    /// Tell the application.
    Status(Status),
}

/// What a member does next for a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send an instruction with its id, which is 0 if it needs no answer.
    Send(u64, Instruction),
    /// Read the first page of a range, and pass it to [`Host::deliver`](super::Host::deliver).
    Read(Search, Range),
    /// Wait for a linearizable read point, and pass it to [`Host::note_read_point`](super::Host::note_read_point).
    Refresh,
    /// Propose an action, and wait until it is applied.
    Propose(MachineAction),
    /// End the stream with an error.
    Stop(Stop),
    /// Wait for a change of the machine or its checkpoints, a report, or half a second.
    Wait {
        /// Also wait for the log to grow.
        needs_entries: bool,
    },
}

/// What has failed at a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The machine's method with this name.
    Machine(&'static str),
    /// A download or an upload.
    Transfer,
}

/// A replica's answer to an instruction.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The instruction; 0 for a failure to apply an entry.
    pub id: u64,
    /// The requested fingerprint.
    pub fingerprint: Option<Digest>,
    /// The time that it took.
    pub took: Duration,
    /// In a test: the fingerprint after the snapshot was restored.
    pub restored: Option<Digest>,
    /// In a test: the fingerprint after the checkpoint was restored.
    pub of_checkpoint: Option<Digest>,
    /// What has failed, and at which index.
    pub failure: Option<(Failure, Index)>,
}

/// The response to a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Whether an older checkpoint follows the one that could not be restored.
    pub continues: bool,
}
