//! The data of deletion: what a deleted or erased stream hides, and where its bytes may still be (docs: design/retention.md).
//!
//! A deletion is an entry, a tombstone, which hides the earlier entries of its stream at once. Removing their bytes is costly, so
//! deletions are collected, and one purge removes many. `life_cycle/purge.rs` has the stages of that purge.
//!
//! | file | content |
//! |---|---|
//! | `tombstones` | what a deletion hides until its purge |
//! | `cohorts` | which deletions an automatic purge takes |
//! | `shares` | each grant's part of the pending deletions |
//! | `follow_up` | the steps that record the results of the leader's searches |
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
