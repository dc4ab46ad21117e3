//! How queues and timers hold entries.

use crate::features::queues::Queue;
use crate::life_cycle::history::QueueHold;
use crate::model::due;
use crate::model::entry::JobPosition;
use crate::model::range::Range;
use crate::model::timers::TIMER_STEP;
use crate::state_machine::SystemState;
use crate::types::Time;
use alloc::vec::Vec;
use core::time::Duration;

impl SystemState {
    /// Whether the queue has lost no job to its grant's hold limit.
    pub(crate) fn is_queue_intact(&self, queue: &Queue) -> bool {
        queue.check_retained(self.history.manifest.min_reader_position()).is_ok()
    }

    /// The queues that may have unfinished jobs in `range`.
    pub(crate) fn queue_holds(&self, range: Range) -> Vec<QueueHold> {
        self.queues.all().values().filter_map(|queue| self.queue_hold(queue, range)).collect()
    }

    pub(crate) fn queue_hold(&self, queue: &Queue, range: Range) -> Option<QueueHold> {
        let records = queue.records_in(range);
        let may_have_jobs_without_records = self.oldest_pending(queue) < range.through;
        if records.is_empty() && !may_have_jobs_without_records {
            return None;
        }
        // A queue that has lost a job rejects all claims, so its other jobs are overdue too.
        let overdue_through =
            if self.is_queue_intact(queue) { self.overdue_through(&queue.owner) } else { self.last_index };
        // The hold on a timer begins when it is due. A limit may reach back before the clock's zero.
        let first_held_jiffy = match self.hold_limits.of(&queue.owner) {
            Some(hold) => due::jiffy_at(Time(self.due_clock.0.saturating_sub(due::micros(hold.limit)))),
            None => 0,
        };
        Some(QueueHold {
            id: queue.id,
            scanned: queue.scanned,
            backlogs: queue.jobs.backlogs().clone(),
            min_cursor: queue.min_cursor(),
            filter: queue.filter.clone(),
            records,
            overdue_through,
            first_held_jiffy,
        })
    }

    /// The stored bytes that retention would delete, and that have unfinished jobs or come after one.
    pub fn backlog_bytes(&self) -> u64 {
        let Some((newest_due, _)) = self.timeline.due_points().last() else { return 0 };
        let queues = self.queues.all().values().filter(|queue| self.is_queue_intact(queue));
        let finished_through = queues.map(Queue::finished_through).min().unwrap_or(newest_due.index);

        let last_finished = self.trimming.points.iter().rfind(|point| point.index <= finished_through);
        let start = last_finished.unwrap_or(&self.trimming.base);
        // The slots count for nothing if the queues, or the trim, are ahead of retention.
        let mut bytes = newest_due.stored_bytes.saturating_sub(start.stored_bytes);
        for file in &self.history.manifest.files {
            if file.expiry.held_by_queues.is_some() && file.through > finished_through {
                bytes += file.length;
            }
        }
        bytes
    }

    /// For how long the queue has held jobs in history files, where the entries around them are removed.
    pub(crate) fn sealed_job_hold(&self, queue: &Queue) -> Option<Duration> {
        if !self.is_queue_intact(queue) {
            return None;
        }
        self.ordinary_job_hold(queue).max(self.timer_hold(queue))
    }

    pub(crate) fn ordinary_job_hold(&self, queue: &Queue) -> Option<Duration> {
        let (trim_limit, scanned) = (queue.trim_limit(), queue.min_cursor().index);
        for file in &self.history.manifest.files {
            let Some(jobs) = file.expiry.held_by_queues else { continue };
            // A record with an old index may be a timer that has just become due. So records count only if the file names this queue.
            let finished_through =
                if file.expiry.queues.may_contain(queue.id) { trim_limit } else { scanned };
            if jobs.through > finished_through {
                return self.hold_duration(&queue.owner, jobs.after.max(finished_through));
            }
        }
        None
    }

    /// A timer is held from the later of two times: when it became due, and when its entry expired.
    pub(crate) fn timer_hold(&self, queue: &Queue) -> Option<Duration> {
        let lag = self.timer_lag(queue)?;
        // The cursor of an idle queue moves in steps, so a small lag does not mean that a timer waits.
        if due::micros(lag) <= due::jiffy_time(2 * TIMER_STEP).0 {
            return None;
        }
        let before_first_job = queue.filter.start().max(self.history.manifest.empty_through());
        Some(lag.min(self.hold_duration(&queue.owner, before_first_job)?))
    }

    /// For how long the oldest timer without a record may have been due, if the queue is a grant's and retention may expire it.
    pub(crate) fn timer_lag(&self, queue: &Queue) -> Option<Duration> {
        let (newest, _) = self.timeline.due_points().last()?;
        if queue.owner.is_none() || newest.index.min(self.timers.last_index) <= queue.filter.start() {
            return None;
        }
        let backlogs =
            queue.jobs.backlogs().values().filter(|backlog| backlog.after.timer < backlog.through.timer);
        let cursor = backlogs.map(|backlog| backlog.after.timer).fold(queue.scanned.timer, JobPosition::min);
        let is_behind = cursor < self.due_end().timer
            && self.timers.may_follow(queue.filter.start(), cursor)
            && self.is_queue_intact(queue);
        is_behind
            .then(|| Duration::from_micros(self.due_clock.0.saturating_sub(due::jiffy_time(cursor.jiffy).0)))
    }

    /// Whether any part of the log may have a timer that must be kept, so that none is dropped unread.
    pub(crate) fn has_unfinished_timers(&self) -> bool {
        if self.timers.next_jiffy.is_some() {
            return true;
        }
        if self.timers.last_index <= self.history.manifest.empty_through() {
            return false;
        }
        // All timers are due, but a queue may not have finished them.
        self.queues.all().values().any(|queue| {
            let may_have_pending = self.timers.may_follow(queue.filter.start(), queue.min_cursor().timer);
            let may_have_records = queue.trim_limit() < self.timers.last_index;
            may_have_pending || may_have_records
        })
    }
}
