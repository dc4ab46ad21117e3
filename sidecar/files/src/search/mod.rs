//! Searches in postings, wherever they are stored: in a history file or in the tag index.

mod bloom;
mod join;

pub(crate) use bloom::BloomFilter;
pub(crate) use join::{PostingSource, Search, TermBlock, TermCursor};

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
