//! Invalid specs, and requests that the API server rejects permanently. docs: design/operator-rules.md,
//! "Rejected writes".

use serde_json::json;
use synod_opsim::api::{CLUSTER, PODS, PVCS, SET};

use super::{formed, new};

/// Part of the simulated API server's message.
const DENIED: &str = "by the simulation";

#[test]
fn rejected_service_or_size_blocks_no_replacement() {
    for (path, code, edit) in [
        ("services/demo", 422, json!({ "service": { "ports": [{ "port": 80 }] } })),
        (SET, 403, json!({ "replicas": 5 })),
    ] {
        let mut s = formed(json!({}));
        s.reject("PATCH", path, code);
        s.apply(edit);
        s.wipe_disk_at(2);
        s.settle();
        assert_eq!(s.steps, ["remove 2", "join 2", "add 2", "promote 2"]);
        assert_eq!(
            [s.condition("Stalled"), s.condition("Ready")],
            [("True", "Rejected"), ("False", "Rejected")]
        );
        assert_eq!(s.condition("Available").0, "True");
        s.assert_message("Stalled", DENIED);
        s.clear_rejections();
        s.run_for(90);
        s.assert_ready();
    }
}

/// The last valid template stays, whether the operator or the API server finds the error.
#[test]
fn invalid_template_blocks_no_replacement_and_no_scaling() {
    for (code, reason) in [(None, "InvalidTemplate"), (Some(422), "InvalidTemplate"), (Some(403), "Rejected")]
    {
        let mut s = formed(json!({}));
        // The first apply also takes over the fields, which the API server would not reject.
        s.apply(json!({ "image": "sidecar:2" }));
        let (template, lost) = (s.object(SET)["spec"]["template"].clone(), s.member(1));
        code.into_iter().for_each(|code| s.reject("PATCH", SET, code));
        let replicas = if code.is_none() { 4 } else { 3 };
        s.edit(json!({ "replicas": replicas, "template": { "spec": { "hostNetwork": code.is_none() } } }));
        s.wipe_disk_at(1);
        s.settle();
        assert!(s.voters().len() == replicas && !s.voters().contains(&lost), "{:?}", s.steps);
        assert_eq!(s.condition("Stalled"), ("True", reason));
        assert_eq!(s.object(SET)["spec"]["template"], template);
    }
}

/// A terminating namespace rejects with 403.
#[test]
fn forbidden_creation_is_not_an_invalid_template() {
    let mut s = new(json!({}));
    s.reject("PATCH", "/namespaces/ns/", 403);
    s.reject("POST", "/namespaces/ns/", 403);
    s.settle();
    assert_eq!((s.condition("Stalled"), s.pods().len()), (("True", "Rejected"), 0));
    s.assert_message("Stalled", DENIED);
}

#[test]
fn rejected_resize_is_reported_and_does_not_hold_the_finalizer() {
    let mut s = formed(json!({ "storage": { "whenDeleted": "Delete" } }));
    s.reject("PATCH", PVCS, 403);
    s.apply(json!({ "storage": { "size": "20Gi" } }));
    s.assert_message("Stalled", DENIED);
    assert_eq!(s.condition("Ready").0, "False");
    assert_eq!(s.object(CLUSTER)["metadata"]["finalizers"], json!(["synod.dev/volumes"]));
    s.apply(json!({ "storage": { "whenDeleted": "Retain" } }));
    assert_eq!(s.object(CLUSTER)["metadata"]["finalizers"], json!([]));
}

/// With two voters the budget is lowered for each attempt. `Stalled` must not flap with it.
#[test]
fn rejected_eviction_is_reported_continuously() {
    let mut s = formed(json!({ "replicas": 2 }));
    s.reject("POST", "/eviction", 403);
    s.edit(json!({ "image": "sidecar:2" }));
    s.run_for(10);
    let end = s.now + 100_000;
    s.run_until(|s| {
        assert_eq!(s.condition("Stalled"), ("True", "Rejected"), "{}", s.status());
        s.now >= end
    });
}

/// Members may fail unnoticed meanwhile.
#[test]
fn availability_is_unknown_while_reads_are_forbidden() {
    let mut s = formed(json!({}));
    s.reject("GET", PODS, 403);
    s.edit(json!({ "service": {} }));
    assert!(s.reconcile().is_some());
    assert_eq!((s.condition("Available").0, s.condition("Ready").0), ("Unknown", "False"));
    s.assert_message("Available", "listing the pods");
    s.clear_rejections();
    s.settle();
    s.assert_ready();
}

#[test]
fn unparsable_resource_is_reported_once_in_its_status() {
    let mut s = formed(json!({}));
    s.edit(json!({ "socket": { "mode": 7 } }));
    s.run_for(130);
    assert_eq!((s.condition("Stalled"), s.condition("Available").0), (("True", "InvalidSpec"), "True"));
    s.assert_message("Stalled", "cannot be read");
    assert_eq!(s.writes, [format!("PATCH {CLUSTER}/status")]);
}
