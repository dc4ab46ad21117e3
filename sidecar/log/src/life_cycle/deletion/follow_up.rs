//! The steps of the leader's follow-up work, as apply takes them (docs: design/retention.md, "Follow-up work").
//!
//! Apply never reads entries, so it cannot know which streams expire or which share entries with an erased one. The leader searches
//! from a cursor in the replicated state, and proposes a step that advances the cursor together with the markers that it has found. A
//! step is rejected if the state has changed under its search, so any leader can resume the work, and no step takes effect twice.

use crate::model::encoding;
use crate::model::entry::JobPosition;
use crate::types::Index;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Which cursor of a type or a category an expiry advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Lane {
    /// The floor of a type.
    #[n(0)]
    TypeAge,
    /// The floor of a category.
    #[n(1)]
    CategoryAge,
    /// The search for the idle streams of a category.
    #[n(2)]
    Idle,
    /// The search for those whose timers have delayed their end.
    #[n(3)]
    Timers,
}

/// How far deletions are followed up.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize,
)]
#[serde(default, deny_unknown_fields)]
pub struct DeletionCursor {
    /// All deletions up to this index are.
    #[n(0)]
    pub through: Index,
    /// A deletion at the next index is followed up for its entries up to this one.
    #[n(1)]
    pub entry: Index,
}

/// One step. `checked` is the last index that its search has seen.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum FollowUp {
    /// Advances a cursor of a type or a category.
    #[n(0)]
    Expiry {
        /// The cursor.
        #[n(0)]
        lane: Lane,
        /// The type or the category.
        #[n(1)]
        name: String,
        /// The version of the floors by which the search has decided.
        #[n(2)]
        version: u64,
        /// The new position. Its jiffy is 0, except for timers.
        #[n(3)]
        to: JobPosition,
        /// The end of the search.
        #[n(4)]
        checked: Index,
    },
    /// Advances the cursor of deletions.
    #[n(1)]
    Deletions {
        /// The position at which the search began.
        #[n(0)]
        from: DeletionCursor,
        /// The new position.
        #[n(1)]
        to: DeletionCursor,
        /// The entries that these deletions have redacted.
        #[n(2)]
        redacted: Vec<Index>,
        /// The end of the search.
        #[n(3)]
        checked: Index,
    },
    /// Reports new dead letters. Its entries are the applications' own, and no markers.
    #[n(2)]
    Deaths {
        /// The revision of their queue.
        #[n(0)]
        revision: u64,
        /// The dead letters.
        #[n(1)]
        jobs: Vec<Index>,
        /// The end of the search.
        #[n(2)]
        checked: Index,
    },
}

impl FollowUp {
    /// The encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        encoding::encode(self).len()
    }
}
