//! History at this member: its files, and the applied state that lists them.

pub(crate) mod applied;
pub(crate) mod cold;
mod read_ahead;
pub mod store;
pub(crate) mod tier;
