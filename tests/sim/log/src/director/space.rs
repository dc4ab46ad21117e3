//! Full disks and forgotten consumers, and the liveness properties that go with them (docs: reference/reliability.md, fault 11).
//!
//! The properties are checked when all other faults have ended, on the disks as the faults have left them:
//!
//! 1. While a quorum is up, requests other than appends are chosen, whichever disks are full. The same holds with one more
//!    voter down, or with its disk hung.
//! 2. Every member carries out a chosen trim, with or without space.
//! 3. Once no consumer and no retention holds the log back, at least half of every volume is free of old entries, although
//!    nothing more is appended.

use super::event::SpaceEvent;
use super::swarm::{InjectedFault, SpaceOptions, Swarm};
use super::{Event, FaultScheduler};
use crate::action::{Action, SpaceAction};
use crate::coverage::Rule;
use crate::disk_faults::DiskFault;
use crate::random::{Random, nanos};
use crate::violation::{Violation, violation};
use std::time::Duration;
use synod_log::SystemState;
use synod_paxos::MemberId;
use synod_paxos::space::SpaceLevel;
use synod_paxos::status::MemberState;

/// One seed in this many has small volumes, unless its entries are padded.
pub const SMALL_VOLUMES_ONE_IN: u64 = 7;
/// Simulated time within which each property must hold.
const DEADLINE: Duration = Duration::from_secs(60);
/// The name of the consumer that is never advanced.
const STALLED_CONSUMER: &str = "forgotten";

impl Swarm {
    /// Gives the runs of some seeds small volumes.
    #[must_use]
    pub fn with_random_volumes(mut self, seed: u64) -> Swarm {
        if self.padding > 0 || !seed.is_multiple_of(SMALL_VOLUMES_ONE_IN) {
            return self;
        }
        let mut random = Random::new(!seed);
        let size = (32 + 16 * random.below(3)) << 10;
        let (forgotten_consumer, lasting_files) = (random.chance(500), 250 * random.below(3));
        self.space = Some(SpaceOptions { size, forgotten_consumer, lasting_files });
        self.weights[InjectedFault::FullDisk as usize] = 2 * random.below(3);
        // Snapshots would spread a state that differs.
        self.weights[InjectedFault::Diverge as usize] = 0;
        // The sidecar saves no checkpoint on a full disk, so an old one is a cause that cannot be removed.
        self.checkpoints = 0;
        // Snapshot points are decided once per heartbeat interval. No real volume fills within a few of them.
        self.think = self.think.max(self.heartbeat * 4);
        self.reads = 100;
        if forgotten_consumer {
            // A consumer holds back only what a retention would delete.
            self.retention = self.retention.or(Some(8));
        }
        self
    }
}

impl FaultScheduler {
    fn apply_space_action(&mut self, member: MemberId, action: SpaceAction) -> Result<(), Violation> {
        self.record(|| Action::Space { member: member.0, action: action.clone() });
        self.world.apply_space_action(member, &action)?;
        self.schedule_effects();
        Ok(())
    }

    /// Sends an administrator's request to the leader, if there is one.
    pub(super) fn request(&mut self, action: impl FnOnce(u64) -> SpaceAction) -> Result<(), Violation> {
        let Some(leader) = self.serving_leader().filter(|id| !self.is_paused(*id)) else { return Ok(()) };
        let request = self.new_request();
        self.apply_space_action(leader, action(request.0))
    }

    pub(super) fn is_paused(&self, id: MemberId) -> bool {
        self.conditions.get(&id).is_some_and(|condition| condition.paused_until > self.world.now)
    }

    pub(super) fn leader_state(&self) -> Option<&SystemState> {
        self.world.node(self.serving_leader()?)?.system()
    }

    pub(super) fn handle_space_event(&mut self, event: &SpaceEvent) -> Result<(), Violation> {
        let Some(options) = self.swarm.space else { return Ok(()) };
        if let SpaceEvent::Free(member) = event {
            return if self.settling {
                Ok(())
            } else {
                self.apply_space_action(*member, SpaceAction::Fill(0))
            };
        }
        self.schedule(self.swarm.heartbeat, Event::Space(SpaceEvent::Measure));
        for id in self.world.running() {
            if !self.is_paused(id) {
                self.apply_space_action(id, SpaceAction::Measure)?;
            }
        }
        let is_missing = self
            .leader_state()
            .is_some_and(|system| !system.consumers().positions().contains_key(STALLED_CONSUMER));
        if options.forgotten_consumer && is_missing && !self.settling {
            self.request(|request| SpaceAction::AddConsumer { request, name: STALLED_CONSUMER.into() })?;
        }
        Ok(())
    }

    /// Lets another program fill a member's volume, up to the last byte or to just above the reserve.
    pub(super) fn fill_volume(&mut self, victim: MemberId, options: SpaceOptions) -> Result<(), Violation> {
        let left = self.random.below(self.world.volumes.reserve() * 5 / 4);
        let bytes = options.size.saturating_sub(self.world.log_bytes(victim) + left);
        self.world.coverage.count_fault(DiskFault::Full);
        if !self.random.chance(options.lasting_files) {
            let lasting = self.random.between(self.swarm.timeout, self.swarm.lasting * 4);
            self.schedule(lasting, Event::Space(SpaceEvent::Free(victim)));
        }
        self.apply_space_action(victim, SpaceAction::Fill(bytes))
    }

    /// Checks the properties of this module after [`FaultScheduler::heal`], then makes all volumes large.
    ///
    /// # Errors
    /// Returns the first violation.
    pub(crate) fn check_space_liveness(&mut self) -> Result<(), Violation> {
        let Some(options) = self.swarm.space else { return Ok(()) };
        if self.swarm.mix.is_some() {
            // History files take no space here, so the properties would not be those of a real volume.
            return self.apply_to_all_volumes(&SpaceAction::Grow);
        }
        self.require_progress("all up")?;
        self.require_progress_without_a_voter()?;
        self.release_retained_space()?;
        self.run_for(self.swarm.timeout * 3)?;
        self.require_eventually("every member applies a trim", |director| {
            let Some(trim) = director.leader_state().map(|system| system.trimming().base.slot) else {
                return Ok(false);
            };
            Ok(director
                .holds_for_all_members(|id| director.world.members[&id].disk.state().trim_through >= trim))
        })?;
        self.apply_to_all_volumes(&SpaceAction::Fill(0))?;
        self.require_eventually("space is freed once the cause is removed", |director| {
            Ok(director.holds_for_all_members(|id| director.world.trimmable_bytes(id) <= options.size / 2))
        })?;
        self.apply_to_all_volumes(&SpaceAction::Grow)
    }

    fn apply_to_all_volumes(&mut self, action: &SpaceAction) -> Result<(), Violation> {
        let members: Vec<MemberId> = self.world.members.keys().copied().collect();
        members.into_iter().try_for_each(|id| self.apply_space_action(id, action.clone()))
    }

    /// Whether there is a leader, and `holds` for every active member of its configuration.
    fn holds_for_all_members(&self, holds: impl Fn(MemberId) -> bool) -> bool {
        let is_active =
            |id: &MemberId| self.world.node(*id).is_some_and(|n| *n.member_state() == MemberState::Active);
        self.leader_state().is_some_and(|system| {
            system.configurations().latest().members.keys().copied().filter(is_active).all(holds)
        })
    }

    /// Lets time pass until `attempt` returns true.
    fn require_eventually(
        &mut self,
        property: &'static str,
        mut attempt: impl FnMut(&mut FaultScheduler) -> Result<bool, Violation>,
    ) -> Result<(), Violation> {
        let until = self.world.now + nanos(DEADLINE);
        while !attempt(self)? {
            if self.world.now > until {
                let world = &self.world;
                let disk = |id| format!("{id:?} {:?} {} bytes", world.volumes.level(id), world.log_bytes(id));
                let disks: Vec<String> = world.running().into_iter().map(disk).collect();
                let snapshot_points = self.leader_state().map(|system| system.trimming().points.len());
                return violation(
                    property,
                    format!("{disks:?}, marks {snapshot_points:?}; {}", self.describe()),
                );
            }
            if self.world.now + nanos(DEADLINE / 2) > until {
                self.grow_blocked_members()?;
            }
            self.run_for(self.swarm.timeout / 4)?;
        }
        Ok(())
    }

    /// Gives space to members that cannot finish their start without it. A member whose voters are gone must learn
    /// the newer ones before it votes, and the log may have to wait for it. This limit is known
    /// (docs: design/storage.md, "Full disks").
    fn grow_blocked_members(&mut self) -> Result<(), Violation> {
        for id in self.world.running() {
            let is_starting =
                self.world.node(id).is_some_and(|n| *n.member_state() == MemberState::Recovering);
            if is_starting && self.world.volumes.level(id) == SpaceLevel::Spent {
                self.apply_space_action(id, SpaceAction::Grow)?;
            }
        }
        Ok(())
    }

    /// Requires that a request which adds no entry is chosen: a new consumer `name`.
    fn require_progress(&mut self, name: &str) -> Result<(), Violation> {
        self.require_eventually("a quorum can repair its log, whichever disks are full", |director| {
            if director.leader_state().is_some_and(|system| system.consumers().positions().contains_key(name))
            {
                return Ok(true);
            }
            director
                .request(|request| SpaceAction::AddConsumer { request, name: name.into() })
                .map(|()| false)
        })
    }

    /// The same while a random voter is down or its disk hangs, if the others are a quorum. Clients continue for a while.
    fn require_progress_without_a_voter(&mut self) -> Result<(), Violation> {
        self.run_for(self.swarm.timeout * 2)?;
        let voters = self.world.configurations().pop().unwrap_or_default();
        let all_active = voters.iter().copied().filter(|id| !self.needs_replacement(*id)).all(|id| {
            self.world.node(id).is_some_and(|node| *node.member_state() != MemberState::Recovering)
        });
        let victim = self.random.pick(&voters).copied();
        let Some(victim) = victim.filter(|id| all_active && self.has_quorum_without(*id)) else {
            return Ok(());
        };
        self.world.coverage.count_rule(Rule::RepairWithoutAVoter);
        if self.random.chance(300) {
            self.note(victim, || "disk: hangs".into());
            self.machine_faults_mut(victim).stalled_until = u64::MAX;
        } else {
            self.crash(victim, false)?;
        }
        for client in (0..self.swarm.clients).cycle().take(12) {
            self.settling = false;
            let turn = self.step_client(client);
            self.settling = true;
            turn?;
            self.schedule_effects();
            self.run_for(self.swarm.heartbeat)?;
        }
        self.require_progress("one down")?;
        self.machine_faults_mut(victim).stalled_until = 0;
        self.crash(victim, false)?;
        self.schedule_effects();
        self.schedule(self.swarm.timeout, Event::Restart(victim));
        self.run_for(self.swarm.timeout * 2)
    }

    /// Does what the runbook says: removes all consumers, and lowers the retention.
    fn release_retained_space(&mut self) -> Result<(), Violation> {
        // A client's last request may still register its consumer or change the retention.
        self.run_for(self.swarm.client_timeouts.1)?;
        self.require_eventually("a quorum can repair its log, whichever disks are full", |director| {
            let Some(system) = director.leader_state() else { return Ok(false) };
            let names: Vec<String> = system.consumers().positions().keys().cloned().collect();
            let is_low = system.settings().retention.entries == Some(1);
            let is_done = names.is_empty() && is_low;
            for name in names {
                director.request(|request| SpaceAction::RemoveConsumer { request, name })?;
            }
            if !is_low {
                director.request(|request| SpaceAction::RetainOne { request })?;
            }
            Ok(is_done)
        })
    }
}
