//! What can be learned about archives without replaying them.
//!
//! `branches`, `listing` and `summary` describe one archive. `lineage` and `inventory` compare the archives of a directory.

pub(crate) mod branches;
pub(crate) mod inventory;
pub(crate) mod lineage;
pub(crate) mod listing;
pub(crate) mod summary;
