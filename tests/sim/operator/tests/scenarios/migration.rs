//! Edits of the storage class, the size and the application's claims.

use serde_json::{Value, json};
use synod_opsim::api::{PVCS, SET};
use synod_opsim::run::Scenario;
use synod_opsim::world::ABSENT;

use super::{formed, new, pvc};

fn class(name: &str) -> Value {
    json!({ "storage": { "storageClassName": name } })
}

/// A field of each PVC, named by a JSON pointer.
fn of_pvcs(s: &Scenario, pointer: &str) -> Vec<Value> {
    let pvcs = s.server.list_collection(PVCS);
    pvcs.iter().map(|(_, pvc)| pvc.pointer(pointer).cloned().unwrap_or_default()).collect()
}

fn removals(s: &Scenario) -> usize {
    s.steps.iter().filter(|step| step.starts_with("remove")).count()
}

#[test]
fn class_that_does_not_exist_can_be_corrected() {
    for correction in [json!("standard"), Value::Null] {
        let mut s = new(class(ABSENT));
        s.settle();
        s.assert_message("Ready", "set storageClassName in spec.storage");
        s.apply(json!({ "storage": { "storageClassName": correction } }));
        s.assert_ready();
    }
}

#[test]
fn log_moves_to_another_class_without_ever_having_fewer_voters() {
    for (replicas, voters) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        let mut s = formed(json!({ "replicas": replicas, "maxVoters": 3 }));
        s.edit(class("fast"));
        s.run_until(|s| {
            assert!(s.voters().len() >= voters, "{replicas} replicas, after {:?}", s.steps);
            s.status()["observedGeneration"] == 2 && s.condition("Ready").0 == "True"
        });
        assert_eq!(s.voters().len(), voters);
        s.run_for(2);
        assert_eq!(of_pvcs(&s, "/spec/storageClassName"), vec!["fast"; replicas]);
    }
}

#[test]
fn volume_stays_until_its_successor_has_the_checkpoints() {
    let mut s = formed(json!({ "replicas": 1 }));
    s.members.lacking_checkpoint.insert("demo-1".into());
    s.apply(class("fast"));
    assert_eq!((s.voters().len(), removals(&s)), (2, 0));
    s.assert_message("Ready", "checkpoints");

    s.members.lacking_checkpoint.clear();
    s.run_until(|s| removals(s) == 1);
    s.members.lacking_checkpoint.insert("demo-0".into());
    s.settle();
    assert_eq!((s.voters().len(), removals(&s)), (2, 1), "the spare has the only copy");
    s.members.lacking_checkpoint.clear();
    s.settle();
    s.assert_ready();
}

#[test]
fn misspelt_class_of_a_running_log_costs_nothing() {
    let mut s = formed(class("standard"));
    let before = (s.pods(), of_pvcs(&s, "/metadata/uid"));
    s.apply(class(ABSENT));
    s.assert_message("Ready", "storageClassName");
    s.apply(class("standard"));
    s.assert_ready();
    assert_eq!(s.pods(), before.0);
    assert_eq!(of_pvcs(&s, "/metadata/uid"), before.1);
}

#[test]
fn volumes_shrink_only_if_the_data_fits() {
    let mut s = formed(json!({}));
    s.members.data_bytes = 400 << 20;
    s.apply(json!({ "storage": { "size": "512Mi" } }));
    assert_eq!((s.condition("Stalled"), s.steps.len()), (("True", "InvalidSpec"), 0));
    s.members.data_bytes = 200 << 20;
    s.settle();
    s.assert_ready();
    assert_eq!(of_pvcs(&s, "/status/capacity/storage"), ["512Mi"; 3]);
}

#[test]
fn volume_that_a_user_has_expanded_stays() {
    let mut s = formed(json!({}));
    // They expect every volume to have the size of the spec.
    s.checks_invariants = false;
    s.server.edit(&pvc(1), &json!({ "spec": { "resources": { "requests": { "storage": "5Gi" } } } }));
    s.settle();
    s.assert_ready();
    assert_eq!(s.steps, [""; 0]);
}

#[test]
fn autoscaler_does_not_keep_the_spare() {
    let mut s = formed(json!({ "replicas": 1 }));
    let path = "/apis/autoscaling/v1/namespaces/ns/horizontalpodautoscalers/idle";
    let spec = json!({ "maxReplicas": 5, "scaleTargetRef": { "kind": "PaxosCluster", "name": "demo" } });
    s.server.insert(path, json!({ "metadata": { "name": "idle" }, "spec": spec }));
    s.apply(class("fast"));
    s.assert_ready();
    assert_eq!((s.voters().len(), removals(&s)), (1, 2));
}

#[test]
fn error_elsewhere_in_the_spec_stops_no_pod() {
    for is_set_gone in [false, true] {
        let mut s = formed(json!({}));
        let pods = [0, 1, 2].map(|ordinal| s.pod_uid(ordinal));
        s.edit(class("fast"));
        if is_set_gone {
            s.run_until(|s| s.server.get(SET).is_none());
        }
        s.apply(json!({ "retention": { "maxAge": "99999d" } }));
        assert_eq!(s.server.get(SET).is_none(), is_set_gone, "{:?}", s.steps);
        assert_eq!([0, 1, 2].map(|ordinal| s.pod_uid(ordinal)), pods);
        s.apply(json!({ "retention": null }));
        s.assert_ready();
    }
}

#[test]
fn hibernation_does_not_apply_a_size_that_is_too_small() {
    let mut s = formed(json!({}));
    let before = s.object(SET)["spec"]["volumeClaimTemplates"].clone();
    s.members.data_bytes = 400 << 20;
    s.apply(json!({ "replicas": 0, "storage": { "size": "512Mi" } }));
    s.apply(json!({ "replicas": 3 }));
    assert_eq!(s.object(SET)["spec"]["volumeClaimTemplates"], before);
}
