//! The component in manifests/kustomize, as `kubectl kustomize` applies it to the folders in `kustomize/`.

use std::collections::BTreeMap;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};
use synod_cluster::{Programs, run};
use synod_e2e::{TestCluster, root};

/// The objects of a kustomization by their names. The component is copied beside it, as a user does.
fn build(kustomization: &str) -> BTreeMap<String, Value> {
    let folder = tempfile::tempdir().unwrap();
    for (from, to) in [("tests/kubernetes/e2e/tests/kustomize/.", "."), ("manifests/kustomize", "synod")] {
        run::output(Command::new("cp").arg("-r").arg(root().join(from)).arg(folder.path().join(to))).unwrap();
    }
    let mut kubectl = match TestCluster::shared() {
        Ok(cluster) => cluster.kubectl(),
        // Rendering needs no cluster.
        Err(_) => Command::new(Programs::cached().unwrap().path("kubectl")),
    };
    let text = run::output(kubectl.arg("kustomize").arg(folder.path().join(kustomization))).unwrap();
    let objects =
        serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap());
    objects.map(|object| (object["metadata"]["name"].as_str().unwrap().to_owned(), object)).collect()
}

#[test]
#[ignore = "suite: e2e"]
fn overlay_changes_a_log_as_it_changes_a_stateful_set() {
    let objects = build("overlay");
    let (log, control) = (&objects["prod-shop"]["spec"], &objects["prod-control"]["spec"]);
    for field in ["/template", "/replicas", "/volumeClaimTemplates/0/spec"] {
        assert_eq!(log.pointer(field).unwrap(), control.pointer(field).unwrap(), "{field}");
    }
    // They would also be equal if the component had broken both.
    let app = &log["template"]["spec"]["containers"][0];
    assert_eq!(app["image"], "shop:2");
    assert_eq!(app["resources"]["limits"]["memory"], "1Gi");
    assert!(objects.contains_key(app["envFrom"][0]["configMapRef"]["name"].as_str().unwrap()), "{app}");
}

#[test]
#[ignore = "suite: e2e"]
fn overlay_changes_the_fields_outside_the_template() {
    let objects = build("overlay");
    let log = &objects["prod-shop"]["spec"];
    assert_eq!(log["image"], "sidecar:2");
    assert_eq!(log["storage"]["storageClassName"], "prod-fast");
    assert!(objects.contains_key(log["backup"]["credentials"]["secretName"].as_str().unwrap()), "{log}");
    assert_eq!(
        log["queues"],
        json!([{"name": "emails", "types": ["email"], "maxAttempts": 3}, {"name": "charges", "types": ["charge"]}])
    );
    assert_eq!(
        log["access"]["grants"][0]["serviceAccounts"],
        json!([{"name": "prod-account", "namespace": "production"}, {"name": "account", "namespace": "other"}])
    );
    assert_eq!(objects["prod-scaler"]["spec"]["scaleTargetRef"]["name"], "prod-shop");
    assert_eq!(objects["prod-recovery"]["spec"]["clusterRef"]["name"], "prod-shop");
    assert_eq!(objects["prod-bare"]["spec"], json!({"replicas": 3}), "it gets no template");
}

/// Fails without manifests/kustomize/built-in-schema.
#[test]
#[ignore = "suite: e2e"]
fn patches_of_built_in_kinds_still_merge() {
    let containers = &build("no-log")["web"]["spec"]["template"]["spec"]["containers"];
    assert_eq!(*containers, json!([{"name": "app", "image": "web:1", "tty": true}]));
}
