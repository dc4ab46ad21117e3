//! Why the log rejects an operation on a queue.

use crate::model::errors::{CommandError, PositionError, Undecided};
use crate::model::limits;
use alloc::string::String;

/// Why an operation on a queue changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QueueError {
    /// There is no queue with this name.
    #[error("there is no queue {name:?}: create it first")]
    NotFound { name: String },
    /// A queue with this name has a configuration that cannot be changed to the requested one.
    #[error(
        "the queue {name:?} exists with another `order_by`: create it with the one that it has. To change that, pause it, and \
         update it with `order_by` and `after`: that drops its jobs up to `after`, and repeats the finished ones after it"
    )]
    Exists { name: String },
    /// The queues would exceed their number.
    #[error(
        "a log has at most {} queues, and a grant has its quota.rowsPercent of them: delete an unused queue, which drops its \
         unfinished jobs",
        limits::QUEUES
    )]
    TooMany,
    /// The requested index is not in the log.
    #[error(transparent)]
    Position(#[from] PositionError),
    /// The operation exceeds a limit, or breaks a rule.
    #[error(transparent)]
    Invalid(#[from] CommandError),
    /// The member's search is out of date.
    #[error(transparent)]
    Undecided(#[from] Undecided),
}
