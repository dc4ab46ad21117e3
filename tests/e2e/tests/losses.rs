//! Cases that could lose data, on a real Kubernetes: O1, O2, O9 and O37.

use std::fs;
use std::path::Path;

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, log_manifest, volume};

/// O1: users who want to keep the disks say so and delete the resource at once, even if the log is hibernated, paused or
/// without a quorum. A new log with the same name contains what was appended. Without that word the disks go, and the next
/// log is a new one.
#[test]
#[ignore = "suite: e2e"]
fn o1_the_disks_follow_what_the_resource_says_when_it_is_deleted() {
    let test = Test::new("keep");
    test.install_operator();
    let fleeting = log_manifest("log", 3, "").replace("size: 64Mi", "size: 64Mi, whenDeleted: Delete");
    let pause = || test.patch("paxos", "log", &json!({"spec": {"paused": true}}));
    let isolate = || {
        for pod in &PODS[1..] {
            test.cluster.pod_isolate(&test.namespace, pod).expect("the pod runs");
        }
        test.wait_told("Available", "QuorumLost", "");
    };
    let states: [(&str, &dyn Fn()); 3] =
        [("hibernated", &|| test.hibernate()), ("paused", &pause), ("without a quorum", &isolate)];
    test.apply(&fleeting);
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[..1]);
    for (state, bring) in states {
        test.append("log-0", &[state]);
        bring();
        test.patch("paxos", "log", &json!({"spec": {"storage": {"whenDeleted": "Retain"}}}));
        test.kubectl(&["delete", "paxos", "log", "--wait=true"]);
        test.apply(&fleeting);
        test.wait_log("log", 3);
        load.goes_on(&test);
    }
    load.judge(&test, &PODS).nothing_was_lost();
    assert_eq!(test.own_entries("log-1"), ["hibernated", "paused", "without a quorum"]);
    // As `kubectl replace --force` does it: the old pods and claims are still there when the new resource comes.
    test.kubectl(&["delete", "paxos", "log", "--wait=true"]);
    test.apply(&fleeting);
    test.wait_log("log", 3);
    assert_eq!(test.log("log-1"), "");
}

/// O2, O37: a member whose disk is damaged beyond reading says so, and how to have it replaced. Then it is replaced, by a
/// new member with a vote and the whole log, although automatic replacement is disabled.
#[test]
#[ignore = "suite: e2e"]
fn o2_o37_a_member_with_a_damaged_disk_is_replaced_by_hand() {
    let test = Test::new("replace");
    test.install_operator();
    let manual =
        log_manifest("log", 3, "").replace("size: 64Mi", "size: 64Mi, replaceLost: {policy: Manual}");
    test.apply(&manual);
    test.wait_log("log", 3);
    assert_eq!(test.append("log-0", &["one", "two"]), [1, 2]);
    let load = Load::at_sockets(&test, &PODS[..1]);
    let (old, claim) = (test.members("log")["log-2"].clone(), test.get("pvc", "data-log-2"));
    let folder = volume(&test, "data-log-2");
    let damaged = damage(&folder);
    assert!(damaged > 0, "no file in {}", folder.display());
    test.cluster.container_kill(&test.namespace, "log-2", "synod").unwrap();
    test.wait_told("Ready", "CrashLooping", "`kubectl synod replace log log-2`");
    // The command in that message has the file, and what is wrong with it.
    test.wait("the reason why the member ended", 60, || {
        let said = test.try_kubectl(&["logs", "log-2", "-c", "synod", "--previous"]).ok()?;
        (said.contains("/data/") && said.contains("cannot be read")).then_some(())
    });
    test.kubectl(&["annotate", "paxos", "log", &format!("synod.dev/replace={old}")]);
    test.wait_another_member("log-2", &old, 180);
    test.wait_log("log", 3);
    assert_ne!(test.get("pvc", "data-log-2")["metadata"]["uid"], claim["metadata"]["uid"]);
    assert_eq!(test.append("log-2", &["three"]).len(), 1);
    assert_eq!(test.own_entries("log-2"), ["one", "two", "three"]);
    load.ends(&test, &PODS);
}

/// O9: while a voter is cut off from its peers, no drain may evict another one: the eviction is
/// refused, and appends continue.
#[test]
#[ignore = "suite: kubernetes"]
fn o9_a_drain_beside_a_voter_that_is_cut_off_is_refused() {
    let test = Test::new("drain");
    test.install_operator();
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[..1]);
    test.wait_budget(1);
    test.cluster.pod_isolate(&test.namespace, "log-2").unwrap();
    test.wait_budget(0);
    let refused = test.evict("log-1").unwrap_err().to_string();
    assert!(refused.contains("disruption budget"), "{refused}");
    load.goes_on(&test);
    test.cluster.pod_rejoin(&test.namespace, "log-2").unwrap();
    test.wait_budget(1);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// Overwrites every file below a directory, and returns their number.
fn damage(folder: &Path) -> usize {
    let mut damaged = 0;
    for entry in fs::read_dir(folder).expect("the volume is a folder of this machine") {
        let path = entry.expect("the folder can be read").path();
        let meta = fs::symlink_metadata(&path).expect("the file is there");
        if meta.is_dir() {
            damaged += damage(&path);
        } else if meta.is_file() {
            fs::write(&path, [0xa5; 4096]).expect("the tests may write to their nodes' volumes");
            damaged += 1;
        }
    }
    damaged
}
