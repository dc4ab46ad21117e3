//! Nodes that are down or cordoned, with and without the right to read them.

use serde_json::json;

use super::cluster::{Cluster, PODS, PVCS};
use super::reject;

const NODE: &str = "/api/v1/nodes/node1";

async fn formed(may_read_nodes: bool) -> Cluster {
    let cluster = Cluster::formed(json!({})).await;
    if !may_read_nodes {
        let forbid = |path| reject("GET", path, 403, "forbidden");
        cluster.with(|s| s.server.reject.extend(["/nodes", "/persistentvolumes"].map(forbid)));
    }
    cluster
}

#[tokio::test]
async fn a_node_that_is_down_is_named_with_or_without_the_right_to_read_it() {
    for may_read_nodes in [true, false] {
        let cluster = formed(may_read_nodes).await;
        let pod =
            json!([{ "type": "Ready", "status": "False" }, { "type": "ContainersReady", "status": "True" }]);
        cluster.with(|s| {
            s.down.insert("demo-1".into());
            s.server.edit(
                NODE,
                &json!({ "status": { "conditions": [{ "type": "Ready", "status": "Unknown" }] } }),
            );
            s.server.edit(&format!("{PODS}/demo-1"), &json!({ "status": { "conditions": pod } }));
        });
        cluster.settle().await;
        assert_eq!(cluster.condition("Ready").1, "NodeNotReady");
        assert!(cluster.told("Ready").contains("`kubectl delete node node1`"), "{}", cluster.status());
    }
}

#[tokio::test]
async fn a_roll_skips_only_pods_that_are_known_not_to_come_back() {
    for (is_local, may_read_nodes, is_blocked) in
        [(true, true, true), (false, true, false), (true, false, false)]
    {
        let cluster = formed(may_read_nodes).await;
        let host = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": ["node1"] });
        let affinity = is_local
            .then(|| json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [host] }] } }));
        cluster.with(|s| {
            s.server.make("/api/v1/persistentvolumes/pv", json!({ "spec": { "nodeAffinity": affinity } }));
            s.server.edit(&format!("{PVCS}/data-demo-1"), &json!({ "spec": { "volumeName": "pv" } }));
            s.server.edit(NODE, &json!({ "spec": { "unschedulable": true } }));
        });
        let before = cluster.pods();
        cluster.edit(json!({ "image": "sidecar:2" }));
        cluster.settle().await;
        let unchanged: Vec<bool> = cluster.pods().iter().map(|pod| before.contains(pod)).collect();
        assert_eq!(unchanged, [false, is_blocked, false], "local {is_local}, readable {may_read_nodes}");
        assert_eq!(cluster.condition("Ready").1 == "RestartBlocked", is_blocked);
        cluster.edit(json!({ "replicas": 4 }));
        cluster.settle().await;
        assert_eq!(cluster.voters().len(), 4, "a blocked restart holds up no other step");
    }
}
