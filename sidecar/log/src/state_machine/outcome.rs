//! The outcomes of commands, which all machines share: replies, errors, and their part in the chain.

use crate::features::demotion::{Demotion, DemotionRejected};
use crate::features::locks::LockReply;
use crate::features::machines::MachineError;
use crate::features::membership::epoch_slot;
use crate::features::queues::QueueReply;
use crate::features::sessions::{IdentityRejected, Outcome};
use crate::model::conflicts::Undecided;
use crate::model::encoding::Writer;
use crate::model::errors::CommandError;
use crate::model::limits;
use crate::types::settings::{Settings, SettingsError};
use crate::types::{Incarnation, Index, MemberId, RequestId, SessionId, Slot, Time};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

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

/// Why an applied command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The newest leadership is not the one that the command is fenced to.
    #[error(
        "the fence is outdated, the current fencing epoch is {epoch}: only the current leader may append"
    )]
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
    /// The index of a consumer, queue, condition or checkpoint is already trimmed.
    #[error("the log begins at index {first} now: earlier entries were trimmed")]
    Compacted {
        /// The first index in the log.
        first: Index,
    },
    /// The index of a consumer, queue, condition or checkpoint, or a key's `minted_at`, is after the end of the log.
    #[error("the log ends at index {tail}: give an index at or before it")]
    BeyondTail {
        /// The last index.
        tail: Index,
    },
    /// The maximum number of consumers is registered.
    #[error(
        "a log has at most {} consumers, and a grant its quota.rowsPercent of them: delete an unused one, which loses its position",
        limits::CONSUMERS
    )]
    TooManyConsumers,
    /// The names of checkpoints, or the grant's share of them, are used up.
    #[error(
        "the {} names of checkpoints, or this grant's share of them, are in use: raise quota.rowsPercent, or delete an \
         unused one, which loses its state",
        limits::CHECKPOINT_NAMES
    )]
    TooManyCheckpoints,
    /// An operation on a machine is rejected.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// The consumer to move is not registered.
    #[error(
        "no consumer {name:?} is registered: register it first. If it has expired or was deleted, give the last `index` that it \
         has processed, or it gets all entries again"
    )]
    NoSuchConsumer {
        /// Its name.
        name: String,
    },
    /// An entry matches the append's condition.
    #[error("{}", describe_conflict(*.conflict))]
    ConditionFailed {
        /// Its index; 0 if the stream never had the version that an exact condition expects.
        conflict: Index,
    },
    /// The append's condition or key cannot be decided from its check and the conflict window. Nothing is remembered of
    /// it, so its member searches the tag index again and resubmits it.
    #[error(
        "this member's index was too far behind to decide the condition or key, or it lacks a history file: retry, or use another member"
    )]
    Recheck,
    /// A receipt in the append's acknowledgement is not valid.
    #[error("the job at index {index} was claimed again, settled or deleted: drop this result")]
    LeaseLost {
        /// The job's index.
        index: Index,
    },
    /// There is no queue with this name.
    #[error("there is no queue {name:?}: create it first")]
    NoSuchQueue {
        /// Its name.
        name: String,
    },
    /// A queue with this name has a configuration that cannot be changed to the requested one.
    #[error(
        "the queue {name:?} exists with another `order_by`: create it with the one that it has. To change that, pause it, and \
         update it with `order_by` and `after`: that drops its jobs up to `after`, and repeats the finished ones after it"
    )]
    QueueExists {
        /// Its name.
        name: String,
    },
    /// The queues would exceed their number.
    #[error(
        "a log has at most {} queues, and a grant has its quota.rowsPercent of them: delete an unused queue, which drops its \
         unfinished jobs",
        limits::QUEUES
    )]
    TooManyQueues,
    /// A token is not its lock's current one.
    #[error("the lock is no longer held with this token: stop the work, and acquire it again")]
    LockLost,
    /// There is no record for another holder or waiter.
    #[error(
        "a lock has at most {} waiters, a log {} holders and waiters, and a grant its quota.rowsPercent of those: release some",
        limits::LOCK_WAITERS,
        limits::LOCK_RECORDS
    )]
    TooManyLocks,
    /// There is no record for another schedule.
    #[error(
        "a log has at most {} schedules, and a grant its quota.rowsPercent of them: delete an unused one, which ends its ticks",
        limits::SCHEDULES
    )]
    TooManySchedules,
    /// The schedule has changed since its tick was proposed.
    #[error("the schedule has changed, or this tick is appended already")]
    StaleTick,
    /// The log accepts no writes. Nothing is remembered of the command, so a retry may succeed after the demotion has ended.
    #[error("this log is demoted and accepts no writes, because {}: {}", .0, .0.advice())]
    Demoted(Demotion),
    /// The change of the demotion is rejected.
    #[error(transparent)]
    DemotionChange(#[from] DemotionRejected),
}

fn describe_conflict(conflict: Index) -> String {
    match conflict {
        Index(0) => {
            "the stream does not have the expected version: load it, and pass the version that the load returns"
                .into()
        }
        index => format!(
            "the entry at index {index} conflicts with this append: read the new entries and decide again"
        ),
    }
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

impl From<Undecided> for ApplyError {
    fn from(_: Undecided) -> ApplyError {
        ApplyError::Recheck
    }
}
