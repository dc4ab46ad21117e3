//! Faults of members' disks, within what is survivable by design.

use super::swarm::InjectedFault;
use super::{Event, FaultScheduler};
use crate::action::Action;
use crate::disk_faults::DiskFault;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_paxos::{MemberId, Slot};

impl FaultScheduler {
    pub(super) fn tear_write(&mut self, victim: MemberId) -> Result<(), Violation> {
        let member = self.world.members.get(&victim);
        if !self.has_quorum_without(victim) || member.is_none_or(|m| m.disk.syncing.is_empty()) {
            return Ok(());
        }
        self.crash(victim, true)?;
        let pause = self.random.between(Duration::from_millis(1), self.swarm.timeout * 2);
        self.schedule(pause, Event::Restart(victim));
        Ok(())
    }

    pub(super) fn inject_disk_fault(&mut self, trouble: InjectedFault, victim: MemberId) {
        let (now, timeout) = (self.world.now, self.swarm.timeout);
        let lasting = self.random.between(timeout / 5, self.swarm.lasting);
        let until = now + u64::try_from(lasting.as_nanos()).unwrap_or(0);
        let floor = self.random.between(timeout / 100, timeout / 2);
        let condition = self.machine_faults_mut(victim);
        let fault = match trouble {
            InjectedFault::SlowDisk => {
                condition.sync_floor = floor;
                DiskFault::Slow
            }
            InjectedFault::StallDisk => {
                condition.stalled_until = until;
                DiskFault::Stalled
            }
            _ => {
                condition.fails = true;
                DiskFault::FailedWrite
            }
        };
        if trouble != InjectedFault::FailWrite {
            self.world.coverage.count_fault(fault);
            self.schedule(lasting, Event::DiskRecovered(victim));
        }
        self.note(victim, || format!("disk: {}", fault.name()));
    }

    /// Ends the current transaction: it becomes durable, or it fails and ends the process.
    pub(crate) fn finish_sync(&mut self, member: MemberId) -> Result<(), Violation> {
        if self.conditions.get(&member).is_some_and(|c| c.fails) {
            self.machine_faults_mut(member).fails = false;
            self.world.coverage.count_fault(DiskFault::FailedWrite);
            return self.crash_and_restart(member);
        }
        self.record(|| Action::Synced { member: member.0 });
        self.world.complete_sync(member).map(drop)
    }

    pub(super) fn fill_disk(&mut self, victim: MemberId) -> Result<(), Violation> {
        if let Some(options) = self.swarm.space {
            return self.fill_volume(victim, options);
        }
        let lasting = self.random.between(self.swarm.timeout / 5, self.swarm.lasting);
        self.machine_faults_mut(victim).full = true;
        self.world.coverage.count_fault(DiskFault::Full);
        self.note(victim, || "disk: full".into());
        self.schedule(lasting, Event::DiskRecovered(victim));
        if self.random.chance(250) {
            // It cannot start again before there is space.
            self.world.coverage.count_fault(DiskFault::FullBeyondReserve);
            self.crash(victim, false)?;
            self.schedule(lasting, Event::Restart(victim));
        }
        Ok(())
    }

    /// Damages or overwrites a record of one member, if no other member's record of that slot is damaged.
    pub(super) fn damage_record(
        &mut self,
        trouble: InjectedFault,
        victim: MemberId,
    ) -> Result<(), Violation> {
        if !self.has_quorum_without(victim) {
            return Ok(());
        }
        if self.setup.files {
            return self.flip_bits(victim);
        }
        let Some(member) = self.world.members.get(&victim) else { return Ok(()) };
        let slots: Vec<Slot> = match self.random.chance(700) {
            // Prefer the records that matter: those that a start reads.
            true => {
                member.disk.records().range(member.disk.state().applied.next()..).map(|(s, _)| *s).collect()
            }
            false => member.disk.records().keys().copied().collect(),
        };
        let (Some(&slot), Some(&other)) = (self.random.pick(&slots), self.random.pick(&slots)) else {
            return Ok(());
        };
        let elsewhere = self.world.members.values().any(|m| m.disk.damaged_slots().contains(&slot));
        if elsewhere {
            return Ok(());
        }
        if trouble == InjectedFault::Flip {
            self.flip_record_bit(victim, slot);
        } else if slot != other {
            self.record(|| Action::Misdirect { member: victim.0, slot: other.0, over: slot.0 });
            self.world.apply_disk_fault(victim, DiskFault::MisdirectedWrite, |m| {
                m.disk.misdirect_write(other, slot)
            });
        }
        match self.random.below(10) {
            // Usually the damage is found when the member restarts.
            0..5 => self.crash_and_restart(victim),
            5..7 => {
                self.record(|| Action::Scrub { member: victim.0, slot: slot.0 });
                self.world.scrub(victim, slot).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Flips bits in the files of one member, usually while it is stopped. No other member's files are
    /// damaged before this one is destroyed.
    fn flip_bits(&mut self, victim: MemberId) -> Result<(), Violation> {
        let other = self.rotten.filter(|rotten| *rotten != victim);
        let stays = |id: &MemberId| self.world.members.get(id).is_some_and(|member| !member.destroyed);
        if other.as_ref().is_some_and(stays) {
            return Ok(());
        }
        self.rotten = Some(victim);
        let is_stopped = self.random.chance(600);
        if is_stopped {
            self.crash_and_restart(victim)?;
        }
        for _ in 0..1 + self.random.below(3) {
            let chance = self.random.below(u64::MAX);
            self.record(|| Action::FlipByte { member: victim.0, chance });
            self.world.apply_disk_fault(victim, DiskFault::FlippedByte, |m| m.disk.flip_byte(chance));
        }
        if !is_stopped && self.random.chance(500) {
            self.record(|| Action::Scrub { member: victim.0, slot: 0 });
            self.world.scrub(victim, Slot(0))?;
        }
        Ok(())
    }

    /// Flips a bit of a stored record, or removes the record.
    fn flip_record_bit(&mut self, victim: MemberId, slot: Slot) {
        let member = victim.0;
        let known = self.world.members.get(&victim).is_some_and(|m| slot <= m.disk.state().chosen_through);
        match self.random.below(4) {
            0 => {
                self.record(|| Action::FlipFlag { member, slot: slot.0 });
                self.world
                    .apply_disk_fault(victim, DiskFault::FlippedFlag, |m| m.disk.flip_chosen_flag(slot));
            }
            1 if known => {
                self.record(|| Action::Lose { member, slot: slot.0 });
                self.world.apply_disk_fault(victim, DiskFault::LostRecord, |m| m.disk.lose_record(slot));
            }
            _ => {
                self.record(|| Action::Flip { member, slot: slot.0 });
                self.world.apply_disk_fault(victim, DiskFault::FlippedRecord, |m| m.disk.damage_record(slot));
            }
        }
    }

    /// Starts a second process on a copy of a member's volume.
    pub(super) fn start_copy(&mut self, victim: MemberId) {
        let seed = self.random.bits();
        self.record(|| Action::StartCopy { member: victim.0, seed });
        self.world.start_copy(victim, seed);
    }

    fn others_are_healthy(&self, id: MemberId) -> bool {
        let voters: BTreeSet<MemberId> = self.world.configurations().into_iter().flatten().collect();
        voters.iter().all(|v| *v == id || !self.is_impaired(*v))
    }

    pub(super) fn wipe_volume(&mut self, victim: MemberId) -> Result<(), Violation> {
        if self.has_quorum_without(victim) && self.swarm.operator.is_some() {
            self.world.coverage.count_fault(DiskFault::Wiped);
            self.destroy(victim)?;
        }
        Ok(())
    }

    /// Changes a member's state while it is stopped.
    pub(super) fn diverge(&mut self, victim: MemberId) -> Result<(), Violation> {
        // With real files it would be a fault of the engine.
        if self.setup.files || !self.has_quorum_without(victim) || !self.others_are_healthy(victim) {
            return Ok(());
        }
        self.crash_and_restart(victim)?;
        self.record(|| Action::Diverge { member: victim.0 });
        self.world.diverge(victim);
        Ok(())
    }
}
