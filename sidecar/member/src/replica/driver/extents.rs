//! The index extents that wait for the next write.

use crate::storage::IndexExtent;
use synod_paxos::{Applied, Slot};

/// Index extents of the slots that added entries: recorded when a slot is applied, written with the next write.
pub(super) struct PendingExtents {
    pub(super) new: Vec<IndexExtent>,
    /// The slot up to which extents are recorded.
    pub(super) known_through: Slot,
    /// The slot up to which extents are durable.
    pub(super) durable: Slot,
}

impl PendingExtents {
    /// A snapshot replaced the log up to `slot`, which invalidates the extents recorded below it.
    pub(super) fn install(&mut self, slot: Slot) {
        self.new.clear();
        self.known_through = slot;
    }

    pub(super) fn record(&mut self, applied: &Applied) {
        self.known_through = applied.slot;
        if let Ok(count @ 1..) = u32::try_from(applied.entries.len()) {
            let skipped = applied.skipped.clone();
            self.new.push(IndexExtent { first: applied.first, slot: applied.slot, count, skipped });
        }
    }
}
