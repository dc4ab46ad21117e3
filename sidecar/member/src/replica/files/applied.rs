//! History's applied state and the table of tombstones, which the driver publishes together for readers.

use parking_lot::{RwLock, RwLockReadGuard};
use std::sync::Arc;
use synod_log::Index;
use synod_log::deletion::Tombstones;
use synod_log::history::History;
use synod_log::value::Entry;
use synod_paxos::Applied;
use tokio::sync::watch;

/// What readers see.
#[derive(Debug, Default)]
pub struct Published {
    pub history: Arc<History>,
    /// The deletions that the manifest's files do not reflect yet.
    pub(crate) tombstones: Arc<Tombstones>,
    /// The tombstones up to this index were not applied by this driver, and are still to be read from the disk; 0 if none are.
    pub(crate) unloaded: Index,
    /// Raised when the table no longer fits earlier manifests.
    pub(crate) generation: u64,
}

impl Published {
    fn set_unloaded(&mut self, through: Index) {
        self.unloaded = if through > self.history.manifest.purged_through { through } else { Index(0) };
    }
}

/// Shared between the driver, which writes, and the readers.
#[derive(Debug, Default)]
pub struct AppliedHistory {
    published: RwLock<Published>,
    changes: watch::Sender<Arc<History>>,
}

impl AppliedHistory {
    /// The driver waits for the guard, so hold it for one entry at most.
    pub fn read(&self) -> RwLockReadGuard<'_, Published> {
        self.published.read()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<History>> {
        self.changes.subscribe()
    }

    /// Begins with a state whose entries the driver has not seen, as after a start or a snapshot.
    pub(crate) fn reset(&self, history: &History) {
        let mut published = self.published.write();
        let (history, generation) = (Arc::new(history.clone()), published.generation + 1);
        *published = Published { history: history.clone(), generation, ..Published::default() };
        published.set_unloaded(history.deletions.last);
        drop(published);
        self.changes.send_replace(history);
    }

    /// Publishes the state after these slots.
    pub(crate) fn advance(&self, history: &History, applied: &[Applied]) {
        let (deletions, stripped) = match &*self.read().history {
            before if before == history => return,
            before => (before.deletions, before.manifest.purged_through),
        };
        // Members that start later cannot have the lost tombstones, and all must agree.
        if history.deletions.losses != deletions.losses {
            return self.reset(history);
        }
        let (history, mut published) = (Arc::new(history.clone()), self.published.write());
        published.history = history.clone();
        if history.deletions.last > deletions.last {
            let tombstones = Arc::make_mut(&mut published.tombstones);
            let entries = applied.iter().flat_map(|slot| (slot.first.0..).zip(&slot.entries));
            entries.for_each(|(index, entry)| tombstones.add(Index(index), entry));
        }
        if history.manifest.purged_through > stripped {
            Arc::make_mut(&mut published.tombstones).prune(history.manifest.purged_through);
            published.generation += 1;
            let unloaded = published.unloaded;
            published.set_unloaded(unloaded);
        }
        drop(published);
        self.changes.send_replace(history);
    }

    /// Takes entries that were read in `generation`, among them all unloaded tombstones from index `from` on.
    pub(crate) fn load(&self, generation: u64, from: Index, entries: &[(Index, Entry)]) {
        let mut published = self.published.write();
        if published.generation == generation {
            let tombstones = Arc::make_mut(&mut published.tombstones);
            entries.iter().for_each(|(index, entry)| tombstones.add(*index, entry));
            published.set_unloaded(from.previous());
        }
    }
}
