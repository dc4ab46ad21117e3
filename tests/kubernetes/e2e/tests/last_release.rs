//! The last release is upgraded to this build with Helm, rolled back and upgraded again (docs: design/compatibility.md, "Upgrade
//! tests"). The journal in the members' pods, and the applications in a pod of their own, keep the SDKs of the last release.
//! The applications of `sdks.py` run on this machine, behind a proxy in a pod, and get the new SDKs at the end.

#[path = "../../../process/upgrade/sdks.rs"]
mod sdks;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::image::ImageSpec;
use synod_cluster::images::{self, PROJECT_IMAGES, Profile};
use synod_cluster::run;
use synod_e2e::load::Load;
use synod_e2e::s3::{S3Server, secrets};
use synod_e2e::synod::PODS;
use synod_e2e::{OrPanic, Test, root};

use self::sdks::Sdks;
use super::upgrades::{raise_format_level, wait_rolled};

/// The pod and the container of `tests/process/upgrade/applications.py`.
const APPLICATIONS: &str = "applications";

/// The path of a program of the last release, or of its `source`.
pub(super) fn baseline(part: &str) -> String {
    let script = root().join("tests/process/upgrade/baseline");
    run::output(Command::new(script).arg(part)).or_panic().trim().to_owned()
}

/// Loads an image of the last release on every node, and returns its reference.
pub(super) fn load_baseline_image(test: &Test, name: &str) -> String {
    let product = PROJECT_IMAGES.iter().find(|product| product.image == name).expect("it is one of ours");
    let (program, folder) = (baseline(product.bin), root().join("target/e2e/baseline"));
    let image =
        images::pack_program(Path::new(&program), product, Profile::Dev, Vec::new(), &folder).or_panic();
    test.cluster.load_image(&image).or_panic()
}

/// Starts the applications, behind the proxy of the last release.
fn start_applications(test: &Test, proxy: &str) {
    let files = tempfile::tempdir().or_panic();
    let script = root().join("tests/kubernetes/e2e/example-image");
    let folder = files.path().join("image");
    std::fs::create_dir(&folder).or_panic();
    run::output(Command::new(script).arg("upgrade").arg(&folder)).or_panic();
    let spec = ImageSpec {
        name: APPLICATIONS.into(),
        files: vec![(folder, "/".into())],
        entrypoint: vec!["python".into(), "/applications.py".into()],
        user: images::USER.into(),
        ..ImageSpec::default()
    };
    let image = test.cluster.load_image(&spec.write(&root().join("target/images")).or_panic()).or_panic();
    start_pod(test, &json!({ "name": APPLICATIONS, "image": image }), proxy);
}

/// Starts a pod with the name of its container, and with a proxy from this image.
fn start_pod(test: &Test, container: &Value, proxy: &str) {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": container["name"], "labels": { "synod.dev/log": "log" } },
        "spec": { "restartPolicy": "Never", "containers": [container] },
    });
    let file = tempfile::NamedTempFile::new().or_panic();
    std::fs::write(&file, pod.to_string()).or_panic();
    test.apply(&test.plugin(&["inject", "--image", proxy, "-f", &file.path().to_string_lossy()]));
}

/// Starts a pod that only serves a proxy, and returns the path of its socket on this machine.
fn start_proxy(test: &Test, name: &str, proxy: &str) -> PathBuf {
    start_pod(test, &json!({ "name": name, "image": test.image("journal"), "args": ["run"] }), proxy);
    test.kubectl(&["wait", "--for=condition=Ready", "pod", name, "--timeout=3m"]);
    test.local().container(&test.namespace, name, name).or_panic().socket()
}

/// The chart's installation, with the log `log`, and the images of the last release that it keeps using.
struct Installation {
    test: Test,
    s3: S3Server,
    journal: String,
    old_operator: String,
    old_sidecar: String,
}

impl Installation {
    fn of_last_release() -> Installation {
        let test = Test::new("last-release");
        test.uninstall_operator();
        let [old_operator, old_sidecar, journal] =
            ["synod-operator", "synod-sidecar", "journal"].map(|name| load_baseline_image(&test, name));
        let s3 = S3Server::start("last-release");
        let installation = Installation { test, s3, journal, old_operator, old_sidecar };
        let chart = format!("{}/charts/synod", baseline("source"));
        let values = Test::image_values(&installation.old_operator, &installation.old_sidecar);
        installation.helm(&["install", "synod", &chart, "--values", "-"], &values);
        installation.test.apply(&secrets());
        installation.apply_log();
        installation.test.wait_log("log", 3);
        installation.test.kubectl(&["wait", "--for=condition=AccessReady", "paxos/log", "--timeout=5m"]);
        start_applications(&installation.test, &installation.old_sidecar);
        installation
    }

    fn helm(&self, command: &[&str], values: &Value) {
        self.test.try_helm(&[command, &["--wait", "--timeout", "180s"]].concat(), values).or_panic();
    }

    fn apply_log(&self) {
        let allow = ["read", "append", "consume", "lock", "raw", "checkpoint"];
        let grant = json!({ "name": "upgrade", "serviceAccounts": [{ "name": "default" }], "allow": allow });
        let journal = json!({ "name": "journal", "image": self.journal, "args": ["run"] });
        let spec = json!({
            "storage": { "size": "256Mi" }, "template": { "spec": { "containers": [journal] } },
            "access": { "grants": [grant] }, "backup": self.s3.backup(), "restoreFrom": { "ifEmpty": "Create" },
        });
        let log = json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster", "metadata": { "name": "log" }, "spec": spec });
        self.test.apply(&log.to_string());
    }

    /// Upgrades the chart, with the CRDs, the operator and the default sidecar, and waits until all members have restarted.
    fn upgrade(&self) {
        self.upgrade_with_sidecar(&self.test.image("synod-sidecar"));
    }

    fn upgrade_with_sidecar(&self, sidecar: &str) {
        let operator = self.test.image("synod-operator");
        let values = Test::image_values(&operator, sidecar);
        self.helm(&["upgrade", "synod", "charts/synod", "--reuse-values", "--values", "-"], &values);
        self.wait_operator(&operator);
        wait_rolled(&self.test, sidecar);
    }

    /// Returns to the chart of the last release.
    fn roll_back(&self) {
        self.helm(&["rollback", "synod", "1"], &Value::Null);
        self.wait_operator(&self.old_operator);
    }

    /// Waits until every pod of the operator has this image. Helm returns while those of the other version may still run.
    fn wait_operator(&self, image: &str) {
        let (label, images) =
            ("app.kubernetes.io/name=synod-operator", "jsonpath={.items[*].spec.containers[*].image}");
        self.test.wait("the end of the other version's operator", 120, || {
            let found = self.test.kubectl(&["get", "pods", "-l", label, "-o", images]);
            (BTreeSet::from_iter(found.split_whitespace()) == [image].into()).then_some(())
        });
    }

    fn applications_output(&self) -> String {
        self.test.try_kubectl(&["logs", APPLICATIONS, "-c", APPLICATIONS]).unwrap_or_default()
    }

    /// Waits until the applications and the backup continue.
    fn advance(&self) {
        let rounds = || self.applications_output().lines().filter(|line| line.starts_with("round ")).count();
        let enough = rounds() + 2;
        self.test.wait("the applications to continue", 240, || {
            let phase = self.test.get("pod", APPLICATIONS)["status"]["phase"].clone();
            assert!(phase != "Failed", "{}", self.applications_output());
            (rounds() >= enough).then_some(())
        });
        self.test.plugin(&["admin", "backup", "log", "--now"]);
    }

    /// Rolls the chart back although the level is raised. The roll must stop at its first pod, whose member rejects its volume.
    fn assert_rollback_is_rejected(&self) {
        let (members, pods) = (self.test.members("log"), self.test.pod_uids(&PODS));
        self.roll_back();
        self.test.wait("a member that rejects its volume", 240, || {
            let output = |pod: &str| self.test.try_kubectl(&["logs", pod, "-c", "synod"]).unwrap_or_default();
            PODS.into_iter().find(|pod| output(pod).contains("use the version that wrote it"))
        });
        self.advance();
        assert_eq!(self.test.count_unreplaced(&pods), 2);
        self.upgrade();
        assert_eq!(self.test.members("log"), members, "no volume was replaced");
    }

    /// Stops the applications, which then check the log, and prints their counts.
    fn finish_applications(&self) {
        self.test.exec("log-0", "synod", &["synod", "append", "--type", "stop", "stop"]);
        let phase = self.test.wait("the end of the applications", 400, || {
            let phase = self.test.get("pod", APPLICATIONS)["status"]["phase"].clone();
            (phase != "Running").then_some(phase)
        });
        let output = self.applications_output();
        let report = Vec::from_iter(output.lines().filter(|line| !line.starts_with("round "))).join("\n");
        println!("{report}");
        assert_eq!(phase, "Succeeded");
    }
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn exclusive_last_release_is_upgraded_and_rolled_back_under_load() {
    let installation = Installation::of_last_release();
    let test = &installation.test;
    let load = Load::start(test, &PODS[..2]);
    let mut sdks = Sdks::start(&root(), &[start_proxy(test, "old", &installation.old_sidecar)], false);
    let mut advance = || {
        load.wait_for_progress(test);
        installation.advance();
        sdks.advance();
    };
    advance();

    installation.upgrade();
    advance();
    installation.roll_back();
    wait_rolled(test, &installation.old_sidecar);
    advance();
    // The operator is upgraded first, and must cope with members that know no machines.
    installation.upgrade_with_sidecar(&installation.old_sidecar);
    test.wait_log("log", 3);
    installation.upgrade();
    advance();
    raise_format_level(test);
    advance();
    sdks.upgrade(&[start_proxy(test, "new", &test.image("synod-sidecar"))]);
    let counts = sdks.finish();
    println!("four SDKs: {counts}");
    // The next step stops a member's pod for long, and with it the writer that may run there.
    load.wait_for_progress(test);
    let mut result = load.verify(test, &PODS);
    // In each pod's log, the result of each job repeats its payload.
    result.duplicated -= PODS.len() * usize::try_from(counts["jobs"].as_u64().unwrap()).unwrap();
    result.assert_no_failures();

    installation.assert_rollback_is_rejected();
    installation.advance();
    installation.finish_applications();
    installation.helm(&["uninstall", "synod"], &Value::Null);
}
