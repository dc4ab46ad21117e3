//! An installation is upgraded under load, as docs/operate/upgrade.md says. The newer sidecar is this one with the format level
//! that exists only in tests (docs: design/compatibility.md, "The test level").

use serde_json::Value;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, with_images};
use synod_e2e::{OrPanic, Test, root};

/// Waits until the log's three members run this sidecar and the log is Ready. Asserts that they restarted one at a time.
pub(super) fn wait_rolled(test: &Test, sidecar: &str) {
    test.wait_restarted(&PODS, sidecar, 240);
    test.wait_log("log", 3);
}

/// Raises the log's format level by one, as soon as every member has reported that it reads that level.
pub(super) fn raise_format_level(test: &Test) {
    let settings = |arguments: &[&str]| -> Option<Value> {
        let leader = test.leader("log");
        let command = ["exec", &leader, "-c", "synod", "--", "synod", "admin", "settings"];
        serde_json::from_str(&test.try_kubectl(&[&command[..], arguments].concat()).ok()?).ok()
    };
    let next = test.wait("the format level", 60, || settings(&[])?["format_level"].as_u64()) + 1;
    let raised = test.wait("a higher format level", 60, || settings(&["--format-level", &next.to_string()]));
    assert_eq!(raised["format_level"], next);
}

/// Upgrade, roll back, upgrade again, raise the format level. Members restart one at a time, and no request fails. The log's original manifest
/// still applies afterwards.
#[test]
#[ignore = "suite: e2e"]
fn exclusive_chart_upgrade_and_rollback_under_load() {
    let test = Test::new("release");
    test.uninstall_operator();
    let (old, new) = (test.image("synod-sidecar"), test.load_next_level_sidecar());
    let helm = |command: &[&str], values: &Value| {
        let timeout = ["--wait", "--timeout", "180s"];
        test.try_helm(&[command, &timeout].concat(), values).or_panic();
    };
    helm(
        &["install", "synod", "charts/synod", "--values", "-"],
        &Test::image_values(&test.image("synod-operator"), &old),
    );
    test.apply_journal("log", 3, "", "");
    test.wait_log("log", 3);
    let load = Load::start(&test, &PODS[..2]);

    let tag = format!("sidecarImage.tag={}", new.rsplit_once(':').unwrap().1);
    let upgrade = ["upgrade", "synod", "charts/synod", "--reuse-values", "--set", &tag];
    helm(&upgrade, &Value::Null);
    wait_rolled(&test, &new);
    load.wait_for_progress(&test);
    helm(&["rollback", "synod"], &Value::Null);
    wait_rolled(&test, &old);
    load.wait_for_progress(&test);
    helm(&upgrade, &Value::Null);
    wait_rolled(&test, &new);
    raise_format_level(&test);
    load.wait_for_progress(&test);

    test.apply_journal("log", 5, "", "");
    test.wait_log("log", 5);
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

/// An operator with a newer default sidecar keeps the pinned ones, and can bootstrap a log with that image. An edit of the spec
/// then upgrades them.
#[test]
#[ignore = "suite: e2e"]
fn exclusive_pinned_image_is_not_upgraded_with_the_operator() {
    let test = Test::new("own-image");
    test.uninstall_operator();
    let (old, new) = (test.image("synod-sidecar"), test.load_next_level_sidecar());
    test.install(&test.operator_manifest(), &[]);
    apply_pinned(&test, &test.image("journal"), &old);
    test.wait_log("log", 3);
    let load = Load::start(&test, &PODS[..2]);
    let pod_uids = || PODS.map(|pod| test.get("pod", pod)["metadata"]["uid"].clone());
    let before = pod_uids();

    let manifest = std::fs::read_to_string(root().join("manifests/install.yaml")).unwrap();
    test.install(&with_images(&manifest, &test.image("synod-operator"), &new), &[]);
    load.wait_for_progress(&test);
    test.apply_log("new", 3, &format!(", image: \"{old}\""));
    test.wait_log("new", 3);
    assert_eq!(test.append("new-0", &["one"]), [1]);

    assert_eq!(pod_uids(), before, "a pod with a pinned image was restarted");
    apply_pinned(&test, &test.image("journal"), &new);
    wait_rolled(&test, &new);
    load.finish(&test, &PODS);
}
