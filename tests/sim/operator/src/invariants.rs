//! The invariants. They are checked at every request of an operator, against the true state.
//! Changes less than [`MAX_REPORTING_LAG`] before the operator's reads do not count against it,
//! since it cannot have known them.

mod applications;
mod causes;
mod deletion;
mod drains;
mod migration;
mod readiness;
mod tiering;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use synod_operator::members::MemberRequest;
use synod_operator::model::names::{ClusterId, MemberId};

use crate::api::{BUDGET, CLUSTER, CONFIG_MAP, Objects, PODS, PVCS, Request, SET};
use crate::members::majority;
use crate::operator::ReadHorizon;
use crate::world::{MAX_REPORTING_LAG, Node, World, has_application, has_crashing_application, ordinal};

pub use causes::why_output;
pub use drains::RECOUNT_TIMEOUT;
pub use readiness::{is_available, is_ready};

use deletion::is_owned_by_former_cluster;

/// Time that an unobstructed operator may need to act, in milliseconds.
const REACTION_TIMEOUT: i64 = 60_000;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub invariant: &'static str,
    /// The evidence.
    pub evidence: String,
}

/// The checker, with the history that the invariants need.
#[derive(Debug, Default)]
pub struct Invariants {
    /// The first violation.
    pub violation: Option<Violation>,
    unhealthy: BTreeMap<MemberId, i64>,
    /// The last time at which each cause that `why` may name was true.
    causes: BTreeMap<String, i64>,
    true_at: BTreeMap<&'static str, i64>,
    /// Time since which no operator was obstructed.
    free_since: i64,
    /// Values of the spec, and the start time of each.
    wanted: Vec<(i64, Value)>,
    /// Members that a user declared lost.
    pub declared: BTreeSet<MemberId>,
    /// The last revision that an operator wrote from its own build.
    revision: Option<String>,
    /// Time of the last change of the set of voters.
    pub voters_changed: i64,
    voters: BTreeSet<MemberId>,
    /// The most recent leader, and the time at which it replaced another.
    leader: Option<(MemberId, i64)>,
    /// The time since which each member serves an application.
    serving_since: BTreeMap<MemberId, i64>,
    /// The time at which an operator added each learner.
    added_at: BTreeMap<MemberId, i64>,
    /// Number of the operators' writes and requests that change something.
    pub writes: u64,
}

/// The state before a request.
#[derive(Debug)]
pub struct StateBeforeRequest {
    log: Option<ClusterId>,
    voters: BTreeSet<MemberId>,
    healthy: BTreeSet<MemberId>,
    objects: Objects,
    leader: Option<MemberId>,
    configured: BTreeSet<MemberId>,
    /// The configured members whose disks the log needs: all but the learners beside an application, which leave last.
    needed: BTreeSet<MemberId>,
}

impl Invariants {
    /// The state before the first event.
    pub fn since(start: i64) -> Invariants {
        Invariants { free_since: start, ..Invariants::default() }
    }

    /// Records that an operator is obstructed until at least this time.
    pub fn mark_obstructed_until(&mut self, until: i64) {
        self.free_since = self.free_since.max(until);
    }

    fn fail(&mut self, invariant: &'static str, evidence: impl Into<String>) {
        if self.violation.is_none() {
            self.violation = Some(Violation { invariant, evidence: evidence.into() });
        }
    }

    /// Records the current state, after every second and every request.
    pub fn observe(&mut self, world: &World) {
        if let Some(why) = world.members.violations.first().cloned() {
            self.fail("chosen entries are never lost", why);
        }
        let log = world.log().and_then(|id| world.members.logs.get(&id));
        let voters = log.map(|l| l.voters()).unwrap_or_default();
        if voters != self.voters {
            (self.voters, self.voters_changed) = (voters.clone(), world.now);
        }
        self.unhealthy.retain(|m, _| voters.contains(m));
        for member in voters {
            if world.is_healthy(member) {
                self.unhealthy.remove(&member);
            } else {
                self.unhealthy.entry(member).or_insert(world.now);
            }
        }
        let now = world.now;
        let spec = world.spec();
        if self.wanted.last().is_none_or(|(_, known)| known != spec) {
            self.wanted.push((now, spec.clone()));
            // Facts about the previous spec say nothing about this one.
            self.true_at.remove("Ready");
        }
        let leader = leader_of(world);
        if let Some(new) = leader.filter(|new| self.leader.is_none_or(|(known, _)| known != *new)) {
            self.leader = Some((new, now));
        }
        let leads = leader.is_some();
        for (what, holds) in
            [("Ready", is_ready(world).is_ok()), ("Available", is_available(world)), ("quorum", leads)]
        {
            if holds {
                self.true_at.insert(what, now);
            }
        }
        // A full disk may get space just after the quorum was lost, and before its leader can know of the loss (seed 301).
        if let Some(at) =
            self.true_at.get("quorum").copied().filter(|_| !leads && readiness::leader_has_space(world))
        {
            self.true_at.insert("Available", at);
        }
        self.observe_applications(world);
        self.check_single_log(world);
        self.check_evicted_entries(world);
    }

    fn check_single_log(&mut self, world: &World) {
        if world.members.logs.len() < 2 {
            return;
        }
        // Disks that were deleted with their PaxosCluster may take a while to go.
        let pvcs = world.server.list_collection(PVCS);
        let former = pvcs.iter().filter(|(_, pvc)| is_owned_by_former_cluster(world, pvc));
        let former: BTreeSet<&str> = former.filter_map(|(_, c)| c["spec"]["volumeName"].as_str()).collect();
        let alive = |id: &ClusterId| {
            let log = &world.members.logs[id];
            let votes = |m: &MemberId| log.voters().contains(m);
            let disks = world.members.disks.iter().filter(|(volume, _)| !former.contains(volume.as_str()));
            disks.into_iter().any(|(_, d)| d.log() == Some(*id) && votes(&d.member) && !d.quarantined)
        };
        let alive: Vec<_> = world.members.logs.keys().filter(|id| alive(id)).collect();
        if alive.len() > 1 {
            self.fail("one PaxosCluster is one log", format!("two logs were formed: {alive:?}"));
        }
    }

    /// All specs that were requested since then.
    fn specs_since(&self, since: i64) -> impl Iterator<Item = &Value> {
        let at = self.wanted.iter().rposition(|(from, _)| *from <= since).unwrap_or(0);
        self.wanted[at..].iter().map(|(_, spec)| spec)
    }

    fn replicas_since(&self, since: i64) -> (u64, u64) {
        let all = self.specs_since(since).map(|s| s["replicas"].as_u64().unwrap_or(0));
        let all: Vec<u64> = all.collect();
        (all.iter().copied().min().unwrap_or(0), all.iter().copied().max().unwrap_or(0))
    }

    fn is_known_down(&self, member: MemberId, seen: &ReadHorizon) -> bool {
        self.unhealthy.get(&member).is_some_and(|since| *since < seen.since - MAX_REPORTING_LAG)
    }

    /// The state before a request.
    pub fn capture_state(&self, world: &World) -> StateBeforeRequest {
        let id = world.log();
        let log = id.and_then(|id| world.members.logs.get(&id));
        let voters = log.map(|l| l.voters()).unwrap_or_default();
        let configured: BTreeSet<MemberId> =
            log.map(|l| l.config().members.iter().map(|m| m.member).collect()).unwrap_or_default();
        let leaves_last = |member: MemberId| {
            log.is_some_and(|log| !log.needs(member, world.now))
                && world.pod_of(member).is_some_and(|(_, pod)| has_application(pod))
        };
        StateBeforeRequest {
            needed: configured.iter().copied().filter(|member| !leaves_last(*member)).collect(),
            healthy: voters.iter().copied().filter(|m| world.is_healthy(*m)).collect(),
            leader: leader_of(world),
            configured,
            objects: world.server.snapshot(),
            log: id,
            voters,
        }
    }

    /// Checks a completed request to the API server.
    pub fn check_api_request(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        request: &Request,
    ) {
        if request.method == "GET" || request.query.contains("dryRun") || request.path.contains("/events") {
            return;
        }
        self.writes += 1;
        let created = format!("{}/demo", request.path);
        let path = if created == SET { SET } else { request.path.as_str() };
        let only_finalizers = |body: &Value| {
            let fields =
                body["metadata"].as_object().map(|m| m.keys().map(String::as_str).collect::<Vec<_>>());
            body.as_object().is_some_and(|b| b.len() == 1)
                && fields.is_some_and(|fields| fields == ["finalizers", "resourceVersion"])
        };
        if path == CLUSTER && !only_finalizers(&request.body) {
            self.fail("the operator writes no spec", format!("{} {}", request.method, request.body));
        }
        if let Some(object) = path.strip_suffix("/status").filter(|p| *p == CLUSTER) {
            self.check_status(
                world,
                seen,
                &world.server.get(object).map(|c| c["status"].clone()).unwrap_or_default(),
            );
            return;
        }
        let evicts = path.ends_with("/eviction");
        let deletes = request.method == "DELETE";
        let object = path.trim_end_matches("/eviction");
        // A scenario may reconcile before the first spec is recorded.
        let paused = !self.wanted.is_empty() && self.specs_since(seen.since).all(|s| s["paused"] == true);
        // Certificates, connection ConfigMaps and the owners of PVCs are managed while paused.
        let is_suspended = [SET, BUDGET, CONFIG_MAP].contains(&path)
            || ["/pods/", "/services/", "/networkpolicies/"].iter().any(|kind| path.contains(kind));
        if paused && (is_suspended || deletes) {
            self.fail("a paused cluster is left alone", format!("{} {path}", request.method));
        }
        let body = &request.body;
        let options = if evicts { &body["deleteOptions"] } else { body };
        let exact = options["preconditions"]["uid"].is_string();
        if (evicts || deletes) && (path.starts_with(PODS) || path.starts_with(PVCS)) && !exact {
            self.fail("deletes and evictions carry the UID", format!("{} {path}", request.method));
        }
        if path == SET && !deletes {
            self.check_stateful_set_write(world, seen, before, body);
        }
        if deletes && object.starts_with(PVCS) {
            self.check_pvc_deletion(world, seen, before, object);
        }
        if (deletes || evicts) && object.starts_with(PODS) {
            let force = options["gracePeriodSeconds"] == 0;
            self.check_pod_deletion(world, seen, before, object, evicts, force);
        }
        let pvc = object.replace("pods/", "persistentvolumeclaims/data-");
        if !before.objects.get(pvc.as_str()).is_some_and(|pvc| is_owned_by_former_cluster(world, pvc)) {
            self.check_quorum_preserved(world, seen, before, &format!("{} {path}", request.method));
        }
    }

    /// Checks that a quorum that existed, as far as the operator can know, still exists after its request.
    fn check_quorum_preserved(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        what: &str,
    ) {
        let Some(log) = before.log.and_then(|id| world.members.logs.get(&id)) else { return };
        let voters = log.voters();
        let had = before.voters.iter().filter(|m| !self.is_known_down(**m, seen)).count();
        let taken: BTreeSet<MemberId> =
            before.healthy.iter().copied().filter(|m| voters.contains(m) && !world.is_healthy(*m)).collect();
        if (taken.is_empty() && voters == before.voters) || had < majority(before.voters.len()) {
            return;
        }
        let left = voters.iter().filter(|m| !self.is_known_down(**m, seen) && !taken.contains(m)).count();
        let hibernates = self.specs_since(seen.since).any(|s| s["replicas"] == 0);
        let restarts_few = voters.len() <= 2 && voters == before.voters;
        if left < majority(voters.len()) && !hibernates && !restarts_few {
            let evidence = format!("{what}: {left} of {} voters are left", voters.len());
            self.fail("the operator never breaks a quorum", evidence);
        }
        let others = voters.iter().filter(|m| !taken.contains(m) && self.is_known_down(**m, seen));
        let second = !taken.is_empty() && others.count() > 0 && voters == before.voters;
        if second && !hibernates && !restarts_few {
            self.fail("one disruption at a time", format!("{what}: {taken:?} while others are down"));
        }
    }

    fn check_stateful_set_write(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        body: &Value,
    ) {
        let Some(old) = before.objects.get(SET) else {
            self.revision = world.server.object(SET).map(|s| s.revision().to_owned());
            return;
        };
        let generation = |set: &Value| set["metadata"]["generation"].clone();
        let changed = world.server.get(SET).map(generation) != Some(generation(old));
        if !body["metadata"]["resourceVersion"].is_string() && changed {
            self.fail("StatefulSet writes carry the resourceVersion", "no resourceVersion");
        }
        if body["spec"]["template"].is_object() {
            self.revision = world.server.object(SET).map(|s| s.revision().to_owned());
        }
        let size = world.server.get(SET).and_then(|s| s["spec"]["replicas"].as_u64()).unwrap_or(0);
        if old["spec"]["replicas"].as_u64().unwrap_or(0) <= size {
            // This write does not shrink the StatefulSet.
            return;
        }
        let hibernates = self.specs_since(seen.since).any(|s| s["replicas"] == 0);
        let terminating = before.needed.iter().find(|m| {
            let home = world.members.process_of(**m).filter(|(_, p)| ordinal(&p.pod) >= size);
            home.is_some_and(|(_, p)| {
                is_terminating(&before.objects, &format!("{PVCS}/data-{}", p.pod), seen)
            })
        });
        if let Some(member) = terminating {
            self.fail(
                "no pod with a needed terminating PVC is stopped",
                format!("{member} at a size of {size}"),
            );
        }
        if hibernates {
            return;
        }
        // Below the level that has demotions, a voter's pod stops first. `check_quorum_preserved` checks that it may.
        let log = before.log.and_then(|id| world.members.logs.get(&id));
        let stops_voters =
            log.is_some_and(|log| log.format_level < synod_types::Settings::DEMOTE_VOTER_LEVEL);
        let without_pod = before.needed.iter().filter(|_| !stops_voters).filter(|m| {
            let home = world.members.process_of(**m).map(|(_, p)| ordinal(&p.pod));
            // Another operator's delayed request may add one after the reads. docs: design/operator-rules.md, rule 4.
            let is_new_learner =
                !before.voters.contains(m) && self.added_at.get(m).is_some_and(|at| *at > seen.since);
            home.is_some_and(|home| home >= size) && !is_new_learner
        });
        if let Some(member) = without_pod.copied().next() {
            self.fail("a configured member keeps its pod", format!("{member} at a size of {size}"));
        }
    }

    fn check_pvc_deletion(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        path: &str,
    ) {
        let Some(pvc) = before.objects.get(path) else { return };
        let Some(disk) = pvc["spec"]["volumeName"].as_str().and_then(|v| world.members.disks.get(v)) else {
            return;
        };
        let member = disk.member;
        for log in world.members.logs.values() {
            let is_spare_learner = before.configured.contains(&member) && !before.needed.contains(&member);
            let votes = log.config().get(member).is_some() && !is_spare_learner;
            let is_unretired = log.removed.iter().any(|r| r.member == member && !r.retired);
            if votes || is_unretired {
                let evidence =
                    format!("{path}: member {member}, configured {votes}, not retired {is_unretired}");
                self.fail("no PVC with needed data is deleted", evidence);
            }
        }
        if before.configured.contains(&member) {
            self.check_removal(world, seen, before, member);
        }
        let (_, most) = self.replicas_since(seen.since);
        let retains = self.specs_since(seen.since).all(|s| s["storage"]["whenScaled"] == "Retain");
        // The spare of a storage migration needs its ordinal again, as a scale-down that is reverted does.
        let has_spare =
            before.objects.get(CLUSTER).is_some_and(|cluster| cluster["status"]["migratingStorage"] == true);
        let is_scaled_away = ordinal(path) >= most + u64::from(has_spare);
        if retains && is_scaled_away && !self.declared.contains(&member) && !disk.quarantined {
            self.fail("whenScaled Retain keeps the PVC", path.to_owned());
        }
    }

    fn check_pod_deletion(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        path: &str,
        evicts: bool,
        force: bool,
    ) {
        let Some(pod) = before.objects.get(path) else { return };
        let pvc = path.replace("pods/", "persistentvolumeclaims/data-");
        // The garbage collector is deleting this PVC and its data anyway.
        if before.objects.get(pvc.as_str()).is_some_and(|pvc| is_owned_by_former_cluster(world, pvc)) {
            return;
        }
        let volume = before.objects.get(pvc.as_str()).and_then(|c| c["spec"]["volumeName"].as_str());
        let member = volume.and_then(|v| world.members.disks.get(v)).map(|d| d.member);
        let node = pod["spec"]["nodeName"].as_str().and_then(|n| world.nodes.get(n));
        let configured = member.is_some_and(|m| before.configured.contains(&m));
        // The node may be missing in the operator's list for as long as such a list is reused.
        let present = node.is_some_and(|n| n.listed && n.since < seen.since - MAX_REPORTING_LAG - 10_000);
        if force && configured && present {
            self.fail("removal is the fence", format!("{path} is force-deleted, its node is there"));
        }
        if let Some(member) = member.filter(|_| force && present) {
            self.check_socket_at_kill(seen, member, pod);
        }
        if member.is_some_and(|m| before.needed.contains(&m)) && is_terminating(&before.objects, &pvc, seen) {
            self.fail("no pod with a needed terminating PVC is stopped", path.to_owned());
        }
        let Some(member) = member.filter(|m| before.healthy.contains(m)) else { return };
        if configured && !force && (evicts || has_crashing_application(pod)) {
            self.check_reschedulable(world, seen, path, volume);
        }
        let ready = crate::api::is_ready(pod) && since(pod) < seen.since - MAX_REPORTING_LAG;
        // Kubernetes itself deletes the pods of a node whose object is gone.
        let cannot_evict = world.server.count_budgets(pod) > 1;
        let log = before.log.and_then(|id| world.members.logs.get(&id));
        let may_be_replaced =
            log.is_some_and(|log| log.format_level < synod_types::Settings::DEMOTE_VOTER_LEVEL);
        if !evicts && ready && configured && (present || !force) && !cannot_evict && !may_be_replaced {
            self.fail("a healthy voter is restarted by eviction only", path.to_owned());
        }
        // An eviction has no precondition on leadership. docs: design/operator-rules.md, rule 9.
        let is_elected_after_reads = self.leader.is_some_and(|(_, elected)| elected > seen.since);
        if before.leader == Some(member) && before.voters.len() > 1 && evicts && !is_elected_after_reads {
            self.fail("leadership is transferred before a restart", path.to_owned());
        }
        let revision = pod["metadata"]["labels"]["controller-revision-hash"].as_str();
        let grows = before
            .objects
            .get(pvc.as_str())
            .is_some_and(|c| c["status"]["conditions"][0]["status"] == "True");
        let set = before.objects.get(SET).map(|s| s.revision());
        let own = revision.is_some() && revision == self.revision.as_deref();
        let gains_claim =
            before.objects.get(SET).is_some_and(|s| s["spec"]["volumeClaimTemplates"][1].is_object());
        if evicts && own && !grows && !gains_claim && (set == revision || seen.stale.is_none()) {
            let restarted = before.objects.get(SET).is_some_and(|s| {
                s["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"]
                    .is_string()
            });
            if !restarted {
                self.fail("an up-to-date pod is not restarted", path.to_owned());
            }
        }
    }

    /// Checks a completed request to a member.
    pub fn check_member_request(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        request: &MemberRequest,
    ) {
        if *request == MemberRequest::Status {
            return;
        }
        self.writes += 1;
        if self.specs_since(seen.since).all(|s| s["paused"] == true) {
            self.fail("a paused cluster is left alone", format!("{request:?}"));
        }
        match request {
            MemberRequest::Remove(change) | MemberRequest::DemoteVoter(change) => {
                if before.leader == Some(change.member) {
                    self.fail("leadership is transferred before a removal", format!("{}", change.member));
                }
                if before.configured.contains(&change.member) {
                    self.check_removal(world, seen, before, change.member);
                    if matches!(request, MemberRequest::Remove(_)) {
                        self.check_socket_at_removal(world, seen, before, change.member);
                    }
                }
            }
            MemberRequest::AddLearner(change, ..) if !before.configured.contains(&change.member) => {
                self.added_at.insert(change.member, world.now);
            }
            MemberRequest::Renew(member, _) if before.configured.contains(member) => {
                self.fail("a configured disk is not renewed", format!("{member}"));
            }
            _ => {}
        }
        let what = format!("{request:?}");
        self.check_quorum_preserved(world, seen, before, what.get(..60).unwrap_or(&what));
    }

    /// Checks that a member was removed for a reason: a scale-down, a lost disk, or a user's request.
    fn check_removal(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        member: MemberId,
    ) {
        let (least, _) = self.replicas_since(seen.since);
        let members = &world.members;
        let volume = members.disks.iter().find(|(_, d)| d.member == member).map(|(v, _)| v.clone());
        let name = before
            .log
            .and_then(|id| members.logs.get(&id))
            .and_then(|l| l.configs.iter().rev().find_map(|c| c.config.get(member)))
            .map_or(0, |m| ordinal(&m.name));
        let pvcs = before.objects.iter().filter(|(p, _)| p.starts_with(PVCS));
        let pvc = pvcs
            .filter(|(_, c)| volume.is_some() && c["spec"]["volumeName"].as_str() == volume.as_deref())
            .map(|(p, c)| (ordinal(p), !c["metadata"]["deletionTimestamp"].is_null()))
            .next();
        let home = pvc.map_or(name, |(home, _)| home);
        let leaves = home >= least || name >= least;
        let intact = members.has_intact_disk(member);
        let terminating = pvc.is_some_and(|(_, terminating)| terminating);
        let node = volume.as_ref().and_then(|volume| world.node_of_volume(volume));
        let after = replace_after(world.spec());
        // The node may have returned after the operator's reads.
        let away = |n: &Node| !n.listed || n.listed_since > seen.since - MAX_REPORTING_LAG;
        let lost = node.is_some_and(|n| away(n) && world.now - n.absent_since >= after - 1_000);
        // A user has moved the volume to a PVC for which there is no pod.
        let size = before.objects.get(SET).and_then(|s| s["spec"]["replicas"].as_u64()).unwrap_or(0);
        let outside = name < size && home >= size;
        let claim = before.objects.get(format!("{PVCS}/data-demo-{home}").as_str());
        let is_moved = claim.is_some_and(|claim| self.has_substitute(seen, before, member, claim));
        if !leaves
            && !is_moved
            && !outside
            && intact
            && !terminating
            && !lost
            && !self.declared.contains(&member)
        {
            self.fail("a member with an intact disk stays", format!("{member} at {home} was removed"));
        }
    }

    /// Checks that Ready and Available were true shortly before the operator's reads if it
    /// reports them as true.
    fn check_status(&mut self, world: &World, seen: &ReadHorizon, status: &Value) {
        let generation = world.server.get(CLUSTER).map(|c| c["metadata"]["generation"].clone());
        let current = generation.as_ref() == Some(&status["observedGeneration"]);
        let forming = status["bootstrap"].is_object() && status["bootstrap"]["done"] != true;
        let lost = |c: &Value| c["type"] == "Available" && c["reason"] == "QuorumLost";
        // Only a member that has confirmed the list is quarantined: the log exists, although the operator has not seen a leader.
        let is_quarantined = world.members.disks.values().any(|disk| disk.quarantined);
        if forming && !is_quarantined && status["conditions"].as_array().into_iter().flatten().any(lost) {
            self.fail("a bootstrap is not reported as QuorumLost", "the status says QuorumLost".to_owned());
        }
        let is_reported_ready = status["conditions"][0]["status"] == "True";
        self.check_why(world, seen, is_reported_ready);
        // This status may be the one that lists the leftover PVCs.
        self.observe(world);
        for kind in ["Ready", "Available"] {
            let conditions = status["conditions"].as_array().into_iter().flatten();
            let reported = conditions.filter(|c| c["type"] == kind && c["status"] == "True").count() > 0;
            let last = self.true_at.get(kind).copied().unwrap_or(0);
            if reported && current && last < seen.since - MAX_REPORTING_LAG {
                let why = match kind {
                    "Ready" => is_ready(world).err().unwrap_or_default(),
                    _ => "nobody leads with a quorum".to_owned(),
                };
                let ago = (world.now - last) / 1000;
                let invariant = if kind == "Ready" { "Ready is true" } else { "Available is true" };
                self.fail(
                    invariant,
                    format!("not for {}: {why}", if last == 0 { "ever".into() } else { format!("{ago} s") }),
                );
            }
        }
    }
}

/// The member that leads the log with a quorum.
fn leader_of(world: &World) -> Option<MemberId> {
    world.members.leader_process(world.log()?).map(|(_, process)| process.member)
}

/// Whether a PVC was already terminating when the operator read it.
fn is_terminating(objects: &Objects, pvc: &str, seen: &ReadHorizon) -> bool {
    let at = objects.get(pvc).map(|c| c["metadata"]["deletionTimestamp"].clone()).unwrap_or_default();
    let at = at.as_str().and_then(|at| at.parse::<k8s_openapi::jiff::Timestamp>().ok());
    at.is_some_and(|at| at.as_millisecond() < seen.since - 1_000)
}

fn since(pod: &Value) -> i64 {
    let at = pod["status"]["conditions"][0]["lastTransitionTime"].as_str().unwrap_or_default();
    at.parse::<k8s_openapi::jiff::Timestamp>().map_or(0, |t| t.as_millisecond())
}

/// `replaceLost.after` in milliseconds. The runs always write it in seconds.
fn replace_after(spec: &Value) -> i64 {
    let text = spec["storage"]["replaceLost"]["after"].as_str().unwrap_or("300s");
    text.trim_end_matches('s').parse::<i64>().map_or(300_000, |s| s * 1000)
}
