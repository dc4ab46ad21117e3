//! Objects that were restored from a backup of another namespace.

use serde_json::json;

use super::cluster::{CA, CLUSTER, Cluster, PODS, SET};
use crate::names::ANNOTATION_NAMESPACE;

#[tokio::test]
async fn restored_objects_stop_the_reconcile_and_are_reported() {
    for path in [SET.to_owned(), format!("{PODS}/demo-1"), CA.to_owned()] {
        let mut cluster = Cluster::formed(json!({ "tls": { "mode": "Managed" } })).await;
        let restored =
            json!({ "metadata": { "ownerReferences": [], "annotations": { ANNOTATION_NAMESPACE: "prod" } } });
        cluster.with(|s| s.server.edit(&path, &restored));
        cluster.restart_operator();
        cluster.edit(json!({ "replicas": 5 }));
        cluster.with(|s| s.server.writes.clear());
        for _ in 0..3 {
            cluster.reconcile().await.unwrap();
        }
        assert_eq!(cluster.with(|s| s.server.writes.clone()), [format!("PUT {CLUSTER}/status")], "{path}");
        for (kind, status) in [("Available", "False"), ("Stalled", "True"), ("Degraded", "True")] {
            assert_eq!(cluster.condition(kind), (status.into(), "RestoredCopy".into()), "{path}");
        }
        assert!(cluster.told("Ready").contains("kubectl synod fork demo --namespace ns"), "{path}");
    }
}

#[tokio::test]
async fn leaderless_time_restarts_with_a_leader() {
    let cluster = Cluster::formed(json!({})).await;
    let after = |seconds, is_leaderless| {
        cluster.with(|s| s.now += seconds);
        cluster.ctx.leaderless("uid", is_leaderless)
    };
    assert_eq!([after(0, true), after(40, true), after(1, false), after(1, true)], [0, 40, 0, 0]);
}
