//! History: the entries that have left the Paxos log for immutable files, and the decisions which of them remain (docs:
//! history.md).
//!
//! ```text
//!   slots --seal--> file --rewrite--> file      a Task, which every member runs on its own Storage
//!                     \                /
//!                      +-- Manifest --+         changed when a quorum reports the same Outcome
//! ```
//!
//! The operations that begin and commit tasks are in [`crate::state_machine::history`].

mod liveness;
mod manifest;
mod plan;
mod rules;
mod storage;
pub(crate) mod stored;
mod streams;
mod task;
mod timeline;
mod tombstones;

pub use crate::types::retention::{Lifetime, Policy, PolicyError, Rule, Selector};
pub use liveness::Liveness;
pub use manifest::{Content, Expiry, FileKey, HistoryFile, Layout, LocalCopy, Manifest, Range, RemoteCopy};
pub use plan::{Count, Plan, Preview, plan};
pub use rules::{FormerRules, Rules};
pub use storage::{Source, Storage, StreamSummary};
pub use streams::idle_streams;
pub use task::{Outcome, QueueHold, Task};
pub use timeline::{SnapshotPoint, Timeline};
pub use tombstones::Tombstones;
