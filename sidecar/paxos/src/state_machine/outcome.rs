//! The result of applying a slot: the responses to its calls, and its effect.

use crate::codec::Writer;
use crate::configuration::{ChangeRejected, Configuration, OperationId};
use crate::limits;
use crate::settings::{Settings, SettingsError};
use crate::state_machine::SnapshotPoint;
use crate::state_machine::sessions::IdentityRejected;
use crate::types::{Ballot, Index, SessionId, Slot, Time};
use crate::value::{CommandError, Entry, Origin};
use alloc::string::String;
use alloc::vec::Vec;

/// The response to an applied call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The entries are in the log.
    Appended {
        /// The index of the first entry.
        first: Index,
        /// The index of the last entry.
        last: Index,
        /// Whether the call is a duplicate of an earlier one, which appended the entries.
        duplicate: bool,
    },
    /// The session is open.
    SessionOpened(SessionId),
    /// The session is closed.
    SessionClosed,
    /// A registered consumer is at this index.
    ConsumerSet(Index),
    /// A new consumer is registered at this index.
    ConsumerCreated(Index),
    /// The consumer is removed.
    ConsumerRemoved,
    /// The new settings, which are in force.
    SettingsChanged(Settings),
    /// The checkpoint is registered.
    CheckpointSaved,
    /// The checkpoint is registered in place of another state at the same index.
    CheckpointReplaced,
}

/// Why an applied call changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The last index differs from the expected one.
    #[error("the last index is {tail}, not the expected one: read on and decide again")]
    UnexpectedIndex {
        /// The actual last index.
        tail: Index,
    },
    /// The newest leadership is not the one that the call is fenced to.
    #[error("another leadership is the newest, with the fencing epoch {epoch}: whoever leads now may append")]
    Fenced {
        /// The fencing epoch of the newest leadership.
        epoch: Slot,
    },
    /// Its session or idempotency key is rejected.
    #[error(transparent)]
    Identity(#[from] IdentityRejected),
    /// It exceeds the limits in force.
    #[error(transparent)]
    Invalid(#[from] CommandError),
    /// The settings change is rejected.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The index of a consumer or checkpoint is already trimmed.
    #[error("the log begins at index {first} now: what lies before it is gone")]
    Compacted {
        /// The first index in the log.
        first: Index,
    },
    /// The index of a consumer or checkpoint, or a key's `minted_at`, is after the end of the log.
    #[error("the log ends at index {tail}: nothing can stand behind it")]
    BeyondTail {
        /// The last index.
        tail: Index,
    },
    /// The maximum number of consumers is registered.
    #[error("there are {} consumers already: remove one first", limits::CONSUMERS)]
    TooManyConsumers,
    /// The consumer to move is not registered.
    #[error("no consumer is registered as {name:?}: register it first")]
    NoSuchConsumer {
        /// Its name.
        name: String,
    },
}

/// The outcome of one call of an applied slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutcome {
    /// The member and request that answer the call.
    pub origin: Origin,
    /// The response.
    pub result: Result<Reply, ApplyError>,
}

/// The effect of applying a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No visible effect.
    None,
    /// A leader may serve requests under this ballot.
    LeaderStart(Ballot),
    /// The calls of a batch were applied.
    Batch {
        /// The index of the first added entry.
        first: Index,
        /// When the entries were proposed, if the log says so.
        time: Option<Time>,
        /// The added entries.
        entries: Vec<Entry>,
        /// Positions in the batch, from 0, of calls whose entries were not added.
        skipped: Vec<u32>,
        /// One outcome for each call.
        commands: Vec<CommandOutcome>,
    },
    /// A configuration entry was applied.
    Configuration {
        /// The operation of the entry.
        operation: OperationId,
        /// The configuration that it created, or why it has no effect.
        result: Result<Configuration, ChangeRejected>,
    },
    /// Every member takes a snapshot at this slot.
    SnapshotPoint,
    /// The log now begins after this snapshot point.
    Trim(SnapshotPoint),
}

/// Adds an outcome to the input of the chain: enough to make the chains of members differ if they decided
/// differently.
pub(super) fn note_outcome(result: &Result<Reply, ApplyError>, w: &mut Writer) {
    match result {
        Ok(Reply::Appended { first, last, duplicate }) => {
            w.u8(0);
            w.u64(first.0);
            w.u64(last.0);
            w.bool(*duplicate);
        }
        Ok(Reply::SessionOpened(session)) => {
            w.u8(1);
            w.u64(session.0);
        }
        Ok(Reply::ConsumerSet(index) | Reply::ConsumerCreated(index)) => {
            w.u8(2);
            w.u64(index.0);
        }
        Ok(
            Reply::SessionClosed
            | Reply::ConsumerRemoved
            | Reply::CheckpointSaved
            | Reply::CheckpointReplaced,
        ) => w.u8(3),
        Ok(Reply::SettingsChanged(settings)) => {
            w.u8(4);
            w.u64(settings.version);
        }
        Err(ApplyError::UnexpectedIndex { tail }) => {
            w.u8(5);
            w.u64(tail.0);
        }
        Err(ApplyError::Identity(why)) => {
            w.u8(6);
            w.u8(match why {
                IdentityRejected::SessionExpired => 0,
                IdentityRejected::SequenceGap { .. } => 1,
                IdentityRejected::SequenceForgotten => 2,
                IdentityRejected::Reused => 3,
                IdentityRejected::KeyExpired => 4,
                IdentityRejected::TooManySessions => 5,
                IdentityRejected::TooManyKeys => 6,
            });
        }
        Err(ApplyError::Fenced { epoch }) => {
            w.u8(8);
            // Older versions chain the slot alone.
            w.u64(super::epoch::slot_of(*epoch).0);
        }
        Err(
            ApplyError::Invalid(_)
            | ApplyError::Settings(_)
            | ApplyError::Compacted { .. }
            | ApplyError::BeyondTail { .. }
            | ApplyError::TooManyConsumers
            | ApplyError::NoSuchConsumer { .. },
        ) => w.u8(7),
    }
}
