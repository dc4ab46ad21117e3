//! Replaying the slots of an archive through the state machine, up to a target.
//!
//! A restore, a verification and a merge all begin with this. `tail` and `rebuild` replay without writing a log.

pub(crate) mod rebuild;
pub(crate) mod scratch;
pub(crate) mod slots;
pub(crate) mod tail;
pub(crate) mod target;
