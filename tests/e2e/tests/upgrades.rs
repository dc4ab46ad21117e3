//! An installation of the previous version, with its own operator, definitions and sidecars, becomes one of this version
//! under load, as docs/guides/upgrade.md says.

use std::fs;

use serde_json::Value;
use synod_e2e::OrPanic;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, with_images};
use synod_e2e::{Test, previous};

/// The images of an installation.
struct Images {
    operator: String,
    sidecar: String,
}

impl Images {
    fn of(image: impl Fn(&str) -> String) -> Images {
        Images { operator: image("synod-operator"), sidecar: image("synod-sidecar") }
    }
}

/// Waits until the log's three members run this sidecar and the log is Ready. Asserts that they restarted one at a time.
fn wait_rolled(test: &Test, sidecar: &str) {
    test.wait_restarted(&PODS, sidecar, 240);
    test.wait_log("log", 3);
}

/// Upgrade, roll back, upgrade again. Members restart one at a time, and no request fails. The log's original manifest
/// still applies afterwards.
#[test]
#[ignore = "suite: e2e"]
fn exclusive_chart_upgrade_and_rollback_under_load() {
    let test = Test::new("release");
    test.uninstall_operator();
    let (old, new) = (Images::of(|name| test.previous_image(name)), Images::of(|name| test.image(name)));
    let helm = |command: &[&str], values: &Value| {
        let timeout = ["--wait", "--timeout", "180s"];
        test.try_helm(&[command, &timeout].concat(), values).or_panic();
    };
    let chart = previous::source("charts/synod");
    helm(&["install", "synod", &chart, "--values", "-"], &Test::image_values(&old.operator, &old.sidecar));
    test.apply_journal("log", 3, "", "");
    test.wait_log("log", 3);
    let load = Load::start(&test, &PODS[..2]);

    let tag = |key: &str, image: &str| format!("{key}.tag={}", image.rsplit_once(':').unwrap().1);
    let tags = [tag("image", &new.operator), tag("sidecarImage", &new.sidecar)];
    let upgrade =
        ["upgrade", "synod", "charts/synod", "--reuse-values", "--set", &tags[0], "--set", &tags[1]];
    helm(&upgrade, &Value::Null);
    wait_rolled(&test, &new.sidecar);
    load.wait_for_progress(&test);
    helm(&["rollback", "synod"], &Value::Null);
    wait_rolled(&test, &old.sidecar);
    load.wait_for_progress(&test);
    helm(&upgrade, &Value::Null);
    wait_rolled(&test, &new.sidecar);

    test.apply_journal("log", 5, "", "");
    test.wait_log("log", 5);
    let objects = test.kubectl(&["get", "configmaps,secrets", "-l", "synod.dev/cluster=log", "-o", "name"]);
    assert_eq!(
        objects.lines().collect::<Vec<_>>(),
        ["configmap/log-config", "secret/log-ca", "secret/log-tls"]
    );
    let operator = format!("{}/synod-operator", test.namespace);
    assert_eq!(test.get("paxos", "log")["status"]["operator"], operator.as_str());
    load.finish(&test, &["log-0", "log-1", "log-2", "log-3", "log-4"]);
    helm(&["uninstall", "synod"], &Value::Null);
}

/// The log `log` with an application and an image of its own, as its user applies it.
fn apply_pinned(test: &Test, journal: &str, sidecar: &str) {
    test.apply(&format!(
        "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: log}}, spec: {{image: \"{sidecar}\", \
         storage: {{size: 64Mi}}, template: {{spec: {{containers: [{{name: journal, image: \"{journal}\", args: \
         [run]}}]}}}}}}}}"
    ));
}

/// The new operator keeps the pinned sidecars, and can bootstrap a log with that image. One edit then upgrades sidecar
/// and application together.
#[test]
#[ignore = "suite: e2e"]
fn exclusive_pinned_image_is_not_upgraded_with_the_operator() {
    let test = Test::new("own-image");
    test.uninstall_operator();
    let old = Images::of(|name| test.previous_image(name));
    let manifest = fs::read_to_string(previous::source("manifests/install.yaml")).unwrap();
    test.install(&with_images(&manifest, &old.operator, &old.sidecar), &[]);
    apply_pinned(&test, &test.previous_image("journal"), &old.sidecar);
    test.wait_log("log", 3);
    let load = Load::start(&test, &PODS[..2]);

    // The operator makes other pods, of the same images.
    let before = test.pod_uids(&PODS);
    test.install(&test.operator_manifest(), &[]);
    test.wait_replaced(&PODS, &before);
    wait_rolled(&test, &old.sidecar);
    load.wait_for_progress(&test);
    test.apply_log("new", 3, &format!(", image: \"{}\"", old.sidecar));
    test.wait_log("new", 3);
    assert_eq!(test.append("new-0", &["one"]), [1]);

    let sidecar = test.image("synod-sidecar");
    apply_pinned(&test, &test.image("journal"), &sidecar);
    wait_rolled(&test, &sidecar);
    load.finish(&test, &PODS);
}
