//! What the life cycle records as the log grows: the ages and sizes of entries, and the deletions among them.

use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::errors::CommandError;
use crate::model::grants::Share;
use crate::model::limits;
use crate::state_machine::SystemState;
use crate::types::Index;

impl SystemState {
    /// Checks the tombstones among entries that are appended unless this fails, and counts them. `share` is that of their grant.
    pub(crate) fn admit_tombstones(
        &mut self,
        entries: &[Entry],
        share: Option<Share>,
    ) -> Result<(), CommandError> {
        // Count on a copy, so that a rejected append changes nothing.
        let mut deletions = self.history.deletions;
        for (index, entry) in (self.last_index.next().0..).map(Index).zip(entries) {
            match entry.system_kind() {
                None | Some(SystemEntryKind::Withdrawal) => continue,
                Some(SystemEntryKind::Delete | SystemEntryKind::Erase)
                    if deletions.pending >= limits::TOMBSTONES =>
                {
                    return Err(CommandError::TooManyDeletions);
                }
                Some(SystemEntryKind::Delete | SystemEntryKind::Erase) => {
                    deletions.last = index;
                    deletions.pending += 1;
                    deletions.waiting_since.get_or_insert(self.log_time);
                }
                Some(_) => return Err(CommandError::Marker),
            }
            deletions.last_tombstone = index;
        }
        let before = self.history.deletions.pending;
        let added = deletions.pending - before;
        if share.as_ref().is_some_and(|share| !self.deletion_shares.admits(share, added, before)) {
            return Err(CommandError::DeletionShareUsed);
        }
        if added > 0 {
            self.close_cohort_if_due();
        }
        if let Some(share) = share {
            self.deletion_shares.add(share, added);
        }
        self.begin_follow_up(entries);
        self.history.deletions = deletions;
        Ok(())
    }

    /// Does what deletions imply and apply can do by itself, before they are counted.
    pub(crate) fn begin_follow_up(&mut self, entries: &[Entry]) {
        let mut is_idle = !self.has_unfollowed_deletions() && self.queues.all().is_empty();
        for (index, entry) in (self.last_index.next().0..).map(Index).zip(entries) {
            match entry.system_kind() {
                Some(SystemEntryKind::Erase) => {
                    entry.tags().for_each(|tag| self.schedules.remove_for_stream(tag));
                    self.history.removals.last_erasure = index;
                    is_idle = false;
                }
                // It redacts nothing, and without a queue it has no jobs to cancel.
                Some(SystemEntryKind::Delete) if is_idle => self.history.removals.followed.through = index,
                _ => {}
            }
        }
    }
}
