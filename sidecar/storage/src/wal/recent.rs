//! Slot records that are durable in the WAL and not yet in the database. Readers prefer them to those of the
//! database.

use super::record::Entry;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_paxos::{SlotRecord, Write};

/// By slot: the number of the record that has the slot record, and the slot record.
pub(crate) type SlotRecords = BTreeMap<u64, (u64, SlotRecord)>;

/// The slot records, shared by the writer and all readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent(Arc<Mutex<Arc<SlotRecords>>>);

impl Recent {
    /// Locks the slot records. None is removed meanwhile, so a view of the database that is opened under the lock has
    /// every slot record that is not among them.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Arc<SlotRecords>> {
        // Every change under the lock leaves a valid map.
        self.0.lock()
    }

    /// Adds the slot records of a record.
    pub(super) fn add(&self, entry: &Entry, sequence: u64) {
        let mut guard = self.lock();
        let records = Arc::make_mut(&mut guard);
        for write in &entry.writes {
            if let Write::Record(slot_record) = write {
                records.insert(slot_record.slot.0, (sequence, slot_record.clone()));
            }
        }
    }

    /// Removes the slot records of all records up to this one, because they are in the database.
    pub(super) fn remove_through(&self, through: u64) {
        let mut guard = self.lock();
        if !guard.is_empty() {
            Arc::make_mut(&mut guard).retain(|_, (sequence, _)| *sequence > through);
        }
    }

    /// Whether an entry for the database changes one of these slot records, or trims them.
    pub(super) fn overlaps(&self, entry: &Entry) -> bool {
        let records = self.lock();
        entry.writes.iter().any(|write| match write {
            Write::Record(slot_record) => records.contains_key(&slot_record.slot.0),
            Write::Trim { .. } | Write::Install { .. } => !records.is_empty(),
            _ => false,
        })
    }
}
