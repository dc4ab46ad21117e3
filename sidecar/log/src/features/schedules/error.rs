//! Why the log rejects an operation on a schedule.

use crate::model::errors::{CommandError, Undecided};
use crate::model::limits;

/// Why an operation on a schedule changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScheduleError {
    /// There is no record for another schedule.
    #[error(
        "a log has at most {} schedules, and a grant its quota.rowsPercent of them: delete an unused one, which ends its ticks",
        limits::SCHEDULES
    )]
    TooMany,
    /// The schedule has changed since its tick was proposed.
    #[error("the schedule has changed, or this tick is appended already")]
    StaleTick,
    /// The operation exceeds a limit, or breaks a rule.
    #[error(transparent)]
    Invalid(#[from] CommandError),
    /// The leader has not filled in the start of the schedule.
    #[error(transparent)]
    Undecided(#[from] Undecided),
}
