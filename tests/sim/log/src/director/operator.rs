//! The simulated operator: adds, promotes, removes and replaces members, one step at a time, and transfers
//! leadership.

use super::{Event, FaultScheduler};
use crate::action::{Action, Change, Command};
use crate::faults::Fault;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::limits;
use synod_paxos::MemberId;
use synod_paxos::status::Role;

/// The operator's state. It decides by the statuses that it can see, as a real one does.
#[derive(Debug, Default)]
pub(crate) struct Operator {
    operations: u64,
    /// A member that has joined and is to be added.
    joiner: Option<MemberId>,
    /// Members whose removal it has requested.
    removals: BTreeSet<MemberId>,
    /// Voters whose demotion it has requested, and whose promotion it has not requested since.
    demotions: BTreeSet<MemberId>,
    /// Its last request.
    last: Option<Command>,
}

impl Operator {
    /// Whether it has requested the removal of this member, or of its vote.
    pub(crate) fn is_removing(&self, id: MemberId) -> bool {
        self.removals.contains(&id) || self.demotions.contains(&id)
    }

    /// A number for another operation.
    pub(crate) fn next_operation_id(&mut self) -> u64 {
        self.operations += 1;
        self.operations
    }

    /// Whether it is adding this member.
    pub(crate) fn is_adding(&self, id: MemberId) -> bool {
        self.joiner == Some(id)
    }
}

impl FaultScheduler {
    pub(crate) fn operate_and_reschedule(&mut self) -> Result<(), Violation> {
        let Some(interval) = self.swarm.operator.filter(|_| !self.settling) else { return Ok(()) };
        self.destroy_retired()?;
        self.step_operator()?;
        let pause = self.random.between(interval / 8, interval * 2);
        self.schedule(pause, Event::Operate);
        Ok(())
    }

    /// Makes one random step that is possible now.
    fn step_operator(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.serving_leader() else { return Ok(()) };
        if let Some(last) = self.operator.last.clone().filter(|_| self.random.chance(100)) {
            // It did not receive the response.
            self.world.count_fault(Fault::RepeatedChange);
            return self.admin(leader, last);
        }
        let Some(system) = self.world.node(leader).and_then(|n| n.system()) else { return Ok(()) };
        let configuration = system.configurations().latest().clone();
        let is_demoted = system.configurations().is_demotion(&configuration);
        let learner = configuration.members.iter().find(|(_, m)| !m.voter).map(|(id, _)| *id);
        let voters: Vec<MemberId> = configuration.voters().collect();
        let joiner = self.operator.joiner.filter(|j| !configuration.members.contains_key(j));
        let lost = voters.iter().copied().find(|v| self.needs_replacement(*v));
        let (fewest, most) = self.swarm.voters.clone().into_inner();
        let (change, subject) = match (learner, joiner) {
            (Some(member), _) if self.needs_replacement(member) => (Change::Remove, member),
            // A demoted voter leaves for good, unless the operator changes its mind.
            (Some(member), _) if is_demoted && self.random.chance(700) => (Change::Remove, member),
            (Some(member), _) => (Change::Promote, member),
            (None, Some(member)) if self.needs_replacement(member) => {
                self.operator.joiner = None;
                return Ok(());
            }
            // Add a joiner once its disk knows the cluster; until then, repeat the Join.
            (None, Some(member)) if !self.has_joined(member) => return self.admin(member, Command::Join),
            (None, Some(member)) => (Change::AddLearner, member),
            (None, None) if voters.len() < most && (voters.len() <= fewest || self.random.chance(450)) => {
                return self.start_joining_member();
            }
            (None, None) => match lost {
                Some(member) => (Change::Remove, member),
                None if self.random.chance(250) => return self.transfer(leader, &voters),
                None => match self.random.pick(&voters) {
                    Some(&member) if voters.len() > fewest && self.can_remove_safely(member, &voters) => {
                        (if self.random.chance(300) { Change::Demote } else { Change::Remove }, member)
                    }
                    _ => return Ok(()),
                },
            },
        };
        self.change(leader, configuration.version, change, subject)
    }

    fn change(
        &mut self,
        leader: MemberId,
        version: u64,
        change: Change,
        subject: MemberId,
    ) -> Result<(), Violation> {
        self.world.count_fault(match change {
            Change::AddLearner => Fault::AddLearner,
            Change::Promote => Fault::Promote,
            Change::Remove => Fault::Remove,
            Change::Demote => Fault::Demote,
        });
        let operation = self.operator.next_operation_id();
        let stale = self.random.chance(60) && version > 1;
        let version = if stale { version - 1 } else { version };
        if stale {
            // The change is based on the version before the last change.
            self.world.count_fault(Fault::StaleChange);
        }
        match change {
            Change::Remove => _ = self.operator.removals.insert(subject),
            Change::Demote => _ = self.operator.demotions.insert(subject),
            Change::Promote => _ = self.operator.demotions.remove(&subject),
            Change::AddLearner => {}
        }
        let name = self.boundary_name_length(change);
        let command = Command::Change { version, operation, change, subject: subject.0, name };
        self.operator.last = Some(command.clone());
        let competes = self.random.chance(80);
        if self.swarm.duels > 0 && change == Change::AddLearner && !stale && self.random.chance(500) {
            self.begin_contested_change(leader, command);
            return Ok(());
        }
        self.admin(leader, command)?;
        if competes {
            self.submit_competing_change(version)?;
        }
        Ok(())
    }

    /// Acts as a second operator, which makes another change with the same base, at any running member.
    fn submit_competing_change(&mut self, version: u64) -> Result<(), Violation> {
        let running = self.world.running();
        let Some(&at) = self.random.pick(&running) else { return Ok(()) };
        let Some(voters) = self.world.configurations().pop() else { return Ok(()) };
        let Some(&subject) = self.random.pick(&voters) else { return Ok(()) };
        if voters.len() <= *self.swarm.voters.start() || !self.can_remove_safely(subject, &voters) {
            return Ok(());
        }
        self.world.count_fault(Fault::CompetingChange);
        self.operator.removals.insert(subject);
        let operation = self.operator.next_operation_id();
        let (change, subject) = (Change::Remove, subject.0);
        self.admin(at, Command::Change { version, operation, change, subject, name: None })
    }

    /// Sometimes returns the length of a new member's name: the maximum, one less, or one more.
    fn boundary_name_length(&mut self, change: Change) -> Option<u32> {
        if change != Change::AddLearner || !self.random.chance(250) {
            return None;
        }
        self.world.count_fault(Fault::NameAtBound);
        let bound = u32::try_from(limits::NAME_BYTES).unwrap_or(u32::MAX);
        self.random.pick(&[0, 1, bound - 1, bound, bound + 1, bound * 300]).copied()
    }

    /// Whether the remaining voters would have a live quorum. A careful operator removes no member otherwise.
    fn can_remove_safely(&self, member: MemberId, voters: &[MemberId]) -> bool {
        let healthy = |v: &&MemberId| self.world.is_running(**v) && !self.is_impaired(**v);
        let live = voters.iter().filter(|v| **v != member).filter(healthy).count();
        live > (voters.len() - 1) / 2
    }

    fn start_joining_member(&mut self) -> Result<(), Violation> {
        let id = self.create_member()?;
        self.operator.joiner = Some(id);
        self.start(id)?;
        self.maybe_copy_new_volume(id);
        self.admin(id, Command::Join)
    }

    fn has_joined(&self, id: MemberId) -> bool {
        self.world.members.get(&id).is_some_and(|m| m.disk.state().joined.is_some())
    }

    fn transfer(&mut self, leader: MemberId, voters: &[MemberId]) -> Result<(), Violation> {
        let others: Vec<MemberId> = voters.iter().copied().filter(|v| *v != leader).collect();
        let to = self.random.pick(&others).map(|m| m.0);
        self.world.count_fault(Fault::TransferLeader);
        // A quarter of the requests goes to the member that shall lead.
        let receiver = to.map(MemberId).filter(|_| self.world.now.is_multiple_of(4)).unwrap_or(leader);
        self.admin(receiver, Command::Transfer { to })
    }

    /// Transfers leadership to a certain member, or to the most suitable one.
    pub(crate) fn transfer_to_any_member(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.serving_leader() else { return Ok(()) };
        let voters = self.world.configurations().pop().unwrap_or_default();
        if self.random.chance(300) {
            self.world.count_fault(Fault::TransferLeader);
            return self.admin(leader, Command::Transfer { to: None });
        }
        self.transfer(leader, &voters)
    }

    /// Destroys the disks of removed members whose retirement the leader confirms, sooner or later, as an
    /// operator deletes PVCs.
    fn destroy_retired(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.serving_leader() else { return Ok(()) };
        let Some(member) = self.world.members.get(&leader) else { return Ok(()) };
        let local = member.clock.local_time(self.world.now);
        let Some(status) = member.node.as_ref().map(|n| n.status(local)) else { return Ok(()) };
        if status.lease {
            self.world.coverage.count_rule(crate::coverage::Rule::LeaseHeld);
        }
        if status.is_configuration_in_force
            && let Some(system) = member.node.as_ref().and_then(|node| node.system())
        {
            self.world.retirement.check_demotion(system.configurations())?;
        }
        for removed in status.removed {
            let gone = self.world.members.get(&removed.member).is_none_or(|m| m.destroyed);
            if !removed.retired || gone {
                continue;
            }
            if self.random.chance(self.swarm.deletes) {
                self.destroy(removed.member)?;
            } else if self.random.chance(200) {
                // Its pod returns with the remaining volume.
                self.crash_and_restart(removed.member)?;
            }
        }
        Ok(())
    }

    pub(crate) fn destroy(&mut self, id: MemberId) -> Result<(), Violation> {
        self.record(|| Action::Destroy { member: id.0 });
        self.world.destroy(id).map(drop)
    }

    /// Returns a member that claims to lead and serve; with several, the one with the highest ballot.
    pub(crate) fn serving_leader(&self) -> Option<MemberId> {
        let serving = self.world.members.values().filter_map(|member| {
            let node = member.node.as_ref()?;
            (node.role() == Role::Leader).then_some((node.promised(), member.id))
        });
        serving.max().map(|(_, id)| id)
    }

    /// Schedules the operator's first step.
    pub(crate) fn start_operator(&mut self) {
        if self.swarm.operator.is_some() {
            self.schedule(Duration::from_millis(2_000), Event::Operate);
        }
    }
}
