//! The leader derives the due clock from the voters' clocks (docs: design/protocol.md, "Delayed jobs").

use crate::log::due::ClockReading;
use crate::log::{ClockOperation, Command, Operation, Value, due};
use crate::node::Node;
use crate::types::{Instant, Time};
use alloc::vec::Vec;

/// The least step of the due clock while the disks are full, in microseconds. Each takes a slot of the reserve.
const FULL_DISK_STEP: u64 = 5_000_000;

impl Node {
    /// Reads the clocks of the voters; `None` until a majority has answered a heartbeat.
    fn read_clocks(&mut self, now: Instant) -> Option<ClockReading> {
        let (system, proposer) = (self.shared.system.as_ref()?, self.proposer.as_mut()?);
        let configuration = system.configurations().at(self.shared.chosen_through.next());
        let (voters, mut recent, mut estimates) = (configuration.voters().count(), Vec::new(), Vec::new());
        for voter in configuration.voters() {
            let reading = if voter == self.shared.me {
                Some((self.wall, now))
            } else {
                proposer.progress.get(&voter).and_then(|peer| peer.wall)
            };
            let Some((time, requested)) = reading else { continue };
            // The voter read its clock after the request, so that now shows no more than the sum.
            let age = now.since(requested);
            estimates.push(Time(time.0.saturating_add(due::micros(age))));
            if age <= self.shared.settings().timeout + self.shared.latency.round_trip(voter) {
                recent.push(time);
            }
        }
        let mut reached = due::majority_time(recent, voters).unwrap_or_default();
        let delay_start = due::delay_start(estimates, voters)?;
        // A time that wrong clocks have left behind must not make new timers due. Until the rewind, apply rejects them.
        for earlier in [proposer.due_clock, system.due_clock()] {
            if !due::is_ahead(earlier, delay_start) {
                reached = reached.max(earlier);
            }
        }
        proposer.due_clock = reached;
        Some(ClockReading { reached, delay_start })
    }

    /// Fills in the due times of a batch. Apply rejects an append without them, and its client retries.
    pub(super) fn resolve_times(&mut self, now: Instant, commands: &mut [Command]) {
        if commands.iter().any(|command| command.operation.needs_clock())
            && let Some(clock) = self.read_clocks(now)
        {
            for command in commands {
                command.operation.resolve_times(clock);
            }
        }
    }

    /// The batch that advances the due clock, if the state waits for a time that has come, or that rewinds it.
    pub(super) fn due_clock_batch(&mut self, now: Instant) -> Option<Value> {
        let clock = self.read_clocks(now)?;
        // The rest of the reserve is for the slots that free space.
        if self.shared.space.is_spent() {
            return None;
        }
        let (system, ballot) = (self.shared.system.as_ref()?, self.proposer.as_ref()?.ballot);
        let batch = |operation| Value::internal_batch(ballot, [Operation::Clock(operation)]);
        if due::is_ahead(system.due_clock(), clock.delay_start) {
            return system
                .can_rewind_clock(clock.delay_start)
                .then(|| batch(ClockOperation::Rewind(clock.delay_start)));
        }
        let step = if self.shared.space.quorum_full { FULL_DISK_STEP } else { 0 };
        let wakeup = system.next_wakeup()?.max(Time(system.due_clock().0.saturating_add(step)));
        (clock.reached >= wakeup).then(|| batch(ClockOperation::Advance(clock.reached)))
    }
}
