//! Orders the versions of a queue's grant (docs: design/queues.md, "Queues and grants").
//!
//! Members load a changed access file at different times. If each searched for jobs by its own file, one member would deliver
//! job 10 of a newly granted category, and another would skip job 11. So the queue records the newest version that any member
//! has loaded, and a member with an older one does not search.

use crate::types::{ClusterId, Time};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A recorded time that is further in the future is disregarded, or it would stop the queue until then.
const MAX_CLOCK_SKEW_MICROS: u64 = 10 * 60 * 1_000_000;

/// Identifies the categories that a grant may read according to one access file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantVersion {
    /// The log whose member has loaded the file. The files of a restored log are unrelated to those of its source.
    #[n(0)]
    pub log: ClusterId,
    /// A hash of the categories.
    #[n(1)]
    pub categories: u64,
    /// The modification time of the file.
    #[n(2)]
    pub modified: Time,
}

/// How a member's version of a grant relates to the one that a queue has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantFreshness {
    /// Both have the same categories: the member may search for jobs.
    Current,
    /// The member must record its version before it searches.
    Newer,
    /// The member must wait for a newer access file.
    Outdated,
}

impl GrantVersion {
    /// Compares a member's version with the `recorded` one, at the member's wall-clock time `now`.
    pub fn freshness(self, recorded: Option<GrantVersion>, now: Time) -> GrantFreshness {
        let Some(recorded) = recorded.filter(|recorded| recorded.log == self.log) else {
            return GrantFreshness::Newer;
        };
        // The hash breaks a tie, or two members would overwrite each other. A later file counts even with the same categories:
        // after a change and its revert, a member that still has the change must not win.
        if (self.modified, self.categories) > (recorded.modified, recorded.categories) {
            return GrantFreshness::Newer;
        }
        if self.categories == recorded.categories {
            return GrantFreshness::Current;
        }
        let is_from_wrong_clock = recorded.modified.0 > now.0 + MAX_CLOCK_SKEW_MICROS;
        if is_from_wrong_clock { GrantFreshness::Newer } else { GrantFreshness::Outdated }
    }
}
