//! Problems that only the user can solve.

use crate::crd::Reason;

/// Something that the API server rejected, or that the spec asks for but is impossible: a person has to act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The reason in the condition.
    pub reason: Reason,
    /// The server's message, and what to do.
    pub message: String,
}
