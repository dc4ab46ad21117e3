//! The position of a state machine that stores its own state.

/// How far a state machine has come. Store it in the same transaction as its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The log that the index belongs to.
    pub log_id: String,
    /// Every match up to this index is in the state.
    pub index: u64,
}
