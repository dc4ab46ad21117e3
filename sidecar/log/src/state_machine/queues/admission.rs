//! How jobs get their rows: from the queue's scan, from the backlogs of groups, and as expedited timers.
//!
//! Take the jobs `a1 a2 a3 b1` in the groups `a` and `b`. The scan gives `a1` a row. It passes over `a2` and `a3`, of which the
//! backlog of `a` keeps only the range, and gives `b1` a row. When `a1` is finished, a later claim brings `a2` from that range. So a
//! group with a million waiting jobs takes one row, and blocks no other group.

use super::jobs::Job;
use super::operation::{Scan, Segment};
use super::queue::{Expedited, Queue};
use crate::jobs::{Backlog, Cursor, Match};
use crate::query::TermHash;
use crate::state_machine::conflicts::{ConflictWindow, Undecided};
use crate::types::Index;
use alloc::vec::Vec;

/// What a scan is checked against.
#[derive(Clone, Copy)]
pub(in crate::state_machine) struct LogEnd<'a> {
    /// See [`SystemState::due_end`](crate::SystemState::due_end).
    pub(in crate::state_machine) end: Cursor,
    pub(in crate::state_machine) conflicts: &'a ConflictWindow,
}

impl Queue {
    /// Whether a scan has yet to reach this job. It may be withdrawn.
    pub fn is_pending(&self, job: &Match) -> bool {
        !self.scanned.has_passed(job.position()) || self.backlog_of(job).is_some()
    }

    /// The backlog that the job is in.
    pub(super) fn backlog_of(&self, job: &Match) -> Option<Backlog> {
        self.jobs.backlogs().get(&job.group?).copied().filter(|backlog| backlog.contains(job.position()))
    }

    /// Whether a marker after `checked` withdraws the job. Fails if the conflict window no longer reaches back that far.
    pub(in crate::state_machine) fn is_withdrawn(
        &self,
        job: Index,
        checked: Index,
        conflicts: &ConflictWindow,
    ) -> Result<bool, Undecided> {
        // A marker always comes after its job.
        if self.last_marker <= checked.max(job) {
            return Ok(false);
        }
        inject!(LateMarkerIgnored, return Ok(false));
        conflicts.search(checked)?.contains(TermHash::withdrawn(self.id, job))
    }

    /// Whether a group may take the next job of its backlog. Unlike [`Queue::free_rows`], this does not count backlogs, because the
    /// job takes over the row that its backlog uses.
    pub(crate) fn can_refill(&self) -> bool {
        !self.has_too_many_dead_letters() && self.jobs.rows().len() < self.config.max_in_flight as usize
    }

    /// Takes jobs from a scan, as far as there is room.
    pub(super) fn admit(&mut self, scan: &Scan, log: LogEnd<'_>) {
        // The queue was deleted and created again since the scan, maybe with another query.
        if scan.queue != self.id {
            return;
        }
        // The jobs that have been waiting get the free rows first.
        self.admit_expedited();
        for (group, segment) in &scan.groups {
            self.refill(*group, segment, log);
        }
        self.advance(&scan.main, log);
        // The cursors may now have passed the jobs behind which an expedited timer waited.
        self.admit_expedited();
    }

    /// Moves the queue's cursor through a segment. Each job that it passes gets a row, joins its group's backlog, or is withdrawn.
    fn advance(&mut self, segment: &Segment, log: LogEnd<'_>) {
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
        while self.free_rows() > 0
            && let Some(&job) = jobs.peek()
        {
            // If that cannot be decided, a later claim brings the job again, with a newer check.
            let Ok(is_withdrawn) = self.is_withdrawn(job.index, segment.checked, log.conflicts) else {
                break;
            };
            jobs.next();
            self.scanned = self.scanned.with(job.position());
            if is_withdrawn {
                continue;
            }
            match job.group {
                Some(group) if self.jobs.is_blocking(group) => self.add_to_backlog(group, job),
                _ => self.add_row(job),
            }
        }
        // In each lane, the cursor also passes the entries that are no jobs, up to the first job that was not taken.
        let mut end = segment.through;
        for left_over in jobs {
            end = end.before(left_over);
        }
        self.scanned = self.scanned.join(end);
    }

    fn add_row(&mut self, job: &Match) {
        // The deletion of a stream can move an entry that has a row into the backlog of another group.
        if self.row(job.index).is_none() {
            self.jobs.insert(job.index, Job::new(job));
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

    /// Gives a row to the next job in a group's backlog. The segment has at most that one job.
    fn refill(&mut self, group: TermHash, segment: &Segment, log: LogEnd<'_>) {
        let Some(mut backlog) = self.jobs.backlogs().get(&group).copied() else { return };
        let leaves_gap = !backlog.after.has_reached(segment.after);
        if leaves_gap || self.jobs.is_busy(group) || !self.can_refill() {
            return;
        }
        // Another claim may have taken this job from the backlog already.
        if let Some(job) = segment.matches.first()
            && backlog.contains(job.position())
        {
            let Ok(is_withdrawn) = self.is_withdrawn(job.index, segment.checked, log.conflicts) else {
                return;
            };
            if !is_withdrawn {
                self.add_row(job);
                // The count is an estimate: the deletion of a stream can move jobs from one group to another.
                backlog.jobs = backlog.jobs.saturating_sub(1);
            }
        }
        // The group's jobs after the end of the backlog are left to the queue's own scan.
        let searched_through = segment.through.meet(backlog.through);
        backlog.after = backlog.after.join(searched_through);
        self.jobs.set_backlog(group, backlog);
    }

    /// Whether an expedited timer can get a row now. In a group, it runs after the jobs that were due when it was expedited.
    fn can_admit(&self, timer: &Expedited) -> bool {
        let group = timer.job.group;
        inject!(ExpeditedJobOvertakes, group = None);
        let Some(group) = group else { return self.free_rows() > 0 };
        if self.jobs.is_busy(group) {
            return false;
        }
        match self.jobs.backlogs().get(&group) {
            Some(backlog) => backlog.after.has_reached(timer.after) && self.can_refill(),
            None => self.scanned.has_reached(timer.after) && self.free_rows() > 0,
        }
    }

    /// The number of expedited timers that a claim would admit, or bring closer to that by its scan.
    pub(crate) fn expedited_offers(&self) -> usize {
        let awaits_scan = |timer: &Expedited| !self.scanned.has_reached(timer.after) && self.free_rows() > 0;
        self.expedited.values().filter(|timer| self.can_admit(timer) || awaits_scan(timer)).count()
    }

    /// Gives rows to the expedited timers that can run, in the order in which they were expedited.
    pub(super) fn admit_expedited(&mut self) {
        let mut ready =
            Vec::from_iter(self.expedited.values().filter(|timer| self.can_admit(timer)).copied());
        ready.sort_by_key(|timer| timer.after.index);
        for timer in ready {
            // An earlier one may have taken the last row, or its group.
            if self.can_admit(&timer) {
                self.expedited.remove(&timer.job.index);
                self.add_row(&timer.job);
            }
        }
    }
}
