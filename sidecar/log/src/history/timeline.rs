//! The age of entries: a bounded sample of the log's snapshot points, denser towards its end, as in an exponential
//! histogram (Datar et al., SIAM J. Comput. 31(6), 2002). It never overestimates an age.

use super::stored::stored;
use crate::limits;
use crate::settings::{Retention, nanos};
use crate::types::{Index, Slot};
use alloc::vec::Vec;
use core::time::Duration;

/// A slot at which every member takes a snapshot, with the position of the log there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The slot.
    pub slot: Slot,
    /// The last index at that slot.
    pub index: Index,
    /// The size of all slots up to it, in bytes.
    pub stored_bytes: u64,
    /// Log time at that slot.
    pub log_time: Duration,
}
stored!(SnapshotPoint: slot, index, stored_bytes, log_time);

impl SnapshotPoint {
    /// The entries, bytes and nanoseconds from here to `later`.
    fn distances(&self, later: &SnapshotPoint) -> [u64; 3] {
        [
            later.index.0.saturating_sub(self.index.0),
            later.stored_bytes.saturating_sub(self.stored_bytes),
            nanos(later.log_time.saturating_sub(self.log_time)),
        ]
    }

    /// Whether the log from here to `end` exceeds `times` the retention.
    pub(crate) fn exceeds(&self, end: &SnapshotPoint, retention: &Retention, times: u32) -> bool {
        let limits = [retention.entries, retention.bytes, retention.age.map(nanos)];
        let mut pairs = limits.into_iter().zip(self.distances(end));
        pairs.any(|(limit, found)| limit.is_some_and(|limit| found >= limit.saturating_mul(times.into())))
    }
}

/// At most [`limits::TIMELINE_POINTS`] snapshot points, ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    points: Vec<SnapshotPoint>,
    /// For the first points, up to which retention may remove entries: the log time since which it may.
    due_since: Vec<Duration>,
}
stored!(Timeline: points, due_since);

impl Timeline {
    /// The points, ascending.
    pub fn points(&self) -> &[SnapshotPoint] {
        &self.points
    }

    /// Adds the newest point. If that is one too many, drops the one that leaves the smallest gap for its age.
    pub fn add(&mut self, newest: SnapshotPoint) {
        self.points.push(newest);
        if self.points.len() <= limits::TIMELINE_POINTS {
            return;
        }
        let relative_gap = |position: &usize| {
            let (before, after) = (&self.points[position - 1], &self.points[position + 1]);
            let pairs = before.distances(after).into_iter().zip(after.distances(&newest));
            pairs.map(|(gap, age)| (u128::from(gap) << 32) / (u128::from(age) + 1)).max()
        };
        if let Some(position) = (1..self.points.len() - 1).min_by_key(relative_gap) {
            self.points.remove(position);
            if position < self.due_since.len() {
                self.due_since.remove(position);
            }
        }
    }

    /// Drops the first points, for which `is_obsolete` holds.
    pub(crate) fn forget(&mut self, is_obsolete: impl Fn(&SnapshotPoint) -> bool) {
        let count = self.points.partition_point(is_obsolete);
        self.points.drain(..count);
        self.due_since.drain(..count.min(self.due_since.len()));
    }

    /// Records that the first `count` points are due at log time `now`.
    pub(crate) fn set_due(&mut self, count: usize, now: Duration) {
        self.due_since.resize(count, now);
    }

    /// The due points, each with the log time since which it is.
    pub(crate) fn due_points(&self) -> impl Iterator<Item = (&SnapshotPoint, Duration)> {
        self.points.iter().zip(self.due_since.iter().copied())
    }

    /// A log time at which the entry was appended already; `None` if it is after the newest point.
    pub fn time_of(&self, index: Index) -> Option<Duration> {
        let position = self.points.partition_point(|point| point.index < index);
        let position = position.saturating_sub(mutant!(AgeFromEarlierPoint).into());
        self.points.get(position).map(|point| point.log_time)
    }

    /// The last index when the log had so many stored bytes, by linear interpolation up to its `end`.
    pub(crate) fn index_at(&self, stored_bytes: u64, end: &SnapshotPoint) -> Index {
        let (before, after) =
            self.points.split_at(self.points.partition_point(|point| point.stored_bytes <= stored_bytes));
        let before = before.last().copied().unwrap_or_default();
        let [entries, bytes, _] = before.distances(after.first().unwrap_or(end)).map(u128::from);
        before.index.plus((entries * u128::from(stored_bytes - before.stored_bytes) / bytes.max(1)) as u64)
    }

    /// The index of the last of the first points for which `is_old` holds; 0 if there is none.
    pub(crate) fn last_index(&self, is_old: impl Fn(&SnapshotPoint) -> bool) -> Index {
        self.points[..self.points.partition_point(is_old)].last().map_or(Index(0), |point| point.index)
    }
}
