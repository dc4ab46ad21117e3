//! Scripted runs: the same Kubernetes, members and operator as under a seed, but a test chooses the faults.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde_json::{Value, json};
use synod_operator::members::{MemberError, MemberRequest, Target};
use synod_operator::model::names::MemberId;
use synod_sim::random::Random;
use tokio::runtime::Runtime;

use super::Run;
use crate::api::patch::merge_patch;
use crate::api::{CLUSTER, PODS, PVCS, Request, SET, Server};
use crate::faults::Fault;
use crate::nemesis::{Profile, Rejection};
use crate::operator::{Call, Operator, Progress, ReadHorizon};
use crate::trace::Trace;
use crate::world::{Behaviour, World, ordinal, uid};

/// Seconds without a change after which a cluster has settled. Rejected writes are retried after 30.
const QUIET_SECONDS: i64 = 35;

/// Decides whether a member accepts the operator's credentials.
type Handshake = Box<dyn Fn(&Target) -> bool>;
/// A write by another client.
type Write = Box<dyn FnOnce(&mut Server)>;

/// A scripted run with one operator. It dereferences to its [`World`], and panics when an invariant is violated.
pub struct Scenario {
    run: Run,
    runtime: Runtime,
    /// The operator's writes to the API server as `METHOD path`, without Events and dry runs.
    pub writes: Vec<String>,
    /// The operator's Events of type Warning, as `reason: note`.
    pub warnings: Vec<String>,
    /// Number of the operator's reads from the API server.
    pub reads: usize,
    /// The steps taken, in short form: `scale 4`, `promote 3`, `evict 2`.
    pub steps: Vec<String>,
    /// A write that comes just before the operator's next write to a path with this text.
    pub race: Option<(&'static str, Write)>,
    /// The TLS handshake with members; by default it always succeeds.
    pub handshake: Handshake,
    /// Whether to check the invariants. They assume one log, run by one installation.
    pub checks_invariants: bool,
}

impl Deref for Scenario {
    type Target = World;

    fn deref(&self) -> &World {
        &self.run.world
    }
}

impl DerefMut for Scenario {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.run.world
    }
}

impl Scenario {
    /// A new PaxosCluster of three members without TLS, changed by the merge patch `spec`. Volumes are local to nodes.
    pub fn new(spec: Value) -> Scenario {
        let behaviour = Behaviour { local: true, grows_at_restart: false, set_lag: 0, growth: 1_000 };
        let mut world = World::new(Random::new(1), behaviour, 9);
        let mut all = json!({ "replicas": 3, "tls": { "mode": "Disabled" }, "storage": { "size": "1Gi" } });
        merge_patch(&mut all, &spec);
        world.create_cluster(all);
        let runtime = super::runtime();
        let (profile, trace) = (Profile { operators: 1, ..Profile::default() }, Trace::new(false, world.now));
        let mut run = runtime.block_on(async { Run::new(world, profile, trace) });
        run.chaos = false;
        // Scenarios delay and obstruct the operator at will, so invariants with a time limit do not apply.
        run.invariants.mark_obstructed_until(i64::MAX);
        let (writes, steps, handshake) = (Vec::new(), Vec::new(), Box::new(|_: &Target| true));
        Scenario {
            run,
            runtime,
            writes,
            warnings: Vec::new(),
            reads: 0,
            steps,
            race: None,
            handshake,
            checks_invariants: true,
        }
    }

    /// A scenario whose cluster is Ready and led by `demo-0`, with no requests recorded yet.
    pub fn formed(spec: Value) -> Scenario {
        let mut scenario = Scenario::new(spec);
        scenario.run_until(|s| s.condition("Ready").0 == "True");
        scenario.set_leader(0);
        scenario.run_for(12);
        scenario.assert_ready();
        (scenario.writes, scenario.steps) = (Vec::new(), Vec::new());
        scenario
    }

    /// The operator.
    pub fn operator(&mut self) -> &mut Operator {
        &mut self.run.operators[0]
    }

    /// Starts a new operator process, of the installation with this lease.
    pub fn start_operator(&mut self, lease: &str) {
        let _runtime = self.runtime.enter();
        let mut operator = Operator::new(&self.run.clock, &self.run.world.server, self.run.world.now);
        if let Some(context) = Arc::get_mut(&mut operator.context) {
            context.settings.lease = lease.into();
        }
        self.run.operators[0] = operator;
    }

    /// Restarts the operator, which loses its memory.
    pub fn restart_operator(&mut self) {
        let lease = self.operator().context.settings.lease.clone();
        self.start_operator(&lease);
    }

    /// Delivers watch events and runs one reconcile; Kubernetes stands still meanwhile. Returns its error, if any.
    pub fn reconcile(&mut self) -> Option<String> {
        let Run { world, operators, .. } = &mut self.run;
        operators[0].deliver_events(&world.server, world.now, &mut world.faults);
        operators[0].begin(ReadHorizon { since: world.now, stale: None });
        self.finish_reconcile()
    }

    /// Runs one reconcile of a PaxosRecovery. Returns its error, if any.
    pub fn reconcile_recovery(&mut self, name: &'static str) -> Option<String> {
        self.operator().begin_recovery(name);
        self.finish_reconcile()
    }

    /// Runs one collection of the connection ConfigMaps of deleted logs. Returns its error, if any.
    pub fn collect_garbage(&mut self) -> Option<String> {
        self.operator().begin_garbage_collection();
        self.finish_reconcile()
    }

    fn finish_reconcile(&mut self) -> Option<String> {
        loop {
            match self.runtime.block_on(self.run.operators[0].resume()) {
                Progress::Calls(call) => self.perform(call),
                Progress::Ends(delay, error) => {
                    let now = self.now;
                    let millis = |delay: std::time::Duration| i64::try_from(delay.as_millis()).unwrap_or(0);
                    self.operator().due = delay.map(|delay| now + millis(delay));
                    let violation = self.run.invariants.violation.take().filter(|_| self.checks_invariants);
                    assert_eq!(violation, None, "after {:?}", self.steps);
                    return error;
                }
            }
        }
    }

    fn perform(&mut self, call: Call) {
        let step = match &call {
            Call::Api(request, _) => self.record(request),
            Call::Member { target, request, .. } => member_step(self, &target.pod, request),
        };
        let size = |s: &Scenario| s.server.get(SET).and_then(|set| set["spec"]["replicas"].as_u64());
        let (size_before, changes) = (size(self), self.server.changes.len());
        let is_member_request = matches!(call, Call::Member { .. });
        match call {
            Call::Member { target, reply, .. } if !(self.handshake)(&target) => {
                drop(
                    reply.send(Err(MemberError::Unreachable {
                        address: target.pod,
                        why: "BadSignature".into(),
                    })),
                );
            }
            call if call.is_of_review() => self.run.perform(0, call, false),
            call => self.run.call(0, call),
        }
        let scale = size(self).filter(|size| Some(*size) != size_before).map(|size| format!("scale {size}"));
        let step = scale.or(step.filter(|_| is_member_request || self.server.changes.len() > changes));
        // A retry is not another step.
        if step.as_ref() != self.steps.last() {
            self.steps.extend(step);
        }
    }

    /// Records a request and lets a racing write come first. Returns the step that the request is, if any.
    fn record(&mut self, request: &Request) -> Option<String> {
        let Request { method, path, query, .. } = request;
        self.reads += usize::from(method == "GET");
        if path.ends_with("/events") && request.body["type"] == "Warning" {
            let field = |name: &str| request.body[name].as_str().unwrap_or_default();
            self.warnings.push(format!("{}: {}", field("reason"), field("note")));
        }
        if method == "GET" || query.contains("dryRun") || path.contains("/events") {
            return None;
        }
        self.writes.push(format!("{method} {path}"));
        if let Some((_, write)) = self.race.take_if(|(text, _)| path.contains(*text)) {
            write(&mut self.server);
        }
        match path.strip_suffix("/eviction") {
            Some(pod) => Some(format!("evict {}", ordinal(pod))),
            None if method == "DELETE" && path.starts_with(PODS) => {
                Some(format!("delete pod {}", ordinal(path)))
            }
            None if method == "DELETE" && path.starts_with(PVCS) => {
                Some(format!("delete pvc {}", ordinal(path)))
            }
            None => None,
        }
    }

    /// Runs Kubernetes, the members and the operator until `is_done`, which is checked between reconciles.
    pub fn run_until(&mut self, mut is_done: impl FnMut(&mut Scenario) -> bool) {
        let deadline = self.now + 1_200_000;
        while !is_done(self) {
            assert!(self.now < deadline, "timed out after {:?}: {}", self.steps, self.status());
            let due = self.operator().due.unwrap_or(i64::MAX);
            if due <= self.now && self.now < self.run.next_second {
                self.reconcile();
            } else {
                self.run.advance_to(due.min(self.run.next_second).max(self.now));
                self.run.pass_due_seconds();
                let violation = self.run.invariants.violation.take().filter(|_| self.checks_invariants);
                assert_eq!(violation, None, "after {:?}", self.steps);
            }
        }
    }

    /// Runs for some seconds.
    pub fn run_for(&mut self, seconds: i64) {
        let end = self.now + seconds * 1_000;
        self.run_until(|s| s.now >= end);
    }

    /// Runs until nothing but the status has changed for a while.
    pub fn settle(&mut self) {
        let start = self.now / 1_000;
        self.run_until(|s| {
            let last = s.server.changes.iter().rfind(|change| *change.path != *CLUSTER);
            s.now / 1_000 - last.map_or(start, |change| change.at.max(start)) >= QUIET_SECONDS
        });
    }

    /// Moves the clock forward while the operator is paused.
    pub fn skip(&mut self, seconds: i64) {
        self.run.advance_to(self.now + seconds * 1_000);
        self.run.next_second = self.now;
    }

    /// Changes the spec by a merge patch.
    pub fn edit(&mut self, spec: Value) {
        self.server.edit(CLUSTER, &json!({ "spec": spec }));
        self.run.invariants.observe(&self.run.world);
    }

    /// Changes the spec, and settles.
    pub fn apply(&mut self, spec: Value) {
        self.edit(spec);
        self.settle();
    }

    /// Rejects requests whose path contains `path`, until [`Scenario::clear_rejections`].
    pub fn reject(&mut self, method: &'static str, path: &'static str, code: u16) {
        let rejection = Rejection { method, path, code, until: i64::MAX, fault: Fault::RequestRejected };
        self.run.nemesis.rejections.push(rejection);
    }

    /// Ends all rejections.
    pub fn clear_rejections(&mut self) {
        self.run.nemesis.rejections.clear();
    }

    /// Declares the member at an ordinal lost, as `kubectl synod admin replace` does.
    pub fn declare_lost(&mut self, ordinal: u32) {
        let member = self.member(ordinal);
        self.run.invariants.declared.insert(member);
        crate::nemesis::declare(self, member);
    }

    /// Empties the disk at an ordinal. Its pod starts a new member.
    pub fn wipe_disk_at(&mut self, ordinal: u32) {
        let (pod, volume) = (self.pod_uid(ordinal), self.volume_of(&format!("{PVCS}/data-demo-{ordinal}")));
        self.members.stop(&pod);
        self.members.wipe_disk(&volume.unwrap_or_default());
    }

    /// Makes the member at an ordinal the leader.
    pub fn set_leader(&mut self, ordinal: u32) {
        let (process, now) = (self.members.processes[&self.pod_uid(ordinal)].clone(), self.now);
        let Some(cluster) = self.log() else { return };
        let result = self.members.send(
            now,
            &process.pod,
            &process.ip,
            &MemberRequest::Transfer { cluster, to: process.member },
        );
        assert!(result.is_ok(), "{result:?}");
    }

    /// The object at a path; null if there is none.
    pub fn object(&self, path: &str) -> Value {
        self.server.get(path).cloned().unwrap_or_default()
    }

    /// The UID of the pod at an ordinal.
    pub fn pod_uid(&self, ordinal: u32) -> String {
        uid(&self.object(&format!("{PODS}/demo-{ordinal}")))
    }

    /// The UIDs of all pods.
    pub fn pods(&self) -> Vec<String> {
        self.server.list_collection(PODS).iter().map(|(_, pod)| uid(pod)).collect()
    }

    /// The member that runs at an ordinal.
    pub fn member(&self, ordinal: u32) -> MemberId {
        self.members.processes[&self.pod_uid(ordinal)].member
    }

    /// The queues and schedules of the log.
    pub fn jobs(&mut self) -> &mut crate::members::Jobs {
        let log = self.log().and_then(|id| self.members.logs.get_mut(&id));
        &mut log.unwrap_or_else(|| panic!("the cluster has no log")).jobs
    }

    /// The voters of the log.
    pub fn voters(&self) -> Vec<MemberId> {
        self.log().into_iter().flat_map(|id| self.members.logs[&id].voters()).collect()
    }

    /// The status of the PaxosCluster.
    pub fn status(&self) -> &Value {
        self.run.status()
    }

    /// The status and the reason of a condition.
    pub fn condition(&self, kind: &str) -> (&str, &str) {
        let (status, reason, _) = self.run.condition(kind);
        (status, reason)
    }

    /// Asserts that the message of a condition contains `text`.
    #[track_caller]
    pub fn assert_message(&self, kind: &str, text: &str) {
        assert!(self.run.condition(kind).2.contains(text), "{kind} lacks `{text}`: {}", self.status());
    }

    /// Asserts that the status says Ready.
    #[track_caller]
    pub fn assert_ready(&self) {
        assert_eq!(self.condition("Ready").0, "True", "after {:?}: {}", self.steps, self.status());
    }
}

/// A request to a member in short form; `None` if it changes nothing.
fn member_step(world: &World, pod: &str, request: &MemberRequest) -> Option<String> {
    let at = ordinal(pod);
    Some(match request {
        MemberRequest::Status
        | MemberRequest::PlanRecovery { .. }
        | MemberRequest::CheckJobs(_)
        | MemberRequest::PutRecord(..)
        | MemberRequest::RequestStopPermit(_)
        | MemberRequest::InspectVolume
        | MemberRequest::ListMachines
        | MemberRequest::BackupStatus
        | MemberRequest::ListArchives(_) => return None,
        MemberRequest::Restore(_) => format!("restore {at}"),
        MemberRequest::CancelRestore => format!("cancel restore {at}"),
        MemberRequest::Initialize { .. } => format!("initialize {at}"),
        MemberRequest::Join { .. } => format!("join {at}"),
        MemberRequest::AddLearner(change, _) => format!("add {}", change.ordinal),
        MemberRequest::Promote(change) => format!("promote {}", change.ordinal),
        MemberRequest::DemoteVoter(change) => format!("demote {}", change.ordinal),
        MemberRequest::Remove(change) => format!("remove {}", change.ordinal),
        MemberRequest::Demote(_) => "demote".into(),
        MemberRequest::SetRetention(..) => "retention".into(),
        MemberRequest::ApplyJobs(_) => "jobs".into(),
        MemberRequest::SetTiering(..) => "tiering".into(),
        MemberRequest::ChangeSettings { .. } => "settings".into(),
        MemberRequest::Transfer { to, .. } => {
            format!("transfer {at}->{}", ordinal(&world.members.process_of(*to)?.1.pod))
        }
        MemberRequest::Renew(..) => format!("renew {at}"),
        MemberRequest::Recover { .. } => format!("recover {at}"),
    })
}
