//! Several sites around one log. Each has its own operator, its own copy of the spec, and its own part of the network.
//!
//! The Kubernetes, the members and the operator are those of every other run. The operators take turns at each request, so their
//! reconciles interleave in any order. A test scripts a [`Sites`] through `user`, and [`run_seed`] lets a seed do that.

mod invariants;
mod recovery;
mod seed;
mod user;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use synod_operator::crd::SiteRecord;
use synod_operator::members::{MemberError, MemberRequest, MemberResponse, Target};
use synod_operator::model::names::{ClusterId, site_of_pod};
use synod_sim::random::Random;
use tokio::runtime::Runtime;

use crate::api::patch::error_response;
use crate::api::{CLUSTER, Request, Server, of_site};
use crate::invariants::Violation;
use crate::members::Log;
use crate::operator::{Call, Clock, Operator, Progress, ReadHorizon};
use crate::trace::{Trace, strip_namespace};
use crate::world::{Behaviour, World};
use invariants::Checker;

pub use seed::{SeedOutcome, run_seed};
pub use user::{List, domain};

/// Decides whether a member accepts an operator's credentials.
type Handshake = Box<dyn Fn(&Server, &Target) -> bool>;

/// How often an operator's request goes wrong, in ten thousand.
#[derive(Clone, Copy, Debug, Default)]
struct OperatorFaults {
    kills: u64,
    pauses: u64,
    lost_responses: u64,
}

/// A log and its sites. The first site is `demo`.
pub struct Sites {
    /// Kubernetes and the members.
    pub world: World,
    /// The first invariant that was violated.
    pub violation: Option<Violation>,
    /// The TLS handshake with members; by default it always succeeds.
    pub handshake: Handshake,
    /// Number of the operators' requests that change something.
    pub writes: u64,
    /// The spec of a site, apart from `sites`.
    base_spec: Value,
    log: ClusterId,
    /// Number of recoveries and restores that the user has asked for. Each creates a log.
    recoveries: usize,
    operators: BTreeMap<&'static str, Operator>,
    faults: OperatorFaults,
    checker: Checker,
    clock: Arc<Mutex<Clock>>,
    next_second: i64,
    trace: Trace,
    runtime: Arc<Runtime>,
}

impl Sites {
    /// A world without a PaxosCluster.
    fn empty(random: Random, base_spec: Value, keeps_trace: bool) -> Sites {
        let behaviour = Behaviour { local: true, grows_at_restart: false, set_lag: 0, growth: 1_000 };
        let world = World::new(random, behaviour, 12);
        Sites {
            violation: None,
            handshake: Box::new(|_, _| true),
            writes: 0,
            base_spec,
            log: ClusterId([0; 16]),
            recoveries: 0,
            operators: BTreeMap::new(),
            faults: OperatorFaults::default(),
            checker: Checker::default(),
            clock: Arc::new(Mutex::new(Clock { now: world.now, ids: 0 })),
            next_second: world.now,
            trace: Trace::new(keeps_trace, world.now),
            runtime: Arc::new(crate::run::runtime()),
            world,
        }
    }

    /// Starts a site's operator after `delay` milliseconds, in place of the one that it may have.
    pub fn start_operator(&mut self, site: &'static str, delay: i64) {
        let _runtime = self.runtime.enter();
        let operator = Operator::of_site(site, &self.clock, &self.world.server, self.world.now + delay);
        self.operators.insert(site, operator);
    }

    /// Stops a site's operator.
    pub fn stop_operator(&mut self, site: &str) {
        self.operators.remove(site);
    }

    /// Runs until `is_done`, which is checked each second, but at most for `seconds` or until a violation. Returns whether it is done.
    pub fn run_until(&mut self, seconds: i64, mut is_done: impl FnMut(&Sites) -> bool) -> bool {
        let end = self.world.now + seconds * 1_000;
        while self.world.now < end && self.violation.is_none() {
            if self.next_second <= self.world.now {
                self.pass_second();
                if is_done(self) {
                    return true;
                }
            } else {
                self.run_an_operator();
            }
        }
        false
    }

    /// Runs for some seconds, or until a violation.
    pub fn run_for(&mut self, seconds: i64) {
        self.run_until(seconds, |_| false);
    }

    fn pass_second(&mut self) {
        self.next_second += 1_000;
        self.world.pass_second();
        let World { server, now, faults, .. } = &mut self.world;
        for operator in self.operators.values_mut() {
            operator.deliver_events(server, *now, faults);
        }
        self.check_state("a second has passed");
    }

    fn advance_to(&mut self, now: i64) {
        self.world.now = now;
        self.clock.lock().now = now;
    }

    /// Lets one operator make one request, or moves the time to the next moment at which something happens.
    fn run_an_operator(&mut self) {
        let now = self.world.now;
        let next_turn = |operator: &Operator| match operator.is_busy() {
            true => operator.paused_until,
            false => operator.due.map_or(i64::MAX, |due| due.max(operator.paused_until)),
        };
        let ready = self.operators.iter().filter(|(_, operator)| next_turn(operator) <= now);
        let ready: Vec<&'static str> = ready.map(|(site, _)| *site).collect();
        let Some(&site) = self.world.random.pick(&ready) else {
            let soonest = self.operators.values().map(next_turn).min().unwrap_or(i64::MAX);
            return self.advance_to(soonest.min(self.next_second));
        };
        let Some(operator) = self.operators.get_mut(site) else { return };
        if !operator.is_busy() {
            operator.begin(ReadHorizon { since: now, stale: None });
        }
        let began = operator.seen.as_ref().map_or(now, |seen| seen.since);
        match self.runtime.block_on(operator.resume()) {
            Progress::Calls(call) => self.call(site, began, call),
            Progress::Ends(delay, error) => {
                let due = now + delay.map_or(0, |delay| i64::try_from(delay.as_millis()).unwrap_or(0)).max(1);
                operator.due = Some(operator.due.map_or(due, |earlier| earlier.min(due)));
                if let Some(error) = error {
                    self.trace.line(now, || format!("  {site} fails: {error}"));
                }
            }
        }
    }

    /// Executes a request of the reconcile that `began` then, unless a fault comes first.
    fn call(&mut self, site: &'static str, began: i64, call: Call) {
        let (now, faults) = (self.world.now, self.faults);
        let random = &mut self.world.random;
        let [is_killed, is_paused, is_lost] =
            [faults.kills, faults.pauses, faults.lost_responses].map(|odds| random.below(10_000) < odds);
        let delay = 1_000 + random.below(30_000).cast_signed();
        if is_paused && let Some(operator) = self.operators.get_mut(site) {
            operator.paused_until = now + delay;
            operator.push_back(call);
            return self.trace.line(now, || format!("  {site} is paused for {delay} ms"));
        }
        match call {
            Call::Api(request, reply) => {
                let response = self.serve(site, &request);
                drop(reply.send(if is_lost { Err("the connection was cut".into()) } else { Ok(response) }));
            }
            Call::Member { target, request, reply } => {
                let response = self.send(site, began, &target, &request);
                let lost = || MemberError::Unreachable { address: target.ip.clone(), why: "cut".into() };
                drop(reply.send(if is_lost { Err(lost()) } else { response }));
            }
        }
        if is_killed {
            self.trace.line(now, || format!("  {site} is killed"));
            self.start_operator(site, delay);
        }
        let took = 1 + self.world.random.below(8).cast_signed();
        self.advance_to(now + took);
    }

    fn serve(&mut self, site: &str, request: &Request) -> (u16, Vec<u8>) {
        let response = self.world.server.serve(request, None);
        if !Server::is_read(request) && !request.path.contains("/events") && !request.query.contains("dryRun")
        {
            self.writes += 1;
            let (path, is_done) = (strip_namespace(&request.path), response.is_ok());
            self.trace.line(self.world.now, || format!("  {site} {} {path} -> {is_done}", request.method));
        }
        match response {
            Ok(text) => (200, text),
            Err((code, message)) => (code, error_response(code, &message).to_string().into_bytes()),
        }
    }

    /// The address at which the operator of `site` reaches a target.
    fn resolve(&self, site: &str, target: &Target) -> Result<String, &'static str> {
        let other = site_of_pod(&target.pod);
        if other == site {
            return Ok(target.ip.clone());
        }
        if target.ip != format!("{}.{}", target.pod, domain(other)) {
            return Err("the name does not resolve");
        }
        if self.world.members.cut_sites.contains(&(site.to_owned(), other.to_owned())) {
            return Err("timed out");
        }
        // While a site and its copy both run, the names still lead to the original.
        let running = self.world.members.processes.iter().filter(|(_, process)| process.pod == target.pod);
        let (_, process) =
            running.max_by_key(|(uid, _)| self.world.detached.contains(*uid)).ok_or("connection refused")?;
        Ok(process.ip.clone())
    }

    fn send(
        &mut self,
        site: &'static str,
        began: i64,
        target: &Target,
        request: &MemberRequest,
    ) -> Result<MemberResponse, MemberError> {
        let unreachable =
            |why: &str| MemberError::Unreachable { address: target.ip.clone(), why: why.into() };
        let ip = self.resolve(site, target).map_err(unreachable)?;
        if !(self.handshake)(&self.world.server, target) {
            return Err(unreachable("BadSignature"));
        }
        let now = self.world.now;
        let is_read = matches!(
            request,
            MemberRequest::Status
                | MemberRequest::InspectVolume
                | MemberRequest::ListMachines
                | MemberRequest::BackupStatus
                | MemberRequest::ListArchives(_)
                | MemberRequest::CheckJobs(_)
        );
        if is_read {
            return self.world.members.send(now, &target.pod, &ip, request);
        }
        let before = self.log().cloned();
        let response = self.world.members.send(now, &target.pod, &ip, request);
        self.writes += 1;
        let text = format!("{site} asks {}: {:.120}", target.pod, format!("{request:?}"));
        self.trace.line(now, || format!("  {text} -> {response:?}"));
        if let (Ok(_), Some(before)) = (&response, before) {
            self.check_request(site, began, request, &before);
            self.check_state(&text);
        }
        response
    }

    fn fail(&mut self, invariant: &'static str, evidence: String) {
        self.violation.get_or_insert(Violation { invariant, evidence });
    }

    /// What has happened last, for the message of a failed test.
    pub fn recent_events(&self) -> String {
        self.trace.tail(40)
    }

    /// The log; `None` until it is formed.
    pub fn log(&self) -> Option<&Log> {
        self.world.members.logs.get(&self.log)
    }

    /// The sites as the log records them.
    pub fn record(&self) -> Option<SiteRecord> {
        let documents = serde_json::Deserializer::from_slice(&self.log()?.jobs.record.data);
        let record: SiteRecord = serde_json::from_value(documents.into_iter::<Value>().nth(1)?.ok()?).ok()?;
        (record.log_id == self.log.to_string()).then_some(record)
    }

    /// The number of a site's voters, and of all its members.
    pub fn members_at(&self, site: &str) -> (usize, usize) {
        let members = self.log().into_iter().flat_map(|log| &log.config().members);
        let own = members.filter(|member| site_of_pod(&member.name) == site);
        (own.clone().filter(|member| member.voter).count(), own.count())
    }

    /// The site of the leader.
    pub fn leading_site(&self) -> Option<&str> {
        self.world.members.leader_process(self.log).map(|(_, process)| site_of_pod(&process.pod))
    }

    /// A site's PaxosCluster; null if there is none.
    pub fn cluster(&self, site: &str) -> &Value {
        self.world.server.get(&of_site(CLUSTER, site)).unwrap_or(&Value::Null)
    }

    /// The status, the reason and the message of a site's condition, if that is about its newest spec.
    pub fn condition(&self, site: &str, kind: &str) -> (&str, &str, &str) {
        let cluster = self.cluster(site);
        let mut conditions = cluster["status"]["conditions"].as_array().into_iter().flatten();
        let found = conditions
            .find(|c| c["type"] == kind && c["observedGeneration"] == cluster["metadata"]["generation"]);
        let text = |key: &str| found.and_then(|condition| condition[key].as_str()).unwrap_or_default();
        (text("status"), text("reason"), text("message"))
    }

    /// How the log or the status of a site differs from a settled log with this list; `None` if it does not.
    pub fn difference_from(&self, list: List<'_>) -> Option<String> {
        for &(site, voters) in list {
            let replicas = self.cluster(site)["spec"]["replicas"].as_u64().unwrap_or(0);
            let (voting, members) = self.members_at(site);
            if (voting as u64, members as u64) != (voters.into(), replicas.max(voters.into())) {
                let ready = self.condition(site, "Ready");
                return Some(format!("{site} has {voting} voters among {members} members: {ready:?}"));
            }
            for kind in ["Ready", "SiteReady"] {
                if self.condition(site, kind).0 != "True" {
                    return Some(format!("{kind} at {site} is {:?}", self.condition(site, kind)));
                }
            }
        }
        let total = list.iter().map(|(_, voters)| *voters as usize).sum::<usize>();
        (self.log()?.voters().len() != total).then(|| "a site that is not listed has voters".to_owned())
    }
}
