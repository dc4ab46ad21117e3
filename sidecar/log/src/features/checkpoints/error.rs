//! Why the log rejects an operation on checkpoints.

use crate::model::errors::PositionError;
use crate::model::limits;

/// Why an operation on checkpoints changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckpointError {
    /// The names of checkpoints, or the grant's share of them, are used up.
    #[error(
        "the {} names of checkpoints, or this grant's share of them, are in use: raise quota.rowsPercent, or delete an \
         unused one, which loses its state",
        limits::CHECKPOINT_NAMES
    )]
    TooMany,
    /// The requested index is not in the log.
    #[error(transparent)]
    Position(#[from] PositionError),
}
