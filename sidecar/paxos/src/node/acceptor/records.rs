//! The slot records above the chosen prefix: this member's votes, and values that it has learnt (docs: design/protocol.md,
//! "Acceptor").

use crate::bounds::Bounds;
use crate::io::Notice;
use crate::node::shared::Shared;
use crate::node::shared::disk::RECORD_ITEMS;
use crate::slot_record::SlotRecord;
use crate::storage::Write;
use crate::types::{Ballot, Slot};
use alloc::collections::{BTreeMap, BTreeSet, btree_map};
use bytes::Bytes;
use core::ops::RangeBounds;
use xxhash_rust::xxh3::xxh3_128;

/// Invariant: every record is above `chosen_through`, and one that is chosen keeps its value.
#[derive(Debug, Default)]
pub(crate) struct SlotRecords {
    /// Accepted or learnt records, which are durable or being written.
    records: BTreeMap<Slot, SlotRecord>,
    /// Total size of their values.
    bytes: usize,
    /// The chosen values of the newest applied slots, as xxh3-128 hashes.
    recent: BTreeMap<Slot, u128>,
    /// Slots whose stored record has a wrong checksum. This member does not promise until they are healed.
    damaged: BTreeSet<Slot>,
}

impl SlotRecords {
    pub(crate) fn get(&self, slot: Slot) -> Option<&SlotRecord> {
        self.records.get(&slot)
    }

    pub(crate) fn all(&self) -> btree_map::Values<'_, Slot, SlotRecord> {
        self.records.values()
    }

    pub(crate) fn range(&self, slots: impl RangeBounds<Slot>) -> btree_map::Range<'_, Slot, SlotRecord> {
        self.records.range(slots)
    }

    /// Whether the slot of `proposal` already has a record under the same ballot, and so with the same value.
    pub(crate) fn has_vote_for(&self, proposal: &SlotRecord) -> bool {
        self.get(proposal.slot).is_some_and(|held| held.ballot == proposal.ballot)
    }

    /// The hash of the value that was applied in a slot, if that slot is recent.
    pub(crate) fn applied_value_hash(&self, slot: Slot) -> Option<u128> {
        self.recent.get(&slot).copied()
    }

    /// Slots whose stored record is damaged.
    pub(crate) fn damaged_slots(&self) -> &BTreeSet<Slot> {
        &self.damaged
    }

    pub(crate) fn add_damaged(&mut self, slot: Slot) {
        self.damaged.insert(slot);
    }

    /// Takes a record from the disk.
    pub(crate) fn load(&mut self, record: SlotRecord) {
        self.bytes += record.value.len();
        if let Some(replaced) = self.records.insert(record.slot, record) {
            self.bytes -= replaced.value.len();
        }
    }

    /// Approximate memory of the records, in bytes.
    pub(crate) fn memory_bytes(&self, bounds: &Bounds) -> usize {
        self.bytes + self.records.len() * RECORD_ITEMS * bounds.item
    }

    /// Whether a vote far beyond the chosen prefix may be held until the slots before it are learnt. Without such votes, a
    /// distant member would have a new gap whenever it has closed one.
    pub(crate) fn has_room_for(&self, record: &SlotRecord, bounds: &Bounds) -> bool {
        self.has_vote_for(record) || self.memory_bytes(bounds) + record.value.len() <= bounds.pipeline
    }

    /// Records a vote, which replaces a record of a lower ballot. A duplicate needs no write: its response waits for
    /// the first one's.
    pub(crate) fn accept(&mut self, shared: &mut Shared, mut record: SlotRecord) {
        let slot = record.slot;
        let chosen_through = shared.chosen_through;
        assert!(slot > chosen_through, "a vote in {slot:?}, chosen through {chosen_through:?}");
        if let Some(held) = self.records.get(&slot) {
            if held.ballot == record.ballot && !self.damaged.contains(&slot) {
                assert!(held.value == record.value, "two values under {:?} in {slot:?}", record.ballot);
                return;
            }
            if held.chosen {
                assert!(
                    held.value == record.value,
                    "{slot:?} is chosen with another value than {:?} has",
                    record.ballot
                );
                record.chosen = true;
            }
        }
        self.write(shared, record);
    }

    /// Stores a learnt record. Its value is chosen, so it replaces any other. Returns false if it is known
    /// already.
    pub(crate) fn learn(&mut self, shared: &mut Shared, mut record: SlotRecord) -> bool {
        debug_assert!(record.slot > shared.chosen_through, "{record:?} is applied already");
        if let Some(held) = self.records.get(&record.slot)
            && held.chosen
        {
            assert!(
                held.value == record.value,
                "{:?} was chosen twice: {held:?} and {record:?}",
                record.slot
            );
            return false;
        }
        record.chosen = true;
        self.write(shared, record);
        true
    }

    fn write(&mut self, shared: &mut Shared, record: SlotRecord) {
        if self.damaged.remove(&record.slot) {
            shared.emit_notice(Notice::Healed { slot: record.slot });
        }
        shared.disk.write(Write::Record(record.clone()));
        self.load(record);
    }

    /// Records that a quorum accepted the value of a slot under `ballot`.
    pub(crate) fn note_quorum(&mut self, slot: Slot, ballot: Ballot) {
        if let Some(record) = self.records.get_mut(&slot) {
            assert!(
                record.ballot == ballot || record.chosen,
                "{slot:?} chosen under {ballot:?}, held {record:?}"
            );
            record.chosen = true;
        }
    }

    /// Records that the leader under `ballot` knows every slot up to `through` to be chosen. A value is known to
    /// be the chosen one only if its record has *exactly* that ballot. Only the first `window` records are visited: a member
    /// that is behind may hold many more, far beyond those that it can apply.
    pub(crate) fn note_chosen_through(&mut self, ballot: Ballot, through: Slot, window: u64) {
        let window = usize::try_from(window).unwrap_or(usize::MAX);
        for (_, record) in self.records.range_mut(..=through).take(window) {
            // A vote under a lower ballot may be for a value that this leader has replaced.
            let has_leaders_value = record.ballot == ballot;
            inject!(InferenceAtLeast, has_leaders_value = record.ballot <= ballot);
            if has_leaders_value {
                record.chosen = true;
            }
        }
    }

    /// Removes the next record to apply, if its value is known to be chosen.
    pub(crate) fn take_chosen(&mut self, shared: &Shared) -> Option<(Slot, Bytes)> {
        let next = shared.chosen_through.next();
        if !self.records.get(&next)?.chosen {
            return None;
        }
        let record = self.records.remove(&next)?;
        self.bytes -= record.value.len();
        debug_assert!(!self.records.is_empty() || self.bytes == 0, "{} bytes without a record", self.bytes);
        // A new leader may propose this slot again. The hash lets this member vote then without reading its disk.
        self.recent.insert(next, xxh3_128(&record.value));
        while self.recent.len() as u64 > shared.accept_window() {
            self.recent.pop_first();
        }
        Some((next, record.value))
    }

    /// Forgets what an installed snapshot at `slot` replaced.
    pub(crate) fn note_installed(&mut self, slot: Slot) {
        // The votes after the snapshot stay: a leader may have counted them.
        let replaced_through = slot;
        inject!(InstallKeepsBelow, replaced_through = Slot(0));
        self.records.retain(|held, _| *held > replaced_through);
        inject!(InstallClearsAbove, self.records.clear());
        self.bytes = self.records.values().map(|record| record.value.len()).sum();
        self.damaged.retain(|damaged| *damaged > slot);
    }
}
