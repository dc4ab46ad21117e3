//! The requests of this member's own clients, until they have their responses.

pub(crate) mod appends;
pub(crate) mod reads;
