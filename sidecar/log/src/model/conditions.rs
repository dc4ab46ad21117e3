//! The condition of an append, and what a member has found for it (docs: design/appends.md, "Conditions and keys").

use crate::model::footprint::Footprint;
use crate::model::query::{Query, TermQuery};
use crate::model::terms::{TermHash, TermHasher};
use crate::types::Index;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// No entry after `after` may match `fail_if`. If `after` is 0, only the entries that a state read returns count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The conflicting entries.
    pub fail_if: TermQuery,
    /// See [`Query::categories`]. Apply finds the retention rules by them.
    pub categories: Vec<Vec<TermHash>>,
    /// The client has seen the matches up to this index.
    pub after: Index,
    /// Ignore the entries that the default retention has removed, instead of failing if any of them is after `after`.
    pub retained_only: bool,
    /// The entry at `after` must match `fail_if` too, unless `after` is 0 or compacted: it is a stream's version.
    pub exact: bool,
    /// The [token](crate::history::History::state_token) of the remembered state that has this version; 0 for none.
    pub state_token: u64,
    /// The last index of the log when that state was read.
    pub state_index: Index,
}

impl Condition {
    /// The conflict of an `exact` condition whose entry at `after` does not match, if no later entry does.
    pub const UNKNOWN_VERSION: Index = Index(0);

    /// Stands for the conflict of a condition that was not searched for, because its range is compacted.
    pub const UNSEARCHED: Index = Index(u64::MAX);

    /// The condition that `last_index` is the last index of the log.
    pub fn at_tail(last_index: Index) -> Condition {
        // It has no name to hash.
        Condition::new(&Query { items: Vec::new() }, last_index, TermHasher::PLACEHOLDER)
    }

    pub(crate) fn footprint(&self, hasher: TermHasher) -> Footprint {
        Footprint::of_terms(&self.fail_if, &self.categories, hasher)
    }

    /// Whether `after` is the version of one stream. A stream always has its head or a later tombstone, whatever has expired.
    pub(crate) fn is_on_version(&self) -> bool {
        self.exact
            && self.fail_if.term_count() == 1
            && self.fail_if.items.iter().all(|item| item.types.is_empty())
    }

    /// The condition that no entry after `after` matches the query.
    pub fn new(query: &Query, after: Index, hasher: TermHasher) -> Condition {
        Condition {
            fail_if: query.terms(hasher),
            categories: query.categories(hasher),
            after,
            retained_only: false,
            exact: false,
            state_token: 0,
            state_index: Index(0),
        }
    }
}

/// The result of a search of a member's tag index, in the entries up to `through`: none of them has the
/// append's key, and none but `conflict` was found to match its condition. If the version of an `exact` condition is
/// in that range, it was checked too. Clients cannot set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCheck {
    /// [`History::change_count`](crate::history::History::change_count) of the entries that were searched.
    pub change_count: u64,
    /// The end of the search.
    pub through: Index,
    /// An entry that matches the condition, or [`Condition::UNKNOWN_VERSION`].
    pub conflict: Option<Index>,
}

/// What a member has found of the deletions since a client read a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct StateCheck {
    /// It covers the deletions up to this index.
    #[n(0)]
    pub(crate) through: Index,
    /// Whether one has taken a tag or the payload from an entry of the stream.
    #[n(1)]
    pub(crate) is_changed: bool,
    /// The terms of the tombstones that would do so later; at most [`limits::QUERY_TERMS`](crate::limits::QUERY_TERMS).
    #[n(2)]
    pub(crate) tombstones: Vec<TermHash>,
}
