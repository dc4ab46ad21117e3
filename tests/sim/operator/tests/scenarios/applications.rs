//! Pods with an application: its socket, its own disruption budget and its own volumes.

use synod_opsim::api::{BUDGET, SET};

use super::*;

fn template(image: &str) -> Value {
    json!({ "metadata": { "labels": { "app": "shop" } }, "spec": { "containers": [{ "name": "app", "image": image }] } })
}

/// A log of this format level, whose pods have had an application for a while.
fn with_application(replicas: u32, level: u32) -> Scenario {
    let mut s = formed(json!({ "replicas": replicas, "template": template("app:1") }));
    s.members.logs.values_mut().for_each(|log| log.format_level = level);
    s.run_for(15);
    s
}

#[test]
fn socket_works_until_the_application_exits_in_a_scale_down() {
    for (from, level, expected) in [
        (4, 13, &["demote 3", "scale 3", "remove 3", "delete pvc 3"][..]),
        (2, 13, &["demote 1", "scale 1", "remove 1", "delete pvc 1"]),
        (4, 12, &["scale 3", "remove 3", "delete pvc 3"]),
        (2, 12, &["remove 1", "scale 1", "delete pvc 1"]),
    ] {
        let mut s = with_application(from, level);
        s.apply(json!({ "replicas": from - 1, "storage": { "whenScaled": "Delete" } }));
        s.assert_ready();
        assert_eq!(s.steps, expected);
    }
}

#[test]
fn a_scale_down_can_be_reverted_at_any_step() {
    for steps in 1..=3 {
        let mut s = with_application(4, 13);
        s.edit(json!({ "replicas": 3 }));
        s.run_until(|s| s.steps.len() >= steps);
        s.apply(json!({ "replicas": 4 }));
        s.assert_ready();
        assert_eq!(s.voters().len(), 4, "{:?}", s.steps);
    }
}

#[test]
fn socket_works_until_the_application_exits_in_a_replacement() {
    for level in [12, 13] {
        let mut s = with_application(3, level);
        let member = s.member(1);
        s.declare_lost(1);
        s.settle();
        s.assert_ready();
        assert!(s.voters().len() == 3 && s.member(1) != member, "{:?}", s.steps);
        assert_eq!(s.steps[0], if level == 13 { "demote 1" } else { "delete pod 1" });
    }
}

#[test]
fn a_replacement_stops_no_second_voter_during_a_scale_down() {
    let mut s = with_application(5, 12);
    s.edit(json!({ "replicas": 4 }));
    s.run_until(|s| s.steps.iter().any(|step| step == "scale 4"));
    s.declare_lost(1);
    s.settle();
    s.assert_ready();
    assert_eq!(s.steps[..3], ["scale 4", "remove 4", "delete pod 1"]);
}

#[test]
fn socket_works_until_the_application_exits_in_a_storage_migration() {
    for (replicas, level) in [(1, 13), (3, 13), (3, 12)] {
        let mut s = with_application(replicas, level);
        s.apply(json!({ "storage": { "storageClassName": "fast" } }));
        s.assert_ready();
        assert!((0..replicas).all(|ordinal| s.object(&pvc(ordinal))["spec"]["storageClassName"] == "fast"));
    }
}

#[test]
fn reverted_move_to_smaller_volumes_creates_no_more_of_them() {
    let mut s = with_application(3, 13);
    let size = s.object(&pvc(0))["spec"]["resources"]["requests"]["storage"].clone();
    s.edit(json!({ "storage": { "size": "512Mi" } }));
    s.run_until(|s| s.steps.iter().any(|step| step.starts_with("demote")));
    s.apply(json!({ "storage": { "size": size } }));
    s.assert_ready();
    assert_eq!(
        s.object(SET)["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"],
        size
    );
}

#[test]
fn release_rolls_beside_the_budget_of_its_deployment() {
    let mut s = with_application(3, 13);
    let spec = json!({ "maxUnavailable": 1, "selector": { "matchLabels": { "app": "shop" } } });
    s.server.insert(&format!("{BUDGET}-own"), json!({ "metadata": { "name": "demo-own" }, "spec": spec }));
    s.apply(json!({ "template": template("app:2") }));
    s.assert_ready();
    assert!((0..3).all(|ordinal| s.object(&pod(ordinal))["spec"]["containers"][0]["image"] == "app:2"));
    s.assert_message("Degraded", "`kubectl delete pdb demo-own`");
}

#[test]
fn new_claim_is_rolled_out_one_pod_at_a_time() {
    let claim = json!({ "metadata": { "name": "state" }, "spec": { "accessModes": ["ReadWriteOnce"] } });
    let mut mounting = template("app:1");
    mounting["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": "state", "mountPath": "/state" }]);
    for (replicas, with_claim) in [(3, mounting.clone()), (5, mounting), (3, template("app:1"))] {
        let mut s = with_application(replicas, 13);
        s.apply(json!({ "volumeClaimTemplates": [claim], "template": with_claim }));
        s.assert_ready();
        assert!(
            (0..replicas).all(|ordinal| s.object(&pod(ordinal)).to_string().contains("state-demo-")),
            "{:?}",
            s.steps
        );
        let mut without = template("app:1");
        without["spec"]["containers"][0]["volumeMounts"] = json!([]);
        s.apply(json!({ "volumeClaimTemplates": null, "template": without }));
        s.assert_ready();
        assert!(s.object(SET)["spec"]["volumeClaimTemplates"][1].is_null());
    }
}

#[test]
fn external_service_follows_the_members_and_not_the_application() {
    let access = json!({ "external": { "type": "ClusterIP", "dnsNames": ["localhost"] }, "grants": [] });
    let mut s =
        new(json!({ "tls": { "mode": "Managed" }, "access": access, "template": template("app:crash") }));
    s.run_for(60);
    let serving = |s: &Scenario| {
        [0, 1, 2].map(|n| s.object(&pod(n))["metadata"]["labels"]["synod.dev/serving"] == "true")
    };
    let service = s.object("/api/v1/namespaces/ns/services/demo-external")["spec"].clone();
    assert!(
        service["publishNotReadyAddresses"] == true && service["selector"]["synod.dev/serving"] == "true"
    );
    assert_eq!(serving(&s), [true; 3]);
    let node = s.object(&pod(1))["spec"]["nodeName"].as_str().unwrap().to_owned();
    s.stop_node(&node, false);
    s.run_for(90);
    assert_eq!(serving(&s), [true, false, true]);
}
