//! Runs: immutable files of sorted postings.

mod format;
mod read;
mod write;

pub(crate) use format::RunName;
pub(crate) use read::{Run, RunScan};
pub(crate) use write::RunWriter;
