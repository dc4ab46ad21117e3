//! The recent leaderships, and their fencing epochs.
//!
//! An epoch has the number of recoveries in the high bits, and the slot of a LeaderStart in the low ones (docs:
//! design/recovery.md, "Fencing epochs"). A recovery uses slots again, so a slot alone does not identify a leadership.
//! The log itself stores slots: the leader converts a fence when it proposes the append, so that members of any version
//! apply it alike.

use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{Ballot, Slot};
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// Maximum number of leaderships that the state keeps.
const MAX_LEADERSHIPS: usize = 1_024;
/// Bits of an epoch that hold the slot. Epochs stay below 2^53, and so exact in JSON and JavaScript, for 511 recoveries.
const SLOT_BITS: u32 = 44;

/// The epoch of a slot in the log as it was after this many recoveries. A restore adds an `offset` that depends on its time.
pub(crate) fn epoch_of(recoveries: u32, offset: u64, slot: Slot) -> Slot {
    let base = u64::from(recoveries).saturating_mul(1 << SLOT_BITS);
    Slot(base.saturating_add(offset).saturating_add(slot.0))
}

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

    /// The newest LeaderStart: its slot and its ballot.
    pub(crate) fn newest(&self) -> Option<(Slot, Ballot)> {
        self.starts.last().copied()
    }

    pub(crate) fn highest_ballot(&self) -> Ballot {
        self.highest
    }

    /// Whether a batch of `ballot` comes after the LeaderStart of a higher ballot (docs: design/protocol.md, "Settling
    /// earlier requests").
    pub(crate) fn is_void(&self, ballot: Ballot) -> bool {
        let highest = self.highest;
        inject!(VoidByNewest, highest = self.newest().map_or(Ballot::ZERO, |(_, newest)| newest));
        inject!(VoidBatchApplied, return false);
        ballot < highest
    }
}
