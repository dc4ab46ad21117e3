//! What a leader proposes without a client's request: snapshot points, trims, and empty batches that advance log time (docs:
//! design/protocol.md, "Snapshots, checkpoints, trim").
//!
//! These decisions depend on queues, locks, consumers and retention, so they are here and not in the consensus crate.

use super::SystemState;
use crate::arithmetic::Minus;
use crate::limits;
use crate::retention::SnapshotPoint;
use crate::settings::Retention;
use core::time::Duration;

/// Number of snapshot points over the retained entries or bytes, approximately.
const POINTS_PER_RETENTION: u64 = 8;
/// Number of snapshot points over the whole log, approximately, while its trim is held back.
const POINTS_PER_WHOLE_LOG: u64 = 3;
/// Minimum distance between points without entries between them, in bytes. A point and its trim take space themselves, and
/// must not make the next point due.
const MIN_EMPTY_DISTANCE_BYTES: u64 = 64 << 10;
/// Number of snapshot points, and of empty batches in an idle log, over a retention by age. So an entry is deleted at
/// the latest when it is three such parts older than the retention.
const POINTS_PER_MAX_AGE: u32 = 8;
/// Minimum time between two such batches.
const MIN_BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between them. A new leader may be unable to count the time since the last batch, so this bounds what a
/// change of the leader loses.
const MAX_BATCH_INTERVAL: Duration = Duration::from_secs(60);

impl SystemState {
    /// The approximate size of the log after one of its snapshot points, in bytes.
    pub fn bytes_after(&self, point: &SnapshotPoint) -> u64 {
        self.stored_bytes.minus(point.stored_bytes)
    }

    /// Whether the state no longer needs the slots up to `point`. The leader must also consider the members' progress.
    pub fn is_trim_due(&self, point: &SnapshotPoint) -> bool {
        let is_sealed = point.slot <= self.history.sealed_point.slot;
        if !is_sealed && !self.exceeds_retention(point, 1) {
            return false;
        }
        self.may_trim(point) && !self.awaits_archive(point.slot)
    }

    /// Whether a snapshot point is due. `volume` is the size of the leader's volume in bytes, or 0 if that is unknown.
    ///
    /// The list of points is bounded, and grows while trims are held back. Its second half is reserved for points by size:
    /// each is half as far again from the start of the log as the one before, so they last until the log is far larger than
    /// its volume (docs: design/protocol.md, "Snapshot points").
    pub fn is_snapshot_point_due(&self, volume: u64) -> bool {
        let points = &self.trimming.points;
        if points.len() >= limits::SNAPSHOT_POINTS {
            return false;
        }
        let last = points.last().unwrap_or(&self.trimming.base);
        let distance = self.bytes_after(last);
        let has_grown = self.last_index != last.index || distance >= MIN_EMPTY_DISTANCE_BYTES;
        let seal_distance = self.seal_distance(volume);
        // Even slots without entries can fill a small volume.
        let is_small_volume = seal_distance < self.settings.seal_bytes;
        let is_due_by_size = (has_grown || is_small_volume) && distance >= seal_distance;

        if points.len() >= limits::SNAPSHOT_POINTS / 2 {
            inject!(SnapshotPointsUsedUp, return false);
            return is_due_by_size
                && distance >= self.bytes_after(&self.trimming.base) / POINTS_PER_WHOLE_LOG;
        }
        if is_due_by_size || self.does_history_need_point(last) {
            return true;
        }
        has_grown && self.does_default_retention_need_point(last)
    }

    /// The default retention removes entries from one point to the next, so the points' distance is its precision.
    fn does_default_retention_need_point(&self, last: &SnapshotPoint) -> bool {
        let Retention { entries, bytes, age } = self.settings.retention;
        let step = |limit: u64| (limit / POINTS_PER_RETENTION).max(1);
        let by_entries = entries.is_some_and(|limit| self.last_index.0.minus(last.index.0) >= step(limit));
        let by_bytes = bytes.is_some_and(|limit| self.bytes_after(last) >= step(limit));
        let by_age =
            age.is_some_and(|limit| self.log_time.minus(last.log_time) >= limit / POINTS_PER_MAX_AGE);
        by_entries || by_bytes || by_age
    }

    /// How long the log may be without a batch; `None` if nothing waits for log time. Only batches advance log time, so the
    /// leader of an idle log proposes empty ones (docs: reference/limits.md, "Log time").
    pub fn longest_pause(&self) -> Option<Duration> {
        // Log time stands still, so no batch would end the wait.
        if self.is_demoted() {
            return None;
        }
        let settings = &self.settings;
        let has_entries = self.last_index != self.history.manifest.empty_through();
        let has_recent_keys = self.keys.has_recent(self.log_time, settings.deduplication_window);
        let has_sessions = self.sessions.open_session_count() > 0;
        let next_deadline = self
            .queues
            .next_due()
            .into_iter()
            .chain(self.locks.next_expiry())
            .chain(self.next_expiry())
            .min();
        let until_deadline = next_deadline.map(|deadline| deadline.saturating_sub(self.log_time));
        let waits = [
            if has_entries { settings.retention.age } else { None },
            has_recent_keys.then_some(settings.deduplication_window),
            has_sessions.then_some(settings.limits.session_idle),
            self.consumers.shortest_expiry(),
            self.hold_wait(),
            self.history_wait(),
            until_deadline,
        ];
        let shortest = waits.into_iter().flatten().min()?;
        let interval = (shortest / POINTS_PER_MAX_AGE).clamp(MIN_BATCH_INTERVAL, MAX_BATCH_INTERVAL);
        // Clients wait for the end of a lease, a backoff, a lock or a TTL, so those are not rounded up to the interval.
        Some(interval.min(until_deadline.unwrap_or(Duration::MAX)))
    }

    /// By how much a batch advances log time, if the time `passed` since the last batch.
    ///
    /// While a consumer may expire, a log with a leader has a batch for each eighth of the expiry. A much longer gap was an
    /// outage, in which the consumer's owner could not renew it, so it does not count
    /// (docs: design/state.md, "Log time").
    pub fn limit_time_advance(&self, passed: Duration) -> Duration {
        let Some(expiry) = self.consumers.shortest_expiry() else { return passed };
        let batch_interval = (expiry / POINTS_PER_MAX_AGE).max(MIN_BATCH_INTERVAL);
        passed.min(2 * batch_interval)
    }

    /// Whether a client holds a job or a lock that it must keep renewing. It cannot do so without a leader.
    pub fn has_client_leases(&self) -> bool {
        self.locks.held() > 0 || self.queues.all().values().any(|queue| queue.jobs.leased() > 0)
    }
}
