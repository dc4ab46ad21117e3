//! The immutable files of a member (docs: storage.md).
//!
//! | module | content |
//! |---|---|
//! | [`index`] | the tag index, which finds the entries that are not sealed yet |
//! | [`history`] | the format of history files, which hold the sealed entries |
#![forbid(unsafe_code)]

pub mod history;
pub mod index;
