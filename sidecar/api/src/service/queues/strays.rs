//! Stray jobs: entries that a queue's own grant has appended, although this member's access file would not allow that.
//!
//! They were appended under another version of the grant. That version may be a newer one that has neither arrived here nor
//! been recorded in the queue yet. The queue therefore takes them, and a member at which the grant may read them delivers them
//! (docs: design/queues.md, "Queues and grants").

use std::sync::Arc;
use synod_log::Index;
use synod_log::queues::{Match, QueueProgress};
use synod_log::value::Entry;
use synod_net::access::Grant;

/// Recognizes the stray jobs of one queue.
#[derive(Clone, Debug)]
pub(super) struct Strays {
    /// The queue, with the filter that the log has.
    pub(super) declared: QueueProgress,
    grant: Arc<Grant>,
}

impl Strays {
    /// `None` if the grant may append anything, so that no entry is a stray.
    pub(super) fn new(declared: QueueProgress, grant: Arc<Grant>) -> Option<Strays> {
        grant.categories.append.is_some().then_some(Strays { declared, grant })
    }

    /// The entry as a job, if it is a stray one.
    pub(super) fn job(&self, index: Index, entry: &Entry) -> Option<Match> {
        let is_own = entry.grant.as_ref().is_some_and(|name| name.as_str() == self.grant.name);
        if !is_own || self.grant.categories.may_append(entry.tags()) {
            return None;
        }
        self.declared.job(index, entry)
    }
}
