//! The disruption budget.

use std::time::Duration;

use serde_json::json;

use super::cluster::{BUDGET, Cluster, PODS};

/// O12: someone else's budget with our name is reported if we need one, and causes no loop in either case.
#[tokio::test]
async fn o12_a_budget_of_somebody_else_is_no_hot_loop() {
    for (budget, told) in [("None", false), ("Quorum", true)] {
        let cluster = Cluster::new(
            json!({ "replicas": 3, "tls": { "mode": "Disabled" }, "disruption": { "budget": budget } }),
        );
        let foreign =
            json!({ "metadata": { "name": "demo", "namespace": "ns" }, "spec": { "minAvailable": 1 } });
        cluster.with(|s| s.server.make(BUDGET, foreign));
        cluster.settle().await;
        cluster.edit(json!({ "replicas": 4 }));
        cluster.settle().await;
        assert_eq!(cluster.voters().len(), 4, "scaling goes on: {budget}: {}", cluster.status());
        let reason = if told { "NameConflict" } else { "AsDesired" };
        assert_eq!(cluster.condition("Ready").1, reason, "{}", cluster.told("Ready"));
        assert_eq!(cluster.with(|s| s.server.get(BUDGET).unwrap()["spec"]["minAvailable"].clone()), 1);
    }
}

/// O9: whenever a pod is counted or no longer counted, the budget is written: Kubernetes does not check a
/// budget when a pod stops being selected (seen on a real cluster), and would allow one disruption too many.
#[tokio::test]
async fn o9_the_budget_is_written_whenever_other_pods_are_counted() {
    let cluster = Cluster::formed(json!({})).await;
    let counted = || {
        let budget = cluster.with(|s| s.server.get(BUDGET).unwrap().clone());
        budget["metadata"]["annotations"]["synod.dev/counted"].as_str().unwrap_or("none").to_owned()
    };
    assert_eq!(counted(), "demo-0,demo-1,demo-2");
    cluster.edit(json!({ "replicas": 2 }));
    cluster.settle().await;
    assert_eq!(counted(), "demo-0,demo-1");
}

/// O9: an operator has written the labels, and was killed before it wrote the budget. The next one does.
#[tokio::test]
async fn o9_the_budget_is_written_although_all_labels_are_right() {
    let mut cluster = Cluster::formed(json!({})).await;
    let before =
        json!({ "metadata": { "annotations": { "synod.dev/counted": "demo-0,demo-1,demo-2,demo-3" } } });
    cluster.with(|s| s.server.edit(BUDGET, &before));
    cluster.restart_operator();
    cluster.settle().await;
    let budget = cluster.with(|s| s.server.get(BUDGET).unwrap().clone());
    assert_eq!(budget["metadata"]["annotations"]["synod.dev/counted"], "demo-0,demo-1,demo-2");
}

/// Between two reconciles only the leader is polled, and a voter that it has lost leaves the budget at the next poll.
#[tokio::test]
async fn a_poll_of_the_leader_takes_a_lost_voter_out_of_the_budget() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.watch();
    cluster.reconcile().await.unwrap();
    let reads = cluster.with(|s| s.server.reads);
    for _ in 0..25 {
        cluster.with(|s| s.now += 1);
        assert_eq!(cluster.reconcile().await.unwrap(), Some(Duration::from_secs(1)));
    }
    assert_eq!(cluster.with(|s| (s.server.reads, s.server.writes.len())), (reads, 0));
    cluster.with(|s| s.down.insert("demo-2".into()));
    cluster.reconcile().await.unwrap();
    let writes = cluster.with(|s| s.server.writes.clone());
    assert_eq!(writes[..2], [format!("PATCH {PODS}/demo-2"), format!("PATCH {BUDGET}")]);
    assert_eq!(cluster.object(BUDGET)["metadata"]["annotations"]["synod.dev/counted"], "demo-0,demo-1");
}
