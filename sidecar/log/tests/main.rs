//! The tests of the log's data model. None needs a clock, a file or a thread.
#![allow(clippy::unwrap_used)]

mod bounds;
mod codec;
mod configurations;
mod mutants;
mod state_machine;
