//! The recent leaderships, and their fencing epochs.
//!
//! An epoch has the number of recoveries in the high bits, and the slot of a LeaderStart in the low ones (docs:
//! design/recovery.md, "Fencing epochs"). A recovery uses slots again, so a slot alone does not identify a leadership.
//! The log itself stores slots: the leader converts a fence when it proposes the append, so that members of any version
//! apply it alike.

use crate::model::violation::{Violation, ensure, ensure_le};
use crate::state_machine::SystemState;
use crate::types::{Ballot, Slot};
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// Maximum number of leaderships that the state keeps.
const MAX_LEADERSHIPS: usize = 1_024;
/// Bits of an epoch that hold the slot. Epochs stay below 2^53, and so exact in JSON and JavaScript, for 511 recoveries.
const SLOT_BITS: u32 = 44;

/// An epoch without its recovery count.
pub(crate) fn epoch_slot(epoch: Slot) -> Slot {
    Slot(epoch.0 % (1 << SLOT_BITS))
}

/// The newest LeaderStart entries.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Leaders {
    #[n(0)]
    starts: Vec<(Slot, Ballot)>,
    /// The highest ballot in `starts`. It is cached because every batch needs it.
    #[n(1)]
    highest: Ballot,
}

impl Leaders {
    pub(crate) fn new(starts: Vec<(Slot, Ballot)>) -> Leaders {
        Leaders { highest: starts.iter().map(|(_, ballot)| *ballot).max().unwrap_or(Ballot::ZERO), starts }
    }

    /// The slot and the ballot of each, oldest first.
    pub fn as_slice(&self) -> &[(Slot, Ballot)] {
        &self.starts
    }

    pub(crate) fn start(&mut self, slot: Slot, ballot: Ballot) {
        let mut starts = core::mem::take(&mut self.starts);
        starts.push((slot, ballot));
        if starts.len() > MAX_LEADERSHIPS {
            starts.remove(0);
        }
        *self = Leaders::new(starts);
    }

    pub(crate) fn check_invariants(&self, applied: Slot) -> Result<(), Violation> {
        const PART: &str = "leaderships";
        ensure_le!(PART, self.starts.len(), MAX_LEADERSHIPS);
        // Fencing epochs are these slots, and must only rise.
        ensure!(PART, self.starts.is_sorted_by(|(one, _), (next, _)| one < next), "they are out of order");
        for &(slot, ballot) in &self.starts {
            ensure_le!(PART, slot, applied);
            ensure_le!(PART, ballot, self.highest);
        }
        Ok(())
    }
}

impl SystemState {
    /// The epoch of a slot in the log as it was after this many recoveries. A restore adds its time
    /// (docs: design/recovery.md, "Fencing epochs").
    fn epoch(&self, recoveries: u32, slot: Slot) -> Slot {
        let base = u64::from(recoveries).saturating_mul(1 << SLOT_BITS);
        Slot(base.saturating_add(self.copies.epoch_offset(recoveries)).saturating_add(slot.0))
    }

    /// The number after which the tokens of locks continue, at the recovery that is being applied.
    pub(crate) fn token_floor(&self) -> u64 {
        // The offset of a restore is its time less its last slot, and the floor must depend on the time alone.
        let has_offset = self.copies.epoch_offset(self.recoveries) > 0;
        self.epoch(self.recoveries, if has_offset { self.applied } else { Slot(0) }).0
    }

    /// The newest LeaderStart: its slot and its ballot.
    pub fn newest_leader(&self) -> Option<(Slot, Ballot)> {
        self.leaders.starts.last().copied()
    }

    /// The highest ballot of the last 1,024 LeaderStart entries; [`Ballot::ZERO`] before the first. It differs from
    /// the newest one's only in a log that a disaster recovery assembled.
    pub fn highest_ballot(&self) -> Ballot {
        self.leaders.highest
    }

    /// Whether a batch of `ballot` comes after the LeaderStart of a higher ballot (docs: design/protocol.md, "Settling
    /// earlier requests").
    pub(crate) fn is_void(&self, ballot: Ballot) -> bool {
        let highest = self.leaders.highest;
        inject!(VoidByNewest, highest = self.newest_leader().map_or(Ballot::ZERO, |(_, newest)| newest));
        inject!(VoidBatchApplied, return false);
        ballot < highest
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
        self.leaders.starts.iter().map(with_epoch).collect()
    }

    /// The slot that a client's fence names in this log. A fence of another log gives a slot that no
    /// LeaderStart has.
    pub fn slot_of_fence(&self, fence: Slot) -> Slot {
        Slot(fence.0.saturating_sub(self.epoch(self.recoveries, Slot(0)).0))
    }
}
