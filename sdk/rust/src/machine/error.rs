//! The errors of state machines and their replicas.

use crate::error::{AppendError, RequestError};

/// Why [`super::Machine::apply`] has no result for an entry.
#[derive(Debug)]
pub enum ApplyError {
    /// The entry cannot be parsed, and the state is unchanged. Every replica skips it and logs a warning.
    ///
    /// A replica stops if it skips an entry that another has applied. For an entry that a later version might understand,
    /// return [`ApplyError::Fatal`].
    InvalidEntry(String),
    /// The replica stops.
    Fatal(Box<dyn std::error::Error + Send + Sync>),
}

impl ApplyError {
    /// Returns [`ApplyError::InvalidEntry`] with this cause.
    pub fn invalid_entry(cause: impl ToString) -> ApplyError {
        ApplyError::InvalidEntry(cause.to_string())
    }
}

/// Why a replica has stopped, or a query failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// A request to the log failed, or the replica is closed (`Reason::Closed`).
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A method of the machine failed or panicked.
    #[error("the replica has stopped: {method} failed at index {index}: {message}")]
    MachineFailed {
        /// `apply`, `snapshot`, `restore`, `digest` or `scratch`.
        method: &'static str,
        /// Index of the entry or checkpoint.
        index: u64,
        /// The machine's error, or the message of its panic.
        message: String,
    },
    /// The member has stopped the replica, because its code does not fit the other replicas or the log. With `Reason::Diverged`
    /// its state differs, or its release was stopped for that before. With `Reason::Conflict` its query does not fit the commands.
    #[error("the replica has stopped: {error}")]
    Incompatible {
        /// The index at which the replica has stopped, if the member has named one.
        index: Option<u64>,
        /// The member's error, whose message says what to do.
        error: Box<RequestError>,
    },
}

/// Why there is no result of a command.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The append failed.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The command is in the log, and every replica skips it.
    #[error("entry {index} is invalid, and was skipped: {message}")]
    InvalidEntry {
        /// The command's index.
        index: u64,
        /// The machine's explanation.
        message: String,
    },
    /// The command was applied, and this replica's state includes it, but its result is no longer in memory. A retry gets this error
    /// again. If the machine keeps results in its state, look this one up with [`super::Replica::query_local`].
    #[error(
        "the command is in the log at {index}, but it was already applied, and its result is gone: do not retry"
    )]
    AlreadyApplied {
        /// The command's index.
        index: u64,
    },
    /// The command is in the log, but this replica had not applied it at the timeout, or when it was closed. Propose it again only
    /// with the same idempotency key.
    #[error("the command is in the log at {index}, but its result is not known here")]
    ResultUnknown {
        /// The command's index.
        index: u64,
    },
    /// The replica has stopped.
    #[error("{}: {error}", index.map_or("not appended".to_owned(), |index| format!("the command is in the log at {index}")))]
    Stopped {
        /// The command's index; `None` if it was not appended.
        index: Option<u64>,
        /// Why the replica stopped.
        error: ReplicaError,
    },
}
