//! How queues and timers hold entries.

use super::Holds;
use crate::life_cycle::LifeCycle;
use crate::life_cycle::history::QueueHold;
use crate::life_cycle::log_view::LogView;
use crate::model::due;
use crate::model::entry::JobPosition;
use crate::model::grants::Owner;
use crate::model::jobs::{Backlog, Cursor, JobFilter};
use crate::model::range::Range;
use crate::model::terms::TermHash;
use crate::model::timers::{TIMER_STEP, Timers};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// What the life cycle must know of one queue.
pub(crate) trait JobHolder {
    /// Tells the queue from an earlier one with the same name.
    fn id(&self) -> u64;
    /// Rises with each new queue and each seek, after which a queue may need entries again that it had finished.
    fn generation(&self) -> u64;
    fn owner(&self) -> &Owner;
    /// Decides which entries are its jobs.
    fn filter(&self) -> &Arc<JobFilter>;
    /// How far it has taken its jobs from the log.
    fn scanned(&self) -> Cursor;
    /// The jobs that its scan has skipped, by group.
    fn backlogs(&self) -> &BTreeMap<TermHash, Backlog>;
    /// The earliest of its own cursor and those of its backlogs.
    fn min_cursor(&self) -> Cursor;
    /// The indexes of its jobs, dead letters and expedited timers in `range`, ascending.
    fn records_in(&self, range: Range) -> Vec<Index>;
    /// The index up to which its workers have nothing left to do.
    fn finished_through(&self) -> Index;
    /// The highest index that it no longer needs, except for timers without a record. Dead letters count too.
    fn trim_limit(&self) -> Index;
    /// Whether it has lost no job, in a log whose readers cannot be before `min_reader_position`.
    fn is_intact(&self, min_reader_position: Index) -> bool;

    /// The queue has a record for each unfinished job up to this index.
    fn oldest_pending(&self, timers: Timers) -> Index {
        let (start, cursor) = (self.filter().start(), self.min_cursor());
        // A timer that the queue has not reached can be at any index.
        if timers.may_follow(start, cursor.timer) { start.min(cursor.index) } else { cursor.index }
    }
}

impl LifeCycle {
    /// Whether the queue has lost no job to its grant's hold limit.
    fn is_queue_intact(&self, queue: &impl JobHolder) -> bool {
        queue.is_intact(self.history.manifest.min_reader_position())
    }

    /// The queues that may have unfinished jobs in `range`.
    pub(in crate::life_cycle) fn queue_holds(
        &self,
        range: Range,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) -> Vec<QueueHold> {
        holds.queues().filter_map(|queue| self.queue_hold(queue, range, log)).collect()
    }

    fn queue_hold(&self, queue: &impl JobHolder, range: Range, log: &LogView<'_>) -> Option<QueueHold> {
        let records = queue.records_in(range);
        let may_have_jobs_without_records = queue.oldest_pending(log.timers) < range.through;
        if records.is_empty() && !may_have_jobs_without_records {
            return None;
        }
        // A queue that has lost a job rejects all claims, so its other jobs are overdue too.
        let overdue_through = if self.is_queue_intact(queue) {
            self.overdue_through(queue.owner(), log)
        } else {
            log.last_index
        };
        // The hold on a timer begins when it is due. A limit may reach back before the clock's zero.
        let first_held_jiffy = match self.hold_limits.of(queue.owner()) {
            Some(hold) => due::jiffy_at(Time(log.due_clock.0.saturating_sub(due::micros(hold.limit)))),
            None => 0,
        };
        Some(QueueHold {
            id: queue.id(),
            scanned: queue.scanned(),
            backlogs: queue.backlogs().clone(),
            min_cursor: queue.min_cursor(),
            filter: queue.filter().clone(),
            records,
            overdue_through,
            first_held_jiffy,
        })
    }

    /// The stored bytes that retention would delete, and that have unfinished jobs or come after one.
    pub(crate) fn backlog_bytes(&self, holds: &impl Holds) -> u64 {
        let Some((newest_due, _)) = self.timeline.due_points().last() else { return 0 };
        let queues = holds.queues().filter(|queue| self.is_queue_intact(*queue));
        let finished_through = queues.map(JobHolder::finished_through).min().unwrap_or(newest_due.index);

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
    pub(super) fn sealed_job_hold(&self, queue: &impl JobHolder, log: &LogView<'_>) -> Option<Duration> {
        if !self.is_queue_intact(queue) {
            return None;
        }
        self.ordinary_job_hold(queue, log).max(self.timer_hold(queue, log))
    }

    fn ordinary_job_hold(&self, queue: &impl JobHolder, log: &LogView<'_>) -> Option<Duration> {
        let (trim_limit, scanned) = (queue.trim_limit(), queue.min_cursor().index);
        for file in &self.history.manifest.files {
            let Some(jobs) = file.expiry.held_by_queues else { continue };
            // A record with an old index may be a timer that has just become due. So records count only if the file names this queue.
            let finished_through =
                if file.expiry.queues.may_contain(queue.id()) { trim_limit } else { scanned };
            if jobs.through > finished_through {
                return self.hold_duration(queue.owner(), jobs.after.max(finished_through), log);
            }
        }
        None
    }

    /// A timer is held from the later of two times: when it became due, and when its entry expired.
    fn timer_hold(&self, queue: &impl JobHolder, log: &LogView<'_>) -> Option<Duration> {
        let lag = self.timer_lag(queue, log)?;
        // The cursor of an idle queue moves in steps, so a small lag does not mean that a timer waits.
        if due::micros(lag) <= due::jiffy_time(2 * TIMER_STEP).0 {
            return None;
        }
        let before_first_job = queue.filter().start().max(self.history.manifest.empty_through());
        Some(lag.min(self.hold_duration(queue.owner(), before_first_job, log)?))
    }

    /// For how long the oldest timer without a record may have been due, if the queue is a grant's and retention may expire it.
    fn timer_lag(&self, queue: &impl JobHolder, log: &LogView<'_>) -> Option<Duration> {
        let (newest, _) = self.timeline.due_points().last()?;
        if queue.owner().is_none() || newest.index.min(log.timers.last_index) <= queue.filter().start() {
            return None;
        }
        let backlogs =
            queue.backlogs().values().filter(|backlog| backlog.after.timer < backlog.through.timer);
        let cursor =
            backlogs.map(|backlog| backlog.after.timer).fold(queue.scanned().timer, JobPosition::min);
        let is_behind = cursor < log.due_position
            && log.timers.may_follow(queue.filter().start(), cursor)
            && self.is_queue_intact(queue);
        is_behind
            .then(|| Duration::from_micros(log.due_clock.0.saturating_sub(due::jiffy_time(cursor.jiffy).0)))
    }

    /// Whether any part of the log may have a timer that must be kept, so that none is dropped unread.
    pub(in crate::life_cycle) fn has_unfinished_timers(&self, log: &LogView<'_>, holds: &impl Holds) -> bool {
        if log.timers.next_jiffy.is_some() {
            return true;
        }
        if log.timers.last_index <= self.history.manifest.empty_through() {
            return false;
        }
        // All timers are due, but a queue may not have finished them.
        holds.queues().any(|queue| {
            let may_have_pending = log.timers.may_follow(queue.filter().start(), queue.min_cursor().timer);
            let may_have_records = queue.trim_limit() < log.timers.last_index;
            may_have_pending || may_have_records
        })
    }

    /// Whether a grant's queue may have due timers that retention would remove. The due clock must then advance for the hold to end.
    pub(crate) fn does_grant_hold_timers(&self, log: &LogView<'_>, holds: &impl Holds) -> bool {
        holds.queues().any(|queue| self.timer_lag(queue, log).is_some())
    }
}
