//! Where an automatic purge ends (docs: design/retention.md, "Purging").
//!
//! A purge that took every deletion would also take the one of a minute ago, and stop each reader that has not seen it yet. The state
//! is too small to record each deletion, so it groups the waiting ones into *cohorts*, each of which spans at most an eighth of
//! `purgeWithin`. A purge takes whole cohorts, oldest first. With the default of a week, and ages from a cohort's first deletion:
//!
//! | the cohort is older than | in eighths | a purge |
//! |---|---|---|
//! | 6.1 days | 7 | begins |
//! | 5.25 days | 6 | takes it, so that the next purge is at least an eighth away |
//! | 2.6 days | 3 | takes it if every consumer has passed it, which saves a later purge |
//!
//! So a consumer has at least five eighths of `purgeWithin` to see a deletion, and every other reader has a quarter.

use crate::model::arithmetic::Minus;
use crate::types::Index;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// More cohorts wait only while a purge is held up. The oldest two are then merged, since both are due.
pub(crate) const MAX_BOUNDARIES: usize = 16;

/// The end of a cohort. The newest cohort has none yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Boundary {
    /// The cohort's last deletion.
    #[n(0)]
    pub(crate) last: Index,
    /// The number of pending deletions up to that one.
    #[n(1)]
    pub(crate) pending: u64,
    /// The log time of the next deletion.
    #[n(2)]
    pub(crate) next_since: Duration,
}

/// The deletions that no purge has taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cohorts<'a> {
    /// The log time of the oldest deletion.
    pub(crate) since: Duration,
    pub(crate) boundaries: &'a [Boundary],
    /// The newest deletion.
    pub(crate) last: Index,
    pub(crate) now: Duration,
    pub(crate) purge_within: Duration,
}

impl Cohorts<'_> {
    fn eighths(&self, count: u32) -> Duration {
        self.purge_within / 8 * count
    }

    /// Whether a deletion that is appended now begins a new cohort.
    pub(crate) fn is_newest_closed(&self) -> bool {
        let since = self.boundaries.last().map_or(self.since, |boundary| boundary.next_since);
        self.now.minus(since) >= self.eighths(1)
    }

    /// The position of the boundary at which an automatic purge ends; `None` if it takes all deletions.
    pub(crate) fn end_of_purge(&self, slowest_consumer: Index) -> Option<usize> {
        inject!(PurgeTakesNewDeletions, return None);
        inject!(PurgeIgnoresConsumers, slowest_consumer = self.last);
        (0..self.boundaries.len()).find(|position| {
            let next_age = self.now.minus(self.boundaries[*position].next_since);
            let next_last = self.boundaries.get(position + 1).map_or(self.last, |next| next.last);
            let is_next_due = next_age > self.eighths(6);
            let is_next_seen = next_age >= self.eighths(3) && next_last <= slowest_consumer;
            !is_next_due && !is_next_seen
        })
    }
}

/// Changes a list that has an item for each boundary. An empty one is not stored, so that a state without cohorts keeps the
/// encoding of the earlier format levels.
pub(crate) fn change_list<T>(list: &mut Option<Vec<T>>, change: impl FnOnce(&mut Vec<T>)) {
    let mut items = list.take().unwrap_or_default();
    change(&mut items);
    *list = Some(items).filter(|items| !items.is_empty());
}

/// Adds the item of a new boundary to such a list.
pub(crate) fn push_bounded<T>(items: &mut Vec<T>, item: T) {
    if items.len() >= MAX_BOUNDARIES {
        items.remove(0);
    }
    items.push(item);
}
