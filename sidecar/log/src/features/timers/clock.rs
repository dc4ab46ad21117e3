//! The due clock, and what the state knows of timers without having a record for any (docs: design/queues.md, "Delayed jobs").

use crate::features::queues::Queue;
use crate::model::entry::{Entry, JobPosition};
use crate::model::jobs::Cursor;
use crate::model::timers::{TIMER_STEP, Timers};
use crate::model::{due, limits};
use crate::state_machine::{ApplyError, SystemState};
use crate::types::{Index, Time};
use alloc::sync::Arc;
use minicbor::{Decode, Encode};

/// An operation on the due clock. No client can request one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ClockOperation {
    /// A majority of the voters has reached this time. The leader fills it in.
    #[n(0)]
    Advance(#[n(0)] Time),
    /// A majority of the voters has not passed this time, although the due clock has: their clocks were wrong.
    #[n(1)]
    Rewind(#[n(0)] Time),
    /// Reports the result of a search for the next timer.
    #[n(2)]
    Sleep {
        /// The jiffy at which the search began. A rewind to an earlier one voids the report.
        #[n(0)]
        from: u64,
        /// See [`Timers::next_jiffy`].
        #[n(1)]
        until: Option<u64>,
        /// The end of the search. A later timer voids the report.
        #[n(2)]
        checked: Index,
    },
}

impl SystemState {
    pub(crate) fn change_clock(&mut self, operation: ClockOperation) {
        match operation {
            ClockOperation::Advance(time) => self.due_clock = self.due_clock.max(time.min(Time::LATEST)),
            ClockOperation::Rewind(time) => self.rewind_clock(time),
            ClockOperation::Sleep { from, until, checked } => {
                let has_seen_all_timers =
                    self.timers.last_index <= checked && from <= self.due_end().timer.jiffy;
                inject!(SleepPastNewTimer, has_seen_all_timers = true);
                if has_seen_all_timers {
                    self.timers.next_jiffy = until;
                }
            }
        }
        if self.timers.last_jiffy < due::jiffy_after(self.due_clock) {
            self.timers.next_jiffy = None;
        }
    }

    /// Whether [`ClockOperation::Rewind`] would take effect.
    pub fn can_rewind_clock(&self, time: Time) -> bool {
        let end = JobPosition { jiffy: due::jiffy_after(time), index: Index(0) };
        time < self.due_clock && !self.is_demoted() && self.queues.can_rewind(end)
    }

    /// Schedules stay where they are: moving them back repeats the times of ticks, which an administrator must decide.
    fn rewind_clock(&mut self, time: Time) {
        if !self.can_rewind_clock(time) {
            return;
        }
        self.due_clock = time;
        let end = self.due_end();
        // The leader must search for the next timer again.
        self.timers.next_jiffy = Some(end.timer.jiffy);
        self.queues.rewind(end);
        // A timer keeps an idle stream alive only until these cursors pass it.
        let floors = Arc::make_mut(&mut self.history.removals.floors);
        if floors.categories.values().any(|floor| floor.timers.due > end.timer) {
            // An expiry that is in flight has taken timers for released that are now pending again.
            floors.note_change(self.last_index);
        }
        for floor in floors.categories.values_mut() {
            floor.timers.scanned = floor.timers.scanned.min(end.timer);
            floor.timers.due = floor.timers.due.min(end.timer);
        }
    }

    /// The time from which the leader must advance the due clock; `None` if nothing waits for it.
    pub fn next_wakeup(&self) -> Option<Time> {
        let timer =
            self.timers.next_jiffy.map(|jiffy| due::jiffy_time(jiffy.max(due::jiffy_after(self.due_clock))));
        let schedule = self.schedules.next_due(self.due_clock);
        // A grant's hold on due timers runs by this clock.
        let is_held = self.queues.all().values().any(|queue| self.timer_lag(queue).is_some());
        let hold = is_held.then(|| due::jiffy_time(due::jiffy_after(self.due_clock) + TIMER_STEP));
        [timer, schedule, hold].into_iter().flatten().min().filter(|_| !self.is_demoted())
    }

    /// The cursor that has passed all jobs that are due. No later entry is before it.
    pub fn due_end(&self) -> Cursor {
        let jiffy = due::jiffy_after(self.due_clock);
        inject!(TimerOneJiffyEarly, jiffy = jiffy + 1);
        Cursor { index: self.last_index, timer: JobPosition { jiffy, index: Index(0) } }
    }

    /// The summary of the timers after these entries are appended. Fails unless the leader has resolved their due times.
    pub(crate) fn timers_with(&self, entries: &[Entry]) -> Result<Timers, ApplyError> {
        let mut timers = self.timers;
        for (index, entry) in (self.last_index.next().0..).zip(entries).filter(|(_, entry)| entry.has_due()) {
            let jiffy = entry.due_jiffy();
            let is_behind = (1..due::jiffy_after(self.due_clock)).contains(&jiffy);
            inject!(TimerBehindDueClock, is_behind = false);
            if entry.due_time().is_none() || is_behind {
                return Err(ApplyError::Recheck);
            }
            if jiffy > 0 {
                (timers.last_index, timers.last_jiffy) = (Index(index), timers.last_jiffy.max(jiffy));
                timers.next_jiffy = Some(timers.next_jiffy.map_or(jiffy, |next| next.min(jiffy)));
            }
        }
        Ok(timers)
    }

    /// Lets the waiting timers of a released grant expire, unless they are jobs. Otherwise they could fill the disk for years.
    pub(crate) fn release_timers(&mut self, grant: &str) {
        if self.timers.next_jiffy.is_none() {
            return;
        }
        let released = &mut self.released_timers;
        if released.len() >= limits::GRANTS {
            let oldest = released.values().min().copied();
            released.retain(|_, index| Some(*index) != oldest);
        }
        released.insert(grant.into(), self.last_index);
        // A new version has every file examined again.
        let rules = Arc::make_mut(&mut self.history.rules);
        rules.version = rules.version.wrapping_add(1);
    }

    /// The queue has a record for each unfinished job up to this index.
    pub fn oldest_pending(&self, queue: &Queue) -> Index {
        let (start, cursor) = (queue.filter.start(), queue.min_cursor());
        // A timer that the queue has not reached can be at any index.
        if self.timers.may_follow(start, cursor.timer) { start.min(cursor.index) } else { cursor.index }
    }
}
