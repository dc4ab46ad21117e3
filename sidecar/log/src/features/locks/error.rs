//! Why the log rejects an operation on a lock.

use crate::model::limits;

/// Why an operation on a lock changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LockError {
    /// A token is not its lock's current one.
    #[error("the lock is no longer held with this token: stop the work, and acquire it again")]
    Lost,
    /// There is no record for another holder or waiter.
    #[error(
        "a lock has at most {} waiters, a log {} holders and waiters, and a grant its quota.rowsPercent of those: release some",
        limits::LOCK_WAITERS,
        limits::LOCK_RECORDS
    )]
    TooMany,
}
