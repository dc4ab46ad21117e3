//! Rows that are durable in the WAL and not yet in the database. Readers prefer them to those of the
//! database.

use super::record::Entry;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_paxos::{Row, Write};

/// By slot: the number of the record that has the row, and the row.
pub(crate) type Rows = BTreeMap<u64, (u64, Row)>;

/// The rows, shared by the writer and all readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent(Arc<Mutex<Arc<Rows>>>);

impl Recent {
    /// Locks the rows. None is removed meanwhile, so a view of the database that is opened under the lock has
    /// every row that is not among them.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Arc<Rows>> {
        // Every change under the lock leaves a valid map.
        self.0.lock()
    }

    /// Adds the rows of a record.
    pub(super) fn add(&self, entry: &Entry, sequence: u64) {
        let mut guard = self.lock();
        let rows = Arc::make_mut(&mut guard);
        for write in &entry.writes {
            if let Write::Row(row) = write {
                rows.insert(row.slot.0, (sequence, row.clone()));
            }
        }
    }

    /// Removes the rows of all records up to this one, because they are in the database.
    pub(super) fn remove_through(&self, through: u64) {
        let mut guard = self.lock();
        if !guard.is_empty() {
            Arc::make_mut(&mut guard).retain(|_, (sequence, _)| *sequence > through);
        }
    }

    /// Whether an entry for the database changes one of these rows, or trims them.
    pub(super) fn overlaps(&self, entry: &Entry) -> bool {
        let rows = self.lock();
        entry.writes.iter().any(|write| match write {
            Write::Row(row) => rows.contains_key(&row.slot.0),
            Write::Trim { .. } | Write::Install { .. } => !rows.is_empty(),
            _ => false,
        })
    }
}
