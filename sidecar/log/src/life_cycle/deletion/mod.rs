//! Deletion: how a stream is deleted or erased, and how its bytes then leave every copy (docs: design/retention.md).
//!
//! | file | content |
//! |---|---|
//! | `apply` | the stages of a deletion, up to its purge |
//! | `cohorts` | which deletions an automatic purge takes |
//! | `tombstones` | what a deletion hides until then |
//! | `resolve` | the leader's search for the jobs and streams that it affects |
//! | `follow_up` | the steps that record the results of the leader's searches |
//! | `shares` | each grant's part of the pending deletions |
//! | `copies` | the archives and standbys that may still have erased data |

mod cohorts;
mod copies;
mod follow_up;
mod shares;
mod tombstones;

pub(crate) use cohorts::{Boundary, MAX_BOUNDARIES};
pub(super) use cohorts::{Cohorts, change_list, push_bounded};
pub use copies::{Copies, Inventory, KnownCopy, RestoreRecord};
pub use follow_up::{DeletionCursor, FollowUp, Lane};
pub use shares::DeletionShares;
pub use tombstones::Tombstones;
