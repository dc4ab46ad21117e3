//! The two ways in which a queue's cursors move back: a seek, and a rewind of the due clock (docs: design/queues.md,
//! "Moving cursors back").

use super::Queues;
use super::command::{JobAction, QueueUpdate, Seek};
use super::config::require;
use super::error::QueueError;
use super::exceptions::Exception;
use super::jobs::Jobs;
use super::queue::Queue;
use crate::model::context::Context;
use crate::model::entry::JobPosition;
use crate::model::errors::Undecided;
use crate::model::jobs::{Backlog, Cursor, FiredTimers, QueryVersion};
use crate::model::limits;
use crate::types::Index;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Queue {
    /// Rises when the queue may need entries that it did not need before: at its creation, and with each seek.
    pub fn generation(&self) -> u64 {
        self.id.max(self.last_seek)
    }

    /// Rejects a decision that was made for an earlier generation; 0 stands for any.
    ///
    /// The queue may have another query by now. An entry that the former query lost with one of its streams can be a job of the new
    /// query through another stream, so a delayed cancellation must not reach it.
    pub(super) fn check_generation(&self, generation: u64) -> Result<(), QueueError> {
        if generation != 0 && generation != self.generation() {
            return Err(Undecided.into());
        }
        Ok(())
    }

    /// Whether scans may find jobs that the queue skips although no marker withdraws them, so that a count is too high.
    pub fn has_unmarked_skips(&self) -> bool {
        let has_cancelled_jobs = self.last_seek > 0 && !self.outcomes.records.is_empty();
        has_cancelled_jobs || self.filter.fired.iter().any(|fired| self.has_yet_to_pass(fired))
    }

    fn has_yet_to_pass(&self, fired: &FiredTimers) -> bool {
        self.min_cursor().timer < fired.through
    }

    pub(super) fn check_seek(&self, update: &QueueUpdate, context: &Context) -> Result<(), QueueError> {
        let changes_groups = update.config.order_by != self.config.order_by;
        let Some(Seek::After(after)) = update.seek else {
            let rule = "`order_by` changes only with a seek: pause the queue, and update it with both `order_by` and \
                        `after`. That drops its jobs up to `after`, and repeats the finished ones after it";
            return Ok(require(!changes_groups, rule)?);
        };
        // Nothing runs between a seek and its retry, so the retry repeats no job.
        require(
            self.is_paused && update.is_paused && self.jobs.leased() == 0,
            "`after` needs a paused queue without leased jobs: pause it, wait for its workers, and resume it afterwards",
        )?;
        let has_expedited = self.expedited.keys().any(|index| *index > after)
            || self
                .jobs
                .records()
                .iter()
                .chain(&self.dead_letters)
                .any(|(index, job)| job.is_expedited && *index > after);
        require(
            !changes_groups || !has_expedited,
            "`order_by` cannot change while scheduled jobs that were retried early are unfinished: let them finish, or cancel them, which drops their work",
        )?;
        if !self.unreported_deaths.is_empty() {
            return Err(Undecided.into());
        }
        Ok(context.check_retained(after)?)
    }

    /// Applies a checked seek, after the queue has got its new configuration and revision.
    pub(super) fn seek(&mut self, seek: Seek, context: &Context) {
        (self.last_seek, self.overrun) = (self.revision, None);
        match seek {
            Seek::PastExpired => self.skip_through(context.min_reader_position),
            Seek::After(after) => self.restart_after(after, context),
        }
    }

    fn restart_after(&mut self, after: Index, context: &Context) {
        // The scan finds all jobs again, except for those that a marker hides. Even a later seek could not bring them back.
        let hidden = self.jobs.records().iter().chain(&self.dead_letters).filter(|(_, job)| job.is_expedited);
        let hidden = Vec::from_iter(hidden.map(|(index, _)| *index).chain(self.expedited.keys().copied()));
        let (kept, dropped): (Vec<Index>, Vec<Index>) = hidden.into_iter().partition(|index| *index > after);
        self.change_records(JobAction::Cancel, &dropped);
        self.change_records(JobAction::RetryNow, &kept);
        let mut former = core::mem::replace(&mut self.jobs, Jobs::new(self.config.max_per_group));
        for index in kept {
            if let Some(job) = former.remove(index) {
                self.jobs.insert(index, job);
            }
        }
        self.clear_dead_letters();

        // A discarded timer that was expedited is not found again, and must not count as done.
        self.forget_outcomes_through(after);
        let is_replayed =
            |index: &Index, exception: &mut Exception| *index > after && *exception == Exception::Discarded;
        let mut replayed = self.expiry.outcomes.split_off(&after.next());
        replayed.extend(self.outcomes.records.extract_if(.., is_replayed).map(|(index, _)| index));
        if let Some(last) = replayed.last() {
            self.forget_outcomes_through(self.last_marker.min(*last));
        }

        let filter = Arc::make_mut(&mut self.filter);
        filter.versions = [QueryVersion { after, query: self.config.query.clone() }].into();
        filter.order_by.clone_from(&self.config.order_by);
        filter.fired.clear();
        filter.earlier_deletions = context.unfollowed_deletion;
        self.scanned = Cursor::at(after);
        inject!(SeekKeepsScans, return);
        self.scan_epoch = self.revision;
    }

    /// Moves the cursors of the timers back to `end`, and remembers which timers they had passed.
    fn rewind_timers(&mut self, end: Cursor) {
        let backlogs = self.jobs.backlogs().clone();
        let with_timers = backlogs.iter().filter(|(_, backlog)| backlog.after.timer < backlog.through.timer);
        let mut fired = self.filter.fired.clone();
        fired.retain(|fired| self.has_yet_to_pass(fired) || fired.through > end.timer);
        fired.push(FiredTimers {
            last_index: end.index,
            through: self.scanned.timer,
            groups: with_timers.map(|(group, backlog)| (*group, backlog.after.timer)).collect(),
        });
        Arc::make_mut(&mut self.filter).fired = fired;
        self.scanned = self.scanned.meet(end);
        for (group, Backlog { after, through, jobs }) in backlogs {
            self.jobs
                .set_backlog(group, Backlog { after: after.meet(end), through: through.meet(end), jobs });
        }
    }
}

impl Queues {
    /// Whether every queue has room for the record of one more rewind, to this position.
    pub(crate) fn can_rewind(&self, end: JobPosition) -> bool {
        self.by_name.values().all(|queue| {
            let needed =
                queue.filter.fired.iter().filter(|fired| queue.has_yet_to_pass(fired) || fired.through > end);
            queue.scanned.timer <= end || needed.count() < limits::CLOCK_REWINDS
        })
    }

    /// Follows the due clock back to `end`. Timers that have fired early do not fire again, and all others fire on time.
    pub(crate) fn rewind(&mut self, end: Cursor) {
        for queue in self.by_name.values_mut() {
            // A search before the rewind lacks the timers that are appended from now on.
            self.last_token += 1;
            queue.scan_epoch = self.last_token;
            for timer in queue.expedited.values_mut() {
                timer.after = timer.after.meet(end);
            }
            if queue.scanned.timer > end.timer {
                queue.rewind_timers(end);
            }
        }
    }
}
