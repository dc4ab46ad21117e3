//! Problems that only the user can solve.

use crate::crd::Reason;

/// A write that the API server rejected, or an invalid part of the spec. The user has to act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The reason in the condition.
    pub reason: Reason,
    /// The server's message, and what to do.
    pub message: String,
}
