//! Damage to the end of a member's WAL.

use super::swarm::InjectedFault;
use super::{Event, FaultScheduler};
use crate::action::Action;
use crate::violation::Violation;
use crate::wal::WalDamage;
use std::time::Duration;
use synod_paxos::MemberId;

impl FaultScheduler {
    /// Ends a process, and destroys the last record that it has made durable.
    pub(super) fn damage_wal(&mut self, victim: MemberId) -> Result<(), Violation> {
        // The record may also hold the counters by which an old copy is about to be quarantined.
        let is_needed = self.world.rolled_back.iter().any(|id| !self.needs_replacement(*id));
        if is_needed
            || self.is_impaired(victim)
            || !self.has_quorum_without(victim)
            || !self.others_are_healthy(victim)
        {
            return Ok(());
        }
        if self.random.chance(500) {
            return self.crash_with_minimal_quorum(victim, InjectedFault::DamageWal);
        }
        self.crash(victim, false)?;
        if let Some(&damage) = self.random.pick(&WalDamage::LOSSES) {
            self.apply_wal_damage(victim, damage);
        }
        let pause = self.random.between(Duration::from_millis(1), self.swarm.timeout);
        self.schedule(pause, Event::Restart(victim));
        self.maybe_stop_leader()
    }

    /// Stops as many followers as the quorum allows, and injects a fault at `victim` a little later, when its
    /// latest votes have no other holders than a bare quorum.
    fn crash_with_minimal_quorum(
        &mut self,
        victim: MemberId,
        trouble: InjectedFault,
    ) -> Result<(), Violation> {
        let (leader, voters) = (self.serving_leader(), self.world.configurations().pop().unwrap_or_default());
        let delay = self.random.between(self.swarm.heartbeat / 10, self.swarm.timeout);
        let followers = voters.iter().filter(|voter| **voter != victim && Some(**voter) != leader);
        for &follower in followers.take(voters.len().saturating_sub(1) / 2) {
            self.crash(follower, false)?;
            self.schedule(delay + self.swarm.heartbeat, Event::Restart(follower));
        }
        self.schedule(delay, Event::InjectFault(victim, Some(trouble)));
        Ok(())
    }

    /// Whether a power cut may leave every member undecided: all of them must be able to return.
    pub(super) fn can_tear_all_wals(&self) -> bool {
        let running = || self.world.members.values().filter(|m| m.node.is_some());
        let systems = running().filter_map(|m| m.node.as_ref()?.system());
        let Some(system) = systems.max_by_key(|system| system.applied) else { return false };
        // A member returns with the configurations that its disk knows to be in force.
        let oldest = running().map(|m| m.disk.state().chosen_through).min().unwrap_or_default();
        let mut members = system.configurations.from(oldest.next()).flat_map(|c| c.members.keys());
        self.swarm.weights[InjectedFault::DamageWal as usize] > 0 && members.all(|id| !self.is_impaired(*id))
    }

    /// Sometimes tears the write of a stopped member within a sector.
    pub(super) fn tear_sector(&mut self, id: MemberId) {
        if !self.is_impaired(id) && self.random.chance(600) {
            self.apply_wal_damage(id, WalDamage::TornSector);
        }
    }

    fn apply_wal_damage(&mut self, id: MemberId, damage: WalDamage) {
        let chance = self.random.bits();
        self.record(|| Action::DamageWal { member: id.0, damage, chance });
        self.world.damage_wal(id, damage, chance);
    }
}
