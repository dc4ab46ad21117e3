//! The tasks that seal slots and rewrite files.

mod commit;
mod schedule;
mod worker;

pub use worker::{Local, Step, Worker};
