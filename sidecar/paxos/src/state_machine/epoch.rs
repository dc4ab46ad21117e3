//! Fencing epochs: the number of recoveries in the high bits, the slot of a LeaderStart in the low ones (docs:
//! decisions/0111).
//!
//! A recovery uses slots again, so a slot alone does not identify a leadership. The log itself stores slots: the leader
//! converts a fence when it proposes the append, so that members of any version apply it alike.

use super::SystemState;
use crate::types::{Ballot, Slot};
use alloc::vec::Vec;

/// Bits of an epoch that hold the slot. Epochs stay below 2^53, and so exact in JSON and JavaScript, for 511 recoveries.
const SLOT_BITS: u32 = 44;

fn epoch(recoveries: u64, slot: Slot) -> Slot {
    Slot(recoveries.saturating_mul(1 << SLOT_BITS).saturating_add(slot.0))
}

/// The slot in an epoch.
pub(super) fn slot_of(epoch: Slot) -> Slot {
    Slot(epoch.0 % (1 << SLOT_BITS))
}

impl SystemState {
    /// The fencing epoch of the newest applied leadership; 0 if there is none.
    pub fn fencing_epoch(&self) -> Slot {
        self.newest_leader().map_or(Slot(0), |(slot, _)| epoch(self.recoveries.into(), slot))
    }

    /// The fencing epoch and ballot of each retained leadership, oldest first.
    pub fn leaderships(&self) -> Vec<(Slot, Ballot)> {
        // Only a recovery and the genesis create a configuration without an operation.
        let configurations = self.configurations.all().iter();
        let recovered: Vec<Slot> =
            configurations.filter(|c| c.operation == [0; 16]).map(|c| c.slot).collect();
        let with_epoch = |&(slot, ballot): &(Slot, Ballot)| {
            let later = recovered.iter().filter(|recovery| **recovery > slot).count() as u64;
            (epoch(u64::from(self.recoveries).saturating_sub(later), slot), ballot)
        };
        self.leaders.iter().map(with_epoch).collect()
    }

    /// The slot that a client's fence names in this history. A fence of another history gives a slot that no
    /// LeaderStart has.
    pub(crate) fn slot_of_fence(&self, fence: Slot) -> Slot {
        Slot(fence.0.saturating_sub(epoch(self.recoveries.into(), Slot(0)).0))
    }
}
