//! The runs with workloads: their parameters, the turns of their actors, and the cleanup at their end.

use super::swarm::{InjectedFault, Swarm};
use super::{Event, FaultScheduler};
use crate::action::{Action, Actor, HistorySettings, StreamSettings};
use crate::mix::Mix;
use crate::random::{Random, nanos};
use crate::violation::Violation;
use std::time::Duration;
use synod_paxos::MemberId;
use synod_paxos::status::MemberState;

/// Permille of the seeds without streams that have workloads. The others spend their time on more faults of consensus.
const WORKLOAD_RUNS: u64 = 500;
/// The longest time between two turns of an actor.
const TURN_INTERVAL: Duration = Duration::from_millis(40);
/// The simulated time within which each property of the cleanup must hold.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(300);

impl Swarm {
    /// Gives the runs of some seeds a mix of workloads.
    #[must_use]
    pub fn with_random_workloads(mut self, seed: u64) -> Swarm {
        let random = &mut Random::new(seed.rotate_left(16));
        if self.streams.is_some() || !random.chance(WORKLOAD_RUNS) {
            return self;
        }
        let mut mix = Mix::draw(random);
        // The time is only right while a majority of the voters has a right clock.
        mix.has_wrong_clock &= *self.voters.start() >= 3;
        self.mix = Some(mix);
        // Snapshots would spread a state that differs.
        self.weights[InjectedFault::Diverge as usize] = 0;
        // The features need a leader for much of the time, and links that carry their requests.
        let calm = random.one_of(&[1, 3, 8]);
        self.leader_faults /= u64::from(calm);
        self.recovery_faults /= u64::from(calm);
        self.transition_faults /= u64::from(calm);
        self.fault_interval = (self.fault_interval.0 * calm, self.fault_interval.1 * calm);
        self.rate = self.rate.map(|rate| rate * 32);
        self.think = self.think.max(Duration::from_millis(1_000));
        self.checkpoints = 0;
        if let Some(space) = &mut self.space {
            space.size *= 4;
        }
        self
    }
}

/// Returns settings with which entries are sealed and expire within seconds, and the conflict window is overrun.
pub(super) fn draw_small_bounds(random: &mut Random) -> (StreamSettings, HistorySettings) {
    let streams = StreamSettings {
        conflict_window: random.one_of(&[8, 64, 256]),
        deduplication_window: nanos(Duration::from_secs(random.one_of(&[1, 4]))),
    };
    let age = random.chance(400).then(|| nanos(Duration::from_secs(1 + random.below(8))));
    (streams, HistorySettings { age, seal_bytes: 2_048 << random.below(5) })
}

impl FaultScheduler {
    fn give_turn(&mut self, member: MemberId, actor: Actor) -> Result<(), Violation> {
        if self.is_paused(member) {
            return Ok(());
        }
        let chance = self.random.bits();
        self.record(|| Action::Turn { member: member.0, actor, chance });
        self.world.take_turn(member, actor, chance)?;
        self.schedule_effects();
        Ok(())
    }

    /// Gives a turn to the maintenance of most members and to one client, and rarely disturbs the wall clocks.
    pub(super) fn give_turns(&mut self) -> Result<(), Violation> {
        let Some(Mix { has_wrong_clock, has_outages, .. }) = self.swarm.mix else { return Ok(()) };
        let pause = self.random.between(Duration::ZERO, TURN_INTERVAL);
        self.schedule(pause, Event::Turns);
        let mut members = self.world.running();
        for &member in &members {
            if self.random.chance(700) {
                self.give_turn(member, Actor::Maintenance)?;
            }
        }
        members.retain(|id| {
            self.world.node(*id).is_some_and(|node| *node.member_state() == MemberState::Active)
        });
        let Some(&member) = self.random.pick(&members).filter(|_| !self.settling) else { return Ok(()) };
        if has_wrong_clock && self.random.chance(10) {
            self.give_turn(MemberId(self.setup.bootstrap_members[0]), Actor::WrongClock)?;
        }
        if has_outages && self.random.chance(1) {
            self.give_turn(member, Actor::Outage)?;
        }
        self.give_turn(member, Actor::Client)
    }

    /// Requires the properties of [`crate::workloads::cleanup`], after [`FaultScheduler::heal`].
    pub(crate) fn check_workload_liveness(&mut self) -> Result<(), Violation> {
        let until = self.world.now + nanos(CLEANUP_TIMEOUT);
        while let Some(property) = self.world.workloads.as_ref().and_then(|workloads| workloads.awaited) {
            if self.world.now > until {
                return self.world.cleanup_timeout(property, &self.describe());
            }
            if let Some(leader) = self.serving_leader() {
                self.give_turn(leader, Actor::Cleanup)?;
            }
            self.run_for(TURN_INTERVAL / 2)?;
        }
        Ok(())
    }
}
