//! Objects without an owner, and objects restored from a backup. docs: design/operator-rules.md, "Adoption".

use serde_json::{Value, json};
use synod_operator::model::names::{ANNOTATION_NAMESPACE, ClusterName};
use synod_opsim::api::{BUDGET, CLUSTER, CONFIG_MAP, SET};
use synod_opsim::nemesis::orphan_objects;
use synod_opsim::run::Scenario;
use synod_opsim::world::uid;

use super::{CA, KEY_PAIRS, PEERS, annotate, formed, pod, with_tls};

const OBJECTS: [&str; 6] = [CA, KEY_PAIRS, CONFIG_MAP, PEERS, BUDGET, SET];

/// `kubectl delete --cascade=orphan`, and the same manifest again.
fn recreate(s: &mut Scenario) {
    orphan_objects(s, 0);
    s.run_until(|s| s.recreate_at.is_none());
}

fn owner(s: &Scenario, path: &str) -> Value {
    s.object(path)["metadata"]["ownerReferences"][0]["uid"].clone()
}

#[test]
fn orphans_are_adopted_without_a_restart() {
    // The StatefulSet's record of the namespace counts for objects that have lost theirs.
    for unrecorded in [&[][..], &[CA, KEY_PAIRS, BUDGET]] {
        let mut s = with_tls();
        let state =
            |s: &Scenario| (s.pods(), s.status()["clusterId"].clone(), s.object(KEY_PAIRS)["data"].clone());
        let before = state(&s);
        recreate(&mut s);
        unrecorded.iter().for_each(|path| annotate(&mut s, path, ANNOTATION_NAMESPACE, Value::Null));
        s.reconcile();
        assert_eq!(s.condition("Available"), ("Unknown", "Adopted"));
        s.settle();
        s.assert_ready();
        assert_eq!(state(&s), before);
        for path in OBJECTS {
            assert_eq!(owner(&s, path), s.object(CLUSTER)["metadata"]["uid"], "{path}");
        }
    }
}

/// A running member rejects a certificate with another id than its first one.
#[test]
fn certificates_keep_their_id_after_adoption() {
    for lost in [&[][..], &[CA], &[KEY_PAIRS], &[CA, KEY_PAIRS]] {
        let mut s = with_tls();
        let name = ClusterName::new("ns", "demo", &uid(&s.object(CLUSTER)), "cluster.local");
        recreate(&mut s);
        s.settle();
        lost.iter().for_each(|path| s.server.remove(path));
        s.apply(json!({ "maxVoters": 9 }));
        for ordinal in [0, 8] {
            let certificate =
                super::certificates::secret_field(&s, KEY_PAIRS, &format!("demo-{ordinal}.crt"));
            let now = (std::time::UNIX_EPOCH + std::time::Duration::from_millis(s.now.unsigned_abs())).into();
            assert!(!synod_operator::tls::is_stale(&certificate, &name, ordinal, now), "{lost:?}, {ordinal}");
        }
    }
}

#[test]
fn stateful_set_without_a_recorded_namespace_is_adopted_only_on_request() {
    let mut s = with_tls();
    recreate(&mut s);
    OBJECTS.iter().for_each(|path| annotate(&mut s, path, ANNOTATION_NAMESPACE, Value::Null));
    s.settle();
    assert_eq!(owner(&s, SET), Value::Null);
    s.assert_message("Stalled", "kubectl annotate StatefulSet demo synod.dev/namespace=ns");
    annotate(&mut s, SET, ANNOTATION_NAMESPACE, "ns");
    s.run_for(70);
    s.assert_ready();
}

/// With the deleted owner back, the garbage collector would delete what the user wanted to keep.
#[test]
fn reconcile_that_races_with_deletion_adopts_nothing() {
    let mut s = formed(json!({}));
    s.edit(json!({ "maxVoters": 9 }));
    s.server.edit(PEERS, &json!({ "metadata": { "ownerReferences": null } }));
    s.restart_operator();
    s.race = Some(("/configmaps/", Box::new(|server| server.remove(CLUSTER))));
    assert!(s.reconcile().is_some());
    assert_eq!(owner(&s, PEERS), Value::Null);
}

/// Otherwise the restore tool would own the template's fields, and no apply could remove one.
#[test]
fn operator_takes_over_the_fields_of_a_restored_stateful_set() {
    let mut s = with_tls();
    let fields = json!([{ "manager": "velero", "operation": "Update", "fieldsV1": { "f:spec": { "f:template": {} } } }]);
    recreate(&mut s);
    s.server.edit(SET, &json!({ "metadata": { "managedFields": fields } }));
    s.settle();
    let entry = &s.object(SET)["metadata"]["managedFields"][0];
    assert_eq!((&entry["manager"], &entry["operation"]), (&json!("synod-operator"), &json!("Apply")));
}

#[test]
fn objects_restored_from_another_namespace_stop_the_reconcile() {
    for path in [SET, &pod(1), CA] {
        let mut s = with_tls();
        s.server.edit(path, &json!({ "metadata": { "ownerReferences": [] } }));
        annotate(&mut s, path, ANNOTATION_NAMESPACE, "prod");
        s.restart_operator();
        s.apply(json!({ "replicas": 5 }));
        assert_eq!(s.writes, [format!("PUT {CLUSTER}/status")], "{path}");
        for (kind, status) in [("Available", "False"), ("Stalled", "True"), ("Degraded", "True")] {
            assert_eq!(s.condition(kind), (status, "RestoredCopy"), "{path}");
        }
        s.assert_message("Ready", "kubectl synod admin fork demo --namespace ns");
    }
}
