//! The life cycle of the immutable files that the log lists: history files and checkpoints (docs: design/storage.md, "Immutable
//! files"; design/storage.md, "Immutable files"). [`synod_files::store`] creates them on the disk.
//!
//! Each module implements one step for both kinds. A kind supplies its format and its policy through the module's trait.
//!
//! | module | step | a kind says |
//! |---|---|---|
//! | [`local`] | verifies a copy on this disk | how to read it, and what to do about damage |
//! | [`transfer`] | streams a copy to a peer | at which rate |
//! | [`fetch`] | receives a copy from the first source that has it | where the bytes go |
//! | [`repair`] | retries until no listed file is missing | which files are missing |
//! | [`garbage`] | removes the files that are not listed | which of them are still needed |

pub(super) mod fetch;
pub(super) mod garbage;
pub(super) mod local;
pub(super) mod repair;
pub(super) mod transfer;
