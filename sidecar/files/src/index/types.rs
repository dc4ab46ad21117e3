//! The types of the interface.

use std::io;
use std::path::{Path, PathBuf};

/// Sizes of the index's parts. Only tests change them.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Postings at which a memtable is written to a run.
    pub memtable_postings: usize,
    /// Entries, with or without terms, at which a memtable is written. It bounds what a restart reads from the log.
    pub memtable_entries: u64,
    /// Memtables that may wait for the disk; with more, the index accepts no postings.
    pub pending_memtables: usize,
    /// Most postings in a merged run.
    pub run_postings: u64,
    /// Most terms in a run with a Bloom filter. It bounds the memory of a merge.
    pub filter_terms: u64,
    /// Memory for Bloom filters, in bytes. The oldest runs are searched without one.
    pub filter_bytes: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            memtable_postings: 65_536,
            memtable_entries: 262_144,
            pending_memtables: 3,
            run_postings: 80_000_000,
            filter_terms: 1_200_000,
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

    /// Classifies a failed read: a shortage of memory or descriptors says nothing about the file.
    pub(crate) fn of_read(file: &Path, source: io::Error) -> Error {
        const ENOMEM: i32 = 12;
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;
        match source.raw_os_error() {
            Some(ENOMEM | ENFILE | EMFILE) => Error::unavailable(file, source),
            _ => Error::damaged(file, source),
        }
    }
}
