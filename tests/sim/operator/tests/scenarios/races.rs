//! Objects that change between the operator's read and its write.

use serde_json::{Value, json};
use synod_opsim::api::{CLUSTER, SET, Server};
use synod_opsim::run::Scenario;

use super::{formed, new, pod, pvc};

/// Runs until the operator writes to `path`, and lets `write` come first.
fn race(s: &mut Scenario, path: &'static str, write: impl FnOnce(&mut Server) + 'static) {
    s.race = Some((path, Box::new(write)));
    s.run_until(|s| s.race.is_none());
}

/// Another operator recorded a cluster id. Overwriting it would allow a second bootstrap.
#[test]
fn newer_status_is_not_overwritten() {
    let mut s = new(json!({}));
    let id = uuid::Uuid::from_u128(7).to_string();
    let newer = json!({ "status": { "clusterId": id } });
    race(&mut s, "/status", move |server| server.edit(CLUSTER, &newer));
    assert_eq!(s.status()["clusterId"], id);
}

/// The PVC has the same UID, but its disk belongs to a new member by now.
#[test]
fn pvc_that_changed_since_the_plan_is_not_deleted() {
    let mut s = formed(json!({}));
    s.edit(json!({ "replicas": 2 }));
    let patch = json!({ "metadata": { "annotations": { "synod.dev/member-id": "0000000000000777" } } });
    race(&mut s, "/data-demo-2", move |server| server.edit(&pvc(2), &patch));
    assert!(s.writes.contains(&format!("DELETE {}", pvc(2))));
    assert_eq!(s.object(&pvc(2))["metadata"]["deletionTimestamp"], Value::Null);
}

/// Another operator created the StatefulSet with more pods. Applying the planned size would remove members.
#[test]
fn stateful_set_created_since_the_read_is_not_overwritten() {
    // As it is created. A formed cluster's has another update strategy, for which the server would reject an apply anyway.
    let mut other = new(json!({ "replicas": 5 }));
    other.run_until(|s| !s.object(SET).is_null());
    let larger = other.object(SET);
    let mut s = new(json!({}));
    race(&mut s, "/statefulsets", |server| server.insert(SET, larger));
    assert_eq!(s.object(SET)["spec"]["replicas"], 5);
}

/// A new leader calls for a new status while the watch has not reported yet that a pod is unready.
#[test]
fn status_is_not_written_from_cached_reads() {
    // With a budget, a poll of the leader would drop the cached reads first.
    let mut s = formed(json!({ "disruption": { "budget": "None" } }));
    s.operator().watch_down_until = Some(i64::MAX);
    s.set_leader(1);
    s.server.edit(&pod(2), &json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } }));
    s.reconcile();
    assert_eq!(s.writes, [""; 0]);
    s.reconcile();
    assert_eq!((&s.status()["leader"], s.condition("Ready").0), (&json!("demo-1"), "False"));
}

/// The retry of a rejected write is due without any watch event.
#[test]
fn rejected_write_is_not_retried_after_an_unreported_pause() {
    let containers = json!([{ "name": "app", "image": "app:2" }]);
    for (path, edit) in [
        ("services/demo", json!({ "service": { "ports": [{ "port": 80 }] } })),
        (SET, json!({ "template": { "spec": { "containers": containers } } })),
    ] {
        let mut s = formed(json!({}));
        s.reject("PATCH", path, 403);
        s.edit(edit);
        s.run_for(15);
        s.operator().watch_down_until = Some(i64::MAX);
        s.edit(json!({ "paused": true }));
        s.clear_rejections();
        s.writes.clear();
        s.run_until(|s| s.condition("Reconciling").1 == "Paused");
        s.writes.retain(|write| !write.ends_with("/status"));
        assert_eq!(s.writes, [""; 0], "{path}");
    }
}

/// An API server that has just started may not serve the resource yet.
#[test]
fn cluster_that_is_not_found_is_requeued() {
    let mut s = new(json!({}));
    s.reject("GET", CLUSTER, 404);
    assert_eq!(s.reconcile(), None);
    s.clear_rejections();
    let in_a_minute = s.now + 60_000;
    assert_eq!(s.operator().due, Some(in_a_minute));
}
