//! The position of a state machine that stores its own state.

use crate::{Client, Consistency, Reason, RequestError};

/// How far a state machine has come. Store it in the same transaction as its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The log that the index belongs to.
    pub log_id: String,
    /// Every match up to this index is in the state.
    pub index: u64,
}

impl Client {
    /// Fails with `Reason::OtherLog` if a stored position is of another log, or beyond the end of this one.
    pub(crate) async fn check_position(&self, position: &Position) -> Result<(), RequestError> {
        if position.log_id != self.log_id().await? && !self.continues(&position.log_id).await? {
            let message = "the position belongs to another log: rebuild your copy, without a position";
            return Err(RequestError::local(Reason::OtherLog, message));
        }
        // The first read needs no leader. The second tells a member that lags from a log that has lost entries.
        if position.index > 0
            && self.tail(Consistency::Sequential).await? < position.index
            && self.tail(Consistency::Linearizable).await? < position.index
        {
            let message = "the position is beyond the end of the log, which was rolled back: rebuild your copy, without a position";
            return Err(RequestError::local(Reason::OtherLog, message));
        }
        Ok(())
    }
}
