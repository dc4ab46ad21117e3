//! The disruption budget.

use serde_json::{Value, json};
use synod_opsim::api::BUDGET;
use synod_opsim::run::Scenario;

use super::{annotate, disconnect, formed, new, pod};

fn counted_annotation(s: &Scenario) -> Value {
    s.object(BUDGET)["metadata"]["annotations"]["synod.dev/counted"].clone()
}

#[test]
fn foreign_budget_is_reported_and_blocks_nothing() {
    for (budget, reason) in [("None", "AsDesired"), ("Quorum", "NameConflict")] {
        let mut s = new(json!({ "disruption": { "budget": budget } }));
        s.server.insert(BUDGET, json!({ "metadata": { "name": "demo" }, "spec": { "minAvailable": 1 } }));
        s.settle();
        s.apply(json!({ "replicas": 4 }));
        assert_eq!((s.voters().len(), s.condition("Ready").1), (4, reason));
        assert_eq!(s.object(BUDGET)["spec"]["minAvailable"], 1);
    }
}

/// Kubernetes does not recalculate a budget when a pod stops being selected, and would allow one disruption too many.
#[test]
fn budget_is_written_when_the_counted_pods_change() {
    let mut s = formed(json!({}));
    assert_eq!(counted_annotation(&s), "demo-0,demo-1,demo-2");
    s.apply(json!({ "replicas": 2 }));
    assert_eq!(counted_annotation(&s), "demo-0,demo-1");

    // An operator was killed between the labels and the budget.
    annotate(&mut s, BUDGET, "synod.dev/counted", "demo-0,demo-1,demo-2");
    s.restart_operator();
    s.settle();
    assert_eq!(counted_annotation(&s), "demo-0,demo-1");
}

#[test]
fn leader_poll_removes_a_partitioned_voter_from_the_budget() {
    let mut s = formed(json!({}));
    disconnect(&mut s, 2);
    s.run_for(2);
    s.writes.retain(|write| !write.ends_with("/status"));
    assert_eq!(s.writes[..2], [format!("PATCH {}", pod(2)), format!("PATCH {BUDGET}")]);
    assert_eq!(counted_annotation(&s), "demo-0,demo-1");
}

/// The watch is broken, so the poll goes on with the spec from before the pause (seed 1583474692).
#[test]
fn leader_poll_writes_nothing_after_an_unreported_pause() {
    let mut s = formed(json!({}));
    s.operator().watch_down_until = Some(i64::MAX);
    s.edit(json!({ "paused": true }));
    disconnect(&mut s, 2);
    s.run_until(|s| s.condition("Reconciling").1 == "Paused");
    s.writes.retain(|write| !write.ends_with("/status"));
    assert_eq!(s.writes, [""; 0]);
}

/// Kubernetes may see the annotation before the label that was written first. It then counts the pod, and ignores the label.
#[test]
fn budget_closes_although_kubernetes_saw_the_annotation_before_the_label() {
    let mut s = formed(json!({}));
    annotate(&mut s, BUDGET, "synod.dev/counted", "demo-0,demo-1");
    s.run_for(1);
    disconnect(&mut s, 2);
    s.run_for(5);
    assert_eq!(s.object(BUDGET)["status"]["disruptionsAllowed"], 0);

    s.writes.clear();
    s.run_for(30);
    assert!(!s.writes.contains(&format!("PATCH {BUDGET}")), "a correct budget is left alone");
}
