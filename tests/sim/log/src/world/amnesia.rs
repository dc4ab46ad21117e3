//! Disks that forget acknowledged writes: lost WAL tails and rollbacks. Only the limits of docs: reference/reliability.md exclude one.

use super::World;
use crate::coverage::Rule;
use crate::disk_faults::DiskFault;
use crate::violation::Violation;
use crate::wal::WalDamage;
use std::collections::BTreeSet;
use synod_paxos::status::MemberState;
use synod_paxos::{DurableState, MemberId};

impl World {
    /// Replaces the volume of a stopped member by an older copy.
    pub fn restore(&mut self, id: MemberId) -> bool {
        let stopped = !self.is_running(id);
        let done =
            self.apply_disk_fault(id, DiskFault::RestoredCopy, |member| stopped && member.disk.restore());
        if done {
            self.note_rollback(id);
        }
        done
    }

    pub(super) fn note_rollback(&mut self, id: MemberId) {
        self.promises.forget(id);
        self.counters.on_data_loss(id);
        self.rollbacks.on_data_loss(id);
        self.rolled_back.insert(id);
    }

    /// Damages the end of a stopped member's WAL, unless a whole quorum would then have lost one vote.
    pub fn damage_wal(&mut self, id: MemberId, damage: WalDamage, chance: u64) -> bool {
        let Some(member) = self.members.get(&id).filter(|m| m.node.is_none()) else { return false };
        let lost = member.disk.votes_lost_by(damage, chance);
        if self.lost_tails.exceeds_limit(id, &lost) {
            return false;
        }
        if !self.apply_disk_fault(id, DiskFault::DamagedWal, |m| m.disk.damage_wal(damage, chance)) {
            return false;
        }
        if !lost.is_empty() {
            self.coverage.count_rule(Rule::VoteLost);
        }
        self.lost_tails.on_loss(id, lost);
        if damage != WalDamage::TornSector {
            self.counters.on_lost_tail(id);
            self.rollbacks.on_data_loss(id);
        }
        true
    }

    /// Checks the disk on which a member has just started.
    pub(super) fn check_started_disk(&mut self, id: MemberId) -> Result<(), Violation> {
        let member = &self.members[&id];
        let state = member.disk.state();
        if self.rolled_back.contains(&id) {
            let witnesses = self.witnesses_against(state);
            self.rollbacks.on_start(id, member.clock.local_time(self.now), witnesses);
            return Ok(());
        }
        self.promises.check(id, state.promised)?;
        self.lost_tails.check_start(state)
    }

    /// The members that must remember higher counters than a process that has started on `shown` has.
    fn witnesses_against(&self, shown: &DurableState) -> BTreeSet<MemberId> {
        let mut witnesses = BTreeSet::new();
        // What a damaged WAL has taken from a peer is unknown until that peer starts.
        for peer in
            self.members.values().filter(|m| !m.destroyed && !m.disk.wal_damaged && m.id != shown.member)
        {
            let stored = peer.disk.state().peers.get(&shown.member).copied().unwrap_or_default();
            let written = stored.written.max(self.counters.required_write_counter(peer.id, shown.member));
            if stored.incarnation >= shown.incarnation || written > shown.written {
                witnesses.insert(peer.id);
            }
        }
        witnesses
    }

    /// Checks a member before its outputs are taken. A rollback that nobody could detect is beyond the guarantees, so its
    /// volume is destroyed before it sends anything as an active member, and the run continues without it.
    pub(super) fn check_amnesia(&mut self, id: MemberId) -> Result<(), Violation> {
        let Some(member) = self.members.get(&id) else { return Ok(()) };
        let Some(node) = &member.node else { return Ok(()) };
        let Some(system) = node.system() else { return Ok(()) };
        self.rollbacks.on_state(id, system);
        if self.rolled_back.contains(&id) && *node.member_state() == MemberState::Active {
            self.rollbacks.check_active(id, member.clock.local_time(self.now), system)?;
            self.coverage.count_rule(Rule::RollbackUndetectable);
            self.destroy(id)?;
        }
        Ok(())
    }
}
