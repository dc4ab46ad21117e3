//! Pods that another version of the operator builds differently.

use serde_json::json;

use super::cluster::{CLUSTER, Cluster, SET};
use crate::names::ANNOTATION_TURN;

/// The previous version of the operator has built the set, and the pods run as it was.
fn built_by_another_version(cluster: &Cluster) {
    cluster.with(|s| {
        s.server.edit(
            SET,
            &json!({ "metadata": { "annotations": {
        "synod.dev/template": "other", "synod.dev/applied": "other",
    } } }),
        )
    });
    cluster.with(|s| {
        s.server.edit(
            SET,
            &json!({ "spec": { "template": { "spec": { "terminationGracePeriodSeconds": 61 } } } }),
        );
        s.settle_pods();
    });
}

/// O13: pods that another version of the operator builds differently are rolled one cluster at a time; a
/// change of the spec does not wait.
#[tokio::test]
async fn o13_an_upgrade_of_the_operator_waits_for_its_turn() {
    let cluster = Cluster::formed(json!({})).await;
    let before = cluster.pods();
    built_by_another_version(&cluster);
    let before_upgrade = cluster.pods();
    assert_eq!(before, before_upgrade);
    assert!(cluster.ctx.rollout_slots.take("another cluster"));
    cluster.settle().await;
    assert_eq!(cluster.pods(), before, "another cluster has the turn");
    assert_eq!(cluster.condition("Reconciling"), ("True".into(), "UpgradeWaits".into()));
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.told("Ready"));
    cluster.ctx.rollout_slots.end("another cluster");
    cluster.settle().await;
    let after = cluster.pods();
    assert!(before.iter().all(|pod| !after.contains(pod)), "its turn: {after:?}");
    assert_eq!(cluster.condition("Reconciling"), ("False".into(), "Idle".into()));
    assert!(cluster.ctx.rollout_slots.take("another cluster"), "the turn ends with the roll");
}

/// O13: the turn ends when a cluster is stable. One that needed a person before the upgrade would keep it forever.
#[tokio::test]
async fn o13_a_cluster_that_was_stalled_before_is_upgraded_out_of_turn() {
    let cluster = Cluster::formed(json!({})).await;
    let before = cluster.pods();
    built_by_another_version(&cluster);
    assert!(cluster.ctx.rollout_slots.take("another cluster"));
    cluster.with(|s| {
        let mut live = s.server.get(CLUSTER).unwrap().clone();
        for condition in live["status"]["conditions"].as_array_mut().unwrap() {
            if condition["type"] == "Stalled" {
                condition["status"] = "True".into();
            }
        }
        s.server.store(CLUSTER, live);
    });
    cluster.settle().await;
    let after = cluster.pods();
    assert!(before.iter().all(|pod| !after.contains(pod)), "{after:?}");
}

/// O13: a storage class that cannot grow volumes keeps a log from being Ready permanently, and its pods from nothing.
#[tokio::test]
async fn o13_a_rejection_that_lasts_does_not_keep_the_turn() {
    let cluster = Cluster::formed(json!({})).await;
    let before = cluster.pods();
    cluster.with(|s| {
        s.server.reject.push(super::reject("PATCH", "persistentvolumeclaims", 403, "it cannot grow"))
    });
    cluster.edit(json!({ "storage": { "size": "20Gi" } }));
    cluster.settle().await;
    built_by_another_version(&cluster);
    cluster.settle().await;
    let after = cluster.pods();
    assert!(before.iter().all(|pod| !after.contains(pod)), "{after:?}");
    assert_eq!(cluster.condition("Ready").0, "False");
    assert!(cluster.ctx.rollout_slots.take("another cluster"));
}

/// O13: the turn is written to the set, where the next operator finds it, and is removed when the roll is over.
#[tokio::test]
async fn o13_a_turn_outlasts_the_operator() {
    let mut cluster = Cluster::formed(json!({})).await;
    let before = cluster.pods();
    let is_marked = |cluster: &Cluster| {
        cluster.with(|s| s.server.get(SET).unwrap()["metadata"]["annotations"][ANNOTATION_TURN].is_string())
    };
    built_by_another_version(&cluster);
    cluster.pass().await;
    assert!(is_marked(&cluster));
    cluster.restart_operator();
    cluster.pass().await;
    assert!(is_marked(&cluster) && !cluster.ctx.rollout_slots.take("another cluster"));
    cluster.settle().await;
    let after = cluster.pods();
    assert!(before.iter().all(|pod| !after.contains(pod)), "{after:?}");
    assert!(!is_marked(&cluster) && cluster.ctx.rollout_slots.take("another cluster"));
}
