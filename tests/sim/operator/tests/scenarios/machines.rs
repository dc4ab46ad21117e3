//! Replicas of state machines: the status reports them, and a rollout or a revert replaces the pods of those that have stopped.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use synod_opsim::api::{CLUSTER, is_ready};
use synod_opsim::run::Scenario;
use synod_plugin::explain_status;
use synod_proto::v1::{MachineInfo, ReplicaInfo, ReplicaState};
use tonic::Code;

use super::{formed, pod};

const REASON: &str = "the release v2 cannot restore its own snapshot of the state at index 7";

/// A log whose three pods have replicas that agree.
fn with_replicas() -> Scenario {
    let mut s = formed(json!({}));
    let replicas = (0..3).map(|ordinal| ReplicaInfo {
        pod: format!("demo-{ordinal}"),
        release: "v1".into(),
        state: ReplicaState::Agreed.into(),
        ..ReplicaInfo::default()
    });
    let machine = MachineInfo { name: "bank".into(), replicas: replicas.collect(), ..MachineInfo::default() };
    s.members.machines.machines.push(machine);
    s.run_until(|s| reported_replicas(s).is_array());
    s
}

fn replica(s: &mut Scenario, ordinal: usize) -> &mut ReplicaInfo {
    &mut s.members.machines.machines[0].replicas[ordinal]
}

fn reported_replicas(s: &Scenario) -> &Value {
    &s.status()["stateMachines"]["machines"][0]["replicas"]
}

fn why(s: &Scenario) -> String {
    explain_status(&s.object(CLUSTER), Timestamp::UNIX_EPOCH)
}

#[test]
fn stop_is_reported_at_once_and_a_lag_at_most_every_30_seconds() {
    let mut s = with_replicas();
    s.writes.clear();
    for lag in 1..=120 {
        replica(&mut s, 0).lag = lag;
        s.run_for(1);
    }
    assert!((3..=4).contains(&s.writes.len()), "{:?}", s.writes);
    assert!(reported_replicas(&s)[0]["lag"].as_u64().unwrap() > 80, "{}", s.status());
    assert!(why(&s).contains("waits for nothing"), "{}", why(&s));

    // Directly after a write, only a real change can cause another one.
    s.writes.clear();
    replica(&mut s, 0).lag = 0;
    s.run_until(|s| !s.writes.is_empty());
    replica(&mut s, 2).set_state(ReplicaState::Stopped);
    replica(&mut s, 2).reason = REASON.into();
    s.run_for(13);
    let explanation = why(&s);
    assert!(explanation.contains("in demo-2 has stopped") && explanation.contains(REASON), "{explanation}");
    assert!(!explanation.contains("waits for nothing"), "{explanation}");
}

#[test]
fn last_report_outlasts_a_failure_but_not_an_older_member_or_hibernation() {
    let mut s = with_replicas();
    s.members.machines_error = Some(Code::DeadlineExceeded);
    s.run_for(60);
    assert_eq!(reported_replicas(&s)[2]["state"], "Agreed");

    s.warnings.clear();
    s.members.machines_error = Some(Code::Unimplemented);
    assert_eq!(s.reconcile(), None);
    s.run_for(60);
    assert_eq!(s.status()["stateMachines"], Value::Null);
    s.assert_ready();
    assert_eq!(s.warnings, [""; 0]);

    s.members.machines_error = None;
    s.run_until(|s| reported_replicas(s).is_array());
    s.apply(json!({ "replicas": 0 }));
    s.run_until(|s| s.status()["stateMachines"].is_null());
}

fn template(image: &str) -> Value {
    json!({ "template": { "spec": { "containers": [{ "name": "app", "image": image }] } } })
}

fn runs(s: &Scenario, ordinal: u32, image: &str) -> bool {
    let pod = s.object(&pod(ordinal));
    is_ready(&pod) && pod["spec"]["containers"][0]["image"] == image
}

/// Makes the application of a running pod exit at each start, as one does whose replica was stopped. The pod keeps its revision.
fn stop_application(s: &mut Scenario, ordinal: u32) {
    s.server.update(&pod(ordinal), |pod| pod["spec"]["containers"][0]["image"] = "app:crash".into());
}

fn wait_for_release(s: &mut Scenario, image: &str) {
    s.run_until(|s| (0..3).all(|ordinal| runs(s, ordinal, image)) && s.condition("Ready").0 == "True");
}

/// Old replicas stop before a command that only the new release knows. The budget allows no eviction of their pods.
#[test]
fn rollout_replaces_old_pods_whose_replicas_have_stopped() {
    let mut s = formed(template("app:1"));
    s.edit(template("app:2"));
    s.run_until(|s| runs(s, 2, "app:2"));
    stop_application(&mut s, 0);
    stop_application(&mut s, 1);
    wait_for_release(&mut s, "app:2");
    let restarts = Vec::from_iter(s.steps.iter().filter(|step| !step.starts_with("transfer")));
    assert_eq!(restarts, ["evict 2", "delete pod 1", "delete pod 0"]);
}

/// A release that has changed `apply` is ready until a command makes it differ, so it may have reached a majority of the pods.
#[test]
fn revert_replaces_new_pods_whose_replicas_have_stopped() {
    let mut s = formed(template("app:1"));
    let survivor = s.pod_uid(0);
    s.edit(template("app:2"));
    s.run_until(|s| runs(s, 1, "app:2") && runs(s, 2, "app:2"));
    stop_application(&mut s, 1);
    stop_application(&mut s, 2);
    s.run_for(300);
    assert!(runs(&s, 0, "app:1"), "the rollout has continued: {:?}", s.steps);

    s.edit(template("app:1"));
    wait_for_release(&mut s, "app:1");
    assert_eq!(s.pod_uid(0), survivor, "{:?}", s.steps);
}
