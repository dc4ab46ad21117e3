//! An installation of the previous version, with its own operator, definitions and sidecars, becomes one of this version
//! under load, as docs/guides/upgrade.md says.

use std::fs;

use serde_json::Value;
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

/// Waits until the log's three members run this sidecar and the log is Ready. No two of them restarted at a time.
fn wait_rolled(test: &Test, sidecar: &str) {
    test.wait_restarted(&PODS, sidecar, 240);
    test.wait_log("log", 3);
}

/// The chart's release is upgraded, rolled back and upgraded again while writers append. Each time the members follow one
/// after the other, and no call fails. The log's own manifest can then be applied as before, with more members.
#[test]
#[ignore = "suite: e2e"]
fn alone_a_release_goes_up_and_back_down_under_load() {
    let test = Test::new("release");
    test.uninstall_operator();
    let (old, new) = (Images::of(|name| test.previous_image(name)), Images::of(|name| test.image(name)));
    let helm = |command: &[&str], values: &Value| {
        let patience = ["--wait", "--timeout", "180s"];
        test.try_helm(&[command, &patience].concat(), values).unwrap_or_else(|error| panic!("{error}"));
    };
    let chart = previous::source("charts/synod");
    helm(&["install", "synod", &chart, "--values", "-"], &Test::images(&old.operator, &old.sidecar));
    test.apply_journal("log", 3, "", "");
    test.wait_log("log", 3);
    let load = Load::start(&test, &PODS[..2]);

    let tag = |key: &str, image: &str| format!("{key}.tag={}", image.rsplit_once(':').unwrap().1);
    let tags = [tag("image", &new.operator), tag("sidecarImage", &new.sidecar)];
    let upgrade =
        ["upgrade", "synod", "charts/synod", "--reuse-values", "--set", &tags[0], "--set", &tags[1]];
    helm(&upgrade, &Value::Null);
    wait_rolled(&test, &new.sidecar);
    load.goes_on(&test);
    helm(&["rollback", "synod"], &Value::Null);
    wait_rolled(&test, &old.sidecar);
    load.goes_on(&test);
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
    load.ends(&test, &["log-0", "log-1", "log-2", "log-3", "log-4"]);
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

/// This version's manifest is applied over the previous one's. A log that names its image keeps its sidecars, and a new log
/// of that image is formed. One edit then upgrades the log's sidecars and its application together.
#[test]
#[ignore = "suite: e2e"]
fn alone_a_log_with_an_image_of_its_own_waits_for_its_user() {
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
    load.goes_on(&test);
    test.apply_log("new", 3, &format!(", image: \"{}\"", old.sidecar));
    test.wait_log("new", 3);
    assert_eq!(test.append("new-0", &["one"]), [1]);

    let sidecar = test.image("synod-sidecar");
    apply_pinned(&test, &test.image("journal"), &sidecar);
    wait_rolled(&test, &sidecar);
    load.ends(&test, &PODS);
}
