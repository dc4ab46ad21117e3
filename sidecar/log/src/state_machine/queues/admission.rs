//! How jobs get their rows: from the queue's scan, from the backlogs of groups, and as expedited timers.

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

    /// Whether a marker after `checked` withdraws the job.
    pub(in crate::state_machine) fn is_withdrawn(
        &self,
        job: Index,
        checked: Index,
        conflicts: &ConflictWindow,
    ) -> Result<bool, Undecided> {
        if self.last_marker <= checked.max(job) || mutant!(LateMarkerIgnored) {
            return Ok(false);
        }
        conflicts.search(checked)?.contains(TermHash::withdrawn(self.id, job))
    }

    /// Whether a group may take the next job of its backlog, whose row it has already.
    pub(crate) fn can_refill(&self) -> bool {
        !self.has_too_many_dead_letters() && self.jobs.rows().len() < self.config.max_in_flight as usize
    }

    /// Takes jobs from a scan, as far as there is room.
    pub(super) fn admit(&mut self, scan: &Scan, log: LogEnd<'_>) {
        if scan.queue != self.id {
            return;
        }
        self.admit_expedited();
        scan.groups.iter().for_each(|(group, segment)| self.refill(*group, segment, log));
        self.advance(&scan.main, log);
        self.admit_expedited();
    }

    fn advance(&mut self, segment: &Segment, log: LogEnd<'_>) {
        let has_gap = !self.scanned.has_reached(segment.after) && !mutant!(ClaimWithGap);
        if has_gap || !log.end.has_reached(segment.through) {
            return;
        }
        // A stale claim's scan overlaps those of the claims that were applied since its member read the queue.
        let known = self.scanned;
        let is_new = |job: &&Match| !known.has_passed(job.position()) || mutant!(StaleClaimAdmitted);
        let mut jobs = segment.matches.iter().filter(is_new).peekable();
        while self.free_rows() > 0
            && let Some(&job) = jobs.peek()
            && let Ok(is_withdrawn) = self.is_withdrawn(job.index, segment.checked, log.conflicts)
        {
            self.scanned = self.scanned.with(job.position());
            match job.group.filter(|group| self.jobs.is_blocking(*group)) {
                _ if is_withdrawn => {}
                Some(group) => self.skip(group, job),
                None => self.add_row(job),
            }
            jobs.next();
        }
        self.scanned = self.scanned.join(jobs.fold(segment.through, Cursor::before));
    }

    fn add_row(&mut self, job: &Match) {
        // The deletion of a stream can move an entry that has a row into the backlog of another group.
        if self.row(job.index).is_none() {
            self.jobs.insert(job.index, Job::new(job));
        }
    }

    /// Adds the job that the cursor has just passed to its group's backlog.
    fn skip(&mut self, group: TermHash, job: &Match) {
        let backlog = match self.jobs.backlogs().get(&group) {
            Some(backlog) if mutant!(BacklogEndStays) => *backlog,
            Some(backlog) => {
                Backlog { through: self.scanned, jobs: backlog.jobs.saturating_add(1), ..*backlog }
            }
            None => Backlog { after: self.scanned.before(job), through: self.scanned, jobs: 1 },
        };
        self.jobs.set_backlog(group, Some(backlog));
    }

    fn refill(&mut self, group: TermHash, segment: &Segment, log: LogEnd<'_>) {
        let Some(mut backlog) = self.jobs.backlogs().get(&group).copied() else { return };
        if self.jobs.is_busy(group) || !self.can_refill() || !backlog.after.has_reached(segment.after) {
            return;
        }
        if let Some(job) = segment.matches.first().filter(|job| backlog.contains(job.position())) {
            let Ok(is_withdrawn) = self.is_withdrawn(job.index, segment.checked, log.conflicts) else {
                return;
            };
            if !is_withdrawn {
                self.add_row(job);
                backlog.jobs = backlog.jobs.saturating_sub(1);
            }
        }
        backlog.after = backlog.after.join(segment.through.meet(backlog.through));
        self.jobs.set_backlog(group, Some(backlog));
    }

    fn can_admit(&self, Expedited { job, after }: &Expedited) -> bool {
        let Some(group) = job.group.filter(|_| !mutant!(ExpeditedJobOvertakes)) else {
            return self.free_rows() > 0;
        };
        !self.jobs.is_busy(group)
            && match self.jobs.backlogs().get(&group) {
                Some(backlog) => backlog.after.has_reached(*after) && self.can_refill(),
                None => self.scanned.has_reached(*after) && self.free_rows() > 0,
            }
    }

    /// The number of expedited timers that a claim would admit, or bring closer to that by its scan.
    pub(crate) fn expedited_offers(&self) -> usize {
        let awaits_scan = |timer: &Expedited| !self.scanned.has_reached(timer.after) && self.free_rows() > 0;
        self.expedited.values().filter(|timer| self.can_admit(timer) || awaits_scan(timer)).count()
    }

    pub(super) fn admit_expedited(&mut self) {
        let mut ready =
            Vec::from_iter(self.expedited.values().filter(|timer| self.can_admit(timer)).copied());
        ready.sort_by_key(|timer| timer.after.index);
        for timer in ready {
            if self.can_admit(&timer) {
                self.expedited.remove(&timer.job.index);
                self.add_row(&timer.job);
            }
        }
    }
}
