//! Runs one seed: several minutes of faults, then a quiet period in which the world must reach the
//! state in the spec.

mod convergence;
mod incidents;
mod policies;
mod scenario;

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use synod_operator::members::{MemberError, MemberRequest};
use synod_sim::random::Random;

use crate::api::patch::rejection;
use crate::api::{CLUSTER, Objects, Request, Server};
use crate::faults::{Fault, FaultCounts};
use crate::invariants::{Rules, Violation};
use crate::members::Process;
use crate::nemesis;
use crate::nemesis::{Director, Profile};
use crate::operator::{Call, Clock, Operator, Seen, Turn};
use crate::trace::{Trace, short, shown};
use crate::world::World;

pub use scenario::Scenario;

/// Number of caches that are kept, one per second.
const CACHES: usize = 12;

/// The result of a seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The broken rule, if any.
    pub violation: Option<Violation>,
    /// The trace's hash.
    pub hash: u64,
    /// Number of calls by the operators.
    pub calls: u64,
    /// Number of reconciles.
    pub looks: u64,
    /// Simulated time in seconds.
    pub seconds: i64,
    /// Whether the faults destroyed a quorum of disks.
    pub destroyed: bool,
    /// How often each kind of fault took effect.
    pub faults: FaultCounts,
    /// The kinds of steps, faults and refusals that occurred.
    pub lines: Vec<String>,
}

struct Run {
    world: World,
    rules: Rules,
    director: Director,
    operators: Vec<Operator>,
    clock: Arc<Mutex<Clock>>,
    caches: VecDeque<(i64, Objects)>,
    trace: Trace,
    chaos: bool,
    calls: u64,
    looks: u64,
    next_tick: i64,
}

/// Runs a seed. With `keep`, its trace is kept for reading.
pub fn run(seed: u64, keep: bool) -> Outcome {
    runtime().block_on(live(seed, keep))
}

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime
        .unwrap_or_else(|error| unreachable!("a single-threaded runtime without I/O always starts: {error}"))
}

async fn live(seed: u64, keep: bool) -> Outcome {
    let mut random = Random::new(seed);
    let (manners, profile) = (nemesis::manners(&mut random), Profile::of(&mut random));
    let nodes = 4 + random.below(6);
    let spec = nemesis::first_spec(&mut random);
    let (force, retirement, catch_up) = (random.below(4_000), random.below(8_000), random.below(12_000));
    let mut world = World::new(random, manners, nodes);
    let millis = |n: u64| i64::try_from(n).unwrap_or(0);
    world.members.takes_force = millis(force);
    world.members.takes_retirement = millis(retirement);
    world.members.takes_catch_up = millis(catch_up);

    let mut trace = Trace::new(keep, world.now);
    trace.line(world.now, || format!("seed {seed}: {profile:?} {manners:?} {spec}"));
    world.make_cluster(spec);
    let start = world.now;
    let mut run = Run::new(world, profile, trace);
    run.live_until(start + profile.seconds * 1_000, false).await;
    run.chaos = false;
    let mut destroyed = false;
    if run.rules.broken.is_none() {
        destroyed = run.peace().await;
        run.world.faults.count_if(destroyed, Fault::QuorumDestroyed);
    }
    if run.rules.broken.is_none() && !destroyed {
        run.under_a_policy().await;
    }
    if run.rules.broken.is_none() && !destroyed {
        run.after_an_incident().await;
    }
    if run.rules.broken.is_some() {
        run.tell_members();
    }
    Outcome {
        seed,
        violation: run.rules.broken.clone(),
        hash: run.trace.digest(),
        calls: run.calls,
        looks: run.looks,
        seconds: (run.world.now - start) / 1_000,
        destroyed,
        faults: run.world.faults,
        lines: run.trace.into_lines(),
    }
}

impl Run {
    fn new(world: World, profile: Profile, trace: Trace) -> Run {
        let clock = Arc::new(Mutex::new(Clock { now: world.now, ids: 0 }));
        Run {
            operators: (0..profile.operators)
                .map(|_| Operator::new(&clock, &world.server, world.now))
                .collect(),
            rules: Rules::since(world.now),
            director: Director::new(profile),
            caches: VecDeque::new(),
            chaos: true,
            calls: 0,
            looks: 0,
            next_tick: world.now,
            world,
            clock,
            trace,
        }
    }

    /// Continues until `end`, or until a rule is broken; with `whole`, until everything matches the spec.
    async fn live_until(&mut self, end: i64, whole: bool) {
        while self.world.now < end && self.rules.broken.is_none() {
            if whole && self.is_whole() {
                return;
            }
            self.tick_if_due();
            let now = self.world.now;
            let ready: Vec<usize> = (0..self.operators.len())
                .filter(|i| {
                    let o = &self.operators[*i];
                    o.still_until <= now && (o.is_busy() || o.due.is_some_and(|due| due <= now))
                })
                .collect();
            let Some(i) = self.world.random.pick(&ready).copied() else {
                let soon = self.operators.iter().map(|o| match o.is_busy() {
                    true => o.still_until,
                    false => o.due.map_or(i64::MAX, |due| due.max(o.still_until)),
                });
                let next = soon.min().unwrap_or(i64::MAX).min(self.next_tick).max(now + 1);
                self.at(next);
                continue;
            };
            self.step(i).await;
        }
    }

    fn at(&mut self, now: i64) {
        self.world.now = now;
        self.clock.lock().now = now;
    }

    fn tick_if_due(&mut self) {
        while self.next_tick <= self.world.now && self.rules.broken.is_none() {
            self.next_tick += 1_000;
            self.world.tick();
            self.rules.note(&self.world);
            self.rules.note_causes(&self.world);
            if self.chaos {
                let said = self.director.tick(&mut self.world, &mut self.rules);
                if !said.is_empty() {
                    self.rules.note_causes(&self.world);
                }
                self.say(said);
                self.rules.note(&self.world);
                self.hurt_watches();
            }
            if self.director.rejections.iter().any(|r| r.until < i64::MAX) {
                self.rules.obstruct(self.world.now);
            }
            let now = self.world.now;
            self.caches.push_back((now, self.world.server.snapshot()));
            if self.caches.len() > CACHES {
                self.caches.pop_front();
            }
            for operator in &mut self.operators {
                operator.listen(&self.world.server, now, &mut self.world.faults);
                if operator.deaf_until.is_some() || operator.lag > 0 {
                    self.rules.obstruct(now);
                }
            }
        }
    }

    /// Shows the members and logs as they are at the end.
    fn tell_members(&mut self) {
        let (now, members) = (self.world.now, &self.world.members);
        for process in members.processes.values() {
            let Process { pod, member, state, volume, .. } = process;
            let position = members.disks.get(volume).map_or(0, |d| d.position);
            self.trace.line(now, || format!("     {pod}: {member} on {volume}, {state:?} at {position}"));
        }
        for (id, log) in &members.logs {
            let voters: Vec<String> = log.voters().iter().map(ToString::to_string).collect();
            let voters = voters.join(", ");
            self.trace.line(now, || format!("     log {id} ends at {}, its voters are {voters}", log.end));
        }
    }

    fn say(&mut self, said: Vec<String>) {
        for line in said {
            self.trace.step(self.world.now, &line);
            self.trace.line(self.world.now, || format!("     {line}"));
        }
    }

    fn hurt_watches(&mut self) {
        if !self.director.profile.watches {
            return;
        }
        let (now, server) = (self.world.now, &self.world.server);
        for operator in &mut self.operators {
            match self.world.random.below(200) {
                0 => {
                    operator.deaf_until =
                        Some(now + 1_000 * i64::try_from(self.world.random.below(60)).unwrap_or(0))
                }
                1 => operator.lag = i64::try_from(self.world.random.below(6)).unwrap_or(0),
                2 | 3 => {
                    let back = usize::try_from(self.world.random.below(20)).unwrap_or(0);
                    operator.replay(server, back, &mut self.world.faults);
                }
                _ => {}
            }
        }
    }

    /// Lets one operator make one call, or start or end a reconcile.
    async fn step(&mut self, i: usize) {
        let now = self.world.now;
        if !self.operators[i].is_busy() {
            let mut seen = Seen { since: now, stale: None };
            if self.chaos && self.world.random.chance(self.director.profile.stale) {
                let caches: Vec<_> = self.caches.iter().cloned().collect();
                if let Some((since, objects)) = self.world.random.pick(&caches).cloned() {
                    seen = Seen { since, stale: Some(objects) };
                    self.rules.obstruct(now);
                }
            }
            self.looks += 1;
            self.world
                .faults
                .count_if(self.operators.iter().any(Operator::is_busy), Fault::ConcurrentReconciles);
            self.operators[i].begin(seen);
        }
        match self.operators[i].go_on().await {
            Turn::Calls(call) => self.call(i, call),
            Turn::Ends(pause, why) => {
                if let Some(why) = why {
                    self.rules.obstruct(now);
                    self.trace.line(now, || format!("  {i}  fails: {why}"));
                }
                let Some(pause) = pause else { return };
                let jitter = 750 + i64::try_from(self.world.random.below(500)).unwrap_or(0);
                let pause = i64::try_from(pause.as_millis()).unwrap_or(0) * jitter / 1_000;
                let due = now + pause.max(1);
                let operator = &mut self.operators[i];
                operator.due = Some(operator.due.map_or(due, |d| d.min(due)));
            }
        }
    }

    fn kill(&mut self, i: usize) {
        let now = self.world.now;
        let away = 1_000 + i64::try_from(self.world.random.below(10_000)).unwrap_or(0);
        self.operators[i] = Operator::new(&self.clock, &self.world.server, now + away);
        self.rules.obstruct(now + away);
        self.trace.line(now, || format!("  {i}  is killed"));
    }

    fn call(&mut self, i: usize, call: Call) {
        self.calls += 1;
        let (p, chaos) = (self.director.profile, self.chaos);
        let odds = |random: &mut Random, of: u64| chaos && random.below(10_000) < of;
        if odds(&mut self.world.random, p.kills) {
            // In half of the cases the call had already been sent.
            if self.world.random.chance(500) {
                self.perform(i, call, true);
                self.world.faults.count(Fault::OperatorKilledAfterRequest);
            } else {
                self.world.faults.count(Fault::OperatorKilled);
            }
            return self.kill(i);
        }
        if odds(&mut self.world.random, p.sleeps) {
            let asleep = 1_000 + i64::try_from(self.world.random.below(90_000)).unwrap_or(0);
            self.trace.line(self.world.now, || format!("  {i}  stands still for {} s", asleep / 1000));
            self.rules.obstruct(self.world.now + asleep);
            let until = self.world.now + asleep;
            self.operators[i].still_until = until;
            self.operators[i].give_back(call);
            self.world.faults.count(Fault::OperatorPaused);
            return;
        }
        let lost = odds(&mut self.world.random, p.losses);
        self.perform(i, call, lost);
        self.world.faults.count_if(lost, Fault::ResponseLost);
        let took = 1 + i64::try_from(self.world.random.below(8)).unwrap_or(0);
        self.at(self.world.now + took);
    }

    /// Carries out a call; with `lost`, its answer is dropped.
    fn perform(&mut self, i: usize, call: Call, lost: bool) {
        let seen = self.operators[i].seen.clone();
        let seen = seen.unwrap_or(Seen { since: self.world.now, stale: None });
        if lost {
            self.rules.obstruct(self.world.now);
        }
        match call {
            Call::Api(request, reply) => {
                let answer = self.api(i, &seen, &request);
                let answer = if lost { Err("the connection was cut".to_owned()) } else { Ok(answer) };
                let _ = reply.send(answer);
            }
            Call::Ask { target, ask, reply } => {
                let answer = self.ask(i, &seen, &target.pod, &target.ip, &ask);
                let answer = match lost {
                    true => Err(MemberError::Unreachable { address: target.pod, why: "cut".into() }),
                    false => answer,
                };
                let _ = reply.send(answer);
            }
        }
    }

    fn api(&mut self, i: usize, seen: &Seen, request: &Request) -> (u16, Vec<u8>) {
        let reads = Server::reads(request);
        let now = self.world.now;
        let rejected = self
            .director
            .rejections
            .iter()
            .find(|r| r.method == request.method && request.path.contains(r.path) && r.until > now);
        let answer = match rejected {
            Some(r) => {
                self.world.faults.count(r.fault);
                Err((r.code, "refused by the simulation".to_owned()))
            }
            None if reads => {
                let answer = self.world.server.serve(request, seen.stale.as_ref());
                let is_stale = seen.stale.is_some() && answer != self.world.server.serve(request, None);
                self.world.faults.count_if(is_stale, Fault::StaleRead);
                answer
            }
            None => {
                let before = self.rules.before(&self.world);
                let cluster = self.world.server.object(CLUSTER);
                let answer = self.world.server.serve(request, None);
                if let Some(cluster) = cluster.filter(|_| self.world.server.get(CLUSTER).is_none()) {
                    self.rules.released(&self.world, &cluster);
                }
                if answer.is_ok() {
                    self.rules.api(&self.world, seen, &before, request);
                    self.rules.note(&self.world);
                }
                answer
            }
        };
        let code = answer.as_ref().map_or_else(|(code, _)| *code, |_| 200);
        let events = request.path.contains("/events");
        if !events {
            self.trace.call(now, i, &request.method, &request.path, code);
        }
        if !reads && !events && !request.query.contains("dryRun") {
            self.trace.line(now, || {
                let body = shown(&request.path, &request.body);
                format!("  {i}  {} {} -> {code} {body}", request.method, short(&request.path))
            });
        }
        match answer {
            Ok(text) => (200, text),
            Err((code, message)) => (code, rejection(code, &message).to_string().into_bytes()),
        }
    }

    fn ask(
        &mut self,
        i: usize,
        seen: &Seen,
        pod: &str,
        ip: &str,
        ask: &MemberRequest,
    ) -> Result<synod_operator::members::MemberResponse, MemberError> {
        let now = self.world.now;
        let members = &self.world.members;
        let is_dropped =
            members.unheard.iter().filter_map(|uid| members.processes.get(uid)).any(|p| p.ip == ip);
        self.world.faults.count_if(is_dropped, Fault::MemberUnreachable);
        if *ask == MemberRequest::Status {
            return self.world.members.ask(now, pod, ip, ask);
        }
        let before = self.rules.before(&self.world);
        let answer = self.world.members.ask(now, pod, ip, ask);
        if answer.is_ok() {
            self.rules.ask(&self.world, seen, &before, ask);
            self.rules.note(&self.world);
        }
        let text = format!("{ask:?}");
        self.trace.call(now, i, "ASK", &format!("{pod} {text}"), u16::from(answer.is_ok()));
        self.trace.line(now, || {
            let why = answer.as_ref().err().map(ToString::to_string).unwrap_or_else(|| "done".into());
            format!("  {i}  asks {pod}: {} -> {why}", text.get(..110).unwrap_or(&text))
        });
        answer
    }
}
