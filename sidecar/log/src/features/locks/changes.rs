//! The recent arrivals and ends of holders, for watches (docs: design/state.md, "Watching locks").
//!
//! They are a by-product of apply, and no decision depends on them. A snapshot leaves them out, so a member that has loaded one
//! remembers fewer than its peers.

use super::reply::LockStatus;
use crate::model::limits;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;

/// The arrival of a holder, a change of its value, or its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderChange {
    /// The lock's name.
    pub name: String,
    /// The lock with that holder.
    pub status: LockStatus,
    /// Whether the holder has ended.
    pub has_ended: bool,
}

/// A ring buffer of the last [`limits::LOCK_CHANGES`] changes. Each has a *revision*, one more than the change before it.
#[derive(Clone, Default)]
pub struct HolderChanges {
    revision: u128,
    recent: VecDeque<Arc<HolderChange>>,
}

/// Two replicated states are equal however many changes they remember.
impl PartialEq for HolderChanges {
    fn eq(&self, _: &HolderChanges) -> bool {
        true
    }
}

impl Eq for HolderChanges {}

impl core::fmt::Debug for HolderChanges {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("HolderChanges")
    }
}

impl HolderChanges {
    /// An empty buffer for a table of locks. Each token has arrived once, and has ended unless it is held, and the table
    /// counts the changes of values. So the revision follows from the table, and a watch can tell whether a snapshot has skipped any change.
    pub(super) fn starting_at(last_token: u64, held: usize, value_changes: u64) -> HolderChanges {
        // A damaged snapshot may have more locks than tokens.
        let revision = (2 * u128::from(last_token)).saturating_sub(held as u128) + u128::from(value_changes);
        HolderChanges { revision, recent: VecDeque::new() }
    }

    /// The revision of the last change.
    pub fn revision(&self) -> u128 {
        self.revision
    }

    /// The changes after a revision, in order; `None` if some are forgotten, or the revision is not reached yet.
    pub fn after(&self, revision: u128) -> Option<impl Iterator<Item = &Arc<HolderChange>>> {
        let count = usize::try_from(self.revision.checked_sub(revision)?).ok()?;
        Some(self.recent.range(self.recent.len().checked_sub(count)?..))
    }

    /// Brings this copy of `source` up to date. Returns whether it has changed.
    pub fn follow(&mut self, source: &HolderChanges) -> bool {
        let before = self.revision;
        match source.after(before) {
            Some(changes) => changes.for_each(|change| self.push(change.clone())),
            None => self.clone_from(source),
        }
        self.revision != before
    }

    pub(super) fn record(&mut self, name: &str, status: LockStatus, has_ended: bool) {
        inject!(
            LockEndUnreported,
            if has_ended && status.waiters > 0 {
                return;
            }
        );
        self.push(Arc::new(HolderChange { name: name.into(), status, has_ended }));
    }

    fn push(&mut self, change: Arc<HolderChange>) {
        if self.recent.len() == limits::LOCK_CHANGES {
            self.recent.pop_front();
        }
        self.recent.push_back(change);
        self.revision += 1;
    }
}
