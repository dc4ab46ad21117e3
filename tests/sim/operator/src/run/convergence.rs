//! The quiet period after the faults, in which the cluster must converge to its spec and stay there.

use serde_json::Value;

use super::Run;
use crate::api::CLUSTER;
use crate::invariants::{Violation, is_available, is_ready};
use crate::members::majority;
use crate::nemesis::follow_advice;

/// Longest time until everything matches the spec after the faults have ended, in seconds.
pub(super) const CONVERGENCE_SECONDS: i64 = 3_600;
/// Time for which everything must then stay unchanged, in seconds.
const STABLE_SECONDS: i64 = 45;
/// Time after which a user follows the advice in the status, in seconds.
pub(super) const FOLLOW_ADVICE_AFTER_SECONDS: i64 = 300;

impl Run {
    pub(super) fn status(&self) -> &Value {
        self.world.server.get(CLUSTER).map_or(&Value::Null, |c| &c["status"])
    }

    /// A condition's status, reason and message.
    pub(super) fn condition(&self, kind: &str) -> (&str, &str, &str) {
        let conditions = self.status()["conditions"].as_array();
        let found = conditions.into_iter().flatten().find(|c| c["type"] == kind);
        let text = |key: &str| found.and_then(|c| c[key].as_str()).unwrap_or_default();
        (text("status"), text("reason"), text("message"))
    }

    fn is_hibernated(&self) -> bool {
        self.world.spec()["replicas"] == 0
    }

    /// Whether everything matches the spec, and the status reports it.
    pub(super) fn is_converged(&self) -> bool {
        if self.world.recreate_at.is_some() {
            return false;
        }
        let status = self.status();
        if !status["operation"].is_null() {
            return false;
        }
        if self.is_hibernated() {
            let pods = self.world.server.list_collection(crate::api::PODS).is_empty();
            let reported = self.condition("Ready").1 == "Hibernated" || self.nemesis.profile.rejects_service;
            return pods && reported;
        }
        let generation = self.world.server.get(CLUSTER).map(|c| &c["metadata"]["generation"]);
        let ready = match self.nemesis.profile.rejects_service {
            true => "False",
            false => "True",
        };
        let (_, reason, message) = self.condition("Stalled");
        // Only Services are rejected permanently. Any other rejection is still to be retried.
        let rejected = reason == "Rejected" && message.split("; ").all(|part| part.contains("Service"));
        rejected == self.nemesis.profile.rejects_service
            && self.condition("Ready").0 == ready
            && self.condition("Available").0 == "True"
            && generation == Some(&status["observedGeneration"])
            && is_ready(&self.world).is_ok()
    }

    /// Whether the faults left no quorum of disks, or of bootstrap members.
    fn is_quorum_destroyed(&self) -> bool {
        if self.world.recreate_at.is_some() {
            return false;
        }
        let members = &self.world.members;
        if let Some(log) = self.world.log().and_then(|id| members.logs.get(&id)) {
            let voters = log.voters();
            return voters.iter().filter(|m| members.has_intact_disk(**m)).count() < majority(voters.len());
        }
        let listed = self.bootstrap_members();
        let ids = listed.iter().filter_map(|id| id.as_str()?.parse().ok());
        let intact = ids.filter(|m| members.has_intact_disk(*m)).count();
        !listed.is_empty() && listed.len() - intact >= majority(listed.len())
    }

    /// The ids of the members that were to form the log. If the PaxosCluster was deleted since, only their PVCs record them.
    fn bootstrap_members(&self) -> Vec<serde_json::Value> {
        if let Some(listed) =
            self.status()["bootstrap"]["members"].as_array().filter(|listed| !listed.is_empty())
        {
            return listed.iter().map(|member| member["memberId"].clone()).collect();
        }
        let pvcs = self.world.server.list_collection(crate::api::PVCS);
        let annotations = pvcs.iter().map(|(_, pvc)| &pvc["metadata"]["annotations"]);
        let of_a_log = annotations.filter(|annotations| annotations["synod.dev/cluster-id"].is_string());
        of_a_log.map(|annotations| annotations["synod.dev/member-id"].clone()).collect()
    }

    /// Heals the faults and waits for convergence. Returns whether the faults destroyed a quorum of disks.
    pub(super) async fn converge(&mut self) -> bool {
        let events = self.nemesis.heal_all(&mut self.world);
        self.trace_events(events);
        for operator in &mut self.operators {
            (operator.lag, operator.paused_until) = (0, self.world.now.min(operator.paused_until));
            operator.watch_down_until = operator.watch_down_until.map(|_| self.world.now);
        }
        let end = self.world.now + CONVERGENCE_SECONDS * 1_000;
        while self.world.now < end && self.invariants.violation.is_none() && !self.is_quorum_destroyed() {
            self.run_until(end.min(self.world.now + FOLLOW_ADVICE_AFTER_SECONDS * 1_000), true).await;
            if self.is_converged() {
                break;
            }
            self.follow_user_advice();
        }
        if self.is_quorum_destroyed() {
            self.run_until(self.world.now + 120_000, false).await;
            // Without pods, Ready says nothing about the disks.
            let ready = self.condition("Ready").0 == "True" && !self.is_hibernated();
            let reported = self.condition("Available").0 == "True" || ready;
            if self.invariants.violation.is_none() && reported && !is_available(&self.world) {
                self.fail("a destroyed quorum is reported", "status says that it is available".into());
            }
            return true;
        }
        self.expect_converged();
        self.run_until(self.world.now + 10_000, false).await;
        let before = self.invariants.writes;
        self.run_until(self.world.now + STABLE_SECONDS * 1_000, false).await;
        let writes = self.invariants.writes - before;
        let most = 4 * self.operators.len() as u64;
        if self.invariants.violation.is_none() && writes > most {
            self.fail("a stable cluster causes no writes", format!("{writes} writes in {STABLE_SECONDS} s"));
        }
        if self.invariants.violation.is_none() && !self.is_converged() {
            self.fail("a converged cluster stays converged", is_ready(&self.world).err().unwrap_or_default());
        }
        false
    }

    /// Has a user follow the advice of `kubectl synod why`. The operator gets no other help.
    pub(super) fn follow_user_advice(&mut self) {
        let done = follow_advice(&mut self.world, &mut self.invariants);
        self.trace_events(done);
    }

    /// Fails the run unless everything matches the spec.
    pub(super) fn expect_converged(&mut self) {
        if self.invariants.violation.is_none() && !self.is_converged() {
            let difference = is_ready(&self.world).err().unwrap_or_else(|| "it is as it should be".into());
            let (ready, reason, message) = self.condition("Ready");
            let operation = self.status()["operation"].to_string();
            let reported = format!("{difference}; Ready={ready} {reason}: {message}; operation {operation}");
            self.fail("the cluster converges after the faults", reported);
        }
    }

    pub(super) fn fail(&mut self, invariant: &'static str, evidence: String) {
        self.invariants.violation = Some(Violation { invariant, evidence });
    }
}
