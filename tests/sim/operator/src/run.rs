//! Runs one seed: several minutes of faults, then a quiet period in which the cluster must converge to its spec.

mod convergence;
mod incidents;
mod policies;
mod rollouts;
mod scenario;

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use synod_operator::members::{MemberError, MemberRequest};
use synod_sim::random::Random;

use crate::api::patch::error_response;
use crate::api::{CLUSTER, Objects, Request, Server};
use crate::faults::{Fault, FaultCounts};
use crate::invariants::{Invariants, Violation};
use crate::members::Process;
use crate::nemesis;
use crate::nemesis::{Nemesis, Profile};
use crate::operator::{Call, Clock, Operator, Progress, ReadHorizon};
use crate::trace::{Trace, strip_namespace, summarize_write};
use crate::world::World;

pub use rollouts::bad_templates;
pub use scenario::Scenario;

/// Number of caches that are kept, one per second.
const MAX_CACHED_SNAPSHOTS: usize = 12;

/// The result of a seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// The trace's hash.
    pub hash: u64,
    /// Number of requests by the operators.
    pub requests: u64,
    /// Number of reconciles.
    pub reconciles: u64,
    /// Simulated time in seconds.
    pub seconds: i64,
    /// Whether the faults destroyed a quorum of disks.
    pub destroyed: bool,
    /// How often each kind of fault took effect.
    pub faults: FaultCounts,
    /// The trace, if it was retained.
    pub lines: Vec<String>,
}

struct Run {
    world: World,
    invariants: Invariants,
    nemesis: Nemesis,
    operators: Vec<Operator>,
    clock: Arc<Mutex<Clock>>,
    caches: VecDeque<(i64, Objects)>,
    trace: Trace,
    chaos: bool,
    requests: u64,
    reconciles: u64,
    next_second: i64,
}

/// Runs a seed. With `keep`, its trace is kept for reading.
pub fn run(seed: u64, keep: bool) -> Outcome {
    runtime().block_on(simulate(seed, keep))
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime
        .unwrap_or_else(|error| unreachable!("a single-threaded runtime without I/O always starts: {error}"))
}

async fn simulate(seed: u64, keep: bool) -> Outcome {
    let mut random = Random::new(seed);
    let (behaviour, profile) = (nemesis::random_behaviour(&mut random), Profile::of(&mut random));
    let nodes = 4 + random.below(6);
    let spec = nemesis::random_initial_spec(&mut random);
    let (force, retirement, catch_up) = (random.below(4_000), random.below(8_000), random.below(12_000));
    let mut world = World::new(random, behaviour, nodes);
    let millis = |n: u64| i64::try_from(n).unwrap_or(0);
    world.members.reconfiguration_ms = millis(force);
    world.members.retirement_ms = millis(retirement);
    world.members.catch_up_ms = millis(catch_up);
    world.members.format_level = (seed % 4 == 3).then_some(synod_types::Settings::DEMOTE_VOTER_LEVEL - 1);

    let mut trace = Trace::new(keep, world.now);
    trace.line(world.now, || format!("seed {seed}: {profile:?} {behaviour:?} {spec}"));
    world.create_cluster(spec);
    let start = world.now;
    let mut run = Run::new(world, profile, trace);
    run.run_until(start + profile.seconds * 1_000, false).await;
    run.chaos = false;
    let mut destroyed = false;
    if run.invariants.violation.is_none() {
        destroyed = run.converge().await;
        run.world.faults.count_if(destroyed, Fault::QuorumDestroyed);
    }
    if run.invariants.violation.is_none() && !destroyed {
        run.run_under_policy().await;
    }
    if run.invariants.violation.is_none() && !destroyed {
        run.run_incident().await;
    }
    if run.invariants.violation.is_none() && !destroyed {
        run.run_bad_release().await;
    }
    if run.invariants.violation.is_some() {
        run.trace_members();
    }
    Outcome {
        seed,
        violation: run.invariants.violation.clone(),
        hash: run.trace.digest(),
        requests: run.requests,
        reconciles: run.reconciles,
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
            invariants: Invariants::since(world.now),
            nemesis: Nemesis::new(profile),
            caches: VecDeque::new(),
            chaos: true,
            requests: 0,
            reconciles: 0,
            next_second: world.now,
            world,
            clock,
            trace,
        }
    }

    /// Runs until `end` or a violation; with `until_converged`, at most until the cluster has converged.
    async fn run_until(&mut self, end: i64, until_converged: bool) {
        while self.world.now < end && self.invariants.violation.is_none() {
            if until_converged && self.is_converged() {
                return;
            }
            self.pass_due_seconds();
            let now = self.world.now;
            let ready: Vec<usize> = (0..self.operators.len())
                .filter(|i| {
                    let o = &self.operators[*i];
                    o.paused_until <= now && (o.is_busy() || o.due.is_some_and(|due| due <= now))
                })
                .collect();
            let Some(i) = self.world.random.pick(&ready).copied() else {
                let soon = self.operators.iter().map(|o| match o.is_busy() {
                    true => o.paused_until,
                    false => o.due.map_or(i64::MAX, |due| due.max(o.paused_until)),
                });
                let next = soon.min().unwrap_or(i64::MAX).min(self.next_second).max(now + 1);
                self.advance_to(next);
                continue;
            };
            self.step(i).await;
        }
    }

    fn advance_to(&mut self, now: i64) {
        self.world.now = now;
        self.clock.lock().now = now;
    }

    fn pass_due_seconds(&mut self) {
        while self.next_second <= self.world.now && self.invariants.violation.is_none() {
            self.next_second += 1_000;
            self.world.pass_second();
            self.invariants.observe(&self.world);
            self.invariants.record_causes(&self.world);
            if self.chaos {
                let events = self.nemesis.pass_second(&mut self.world, &mut self.invariants);
                if !events.is_empty() {
                    self.invariants.record_causes(&self.world);
                }
                self.trace_events(events);
                self.invariants.observe(&self.world);
                self.disrupt_watches();
            }
            if self.nemesis.rejections.iter().any(|r| r.until < i64::MAX) {
                self.invariants.mark_obstructed_until(self.world.now);
            }
            let now = self.world.now;
            self.caches.push_back((now, self.world.server.snapshot()));
            if self.caches.len() > MAX_CACHED_SNAPSHOTS {
                self.caches.pop_front();
            }
            for operator in &mut self.operators {
                operator.deliver_events(&self.world.server, now, &mut self.world.faults);
                if operator.watch_down_until.is_some() || operator.lag > 0 {
                    self.invariants.mark_obstructed_until(now);
                }
            }
        }
    }

    /// Adds the final state of the members and logs to the trace.
    fn trace_members(&mut self) {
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

    fn trace_events(&mut self, events: Vec<String>) {
        for line in events {
            self.trace.step(self.world.now, &line);
            self.trace.line(self.world.now, || format!("     {line}"));
        }
    }

    fn disrupt_watches(&mut self) {
        if !self.nemesis.profile.watches {
            return;
        }
        let (now, server) = (self.world.now, &self.world.server);
        for operator in &mut self.operators {
            match self.world.random.below(200) {
                0 => {
                    operator.watch_down_until =
                        Some(now + 1_000 * i64::try_from(self.world.random.below(60)).unwrap_or(0))
                }
                1 => operator.lag = i64::try_from(self.world.random.below(6)).unwrap_or(0),
                2 | 3 => {
                    let back = usize::try_from(self.world.random.below(20)).unwrap_or(0);
                    operator.replay_old_event(server, back, &mut self.world.faults);
                }
                _ => {}
            }
        }
    }

    /// Lets one operator make one request, or start or end a reconcile.
    async fn step(&mut self, i: usize) {
        let now = self.world.now;
        if !self.operators[i].is_busy() {
            let mut seen = ReadHorizon { since: now, stale: None };
            if self.chaos && self.world.random.chance(self.nemesis.profile.stale) {
                let caches: Vec<_> = self.caches.iter().cloned().collect();
                if let Some((since, objects)) = self.world.random.pick(&caches).cloned() {
                    seen = ReadHorizon { since, stale: Some(objects) };
                    self.invariants.mark_obstructed_until(now);
                }
            }
            self.reconciles += 1;
            self.world
                .faults
                .count_if(self.operators.iter().any(Operator::is_busy), Fault::ConcurrentReconciles);
            self.operators[i].begin(seen);
        }
        let mut progress = self.operators[i].resume().await;
        // These seeds declare no retention and no jobs, so no fault is spent on the review. `manifests` interrupts that.
        while matches!(&progress, Progress::Calls(call) if call.is_of_review())
            && let Progress::Calls(call) = progress
        {
            self.perform(i, call, false);
            progress = self.operators[i].resume().await;
        }
        match progress {
            Progress::Calls(call) => self.call(i, call),
            Progress::Ends(pause, why) => {
                if let Some(why) = why {
                    self.invariants.mark_obstructed_until(now);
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
        self.invariants.mark_obstructed_until(now + away);
        self.trace.line(now, || format!("  {i}  is killed"));
    }

    fn call(&mut self, i: usize, call: Call) {
        self.requests += 1;
        let (p, chaos) = (self.nemesis.profile, self.chaos);
        let odds = |random: &mut Random, of: u64| chaos && random.below(10_000) < of;
        if odds(&mut self.world.random, p.kills) {
            // In half of the cases the request had already been sent.
            if self.world.random.chance(500) {
                self.perform(i, call, true);
                self.world.faults.count(Fault::OperatorKilledAfterRequest);
            } else {
                self.world.faults.count(Fault::OperatorKilled);
            }
            return self.kill(i);
        }
        if odds(&mut self.world.random, p.pauses) {
            let pause_ms = 1_000 + i64::try_from(self.world.random.below(90_000)).unwrap_or(0);
            self.trace.line(self.world.now, || format!("  {i}  is paused for {} s", pause_ms / 1000));
            self.invariants.mark_obstructed_until(self.world.now + pause_ms);
            let until = self.world.now + pause_ms;
            self.operators[i].paused_until = until;
            self.operators[i].push_back(call);
            self.world.faults.count(Fault::OperatorPaused);
            return;
        }
        let lost = odds(&mut self.world.random, p.losses);
        self.perform(i, call, lost);
        self.world.faults.count_if(lost, Fault::ResponseLost);
        let took = 1 + i64::try_from(self.world.random.below(8)).unwrap_or(0);
        self.advance_to(self.world.now + took);
    }

    /// Executes a request; with `lost`, its response is dropped.
    fn perform(&mut self, i: usize, call: Call, lost: bool) {
        let seen = self.operators[i].seen.clone();
        let seen = seen.unwrap_or(ReadHorizon { since: self.world.now, stale: None });
        if lost {
            self.invariants.mark_obstructed_until(self.world.now);
        }
        match call {
            Call::Api(request, reply) => {
                let response = self.api(i, &seen, &request);
                let response = if lost { Err("the connection was cut".to_owned()) } else { Ok(response) };
                let _ = reply.send(response);
            }
            Call::Member { target, request, reply } => {
                let response = self.send(i, &seen, &target.pod, &target.ip, &request);
                let response = match lost {
                    true => Err(MemberError::Unreachable { address: target.pod, why: "cut".into() }),
                    false => response,
                };
                let _ = reply.send(response);
            }
        }
    }

    fn api(&mut self, i: usize, seen: &ReadHorizon, request: &Request) -> (u16, Vec<u8>) {
        let reads = Server::is_read(request);
        let now = self.world.now;
        let rejected = self
            .nemesis
            .rejections
            .iter()
            .find(|r| r.method == request.method && request.path.contains(r.path) && r.until > now);
        let response = match rejected {
            Some(r) => {
                self.world.faults.count(r.fault);
                Err((r.code, "rejected by the simulation".to_owned()))
            }
            None if reads => {
                let response = self.world.server.serve(request, seen.stale.as_ref());
                let is_stale = seen.stale.is_some() && response != self.world.server.serve(request, None);
                self.world.faults.count_if(is_stale, Fault::StaleRead);
                response
            }
            None => {
                let before = self.invariants.capture_state(&self.world);
                let cluster = self.world.server.object(CLUSTER);
                let response = self.world.server.serve(request, None);
                if let Some(cluster) = cluster.filter(|_| self.world.server.get(CLUSTER).is_none()) {
                    self.invariants.check_finalizer_removal(&self.world, &cluster);
                }
                if response.is_ok() {
                    self.invariants.check_api_request(&self.world, seen, &before, request);
                    self.invariants.observe(&self.world);
                }
                response
            }
        };
        let code = response.as_ref().map_or_else(|(code, _)| *code, |_| 200);
        let events = request.path.contains("/events");
        if !events {
            self.trace.call(now, i, &request.method, &request.path, code);
        }
        if !reads && !events && !request.query.contains("dryRun") {
            self.trace.line(now, || {
                let body = summarize_write(&request.path, &request.body);
                format!("  {i}  {} {} -> {code} {body}", request.method, strip_namespace(&request.path))
            });
        }
        match response {
            Ok(text) => (200, text),
            Err((code, message)) => (code, error_response(code, &message).to_string().into_bytes()),
        }
    }

    fn send(
        &mut self,
        i: usize,
        seen: &ReadHorizon,
        pod: &str,
        ip: &str,
        request: &MemberRequest,
    ) -> Result<synod_operator::members::MemberResponse, MemberError> {
        let now = self.world.now;
        let members = &self.world.members;
        let is_dropped =
            members.unreachable.iter().filter_map(|uid| members.processes.get(uid)).any(|p| p.ip == ip);
        self.world.faults.count_if(is_dropped, Fault::MemberUnreachable);
        if matches!(
            request,
            MemberRequest::Status
                | MemberRequest::InspectVolume
                | MemberRequest::ListMachines
                | MemberRequest::BackupStatus
                | MemberRequest::ListArchives(_)
                | MemberRequest::CheckJobs(_)
        ) {
            return self.world.members.send(now, pod, ip, request);
        }
        let before = self.invariants.capture_state(&self.world);
        let response = self.world.members.send(now, pod, ip, request);
        if response.is_ok() {
            self.invariants.check_member_request(&self.world, seen, &before, request);
            self.invariants.observe(&self.world);
        }
        let text = format!("{request:?}");
        self.trace.call(now, i, "ASK", &format!("{pod} {text}"), u16::from(response.is_ok()));
        self.trace.line(now, || {
            let why = response.as_ref().err().map(ToString::to_string).unwrap_or_else(|| "done".into());
            format!("  {i}  asks {pod}: {} -> {why}", text.get(..110).unwrap_or(&text))
        });
        response
    }
}
