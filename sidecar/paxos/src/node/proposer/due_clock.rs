//! The leader derives the due clock and the times of entries from the voters' clocks (docs: design/queues.md, "Delayed
//! jobs"; design/state.md, "Entry times").

use crate::log::due::ClockReading;
use crate::log::{ClockOperation, Command, Operation, Value, due};
use crate::node::Node;
use crate::types::{Instant, Time};
use alloc::vec::Vec;

/// The least step of the due clock while the disks are full, in microseconds. Each takes a slot of the reserve.
const FULL_DISK_STEP: u64 = 5_000_000;

/// What the leader knows of the wall clocks of the voters that have reported, itself included.
#[derive(Default)]
struct VoterClocks {
    /// The number of all voters.
    voters: usize,
    /// The last reported times. No clock shows less now, unless it was set back.
    reported: Vec<Time>,
    /// Those of the reported times that are recent.
    recent: Vec<Time>,
    /// The most that each clock can show now.
    estimates: Vec<Time>,
}

impl Node {
    fn voter_clocks(&self, now: Instant) -> Option<VoterClocks> {
        let (system, proposer) = (self.shared.system.as_ref()?, self.proposer.as_ref()?);
        let mut clocks = VoterClocks::default();
        for voter in system.configurations().at(self.shared.chosen_through.next()).voters() {
            clocks.voters += 1;
            let reading = if voter == self.shared.me {
                Some((self.wall, now))
            } else {
                proposer.progress.get(&voter).and_then(|peer| peer.wall)
            };
            let Some((time, requested)) = reading else { continue };
            clocks.reported.push(time);
            // The voter read its clock after the request, so that now shows no more than the sum.
            let age = now.since(requested);
            clocks.estimates.push(Time(time.0.saturating_add(due::micros(age))));
            if age <= self.shared.settings().timeout + self.shared.latency.round_trip(voter) {
                clocks.recent.push(time);
            }
        }
        Some(clocks)
    }

    /// The time by a majority of the voters' clocks; `None` while too few have reported. The leader's own clock is the most
    /// precise, so it is used as long as the reports agree with it.
    pub(super) fn agreed_time(&self, now: Instant) -> Option<Time> {
        inject!(EntryTimeByLeadersClock, return Some(self.wall));
        let VoterClocks { voters, reported, estimates, .. } = self.voter_clocks(now)?;
        match (due::majority_time(reported, voters), due::majority_time(estimates, voters)) {
            (Some(earliest), Some(latest)) => Some(self.wall.min(latest).max(earliest)),
            // A new leader need not wait for the reports if its clock hardly differs from the newest entry's time.
            _ => (!due::is_ahead(self.wall, self.shared.state().entry_time())).then_some(self.wall),
        }
    }

    /// Reads the clocks of the voters; `None` until a majority has answered a heartbeat.
    fn read_clocks(&mut self, now: Instant) -> Option<ClockReading> {
        let VoterClocks { voters, recent, estimates, .. } = self.voter_clocks(now)?;
        let (system, proposer) = (self.shared.system.as_ref()?, self.proposer.as_mut()?);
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
