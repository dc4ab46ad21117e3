//! A range of indexes.

use crate::types::Index;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The indexes `(after, through]`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize,
)]
#[serde(default, deny_unknown_fields)]
pub struct Range {
    /// The index before the first.
    #[n(0)]
    pub after: Index,
    /// The last index.
    #[n(1)]
    pub through: Index,
}

impl Range {
    /// Whether the index is in the range.
    pub fn contains(self, index: Index) -> bool {
        self.after < index && index <= self.through
    }

    /// Whether more than half of the range's indexes are at or before `index`.
    pub(crate) fn is_half_passed_by(self, index: Index) -> bool {
        index.0 > self.after.0.midpoint(self.through.0)
    }

    /// Extends `range` to an index after its end.
    pub(crate) fn extend(range: &mut Option<Range>, index: Index) {
        range.get_or_insert(Range { after: index.previous(), through: index }).through = index;
    }
}

impl core::fmt::Display for Range {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}-{}", self.after.next(), self.through)
    }
}
