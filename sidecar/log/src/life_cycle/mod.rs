//! The life cycle of entries: how they are sealed into files, expire, are deleted, and finally leave every disk (docs:
//! design/retention.md).
//!
//! History, retention and deletion are one mechanism. An entry is first hidden, by a floor or by a tombstone, and its bytes leave
//! later, when a task rewrites its file or a trim drops its slot. Consumers, checkpoints, queues and the archive may hold it back
//! meanwhile. The life cycle knows none of the features. It is given what it needs, and returns what they must learn:
//!
//! ```text
//!   LogView: position, clocks, settings --+
//!                                         +--> LifeCycle --> SideEffects: what was removed, for the features
//!   Holds: who still needs which entries -+
//! ```
//!
//! The three folders `history`, `retention` and `deletion` have the data and the pure algorithms. The other files have the decisions of
//! [`LifeCycle`], which combine them:
//!
//! | file | content |
//! |---|---|
//! | `command`, `apply` | the operations on history, and their dispatch |
//! | `growth` | what is recorded of appended entries |
//! | `policy`, `default_retention`, `expiry` | the rules, and what has expired by them |
//! | `follow_up` | the leader's steps that raise floors and follow up on deletions |
//! | `holds` | who keeps entries from being removed, and for how long |
//! | `snapshot_points`, `trimming` | when slots may be dropped |
//! | `tasks`, `tiering` | when files are written, replaced and evicted |
//! | `purge`, `losses` | how deleted bytes leave, and what happens when files are lost |
//! | `import`, `parts`, `invariants` | how the state is built, stored and checked |

mod apply;
mod command;
mod default_retention;
pub(crate) mod deletion;
mod expiry;
mod follow_up;
mod growth;
pub(crate) mod history;
mod holds;
mod import;
mod invariants;
mod log_view;
mod losses;
mod parts;
mod policy;
mod purge;
pub(crate) mod retention;
mod side_effects;
mod snapshot_points;
mod tasks;
mod tiering;
mod trimming;

pub use command::{AcceptedLoss, HistoryOperation, RemoteCheck, Report, Work};
pub use expiry::ExpiryScan;
pub(crate) use follow_up::StepError;
pub use holds::{ArchiveHold, ArchiveOperation, HoldLimits};
pub(crate) use holds::{Holds, JobHolder, ReaderHold};
pub(crate) use log_view::LogView;
pub(crate) use parts::LifeCycleParts;
pub use purge::{PurgeDelay, PurgeStatus};
pub(crate) use side_effects::{SideEffect, SideEffects};
pub(crate) use snapshot_points::POINTS_PER_MAX_AGE;
pub use tasks::{Local, Step, Worker};
pub use trimming::Trimming;

use deletion::{Copies, DeletionShares};
use history::History;
use retention::{Ages, Overhead, Timeline};

/// The replicated state of history, retention and deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LifeCycle {
    /// The files with the sealed entries, the rules for their retention, and the progress of deletions.
    history: History,
    /// Where the slots begin, and the snapshot points to which they may be trimmed.
    trimming: Trimming,
    /// The ages of entries, by snapshot points.
    timeline: Timeline,
    /// The ages of entries, precise enough for a TTL.
    ages: Ages,
    /// What the default retention does not count.
    overhead: Overhead,
    /// Each grant's part of the pending deletions.
    deletion_shares: DeletionShares,
    /// How long grants may hold back retention.
    hold_limits: HoldLimits,
    /// How far the archive is; `None` if trims wait for none.
    archive: Option<ArchiveHold>,
    /// The copies of the log that a purge does not clear.
    copies: Copies,
}
