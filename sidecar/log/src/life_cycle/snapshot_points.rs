//! When the log needs a snapshot point (docs: design/protocol.md, "Snapshot points").

use super::LifeCycle;
use super::holds::Holds;
use super::log_view::LogView;
use super::retention::SnapshotPoint;
use crate::model::arithmetic::Minus;
use crate::model::limits;
use crate::types::settings::Retention;

/// Number of snapshot points over the retained entries or bytes, approximately.
const POINTS_PER_RETENTION: u64 = 8;

/// Number of snapshot points over the whole log, approximately, while its trim is held back.
const POINTS_PER_WHOLE_LOG: u64 = 3;

/// Minimum distance between points without entries between them, in bytes. A point and its trim take space themselves, and
/// must not make the next point due.
const MIN_EMPTY_DISTANCE_BYTES: u64 = 64 << 10;

/// Number of snapshot points, and of empty batches in an idle log, over a retention by age. So an entry is deleted at
/// the latest when it is three such parts older than the retention.
pub(crate) const POINTS_PER_MAX_AGE: u32 = 8;

impl LifeCycle {
    /// The approximate size of the log after one of its snapshot points, in bytes.
    pub(crate) fn bytes_after(&self, point: &SnapshotPoint, log: &LogView<'_>) -> u64 {
        log.stored_bytes.minus(point.stored_bytes)
    }

    /// Whether a snapshot point is due. `volume` is the size of the leader's volume in bytes, or 0 if that is unknown.
    ///
    /// The list of points is bounded, and grows while trims are held back. Its second half is reserved for points by size:
    /// each is half as far again from the start of the log as the one before, so they last until the log is far larger than
    /// its volume (docs: design/protocol.md, "Snapshot points").
    pub(crate) fn is_snapshot_point_due(&self, volume: u64, log: &LogView<'_>, holds: &impl Holds) -> bool {
        let points = &self.trimming.points;
        if points.len() >= limits::SNAPSHOT_POINTS {
            return false;
        }
        let last = points.last().unwrap_or(&self.trimming.base);
        let distance = self.bytes_after(last, log);
        let has_grown = log.last_index != last.index || distance >= MIN_EMPTY_DISTANCE_BYTES;
        let seal_distance = self.seal_distance(volume, log);
        // Even slots without entries can fill a small volume.
        let is_small_volume = seal_distance < log.settings.seal_bytes;
        let is_due_by_size = (has_grown || is_small_volume) && distance >= seal_distance;

        if points.len() >= limits::SNAPSHOT_POINTS / 2 {
            inject!(SnapshotPointsUsedUp, return false);
            return is_due_by_size
                && distance >= self.bytes_after(&self.trimming.base, log) / POINTS_PER_WHOLE_LOG;
        }
        if is_due_by_size || self.does_history_need_point(last, log, holds) {
            return true;
        }
        has_grown && self.does_default_retention_need_point(last, log)
    }

    /// The default retention removes entries from one point to the next, so the points' distance is its precision.
    fn does_default_retention_need_point(&self, last: &SnapshotPoint, log: &LogView<'_>) -> bool {
        let Retention { entries, bytes, age } = log.settings.retention;
        let step = |limit: u64| (limit / POINTS_PER_RETENTION).max(1);
        let by_entries = entries.is_some_and(|limit| log.last_index.0.minus(last.index.0) >= step(limit));
        let by_bytes = bytes.is_some_and(|limit| self.bytes_after(last, log) >= step(limit));
        let by_age = age.is_some_and(|limit| log.log_time.minus(last.log_time) >= limit / POINTS_PER_MAX_AGE);
        by_entries || by_bytes || by_age
    }

    /// Adds a snapshot point. Returns false if the list is full.
    pub(crate) fn add_snapshot_point(&mut self, point: SnapshotPoint) -> bool {
        let fits = self.trimming.add(point);
        if fits {
            self.timeline.add(point);
        }
        fits
    }
}
