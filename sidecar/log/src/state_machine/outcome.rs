//! The outcomes of commands: the replies of all features as clients get them, and the part of each outcome in the hash chain.

use super::errors::ApplyError;
use crate::features::checkpoints::CheckpointReply;
use crate::features::consumers::ConsumerReply;
use crate::features::demotion::Demotion;
use crate::features::locks::LockReply;
use crate::features::membership::epoch_slot;
use crate::features::queues::QueueReply;
use crate::features::schedules::ScheduleReply;
use crate::features::sessions::{IdentityRejected, Outcome, SessionReply};
use crate::model::encoding::Writer;
use crate::types::settings::Settings;
use crate::types::{Incarnation, Index, MemberId, RequestId, SessionId, Time};
use alloc::boxed::Box;

/// The member and request that a command came from. That member answers the client when the command is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The member that took the command from the client.
    pub member: MemberId,
    /// The member's incarnation at that time: request ids start over with each.
    pub incarnation: Incarnation,
    /// The id of the request at that member.
    pub request: RequestId,
}

/// The outcome of one command of an applied slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutcome {
    /// The member and request that answer the command.
    pub origin: Origin,
    /// The response.
    pub result: Result<Reply, ApplyError>,
}

/// The response to an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The entries are in the log.
    Appended {
        /// The index of the first entry.
        first: Index,
        /// The index of the last entry.
        last: Index,
        /// Whether the command is a duplicate of an earlier one, which appended the entries.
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
    /// The result of an operation on a queue.
    Queue(QueueReply),
    /// The result of an operation on a lock.
    Lock(Box<LockReply>),
    /// The schedule exists.
    Scheduled {
        /// Whether it is new.
        created: bool,
        /// Its next tick.
        next: Option<Time>,
    },
    /// An operation on the demotion was applied.
    Demotion {
        /// The demotion after it; `None` if the log accepts writes.
        current: Option<Demotion>,
        /// The last index at that moment.
        last_index: Index,
    },
    /// An operation without a result was applied.
    Done,
}

impl From<SessionReply> for Reply {
    fn from(reply: SessionReply) -> Reply {
        match reply {
            SessionReply::Opened(session) => Reply::SessionOpened(session),
            SessionReply::Closed => Reply::SessionClosed,
        }
    }
}

impl From<ConsumerReply> for Reply {
    fn from(reply: ConsumerReply) -> Reply {
        match reply {
            ConsumerReply::Created(index) => Reply::ConsumerCreated(index),
            ConsumerReply::Set(index) => Reply::ConsumerSet(index),
            ConsumerReply::Removed => Reply::ConsumerRemoved,
        }
    }
}

impl From<CheckpointReply> for Reply {
    fn from(reply: CheckpointReply) -> Reply {
        match reply {
            CheckpointReply::Saved => Reply::CheckpointSaved,
            CheckpointReply::Replaced => Reply::CheckpointReplaced,
            CheckpointReply::Done => Reply::Done,
        }
    }
}

impl From<ScheduleReply> for Reply {
    fn from(reply: ScheduleReply) -> Reply {
        match reply {
            ScheduleReply::Scheduled { created, next } => Reply::Scheduled { created, next },
            ScheduleReply::Done => Reply::Done,
        }
    }
}

impl From<LockReply> for Reply {
    fn from(reply: LockReply) -> Reply {
        Reply::Lock(Box::new(reply))
    }
}

impl From<QueueReply> for Reply {
    fn from(reply: QueueReply) -> Reply {
        Reply::Queue(reply)
    }
}

/// Converts a feature's result into the response that its client gets.
pub(super) fn respond(result: Result<impl Into<Reply>, impl Into<ApplyError>>) -> Result<Reply, ApplyError> {
    result.map(Into::into).map_err(Into::into)
}

/// Adds an outcome to the input of the chain: enough to make the chains of members differ if they decided
/// differently.
pub(crate) fn write_for_chain(result: &Result<Reply, ApplyError>, w: &mut Writer) {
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
            | Reply::CheckpointReplaced
            | Reply::Scheduled { .. }
            | Reply::Done,
        ) => w.u8(3),
        Ok(Reply::SettingsChanged(settings)) => {
            w.u8(4);
            w.u64(settings.version);
        }
        Err(ApplyError::Identity(why)) => {
            w.u8(6);
            w.u8(why.chain_code());
        }
        Ok(Reply::Queue(reply)) => reply.write_for_chain(w),
        Err(ApplyError::ConditionFailed { conflict: index } | ApplyError::LeaseLost { index }) => {
            w.u8(9);
            w.u64(index.0);
        }
        Err(ApplyError::Recheck) => w.u8(10),
        Ok(Reply::Lock(reply)) => {
            w.u8(20);
            w.u64(reply.status.token);
        }
        Err(ApplyError::LockLost | ApplyError::StaleTick) => w.u8(21),
        Ok(Reply::Demotion { current, .. }) => {
            w.u8(12);
            w.derived(current);
        }
        Err(ApplyError::Demoted(_)) => w.u8(13),
        Err(ApplyError::Fenced { epoch }) => {
            w.u8(8);
            // The slot identifies the leadership.
            w.u64(epoch_slot(*epoch).0);
        }
        Err(
            ApplyError::Invalid(_)
            | ApplyError::Settings(_)
            | ApplyError::Compacted { .. }
            | ApplyError::BeyondTail { .. }
            | ApplyError::TooManyConsumers
            | ApplyError::TooManyCheckpoints
            | ApplyError::Machine(_)
            | ApplyError::TooManyLocks
            | ApplyError::TooManySchedules
            | ApplyError::NoSuchConsumer { .. }
            | ApplyError::NoSuchQueue { .. }
            | ApplyError::QueueExists { .. }
            | ApplyError::DemotionChange(_)
            | ApplyError::TooManyQueues,
        ) => w.u8(7),
    }
}

impl IdentityRejected {
    fn chain_code(self) -> u8 {
        match self {
            IdentityRejected::SessionExpired => 0,
            IdentityRejected::SequenceGap { .. } => 1,
            IdentityRejected::SequenceForgotten => 2,
            IdentityRejected::Reused => 3,
            IdentityRejected::KeyExpired => 4,
            IdentityRejected::TooManySessions => 5,
        }
    }
}

impl QueueReply {
    fn write_for_chain(&self, w: &mut Writer) {
        w.u8(11);
        match self {
            QueueReply::Created(is_new) => w.bool(*is_new),
            QueueReply::Claimed(leases, _) => w.list(leases, |w, lease| w.varint(lease.receipt.index.0)),
            QueueReply::Settled(lost) => w.list(lost, |w, receipt| w.varint(receipt.token)),
            QueueReply::Count(count) => w.u32(*count),
        }
    }
}

impl Outcome {
    pub(crate) fn reply(self, duplicate: bool) -> Result<Reply, ApplyError> {
        match self {
            Outcome::Appended { first, last } => Ok(Reply::Appended { first, last, duplicate }),
            Outcome::ConditionFailed { conflict } => Err(ApplyError::ConditionFailed { conflict }),
            Outcome::Compacted { first } => Err(ApplyError::Compacted { first }),
            Outcome::BeyondTail { tail } => Err(ApplyError::BeyondTail { tail }),
            Outcome::LeaseLost { index } => Err(ApplyError::LeaseLost { index }),
            Outcome::LockLost => Err(ApplyError::LockLost),
        }
    }
}
