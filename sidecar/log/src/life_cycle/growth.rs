//! What the life cycle records as the log grows: the ages and sizes of entries, and the deletions among them.

use super::LifeCycle;
use super::holds::Holds;
use super::log_view::LogView;
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::errors::CommandError;
use crate::model::grants::Share;
use crate::model::limits;
use crate::types::{Index, Slot};
use core::time::Duration;

impl LifeCycle {
    /// Records that the log has an entry with these fields. From the first tag on, slots can no longer be dropped unread.
    #[inline]
    pub(crate) fn note_entry(&mut self, entry: &Entry) {
        self.history.removals.has_streams |= entry.has_tags();
        self.history.removals.has_types |= entry.has_type();
    }

    /// Records that a batch has appended the entries up to `last_index` at log time `now`.
    pub(crate) fn note_batch(&mut self, last_index: Index, now: Duration) {
        self.ages.record(last_index, now);
    }

    /// Records a slot of this size that has added `entries`, and that has more than successful appends. Retention does not count the rest.
    pub(crate) fn note_overhead(&mut self, slot_bytes: u64, entries: &[Entry]) {
        self.overhead.add_slot(slot_bytes, entries);
    }

    /// Records how much overhead the log has had up to the snapshot point at this slot.
    pub(crate) fn note_overhead_at_point(&mut self, slot: Slot) {
        let points = self.timeline.points().iter().chain(&self.trimming.points);
        self.overhead.add_point(slot, &points.map(|point| point.slot).collect());
    }

    /// Checks the tombstones among entries that are appended unless this fails, and counts them. `share` is that of their grant.
    pub(crate) fn admit_tombstones(
        &mut self,
        entries: &[Entry],
        share: Option<Share>,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) -> Result<(), CommandError> {
        // Count on a copy, so that a rejected append changes nothing.
        let mut deletions = self.history.deletions;
        for (index, entry) in (log.last_index.next().0..).map(Index).zip(entries) {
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
                    deletions.waiting_since.get_or_insert(log.log_time);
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
            self.close_cohort_if_due(log);
        }
        if let Some(share) = share {
            self.deletion_shares.add(share, added);
        }
        self.begin_follow_up(entries, log, holds);
        self.history.deletions = deletions;
        Ok(())
    }

    /// Does what deletions imply and apply can do by itself, before they are counted.
    fn begin_follow_up(&mut self, entries: &[Entry], log: &LogView<'_>, holds: &impl Holds) {
        let mut is_idle = !self.has_unfollowed_deletions() && holds.queues().next().is_none();
        for (index, entry) in (log.last_index.next().0..).map(Index).zip(entries) {
            match entry.system_kind() {
                Some(SystemEntryKind::Erase) => {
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
