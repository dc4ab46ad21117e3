//! What holds for the replicated state after every slot (docs: design/state.md, "Invariants"). Each part
//! states its own invariants, beside its fields.

use super::SystemState;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use core::time::Duration;

impl SystemState {
    /// Checks the invariants of every part, and those between the parts, in a time that is about linear in the state's size.
    ///
    /// The simulator, the fuzzers and `synod admin fsck` call this. Apply does not: all members would fail at the same slot.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        self.configurations.check_invariants(self.applied)?;
        self.leaders.check_invariants(self.applied)?;
        self.chain.check_invariants(self.applied)?;
        self.sessions.check_invariants(self.last_index, self.log_time)?;
        self.conflicts.check_invariants(self.last_index, self.settings.conflict_window)?;
        self.keys.check_invariants(self.last_index, self.log_time)?;
        self.consumers.check_invariants(self.last_index, self.log_time)?;
        self.checkpoints.check_invariants(self.last_index)?;
        self.machines.check_invariants(self.last_index)?;
        self.queues.check_invariants(self.due_end())?;
        self.locks.check_invariants()?;
        self.schedules.check_invariants(self.last_index)?;
        self.demotions.check_invariants(self.last_index)?;
        self.clock.check_invariants(self.last_index)?;
        self.life_cycle.check_invariants(&self.log_view())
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
}
