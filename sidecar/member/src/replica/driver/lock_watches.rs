//! Tells the waiters and watchers of a lock of each new holder, so that none of them polls the driver.

use parking_lot::Mutex;
use std::collections::HashMap;
use synod_log::locks::{HolderChanges, LockStatus, Locks};
use tokio::sync::watch;

/// A lock's state when its token or its value last changed; `None` if none was published yet.
pub type LockChanges = watch::Receiver<Option<LockStatus>>;

/// The locks that clients of this member watch.
#[derive(Debug, Default)]
pub(super) struct LockWatches {
    named: Mutex<Watches>,
    /// A copy for the watches of prefixes, so that their number does not add to the driver's work.
    pub(super) holders: watch::Sender<HolderChanges>,
}

#[derive(Debug, Default)]
struct Watches {
    by_name: HashMap<String, watch::Sender<Option<LockStatus>>>,
    /// The last token, the number of held locks, and that of changed values. Every change of a holder changes one of them.
    published: (u64, usize, u64),
}

impl LockWatches {
    pub(super) fn subscribe(&self, name: &str) -> LockChanges {
        let by_name = &mut self.named.lock().by_name;
        if by_name.len() == by_name.capacity() {
            by_name.retain(|_, sender| !sender.is_closed());
        }
        by_name.entry(name.to_owned()).or_default().subscribe()
    }

    pub(super) fn publish(&self, locks: &Locks) {
        let (mut watches, now) =
            (self.named.lock(), (locks.last_token(), locks.held(), locks.value_changes()));
        if std::mem::replace(&mut watches.published, now) == now {
            return;
        }
        self.holders.send_if_modified(|holders| holders.follow(locks.changes()));
        watches.by_name.retain(|name, sender| {
            let is_current = sender.borrow().as_ref().is_some_and(|status| locks.has_holder(name, status));
            if !is_current {
                sender.send_replace(Some(locks.status(name)));
            }
            !sender.is_closed()
        });
    }
}
