//! Disks that forget acknowledged writes: lost WAL tails, lost syncs and old copies.
//!
//! Nothing here asks whether the protocol is expected to cope: `world/amnesia.rs` applies the documented limits. A run that
//! must converge at its end keeps a quorum. The others do not, and check only safety.

use super::swarm::{InjectedFault, Mode, Swarm};
use super::{Event, FaultScheduler};
use crate::action::Action;
use crate::random::Random;
use crate::violation::Violation;
use crate::wal::WalDamage;
use std::time::Duration;
use synod_paxos::{MemberId, Message};

/// Permille of seeds that concentrate on these faults.
const AMNESIA_RUNS: u64 = 250;

impl Swarm {
    /// Makes the runs of some seeds concentrate on recovery, in logs that grow from one voter and shrink to one.
    #[must_use]
    pub fn with_random_amnesia(mut self, seed: u64) -> Swarm {
        let mut random = Random::new(seed.rotate_left(32));
        if !random.chance(AMNESIA_RUNS) {
            return self;
        }
        self.recovery_faults = 200 + 200 * random.below(3);
        self.weights[InjectedFault::DamageWal as usize] = 10 + random.below(40);
        self.weights[InjectedFault::OldCopy as usize] = 4 * random.below(3);
        self.weights[InjectedFault::PowerLoss as usize] += 2;
        // Only a quorum that agrees can tell which member has diverged.
        self.weights[InjectedFault::Diverge as usize] = 0;
        self.bootstrap_members = self.bootstrap_members.min(5);
        // The tail of an idle member has no votes.
        self.think = self.think.min(self.heartbeat * 2);
        if random.chance(500) {
            self.voters = 1..=4;
            self.bootstrap_members = if random.chance(700) { 1 } else { 2 };
            self.operator = Some(self.timeout / 4);
        }
        self
    }
}

impl FaultScheduler {
    /// Whether the run can afford that `victim` never votes again.
    fn may_lose(&self, victim: MemberId) -> bool {
        self.swarm.mode == Mode::Unbounded || self.has_quorum_without(victim)
    }

    /// Whether the run can afford any number of undecided members. An election may then need every voter.
    pub(super) fn may_leave_all_undecided(&self) -> bool {
        if self.swarm.weights[InjectedFault::DamageWal as usize] == 0 {
            return false;
        }
        if self.swarm.mode == Mode::Unbounded {
            return true;
        }
        let running = || self.world.members.values().filter(|m| m.node.is_some());
        let systems = running().filter_map(|m| m.node.as_ref()?.system());
        let Some(system) = systems.max_by_key(|system| system.applied()) else { return false };
        // A member returns with the configurations that its disk knows to be in force.
        let oldest = running().map(|m| m.disk.state().chosen_through).min().unwrap_or_default();
        let mut members = system.configurations().from(oldest.next()).flat_map(|c| c.members.keys());
        members.all(|id| !self.may_never_promise(*id))
    }

    /// The kinds of damage to the WAL of `victim` that the run can afford.
    fn affordable_wal_damage(&self, victim: MemberId) -> &'static [WalDamage] {
        if self.may_lose(victim) {
            &WalDamage::LOSSES
        } else if self.may_leave_all_undecided() {
            self.healable_wal_damage()
        } else {
            &[]
        }
    }

    /// The kinds of damage after which a member starts. Real files have a witness, which may reveal a longer lost tail.
    fn healable_wal_damage(&self) -> &'static [WalDamage] {
        match self.setup.files {
            true => &[WalDamage::TornSector, WalDamage::Flip],
            false => &[WalDamage::TornSector, WalDamage::Flip, WalDamage::ZeroTail],
        }
    }

    /// Ends a process, and destroys the last records that it has made durable.
    pub(super) fn damage_wal(&mut self, victim: MemberId) -> Result<(), Violation> {
        let kinds = self.affordable_wal_damage(victim);
        let Some(&damage) = self.random.pick(kinds) else { return Ok(()) };
        if self.random.chance(300) {
            return self.crash_with_minimal_quorum(victim, InjectedFault::DamageWal);
        }
        if self.random.chance(self.swarm.recovery_faults / 2) {
            self.damage_wal_beside_stalled_disks(victim);
            return Ok(());
        }
        self.crash(victim, false)?;
        self.apply_wal_damage(victim, damage);
        // After a quick restart, messages from before the crash are still in transit.
        let longest = if self.random.chance(500) { self.swarm.heartbeat / 4 } else { self.swarm.timeout };
        let pause = self.random.between(Duration::from_millis(1), longest);
        self.schedule(pause, Event::Restart(victim));
        self.maybe_stop_leader()
    }

    /// Stalls all other disks, and damages the WAL of `victim` a little later, when its latest votes are in open slots.
    fn damage_wal_beside_stalled_disks(&mut self, victim: MemberId) {
        for other in self.world.running().into_iter().filter(|other| *other != victim) {
            self.inject_disk_fault(InjectedFault::StallDisk, other);
        }
        let delay = self.random.between(self.swarm.sync, self.swarm.heartbeat * 3);
        self.schedule(delay, Event::InjectFault(victim, Some(InjectedFault::DamageWal)));
    }

    /// Sometimes damages the WAL of a member right after a transition, when its tail has more than votes.
    pub(super) fn maybe_damage_wal_soon(&mut self, id: MemberId) {
        if self.swarm.recovery_faults > 0 && self.random.chance(self.swarm.recovery_faults / 5) {
            let soon = self.random.between(Duration::ZERO, self.swarm.sync * 2 + self.swarm.near);
            self.schedule(soon, Event::InjectFault(id, Some(InjectedFault::DamageWal)));
        }
    }

    /// Sometimes returns the delay of a duplicate that is late enough to reach the receiver's next process.
    pub(super) fn draw_late_duplicate(&mut self, message: &Message) -> Option<Duration> {
        // A member that has just started acts mostly on these.
        let is_preferred = matches!(message, Message::Heartbeat(_) | Message::Welcome(_));
        let rate =
            if is_preferred { self.swarm.recovery_faults * 3 / 2 } else { self.swarm.recovery_faults / 20 };
        let is_duplicated = rate > 0 && !self.settling && self.random.chance(rate);
        is_duplicated.then(|| self.random.between(self.swarm.heartbeat, self.swarm.timeout))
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

    /// Sometimes damages the WAL of a member that has lost power, or whose volume was copied while it was written.
    pub(super) fn maybe_tear_wal(&mut self, id: MemberId) {
        let kinds = self.healable_wal_damage();
        if self.random.chance(600)
            && let Some(&damage) = self.random.pick(kinds)
        {
            self.apply_wal_damage(id, damage);
        }
    }

    /// Aims a further fault at a member that has just started on a disk with amnesia, or at a peer that it needs.
    pub(super) fn maybe_disturb_recovery(&mut self, id: MemberId) {
        let is_recovering =
            self.world.rolled_back.contains(&id) || self.world.members[&id].disk.state().undecided;
        if !is_recovering || !self.random.chance(self.swarm.recovery_faults) {
            return;
        }
        let any = self.random.pick(&self.world.running()).copied();
        let targets = [Some(id), self.serving_leader(), any];
        if let Some(&Some(target)) = self.random.pick(&targets) {
            let soon = self.random.between(Duration::ZERO, self.swarm.heartbeat * 4);
            self.schedule(soon, Event::InjectFault(target, None));
        }
    }

    /// Makes the disk acknowledge syncs that are not durable; usually a crash soon reveals it.
    pub(super) fn lose_syncs(&mut self, victim: MemberId) -> Result<(), Violation> {
        if !self.may_lose(victim) {
            return Ok(());
        }
        self.record(|| Action::LoseSyncs { member: victim.0 });
        if let Some(member) = self.world.members.get_mut(&victim) {
            member.disk.lose_syncs();
        }
        self.note(victim, || "disk: syncs are lost from now on".into());
        let boot = self.world.members.get(&victim).map_or(0, |m| m.boot);
        let soon = self.random.between(self.swarm.timeout / 10, self.swarm.timeout * 3);
        self.schedule(soon, Event::Crash(victim, boot, false));
        Ok(())
    }

    /// Sometimes copies the volume of a member that is about to join or to form the cluster.
    pub(super) fn maybe_copy_new_volume(&mut self, id: MemberId) {
        if self.swarm.recovery_faults > 0 && self.random.chance(500) {
            let soon = self.random.between(Duration::ZERO, self.swarm.sync + Duration::from_millis(20));
            self.schedule(soon, Event::CopyVolume(id));
        }
    }

    /// Saves a copy of a member's volume. A copy without a cluster would be a wiped volume, which is another fault.
    pub(super) fn copy_volume(&mut self, id: MemberId) {
        let Some(member) = self.world.members.get_mut(&id) else { return };
        let state = member.disk.state();
        if member.node.is_some() && (state.genesis.is_some() || state.joined.is_some()) {
            member.disk.save_copy();
            self.record(|| Action::Copy { member: id.0 });
        }
    }

    /// Saves a copy of a member's volume, or replaces the volume by an earlier copy.
    pub(super) fn save_or_restore_copy(&mut self, victim: MemberId) -> Result<(), Violation> {
        if self.world.members[&victim].disk.copy().is_none() || self.random.chance(300) {
            self.copy_volume(victim);
            if self.random.chance(400) {
                // A backup that is restored soon lacks little.
                let soon = self.random.between(Duration::from_millis(1), self.swarm.timeout);
                self.schedule(soon, Event::InjectFault(victim, Some(InjectedFault::OldCopy)));
            }
            return Ok(());
        }
        if !self.may_lose(victim) {
            return Ok(());
        }
        self.crash(victim, false)?;
        self.record(|| Action::Restore { member: victim.0 });
        self.world.restore(victim);
        if self.random.chance(300) {
            self.maybe_tear_wal(victim);
        }
        let pause = self.random.between(Duration::from_millis(1), self.swarm.timeout);
        self.schedule(pause, Event::Restart(victim));
        self.maybe_stop_leader()
    }

    /// Sometimes stops the leader for longer than a handshake waits: it knows most about a disk that has just lost
    /// something.
    fn maybe_stop_leader(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.serving_leader().filter(|_| self.random.chance(400)) else { return Ok(()) };
        self.crash(leader, false)?;
        let pause = self.random.between(Duration::from_millis(1), self.swarm.timeout * 8);
        self.schedule(pause, Event::Restart(leader));
        Ok(())
    }

    fn apply_wal_damage(&mut self, id: MemberId, damage: WalDamage) {
        let chance = self.random.bits();
        self.record(|| Action::DamageWal { member: id.0, damage, chance });
        self.world.damage_wal(id, damage, chance);
    }
}
