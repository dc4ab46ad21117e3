//! The age of entries.
//!
//! The replicated state must stay small, so it records the log time of only some snapshot points, denser towards the end of the
//! log, as in an exponential histogram (Datar et al., SIAM J. Comput. 31(6), 2002). An entry takes the time of the next such
//! point, so it can look younger than it is, but never older.

use crate::model::limits;
use crate::model::settings::nanos;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::settings::Retention;
use crate::types::{Index, Slot};
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A slot at which every member takes a snapshot, with the position of the log there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotPoint {
    /// The slot.
    #[n(0)]
    pub slot: Slot,
    /// The last index at that slot.
    #[n(1)]
    pub index: Index,
    /// The size of all slots up to it, in bytes.
    #[n(2)]
    pub stored_bytes: u64,
    /// Log time at that slot.
    #[n(3)]
    pub log_time: Duration,
}

impl SnapshotPoint {
    /// The entries, bytes and nanoseconds from here to `later`. They saturate, because `later` may be an estimate of the log's end
    /// without the overhead that retention does not count.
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

    /// Whether no measure of the log is greater here than at `later`.
    pub(crate) fn is_at_or_before(&self, later: &SnapshotPoint) -> bool {
        self.slot <= later.slot
            && self.index <= later.index
            && self.stored_bytes <= later.stored_bytes
            && self.log_time <= later.log_time
    }
}

/// At most [`limits::TIMELINE_POINTS`] snapshot points, ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timeline {
    #[n(0)]
    points: Vec<SnapshotPoint>,
    /// A point is *due* if retention may remove entries up to it. For each due point, this has the log time since which it is.
    /// The limits of grants' holds count from then.
    #[n(1)]
    due_since: Vec<Duration>,
}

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
        // Without a point, its neighbours are `gap` apart. An hour matters less for entries that are a year old than for today's,
        // so the gap is divided by the age, in fixed point. Of entries, bytes and time, the worst ratio counts.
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
        inject!(AgeFromEarlierPoint, position = position.saturating_sub(1));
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

    /// The index of the newest point that is old; 0 if none is. If `is_old` holds for a point, it must hold for all earlier ones.
    pub(crate) fn last_index(&self, is_old: impl Fn(&SnapshotPoint) -> bool) -> Index {
        self.points[..self.points.partition_point(is_old)].last().map_or(Index(0), |point| point.index)
    }

    pub(crate) fn check_invariants(&self, end: &SnapshotPoint) -> Result<(), Violation> {
        const PART: &str = "timeline";
        ensure_le!(PART, self.points.len(), limits::TIMELINE_POINTS);
        ensure_le!(PART, self.due_since.len(), self.points.len());
        let is_ordered = self.points.iter().chain([end]).is_sorted_by(|one, next| one.is_at_or_before(next));
        ensure!(PART, is_ordered, "its points are out of order, or after the end of the log");
        let is_ordered = self.due_since.iter().chain([&end.log_time]).is_sorted();
        ensure!(PART, is_ordered, "a point became due before an older one, or in the future");
        Ok(())
    }
}
