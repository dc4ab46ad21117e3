//! This member's chain at recent slots, and whether it matches the leader's (docs: design/recovery.md, "Integrity").

use crate::log::SystemState;
use crate::messages::ChainPoint;
use crate::types::{Index, Slot};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

/// Number of slots whose chain is kept, and of the leader's chains that wait for their slot.
const MAX_RECENT_SLOTS: usize = 4_096;

/// The chains of the newest applied slots. They are not part of the replicated state.
#[derive(Debug, Default)]
pub(crate) struct Chains {
    /// Consecutive slots, each with the last index at that slot.
    recent: VecDeque<(ChainPoint, Index)>,
    /// The leader's chains at slots that are not applied here yet.
    expected: BTreeMap<Slot, u128>,
    /// The newest slot at which the chain differed from the leader's, unless a later one matched.
    differs_at: Option<Slot>,
}

impl Chains {
    /// Records the chain of a state that was loaded, installed, or advanced by a slot.
    pub(crate) fn record(&mut self, system: &SystemState) {
        let point = ChainPoint { slot: system.applied(), chain: system.chain().head };
        if self.recent.back().is_some_and(|(last, _)| last.slot.next() != point.slot) {
            // A snapshot has skipped slots, and lookups rely on consecutive ones.
            self.recent.clear();
        }
        if self.recent.len() == MAX_RECENT_SLOTS {
            self.recent.pop_front();
        }
        self.recent.push_back((point, system.last_index()));
        while let Some(entry) = self.expected.first_entry().filter(|entry| *entry.key() <= point.slot) {
            let (slot, chain) = entry.remove_entry();
            self.expect(ChainPoint { slot, chain });
        }
    }

    fn get(&self, slot: Slot) -> Option<&(ChainPoint, Index)> {
        let (first, _) = self.recent.front()?;
        let offset = slot.0.checked_sub(first.slot.0)?;
        let found = self.recent.get(usize::try_from(offset).ok()?)?;
        debug_assert_eq!(found.0.slot, slot, "the recent slots are consecutive");
        Some(found)
    }

    /// The chain at a recent slot.
    pub(crate) fn at(&self, slot: Slot) -> Option<ChainPoint> {
        self.get(slot).map(|(point, _)| *point)
    }

    /// Compares the leader's chain with this member's, now or when its slot is applied. Returns false if that is
    /// not possible.
    pub(crate) fn expect(&mut self, leader: ChainPoint) -> bool {
        match self.at(leader.slot) {
            Some(own) if own != leader => self.differs_at = self.differs_at.max(Some(leader.slot)),
            // A chain covers all earlier slots, so a match refutes an earlier difference.
            Some(_) => self.differs_at = self.differs_at.filter(|slot| *slot > leader.slot),
            // The slot was applied too long ago.
            None if self.recent.back().is_some_and(|(last, _)| last.slot >= leader.slot) => return false,
            None if self.expected.len() >= MAX_RECENT_SLOTS => return false,
            None => drop(self.expected.insert(leader.slot, leader.chain)),
        }
        true
    }

    /// Whether this member's log is known to differ from the leader's.
    pub(crate) fn has_diverged(&self) -> bool {
        self.differs_at.is_some()
    }

    /// The recent chains up to `through`, ascending.
    pub(crate) fn earlier_points(&self, through: Slot) -> Vec<ChainPoint> {
        self.recent.iter().map(|(point, _)| *point).take_while(|point| point.slot <= through).collect()
    }

    /// The last index up to which this member's log is known to equal the one with these points.
    pub(crate) fn last_common_index(&self, earlier_points: &[ChainPoint]) -> Option<Index> {
        let common = |other: &ChainPoint| self.get(other.slot).filter(|(own, _)| own == other);
        earlier_points.iter().rev().find_map(common).map(|(_, index)| *index)
    }
}
