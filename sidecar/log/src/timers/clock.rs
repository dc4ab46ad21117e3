//! The due clock, and what the state knows of timers without having a record for any (docs: design/queues.md, "Delayed jobs").

use super::due;
use crate::entry::{Entry, JobPosition};
use crate::limits;
use crate::queues::{Cursor, Queue};
use crate::state_machine::{ApplyError, SystemState};
use crate::types::{Index, Time};
use alloc::sync::Arc;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The cursor of an idle queue follows the due clock in steps of this many jiffies, about a minute.
pub const TIMER_STEP: u64 = 1_024;

/// A summary of all timers that were ever appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timers {
    /// The highest index of a timer; 0 if there is none.
    #[n(0)]
    pub last_index: Index,
    /// The highest jiffy of a timer.
    #[n(1)]
    pub last_jiffy: u64,
    /// No waiting timer has an earlier jiffy; `None` if none waits. While this jiffy is due, the next one is unknown, and the
    /// leader advances the clock with each heartbeat.
    #[n(2)]
    pub next_jiffy: Option<u64>,
}

impl Timers {
    /// Whether a queue whose jobs come after `start` may have a timer after this position.
    pub fn may_follow(&self, start: Index, position: JobPosition) -> bool {
        self.last_index > start && self.last_jiffy >= position.jiffy
    }
}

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
