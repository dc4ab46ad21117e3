//! What each grant holds across the tables, and how that holds back retention (docs: reference/remote-access.md, "Quotas").
//!
//! Consumers, checkpoints and queues *hold* the entries that they still need, even after these have expired. A local client may do
//! so indefinitely. A grant can have a *hold limit*, so that one tenant cannot fill the disk of all. With a retention of 7 days and
//! a limit of 1 day, an entry is *due* after 7 days, and *overdue* after 8: then it is removed although the tenant needs it.

mod archive;
mod grants;
mod jobs;

pub use archive::{ArchiveHold, ArchiveOperation};
pub use grants::HoldLimits;

use crate::model::grants::Owner;
use crate::state_machine::SystemState;
use crate::types::Index;

impl SystemState {
    /// Each consumer, queue and checkpoint that protects entries: its owner, and the last index that it does not need.
    pub(crate) fn holds(&self) -> impl Iterator<Item = (&Owner, Index)> {
        let consumers = self.consumers.holds().map(|(_, owner, index)| (owner, index));
        let queues = self.queues.all().values().map(|queue| (&queue.owner, queue.trim_limit()));
        let checkpoints = self.checkpoints.holds().map(|(_, owner, index)| (owner, index));
        consumers
            .chain(queues)
            .chain(checkpoints)
            .filter(|(owner, index)| !self.is_left_behind(owner, *index))
    }

    /// Whether a grant's reader or queue at this position has lost its next entry. It cannot continue, so it holds no later entries.
    pub(crate) fn is_left_behind(&self, owner: &Owner, position: Index) -> bool {
        owner.is_some() && position < self.history.manifest.min_reader_position()
    }

    /// The index past which nothing is trimmed: the lowest of those of the consumers, the queues, the checkpoints and the
    /// keys within the deduplication window. A grant protects an entry no longer than its limit allows.
    pub fn trim_limit(&self) -> Index {
        let limits = self.holds().map(|(owner, index)| index.max(self.overdue_through(owner)));
        limits.chain(self.key_trim_limit()).min().unwrap_or(Index(u64::MAX))
    }

    /// The index after which a consumer or checkpoint holds every entry. That is its position, unless its grant's hold limit has
    /// run out for later entries.
    pub(crate) fn reader_limit(&self, owner: &Owner, position: Index) -> Index {
        const HOLDS_NOTHING: Index = Index(u64::MAX);
        inject!(HeldEntryExpires, return HOLDS_NOTHING);
        if self.is_left_behind(owner, position) {
            return HOLDS_NOTHING;
        }
        let Some(hold) = self.hold_limits.of(owner) else { return position };
        let mut limit = position.max(self.overdue_through(owner));
        // A purge waits for readers even if nothing has expired. The same limit applies, from the time at which it could begin.
        if let Some(purge) = self.history.deletions.purge {
            let delayed_for = self.log_time.saturating_sub(purge.not_before);
            if delayed_for >= hold.limit {
                limit = limit.max(purge.target);
            }
        }
        limit
    }

    /// The index after which consumers and checkpoints hold every entry.
    pub fn reader_hold(&self) -> Index {
        let readers = self.consumers.holds().chain(self.checkpoints.holds());
        readers.map(|(_, owner, index)| self.reader_limit(owner, index)).fold(self.last_index, Index::min)
    }

    /// The index after which no deletion is purged. A replica must apply the deleted entries, so checkpoints hold a purge. A
    /// consumer holds only the tombstones, and gets an error if it has missed the entries.
    pub(crate) fn purge_hold(&self) -> Index {
        let limits = self.checkpoints.holds().map(|(_, owner, index)| self.reader_limit(owner, index));
        limits.fold(self.last_index, Index::min)
    }
}
