//! Nodes that are down, cordoned or missing, with and without permission to read them.

use serde_json::json;
use synod_opsim::api::{EVENTS, NODES, VOLUMES};
use synod_opsim::run::Scenario;

use super::{disconnect, formed, new, pod, pvc};

/// A cluster, and the node of `demo-1`.
fn cluster(may_read_nodes: bool) -> (Scenario, String) {
    let mut s = formed(json!({}));
    if !may_read_nodes {
        s.reject("GET", NODES, 403);
        s.reject("GET", VOLUMES, 403);
    }
    let node = s.object(&pod(1))["spec"]["nodeName"].as_str().unwrap().to_owned();
    (s, node)
}

#[test]
fn node_that_is_down_is_named_in_the_status() {
    for may_read_nodes in [true, false] {
        let (mut s, node) = cluster(may_read_nodes);
        s.stop_node(&node, false);
        s.run_for(60);
        assert_eq!(s.condition("Ready").1, "NodeNotReady");
        s.assert_message("Ready", &format!("`kubectl delete node {node}`"));
    }
}

/// `Degraded` names only voters, so the rejection's message must name the learner's node.
#[test]
fn rejection_does_not_hide_a_learner_whose_node_is_down() {
    let mut s = formed(json!({ "replicas": 4, "maxVoters": 3, "progressDeadlineSeconds": 30 }));
    s.reject("PATCH", "services/demo", 422);
    s.apply(json!({ "service": { "ports": [{ "port": 80 }] } }));
    let node = s.object(&pod(3))["spec"]["nodeName"].as_str().unwrap().to_owned();
    s.stop_node(&node, false);
    s.run_for(120);
    assert_eq!(s.condition("Stalled"), ("True", "Rejected"));
    s.assert_message("Stalled", "applying Service demo");
    s.assert_message("Stalled", &format!("`kubectl delete node {node}`"));
}

#[test]
fn roll_skips_only_pods_known_to_be_unschedulable() {
    for (is_local, may_read_nodes, is_blocked) in
        [(true, true, true), (false, true, false), (true, false, false)]
    {
        let (mut s, node) = cluster(may_read_nodes);
        if !is_local {
            let volume = format!("{VOLUMES}/{}", s.volume_of(&pvc(1)).unwrap());
            s.server.edit(
                &volume,
                &json!({ "spec": { "nodeAffinity": null }, "metadata": { "annotations": null } }),
            );
        }
        s.cordon(&node, true);
        s.apply(json!({ "image": "sidecar:2" }));
        assert_eq!(s.steps.contains(&"evict 1".into()), !is_blocked, "{:?}", s.steps);
        assert_eq!(s.condition("Ready").1 == "RestartBlocked", is_blocked);
        if is_blocked {
            assert!(
                s.steps.contains(&"evict 0".into()) && s.steps.contains(&"evict 2".into()),
                "{:?}",
                s.steps
            );
            s.apply(json!({ "replicas": 4 }));
            assert_eq!(s.voters().len(), 4, "a blocked restart blocks no other step");
        }
    }
}

#[test]
fn node_newer_than_the_cached_list_is_not_considered_gone() {
    let mut s = formed(json!({}));
    let volume = format!("{VOLUMES}/{}", s.volume_of(&pvc(2)).unwrap());
    s.server.edit(&volume, &json!({ "spec": { "nodeAffinity": null } }));
    // The nodes are listed because a member is unreachable.
    disconnect(&mut s, 2);
    s.run_for(3);
    s.server.insert(&format!("{NODES}/new"), json!({ "metadata": { "name": "new" } }));
    s.server.edit(&pod(2), &json!({ "spec": { "nodeName": "new" } }));
    s.run_for(5);
    assert_eq!(s.steps, [""; 0]);
    s.server.remove(&format!("{NODES}/new"));
    s.run_until(|s| s.steps == ["delete pod 2"]);
}

/// The storage class does not exist. The scheduler's message does not say so.
#[test]
fn status_reports_why_a_pvc_is_unbound() {
    let mut s = formed(json!({}));
    disconnect(&mut s, 2);
    let (uid, cause) = (s.object(&pvc(2))["metadata"]["uid"].clone(), "storageclass \"fast\" not found");
    let event = json!({ "metadata": {}, "involvedObject": { "uid": uid }, "reason": "ProvisioningFailed", "message": cause });
    s.server.insert(&format!("{EVENTS}/first"), event);
    for (message, is_about_pvc) in
        [("pod has unbound immediate PersistentVolumeClaims", true), ("Insufficient cpu", false)]
    {
        let condition = json!({ "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message });
        s.server.edit(&pod(2), &json!({ "status": { "conditions": [condition] } }));
        s.reconcile();
        s.assert_message("Ready", message);
        assert_eq!(
            s.status().to_string().contains("data-demo-2: ProvisioningFailed: storageclass"),
            is_about_pvc
        );
    }
}

/// A node may come back and go again while the operator is paused, restarts or cannot read.
#[test]
fn long_gap_between_reconciles_restarts_the_observation() {
    let mut s = new(json!({}));
    let after = |s: &mut Scenario, seconds| {
        s.skip(seconds);
        s.operator().context.record_observation("uid")
    };
    let first = after(&mut s, 0);
    assert_eq!([after(&mut s, 30), after(&mut s, 30)], [first; 2]);
    let second = after(&mut s, 31);
    assert!(second > first && after(&mut s, 10) == second);
    s.restart_operator();
    assert!(after(&mut s, 1) > second);
}

#[test]
fn pod_counts_as_partitioned_after_a_full_minute() {
    let mut s = new(json!({}));
    for (seconds, pods, expected) in
        [(0, "a b", ""), (59, "a", ""), (1, "a b", "a"), (59, "a b", "a"), (1, "a b", "a b")]
    {
        s.skip(seconds);
        let found =
            s.operator().context.track_partitioned_pods("uid", pods.split(' ').map(str::to_owned).collect());
        assert_eq!(Vec::from_iter(found).join(" "), expected);
    }
}

#[test]
fn leaderless_time_restarts_with_a_leader() {
    let mut s = new(json!({}));
    for (seconds, is_leaderless, expected) in [(0, true, 0), (40, true, 40), (1, false, 0), (1, true, 0)] {
        s.skip(seconds);
        assert_eq!(s.operator().context.track_leaderless_seconds("uid", is_leaderless), expected);
    }
}
