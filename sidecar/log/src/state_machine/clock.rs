//! Where the due clock meets the features that wait for it: queues, schedules and retention.

use super::SystemState;
use crate::features::queues::Queue;
use crate::features::timers::ClockOperation;
use crate::life_cycle::JobHolder;
use crate::model::due;
use crate::model::entry::JobPosition;
use crate::model::jobs::Cursor;
use crate::model::timers::TIMER_STEP;
use crate::types::{Index, Time};

impl SystemState {
    pub(super) fn change_clock(&mut self, operation: ClockOperation) {
        match operation {
            ClockOperation::Rewind(time) => self.rewind_clock(time),
            ClockOperation::Advance(_) | ClockOperation::Sleep { .. } => self.clock.apply(operation),
        }
    }

    /// Schedules stay where they are: moving them back repeats the times of ticks, which an administrator must decide.
    fn rewind_clock(&mut self, time: Time) {
        if !self.can_rewind_clock(time) {
            return;
        }
        self.clock.apply(ClockOperation::Rewind(time));
        let end = self.due_end();
        self.queues.rewind(end);
        self.life_cycle.note_clock_rewind(end.timer, self.last_index);
    }

    /// Whether [`ClockOperation::Rewind`] would take effect.
    pub fn can_rewind_clock(&self, time: Time) -> bool {
        let end = JobPosition { jiffy: due::jiffy_after(time), index: Index(0) };
        time < self.clock.reached() && !self.is_demoted() && self.queues.can_rewind(end)
    }

    /// The time from which the leader must advance the due clock; `None` if nothing waits for it.
    pub fn next_wakeup(&self) -> Option<Time> {
        let timer = self.clock.next_timer();
        let schedule = self.schedules.next_due(self.clock.reached());
        // A grant's hold on due timers runs by this clock.
        let has_timers = self.clock.timers().last_index > Index(0);
        let is_held = has_timers && self.life_cycle.does_grant_hold_timers(&self.log_view(), &self.holds());
        let hold = is_held.then(|| due::jiffy_time(due::jiffy_after(self.clock.reached()) + TIMER_STEP));
        [timer, schedule, hold].into_iter().flatten().min().filter(|_| !self.is_demoted())
    }

    /// The cursor that has passed all jobs that are due. No later entry is before it.
    pub fn due_end(&self) -> Cursor {
        Cursor { index: self.last_index, timer: self.clock.due_position() }
    }

    /// The queue has a record for each unfinished job up to this index.
    pub fn oldest_pending(&self, queue: &Queue) -> Index {
        queue.oldest_pending(self.clock.timers())
    }
}
