//! What holds for the replicated state after every slot (docs: design/state.md, "Invariants"). Each part
//! states its own invariants, beside its fields.

use super::SystemState;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::model::{due, limits};
use core::time::Duration;

impl SystemState {
    /// Checks the invariants of every part, and those between the parts, in a time that is about linear in the state's size.
    ///
    /// The simulator, the fuzzers and `synod admin fsck` call this. Apply does not: all members would fail at the same slot.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        let end = self.end_point();
        self.configurations.check_invariants(self.applied)?;
        self.leaders.check_invariants(self.applied)?;
        self.chain.check_invariants(self.applied)?;
        self.trimming.check_invariants(&end)?;
        self.timeline.check_invariants(&end)?;
        self.overhead.check_invariants(&end)?;
        self.sessions.check_invariants(self.last_index, self.log_time)?;
        self.conflicts.check_invariants(self.last_index, self.settings.conflict_window)?;
        self.keys.check_invariants(self.last_index, self.log_time)?;
        self.consumers.check_invariants(self.last_index, self.log_time)?;
        self.checkpoints.check_invariants(self.last_index)?;
        self.machines.check_invariants(self.last_index)?;
        self.queues.check_invariants(self.due_end())?;
        self.locks.check_invariants()?;
        self.schedules.check_invariants(self.last_index)?;
        self.hold_limits.check_invariants(self.log_time)?;
        self.demotions.check_invariants(self.last_index)?;
        self.check_timer_invariants()?;
        self.check_history_invariants()
    }

    /// Checks the few invariants without which a decoded state is unsafe to use. The decoder does not check all: a state that
    /// violates another one must still load, or a bug would keep every member from starting.
    pub(crate) fn check_bounds(&self) -> Result<(), Violation> {
        const PART: &str = "state";
        for counter in [self.applied.0, self.last_index.0, self.stored_bytes, self.entry_time.0] {
            ensure_le!(PART, counter, limits::COUNTER);
        }
        ensure_le!(PART, self.log_time, Duration::from_nanos(u64::MAX));
        ensure!(PART, !self.configurations.all().is_empty(), "it has no configuration");
        self.conflicts.check_bounds(self.settings.conflict_window)?;
        self.machines.check_bounds()?;
        self.queues.check_bounds()
    }

    fn check_timer_invariants(&self) -> Result<(), Violation> {
        const PART: &str = "timers";
        let timers = self.timers;
        ensure_le!(PART, timers.last_index, self.last_index);
        ensure!(
            PART,
            (timers.last_index.0 > 0) == (timers.last_jiffy > 0),
            "{timers:?} has only half of a timer"
        );
        // Otherwise the leader would keep advancing the due clock, and no trim could pass unsealed entries.
        let are_all_due = timers.last_jiffy < due::jiffy_after(self.due_clock);
        ensure!(PART, timers.next_jiffy.is_none() || !are_all_due, "{timers:?} waits, although all are due");
        ensure_le!(PART, self.released_timers.len(), limits::GRANTS);
        for released_through in self.released_timers.values() {
            ensure_le!(PART, *released_through, self.last_index);
        }
        Ok(())
    }
}
