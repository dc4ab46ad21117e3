//! Tells the waiters and watchers of a lock of each new holder, so that none of them polls the driver.

use parking_lot::Mutex;
use std::collections::HashMap;
use synod_log::locks::{HolderChanges, LockStatus, Locks};
use tokio::sync::watch;

/// A lock's state when its token last changed; `None` if none was published yet.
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
    /// The last token and the number of held locks. Any new holder changes the first, and a freed lock the second.
    published: (u64, usize),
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
        let (mut watches, now) = (self.named.lock(), (locks.last_token(), locks.held()));
        if std::mem::replace(&mut watches.published, now) == now {
            return;
        }
        self.holders.send_if_modified(|holders| holders.follow(locks.changes()));
        watches.by_name.retain(|name, sender| {
            let published = sender.borrow().as_ref().map(|status| status.token);
            if published != Some(locks.token(name).unwrap_or(0)) {
                sender.send_replace(Some(locks.status(name)));
            }
            !sender.is_closed()
        });
    }
}
