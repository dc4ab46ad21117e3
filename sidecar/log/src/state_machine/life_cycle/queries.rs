//! The questions that a member asks of the life cycle. Each is answered, and explained, by the method of [`LifeCycle`] with the same name.
//!
//! [`LifeCycle`]: crate::life_cycle::LifeCycle

use crate::features::queues::Queue;
use crate::life_cycle::history::{HistoryFile, LocalCopy};
use crate::life_cycle::retention::{Preview, SnapshotPoint};
use crate::life_cycle::{ExpiryScan, Local, PurgeStatus, Step, Work, Worker};
use crate::state_machine::SystemState;
use crate::types::retention::Policy;
use crate::types::settings::Retention;
use crate::types::{Index, MemberId, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

impl SystemState {
    /// Whether a deletion lacks its redaction markers, or may have jobs that are not cancelled yet.
    pub fn has_unfollowed_deletions(&self) -> bool {
        self.life_cycle.has_unfollowed_deletions()
    }

    /// The approximate size of the log after one of its snapshot points, in bytes.
    pub fn bytes_after(&self, point: &SnapshotPoint) -> u64 {
        self.life_cycle.bytes_after(point, &self.log_view())
    }

    /// Whether a snapshot point is due. `volume` is the size of the leader's volume in bytes, or 0 if that is unknown.
    pub fn is_snapshot_point_due(&self, volume: u64) -> bool {
        self.life_cycle.is_snapshot_point_due(volume, &self.log_view(), &self.holds())
    }

    /// Whether the log after `point` exceeds `times` its default retention, and each former one that is in its grace period.
    pub fn exceeds_retention(&self, point: &SnapshotPoint, times: u32) -> bool {
        self.life_cycle.exceeds_retention(point, times, &self.log_view())
    }

    /// Whether the log has entries beyond its default retention only because they are in streams without a rule.
    pub fn do_streams_exceed_retention(&self) -> bool {
        self.life_cycle.do_streams_exceed_retention(&self.log_view())
    }

    /// How far deletions are purged, and what delays the rest.
    pub fn purge_status(&self) -> PurgeStatus {
        self.life_cycle.purge_status(&self.log_view(), &self.holds())
    }

    /// The files that are to be read back from the archive of the trim hold.
    pub fn unverified_files(&self) -> impl Iterator<Item = &HistoryFile> {
        self.life_cycle.unverified_files(self.log_view())
    }

    /// Whether a member may drop the file's data. The state must be from a linearizable read: in an older one, the member may not yet have
    /// reported a recall on which the log relies.
    pub fn may_evict(&self, file: &HistoryFile) -> bool {
        self.life_cycle.may_evict(file)
    }

    /// The file to evict at a member whose volume is fuller by `excess_bytes` than it should be.
    pub fn next_eviction(
        &self,
        excess_bytes: u64,
        copy_of: impl Fn(&HistoryFile) -> LocalCopy,
    ) -> Option<&HistoryFile> {
        self.life_cycle.next_eviction(excess_bytes, copy_of)
    }

    /// The cursors that are behind.
    pub fn due_expiry_scans(&self) -> Vec<ExpiryScan> {
        self.life_cycle.due_expiry_scans(&self.log_view())
    }

    /// Whether the queue may have had unfinished jobs among lost entries, and nobody has accepted that.
    pub fn may_have_lost_jobs(&self, queue: &Queue) -> bool {
        self.life_cycle.may_have_lost_jobs(queue)
    }

    /// This policy and default retention at the wall clock's time `now`, for [`plan`](crate::retention::plan).
    pub fn preview(&self, policy: Policy, retention: &Retention, now: Time) -> Preview {
        self.life_cycle.preview(policy, retention, now, &self.log_view())
    }

    /// Whether the state no longer needs the slots up to `point`. The leader must also consider the members' progress.
    pub fn is_trim_due(&self, point: &SnapshotPoint) -> bool {
        self.life_cycle.is_trim_due(point, &self.log_view(), &self.holds())
    }

    /// The stored bytes from one seal to the next.
    pub fn seal_distance(&self, volume: u64) -> u64 {
        self.life_cycle.seal_distance(volume, &self.log_view())
    }

    /// The size of the slots that are not sealed, in bytes.
    pub fn unsealed_bytes(&self) -> u64 {
        self.life_cycle.unsealed_bytes(&self.log_view())
    }

    /// The shortest span of log time that history waits for, if it waits.
    pub fn history_wait(&self) -> Option<Duration> {
        self.life_cycle.history_wait(&self.log_view())
    }

    /// The work that is due and can begin, most urgent first: the seal, the next step of a purge, expiry from the oldest file on, and
    /// merges.
    pub fn due_tasks(&self, volume: u64) -> Vec<Work> {
        self.life_cycle.due_tasks(volume, &self.log_view(), &self.holds())
    }

    /// The stored bytes that retention would delete, and that have unfinished jobs or come after one.
    pub fn backlog_bytes(&self) -> u64 {
        self.life_cycle.backlog_bytes(&self.holds())
    }

    /// The shortest limit of a grant that holds back retention now.
    pub fn hold_wait(&self) -> Option<Duration> {
        self.life_cycle.hold_wait(&self.holds())
    }

    /// The index past which nothing is trimmed: the lowest of those of the consumers, the queues, the checkpoints and the keys within the
    /// deduplication window.
    pub fn trim_limit(&self) -> Index {
        self.life_cycle.trim_limit(&self.log_view(), &self.holds())
    }

    /// The names of the members that have left, including those of former logs, unless their volumes are known to be destroyed.
    pub fn leftover_volumes(&self) -> BTreeMap<MemberId, String> {
        self.copies().leftover_volumes(self.configurations.all())
    }

    /// Whether the entry is older than the deduplication window.
    pub(crate) fn is_past_deduplication(&self, index: Index) -> bool {
        self.life_cycle.is_past_deduplication(index, &self.log_view())
    }

    /// The index up to which apply ignores the jobs that a request carries, because the log has no entries there.
    pub(crate) fn jobs_gone_through(&self) -> Index {
        self.life_cycle.jobs_gone_through(&self.log_view())
    }
}

impl Worker {
    /// Returns the next step; `None` until the state changes or time passes. `copy_of` says what this member has.
    pub fn next(
        &mut self,
        state: &SystemState,
        local: &Local,
        copy_of: impl Fn(&HistoryFile) -> LocalCopy,
    ) -> Option<Step> {
        self.next_step(&state.life_cycle, &state.log_view(), &state.holds(), local, copy_of)
    }
}
