//! Objects that change between the operator's read and its write.

use serde_json::{Value, json};

use super::api::{Race, Server};
use super::cluster::{CLUSTER, Cluster, PODS, PVCS, SET};
use crate::apply::is_stale_plan;
use crate::names::ANNOTATION_MEMBER;

/// Reconciles until the operator writes to `path`, and lets `write` come first. Stops after that reconcile.
async fn race(cluster: &Cluster, path: &'static str, write: impl FnOnce(&mut Server) + Send + 'static) {
    cluster.with(|s| s.server.race = Some(Race { path, write: Box::new(write) }));
    for _ in 0..50 {
        if let Err(error) = cluster.reconcile().await {
            assert!(is_stale_plan(&error), "{error}");
        }
        if cluster.with(|s| s.server.race.is_none()) {
            return;
        }
        cluster.with(|s| s.tick());
    }
    panic!("the operator never wrote to {path}: {}", cluster.status());
}

/// Another operator recorded a cluster id. Overwriting it would allow a second bootstrap.
#[tokio::test]
async fn a_newer_status_is_not_overwritten() {
    let cluster = Cluster::new(json!({ "replicas": 3, "tls": { "mode": "Disabled" } }));
    let id = uuid::Uuid::from_u128(7).to_string();
    let newer = json!({ "status": { "clusterId": id } });
    race(&cluster, "/status", move |server| server.edit(CLUSTER, &newer)).await;
    assert_eq!(cluster.object(CLUSTER)["status"]["clusterId"], id);
}

/// The PVC has the same UID, but its disk belongs to a new member by now.
#[tokio::test]
async fn a_pvc_that_changed_since_the_plan_is_not_deleted() {
    let cluster = Cluster::formed(json!({ "storage": { "whenScaled": "Delete" } })).await;
    cluster.edit(json!({ "replicas": 2 }));
    let pvc = format!("{PVCS}/data-demo-2");
    let member = crate::names::MemberId(777).to_string();
    let (path, patch) =
        (pvc.clone(), json!({ "metadata": { "annotations": { ANNOTATION_MEMBER: member } } }));
    race(&cluster, "/data-demo-2", move |server| server.edit(&path, &patch)).await;
    assert!(cluster.with(|s| s.server.writes.contains(&format!("DELETE {pvc}"))));
    assert_eq!(cluster.object(&pvc)["metadata"]["deletionTimestamp"], Value::Null);
}

/// Another operator created the StatefulSet with more pods. Applying the planned size would remove members.
#[tokio::test]
async fn a_stateful_set_created_since_the_read_is_not_overwritten() {
    let larger = Cluster::formed(json!({ "replicas": 5 })).await.object(SET);
    let cluster = Cluster::new(json!({ "replicas": 3, "tls": { "mode": "Disabled" } }));
    race(&cluster, "/statefulsets", |server| server.make(SET, larger)).await;
    assert_eq!(cluster.object(SET)["spec"]["replicas"], 5);
}

/// A new leader calls for a new status while the watch has not yet reported that a pod is unready.
#[tokio::test]
async fn status_is_not_written_from_cached_reads() {
    // With a budget, a poll of the leader would drop the cached reads first.
    let cluster = Cluster::formed(json!({ "disruption": { "budget": "None" } })).await;
    cluster.watch();
    cluster.reconcile().await.unwrap();
    let successor = cluster.voters()[1];
    let unready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
    cluster.with(|s| {
        s.log.leader = Some(successor);
        s.server.edit(&format!("{PODS}/demo-2"), &unready);
    });
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.with(|s| s.server.writes.clone()), [""; 0]);
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.object(CLUSTER)["status"]["leader"], "demo-1");
    assert_eq!(cluster.condition("Ready").0, "False");
}
