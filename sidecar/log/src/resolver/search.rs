//! The search of the tag index for one append.

use crate::limits;
use crate::query::{TermHash, TermQuery};
use crate::types::{Index, RequestId};
use crate::value::{Append, Condition, Entry, IndexCheck};

/// The budget of an append's first search, so that an expensive condition does not delay the rest of its batch.
const FIRST_BUDGET: usize = 2_048;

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

/// What must be searched for one append.
#[derive(Debug)]
pub struct Search {
    /// The attempt that waits for the result.
    pub request: RequestId,
    /// Whether the small budget of a first search was not enough. A batch has at most one such search.
    pub is_expensive: bool,
    /// Whether several searches have not been enough, as while the member replays its log up to a trim.
    pub is_repeated: bool,
    pub(super) key: Option<TermHash>,
    /// No entry up to this one has the key.
    pub(super) key_clear_through: Index,
    pub(super) condition: Option<Condition>,
    /// An earlier search has checked the condition up to this entry.
    pub(super) condition_clear_through: Index,
}

/// What [`Search::run`] found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// This entry has the hash of the key. It must be read for [`SearchResult::KeyFound`].
    Key(Index),
    /// No entry has the key. This is the `conflict` of the [`IndexCheck`].
    Conflict(Option<Index>),
    /// The budget was not enough.
    Exhausted,
}

/// The result of a [`Search`].
#[derive(Debug)]
pub enum SearchResult {
    /// No retained entry has the key.
    Checked(IndexCheck),
    /// The entry at `index` has the key's hash.
    KeyFound {
        /// Its index.
        index: Index,
        /// The entry; its payload may be left out.
        entry: Entry,
    },
    /// The budget was not enough.
    Exhausted,
}

impl Search {
    /// The budget of an append's second search, in candidates, after which its condition is rejected.
    pub const FULL_BUDGET: usize = 2 * limits::PAGE_CANDIDATES;

    /// The search that continues the append's check. `collision` is the last entry with the hash of its key, but with
    /// another key.
    pub(super) fn new(request: RequestId, append: &Append, collision: Index) -> Search {
        let IndexCheck { through, conflict, .. } = append.check();
        Search {
            request,
            is_expensive: false,
            is_repeated: false,
            key: append.indexed_key().map(|record| TermHash::key(record.key)),
            key_clear_through: through.max(collision),
            condition: append.searched_condition().cloned(),
            // An earlier search stopped at its conflict, which may have been trimmed since.
            condition_clear_through: if conflict.is_some() { Index(0) } else { through },
        }
    }

    /// Searches an index that covers the entries after `trimmed` up to `through`. The key comes first, so that a retry gets
    /// the first response.
    ///
    /// `first_match` searches the entries after an index, and takes the candidates that it examines from the budget.
    ///
    /// # Errors
    /// Returns the first error of `first_match`.
    pub fn run<E>(
        &self,
        trimmed: Index,
        through: Index,
        mut first_match: impl FnMut(&TermQuery, Index, &mut usize) -> Result<FirstMatch, E>,
    ) -> Result<Finding, E> {
        let budget = &mut if self.is_expensive { Search::FULL_BUDGET } else { FIRST_BUDGET };
        if let Some(key) = self.key {
            match first_match(&TermQuery::of(key), self.key_clear_through.max(trimmed), budget)? {
                FirstMatch::Found(index) => return Ok(Finding::Key(index)),
                FirstMatch::Exhausted => return Ok(Finding::Exhausted),
                FirstMatch::Clear => {}
            }
        }
        let Some(Condition { fail_if, after, exact, .. }) = &self.condition else {
            return Ok(Finding::Conflict(None));
        };
        let checked = self.condition_clear_through.max(trimmed);
        if *exact && checked < *after && *after <= through {
            match first_match(fail_if, after.previous(), budget)? {
                FirstMatch::Found(index) if index == *after => {}
                FirstMatch::Found(later) => return Ok(Finding::Conflict(Some(later))),
                FirstMatch::Clear => return Ok(Finding::Conflict(Some(Condition::UNKNOWN_VERSION))),
                FirstMatch::Exhausted => return Ok(Finding::Exhausted),
            }
        }
        Ok(match first_match(fail_if, checked.max(*after), budget)? {
            FirstMatch::Found(index) => Finding::Conflict(Some(index)),
            FirstMatch::Clear => Finding::Conflict(None),
            FirstMatch::Exhausted => Finding::Exhausted,
        })
    }
}
