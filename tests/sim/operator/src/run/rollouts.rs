//! A bad release hits a Ready log, and another pod is lost at some point of its rollout. As with a Deployment, the release may
//! cost one pod, and reverting it must be all that a user has to do.

use serde_json::{Value, json};

use super::Run;
use super::convergence::CONVERGENCE_SECONDS;
use crate::api::{CLUSTER, PODS};
use crate::faults::Fault;
use crate::invariants::is_available;
use crate::world::ABSENT;

/// Milliseconds in which Kubernetes records the last good revision, also with a slow StatefulSet controller.
const RECORDING_TIME: i64 = 60_000;
/// Time after the loss of a pod within which all members but one must run again, in milliseconds.
const RECOVERY_TIMEOUT: i64 = 240_000;

/// Templates that fail in different places: in the application, the kubelet, the scheduler and admission.
pub fn bad_templates() -> [Value; 4] {
    let containers = json!([{ "name": "app", "image": "app:next" }]);
    let specs = [
        json!({ "containers": [{ "name": "app", "image": "app:crash" }] }),
        json!({ "containers": containers, "volumes": [{ "name": "settings", "configMap": { "name": ABSENT } }] }),
        json!({ "containers": containers, "nodeSelector": { "pool": ABSENT } }),
        json!({ "containers": containers, "serviceAccountName": ABSENT }),
    ];
    specs.map(|spec| json!({ "spec": spec }))
}

impl Run {
    pub(super) async fn run_bad_release(&mut self) {
        let replicas = self.world.spec()["replicas"].as_u64().unwrap_or(0);
        if replicas < 3 || !self.is_converged() || !self.world.random.chance(400) {
            return;
        }
        // A log whose Service is rejected never reports Ready, and so cannot say that its last release is complete.
        if self.nemesis.profile.rejects_service {
            self.run_until(self.world.now + RECORDING_TIME, false).await;
        }
        let good = self.world.spec().clone();
        let bad = self.world.random.pick(&bad_templates()).cloned();
        self.trace_events(vec![format!("a bad release: {}", json!(bad))]);
        self.world.server.edit(CLUSTER, &json!({ "spec": { "template": bad } }));
        let delay = i64::try_from(self.world.random.below(40_000)).unwrap_or(0);
        self.run_until(self.world.now + delay, false).await;

        let lost = format!("{PODS}/demo-{}", self.world.random.below(replicas));
        self.trace_events(vec![format!("{lost} is lost")]);
        self.world.inject(Fault::PodLostDuringBadRelease, |server| drop(server.delete(&lost, &Value::Null)));
        self.run_until(self.world.now + RECOVERY_TIMEOUT, false).await;
        let log = self.world.log().and_then(|id| self.world.members.logs.get(&id));
        let voters = log.map(|log| log.voters()).unwrap_or_default();
        let down = voters.iter().filter(|member| !self.world.is_healthy(**member)).count();
        if self.invariants.violation.is_none() && (down > 1 || !is_available(&self.world)) {
            self.fail(
                "a bad release costs at most one voter",
                format!("{down} of {} are down", voters.len()),
            );
        }

        self.trace_events(vec!["the release is reverted".into()]);
        self.world.server.update(CLUSTER, |cluster| cluster["spec"] = good);
        self.run_until(self.world.now + CONVERGENCE_SECONDS * 1_000, true).await;
        self.expect_converged();
    }
}
