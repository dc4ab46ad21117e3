//! The contents of a simulated disk, and the comparison of what a storage engine reads with them.

use crate::violation::{Violation, violation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use synod_paxos::{ClusterId, DurableState, Row, Slot};

/// The rows in a view.
pub(crate) type Rows = Rc<BTreeMap<Slot, Row>>;

/// The complete contents of a disk.
#[derive(Clone, Debug)]
pub struct Image {
    /// Everything except the rows.
    pub state: DurableState,
    /// The rows.
    pub rows: Rows,
    /// Slots whose row has a wrong checksum or is missing.
    pub damaged: BTreeSet<Slot>,
    /// Snapshots that a start could not read. A later start may read them, if the flipped bit was in a
    /// checksum.
    pub unread: BTreeMap<Slot, Bytes>,
}

impl Image {
    /// Removes the row of a slot.
    pub(crate) fn lose_row(&mut self, slot: Slot) {
        Rc::make_mut(&mut self.rows).remove(&slot);
        self.damaged.insert(slot);
    }

    /// Compares a row that the storage engine returned with the model.
    ///
    /// # Errors
    /// Returns a violation if its checksum is right, but it differs from what was written.
    pub(crate) fn check_row(&mut self, row: &Row, cluster: ClusterId) -> Result<(), Violation> {
        let was_damaged = self.damaged.contains(&row.slot);
        if !row.is_intact(cluster) {
            Rc::make_mut(&mut self.rows).insert(row.slot, row.clone());
            self.damaged.insert(row.slot);
            return Ok(());
        }
        match self.rows.get(&row.slot) {
            Some(expected) if expected == row => Ok(()),
            // A bit that was flipped twice is right again.
            _ if was_damaged => {
                Rc::make_mut(&mut self.rows).insert(row.slot, row.clone());
                self.damaged.remove(&row.slot);
                Ok(())
            }
            expected => {
                violation("a row is read as it was written", format!("{row:?}, written was {expected:?}"))
            }
        }
    }
}
