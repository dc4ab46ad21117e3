//! The life cycle of entries: history, retention and deletion.

mod apply;
mod command;
mod default_retention;
pub(crate) mod deletion;
mod expiry;
mod follow_up;
mod growth;
pub(crate) mod history;
mod holds;
mod invariants;
mod losses;
mod policy;
mod purge;
pub(crate) mod retention;
mod snapshot_points;
mod tasks;
mod tiering;
mod trimming;

pub use command::{AcceptedLoss, HistoryOperation, RemoteCheck, Report, Work};
pub use expiry::ExpiryScan;
pub(crate) use follow_up::advance;
pub use holds::{ArchiveHold, ArchiveOperation, HoldLimits};
pub use purge::{PurgeDelay, PurgeStatus};
pub(crate) use snapshot_points::POINTS_PER_MAX_AGE;
pub use tasks::{Local, Step, Worker};
pub use trimming::Trimming;
