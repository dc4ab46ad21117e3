//! The types of the interface.

use std::io;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The fact that an entry has a term. Postings are ordered by term, then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Posting {
    /// A well-mixed hash.
    pub term: u64,
    /// The entry's index: 1 to 2^62.
    pub index: u64,
}

/// The indexes `first ..= last`; empty if `first` is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The first index, at least 1.
    pub first: u64,
    /// The last index.
    pub last: u64,
}

impl Span {
    /// The indexes in both spans; `None` if there are none.
    pub fn intersect(self, other: Span) -> Option<Span> {
        let common = Span { first: self.first.max(other.first), last: self.last.min(other.last) };
        (common.first <= common.last).then_some(common)
    }

    pub(crate) fn contains(self, index: u64) -> bool {
        (self.first..=self.last).contains(&index)
    }

    pub(crate) fn len(self) -> u64 {
        (self.last + 1).saturating_sub(self.first)
    }
}

/// One alternative of a query. An item without terms matches nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Item {
    /// The entry has at least one of these terms; empty for no such requirement.
    pub any_of: Vec<u64>,
    /// The entry has every one of these terms.
    pub all_of: Vec<u64>,
}

/// The order of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Oldest first.
    Forward,
    /// Newest first.
    Backward,
}

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matches {
    /// The indexes of the matches, in the order of the search.
    pub indexes: Vec<u64>,
    /// The next index to search, if a limit ended the search early. Every match before it is in `indexes`.
    pub resume_at: Option<u64>,
}

/// A checksum of a set of postings that does not depend on their order, so that a part, which is sorted by term, can be
/// compared with the log, which is sorted by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Adds a posting that was not added before.
    pub fn add(&mut self, posting: Posting) {
        self.0 = self.0.wrapping_add(xxh3_64_with_seed(&posting.term.to_le_bytes(), posting.index));
    }
}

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
