//! The operations on a machine and their bounds.

use super::input::{MAX_CATEGORIES, Survey};
use super::observation::{Fingerprint, Observation};
use super::roster::{Cause, Group, ReplicaName};
use crate::model::checkpoint::Checkpoint;
use crate::model::errors::CommandError;
use crate::model::query::Query;
use crate::model::range::Range;
use crate::model::{encoding, limits, names};
use crate::types::{Digest, Index, MemberId};
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// An operation on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MachineOperation {
    /// The machine's name.
    #[n(0)]
    pub name: String,
    /// What to do.
    #[n(1)]
    pub action: MachineAction,
}

/// What an operation does to its machine.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum MachineAction {
    /// Creates the record, unless it exists. A [`MachineAction::Survey`] must follow.
    #[n(0)]
    Register {
        /// The commands.
        #[n(0)]
        query: Query,
        /// The categories whose deletions the machine needs, whatever its commands.
        #[n(1)]
        tombstones: Vec<String>,
        /// Whether the replica has a state already.
        #[n(2)]
        has_state: bool,
    },
    /// Completes a registration.
    #[n(1)]
    Survey {
        /// The index of the registration.
        #[n(0)]
        through: Index,
        /// Of the commands up to that index.
        #[n(1)]
        survey: Survey,
    },
    /// Adds what a new release needs to the input.
    #[n(2)]
    Widen {
        /// The release's query.
        #[n(0)]
        query: Query,
        /// As in [`MachineAction::Register`].
        #[n(1)]
        tombstones: Vec<String>,
        /// Up to this index, the member has found no entry that would become a command.
        #[n(2)]
        checked_through: Index,
    },
    /// Replaces the list of a member's replicas, and adds what they have done.
    #[n(3)]
    Report {
        /// The member.
        #[n(0)]
        member: MemberId,
        /// Its replicas.
        #[n(1)]
        groups: Vec<Group>,
        /// In their order. A member repeats them if it does not learn the outcome.
        #[n(2)]
        events: Vec<Event>,
    },
    /// Begins a comparison at the last input.
    #[n(4)]
    OpenRound {
        /// One more than the id of the previous round.
        #[n(0)]
        id: u64,
        /// False if the round is only about skipped entries.
        #[n(1)]
        has_fingerprints: bool,
    },
    /// Judges the round with this id, without the replicas that have not answered.
    #[n(5)]
    CloseRound(#[n(0)] u64),
    /// Lists a checkpoint that a replica was asked for.
    #[n(6)]
    Save {
        /// The checkpoint.
        #[n(0)]
        checkpoint: Checkpoint,
        /// From the instruction.
        #[n(1)]
        ticket: Ticket,
        /// The fingerprint of the replica's digest.
        #[n(2)]
        fingerprint: Option<Digest>,
    },
    /// An administrator's change.
    #[n(7)]
    Update(#[n(0)] Change),
    /// Removes the record, and keeps the checkpoints.
    #[n(8)]
    Unregister,
}

/// What an administrator changes in a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    /// The query for later entries.
    #[n(0)]
    pub query: Option<Query>,
    /// The categories to follow. With them, a machine that got the deletions of all categories no longer does.
    #[n(1)]
    pub tombstones: Option<Vec<String>>,
    /// A release that may start again.
    #[n(2)]
    pub accept_release: Option<String>,
    /// Whether to forget the stopped replicas.
    #[n(3)]
    pub clear_stops: bool,
}

/// Says which replica was asked for a checkpoint. The replica gets it as opaque bytes, and may upload at any member.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Ticket {
    /// The replica.
    #[n(0)]
    pub author: ReplicaName,
    /// Whether the checkpoint is wanted only if the name has none. All replicas then start from the same initial state.
    #[n(1)]
    pub is_first: bool,
}

/// Something that a replica has done.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Event {
    /// The replica.
    #[n(0)]
    pub replica: ReplicaName,
    /// What it has done.
    #[n(1)]
    pub kind: EventKind,
}

/// The kinds of [`Event`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum EventKind {
    /// It has restored a checkpoint.
    #[n(0)]
    Restored {
        /// The checkpoint.
        #[n(0)]
        checkpoint: Checkpoint,
        /// Of the restored state.
        #[n(1)]
        fingerprint: Option<Fingerprint>,
        /// Whether it has restored a scratch instance, and kept its own state.
        #[n(2)]
        is_scratch: bool,
    },
    /// It has answered the round with this id.
    #[n(1)]
    Observed(#[n(0)] u64, #[n(1)] Observation),
    /// It has restored its own snapshot.
    #[n(2)]
    Tested,
    /// It has stopped at this index.
    #[n(3)]
    Stopped(#[n(0)] Cause, #[n(1)] Index),
    /// Its stream has ended before a round could record these entries. It has reported none of them as invalid.
    #[n(4)]
    Left(#[n(0)] Range),
    /// It has computed the digest of a checkpoint that it has restored.
    #[n(5)]
    Compared {
        /// The release that has saved the checkpoint.
        #[n(0)]
        author: String,
        /// The index of the checkpoint.
        #[n(1)]
        index: Index,
        /// Whether the author had the same digest.
        #[n(2)]
        is_equal: bool,
    },
}

impl MachineOperation {
    /// Approximately, in bytes.
    pub(crate) fn size(&self) -> usize {
        encoding::encode(self).len()
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.name)?;
        if self.size() > limits::MACHINE_OPERATION_BYTES {
            return Err(CommandError::Field("an operation on a machine has at most 512 KiB"));
        }
        match &self.action {
            MachineAction::Register { query, tombstones, .. }
            | MachineAction::Widen { query, tombstones, .. } => check_input(Some(query), tombstones),
            MachineAction::Update(Change { query, tombstones, .. }) => {
                check_input(query.as_ref(), tombstones.as_deref().unwrap_or_default())
            }
            MachineAction::Save { ticket, .. } => ticket.author.validate(),
            _ => Ok(()),
        }
    }
}

impl ReplicaName {
    /// Checks the texts that a client has chosen.
    ///
    /// # Errors
    /// If one is empty, too long, or has a control character.
    pub fn validate(&self) -> Result<(), CommandError> {
        let is_valid = |text: &str, limit: usize| {
            (1..=limit).contains(&text.len()) && !text.chars().any(char::is_control)
        };
        if !is_valid(&self.release, limits::RELEASE_BYTES) {
            return Err(CommandError::Field("a release has 1 to 64 bytes without control characters"));
        }
        if !is_valid(&self.pod, limits::POD_BYTES) {
            return Err(CommandError::Field("a host name has at most 253 bytes without control characters"));
        }
        Ok(())
    }
}

/// Checks the query and the categories of a replica or of an administrator.
pub(super) fn check_input(query: Option<&Query>, tombstones: &[String]) -> Result<(), CommandError> {
    if query.is_some_and(|query| query.check_shape().is_err() || query.size() > limits::MACHINE_QUERY_BYTES) {
        return Err(CommandError::Field("the names in a machine's query have at most 32 KiB together"));
    }
    if tombstones.len() > MAX_CATEGORIES {
        return Err(CommandError::Field("`tombstones` has at most 256 categories"));
    }
    let is_category =
        |name: &String| name.len() <= limits::TAG_BYTES && !name.chars().any(|c| c == ':' || c.is_control());
    if !tombstones.iter().all(is_category) {
        return Err(CommandError::Field(
            "`tombstones` takes categories, such as \"user\" for the stream \"user:17\"",
        ));
    }
    Ok(())
}
