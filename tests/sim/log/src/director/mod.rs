//! Drives a world randomly: the order of events, the faults, the clients and the operator, all from one
//! seed.
//!
//! It can record everything that it does to the world as typed steps ([`crate::action`]).

mod amnesia;
mod clients;
mod disks;
mod duels;
pub mod environment;
mod event;
mod filters;
mod injection;
mod links;
pub mod network;
mod operator;
mod recorder;
pub mod space;
mod streams;
pub mod swarm;
mod turns;

use crate::action::{Action, Command, RequestedSettings, Step};
use crate::faults::Fault;
use crate::member::Clock;
use crate::random::{Random, nanos};
use crate::setup::Setup;
use crate::violation::Violation;
use crate::world::{Effect, World};
use clients::DeduplicationMode;
use duels::Duels;
use environment::Environment;
pub(crate) use event::Event;
use event::Scheduled;
use filters::Filters;
use network::Network;
use operator::Operator;
use recorder::Recorder;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;
use swarm::Swarm;
use synod_paxos::{Incoming, MemberId, RequestId};

/// Faults of a member's machine.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Condition {
    /// Minimum duration of a sync.
    pub(crate) sync_floor: Duration,
    /// No sync completes before this time.
    pub(crate) stalled_until: u64,
    /// Its process is paused until this time.
    pub(crate) paused_until: u64,
    /// Whether its disk has no space for appends.
    pub(crate) full: bool,
    /// Whether its next sync fails.
    pub(crate) fails: bool,
}

/// The random scheduler and fault injector, with the world that it drives.
#[derive(Debug)]
pub struct FaultScheduler {
    /// The members, and everything that is checked.
    pub world: World,
    /// The initial conditions of the world.
    pub setup: Setup,
    /// The kind of run.
    pub swarm: Swarm,
    pub(crate) random: Random,
    pub(crate) network: Network,
    /// The lasting conditions, while they are in force.
    pub(crate) environment: Option<Environment>,
    pub(crate) operator: Operator,
    /// Whether there are no more new faults and operations, so that everything can converge.
    pub(crate) settling: bool,
    pub(crate) conditions: BTreeMap<MemberId, Condition>,
    /// Number of operations that each client has begun.
    begun: Vec<u64>,
    identities: Vec<DeduplicationMode>,
    /// For clients that stay with a member, the current one.
    homes: Vec<Option<MemberId>>,
    created_members: u64,
    requests: u64,
    heap: BinaryHeap<Scheduled>,
    scheduled: u64,
    /// Number of events so far.
    pub(crate) events: u64,
    effects: Vec<Effect>,
    recorder: Option<Recorder>,
    duels: Duels,
    filters: Filters,
    /// The only member with damaged files.
    rotten: Option<MemberId>,
}

/// One seed in this many uses the real storage engine.
pub const REAL_STORAGE_ONE_IN: u64 = 20;

/// In runs with padded entries, a kilobyte represents a megabyte.
const BOUNDS_DIVISOR: usize = 1_024;

fn draw_setup(seed: u64, swarm: &Swarm, random: &mut Random) -> Setup {
    let mut bootstrap_members: Vec<u64> = Vec::new();
    while bootstrap_members.len() < swarm.bootstrap_members {
        let id = 1 + random.below(99);
        if !bootstrap_members.contains(&id) {
            bootstrap_members.push(id);
        }
    }
    let (streams, history) = swarm.mix.as_ref().map(|_| turns::draw_small_bounds(random)).unzip();
    Setup {
        seed,
        bootstrap_members,
        alpha: swarm.alpha,
        settings: RequestedSettings {
            heartbeat: nanos(swarm.heartbeat),
            timeout: nanos(swarm.timeout),
            leases: swarm.leases,
            retention: swarm.retention,
            chain_interval: swarm.chain_interval,
            session_rows: swarm.session_rows,
            session_idle: nanos(swarm.session_idle),
            format_level: synod_log::Settings::FORMAT_LEVEL,
            streams: streams.or(swarm.streams.map(|streams| streams.settings)),
            history,
        },
        clients: swarm.clients + swarm.watchers + usize::from(swarm.lasting_conditions.is_some()),
        padding: swarm.padding,
        volume: swarm.space.map(|space| space.size),
        divisor: match swarm.lasting_conditions {
            Some(_) => environment::SCALE,
            None if swarm.padding > 0 => BOUNDS_DIVISOR,
            None => 1,
        },
        files: seed.is_multiple_of(REAL_STORAGE_ONE_IN),
        mix: swarm.mix.clone(),
    }
}

impl FaultScheduler {
    /// Creates the bootstrap members with empty volumes, starts them, and tells them to form a cluster.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn new(
        seed: u64,
        swarm: Swarm,
        mut random: Random,
        keep_trace: bool,
        record: bool,
    ) -> Result<FaultScheduler, Violation> {
        let setup = draw_setup(seed, &swarm, &mut random);
        let mut director = FaultScheduler {
            world: World::new(&setup, keep_trace),
            begun: vec![0; setup.clients],
            identities: vec![DeduplicationMode::None; setup.clients],
            homes: vec![None; setup.clients],
            setup,
            network: Network::new(swarm.rate),
            swarm,
            random,
            environment: None,
            operator: Operator::default(),
            settling: false,
            conditions: BTreeMap::new(),
            created_members: 100,
            requests: 0,
            heap: BinaryHeap::new(),
            scheduled: 0,
            events: 0,
            effects: Vec::new(),
            recorder: record.then(Recorder::default),
            duels: Duels::default(),
            filters: Filters::default(),
            rotten: None,
        };
        director.draw_deduplication_modes();
        if director.swarm.mix.is_some() {
            director.schedule(Duration::ZERO, Event::Turns);
        }
        if director.swarm.space.is_some() {
            director.schedule(Duration::ZERO, Event::Space(event::SpaceEvent::Measure));
        }
        for id in director.setup.bootstrap_members.clone() {
            director.add(MemberId(id))?;
            director.start(MemberId(id))?;
            director.admin(MemberId(id), Command::Initialize)?;
            director.maybe_copy_new_volume(MemberId(id));
        }
        for client in 0..director.setup.clients {
            director.schedule(Duration::from_millis(5), Event::Client(client));
        }
        Ok(director)
    }

    /// Returns the recorded steps, if there are any.
    pub fn take_steps(&mut self) -> Vec<Step> {
        self.recorder.take().map(Recorder::into_steps).unwrap_or_default()
    }

    pub(crate) fn record(&mut self, action: impl FnOnce() -> Action) {
        if let Some(recorder) = &mut self.recorder {
            recorder.note(self.world.now, action());
        }
    }

    pub(crate) fn note(&mut self, member: MemberId, text: impl FnOnce() -> String) {
        if self.recorder.is_some() || self.world.trace.has_lines() {
            let text = text();
            self.world.trace.line(self.world.now, || format!("-- {text}"));
            self.record(|| Action::Note { member: member.0, text });
        }
    }

    /// Creates a member with an unused id.
    pub(crate) fn create_member(&mut self) -> Result<MemberId, Violation> {
        // Use ids above and below those of the bootstrap members, since they also order ballots.
        self.created_members += 1;
        let id = MemberId(if self.random.chance(500) {
            self.created_members
        } else {
            10_000 - self.created_members
        });
        self.add(id)?;
        Ok(id)
    }

    fn add(&mut self, id: MemberId) -> Result<(), Violation> {
        self.record(|| Action::Add { member: id.0 });
        self.world.add(id).map(drop)
    }

    pub(crate) fn new_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    pub(crate) fn schedule(&mut self, after: Duration, event: Event) {
        let at = self.world.now + u64::try_from(after.as_nanos()).unwrap_or(u64::MAX);
        self.schedule_at(at, event);
    }

    fn schedule_at(&mut self, at: u64, event: Event) {
        self.scheduled += 1;
        self.heap.push(Scheduled { at, number: self.scheduled, event });
    }

    pub(crate) fn machine_faults_mut(&mut self, id: MemberId) -> &mut Condition {
        self.conditions.entry(id).or_default()
    }

    /// Processes the next event. Returns false if there is none.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn step(&mut self) -> Result<bool, Violation> {
        let Some(Scheduled { at, event, .. }) = self.heap.pop() else { return Ok(false) };
        self.world.now = at;
        self.events += 1;
        if let Some(resumed) = self.paused_until(&event) {
            self.schedule_at(resumed, event);
            return Ok(true);
        }
        self.handle_event(event)?;
        self.schedule_effects();
        Ok(true)
    }

    /// Lets simulated time pass.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn run_for(&mut self, span: Duration) -> Result<(), Violation> {
        let until = self.world.now + u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        while self.world.now < until && self.step()? {}
        Ok(())
    }

    /// When a paused process will see this event; `None` if no pause delays it.
    fn paused_until(&self, event: &Event) -> Option<u64> {
        let member = match event {
            Event::Deliver(incoming, _) => incoming.to,
            Event::Wake(member, _)
            | Event::Synced(member, _)
            | Event::Read(member, _)
            | Event::Search(member, _) => *member,
            Event::Connection { at, .. } | Event::ConnectionRefused { at, .. } => *at,
            _ => return None,
        };
        if let Some(environment) = &self.environment {
            return environment.stopped_until(self.world.now, member);
        }
        let until = self.conditions.get(&member)?.paused_until;
        (until > self.world.now).then_some(until)
    }

    fn handle_event(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Deliver(incoming, number) => self.deliver(*incoming, number),
            Event::Wake(member, wanted) => self.wake(member, wanted),
            Event::Synced(member, boot) if self.is_same_process(member, boot) => self.finish_sync(member),
            Event::Read(member, boot) if self.is_same_process(member, boot) => self.finish_read(member),
            Event::Search(member, boot) if self.is_same_process(member, boot) => {
                self.record(|| Action::Search { member: member.0 });
                self.world.finish_searches(member).map(drop)
            }
            Event::Crash(member, boot, recovering) if self.is_same_process(member, boot) => {
                if recovering {
                    self.world.count_fault(Fault::CrashInRecovery);
                }
                self.crash_and_restart(member)
            }
            Event::Synced(..) | Event::Read(..) | Event::Search(..) | Event::Crash(..) => Ok(()),
            Event::Connection { at, peer, is_up } => self.connection(at, peer, is_up),
            Event::ConnectionRefused { at, peer, incarnation } => {
                self.connection_refused(at, peer, incarnation)
            }
            Event::Client(client) => self.step_client(client),
            Event::ClientTimeout { client, request } => {
                self.record(|| Action::Cancel { client, request: request.0 });
                self.world.cancel(client, request).map(drop)
            }
            Event::Restart(member) => self.restart(member),
            Event::CopyVolume(member) => {
                self.copy_volume(member);
                Ok(())
            }
            Event::NextFault => self.inject_next_fault(),
            Event::HealLinks(links) => {
                self.heal_links(&links);
                Ok(())
            }
            Event::ClearFaultRates => {
                self.clear_fault_rates();
                Ok(())
            }
            Event::DiskRecovered(member) => {
                self.repair_disk(member);
                Ok(())
            }
            Event::Space(event) => self.handle_space_event(&event),
            Event::Operate => self.operate_and_reschedule(),
            Event::InjectFault(victim, fault) => self.inject_at(victim, fault),
            Event::Release(links) => {
                self.release(|link| links.contains(&link));
                Ok(())
            }
            Event::Flap(links, left) => {
                self.toggle_links(links, left);
                Ok(())
            }
            Event::Admin(..) if self.settling => Ok(()),
            Event::Admin(member, command) => self.admin(member, command),
            Event::Suspect(member) => {
                self.provoke_suspicion(member);
                Ok(())
            }
            Event::Turns => self.give_turns(),
            Event::RivalChange => self.submit_rival_change(),
            Event::EndContest => {
                self.end_contest();
                Ok(())
            }
            Event::RestartHalted(member) => self.restart_halted(member),
        }
    }

    /// Fires a member's timer, unless it has been set to another time since.
    fn wake(&mut self, member: MemberId, wanted: u64) -> Result<(), Violation> {
        if self.world.members.get(&member).is_some_and(|m| m.wake_at == Some(wanted)) {
            self.record(|| Action::Wake { member: member.0 });
            self.world.wake(member)?;
        }
        Ok(())
    }

    fn finish_read(&mut self, member: MemberId) -> Result<(), Violation> {
        let records = self.swarm.records;
        self.record(|| Action::Read { member: member.0, records });
        self.world.read_records(member, records).map(drop)
    }

    fn repair_disk(&mut self, member: MemberId) {
        let condition = self.machine_faults_mut(member);
        *condition = Condition { paused_until: condition.paused_until, ..Condition::default() };
    }

    fn clear_fault_rates(&mut self) {
        self.network.fault_rates = network::FaultRates::default();
        self.note(MemberId::NONE, || "the network recovers".into());
    }

    fn is_same_process(&self, member: MemberId, boot: u64) -> bool {
        self.world.members.get(&member).is_some_and(|m| m.boot == boot && m.node.is_some())
    }

    /// Schedules what the last step made possible.
    pub(crate) fn schedule_effects(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        std::mem::swap(&mut effects, &mut self.world.effects);
        for effect in effects.drain(..) {
            self.schedule_effect(effect);
        }
        self.effects = effects;
    }

    fn schedule_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Sent(incoming) => self.send(incoming),
            Effect::Syncing(member) => {
                let mut latency = self.random.between(Duration::from_micros(60), self.swarm.sync);
                if let Some(environment) = &self.environment {
                    latency += environment.draw_write_time(member, &mut self.random);
                }
                let condition = self.conditions.get(&member).copied().unwrap_or_default();
                let at = self.world.now
                    + u64::try_from((latency + condition.sync_floor).as_nanos()).unwrap_or(u64::MAX);
                let boot = self.world.members.get(&member).map_or(0, |m| m.boot);
                self.schedule_at(at.max(condition.stalled_until), Event::Synced(member, boot));
            }
            Effect::Reading(member) => {
                let delay = self.random.between(Duration::from_micros(20), Duration::from_micros(900));
                let boot = self.world.members.get(&member).map_or(0, |m| m.boot);
                self.schedule(delay, Event::Read(member, boot));
            }
            Effect::Searching(member) => {
                // A slow search lets the conflict window move past its result.
                let longest = Duration::from_micros(if self.random.chance(50) { 20_000 } else { 500 });
                let delay = self.random.between(Duration::from_micros(20), longest);
                let boot = self.world.members.get(&member).map_or(0, |m| m.boot);
                self.schedule(delay, Event::Search(member, boot));
            }
            Effect::Wake(member, at) => self.schedule_at(at, Event::Wake(member, at)),
            Effect::Died(member) => {
                // If the machine or its network failed with the process, nothing refuses connections.
                let refuses = self.random.chance(700);
                for peer in self.world.running() {
                    let delay = self.random.between(Duration::from_micros(100), self.swarm.timeout / 4);
                    self.schedule(delay, Event::Connection { at: peer, peer: member, is_up: false });
                    if refuses {
                        self.schedule_refusal(delay, peer, member);
                    }
                }
            }
            Effect::Responded(client) => self.schedule_client(client),
            Effect::Transition(member) => self.on_transition(member),
            Effect::Halted(member) => {
                let pause = self.random.between(self.swarm.timeout, self.swarm.timeout * 4);
                self.schedule(pause, Event::RestartHalted(member));
            }
        }
    }

    fn send(&mut self, incoming: Box<Incoming>) {
        let link = (incoming.from, incoming.to);
        let mut delays = [None, None];
        self.track_leader_phase(&incoming);
        if self.world.is_running(incoming.to)
            && !self.apply_filters(&incoming)
            && !(self.swarm.duels > 0 && self.withhold_if_needed(&incoming))
        {
            delays = self.network.draw_delivery_delays(
                link,
                &self.swarm,
                &mut self.random,
                &mut self.world.coverage,
            );
            if let [Some(_), None] = delays {
                delays[1] = self.draw_late_duplicate(&incoming.message);
            }
            let queued = self.network.queue(self.world.now, &incoming, &mut self.world.coverage);
            delays = delays.map(|delay| delay.zip(queued).map(|(delay, queued)| delay + queued));
        }
        if let (Some(environment), Some(near)) = (&mut self.environment, delays[0]) {
            delays = [environment.transit_time(self.world.now, &incoming, near), None];
        }
        let mut number = 0;
        if let Some(recorder) = &mut self.recorder {
            number = recorder.record_sent(self.world.now, &incoming, delays.iter().flatten().count());
        }
        if let Some(delay) = delays[1] {
            self.schedule(delay, Event::Deliver(incoming.clone(), number));
        }
        if let Some(delay) = delays[0] {
            match self.network.pass_or_hold((incoming, number)) {
                Some((incoming, number)) => self.schedule(delay, Event::Deliver(incoming, number)),
                None => self.world.count_fault(Fault::Held),
            }
        }
    }

    fn deliver(&mut self, incoming: Incoming, number: u64) -> Result<(), Violation> {
        let arrives = self.network.is_open(incoming.from, incoming.to) && self.world.is_running(incoming.to);
        if let Some(recorder) = &mut self.recorder {
            recorder.record_arrived_or_lost(self.world.now, &incoming, number, arrives);
        }
        if arrives { self.world.deliver(incoming) } else { Ok(()) }
    }

    fn connection(&mut self, at: MemberId, peer: MemberId, is_up: bool) -> Result<(), Violation> {
        let possible = !is_up || (self.world.is_running(peer) && self.network.is_open(at, peer));
        if possible && self.world.is_running(at) {
            self.record(|| match is_up {
                true => Action::Connect { member: at.0, peer: peer.0 },
                false => Action::Disconnect { member: at.0, peer: peer.0 },
            });
            self.world.connection(at, peer, is_up)?;
            if !is_up && self.network.is_open(at, peer) && self.network.is_open(peer, at) {
                // The cause of the break is over, so the transport reconnects automatically.
                let delay = self.random.between(Duration::from_millis(1), Duration::from_millis(50));
                self.schedule(delay, Event::Connection { at, peer, is_up: true });
            }
        }
        Ok(())
    }

    /// Starts the process on a member's volume.
    pub(crate) fn start(&mut self, id: MemberId) -> Result<(), Violation> {
        let (seed, offset) = (self.random.bits(), self.random.below(1 << 40));
        // Two clocks differ by less than the drift for which leases allow: 2 in 100.
        let drift = if self.swarm.drift { self.random.below(19_001) } else { 9_500 };
        let drift = i64::try_from(drift).unwrap_or(0) - 9_500;
        self.record(|| Action::Start { member: id.0, seed, offset, drift });
        if self.world.start(id, seed, Clock { offset, drift })? {
            self.connect(id);
        }
        Ok(())
    }

    /// Connects a member to all running ones.
    pub(crate) fn connect(&mut self, id: MemberId) {
        for peer in self.world.running() {
            if peer != id {
                let delay = self.random.between(Duration::from_millis(1), Duration::from_millis(30));
                self.schedule(delay, Event::Connection { at: id, peer, is_up: true });
                self.schedule(delay, Event::Connection { at: peer, peer: id, is_up: true });
            }
        }
    }

    pub(crate) fn admin(&mut self, id: MemberId, command: Command) -> Result<(), Violation> {
        let request = self.new_request();
        self.record(|| Action::Admin { member: id.0, request: request.0, command: command.clone() });
        self.world.admin(id, request, &command)?;
        self.schedule_effects();
        Ok(())
    }
}
