//! The rows above the chosen prefix: this member's votes, and values that it has learnt (docs: protocol.md,
//! "Acceptor").

use crate::bounds::Bounds;
use crate::io::Notice;
use crate::node::shared::Shared;
use crate::node::shared::disk::ROW_ITEMS;
use crate::row::Row;
use crate::storage::Write;
use crate::types::{Ballot, Slot};
use alloc::collections::{BTreeMap, BTreeSet, btree_map};
use bytes::Bytes;
use core::ops::RangeBounds;
use xxhash_rust::xxh3::xxh3_128;

/// Invariant: every row is above `chosen_through`, and one that is chosen keeps its value.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    /// Accepted or learnt rows, which are durable or being written.
    rows: BTreeMap<Slot, Row>,
    /// Total size of their values.
    bytes: usize,
    /// The chosen values of the newest applied slots, as xxh3-128 hashes.
    recent: BTreeMap<Slot, u128>,
    /// Slots whose stored row has a wrong checksum. This member does not promise until they are healed.
    damaged: BTreeSet<Slot>,
}

impl Rows {
    pub(crate) fn get(&self, slot: Slot) -> Option<&Row> {
        self.rows.get(&slot)
    }

    pub(crate) fn all(&self) -> btree_map::Values<'_, Slot, Row> {
        self.rows.values()
    }

    pub(crate) fn range(&self, slots: impl RangeBounds<Slot>) -> btree_map::Range<'_, Slot, Row> {
        self.rows.range(slots)
    }

    /// The hash of the value that was applied in a slot, if that slot is recent.
    pub(crate) fn applied_value_hash(&self, slot: Slot) -> Option<u128> {
        self.recent.get(&slot).copied()
    }

    /// Slots whose stored row is damaged.
    pub(crate) fn damaged_slots(&self) -> &BTreeSet<Slot> {
        &self.damaged
    }

    pub(crate) fn add_damaged(&mut self, slot: Slot) {
        self.damaged.insert(slot);
    }

    /// Takes a row from the disk.
    pub(crate) fn load(&mut self, row: Row) {
        self.bytes += row.value.len();
        if let Some(replaced) = self.rows.insert(row.slot, row) {
            self.bytes -= replaced.value.len();
        }
    }

    /// Approximate memory of the rows, in bytes.
    pub(crate) fn memory_bytes(&self, bounds: &Bounds) -> usize {
        self.bytes + self.rows.len() * ROW_ITEMS * bounds.item
    }

    /// Whether a vote far beyond the chosen prefix may be held until the slots before it are learnt. Without such votes, a
    /// distant member would have a new gap whenever it has closed one.
    pub(crate) fn has_room_for(&self, row: &Row, bounds: &Bounds) -> bool {
        let is_held = self.rows.get(&row.slot).is_some_and(|held| held.ballot == row.ballot);
        is_held || self.memory_bytes(bounds) + row.value.len() <= bounds.pipeline
    }

    /// Records a vote, which replaces a row of a lower ballot. A duplicate needs no write: its response waits for
    /// the first one's.
    pub(crate) fn accept(&mut self, shared: &mut Shared, mut row: Row) {
        let slot = row.slot;
        let chosen_through = shared.chosen_through;
        assert!(slot > chosen_through, "a vote in {slot:?}, chosen through {chosen_through:?}");
        if let Some(held) = self.rows.get(&slot) {
            if held.ballot == row.ballot && !self.damaged.contains(&slot) {
                assert!(held.value == row.value, "two values under {:?} in {slot:?}", row.ballot);
                return;
            }
            if held.chosen {
                assert!(
                    held.value == row.value,
                    "{slot:?} is chosen with another value than {:?} has",
                    row.ballot
                );
                row.chosen = true;
            }
        }
        self.write(shared, row);
    }

    /// Stores a learnt row. Its value is chosen, so it replaces any other. Returns false if it is known
    /// already.
    pub(crate) fn learn(&mut self, shared: &mut Shared, mut row: Row) -> bool {
        if let Some(held) = self.rows.get(&row.slot).filter(|held| held.chosen) {
            assert!(held.value == row.value, "{:?} was chosen twice: {held:?} and {row:?}", row.slot);
            return false;
        }
        row.chosen = true;
        self.write(shared, row);
        true
    }

    fn write(&mut self, shared: &mut Shared, row: Row) {
        if self.damaged.remove(&row.slot) {
            shared.emit_notice(Notice::Healed { slot: row.slot });
        }
        shared.disk.write(Write::Row(row.clone()));
        self.load(row);
    }

    /// Records that a quorum accepted the value of a slot under `ballot`.
    pub(crate) fn note_quorum(&mut self, slot: Slot, ballot: Ballot) {
        if let Some(row) = self.rows.get_mut(&slot) {
            assert!(row.ballot == ballot || row.chosen, "{slot:?} chosen under {ballot:?}, held {row:?}");
            row.chosen = true;
        }
    }

    /// Records that the leader under `ballot` knows every slot up to `through` to be chosen. A value is known to
    /// be the chosen one only if its row has *exactly* that ballot. Only the first `window` rows are visited: a member
    /// that is behind may hold many more, far beyond those that it can apply.
    pub(crate) fn note_chosen_through(&mut self, ballot: Ballot, through: Slot, window: u64) {
        for (_, row) in self.rows.range_mut(..=through).take(usize::try_from(window).unwrap_or(usize::MAX)) {
            if row.ballot == ballot || mutant!(InferenceAtLeast) && row.ballot <= ballot {
                row.chosen = true;
            }
        }
    }

    /// Removes the next row to apply, if its value is known to be chosen.
    pub(crate) fn take_chosen(&mut self, shared: &Shared) -> Option<(Slot, Bytes)> {
        let next = shared.chosen_through.next();
        if !self.rows.get(&next).is_some_and(|row| row.chosen) {
            return None;
        }
        let row = self.rows.remove(&next)?;
        self.bytes -= row.value.len();
        self.recent.insert(next, xxh3_128(&row.value));
        while self.recent.len() as u64 > shared.accept_window() {
            self.recent.pop_first();
        }
        Some((next, row.value))
    }

    /// Forgets what an installed snapshot at `slot` replaced.
    pub(crate) fn note_installed(&mut self, slot: Slot) {
        if !mutant!(InstallKeepsBelow) {
            self.rows.retain(|row, _| *row > slot);
        }
        inject!(InstallClearsAbove, self.rows.clear());
        self.bytes = self.rows.values().map(|row| row.value.len()).sum();
        self.damaged.retain(|row| *row > slot);
    }
}
