//! A log whose older entries are only on an S3 server (docs: operate/tiering.md).

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::s3::{S3Server, secrets};
use synod_e2e::synod::log_manifest;

use super::backup::{destroy, run};

pub(super) fn evicted_bytes(test: &Test, pod: &str) -> u64 {
    let status: Value =
        serde_json::from_str(&test.exec(pod, "synod", &["synod", "status", "-o", "json"])).unwrap();
    status["history"]["tiering"]["evicted_bytes"].as_u64().unwrap()
}

#[test]
#[ignore = "suite: e2e"]
fn evicted_entries_outlive_edits_a_restore_and_the_bucket() {
    let (test, s3) = (Test::new("tiering"), S3Server::start("tiering"));
    test.install_operator();
    test.apply(&secrets());
    let history = ", history: {tiered: true, localBytes: '0'}, retention: {deduplicationWindow: 1s}";
    test.assert_rejected("log", &log_manifest("log", 1, history), "history.tiered needs a backup");
    test.apply_log("log", 1, &format!("{history}, backup: {}", s3.backup()));
    test.wait_log("log", 1);
    test.exec("log-0", "synod", &["synod", "admin", "settings", "--data-dir=/data", "--seal-bytes=32768"]);
    let mut entries = Vec::new();
    test.wait("an eviction", 180, || {
        let entry = format!("{:04}", entries.len()).repeat(4_096);
        test.append("log-0", &[&entry]);
        entries.push(entry);
        (evicted_bytes(&test, "log-0") > 0).then_some(())
    });

    // The new member gets the backup from the status alone.
    test.patch(
        "paxos",
        "log",
        &json!({ "spec": { "replicas": 2, "backup": { "url": "s3://backups/other" } } }),
    );
    test.wait_condition("Stalled", "InvalidSpec", "the backup stays at s3://backups/synod");
    test.wait_voters(2);
    assert!(test.test_entries("log-1") == entries);
    assert!(run(&test, "status log").contains("tiered: "));

    test.patch("paxos", "log", &json!({ "spec": { "replicas": 1, "backup": s3.backup() } }));
    test.wait_log("log", 1);
    run(&test, "admin restore log --to copy --apply");
    test.wait_log("copy", 1);
    destroy(&test, "log");
    test.wait("evicted entries in the copy", 60, || (evicted_bytes(&test, "copy-0") > 0).then_some(()));
    assert!(test.test_entries("copy-0") == entries);

    test.patch("paxos", "copy", &json!({ "spec": { "history": null, "backup": null } }));
    test.wait_log("copy", 1);
    s3.test.kubectl(&["delete", "pod", "s3", "--grace-period=1"]);
    assert_eq!(evicted_bytes(&test, "copy-0"), 0);
    assert!(test.test_entries("copy-0") == entries);
}
