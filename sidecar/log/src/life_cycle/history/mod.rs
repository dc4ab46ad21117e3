//! History: the entries that have left the Paxos log for immutable files, and the decisions which of them remain (docs:
//! design/retention.md).
//!
//! ```text
//!   slots --seal--> file --rewrite--> file      a Task, which every member runs on its own Storage
//!                     \                /
//!                      +-- Manifest --+         changed when a quorum reports the same Outcome
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | stream, category | the entries with one tag, such as `cart:7`; the part of a tag before the colon |
//! | seal, rewrite | the two kinds of [`Task`]: from slots to a file, and from adjacent files to at most one |
//! | examine | to decide on a file's entries in a task, which need not change the file |
//! | expired | no longer kept by a retention rule, or by the default retention where no rule applies |
//! | floor | the index up to which a type or a category has expired |
//! | head | the last entry of a stream, whose index is its version |
//! | held | expired, but still needed by a *reader* (a consumer or checkpoint) or by a queue |
//! | tombstone | a system entry that ends a stream: a *deletion* (delete or erase), or an *expiry marker* |
//! | purge | one sweep of tasks over all files, which removes the bytes that deletions hide |
//! | log time | the replicated clock of ages and leases; timers use wall-clock *jiffies* instead |
//!
//! This folder has the manifest and runs a task, in `execution`. `life_cycle/tasks` chooses the next task, and commits its outcome.

mod execution;
mod filter;
mod garbage;
mod key_digests;
mod manifest;
mod state;
mod state_token;
mod storage;
mod streams;
mod task;

pub(crate) use key_digests::KeyDigests;
pub use manifest::{Content, Expiry, FileKey, HistoryFile, Layout, LocalCopy, Manifest, RemoteCopy};
pub use state::{Deletions, History, Progress, Purge, Tiering};
pub use storage::{Source, Storage, StreamSummary};
pub(crate) use task::Hidden;
pub use task::{FileFormat, Outcome, QueueHold, Task};
