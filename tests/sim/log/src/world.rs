//! The simulated members, their disks and clients, and everything that can happen to them.
//!
//! The world has no randomness and schedules nothing. Its driver ([`crate::director`] by chance,
//! [`crate::replay`] from a file) decides what happens next, and the world returns what has become possible
//! as [`Effect`]s.

mod amnesia;
mod clients;
mod disks;
mod maintenance;
pub(crate) mod outputs;
mod resolver;
mod space;
mod workloads;

use crate::action::{self, Command};
use crate::client::Client;
use crate::clocks::Clocks;
use crate::coverage::{Coverage, MessageKind, Rule};
use crate::disk::SimDisk;
use crate::disk_faults::DiskFault;
use crate::faults::Fault;
use crate::invariants::agreement::Agreement;
use crate::invariants::chosen::Chosen;
use crate::invariants::complete_promises::CompletePromises;
use crate::invariants::counters::Counters;
use crate::invariants::early_failures;
use crate::invariants::lost_tails::LostTails;
use crate::invariants::promises::Promises;
use crate::invariants::proposals::Proposals;
use crate::invariants::recovery::Recovery;
use crate::invariants::request_ids::RequestIds;
use crate::invariants::retirement::Retirement;
use crate::invariants::rollbacks::Rollbacks;
use crate::invariants::snapshots::Snapshots;
use crate::invariants::stickiness::LeaderStickiness;
use crate::invariants::trims::Trims;
use crate::member::{Clock, Member};
use crate::operations;
use crate::oracle::{Oracle, Outcome};
use crate::reference::Reference;
use crate::setup::Setup;
use crate::terms::TERM_KEY;
use crate::trace::Trace;
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::Genesis;
use synod_log::membership::Change;
use synod_paxos::bounds::Bounds;
use synod_paxos::status::MemberState;
use synod_paxos::{
    AdminCommand, AdminOutcome, Incarnation, Incoming, Input, MemberId, Node, Rejection, RequestId, Slot,
    SnapshotChunk,
};

/// Something that a step made possible.
#[derive(Debug)]
pub enum Effect {
    /// A message is in transit.
    Sent(Box<Incoming>),
    /// A member's transaction is being written to its disk.
    Syncing(MemberId),
    /// A member waits for records of a view.
    Reading(MemberId),
    /// A member waits for searches of its tag index.
    Searching(MemberId),
    /// A member wants a wake-up at this simulated time.
    Wake(MemberId, u64),
    /// A member's process died.
    Died(MemberId),
    /// A member reached a state transition: a campaign, a new leader, a configuration or a snapshot.
    Transition(MemberId),
    /// A member halted, and an administrator must inspect it.
    Halted(MemberId),
    /// A client's operation has ended.
    Responded(usize),
}

/// The complete state of a run.
#[derive(Debug)]
pub struct World {
    /// Simulated time in nanoseconds.
    pub now: u64,
    /// The first configuration.
    pub genesis: Genesis,
    /// All members that ever existed.
    pub members: BTreeMap<MemberId, Member>,
    /// The applications.
    pub clients: Vec<Client>,
    /// Checks the responses to the clients.
    pub oracle: Oracle,
    /// Counts of faults, messages and rules.
    pub coverage: Coverage,
    /// The trace of the run.
    pub trace: Trace,
    /// The operations from call to return, if they are recorded.
    pub operations: Option<Vec<operations::Event>>,
    /// Effects of the steps since the driver last took them.
    pub effects: Vec<Effect>,
    /// When the most recently started acknowledged append began.
    pub last_acked_append_start: Option<u64>,
    /// Members whose disk has lost acknowledged data: none of them may ever vote again.
    pub rolled_back: BTreeSet<MemberId>,
    /// Members whose state was changed, which must be detected.
    pub diverged: BTreeSet<MemberId>,
    /// Number of bytes added to every entry.
    pub(crate) padding: usize,
    /// Size of the largest value that a member has written, in bytes.
    pub(crate) largest_value: usize,
    /// The members' byte limits.
    pub(crate) bounds: Bounds,
    /// Whether disks use the real storage engine.
    files: bool,
    pub(crate) volumes: space::Volumes,
    pub(crate) agreement: Agreement,
    pub(crate) chosen: Chosen,
    pub(crate) reference: Reference,
    /// Set in a run with workloads.
    pub(crate) workloads: Option<workloads::Workloads>,
    /// See [`World::clocks`], which adds the simulated time.
    clocks: Clocks,
    pub(crate) counters: Counters,
    pub(crate) lost_tails: LostTails,
    pub(crate) rollbacks: Rollbacks,
    pub(crate) promises: Promises,
    pub(crate) proposals: Proposals,
    pub(crate) complete_promises: CompletePromises,
    pub(crate) recovery: Recovery,
    pub(crate) retirement: Retirement,
    pub(crate) names: RequestIds,
    pub(crate) trims: Trims,
    pub(crate) stickiness: LeaderStickiness,
    pub(crate) failure_cause: early_failures::Cause,
    pub(crate) snapshots: Snapshots,
    /// The version on which each membership change is based, by its request.
    pub(crate) planned: BTreeMap<RequestId, u64>,
}

impl World {
    /// Returns a world without members.
    pub fn new(setup: &Setup, keep_trace: bool) -> World {
        World {
            now: 0,
            genesis: setup.genesis(),
            members: BTreeMap::new(),
            clients: (0..setup.clients).map(|_| Client::default()).collect(),
            oracle: Oracle::default(),
            coverage: Coverage::default(),
            trace: Trace::new(keep_trace),
            operations: None,
            effects: Vec::new(),
            last_acked_append_start: None,
            rolled_back: BTreeSet::new(),
            diverged: BTreeSet::new(),
            padding: setup.padding,
            largest_value: 0,
            bounds: Bounds::scaled_down(setup.divisor),
            files: setup.files,
            volumes: space::Volumes::new(setup.volume),
            agreement: Agreement::default(),
            chosen: Chosen::default(),
            reference: Reference::new(setup),
            workloads: setup.mix.as_ref().map(workloads::Workloads::new),
            clocks: Clocks::default(),
            counters: Counters::default(),
            lost_tails: LostTails::default(),
            rollbacks: Rollbacks::default(),
            promises: Promises::default(),
            proposals: Proposals::default(),
            complete_promises: CompletePromises::default(),
            recovery: Recovery::default(),
            retirement: Retirement::default(),
            names: RequestIds::default(),
            trims: Trims::new(setup.volume),
            stickiness: LeaderStickiness::default(),
            failure_cause: early_failures::Cause::None,
            snapshots: Snapshots::default(),
            planned: BTreeMap::new(),
        }
    }

    /// Returns a member's core, if its process runs.
    pub fn node(&self, id: MemberId) -> Option<&Node> {
        self.members.get(&id).and_then(|m| m.node.as_ref())
    }

    /// Whether a member's process runs.
    pub fn is_running(&self, id: MemberId) -> bool {
        self.node(id).is_some()
    }

    /// All members whose process runs.
    pub fn running(&self) -> Vec<MemberId> {
        self.members.values().filter(|m| m.node.is_some()).map(|m| m.id).collect()
    }

    /// Creates an empty volume.
    ///
    /// # Errors
    /// Returns a violation if the storage engine cannot create its files.
    pub fn add(&mut self, id: MemberId) -> Result<bool, Violation> {
        let disk = if self.files { SimDisk::with_files(id)? } else { SimDisk::empty(id) };
        Ok(self.members.insert(id, Member::new(id, disk)).is_none())
    }

    /// Starts the process on a member's volume. Returns whether it did.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn start(&mut self, id: MemberId, seed: u64, clock: Clock) -> Result<bool, Violation> {
        let now = self.now;
        let Some(member) = self.members.get_mut(&id).filter(|m| m.node.is_none() && !m.destroyed) else {
            return Ok(false);
        };
        if member.boot > 0 {
            self.coverage.count_fault(Fault::Restart);
        }
        if clock.drift != 0 {
            self.coverage.count_fault(Fault::ClockRate);
        }
        self.coverage.count_fault(Fault::ClockOffset);
        member.boot += 1;
        member.clock = clock;
        member.wake_at = None;
        member.was_active = false;
        let state = match member.disk.boot(self.genesis.cluster) {
            Ok(state) => state,
            Err(why) => return self.handle_unusable_disk(id, why).map(|()| false),
        };
        member.removed_at_start = state.tombstone.is_some();
        if member.removed_at_start {
            self.coverage.count_fault(Fault::RemovedReturns);
        }
        // A bit that was flipped twice may be right again.
        let lost = |slot: &&Slot| {
            member.disk.records().get(slot).is_none_or(|record| !record.is_intact(self.genesis.cluster))
        };
        let damaged = member.disk.damaged_slots().range(state.applied.next()..);
        member.damaged_at_start = damaged.filter(lost).copied().collect();
        // The last process may have ended before it knew that its last write was durable.
        self.retirement.record_prefix(id, state.chosen_through);
        self.trims.on_start(id);
        member.fetched_at_start = state.fetched.last().map(SnapshotChunk::end);
        let node = Node::new(state, clock.local_time(now), seed, TERM_KEY);
        let mut node = node.expect("a simulated disk holds what the core wrote");
        node.set_bounds(self.bounds);
        node.set_tail_readers(seed.is_multiple_of(3));
        if !seed.is_multiple_of(4) {
            // Snapshots in the simulator have only a few hundred bytes.
            node.set_max_part_bytes(32 + usize::try_from(seed % 509).unwrap_or(0));
        }
        if member.boot == 1 && self.genesis.members.contains_key(&id) {
            // The first start uses the version that formed the cluster, and later starts a newer one.
            node.set_readable_level(self.genesis.settings.format_level);
        }
        member.node = Some(node);
        self.trace.step(now, 6, id.0, seed);
        self.trace.line(now, || format!("{id:?} starts"));
        self.check_started_disk(id)?;
        // As under the operator, the list of peers has the address of every pod that exists.
        let listed = self.members.values().filter(|m| !m.destroyed && m.id != id).map(|m| m.id).collect();
        self.input(id, Input::ListedPeers(listed))?;
        Ok(true)
    }

    /// Ends a member's process; calls that its clients wait for get an unknown outcome. Returns whether it
    /// was running.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn crash(&mut self, id: MemberId, kept: usize, torn: bool) -> Result<bool, Violation> {
        let now = self.now;
        let Some(member) = self.members.get_mut(&id) else { return Ok(false) };
        if member.node.take().is_none() {
            return Ok(false);
        }
        member.boot += 1;
        self.stickiness.on_crash(id);
        self.counters.on_crash(id);
        member.reads.clear();
        member.resolver = Default::default();
        member.history = Default::default();
        let syncing = member.disk.syncing.len();
        let lied = member.disk.rollback_state().is_some();
        let lost = member.disk.crash(kept, torn)?;
        let fresh = std::mem::take(&mut member.disk.fresh);
        self.coverage.count_fault(Fault::Crash);
        if lied {
            self.coverage.count_fault(DiskFault::LostSync);
            self.note_rollback(id);
        } else {
            for record in &fresh {
                self.chosen.record_vote(id, record)?;
            }
        }
        if torn && syncing > 0 && kept > 0 {
            self.coverage.count_fault(DiskFault::TornWrite);
        } else if syncing > 0 && kept >= syncing {
            self.coverage.count_fault(DiskFault::UnreportedSync);
        }
        if lost > 0 {
            self.coverage.count_fault(DiskFault::LostUnsynced);
        }
        self.trace.line(now, || {
            let note = if lied { ", and what it had acknowledged" } else { "" };
            format!("{id:?} dies, {lost} writes lost{note}")
        });
        self.trace.step(now, 1, id.0, lost as u64);
        for client in 0..self.clients.len() {
            if self.clients[client].open.as_ref().is_some_and(|open| open.at == id) {
                self.close(client, &Outcome::Unknown)?;
            }
        }
        self.effects.push(Effect::Died(id));
        Ok(true)
    }

    /// Destroys a member's volume permanently.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn destroy(&mut self, id: MemberId) -> Result<bool, Violation> {
        self.crash(id, 0, false)?;
        let Some(member) = self.members.get_mut(&id) else { return Ok(false) };
        self.trace.line(self.now, || format!("{id:?} loses its volume"));
        Ok(!std::mem::replace(&mut member.destroyed, true))
    }

    /// Makes one end of a connection see it open or break. Returns whether the process at that end runs.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn connection(&mut self, at: MemberId, peer: MemberId, is_up: bool) -> Result<bool, Violation> {
        let input = if is_up { Input::PeerConnected(peer) } else { Input::PeerDisconnected(peer) };
        self.trace.step(self.now, 7, at.0, peer.0 << 1 | u64::from(is_up));
        self.trims.connection(at, peer, is_up);
        self.input(at, input)?;
        Ok(self.is_running(at))
    }

    /// Makes one end of a broken connection find that the address refuses new ones, as if the process of
    /// `peer` in that incarnation were gone.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn connection_refused(
        &mut self,
        at: MemberId,
        peer: MemberId,
        incarnation: u64,
    ) -> Result<bool, Violation> {
        if !self.is_running(at) {
            return Ok(false);
        }
        let lives = self.members.get(&peer).filter(|m| m.node.is_some()).map(|m| m.disk.state().incarnation);
        let is_true = lives != Some(Incarnation(incarnation));
        self.coverage.count_fault(if is_true {
            Fault::ConnectionRefused
        } else {
            Fault::ConnectionRefusedWhileAlive
        });
        self.trace.step(self.now, 13, at.0, peer.0);
        self.trace.line(self.now, || format!("{at:?} is refused by the address of {peer:?}"));
        self.stickiness.connection_refused(at, peer);
        self.input(at, Input::PeerGone { member: peer, incarnation: Incarnation(incarnation) })?;
        Ok(true)
    }

    /// Fires a member's timer.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn wake(&mut self, id: MemberId) -> Result<bool, Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(false) };
        member.wake_at = None;
        self.input(id, Input::Timeout)?;
        Ok(self.is_running(id))
    }

    /// Delivers a message.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn deliver(&mut self, incoming: Incoming) -> Result<(), Violation> {
        let to = incoming.to;
        if !self.is_running(to) {
            return Ok(());
        }
        self.coverage.count_message(MessageKind::of(&incoming.message));
        self.note_delivered(&incoming);
        self.trace.step(self.now, 2, incoming.from.0 ^ to.0.rotate_left(7), incoming.counters.written.0);
        self.trace.line(self.now, || format!("{:?} -> {to:?} {:?}", incoming.from, incoming.message));
        self.input(to, Input::Message(incoming))
    }

    fn note_delivered(&mut self, incoming: &Incoming) {
        let (from, message) = (incoming.from, &incoming.message);
        self.stickiness.on_delivered(incoming.to, message);
        self.trims.on_delivered(from, message);
        self.volumes.on_delivered(from, incoming.to);
        self.proposals.on_delivered(from, incoming.to, message);
        let Some(node) =
            self.node(incoming.to).filter(|n| !n.is_from_stale_incarnation(from, incoming.counters, message))
        else {
            return;
        };
        if *node.member_state() == MemberState::Active {
            self.counters.on_delivered(incoming);
        }
        self.rollbacks.on_delivered(incoming);
        self.recovery.on_delivered(from, message);
    }

    /// Makes a clock jump forward.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn jump_clock(&mut self, id: MemberId, by: u64) -> Result<bool, Violation> {
        let Some(member) = self.members.get_mut(&id).filter(|m| m.node.is_some()) else { return Ok(false) };
        member.clock.offset += by;
        self.clocks.jumped += std::time::Duration::from_nanos(by);
        member.wake_at = None;
        self.coverage.count_fault(Fault::ClockJump);
        self.trace.step(self.now, 9, id.0, by);
        self.trace.line(self.now, || format!("{id:?} clock jumps by {} ms", by / 1_000_000));
        self.drain_outputs(id)?;
        Ok(true)
    }

    /// Passes an operator's command to a member.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn admin(&mut self, id: MemberId, request: RequestId, command: &Command) -> Result<bool, Violation> {
        let cluster = self.genesis.cluster;
        let command = match command {
            Command::Initialize => AdminCommand::Initialize(self.genesis.clone()),
            Command::Join => AdminCommand::Join { cluster, digest: self.genesis.digest() },
            Command::Change { version, operation, change, subject, name: length } => {
                self.planned.insert(request, *version);
                let member = MemberId(*subject);
                let mut name = [0; 16];
                name[..8].copy_from_slice(&operation.to_le_bytes());
                let change = match change {
                    action::Change::AddLearner => {
                        let name = match length {
                            Some(bytes) => "x".repeat(*bytes as usize),
                            None => format!("m{subject}"),
                        };
                        Change::AddLearner { member, name }
                    }
                    action::Change::Promote => Change::Promote { member },
                    action::Change::Demote => Change::Demote { member },
                    action::Change::Remove => Change::Remove { member },
                };
                AdminCommand::Change { cluster, expected_version: *version, operation: name, change }
            }
            Command::Transfer { to } => AdminCommand::TransferLeader { cluster, to: to.map(MemberId) },
            Command::PrepareStop => AdminCommand::PrepareStop,
        };
        self.trace.step(self.now, 10, id.0, request.0);
        self.trace.line(self.now, || match &command {
            AdminCommand::Initialize(_) => format!("{id:?} gets Initialize"),
            other => format!("{id:?} gets {other:?}"),
        });
        self.input(id, Input::Admin { request, command })?;
        Ok(self.is_running(id))
    }

    /// Passes an input to a member's core, processes the outputs, and checks the invariants.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn input(&mut self, id: MemberId, input: Input) -> Result<(), Violation> {
        let wall = self.exact_wall_time(id);
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let local = member.clock.local_time(self.now);
        let Some(node) = member.node.as_mut() else { return Ok(()) };
        if let Some(wall) = wall {
            node.set_wall_clock(wall);
        }
        self.failure_cause = early_failures::Cause::of(&input);
        node.handle(local, input);
        self.drain_outputs(id)
    }

    pub(crate) fn start_sync(&mut self, id: MemberId) {
        let Some(member) = self.members.get_mut(&id) else { return };
        if !member.disk.syncing.is_empty() || member.disk.pending.is_empty() {
            return;
        }
        member.disk.syncing = std::mem::take(&mut member.disk.pending).into();
        self.effects.push(Effect::Syncing(id));
    }

    /// Voters of the configurations that the most advanced member knows to be in force or pending.
    pub fn configurations(&self) -> Vec<Vec<MemberId>> {
        let nodes = self.members.values().filter_map(|m| m.node.as_ref()?.system());
        let Some(system) = nodes.max_by_key(|s| s.applied()) else { return Vec::new() };
        system.configurations().from(system.applied().next()).map(|c| c.voters().collect()).collect()
    }

    /// Checks and counts a response to an operator.
    ///
    /// # Errors
    /// Returns a violation if a change with an outdated base took effect.
    pub(crate) fn check_admin(
        &mut self,
        request: RequestId,
        outcome: &Result<AdminOutcome, Rejection>,
    ) -> Result<(), Violation> {
        if let (Ok(AdminOutcome::Changed { configuration, .. }), Some(planned)) =
            (outcome, self.planned.get(&request))
            && configuration.version != planned + 1
        {
            let evidence = format!("planned from version {planned}, made version {}", configuration.version);
            return violation("a change takes effect on its own base only", evidence);
        }
        self.count_admin(outcome);
        Ok(())
    }

    fn count_admin(&mut self, outcome: &Result<AdminOutcome, Rejection>) {
        match outcome {
            Ok(AdminOutcome::Changed { .. }) => self.coverage.count_rule(Rule::ChangeConfirmed),
            Ok(AdminOutcome::Transferred(_)) => self.coverage.count_rule(Rule::Transferred),
            Ok(AdminOutcome::StopPrepared) => self.coverage.count_rule(Rule::StopPrepared),
            Err(Rejection::Change(_) | Rejection::NotCaughtUp { .. }) => {
                self.coverage.count_rule(Rule::ChangeRejected)
            }
            Ok(AdminOutcome::Initialized(_) | AdminOutcome::Joined) | Err(_) => {}
        }
    }

    /// Whether no client has an open operation, or an append whose outcome it still has to determine.
    pub fn clients_are_idle(&self) -> bool {
        self.clients.iter().all(|client| client.open.is_none() && client.unresolved.is_none())
    }

    /// The last index that a client has seen.
    pub fn last_seen_index(&self, client: usize) -> u64 {
        self.clients.get(client).map_or(0, |client| client.seen.0)
    }
}
