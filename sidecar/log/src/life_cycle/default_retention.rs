//! How far the default retention has come (docs: design/retention.md, "The default retention").

use super::LifeCycle;
use super::log_view::LogView;
use super::retention::SnapshotPoint;
use crate::types::Index;

impl LifeCycle {
    /// Whether the log after `point` exceeds `times` its default retention, and each former one that is in its grace period.
    pub(crate) fn exceeds_retention(&self, point: &SnapshotPoint, times: u32, log: &LogView<'_>) -> bool {
        let (end, former) = (self.counted_end(point, log), &self.history.rules.former);
        point.exceeds(&end, &log.settings.retention, times)
            && former.iter().all(|former| point.exceeds(&end, &former.retention, times))
    }

    /// The end of the log, without what retention does not count after `point`.
    fn counted_end(&self, point: &SnapshotPoint, log: &LogView<'_>) -> SnapshotPoint {
        self.overhead.discount(point, log.end_point())
    }

    /// Records since when each snapshot point is beyond the default retention, or the age of a rule.
    pub(crate) fn update_due_points(&mut self, log: &LogView<'_>) {
        let age = self.history.rules.shortest_age();
        let due = self.timeline.points().partition_point(|point| {
            self.exceeds_retention(point, 1, log)
                || age.is_some_and(|age| point.log_time.saturating_add(age) <= log.log_time)
        });
        self.timeline.set_due(due, log.log_time);
    }

    /// The default retention, times a factor, keeps the entries after this index.
    pub(super) fn default_cutoff(&self, times: u32, log: &LogView<'_>) -> Index {
        self.timeline.last_index(|point| self.exceeds_retention(point, times, log))
    }

    /// Whether the log has entries beyond its default retention only because they are in streams without a rule.
    pub(crate) fn do_streams_exceed_retention(&self, log: &LogView<'_>) -> bool {
        let first = self.history.manifest.files.iter().find_map(|file| file.expiry.first_without_rule);
        first.is_some_and(|first| first <= self.default_cutoff(1, log))
    }
}
