//! How jobs get their records: from the queue's scan, from the backlogs of groups, and as expedited timers.
//!
//! Take the jobs `a1 a2 a3 b1` in the groups `a` and `b`. The scan gives `a1` a record. It passes over `a2` and `a3`, of which the
//! backlog of `a` keeps only the range, and gives `b1` a record. When `a1` is finished, a later claim brings `a2` from that range. So a
//! group with a million waiting jobs takes one record, and blocks no other group.
//!
//! Groups take turns, as in start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996). A record gets the turn after its group's last
//! one, but at least the turn after the queue's current one. With `max_per_group` 3, `a1 a2 a3` get the turns 1, 2 and 3, and `b1`
//! gets 1, so it is leased second.
//!
//! A job without a group is a group of its own. A job that fails or snoozes gets a new turn, so it waits behind the jobs of the
//! current one, and no job starves.

use super::command::{Scan, Segment};
use super::job::Job;
use super::pool::RecordLimit;
use super::queue::{Expedited, Queue};
use crate::model::conflicts::ConflictWindow;
use crate::model::errors::Undecided;
use crate::model::jobs::{Backlog, Cursor, Match};
use crate::model::terms::{TermHash, TermHasher};
use crate::types::Index;
use alloc::vec::Vec;
use core::ops::Bound;

/// What a scan is checked against.
#[derive(Clone, Copy)]
pub(crate) struct LogEnd<'a> {
    /// The cursor that has passed all jobs that are due. No later entry is before it.
    pub(crate) end: Cursor,
    /// The log has no entries up to this index, so the jobs that a request carries from there are ignored.
    pub(crate) gone_through: Index,
    pub(crate) conflicts: &'a ConflictWindow,
    pub(crate) hasher: TermHasher,
}

impl Queue {
    /// Whether a scan has yet to reach this job. It may be withdrawn.
    pub fn is_pending(&self, job: &Match) -> bool {
        let is_ahead = !self.scanned.has_passed(job.position()) || self.backlog_of(job).is_some();
        is_ahead && !self.filter.has_fired(job) && !self.is_cancelled_before_replay(job.index)
    }

    /// Whether a seek may have brought back a cancelled job. It has no marker if it had a record then.
    fn is_cancelled_before_replay(&self, job: Index) -> bool {
        inject!(SeekRevivesCancelledJobs, return false);
        self.last_seek > 0 && self.was_cancelled(job)
    }

    /// The backlog that the job is in.
    pub(super) fn backlog_of(&self, job: &Match) -> Option<Backlog> {
        self.jobs.backlogs().get(&job.group?).copied().filter(|backlog| backlog.contains(job.position()))
    }

    /// Whether the job is gone from the log, or a marker after `checked` withdraws it. Fails if the conflict window no longer
    /// reaches back that far.
    pub(crate) fn is_withdrawn(
        &self,
        job: Index,
        checked: Index,
        log: LogEnd<'_>,
    ) -> Result<bool, Undecided> {
        if job <= log.gone_through || self.is_cancelled_before_replay(job) {
            return Ok(true);
        }
        // A marker always comes after its job.
        if self.last_marker <= checked.max(job) {
            return Ok(false);
        }
        inject!(LateMarkerIgnored, return Ok(false));
        log.conflicts.search(checked)?.contains(TermHash::withdrawn(self.id, job))
    }

    /// The turn of a job that becomes ready in this group.
    pub(super) fn next_turn(&self, group: Option<TermHash>) -> u64 {
        inject!(GroupKeepsItsTurn, return 0);
        let last_of_group = group.and_then(|group| self.jobs.last_ready_turn(group));
        self.turn.max(last_of_group.unwrap_or(0)).saturating_add(1)
    }

    /// Whether the group may have one more record. It gets a second ready job only while few are available: more would take records
    /// from the pool, and keep no worker busier.
    fn may_add_record(&self, group: TermHash) -> bool {
        let available = self.jobs.available() - self.jobs.passed_over().len();
        let has_spare_records = self.jobs.leased() + available < self.config.max_in_flight as usize;
        self.jobs.has_room(group) && (has_spare_records || self.jobs.last_ready_turn(group).is_none())
    }

    /// Takes jobs from a scan, as far as there is room.
    pub(super) fn admit(&mut self, scan: &Scan, log: LogEnd<'_>, limit: RecordLimit) {
        // Since the scan, the queue was created again or its cursors were moved back.
        if scan.queue != self.scan_epoch {
            return;
        }
        // The jobs that have been waiting get the free records first.
        self.admit_expedited(limit);
        // Round robin, because there may be records for only some of the groups.
        let later = scan.groups.range((Bound::Excluded(self.last_refilled), Bound::Unbounded));
        for (group, segment) in later.chain(scan.groups.range(..=self.last_refilled)) {
            self.refill(*group, segment, log, limit);
        }
        self.advance(&scan.main, log, limit);
        // The cursors may now have passed the jobs behind which an expedited timer waited.
        self.admit_expedited(limit);
    }

    /// Moves the queue's cursor through a segment. Each job that it passes gets a record, joins its group's backlog, or is withdrawn.
    fn advance(&mut self, segment: &Segment, log: LogEnd<'_>, limit: RecordLimit) {
        // Jobs between the cursor and the start of the segment would be lost.
        let leaves_gap = !self.scanned.has_reached(segment.after);
        inject!(ClaimWithGap, leaves_gap = false);
        // So would jobs that are appended later, if the cursor went beyond what is due now.
        let is_beyond_log = !log.end.has_reached(segment.through);
        if leaves_gap || is_beyond_log {
            return;
        }
        // The segment overlaps those of the claims that were applied since its member read the queue. Their jobs must not run twice.
        let known = self.scanned;
        inject!(StaleClaimAdmitted, known = Cursor::default());
        let mut jobs = segment.matches.iter().filter(|job| !known.has_passed(job.position())).peekable();
        while self.free_records(limit) > 0
            && let Some(&job) = jobs.peek()
        {
            // If that cannot be decided, a later claim brings the job again, with a newer check.
            let Ok(is_withdrawn) = self.is_withdrawn(job.index, segment.checked, log) else {
                break;
            };
            jobs.next();
            self.scanned = self.scanned.with(job.position());
            if is_withdrawn {
                continue;
            }
            match job.group {
                Some(group) if self.jobs.is_blocking(group) || !self.may_add_record(group) => {
                    self.add_to_backlog(group, job)
                }
                _ => self.add_record(job.index, Job::new(job)),
            }
        }
        // In each lane, the cursor also passes the entries that are no jobs, up to the first job that was not taken.
        let mut end = segment.through;
        for left_over in jobs {
            end = end.before(left_over);
        }
        self.scanned = self.scanned.join(end);
    }

    pub(super) fn add_record(&mut self, index: Index, job: Job) {
        // The deletion of a stream can move an entry that has a record into the backlog of another group.
        if self.record(index).is_none() {
            self.jobs.insert(index, Job { turn: self.next_turn(job.group), ..job });
        }
    }

    /// Adds the job that the cursor has just passed to its group's backlog.
    fn add_to_backlog(&mut self, group: TermHash, job: &Match) {
        let backlog = match self.jobs.backlogs().get(&group) {
            Some(backlog) => {
                inject!(BacklogEndStays, return);
                Backlog { after: backlog.after, through: self.scanned, jobs: backlog.jobs.saturating_add(1) }
            }
            None => Backlog { after: self.scanned.before(job), through: self.scanned, jobs: 1 },
        };
        self.jobs.set_backlog(group, backlog);
    }

    /// Gives records to the next jobs in a group's backlog.
    fn refill(&mut self, group: TermHash, segment: &Segment, log: LogEnd<'_>, limit: RecordLimit) {
        let Some(mut backlog) = self.jobs.backlogs().get(&group).copied() else { return };
        let has_room = |queue: &Queue| queue.may_add_record(group) && queue.can_refill(limit);
        let leaves_gap = !backlog.after.has_reached(segment.after);
        if leaves_gap || !has_room(self) {
            return;
        }
        // Other claims may have taken some of these jobs from the backlog already.
        let range = backlog;
        let mut jobs = segment.matches.iter().filter(|job| range.contains(job.position())).peekable();
        while has_room(self)
            && let Some(&job) = jobs.peek()
        {
            let Ok(is_withdrawn) = self.is_withdrawn(job.index, segment.checked, log) else {
                break;
            };
            jobs.next();
            if !is_withdrawn {
                self.add_record(job.index, Job::new(job));
                // The count is an estimate: the deletion of a stream can move jobs from one group to another.
                backlog.jobs = backlog.jobs.saturating_sub(1);
            }
        }
        // The group's jobs after the end of the backlog are left to the queue's own scan.
        let mut taken_through = segment.through.meet(backlog.through);
        for left_over in jobs {
            taken_through = taken_through.before(left_over);
        }
        backlog.after = backlog.after.join(taken_through);
        self.jobs.set_backlog(group, backlog);
        inject!(RefillsStartAtFirstGroup, return);
        if backlog != range {
            self.last_refilled = group;
        }
    }

    /// Whether an expedited timer can get a record now. In a group, it runs after the jobs that were due when it was expedited.
    fn can_admit(&self, timer: &Expedited, limit: RecordLimit) -> bool {
        let group = timer.job.group;
        inject!(ExpeditedJobOvertakes, group = None);
        let Some(group) = group else { return self.free_records(limit) > 0 };
        if !self.jobs.has_room(group) {
            return false;
        }
        match self.jobs.backlogs().get(&group) {
            Some(backlog) => backlog.after.has_reached(timer.after) && self.can_refill(limit),
            None => self.scanned.has_reached(timer.after) && self.free_records(limit) > 0,
        }
    }

    /// The number of expedited timers that a claim would admit, or bring closer to that by its scan.
    pub(crate) fn expedited_offers(&self, limit: RecordLimit) -> usize {
        let awaits_scan =
            |timer: &Expedited| !self.scanned.has_reached(timer.after) && self.free_records(limit) > 0;
        self.expedited.values().filter(|timer| self.can_admit(timer, limit) || awaits_scan(timer)).count()
    }

    /// Gives records to the expedited timers that can run, in the order in which they were expedited.
    pub(super) fn admit_expedited(&mut self, limit: RecordLimit) {
        let mut ready =
            Vec::from_iter(self.expedited.values().filter(|timer| self.can_admit(timer, limit)).copied());
        ready.sort_by_key(|timer| timer.after.index);
        for timer in ready {
            // An earlier one may have taken the last record, or its group.
            if self.can_admit(&timer, limit) {
                self.expedited.remove(&timer.job.index);
                self.add_record(timer.job.index, Job { is_expedited: true, ..Job::new(&timer.job) });
            }
        }
    }
}
