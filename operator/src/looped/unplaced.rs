//! Pods that no node takes, pods whose members follow no leader, and what the operator does not see.

use serde_json::json;

use super::cluster::{Cluster, PODS};
use super::reject;

/// O25: the storage class does not exist. The scheduler's message has no word about it.
#[tokio::test]
async fn o25_a_pvc_without_a_volume_says_why() {
    let cluster = Cluster::formed(json!({})).await;
    let pod = format!("{PODS}/demo-2");
    let event = "/api/v1/namespaces/ns/events/first";
    let words = "storageclass.storage.k8s.io \"fast\" not found";
    let waits = |message: &str| {
        let condition = json!({
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message,
        });
        cluster.with(|s| s.server.edit(&pod, &json!({ "status": { "conditions": [condition] } })));
    };
    cluster.with(|s| {
        s.down.insert("demo-2".into());
        let told = json!({
            "metadata": { "name": "first" }, "involvedObject": {}, "reason": "ProvisioningFailed", "message": words,
        });
        s.server.make(event, told);
    });
    waits("pod has unbound immediate PersistentVolumeClaims");
    cluster.reconcile().await.unwrap();
    let told = cluster.told("Ready");
    assert!(told.contains("data-demo-2: ProvisioningFailed") && told.contains(words), "{told}");
    waits("Insufficient cpu");
    cluster.reconcile().await.unwrap();
    assert!(!cluster.told("Ready").contains(words), "{}", cluster.told("Ready"));
}

/// A node may come back, and go again, while the operator stands still, restarts or cannot read. Found by the simulator's
/// seed 5813.
#[tokio::test]
async fn a_long_break_between_looks_is_noticed() {
    let mut cluster = Cluster::new(json!({}));
    let first = cluster.watched_since(0);
    assert_eq!(cluster.watched_since(30), first);
    assert_eq!(cluster.watched_since(30), first);
    let second = cluster.watched_since(31);
    assert!(second > first);
    assert_eq!(cluster.watched_since(10), second);
    cluster.restart_operator();
    assert!(cluster.watched_since(1) > second);
}

/// A link that fails for a moment is no reason to restart a pod.
#[tokio::test]
async fn a_pod_is_cut_off_after_a_minute_without_a_break() {
    let cluster = Cluster::new(json!({}));
    assert_eq!(cluster.cut_off(0, &["a", "b"]), [""; 0]);
    assert_eq!(cluster.cut_off(59, &["a"]), [""; 0]);
    assert_eq!(cluster.cut_off(1, &["a", "b"]), ["a"]);
    assert_eq!(cluster.cut_off(59, &["a", "b"]), ["a"]);
    assert_eq!(cluster.cut_off(1, &["a", "b"]), ["a", "b"]);
}

/// Somebody takes a right from the operator, and then members may die unseen: the status must not continue saying that all is
/// well.
#[tokio::test]
async fn what_the_operator_may_not_read_is_unknown() {
    let cluster = Cluster::formed(json!({})).await;
    assert_eq!(cluster.condition("Available").0, "True");
    cluster.with(|s| s.server.reject.push(reject("GET", "/pods", 403, "pods is forbidden")));
    cluster.edit(json!({ "service": {} }));
    assert!(cluster.reconcile().await.is_err());
    assert_eq!(cluster.condition("Available").0, "Unknown");
    assert_eq!(cluster.condition("Ready").0, "False");
    assert!(cluster.told("Available").contains("listing the pods"), "{}", cluster.told("Available"));
    cluster.with(|s| s.server.reject.clear());
    cluster.settle().await;
    assert_eq!(cluster.condition("Available").0, "True");
}
