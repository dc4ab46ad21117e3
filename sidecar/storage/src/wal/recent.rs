//! Slot records that are durable in the WAL and not yet in the database. Readers prefer them to those of the
//! database.

use super::record::Entry;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use synod_paxos::{SlotRecord, Write};

/// By slot: the number of the record that has the slot record, and the slot record.
pub(crate) type SlotRecords = BTreeMap<u64, (u64, SlotRecord)>;

/// The slot records, shared by the writer and all readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent {
    records: Arc<Mutex<Arc<SlotRecords>>>,
    /// Bytes of their values. It is outside the lock, which a reader may hold while it waits for the disk.
    value_bytes: Arc<AtomicUsize>,
}

impl Recent {
    /// Locks the slot records. None is removed meanwhile, so a view of the database that is opened under the lock has
    /// every slot record that is not among them.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Arc<SlotRecords>> {
        // Every change under the lock leaves a valid map.
        self.records.lock()
    }

    pub(crate) fn value_bytes(&self) -> usize {
        self.value_bytes.load(Ordering::Relaxed)
    }

    /// Adds the slot records of a record.
    pub(super) fn add(&self, entry: &Entry, sequence: u64) {
        let mut guard = self.lock();
        let records = Arc::make_mut(&mut guard);
        for write in &entry.writes {
            if let Write::Record(slot_record) = write {
                self.value_bytes.fetch_add(slot_record.value.len(), Ordering::Relaxed);
                if let Some((_, replaced)) =
                    records.insert(slot_record.slot.0, (sequence, slot_record.clone()))
                {
                    self.value_bytes.fetch_sub(replaced.value.len(), Ordering::Relaxed);
                }
            }
        }
    }

    /// Removes the slot records of all records up to this one, because they are in the database.
    pub(super) fn remove_through(&self, through: u64) {
        let mut guard = self.lock();
        if !guard.is_empty() {
            Arc::make_mut(&mut guard).retain(|_, (sequence, _)| *sequence > through);
            let left = guard.values().map(|(_, slot_record)| slot_record.value.len()).sum();
            self.value_bytes.store(left, Ordering::Relaxed);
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
