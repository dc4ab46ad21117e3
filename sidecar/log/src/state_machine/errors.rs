//! Why an applied command changed nothing: the errors of all features, as clients get them.
//!
//! Each feature defines its errors and their messages. [`ApplyError`] is their union without nesting, because a client handles an
//! error such as `Compacted` alike, whichever feature has returned it.

use crate::features::checkpoints::CheckpointError;
use crate::features::consumers::ConsumerError;
use crate::features::demotion::{Demotion, DemotionRejected};
use crate::features::locks::LockError;
use crate::features::machines::{MachineError, MachineRejection};
use crate::features::queues::QueueError;
use crate::features::schedules::ScheduleError;
use crate::features::sessions::IdentityRejected;
use crate::life_cycle::StepError;
use crate::model::errors::{CommandError, PositionError, Undecided};
use crate::types::settings::SettingsError;
use crate::types::{Index, Slot};
use alloc::format;
use alloc::string::String;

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
    #[error("{}", PositionError::Compacted { first: *first })]
    Compacted {
        /// The first index in the log.
        first: Index,
    },
    /// The index of a consumer, queue, condition or checkpoint, or a key's `minted_at`, is after the end of the log.
    #[error("{}", PositionError::BeyondTail { tail: *tail })]
    BeyondTail {
        /// The last index.
        tail: Index,
    },
    /// The maximum number of consumers is registered.
    #[error("{}", ConsumerError::TooMany)]
    TooManyConsumers,
    /// The names of checkpoints, or the grant's share of them, are used up.
    #[error("{}", CheckpointError::TooMany)]
    TooManyCheckpoints,
    /// An operation on a machine is rejected.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// The consumer to move is not registered.
    #[error("{}", ConsumerError::NotFound { name: name.clone() })]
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
    #[error("{}", Undecided)]
    Recheck,
    /// A receipt in the append's acknowledgement is not valid.
    #[error("the job at index {index} was claimed again, settled or deleted: drop this result")]
    LeaseLost {
        /// The job's index.
        index: Index,
    },
    /// There is no queue with this name.
    #[error("{}", QueueError::NotFound { name: name.clone() })]
    NoSuchQueue {
        /// Its name.
        name: String,
    },
    /// A queue with this name has a configuration that cannot be changed to the requested one.
    #[error("{}", QueueError::Exists { name: name.clone() })]
    QueueExists {
        /// Its name.
        name: String,
    },
    /// The queues would exceed their number.
    #[error("{}", QueueError::TooMany)]
    TooManyQueues,
    /// A token is not its lock's current one.
    #[error("{}", LockError::Lost)]
    LockLost,
    /// There is no record for another holder or waiter.
    #[error("{}", LockError::TooMany)]
    TooManyLocks,
    /// There is no record for another schedule.
    #[error("{}", ScheduleError::TooMany)]
    TooManySchedules,
    /// The schedule has changed since its tick was proposed.
    #[error("{}", ScheduleError::StaleTick)]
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

impl From<Undecided> for ApplyError {
    fn from(_: Undecided) -> ApplyError {
        ApplyError::Recheck
    }
}

impl From<PositionError> for ApplyError {
    fn from(error: PositionError) -> ApplyError {
        match error {
            PositionError::Compacted { first } => ApplyError::Compacted { first },
            PositionError::BeyondTail { tail } => ApplyError::BeyondTail { tail },
        }
    }
}

impl From<ConsumerError> for ApplyError {
    fn from(error: ConsumerError) -> ApplyError {
        match error {
            ConsumerError::NotFound { name } => ApplyError::NoSuchConsumer { name },
            ConsumerError::TooMany => ApplyError::TooManyConsumers,
            ConsumerError::Position(error) => error.into(),
        }
    }
}

impl From<CheckpointError> for ApplyError {
    fn from(error: CheckpointError) -> ApplyError {
        match error {
            CheckpointError::TooMany => ApplyError::TooManyCheckpoints,
            CheckpointError::Position(error) => error.into(),
        }
    }
}

impl From<LockError> for ApplyError {
    fn from(error: LockError) -> ApplyError {
        match error {
            LockError::Lost => ApplyError::LockLost,
            LockError::TooMany => ApplyError::TooManyLocks,
        }
    }
}

impl From<ScheduleError> for ApplyError {
    fn from(error: ScheduleError) -> ApplyError {
        match error {
            ScheduleError::TooMany => ApplyError::TooManySchedules,
            ScheduleError::StaleTick => ApplyError::StaleTick,
            ScheduleError::Invalid(error) => error.into(),
            ScheduleError::Undecided(error) => error.into(),
        }
    }
}

impl From<QueueError> for ApplyError {
    fn from(error: QueueError) -> ApplyError {
        match error {
            QueueError::NotFound { name } => ApplyError::NoSuchQueue { name },
            QueueError::Exists { name } => ApplyError::QueueExists { name },
            QueueError::TooMany => ApplyError::TooManyQueues,
            QueueError::Position(error) => error.into(),
            QueueError::Invalid(error) => error.into(),
            QueueError::Undecided(error) => error.into(),
        }
    }
}

impl From<MachineRejection> for ApplyError {
    fn from(error: MachineRejection) -> ApplyError {
        match error {
            MachineRejection::Rule(error) => error.into(),
            MachineRejection::TooMany => ApplyError::TooManyCheckpoints,
            MachineRejection::Undecided => ApplyError::Recheck,
        }
    }
}

impl From<StepError> for ApplyError {
    fn from(error: StepError) -> ApplyError {
        match error {
            StepError::WrongMarker => CommandError::Marker.into(),
            StepError::Outdated => ApplyError::Recheck,
        }
    }
}
