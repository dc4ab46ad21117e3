//! PVCs that a user has created without labels, and those that no member uses.

use serde_json::{Value, json};

use super::cluster::{CLUSTER, Cluster, PVCS, SET};

fn pvc(ordinal: u32) -> String {
    format!("{PVCS}/data-demo-{ordinal}")
}

fn with_unlabelled_pvcs(ordinals: &[u32]) -> Cluster {
    let storage = json!({ "whenDeleted": "Delete" });
    let cluster = Cluster::new(json!({ "replicas": 4, "tls": { "mode": "Disabled" }, "storage": storage }));
    for ordinal in ordinals {
        let spec = json!({ "resources": { "requests": { "storage": "10Gi" } } });
        let object = json!({ "metadata": { "name": format!("data-demo-{ordinal}") }, "spec": spec });
        cluster.with(|s| s.server.make(&pvc(*ordinal), object));
    }
    cluster
}

#[tokio::test]
async fn unlabelled_pvcs_follow_the_retention_policies_once_they_are_used() {
    let cluster = with_unlabelled_pvcs(&[0, 1, 2, 3, 6]);
    let unused = cluster.object(&pvc(6));
    cluster.settle().await;
    assert_eq!(cluster.object(&pvc(3))["metadata"]["labels"]["synod.dev/cluster"], "demo");
    cluster.edit(json!({ "replicas": 3 }));
    cluster.settle().await;
    assert_eq!(cluster.object(&pvc(3)), Value::Null);
    let leftovers = json!([{ "name": "data-demo-6", "reason": "Unidentified" }]);
    assert_eq!(cluster.object(CLUSTER)["status"]["leftoverPVCs"], leftovers);
    let why = crate::plugin::explain_status(&cluster.object(CLUSTER), cluster.ctx.now());
    assert!(why.contains("`kubectl delete pvc data-demo-6`"), "{why}");
    cluster.with(|s| s.server.delete(CLUSTER, &Value::Null).unwrap());
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.object(&pvc(0))["metadata"]["ownerReferences"][0]["kind"], "PaxosCluster");
    assert_eq!(cluster.object(&pvc(6)), unused, "it may be another application's");
}

#[tokio::test]
async fn the_pvcs_of_another_stateful_set_of_the_same_name_are_left_alone() {
    let cluster = with_unlabelled_pvcs(&[0]);
    cluster.with(|s| s.server.make(SET, json!({ "metadata": { "name": "demo" } })));
    let before = cluster.object(&pvc(0));
    for _ in 0..3 {
        cluster.reconcile().await.unwrap();
    }
    assert_eq!((cluster.condition("Stalled").1.as_str(), cluster.object(&pvc(0))), ("NameConflict", before));
    assert_eq!(cluster.object(CLUSTER)["status"]["leftoverPVCs"], Value::Null);
}
