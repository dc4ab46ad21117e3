//! The lookup of entries by their terms in a member's indexes.

use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::types::Index;
use alloc::vec::Vec;

/// A member's postings. Lookups may block.
pub trait Postings {
    /// Why they cannot be read now.
    type Error;

    /// The first matches in `range`, at most `limit`, and the index up to which these are all. The query has an item. The
    /// search may end early, but covers at least one index of a range that has any.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn find(&self, query: &TermQuery, range: Range, limit: usize)
    -> Result<(Vec<Index>, Index), Self::Error>;
}
