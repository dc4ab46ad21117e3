//! The tasks that seal slots into files and rewrite files (docs: design/retention.md, "Tasks").
//!
//! Every member runs the same task on its own disk, and the manifest changes only when a quorum reports the same outcome. `schedule`
//! says which tasks are due, `worker` what one member does next, and `commit` begins a task and decides on its reports. The work itself
//! is in `history/execution.rs`.

mod commit;
mod schedule;
mod worker;

pub use worker::{Local, Step, Worker};
