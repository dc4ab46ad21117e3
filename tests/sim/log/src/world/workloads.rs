//! The requests of the workloads and of the members' maintenance, from their beginning to their responses.

use super::World;
use crate::action::Actor;
use crate::clocks::{Clocks, SPANS};
use crate::coverage::Rule;
use crate::faults::Fault;
use crate::files::LogView;
use crate::mix::Mix;
use crate::random::{Random, nanos};
use crate::resolver::{FIRST_WORKLOAD_REQUEST, InFlight, Sender};
use crate::violation::{Violation, ensure, violation};
use crate::workloads::cleanup::{self, Remedy, Unfinished};
use crate::workloads::{Client, Generators, Memory, Request};
use std::time::Duration;
use synod_log::queues::QueueReply;
use synod_log::value::Operation;
use synod_log::{ApplyError, MemberId, Reply, RequestId, Time};
use synod_paxos::{Input, Rejection};

/// The most requests that clients have in flight at one member.
const MAX_IN_FLIGHT: usize = 12;
/// The time after which a request is cancelled.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest delays of late proposals, in milliseconds.
const LONGEST_DELAYS: [u64; 3] = [100, 500, 3_000];
/// The log time that the cleanup skips at once, and the simulated time between two skips. Together the skips must exceed the 90
/// days for which a large history file may keep the entries of an ended stream.
const AGE_STEP: Duration = Duration::from_hours(4);
const AGE_INTERVAL: Duration = Duration::from_millis(400);

/// The state of the workloads that belongs to no member.
#[derive(Debug)]
pub(crate) struct Workloads {
    pub(super) mix: Mix,
    generators: Generators,
    memory: Memory,
    last_request: u64,
    /// Replies that are checked once the reference replica has applied their slots.
    unchecked: Vec<(RequestId, Reply)>,
    /// Whether the cleanup has begun, which ends the faults of the mix.
    pub(super) is_healed: bool,
    next_age_step: u64,
    /// The liveness property that the cleanup waits for; `None` once all hold.
    pub(crate) awaited: Option<&'static str>,
}

impl Workloads {
    pub(super) fn new(mix: &Mix) -> Workloads {
        Workloads {
            mix: mix.clone(),
            generators: Generators::new(mix),
            memory: Memory::default(),
            last_request: FIRST_WORKLOAD_REQUEST,
            unchecked: Vec::new(),
            is_healed: false,
            next_age_step: 0,
            awaited: Some("liveness after healing"),
        }
    }
}

impl World {
    pub(crate) fn clocks(&self) -> Clocks {
        Clocks { elapsed: Duration::from_nanos(self.now), ..self.clocks }
    }

    /// A member's wall clock in a run with workloads, whose models need a majority of right clocks. In other runs all are wrong.
    pub(super) fn exact_wall_time(&self, id: MemberId) -> Option<Time> {
        self.workloads.as_ref().map(|_| self.clocks().wall_time(id))
    }

    /// Lets an actor at a member do what `chance` determines. Returns whether the member runs and knows the log.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn take_turn(&mut self, id: MemberId, actor: Actor, chance: u64) -> Result<bool, Violation> {
        if self.workloads.is_none() || self.node(id).is_none_or(|node| node.system().is_none()) {
            return Ok(false);
        }
        self.trace.step(self.now, 50, id.0, chance);
        let random = &mut Random::new(chance);
        match actor {
            Actor::Client => self.run_client(id, random)?,
            Actor::Maintenance => {
                self.advance_requests(id)?;
                self.run_maintenance(id, random)?;
            }
            Actor::WrongClock => {
                let range = random.one_of(&SPANS);
                self.clocks.wrong = Some((id, random.below(range).cast_signed() * random.one_of(&[-1, 1])));
                self.coverage.count_fault(Fault::WrongWallClock);
            }
            Actor::Outage => {
                self.clocks.skipped += random.between(Duration::from_secs(55), Duration::from_secs(80));
                self.coverage.count_fault(Fault::Outage);
            }
            Actor::Cleanup => self.run_cleanup(id, random)?,
        }
        Ok(true)
    }

    fn with_client<T>(
        &mut self,
        id: MemberId,
        random: &mut Random,
        act: impl FnOnce(&mut Client<'_>, &Generators) -> T,
    ) -> Option<T> {
        let clocks = self.clocks();
        let (workloads, member) = (self.workloads.as_mut()?, self.members.get_mut(&id)?);
        let state = member.node.as_ref()?.system()?;
        let log = LogView::of(&self.reference.slots, &member.files, state);
        let mut client = Client {
            random,
            mix: &workloads.mix,
            clocks,
            member: id,
            state,
            log: log.as_ref(),
            resolver: &mut member.resolver,
            memory: &mut workloads.memory,
            models: self.reference.models.as_ref()?,
        };
        Some(act(&mut client, &workloads.generators))
    }

    fn run_client(&mut self, id: MemberId, random: &mut Random) -> Result<(), Violation> {
        let is_full = self.node(id).is_some_and(|node| node.disk_full().is_some());
        if self.members[&id].resolver.in_flight.len() >= MAX_IN_FLIGHT {
            return Ok(());
        }
        let request = self.with_client(id, random, |client, generators| {
            if let Some(log) = client.log.filter(|_| client.random.chance(30)) {
                client.models.tables.check_rows(log, client.state.last_index())?;
            }
            Ok(generators.next(client))
        });
        match request.transpose()?.flatten() {
            // A member with a full disk rejects an append before it reaches the core.
            Some(request) if !is_full || request.operation.as_append().is_none() => {
                self.send(id, Sender::Client, request, random)
            }
            _ => Ok(()),
        }
    }

    /// Passes a request to a member's resolver.
    pub(super) fn send(
        &mut self,
        id: MemberId,
        sender: Sender,
        request: Request,
        random: &mut Random,
    ) -> Result<(), Violation> {
        let Request { operation, mut intent } = request;
        intent.sent = self.clocks();
        let (Some(workloads), Some(models)) = (&mut self.workloads, &mut self.reference.models) else {
            return Ok(());
        };
        let Some(member) = self.members.get_mut(&id).filter(|member| member.node.is_some()) else {
            return Ok(());
        };
        workloads.last_request += 1;
        let request = RequestId(workloads.last_request);
        // A task waits for the reports of all members, and follow-up steps run one after the other. The full rate would leave few of them.
        let rate = workloads.mix.late_proposals
            / if matches!(sender, Sender::HistoryWorker | Sender::Expiry | Sender::Deletions) {
                4
            } else {
                1
            };
        let is_late = !workloads.is_healed && random.chance(rate);
        let longest = Duration::from_millis(if is_late { random.one_of(&LONGEST_DELAYS) } else { 0 });
        let mut propose_at = self.now + random.below(nanos(longest));
        // A late append joins one that is already held, so that they reach the core as a group.
        let holds_append = |other: &&InFlight| other.held.as_ref().and_then(Operation::as_append).is_some();
        if let Some(other) = member.resolver.in_flight.values().find(holds_append)
            && is_late
            && operation.as_append().is_some()
        {
            propose_at = other.propose_at;
        }
        let in_flight = InFlight {
            sender,
            queue: if let Operation::Queue(operation) = &operation {
                Some(operation.name.clone())
            } else {
                None
            },
            propose_at,
            deadline: self.now + nanos(REQUEST_TIMEOUT),
            held: None,
        };
        member.resolver.in_flight.insert(request, in_flight);
        models.begin(request, &operation, intent, &self.reference.state);
        self.trace.line(self.now, || format!("{sender:?} at {id:?} {request:?}: {operation:?}"));
        self.submit(id, request, operation)
    }

    /// Passes resolved requests to the core as a group, except those that are to be late.
    pub(super) fn propose(
        &mut self,
        id: MemberId,
        proposals: Vec<(RequestId, Operation)>,
    ) -> Result<(), Violation> {
        let mut group = Vec::new();
        for (attempt, operation) in proposals {
            let in_flight =
                self.members.get_mut(&id).and_then(|member| member.resolver.in_flight.get_mut(&attempt));
            match in_flight.filter(|request| request.propose_at > self.now) {
                Some(late) => {
                    late.held = Some(operation);
                    self.coverage.count_fault(Fault::LateProposal);
                }
                None => group.push((attempt, operation)),
            }
        }
        if group.windows(2).any(|pair| pair.iter().all(|(_, operation)| operation.as_append().is_some())) {
            self.coverage.count_rule(Rule::Grouped);
        }
        if let Some(models) = &mut self.reference.models {
            models.groups.record(&Vec::from_iter(group.iter().map(|(request, _)| *request)));
        }
        if group.is_empty() { Ok(()) } else { self.input(id, Input::Group(group)) }
    }

    /// Proposes the late requests whose time has come, and cancels those that have timed out.
    fn advance_requests(&mut self, id: MemberId) -> Result<(), Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let (mut due, mut expired) = (Vec::new(), Vec::new());
        member.resolver.in_flight.retain(|request, in_flight| {
            if in_flight.deadline <= self.now {
                expired.push(*request);
                return false;
            }
            if in_flight.propose_at <= self.now {
                due.extend(in_flight.held.take().map(|operation| (*request, operation)));
            }
            true
        });
        expired.into_iter().try_for_each(|request| self.cancel_request(id, request))?;
        self.propose(id, due)
    }

    /// Takes the core's response, if the request is one of a workload.
    pub(super) fn finish_request(
        &mut self,
        id: MemberId,
        request: RequestId,
        outcome: &Result<Reply, Rejection>,
    ) {
        let (Some(workloads), Some(member)) = (&mut self.workloads, self.members.get_mut(&id)) else {
            return;
        };
        let Some(in_flight) = member.resolver.in_flight.remove(&request) else { return };
        self.oracle.checked += 1;
        self.trace
            .line(self.now, || format!("{:?} at {id:?} {request:?} gets {outcome:?}", in_flight.sender));
        if let (Ok(Reply::Queue(QueueReply::Claimed(leases, _))), Some(queue)) = (outcome, in_flight.queue) {
            workloads.memory.receipts.extend(leases.iter().map(|lease| (queue.clone(), lease.receipt)));
        }
        if let Ok(reply) = outcome {
            workloads.unchecked.push((request, reply.clone()));
        }
    }

    /// The same for a response of the resolver.
    pub(super) fn finish_request_locally(
        &mut self,
        id: MemberId,
        request: RequestId,
        result: &Result<Reply, ApplyError>,
    ) -> Result<(), Violation> {
        let in_flight =
            self.members.get_mut(&id).and_then(|member| member.resolver.in_flight.remove(&request));
        let (Some(in_flight), Some(models)) = (in_flight, &mut self.reference.models) else { return Ok(()) };
        self.oracle.checked += 1;
        self.trace.line(self.now, || {
            format!("{:?} at {id:?} {request:?} gets {result:?} at once", in_flight.sender)
        });
        models.check_local_response(request, result, &self.reference.state)
    }

    /// Applies the newly chosen slots to the reference replica.
    pub(super) fn advance_reference(&mut self) -> Result<(), Violation> {
        let clocks = self.clocks();
        while let Some(value) = self.chosen.recorded_value(self.reference.state.applied().next()) {
            self.reference.apply(value, clocks, &mut self.coverage)?;
        }
        let (Some(workloads), Some(models)) = (&mut self.workloads, &self.reference.models) else {
            return Ok(());
        };
        workloads.unchecked.drain(..).try_for_each(|(request, reply)| models.check_reply(request, &reply))
    }

    fn run_cleanup(&mut self, leader: MemberId, random: &mut Random) -> Result<(), Violation> {
        let applied = self.node(leader).and_then(|node| Some(node.system()?.applied()));
        let is_busy = self.members.values().any(|member| member.resolver.is_waiting(Sender::Client));
        let Some(workloads) = &mut self.workloads else { return Ok(()) };
        workloads.is_healed = true;
        // Beside a lost voter, a slow clock would hold back the time of the majority.
        self.clocks.wrong = self.clocks.wrong.map(|(member, _)| (member, 0));
        if is_busy || applied != Some(self.reference.state.applied()) {
            return Ok(());
        }
        let lost = self
            .members
            .values()
            .filter(|member| member.destroyed || member.disk.state().quarantined.is_some());
        let lost = Vec::from_iter(lost.map(|member| member.id));
        let next = self.with_client(leader, random, |client, _| cleanup::next(client, &lost)).flatten();
        if let Some(workloads) = &mut self.workloads {
            workloads.awaited = next.as_ref().map(|next| next.property);
        }
        let Some(Unfinished { remedy, .. }) = next else { return self.check_states_agree() };
        match remedy {
            Remedy::Send(requests) => {
                requests
                    .into_iter()
                    .try_for_each(|request| self.send(leader, Sender::Client, request, random))?;
            }
            Remedy::WaitUntil(time) => {
                self.clocks.skipped +=
                    Duration::from_micros(time.0.saturating_sub(self.clocks().true_time().0));
            }
            Remedy::Age => self.skip_log_time(leader)?,
        }
        Ok(())
    }

    /// Advances log time at once, but only if the leader would advance it by itself, and has no work that is due.
    fn skip_log_time(&mut self, leader: MemberId) -> Result<(), Violation> {
        let node = self.members.get_mut(&leader).and_then(|member| member.node.as_mut());
        let (Some(node), Some(workloads)) = (node, &mut self.workloads) else { return Ok(()) };
        let state = &self.reference.state;
        if self.now < workloads.next_age_step
            || state.longest_pause().is_none()
            || !state.due_tasks(0).is_empty()
            || !state.due_expiry_scans().is_empty()
        {
            return Ok(());
        }
        workloads.next_age_step = self.now + nanos(AGE_INTERVAL);
        // A file with a timer is examined again after the timer's delay, so log time must make up for the skipped true time.
        let advance = AGE_STEP + self.clocks.skipped.saturating_sub(self.clocks.jumped);
        self.clocks.jumped += advance;
        node.skip_log_time(advance);
        self.drain_outputs(leader)
    }

    fn check_states_agree(&self) -> Result<(), Violation> {
        for member in self.members.values() {
            let Some(state) = member.node.as_ref().and_then(|node| node.system()) else { continue };
            let is_behind = state.applied() < self.reference.state.applied();
            ensure!(
                is_behind || *state == self.reference.state,
                "members have the same state",
                "{:?}",
                member.id
            );
        }
        Ok(())
    }

    /// The violation of a cleanup that has not ended in time. `members` describes them.
    pub(crate) fn cleanup_timeout(&self, property: &'static str, members: &str) -> Result<(), Violation> {
        let state = &self.reference.state;
        let garbage = self.reference.models.as_ref().and_then(|models| models.removal.find_garbage(state));
        let (purge, due) = (state.purge_status(), state.due_tasks(0));
        violation(
            property,
            format!("{members}; {purge:?}; due {due:?}; garbage {garbage:?}; {:?}", state.queues()),
        )
    }
}
