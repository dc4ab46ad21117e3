//! Regression tests for operator bugs that could lose data.

use std::fs;
use std::path::Path;

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, log_manifest, volume};

/// `Retain` takes effect even if it is set just before the deletion, and the log is hibernated, paused or without a
/// quorum. With `Delete`, a new resource of the same name starts empty.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn when_deleted_policy_is_read_at_deletion() {
    let test = Test::new("keep");
    test.install_operator();
    let deleting = log_manifest("log", 3, "").replace("size: 64Mi", "size: 64Mi, whenDeleted: Delete");
    let pause = || test.patch("paxos", "log", &json!({"spec": {"paused": true}}));
    let isolate = || {
        for pod in &PODS[1..] {
            test.local().isolate_pod(&test.namespace, pod).expect("the pod runs");
        }
        test.wait_condition("Available", "QuorumLost", "");
    };
    let states: [(&str, &dyn Fn()); 3] =
        [("hibernated", &|| test.hibernate()), ("paused", &pause), ("without a quorum", &isolate)];
    test.apply(&deleting);
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[..1]);
    for (state, bring) in states {
        test.append("log-0", &[state]);
        bring();
        test.patch("paxos", "log", &json!({"spec": {"storage": {"whenDeleted": "Retain"}}}));
        test.kubectl(&["delete", "paxos", "log", "--wait=true"]);
        test.apply(&deleting);
        test.wait_log("log", 3);
        load.wait_for_progress(&test);
    }
    load.verify(&test, &PODS).assert_no_loss();
    assert_eq!(test.test_entries("log-1"), ["hibernated", "paused", "without a quorum"]);
    // As `kubectl replace --force` does it: the old pods and PVCs are still there when the new resource comes.
    test.kubectl(&["delete", "paxos", "log", "--wait=true"]);
    test.apply(&deleting);
    test.wait_log("log", 3);
    assert_eq!(test.log("log-1"), "");
}

/// The status reports the corruption and gives the command, which works although automatic replacement is disabled.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn member_with_a_corrupt_disk_is_replaced_manually() {
    let test = Test::new("replace");
    test.install_operator();
    let manual =
        log_manifest("log", 3, "").replace("size: 64Mi", "size: 64Mi, replaceLost: {policy: Manual}");
    test.apply(&manual);
    test.wait_log("log", 3);
    assert_eq!(test.append("log-0", &["one", "two"]), [1, 2]);
    let load = Load::start_on_host(&test, &PODS[..1]);
    let (old, pvc) = (test.members("log")["log-2"].clone(), test.get("pvc", "data-log-2"));
    let folder = volume(&test, "data-log-2");
    let damaged = corrupt_files(&folder);
    assert!(damaged > 0, "no file in {}", folder.display());
    test.local().kill_container(&test.namespace, "log-2", "synod").unwrap();
    test.wait_condition("Ready", "CrashLooping", "`kubectl synod admin replace log log-2`");
    // The command in that message has the file, and what is wrong with it.
    test.wait("the reason why the member ended", 60, || {
        let output = test.try_kubectl(&["logs", "log-2", "-c", "synod", "--previous"]).ok()?;
        (output.contains("/data/") && output.contains("cannot be read")).then_some(())
    });
    test.kubectl(&["annotate", "paxos", "log", &format!("synod.dev/replace={old}")]);
    test.wait_member_replaced("log-2", &old, 180);
    test.wait_log("log", 3);
    assert_ne!(test.get("pvc", "data-log-2")["metadata"]["uid"], pvc["metadata"]["uid"]);
    assert_eq!(test.append("log-2", &["three"]).len(), 1);
    assert_eq!(test.test_entries("log-2"), ["one", "two", "three"]);
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: kubernetes, needs: node faults"]
fn eviction_is_denied_while_a_voter_is_partitioned() {
    let test = Test::with_log("drain");
    let load = Load::start_on_host(&test, &PODS[..1]);
    test.wait_budget(1);
    test.local().isolate_pod(&test.namespace, "log-2").unwrap();
    test.wait_budget(0);
    let rejected = test.evict("log-1").unwrap_err().to_string();
    assert!(rejected.contains("disruption budget"), "{rejected}");
    load.wait_for_progress(&test);
    test.local().reconnect_pod(&test.namespace, "log-2").unwrap();
    test.wait_budget(1);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// Overwrites every file below a directory, and returns their number.
fn corrupt_files(folder: &Path) -> usize {
    let mut damaged = 0;
    for entry in fs::read_dir(folder).expect("the volume is a folder of this machine") {
        let path = entry.expect("the folder can be read").path();
        let meta = fs::symlink_metadata(&path).expect("the file is there");
        if meta.is_dir() {
            damaged += corrupt_files(&path);
        } else if meta.is_file() {
            fs::write(&path, [0xa5; 4096]).expect("the tests may write to their nodes' volumes");
            damaged += 1;
        }
    }
    damaged
}
