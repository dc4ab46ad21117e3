//! Edits of the storage class, and the application's own volumes.

use std::fs;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, volume};

fn set_class(test: &Test, class: &str) {
    test.patch("paxos", "log", &json!({ "spec": { "storage": { "storageClassName": class } } }));
}

/// Creates another class of the local provisioner, which is deleted with the test's namespace.
fn create_class(test: &Test) -> &str {
    let mut class = test.get("storageclass", "standard");
    let uid = &test.get("namespace", &test.namespace)["metadata"]["uid"];
    let owner = json!({ "apiVersion": "v1", "kind": "Namespace", "name": test.namespace, "uid": uid });
    class["metadata"] = json!({ "name": test.namespace, "ownerReferences": [owner], "annotations": { "defaultVolumeType": "local" } });
    test.apply(&class.to_string());
    &test.namespace
}

fn claims(class: &str) -> Value {
    let resources = json!({ "requests": { "storage": "64Mi" } });
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": resources });
    json!([{ "metadata": { "name": "state" }, "spec": spec }])
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn classes_that_do_not_exist_are_corrected() {
    let test = Test::new("no-class");
    test.install_operator();
    test.apply_journal(
        "log",
        1,
        ", storageClassName: gp3",
        &format!(", volumeClaimTemplates: {}", claims("gp3")),
    );
    test.wait_condition("Ready", "Unschedulable", "kubectl get storageclass");
    set_class(&test, "standard");
    test.patch("paxos", "log", &json!({ "spec": { "volumeClaimTemplates": claims("standard") } }));
    test.wait_log("log", 1);
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn log_moves_to_another_class_under_load() {
    let test = Test::new("migration");
    test.install_operator();
    test.apply_journal("log", 3, "", &format!(", volumeClaimTemplates: {}", claims("standard")));
    test.wait_log("log", 3);
    let own_files = PODS.map(|pod| volume(&test, &format!("state-{pod}")).join("file"));
    own_files.iter().for_each(|file| fs::write(file, "mine").unwrap());
    let load = Load::start(&test, &PODS);

    let class = create_class(&test);
    set_class(&test, class);
    test.wait_voters(4);
    test.wait_log("log", 3);
    load.wait_for_progress(&test);
    load.verify(&test, &PODS).assert_no_loss();
    for pod in PODS {
        assert_eq!(test.get("pvc", &format!("data-{pod}"))["spec"]["storageClassName"], class);
    }
    assert!(own_files.iter().all(|file| file.exists()), "a replacement keeps the application's volume");
    assert!(test.find("pvc", "state-log-3").is_some(), "so does a scale-down");
}
