//! The immutable files of a member (docs: design/storage.md).
//!
//! | module | content |
//! |---|---|
//! | [`store`] | folders of immutable files, and their durable creation: for history files and checkpoints |
//! | [`index`] | the tag index, which finds the entries that are not sealed yet |
//! | [`history`] | the format of history files, which hold the sealed entries |
//! | `search` | queries over postings, and Bloom filters: for both of them |
#![forbid(unsafe_code)]

pub mod history;
pub mod index;
mod search;
pub mod store;
