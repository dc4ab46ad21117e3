//! The operator and the members of version 0.2.0 are upgraded by the commands of docs/convert.md.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use synod_cluster::images::{Profile, ProjectImage, pack_program};
use synod_cluster::run;
use synod_e2e::s3::{S3Server, secrets};
use synod_e2e::synod::{PODS, condition};
use synod_e2e::{OrPanic, Test, root};

use super::guides::follow_on_cluster;
use super::tiering::evicted_bytes;

const OLD_VERSION: &str = "0.2.0";
const SPEC: &str = ", history: {tiered: true, localBytes: '0'}, retention: {deduplicationWindow: 1s}, \
                    access: {grants: [{name: billing, serviceAccounts: [{name: worker}], allow: [read]}]}";

/// A program of the old version, or its `source`.
fn baseline(name: &str) -> PathBuf {
    let mut script = Command::new(root().join("tests/process/upgrade/baseline"));
    run::output(script.args([OLD_VERSION, name])).or_panic().trim().into()
}

fn install_old_operator(test: &Test) {
    let mut manifest = fs::read_to_string(baseline("source").join("manifests/install.yaml")).unwrap();
    let folder = root().join("target/e2e/conversion");
    for (bin, image) in [("synod", "synod-sidecar"), ("synod-operator", "synod-operator")] {
        let packed =
            pack_program(&baseline(bin), &ProjectImage { bin, image }, Profile::Dev, Vec::new(), &folder);
        let reference = test.cluster.load_image(&packed.or_panic()).or_panic();
        manifest = manifest.replace(&format!("synod/{image}:{OLD_VERSION}"), &reference);
    }
    test.uninstall_operator();
    test.install(&manifest, &["--force-conflicts"]);
}

fn synod(test: &Test, pod: &str, line: &str) -> String {
    let command: Vec<&str> = ["synod"].into_iter().chain(line.split(' ')).collect();
    test.exec(pod, "synod", &command)
}

/// Writes tiered entries, a timer, a consumer and a deletion that awaits its purge.
fn fill(test: &Test) {
    synod(test, &test.leader("log"), "admin settings --data-dir=/data --seal-bytes=32768");
    synod(test, "log-0", "append --stream cart:1 deleted");
    synod(test, "log-0", "append --stream order:1 kept");
    test.wait("an eviction", 180, || {
        test.append("log-0", &[&"data".repeat(4_096)]);
        (evicted_bytes(test, "log-0") > 0).then_some(())
    });
    for line in [
        "queue create mail --type mail",
        "append --type mail --at 2190-01-01T00:00:00Z later",
        "consumers register view --index 2",
        "stream delete cart:1",
    ] {
        synod(test, "log-0", line);
    }
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_log_of_version_0_2_is_converted_by_the_guide() {
    let (test, s3) = (Test::new("convert"), S3Server::start("convert"));
    install_old_operator(&test);
    test.apply(&secrets());
    test.apply_log("log", 3, &format!("{SPEC}, backup: {}", s3.backup()));
    test.wait_log("log", 3);
    fill(&test);
    let identity = || (test.get("paxos", "log")["status"]["clusterId"].clone(), test.members("log"));
    let (old_identity, old_pods) = (identity(), test.pod_uids(&PODS));
    let template = || test.get("statefulset", "log")["spec"]["template"].clone();
    let old_template = template();

    test.install_operator();
    test.wait_condition("Stalled", "ConversionRequired", "docs/convert.md");
    synod(&test, "log-1", "append --stream order:1 held");
    assert_eq!((test.pod_uids(&PODS), template()), (old_pods, old_template));

    let sidecar = test.image("synod-sidecar");
    follow_on_cluster(&test, "docs/convert.md", |text| {
        text.replace("shop", "log").replace("REGISTRY/synod-sidecar:0.4.0-dev", &sidecar)
    });
    test.wait_log("log", 3);
    assert_eq!(identity(), old_identity);
    assert!(template().to_string().contains(&sidecar));
    synod(&test, "log-2", "append --stream order:1 converted");
    for pod in PODS {
        assert_eq!(synod(&test, pod, "read --state --stream order:1 --raw").trim(), "kept\nheld\nconverted");
        assert_eq!(synod(&test, pod, "read --state --stream cart:1 --raw").trim(), "");
    }
    let timer: Value = serde_json::from_str(&synod(&test, "log-0", "queue jobs mail -o json")).unwrap();
    assert_eq!(timer["state"], "scheduled");
    assert!(synod(&test, "log-0", "consumers list").contains("view"));
    for kind in ["AccessReady", "BackupReady"] {
        test.wait(kind, 120, || {
            (condition(&test.get("paxos", "log"), kind)?["status"] == "True").then_some(())
        });
    }
}
