//! The types of the interface.

use crate::history;
use std::io;
use std::path::{Path, PathBuf};

/// Sizes of the index's parts. A member sets `filter_bytes`; only tests change the others.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Postings at which a memtable is written to a run.
    pub memtable_postings: usize,
    /// Entries, with or without terms, at which a memtable is written. It bounds what a restart reads from the log.
    pub memtable_entries: u64,
    /// Memory at which a memtable is written, in bytes. Only many long names reach it.
    pub memtable_bytes: usize,
    /// Memtables that may wait for the disk; with more, the index accepts no postings.
    pub pending_memtables: usize,
    /// A run is merged with the following ones once they are this many times as large.
    pub merge_ratio: u64,
    /// The most bytes that are merged into one run.
    pub run_bytes: u64,
    /// Memory for Bloom filters, in bytes. Those of the oldest runs are read through the cache instead.
    pub filter_bytes: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            memtable_postings: 65_536,
            memtable_entries: 262_144,
            memtable_bytes: 4 << 20,
            pending_memtables: 3,
            // With the default distance between seals, a posting is then merged at most once.
            merge_ratio: 7,
            run_bytes: 1 << 30,
            filter_bytes: 14 << 20,
        }
    }
}

/// Why a file of the index cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A run is missing, unreadable or wrong. Its range is now a hole in the index.
    #[error("{} is damaged ({why}) and is rebuilt from the log", file.display())]
    Damaged {
        /// The run's file.
        file: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The system cannot read or write a file at the moment. The index is unchanged.
    #[error("{} cannot be used now: {source}", file.display())]
    Unavailable {
        /// The file or folder.
        file: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn damaged(file: &Path, why: impl ToString) -> Error {
        Error::Damaged { file: file.to_owned(), why: why.to_string() }
    }

    pub(crate) fn unavailable(file: &Path, source: io::Error) -> Error {
        Error::Unavailable { file: file.to_owned(), source }
    }
}

impl From<history::Error> for Error {
    fn from(error: history::Error) -> Error {
        match error {
            history::Error::Damaged { file, why } => Error::Damaged { file, why },
            history::Error::Missing { file } | history::Error::Evicted { file } => {
                Error::damaged(&file, "it is missing")
            }
            history::Error::Io { file, error } => Error::Unavailable { file, source: error },
        }
    }
}
