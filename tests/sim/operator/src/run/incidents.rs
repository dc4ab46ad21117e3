//! The last part of most runs: one fault that does not end by itself hits a Ready log. `kubectl synod why` must name it, and
//! following its advice must make the log Ready again.

use serde_json::{Value, json};

use super::Run;
use super::convergence::FOLLOW_ADVICE_AFTER_SECONDS;
use crate::api::{CLUSTER, PODS, PVCS};
use crate::faults::Fault;
use crate::invariants::{RECOUNT_TIMEOUT, why_output};
use crate::members::Process;
use crate::nemesis::orphan_objects;
use crate::world::uid;

/// Time after which `why` must name the cause, in milliseconds. Kubernetes needs 40 s to notice a lost node.
const DIAGNOSIS_TIMEOUT: i64 = 70_000;
/// Number of times that a user follows the advice, since it may take several commands.
const ROUNDS: usize = 3;

impl Run {
    /// The pod UID and the process of a voter that does not lead.
    pub(super) fn following_voter(&self) -> Option<(String, Process)> {
        let voters = self.world.members.logs.get(&self.world.log()?)?.voters();
        let mut processes = self.world.members.processes.iter();
        let (uid, process) = processes.find(|(_, p)| p.leads.is_none() && voters.contains(&p.member))?;
        Some((uid.clone(), process.clone()))
    }

    pub(super) async fn run_incident(&mut self) {
        if self.world.spec()["replicas"].as_u64() < Some(3) || self.nemesis.profile.rejects_service {
            return;
        }
        let Some((_, Process { pod, volume, .. })) = self.following_voter() else { return };
        let path = format!("{PODS}/{pod}");
        let node = self.world.server.get(&path).and_then(|pod| pod["spec"]["nodeName"].as_str());
        let node = node.unwrap_or_default().to_owned();
        let delete_pod = |server: &mut crate::api::Server| drop(server.delete(&path, &Value::Null));
        match self.world.random.below(if self.world.behaviour.local { 9 } else { 5 }) {
            0 => self.orphan_and_adopt().await,
            1 => {
                self.run_until(self.world.now + 10_000, false).await;
                self.drain_during_partition(RECOUNT_TIMEOUT + 1_500).await;
            }
            2 => self.lose_a_pvc_under_a_quota().await,
            3 if self.world.pods_on(&node).len() == 1 => {
                self.world.stop_node(&node, true);
                self.world.add_node();
                self.world.faults.count(Fault::NodeNotReady);
                self.expect_cause("NodeNotReady", &format!("{pod}: node {node} is not ready")).await;
            }
            3 | 4 => {
                self.world.unmountable.insert(volume.clone());
                self.world.inject(Fault::VolumeUnmountable, delete_pod);
                self.expect_cause("MountFailed", &volume).await;
            }
            5 | 6 => {
                self.world.cordon(&node, true);
                self.world.inject(Fault::PodDeletedOnCordonedNode, delete_pod);
                self.expect_cause("Unschedulable", &format!("node {node} is cordoned")).await;
            }
            _ => {
                self.world.cordon(&node, true);
                let patch = json!({ "spec": { "image": "sidecar:cordon" } });
                self.world.inject(Fault::RollOnCordonedNode, |server| server.edit(CLUSTER, &patch));
                // The other pods restart first.
                self.run_until(self.world.now + 200_000, false).await;
                self.expect_cause("RestartBlocked", &format!("node {node} is cordoned")).await;
            }
        }
        for _ in 0..ROUNDS {
            self.follow_user_advice();
            self.run_until(self.world.now + FOLLOW_ADVICE_AFTER_SECONDS * 1_000, true).await;
        }
        if self.invariants.violation.is_none() && !self.is_converged() {
            self.fail("the advice of why makes progress", why_output(&self.world));
        }
    }

    async fn expect_cause(&mut self, reason: &str, detail: &str) {
        self.trace_events(vec![format!("an incident: {reason}, {detail}")]);
        self.run_until(self.world.now + DIAGNOSIS_TIMEOUT, false).await;
        let text = why_output(&self.world);
        self.trace.line(self.world.now, || format!("     why:\n{text}"));
        if self.invariants.violation.is_none()
            && !(text.contains(&format!("({reason})")) && text.contains(detail))
        {
            self.fail("why names a lasting cause", format!("expected {reason}, {detail}: {text}"));
        }
    }

    async fn orphan_and_adopt(&mut self) {
        let identity = |run: &Run| {
            let pods: Vec<String> =
                run.world.server.list_collection(PODS).iter().map(|(_, pod)| uid(pod)).collect();
            (pods, run.world.log())
        };
        let before = identity(self);
        self.trace_events(vec!["the PaxosCluster is deleted, and its objects stay".into()]);
        orphan_objects(&mut self.world, 5_000);
        self.run_until(self.world.now + 120_000, true).await;
        let cluster = self.world.server.get(CLUSTER).map(uid).unwrap_or_default();
        let is_orphan = |object: &Value| {
            let meta = &object["metadata"];
            meta["annotations"]["synod.dev/applied"].is_string()
                && meta["ownerReferences"][0]["uid"] != cluster.as_str()
        };
        let orphan =
            self.world.server.all().find(|(_, object)| is_orphan(object)).map(|(path, _)| path.clone());
        if self.invariants.violation.is_none() && (orphan.is_some() || identity(self) != before) {
            self.fail("orphans are adopted without a restart", format!("{orphan:?}, {:?}", identity(self)));
        }
    }

    /// A voter's PVC cannot be created again, so the learner must take its vote.
    async fn lose_a_pvc_under_a_quota(&mut self) {
        let wanted = self.world.spec()["maxVoters"].as_u64().unwrap_or(0);
        self.world.server.edit(CLUSTER, &json!({ "spec": { "replicas": wanted + 1 } }));
        self.run_until(self.world.now + FOLLOW_ADVICE_AFTER_SECONDS * 1_000, true).await;
        if !self.is_converged() {
            // The scale-up has met a retained PVC whose node is gone, which needs a user.
            return;
        }
        // Chosen only now, because the new size may have removed voters.
        let Some((_, Process { pod, .. })) = self.following_voter() else { return };
        self.world.quota_exceeded = true;
        self.world.inject(Fault::QuotaExceeded, |server| {
            let _ = server.delete(&format!("{PVCS}/data-{pod}"), &Value::Null);
            let _ = server.delete(&format!("{PODS}/{pod}"), &Value::Null);
        });
        self.expect_cause("FailedCreate", "exceeded quota").await;
        let log = self.world.log().and_then(|id| self.world.members.logs.get(&id));
        let voters = log.map(|log| log.voters()).unwrap_or_default();
        let healthy = voters.iter().filter(|member| self.world.is_healthy(**member)).count();
        if self.invariants.violation.is_none() && (healthy, voters.len() as u64) != (voters.len(), wanted) {
            self.fail("a learner replaces a lost voter", format!("{healthy} of {wanted} voters are healthy"));
        }
        self.world.quota_exceeded = false;
    }
}
