//! Objects that have lost their owner. docs: decisions/0120.

use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::api::{Race, Server};
use super::cluster::{BUDGET, CA, CLUSTER, CONFIG_MAP, Cluster, PAIRS, PEERS, SET};
use crate::dereference::text;
use crate::names::{ANNOTATION_NAMESPACE, ClusterName};

const OBJECTS: [&str; 6] = [CA, PAIRS, CONFIG_MAP, PEERS, BUDGET, SET];

/// `kubectl delete --cascade=orphan`, and the same manifest again.
fn recreate(server: &mut Server) {
    let mut cluster = server.get(CLUSTER).unwrap().clone();
    cluster.as_object_mut().unwrap().remove("status");
    server.make(CLUSTER, cluster);
    for path in OBJECTS {
        server.edit(path, &json!({ "metadata": { "ownerReferences": null } }));
    }
}

fn forget_namespace(cluster: &Cluster, path: &str) {
    cluster.with(|s| {
        s.server.edit(path, &json!({ "metadata": { "annotations": { ANNOTATION_NAMESPACE: null } } }))
    });
}

fn owner(cluster: &Cluster, path: &str) -> Value {
    cluster.object(path)["metadata"]["ownerReferences"][0]["uid"].clone()
}

async fn with_tls() -> Cluster {
    Cluster::formed(json!({ "tls": { "mode": "Managed" } })).await
}

#[tokio::test]
async fn orphans_are_adopted_as_the_same_log_without_a_restart() {
    // Secrets and budgets of the previous version may record no namespace.
    for unrecorded in [&[][..], &[CA, PAIRS, BUDGET]] {
        let cluster = with_tls().await;
        let state = || {
            (
                cluster.pods(),
                cluster.object(CLUSTER)["status"]["clusterId"].clone(),
                cluster.object(PAIRS)["data"].clone(),
            )
        };
        let before = state();
        cluster.with(|s| recreate(&mut s.server));
        unrecorded.iter().for_each(|path| forget_namespace(&cluster, path));
        cluster.pass().await;
        assert_eq!(cluster.condition("Available"), ("Unknown".into(), "Adopted".into()));
        cluster.settle().await;
        assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.status());
        assert_eq!(state(), before);
        for path in OBJECTS {
            assert_eq!(owner(&cluster, path), cluster.object(CLUSTER)["metadata"]["uid"], "{path}");
        }
    }
}

/// A running member rejects a certificate with another id than its first one.
#[tokio::test]
async fn certificates_keep_their_id_after_an_adoption() {
    for lost in [&[][..], &[CA], &[PAIRS], &[CA, PAIRS]] {
        let cluster = with_tls().await;
        let first = cluster.object(CLUSTER)["metadata"]["uid"].clone();
        cluster.with(|s| recreate(&mut s.server));
        cluster.settle().await;
        lost.iter().for_each(|path| cluster.with(|s| s.server.remove(path)));
        cluster.edit(json!({ "maxVoters": 9 }));
        cluster.settle().await;
        let pairs: Secret = serde_json::from_value(cluster.object(PAIRS)).unwrap();
        let name = ClusterName::new("ns", "demo", first.as_str().unwrap(), "cluster.local");
        let now = crate::dereference::offset(cluster.ctx.now());
        for ordinal in [0, 8] {
            let certificate = text(&pairs, &format!("demo-{ordinal}.crt"));
            assert!(!crate::tls::is_stale(&certificate, &name, ordinal, now), "{lost:?}, {ordinal}");
        }
    }
}

#[tokio::test]
async fn a_set_that_records_no_namespace_is_adopted_only_on_request() {
    let cluster = with_tls().await;
    cluster.with(|s| recreate(&mut s.server));
    OBJECTS.iter().for_each(|path| forget_namespace(&cluster, path));
    cluster.settle().await;
    assert_eq!(owner(&cluster, SET), Value::Null);
    let command = "kubectl annotate StatefulSet demo synod.dev/namespace=ns";
    assert!(cluster.told("Stalled").contains(command), "{}", cluster.status());
    cluster.with(|s| {
        s.server.edit(SET, &json!({ "metadata": { "annotations": { ANNOTATION_NAMESPACE: "ns" } } }))
    });
    cluster.settle().await;
    // Rejected writes are retried after half a minute.
    cluster.with(|s| s.now += 30);
    cluster.settle().await;
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.status());
}

/// With the deleted owner back, the garbage collector would delete what the user wanted to keep.
#[tokio::test]
async fn a_reconcile_that_races_with_the_deletion_adopts_nothing() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.edit(json!({ "maxVoters": 9, "service": { "ports": [{ "port": 80 }] } }));
    cluster.with(|s| {
        s.server.edit(PEERS, &json!({ "metadata": { "ownerReferences": null } }));
        s.now += 3_600;
        s.server.race = Some(Race { path: "/configmaps/", write: Box::new(|server| server.remove(CLUSTER)) });
    });
    assert!(cluster.reconcile().await.is_err());
    assert_eq!(owner(&cluster, PEERS), Value::Null);
}

/// Otherwise the restore tool would own the template's fields, and no apply could remove one.
#[tokio::test]
async fn the_fields_of_a_restored_set_become_the_operators() {
    let cluster = with_tls().await;
    let fields = json!([{ "manager": "velero", "operation": "Update", "fieldsV1": { "f:spec": { "f:template": {} } } }]);
    cluster.with(|s| {
        recreate(&mut s.server);
        s.server.edit(SET, &json!({ "metadata": { "managedFields": fields } }));
    });
    cluster.settle().await;
    let entry = &cluster.object(SET)["metadata"]["managedFields"][0];
    assert_eq!((&entry["manager"], &entry["operation"]), (&json!("synod-operator"), &json!("Apply")));
}
