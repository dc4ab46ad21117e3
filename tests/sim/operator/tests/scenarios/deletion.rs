//! Retention of PVCs. docs: design/operator-rules.md, rule 14.

use serde_json::{Value, json};
use synod_opsim::api::{CLUSTER, CONFIG_MAP, PVCS, SET};
use synod_opsim::run::Scenario;

use super::{disconnect, formed, new, pvc};

/// Deletes the PaxosCluster. Returns the number of PVCs that the garbage collector will delete with it.
fn delete(s: &mut Scenario) -> usize {
    s.server.delete(CLUSTER, &Value::Null).unwrap();
    (0..3).for_each(|_| drop(s.reconcile()));
    assert!(s.server.get(CLUSTER).is_none(), "the finalizer is removed");
    s.server
        .list_collection(PVCS)
        .iter()
        .filter(|(_, pvc)| pvc["metadata"]["ownerReferences"][0]["kind"] == "PaxosCluster")
        .count()
}

/// The operator sees no change between the patch to `Retain` and the deletion.
#[test]
fn spec_at_deletion_decides_about_pvcs_in_every_state() {
    let states = [
        json!({}),
        json!({ "replicas": 0 }),
        json!({ "paused": true }),
        json!({ "template": { "spec": { "hostNetwork": true } } }),
    ];
    for state in states.into_iter().map(Some).chain([None]) {
        for (policy, deleted) in [("Retain", 0), ("Delete", 3)] {
            let mut s = formed(json!({ "storage": { "whenDeleted": "Delete" } }));
            match state.clone() {
                Some(spec) => s.edit(spec),
                None => (0..3).for_each(|ordinal| disconnect(&mut s, ordinal)),
            }
            s.run_for(12);
            s.edit(json!({ "storage": { "whenDeleted": policy } }));
            assert_eq!(delete(&mut s), deleted, "{state:?}");
        }
    }
}

#[test]
fn pvcs_stay_if_the_spec_cannot_be_parsed() {
    let mut s = formed(json!({ "storage": { "whenDeleted": "Delete" } }));
    // The invariant reads `whenDeleted`, which the operator cannot.
    s.checks_invariants = false;
    s.edit(json!({ "socket": { "mode": 7 } }));
    assert_eq!(delete(&mut s), 0);
}

/// `kubectl delete --cascade=orphan` and then `kubectl delete statefulset`, while no operator runs. A foreground
/// deletion, in contrast, deletes the ConfigMap too.
#[test]
fn pvcs_stay_if_other_objects_are_orphaned() {
    for (is_orphaned, deleted) in [(true, 0), (false, 3)] {
        let mut s = formed(json!({ "storage": { "whenDeleted": "Delete" } }));
        s.server.remove(SET);
        match is_orphaned {
            true => s.server.edit(CONFIG_MAP, &json!({ "metadata": { "ownerReferences": null } })),
            false => s.server.remove(CONFIG_MAP),
        }
        assert_eq!(delete(&mut s), deleted);
    }
}

fn with_unlabelled_pvcs(ordinals: &[u32]) -> Scenario {
    let mut s = new(json!({ "replicas": 4, "storage": { "whenDeleted": "Delete" } }));
    for ordinal in ordinals {
        let spec = json!({ "resources": { "requests": { "storage": "1Gi" } } });
        s.server.insert(
            &pvc(*ordinal),
            json!({ "metadata": { "name": format!("data-demo-{ordinal}") }, "spec": spec }),
        );
    }
    s
}

#[test]
fn unlabelled_pvcs_follow_the_retention_policies_once_used() {
    let mut s = with_unlabelled_pvcs(&[0, 1, 2, 3, 6]);
    let unused = s.object(&pvc(6));
    s.settle();
    assert_eq!(s.object(&pvc(3))["metadata"]["labels"]["synod.dev/cluster"], "demo");
    s.apply(json!({ "replicas": 3 }));
    assert_eq!(s.object(&pvc(3)), Value::Null);
    assert_eq!(s.status()["leftoverPVCs"], json!([{ "name": "data-demo-6", "reason": "Unidentified" }]));
    assert!(synod_opsim::invariants::why_output(&s).contains("`kubectl delete pvc data-demo-6`"));
    assert_eq!(delete(&mut s), 3);
    assert_eq!(s.object(&pvc(6)), unused, "it may be another application's");
}

#[test]
fn pvcs_of_a_foreign_stateful_set_are_left_alone() {
    let mut s = with_unlabelled_pvcs(&[0]);
    s.server.insert(SET, json!({ "metadata": { "name": "demo" } }));
    let before = s.object(&pvc(0));
    s.run_for(5);
    assert_eq!((s.condition("Stalled").1, s.object(&pvc(0))), ("NameConflict", before));
    assert_eq!(s.status()["leftoverPVCs"], Value::Null);
}
