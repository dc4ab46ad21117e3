//! The contents of a simulated disk, and the comparison of what a storage engine reads with them.

use crate::violation::{Violation, violation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use synod_paxos::{ClusterId, DurableState, Slot, SlotRecord};

/// The records in a view.
pub(crate) type SlotRecords = Rc<BTreeMap<Slot, SlotRecord>>;

/// The complete contents of a disk.
#[derive(Clone, Debug)]
pub struct Image {
    /// Everything except the records.
    pub state: DurableState,
    /// The records.
    pub records: SlotRecords,
    /// Slots whose record has a wrong checksum or is missing.
    pub damaged: BTreeSet<Slot>,
    /// Snapshots that a start could not read. A later start may read them, if the flipped bit was in a
    /// checksum.
    pub unread: BTreeMap<Slot, Bytes>,
}

impl Image {
    /// Removes the record of a slot.
    pub(crate) fn lose_record(&mut self, slot: Slot) {
        Rc::make_mut(&mut self.records).remove(&slot);
        self.damaged.insert(slot);
    }

    /// Compares a record that the storage engine returned with the model.
    ///
    /// # Errors
    /// Returns a violation if its checksum is right, but it differs from what was written.
    pub(crate) fn check_record(&mut self, record: &SlotRecord, cluster: ClusterId) -> Result<(), Violation> {
        let was_damaged = self.damaged.contains(&record.slot);
        if !record.is_intact(cluster) {
            Rc::make_mut(&mut self.records).insert(record.slot, record.clone());
            self.damaged.insert(record.slot);
            return Ok(());
        }
        match self.records.get(&record.slot) {
            Some(expected) if expected == record => Ok(()),
            // A bit that was flipped twice is right again.
            _ if was_damaged => {
                Rc::make_mut(&mut self.records).insert(record.slot, record.clone());
                self.damaged.remove(&record.slot);
                Ok(())
            }
            expected => violation(
                "a record is read as it was written",
                format!("{record:?}, written was {expected:?}"),
            ),
        }
    }
}
