//! What the searches need of a member's log.

use crate::life_cycle::history::History;
use crate::model::entry::Entry;
use crate::model::postings::Postings;
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::model::terms::TermHasher;
use crate::types::Index;
use alloc::string::String;
use alloc::vec::Vec;

/// The tag index's result for the first entry after an index that matches a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstMatch {
    /// This entry has the query's hashes.
    Found(Index),
    /// No entry matches.
    Clear,
    /// The budget is used up.
    Exhausted,
}

/// The result of [`Source::remote_streams`].
pub type RemoteStreams = (Vec<(Index, String)>, Index);

/// A member's entries at one moment: the files of one manifest, and the slots after them. All methods may block.
pub trait Source: Postings {
    /// The log's hash function.
    fn hasher(&self) -> TermHasher;

    /// The last index that it covers.
    fn through(&self) -> Index;

    /// Its manifest and its floors.
    fn history(&self) -> &History;

    /// The last `limit` stored entries in `range` that have the query's terms, newest first. It has no budget, so the query must
    /// be one whose candidates all match.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn last_matches(&self, query: &TermQuery, range: Range, limit: usize) -> Result<Vec<Index>, Self::Error>;

    /// For a range that begins in a remote file: the category's streams whose last entries in that file are in the range and no tombstones, each with
    /// that entry's index, and the end of the file.
    ///
    /// # Errors
    /// If the file's dictionary cannot be read.
    fn remote_streams(&self, category: &str, range: Range) -> Result<RemoteStreams, Self::Error>;

    /// The first stored entry after `after` that has the query's terms. The candidates are taken from the budget.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn first_match(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, Self::Error>;

    /// As [`Source::first_match`], and also the match after it.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn first_two_matches(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<[FirstMatch; 2], Self::Error> {
        let first = self.first_match(query, after, budget)?;
        Ok(match first {
            FirstMatch::Found(index) => [first, self.first_match(query, index, budget)?],
            _ => [first; 2],
        })
    }

    /// The entry as it is stored; `None` if it was removed.
    ///
    /// # Errors
    /// If it cannot be read.
    fn entry(&self, index: Index) -> Result<Option<Entry>, Self::Error>;

    /// Whether [`Source::entry`] would need object storage. No other method does.
    fn is_remote(&self, _index: Index) -> bool {
        false
    }

    /// At least the tag and the marker of the entry, if it is a tombstone.
    ///
    /// # Errors
    /// If it cannot be read.
    fn tombstone(&self, index: Index) -> Result<Option<Entry>, Self::Error> {
        Ok(self.entry(index)?.filter(Entry::is_tombstone))
    }

    /// Whether a remote entry with the hash of this tag has the tag itself, as far as the names in its file tell.
    ///
    /// # Errors
    /// If they cannot be read.
    fn has_tag(&self, index: Index, tag: &str) -> Result<bool, Self::Error> {
        Ok(self.entry(index)?.is_some_and(|entry| entry.has_tag(tag)))
    }

    /// [`Tombstones::view`](crate::deletion::Tombstones::view), with at least the deletions up to [`Source::through`].
    fn view(&self, index: Index, entry: Entry) -> Option<Entry> {
        self.view_at(index, entry, Index(u64::MAX))
    }

    /// As [`Source::view`], with only the deletions up to `through`.
    fn view_at(&self, index: Index, entry: Entry, through: Index) -> Option<Entry>;
}

/// The first `limit` matches in `range`, however many lookups that takes.
pub(crate) fn first_matches<S: Source>(
    source: &S,
    query: &TermQuery,
    mut range: Range,
    limit: usize,
) -> Result<Vec<Index>, S::Error> {
    let mut matches = Vec::new();
    while range.after < range.through && matches.len() < limit {
        let (found, through) = source.find(query, range, limit - matches.len())?;
        matches.extend(found);
        range.after = through;
    }
    Ok(matches)
}

/// As [`first_matches`], and the index up to which these are all.
pub(crate) fn page_of_matches<S: Source>(
    source: &S,
    query: &TermQuery,
    range: Range,
    limit: usize,
) -> Result<(Vec<Index>, Index), S::Error> {
    let matches = first_matches(source, query, range, limit)?;
    let through = matches.last().filter(|_| matches.len() == limit).copied().unwrap_or(range.through);
    Ok((matches, through))
}
