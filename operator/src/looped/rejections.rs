//! O7: the API server rejects a step permanently. docs: decisions/0100.

use serde_json::json;

use super::cluster::Cluster;
use super::reject;

/// A policy rejects every change of the StatefulSet. The log cannot grow, which is told, and a lost disk is replaced.
#[tokio::test]
async fn o7_a_rejected_size_stops_no_healing() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.with(|s| s.server.reject.push(reject("PATCH", "statefulsets/demo", 403, "the size is frozen")));
    cluster.edit(json!({ "replicas": 5 }));
    let before = cluster.voters();
    cluster.settle().await;
    cluster.lose_disk(2);
    cluster.settle().await;
    assert_eq!(cluster.condition("Stalled"), ("True".into(), "Refused".into()));
    assert!(cluster.told("Stalled").contains("the size is frozen"), "{}", cluster.told("Stalled"));
    assert!(cluster.voters().len() == 3 && cluster.voters() != before, "{}", cluster.status());
    cluster.with(|s| {
        s.server.reject.clear();
        s.now += 30;
    });
    cluster.settle().await;
    assert_eq!(cluster.voters().len(), 5);
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.told("Ready"));
}

/// With two voters the budget is lowered for each try of an eviction. `Stalled` must not come and go with that.
#[tokio::test]
async fn o7_a_rejected_eviction_is_told_without_a_break() {
    let cluster = Cluster::formed(json!({ "replicas": 2 })).await;
    cluster.with(|s| s.server.reject.push(reject("POST", "eviction", 403, "no pod may go")));
    cluster.edit(json!({ "image": "sidecar:2" }));
    cluster.settle().await;
    for _ in 0..100 {
        assert_eq!(cluster.condition("Stalled"), ("True".into(), "Refused".into()), "{}", cluster.status());
        cluster.pass().await;
    }
}
