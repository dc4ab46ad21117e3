//! Fencing epochs, which join the leaderships with the recoveries and restores that the log has been through (docs: design/recovery.md,
//! "Fencing epochs").

use super::SystemState;
use crate::features::membership::epoch_of;
use crate::types::{Ballot, Slot};
use alloc::vec::Vec;

impl SystemState {
    /// The epoch of a slot in the log as it was after this many recoveries.
    fn epoch(&self, recoveries: u32, slot: Slot) -> Slot {
        epoch_of(recoveries, self.copies().epoch_offset(recoveries), slot)
    }

    /// The number after which the tokens of locks continue, at the recovery that is being applied.
    pub(crate) fn token_floor(&self) -> u64 {
        // The offset of a restore is its time less its last slot, and the floor must depend on the time alone.
        let has_offset = self.copies().epoch_offset(self.recoveries) > 0;
        self.epoch(self.recoveries, if has_offset { self.applied } else { Slot(0) }).0
    }

    /// The newest LeaderStart: its slot and its ballot.
    pub fn newest_leader(&self) -> Option<(Slot, Ballot)> {
        self.leaders.newest()
    }

    /// The highest ballot of the last 1,024 LeaderStart entries; [`Ballot::ZERO`] before the first. It differs from
    /// the newest one's only in a log that a disaster recovery assembled.
    pub fn highest_ballot(&self) -> Ballot {
        self.leaders.highest_ballot()
    }

    /// The fencing epoch of the newest applied leadership; 0 if there is none.
    pub fn fencing_epoch(&self) -> Slot {
        self.newest_leader().map_or(Slot(0), |(slot, _)| self.epoch(self.recoveries, slot))
    }

    /// The fencing epoch and ballot of each retained leadership, oldest first.
    pub fn leaderships(&self) -> Vec<(Slot, Ballot)> {
        // Only a recovery and the genesis create a configuration without an operation.
        let configurations = self.configurations.all().iter();
        let recovered: Vec<Slot> =
            configurations.filter(|c| c.operation == [0; 16]).map(|c| c.slot).collect();
        let with_epoch = |&(slot, ballot): &(Slot, Ballot)| {
            let later = recovered.iter().filter(|recovery| **recovery > slot).count() as u32;
            (self.epoch(self.recoveries.saturating_sub(later), slot), ballot)
        };
        self.leaders.as_slice().iter().map(with_epoch).collect()
    }

    /// The slot that a client's fence names in this log. A fence of another log gives a slot that no
    /// LeaderStart has.
    pub fn slot_of_fence(&self, fence: Slot) -> Slot {
        Slot(fence.0.saturating_sub(self.epoch(self.recoveries, Slot(0)).0))
    }
}
