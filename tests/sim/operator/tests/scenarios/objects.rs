//! The objects of a cluster: their names and metadata, and changes by others.

use serde_json::{Value, json};
use synod_opsim::api::{BUDGET, CLUSTER, CONFIG_MAP, SET};
use synod_opsim::run::Scenario;

use super::{CA, KEY_PAIRS, PEERS, formed, new, pod, pvc};

#[test]
fn idle_cluster_causes_no_requests_until_a_watch_reports() {
    // With a budget the leader is polled between reconciles.
    for budget in ["None", "Quorum"] {
        let mut s = formed(json!({ "disruption": { "budget": budget } }));
        s.run_until(|s| !s.writes.is_empty());
        let reads = s.reads;
        s.run_for(25);
        // New positions are written every 30 s.
        assert_eq!((s.reads, &s.writes), (reads, &vec![format!("PUT {CLUSTER}/status")]));
    }
}

#[test]
fn manual_edit_of_the_stateful_set_is_reverted_without_a_restart() {
    for spec in [
        json!({ "replicas": 1 }),
        json!({ "replicas": 0 }),
        json!({ "template": { "spec": { "terminationGracePeriodSeconds": 1 } } }),
        json!({ "updateStrategy": { "type": "RollingUpdate" } }),
        json!({ "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": 2 } } }),
        json!({ "ordinals": { "start": 1 } }),
    ] {
        let mut s = formed(json!({}));
        let before = (s.object(SET)["spec"].clone(), s.pods());
        s.server.edit(SET, &json!({ "spec": spec }));
        // The StatefulSet controller has seen the edit, but has not deleted a pod yet.
        let set = s.server.object(SET).unwrap();
        s.server.edit(SET, &json!({ "status": { "observedGeneration": set["metadata"]["generation"], "updateRevision": set.revision() } }));
        s.reconcile();
        s.run_for(10);
        assert_eq!((s.object(SET)["spec"].clone(), s.pods()), before, "{spec}");
    }
}

/// The StatefulSet is created rather than applied, so the first apply must take over its fields.
#[test]
fn fields_removed_from_the_template_leave_the_stateful_set() {
    let mut s = formed(
        json!({ "template": { "spec": { "nodeSelector": { "disk": "fast" }, "priorityClassName": "high" } } }),
    );
    let field = |s: &Scenario, name: &str| s.object(SET)["spec"]["template"]["spec"][name].clone();
    assert_eq!(field(&s, "nodeSelector")["disk"], "fast");
    s.apply(json!({ "template": { "spec": { "nodeSelector": null } } }));
    assert_eq!((field(&s, "nodeSelector"), field(&s, "priorityClassName")), (Value::Null, json!("high")));
    s.apply(json!({ "template": null }));
    assert_eq!(field(&s, "priorityClassName"), Value::Null);
}

#[test]
fn kubectl_rollout_restart_restarts_all_pods() {
    let mut s = formed(json!({}));
    let metadata = json!({ "annotations": { "kubectl.kubernetes.io/restartedAt": "now" } });
    s.server.edit(SET, &json!({ "spec": { "template": { "metadata": metadata } } }));
    s.settle();
    assert_eq!(s.steps, ["evict 2", "evict 1", "transfer 0->1", "evict 0"]);
    s.assert_ready();
}

#[test]
fn deleted_or_changed_object_is_restored_without_delay() {
    // The first reconcile only drops the cached spec; the clock stands still.
    let reconcile_twice = |s: &mut Scenario| {
        s.reconcile();
        let now = s.now;
        assert_eq!(s.operator().due, Some(now));
        s.reconcile();
    };
    let mut s = formed(json!({}));
    let data = s.object(CONFIG_MAP)["data"].clone();
    s.server.remove(CONFIG_MAP);
    reconcile_twice(&mut s);
    assert_eq!(s.object(CONFIG_MAP)["data"], data);
    s.server.edit(CONFIG_MAP, &json!({ "data": { "peers": "nonsense" } }));
    reconcile_twice(&mut s);
    assert_eq!(s.object(CONFIG_MAP)["data"], data);
}

#[test]
fn common_metadata_is_set_on_every_object_and_removed_again() {
    let mut s = formed(
        json!({ "tls": { "mode": "Managed" }, "service": { "ports": [{ "port": 80 }] }, "networkPolicy": {} }),
    );
    let (service, policy) = (
        "/api/v1/namespaces/ns/services/demo",
        "/apis/networking.k8s.io/v1/namespaces/ns/networkpolicies/demo",
    );
    s.server.edit(&pvc(1), &json!({ "metadata": { "labels": { "foreign": "yes" } } }));
    for value in [json!("a"), json!("b"), Value::Null] {
        s.apply(
            json!({ "commonMetadata": { "labels": { "team": value }, "annotations": { "note": value } } }),
        );
        s.assert_ready();
        for path in [CA, KEY_PAIRS, CONFIG_MAP, PEERS, BUDGET, SET, service, policy, &pvc(1), &pod(1)] {
            let metadata = &s.server.get(path).unwrap()["metadata"];
            assert_eq!(
                [&metadata["labels"]["team"], &metadata["annotations"]["note"]],
                [&value; 2],
                "{path}"
            );
        }
    }
    assert_eq!(s.object(&pvc(1))["metadata"]["labels"]["foreign"], "yes");
}

#[test]
fn pvc_metadata_changes_without_a_restart_or_a_new_pvc_template() {
    let backup = |value: &str| json!({ "storage": { "metadata": { "labels": { "backup": value } } } });
    let mut s = formed(backup("daily"));
    let templates = s.object(SET)["spec"]["volumeClaimTemplates"].clone();
    assert_eq!(templates[0]["metadata"]["labels"]["backup"], "daily", "admission sees it at creation");
    s.apply(backup("hourly"));
    assert_eq!(s.object(&pvc(0))["metadata"]["labels"]["backup"], "hourly");
    assert_eq!((s.steps.len(), &s.object(SET)["spec"]["volumeClaimTemplates"]), (0, &templates));
}

fn template_mounting_demo_tls() -> Value {
    let volumes = json!([{ "name": "own", "secret": { "secretName": "demo-tls" } }]);
    json!({ "spec": { "containers": [{ "name": "app", "image": "app:1" }], "volumes": volumes } })
}

#[test]
fn application_keeps_its_own_config_and_tls_objects() {
    let mut s = new(json!({ "tls": { "mode": "Managed" }, "template": template_mounting_demo_tls() }));
    let paths = [CONFIG_MAP, KEY_PAIRS, CA].map(|path| path.replace("demo-synod-", "demo-"));
    paths.iter().for_each(|path| s.server.insert(path, json!({ "metadata": {} })));
    let before = paths.clone().map(|path| s.object(&path));
    s.settle();
    s.assert_ready();
    assert_eq!(paths.map(|path| s.object(&path)), before);
}
