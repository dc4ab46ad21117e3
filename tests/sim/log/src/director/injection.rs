//! The faults that the director causes, one after the other, within what is survivable by design.

use super::duels::Duels;
use super::swarm::InjectedFault;
use super::{Condition, Event, FaultScheduler};
use crate::action::{Action, Command};
use crate::faults::Fault;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::state_machine::SystemState;
use synod_paxos::MemberId;
use synod_paxos::status::MemberState;

impl FaultScheduler {
    /// Causes a fault and schedules the next one.
    pub(crate) fn inject_next_fault(&mut self) -> Result<(), Violation> {
        if self.settling {
            return Ok(());
        }
        let pause = self.random.between(self.swarm.fault_interval.0, self.swarm.fault_interval.1);
        self.schedule(pause, Event::NextFault);
        let running = self.world.running();
        let Some(&victim) = self.random.pick(&running) else { return Ok(()) };
        if self.swarm.refusals > 0 && self.random.chance(self.swarm.refusals) {
            self.inject_proxy_refusals(victim);
        }
        if self.swarm.leader_faults > 0 && self.random.chance(self.swarm.leader_faults) {
            if let Some(leader) = self.serving_leader() {
                self.target_leader(leader);
            }
            return Ok(());
        }
        if self.swarm.duels > 0 && self.random.chance(self.swarm.duels) {
            self.depose_leader();
            return Ok(());
        }
        let Some(trouble) = self.swarm.draw_fault(&mut self.random) else { return Ok(()) };
        self.inject(victim, trouble)
    }

    /// Reacts to a state transition of a member: faults are most revealing while something is unfinished.
    pub(crate) fn on_transition(&mut self, member: MemberId) {
        if self.settling {
            return;
        }
        if self.network.has_stalled_streams() && self.random.chance(self.swarm.releases) {
            self.release(|(from, to)| from == member || to == member);
        }
        self.maybe_damage_wal_soon(member);
        if self.random.chance(self.swarm.transition_faults) {
            let soon = self.random.between(Duration::ZERO, self.swarm.near * 4);
            self.schedule(soon, Event::InjectFault(member, None));
        }
    }

    /// Causes a fault at a certain member.
    pub(crate) fn inject_at(
        &mut self,
        victim: MemberId,
        named: Option<InjectedFault>,
    ) -> Result<(), Violation> {
        if self.settling || !self.world.is_running(victim) {
            return Ok(());
        }
        match named.or_else(|| self.swarm.draw_fault(&mut self.random)) {
            Some(trouble) => self.inject(victim, trouble),
            None => Ok(()),
        }
    }

    fn inject(&mut self, victim: MemberId, trouble: InjectedFault) -> Result<(), Violation> {
        let running = self.world.running();
        if self.is_uninitialized(victim) {
            // The member is still unknown to the others: an operator would simply create another.
            return Ok(());
        }
        match trouble {
            InjectedFault::Crash => self.crash_and_restart(victim),
            InjectedFault::TornWrite => self.tear_write(victim),
            InjectedFault::PowerLoss => self.inject_power_loss(),
            InjectedFault::Isolate
            | InjectedFault::OneWay
            | InjectedFault::Split
            | InjectedFault::PartialCut
            | InjectedFault::Hub
            | InjectedFault::Chain => {
                self.partition(trouble, victim, &running);
                Ok(())
            }
            InjectedFault::LossyNetwork => {
                self.degrade_network();
                Ok(())
            }
            InjectedFault::SlowDisk | InjectedFault::StallDisk | InjectedFault::FailWrite => {
                self.inject_disk_fault(trouble, victim);
                Ok(())
            }
            InjectedFault::FullDisk => self.fill_disk(victim),
            InjectedFault::Flip | InjectedFault::Misdirect => self.damage_record(trouble, victim),
            InjectedFault::LoseSyncs => self.lose_syncs(victim),
            InjectedFault::OldCopy => self.save_or_restore_copy(victim),
            InjectedFault::DamageWal => self.damage_wal(victim),
            InjectedFault::StartCopy => {
                self.start_copy(victim);
                Ok(())
            }
            InjectedFault::Wipe => self.wipe_volume(victim),
            InjectedFault::Pause | InjectedFault::Suspend => {
                self.pause(trouble, victim);
                Ok(())
            }
            InjectedFault::Jump => {
                let by = self.random.between(Duration::from_millis(1), self.swarm.timeout * 3);
                let by = u64::try_from(by.as_nanos()).unwrap_or(0);
                self.record(|| Action::Jump { member: victim.0, by });
                self.world.jump_clock(victim, by).map(drop)
            }
            InjectedFault::Drain => self.drain(victim),
            InjectedFault::Hold => {
                self.hold(victim, &running);
                Ok(())
            }
            InjectedFault::Filter => {
                self.filter_links(victim, &running);
                Ok(())
            }
            InjectedFault::Flap => {
                self.begin_flapping(victim, &running);
                Ok(())
            }
            InjectedFault::Transfer => self.transfer_to_any_member(),
            InjectedFault::Diverge => self.diverge(victim),
        }
    }

    fn is_uninitialized(&self, id: MemberId) -> bool {
        let Some(member) = self.world.members.get(&id) else { return true };
        member.node.as_ref().is_some_and(|node| *node.member_state() == MemberState::Uninitialized)
    }

    /// Whether its volume is destroyed or quarantined, so that it must be replaced.
    pub(crate) fn needs_replacement(&self, id: MemberId) -> bool {
        self.world.members.get(&id).is_none_or(|m| m.destroyed || m.disk.state().quarantined.is_some())
    }

    /// Whether it may be unable to participate in a quorum for longer than a restart takes.
    pub(crate) fn is_impaired(&self, id: MemberId) -> bool {
        self.may_never_promise(id) || self.world.members[&id].disk.state().undecided
    }

    /// Whether it may give no promise, not even a flagged one, until a leader repairs or replaces it.
    pub(super) fn may_never_promise(&self, id: MemberId) -> bool {
        let Some(member) = self.world.members.get(&id) else { return true };
        self.needs_replacement(id)
            || member.disk.rollback_state().is_some()
            || self.world.rolled_back.contains(&id)
            || self.world.diverged.contains(&id)
            || !member.disk.damaged_slots().is_empty()
            || member.disk.has_bit_rot()
            || member.disk.wal_damaged
    }

    /// Whether every configuration in force or pending, and the one that the operator is about to make, has a
    /// quorum of healthy members without this one.
    pub(super) fn has_quorum_without(&self, id: MemberId) -> bool {
        let mut configurations = self.world.configurations();
        let Some(newest) = configurations.last().cloned() else { return false };
        let mut larger: BTreeSet<MemberId> = newest.iter().copied().collect();
        larger.extend(self.world.members.keys().copied().filter(|m| self.is_future_voter(*m)));
        // A member that knows less, or would after a restart, still needs a quorum of the configuration that
        // it knows.
        for member in self.world.members.values().filter(|m| !self.needs_replacement(m.id)) {
            let held = member.disk.rollback_state().unwrap_or(member.disk.state());
            let Ok(system) = SystemState::decode(held.system.clone()) else { continue };
            if system.configurations().latest().members.contains_key(&member.id) {
                let needed = system.configurations().from(held.chosen_through.next());
                configurations.extend(needed.map(|c| c.voters().collect::<Vec<_>>()));
            }
        }
        for voters in [newest, larger.into_iter().collect::<Vec<_>>()] {
            // In the worst case, healthy members are removed and lost ones remain.
            let stay = |m: &MemberId| *m == id || self.is_impaired(*m) || !self.operator.is_removing(*m);
            configurations.push(voters.iter().copied().filter(stay).collect());
            configurations.push(voters);
        }
        configurations.iter().all(|voters| {
            let healthy = voters.iter().filter(|v| **v != id && !self.is_impaired(**v)).count();
            healthy > voters.len() / 2
        })
    }

    /// Whether it is not a voter yet, but may become one.
    fn is_future_voter(&self, id: MemberId) -> bool {
        let learns = self.world.members.values().filter_map(|m| m.node.as_ref()?.system()).any(|system| {
            system.configurations().latest().members.get(&id).is_some_and(|member| !member.voter)
        });
        learns || self.operator.is_adding(id)
    }

    pub(crate) fn crash_and_restart(&mut self, victim: MemberId) -> Result<(), Violation> {
        self.crash(victim, false)?;
        let longest = self.swarm.timeout * if self.random.chance(300) { 6 } else { 1 };
        let pause = self.random.between(Duration::from_millis(1), longest);
        self.schedule(pause, Event::Restart(victim));
        Ok(())
    }

    /// Ends a process. Any prefix of its unfinished writes may be on disk.
    pub(crate) fn crash(&mut self, victim: MemberId, torn: bool) -> Result<(), Violation> {
        let syncing = self.world.members.get(&victim).map_or(0, |m| m.disk.syncing.len());
        let kept = match self.random.below(3) {
            0 => 0,
            1 => syncing,
            _ => usize::try_from(self.random.below(syncing as u64 + 1)).unwrap_or(0),
        };
        self.record(|| Action::Crash { member: victim.0, kept, torn });
        self.world.crash(victim, kept, torn).map(drop)
    }

    pub(crate) fn restart(&mut self, id: MemberId) -> Result<(), Violation> {
        let Some(member) = self.world.members.get(&id) else { return Ok(()) };
        if member.destroyed || member.node.is_some() {
            return Ok(());
        }
        let state = member.disk.state();
        if self.world.rolled_back.contains(&id) && state.genesis.is_none() && state.joined.is_none() {
            // It was rolled back to an empty volume, which the operator replaces.
            return self.destroy(id);
        }
        self.start(id)?;
        self.maybe_disturb_recovery(id);
        if !self.settling && self.random.chance(120) {
            let boot = self.world.members.get(&id).map_or(0, |m| m.boot);
            let soon = self.random.between(Duration::from_micros(100), Duration::from_millis(60));
            self.schedule(soon, Event::Crash(id, boot, true));
        }
        Ok(())
    }

    /// Restarts a halted member, after a person has checked it.
    pub(crate) fn restart_halted(&mut self, id: MemberId) -> Result<(), Violation> {
        let Some(member) = self.world.members.get(&id) else { return Ok(()) };
        let state = member.node.as_ref().map(|n| n.status(member.clock.local_time(self.world.now)).state);
        if matches!(state, Some(MemberState::Halted(_))) {
            self.crash(id, false)?;
            self.schedule(Duration::from_millis(1), Event::Restart(id));
        }
        Ok(())
    }

    fn inject_power_loss(&mut self) -> Result<(), Violation> {
        self.world.count_fault(Fault::PowerLoss);
        let tears = self.may_leave_all_undecided();
        for id in self.world.running() {
            self.crash(id, false)?;
            if tears {
                self.maybe_tear_wal(id);
            }
            let pause = self.random.between(self.swarm.timeout / 10, self.swarm.timeout);
            self.schedule(pause, Event::Restart(id));
        }
        Ok(())
    }

    fn pause(&mut self, trouble: InjectedFault, victim: MemberId) {
        let timeout = self.swarm.timeout;
        let (fault, span) = match trouble {
            InjectedFault::Pause => (Fault::Pause, (timeout / 50, timeout * 3 / 2)),
            _ => (Fault::Suspend, (timeout * 2, timeout * 8)),
        };
        self.world.count_fault(fault);
        let span = self.random.between(span.0, span.1);
        let until = self.world.now + u64::try_from(span.as_nanos()).unwrap_or(0);
        self.machine_faults_mut(victim).paused_until = until;
        self.note(victim, || format!("{} for {} ms", fault.name(), span.as_millis()));
        if fault == Fault::Suspend {
            for peer in self.world.running() {
                if peer != victim {
                    let delay = self.random.between(timeout / 2, timeout * 2);
                    self.schedule(delay, Event::Connection { at: peer, peer: victim, is_up: false });
                    self.schedule(span + delay, Event::Connection { at: peer, peer: victim, is_up: true });
                }
            }
        }
    }

    fn drain(&mut self, victim: MemberId) -> Result<(), Violation> {
        self.world.count_fault(Fault::Drain);
        self.admin(victim, Command::PrepareStop)?;
        // A drain may be cancelled: the member stays, and must not wait forever for a stop.
        if self.random.chance(250) {
            return Ok(());
        }
        let boot = self.world.members.get(&victim).map_or(0, |m| m.boot);
        let grace = self.random.between(self.swarm.timeout / 10, self.swarm.timeout * 2);
        self.schedule(grace, Event::Crash(victim, boot, false));
        Ok(())
    }

    /// Repairs everything: the network, machines and disks. Starts stopped members.
    pub(crate) fn heal(&mut self) -> Result<(), Violation> {
        self.settling = true;
        self.duels = Duels::default();
        self.release(|_| true);
        self.network.heal();
        self.environment = None;
        let members: Vec<MemberId> = self.world.members.keys().copied().collect();
        for id in &members {
            *self.machine_faults_mut(*id) = Condition::default();
            self.record(|| Action::KeepSyncs { member: id.0 });
            if let Some(member) = self.world.members.get_mut(id) {
                member.disk.restore_syncs();
            }
        }
        self.note(MemberId::NONE, || "all faults are healed".into());
        for id in &members {
            self.schedule(Duration::ZERO, Event::Restart(*id));
            if self.world.is_running(*id) {
                self.connect(*id);
            }
        }
        Ok(())
    }
}
