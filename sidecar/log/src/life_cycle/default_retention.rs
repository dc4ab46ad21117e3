//! How far the default retention has come (docs: design/retention.md, "The default retention").

use super::retention::SnapshotPoint;
use crate::state_machine::SystemState;
use crate::types::Index;

impl SystemState {
    /// Whether the log after `point` exceeds `times` its default retention, and each former one that is in its grace period.
    pub fn exceeds_retention(&self, point: &SnapshotPoint, times: u32) -> bool {
        let (end, former) = (self.counted_end(point), &self.history.rules.former);
        point.exceeds(&end, &self.settings.retention, times)
            && former.iter().all(|former| point.exceeds(&end, &former.retention, times))
    }

    /// The end of the log, without what retention does not count after `point`.
    pub(crate) fn counted_end(&self, point: &SnapshotPoint) -> SnapshotPoint {
        self.overhead.discount(point, self.end_point())
    }

    /// Records since when each snapshot point is beyond the default retention, or the age of a rule.
    pub(crate) fn update_due_points(&mut self) {
        let age = self.history.rules.shortest_age();
        let due = self.timeline.points().partition_point(|point| {
            self.exceeds_retention(point, 1)
                || age.is_some_and(|age| point.log_time.saturating_add(age) <= self.log_time)
        });
        self.timeline.set_due(due, self.log_time);
    }

    /// The default retention, times a factor, keeps the entries after this index.
    pub(crate) fn default_cutoff(&self, times: u32) -> Index {
        self.timeline.last_index(|point| self.exceeds_retention(point, times))
    }

    /// Whether the log has entries beyond its default retention only because they are in streams without a rule.
    pub fn do_streams_exceed_retention(&self) -> bool {
        let first = self.history.manifest.files.iter().find_map(|file| file.expiry.first_without_rule);
        first.is_some_and(|first| first <= self.default_cutoff(1))
    }
}
