//! Orders the versions of a queue's grant (docs: decisions/0196).
//!
//! Members load a changed access file at different times. If each searched for jobs by its own file, one member would deliver
//! job 10 of a newly granted category, and another would skip job 11. So the queue records the newest version that any member
//! has loaded, and a member with an older one does not search.

use crate::codec::{DecodeError, Reader, Writer};
use crate::types::{ClusterId, Time};

/// Identifies the categories that a grant may read according to one access file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantVersion {
    /// The log whose member has loaded the file. The files of a restored log are unrelated to those of its source.
    pub log: ClusterId,
    /// A hash of the categories.
    pub categories: u64,
    /// The modification time of the file.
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
    /// Compares a member's version with the `recorded` one.
    pub fn freshness(self, recorded: Option<GrantVersion>) -> GrantFreshness {
        let Some(recorded) = recorded.filter(|recorded| recorded.log == self.log) else {
            return GrantFreshness::Newer;
        };
        if recorded.categories == self.categories {
            return GrantFreshness::Current;
        }
        // Some tools give every file the same time. A tie must not stop the queue permanently.
        if self.modified >= recorded.modified { GrantFreshness::Newer } else { GrantFreshness::Outdated }
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.array(&self.log.0);
        w.u64(self.categories);
        w.u64(self.modified.0);
    }

    pub(super) fn read(r: &mut Reader) -> Result<GrantVersion, DecodeError> {
        Ok(GrantVersion { log: ClusterId(r.array()?), categories: r.u64()?, modified: Time(r.u64()?) })
    }
}
