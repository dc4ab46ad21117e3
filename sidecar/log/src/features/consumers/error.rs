//! Why the log rejects an operation on a consumer.

use crate::model::errors::PositionError;
use crate::model::limits;
use alloc::string::String;

/// Why an operation on a consumer changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConsumerError {
    /// The consumer to move is not registered.
    #[error(
        "no consumer {name:?} is registered: register it first. If it has expired or was deleted, give the last `index` that it \
         has processed, or it gets all entries again"
    )]
    NotFound { name: String },
    /// The maximum number of consumers is registered.
    #[error(
        "a log has at most {} consumers, and a grant its quota.rowsPercent of them: delete an unused one, which loses its position",
        limits::CONSUMERS
    )]
    TooMany,
    /// The requested index is not in the log.
    #[error(transparent)]
    Position(#[from] PositionError),
}
