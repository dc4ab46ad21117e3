//! Operations and failures on a real Kubernetes while a log is constantly written to (docs:
//! operator-rules.md). Each test is named after its failure mode, and checks the history of its writers.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, log, log_manifest};

/// F1: most of the pods are deleted at once; their disks are intact.
#[test]
#[ignore = "suite: kubernetes"]
fn f1_most_pods_are_deleted_at_once() {
    let test = Test::new("most");
    let load = Load::on_three(&test, "");
    let before = test.pod_uids(&PODS[1..]);
    test.kubectl(&["delete", "pod", "log-1", "log-2", "--wait=false"]);
    test.wait_replaced(&PODS[1..], &before);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// F2: a member returns with an empty disk. It is replaced by one with another id, while the log continues.
#[test]
#[ignore = "suite: kubernetes"]
fn f2_a_member_with_an_empty_disk_is_replaced() {
    let test = Test::new("empty");
    let load = Load::on_three(&test, "");
    let old = test.members("log")["log-2"].clone();
    test.empty_disk("log-2");
    test.wait_another_member("log-2", &old, 240);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// F3: from seven to three and to five. No old disk gets a vote again, and no id is reused.
fn seven_three_five(name: &str, when_scaled: &str) {
    let test = Test::new(name);
    let load = Load::on_three(&test, &format!(", whenScaled: {when_scaled}"));
    test.kubectl(&["scale", "paxos/log", "--replicas=7"]);
    test.wait_log("log", 7);
    let seven = test.members("log");
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    test.wait_log("log", 3);
    let claim = |ordinal: u32| test.try_kubectl(&["get", "pvc", &format!("data-log-{ordinal}")]);
    match when_scaled {
        "Retain" => assert!((3..7).all(|ordinal| claim(ordinal).is_ok()), "disks that are kept"),
        _ => test.wait("the claims to go", 120, || (3..7).all(|n| claim(n).is_err()).then_some(())),
    }
    test.kubectl(&["scale", "paxos/log", "--replicas=5"]);
    test.wait_log("log", 5);
    let five = test.members("log");
    for pod in ["log-3", "log-4"] {
        assert!(!seven.values().any(|id| *id == five[pod]), "{pod} has the id of a member that was removed");
    }
    assert!(PODS.iter().all(|pod| seven[*pod] == five[*pod]), "{seven:?} {five:?}");
    load.ends(&test, &["log-0", "log-1", "log-2", "log-3", "log-4"]);
}

/// F3 if disks are deleted with their members.
#[test]
#[ignore = "suite: e2e"]
fn f3_seven_three_five_where_disks_are_deleted() {
    seven_three_five("delete", "Delete");
}

/// F3 if disks are kept.
#[test]
#[ignore = "suite: e2e"]
fn f3_seven_three_five_where_disks_are_kept() {
    seven_three_five("retain", "Retain");
}

/// F8: all pods are deleted at once, and return with other addresses.
#[test]
#[ignore = "suite: e2e"]
fn f8_all_pods_get_new_addresses_at_once() {
    let test = Test::new("addresses");
    let load = Load::on_three(&test, "");
    let before = test.pod_uids(&PODS);
    test.kubectl(&["delete", "pod", "log-0", "log-1", "log-2", "--wait=false"]);
    test.wait_replaced(&PODS, &before);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// F9: the leader's pod is evicted, and transfers leadership first.
#[test]
#[ignore = "suite: kubernetes"]
fn f9_the_leaders_pod_is_evicted() {
    let test = Test::new("leader");
    let load = Load::on_three(&test, "");
    let leader = test.leader("log");
    let before = test.pod_uids(&[&leader]);
    test.wait("a budget that allows it", 60, || test.evict(&leader).ok());
    test.wait_replaced(&[&leader], &before);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// F12: the log is scaled to zero, the StatefulSet deleted and the operator stopped; scaled to five, it
/// is the same log.
#[test]
#[ignore = "suite: e2e"]
fn alone_f12_scaled_to_nothing_it_is_found_again_as_five() {
    let test = Test::new("nothing");
    test.install_operator();
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    assert_eq!(test.append("log-1", &["one", "two"]), [1, 2]);
    let load = Load::at_sockets(&test, &PODS[..1]);
    let cluster = test.get("paxos", "log")["status"]["clusterId"].clone();
    assert!(cluster.is_string());
    test.hibernate();
    test.kubectl(&["delete", "statefulset", "log", "--wait=true"]);
    test.kubectl(&["-n", "synod-system", "delete", "pod", "--all", "--wait=false"]);
    test.kubectl(&["scale", "paxos/log", "--replicas=5"]);
    test.wait_log("log", 5);
    assert_eq!(test.get("paxos", "log")["status"]["clusterId"], cluster);
    assert_eq!(test.append("log-3", &["three"]).len(), 1);
    assert_eq!(test.own_entries("log-4"), ["one", "two", "three"]);
    load.ends(&test, &["log-0", "log-3", "log-4"]);
}

/// F20: the log is scaled up, and down again before that is complete.
#[test]
#[ignore = "suite: e2e"]
fn f20_the_spec_is_edited_in_the_middle_of_growing() {
    let test = Test::new("edited");
    let load = Load::on_three(&test, "");
    test.kubectl(&["scale", "paxos/log", "--replicas=5"]);
    test.wait("a fourth pod", 120, || test.try_kubectl(&["get", "pod", "log-3"]).ok());
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    test.wait_log("log", 3);
    test.wait("the fourth pod to go", 120, || {
        test.try_kubectl(&["get", "pod", "log-3"]).is_err().then_some(())
    });
    load.ends(&test, &PODS);
}

/// F22: the application fails at once in every pod. The log still works, and no drain costs its quorum.
#[test]
#[ignore = "suite: e2e"]
fn f22_an_application_that_crashes_everywhere_leaves_the_log_alone() {
    let test = Test::new("crash");
    test.install_operator();
    let image = test.image("journal");
    let template = json!({"spec": {"containers": [
        {"name": "journal", "image": image, "imagePullPolicy": "IfNotPresent", "args": ["no-such-command"]},
    ]}});
    test.apply(&log_manifest("log", 3, &format!(", template: {template}")));
    test.wait("three voters and three applications that crash", 240, || {
        let pods = test.kubectl(&["get", "pods", "-o", "json"]);
        let crashing = pods.matches("\"reason\": \"CrashLoopBackOff\"").count();
        (crashing == 3 && test.get("paxos", "log")["status"]["voters"] == 3).then_some(())
    });
    assert_eq!(test.append("log-1", &["meanwhile"]), [1]);
    assert_eq!(test.log("log-0"), "1\tmeanwhile\n");
    let load = Load::at_sockets(&test, &PODS[2..]);
    // Pods that are not Ready could all go at once if the budget did not protect them.
    let evicted = PODS.iter().filter(|pod| test.evict(pod).is_ok()).count();
    assert!(evicted <= 1, "{evicted} of three voters were evicted");
    load.ends(&test, &PODS);
}

/// Length of the authorities' bundle that a log's members trust, and its text. It is twice as long while
/// there are two authorities.
fn bundle(test: &Test) -> (usize, String) {
    let get = ["get", "secret", "log-synod-tls", "-o", r"jsonpath={.data.ca\.crt}"];
    let text = test.try_kubectl(&get).unwrap_or_default();
    (text.len(), text)
}

/// F23: a restricted namespace, an application with its own user, a new authority and a rolling restart at
/// the same time: no call fails.
#[test]
#[ignore = "suite: e2e"]
fn f23_a_new_authority_and_a_rolling_restart_at_once() {
    let test = Test::new("authority");
    test.install_operator();
    test.apply_journal("log", 3, "", "");
    let user = json!({"securityContext": {"runAsUser": 1000, "runAsNonRoot": true}});
    test.patch("paxos", "log", &json!({"spec": {"template": {"spec": user}}}));
    test.wait_log("log", 3);
    assert_eq!(test.get("pod", "log-0")["spec"]["securityContext"]["runAsUser"], 1000);
    let load = Load::start(&test, &PODS[..2]);
    let (length, before) = bundle(&test);
    let pods = test.pod_uids(&PODS);
    test.kubectl(&["annotate", "paxos", "log", "synod.dev/rotate-ca=now"]);
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&PODS, &pods);
    // First the new authority is added to the bundle, then the pairs are replaced, then the
    // old authority is removed.
    test.wait("a bundle of the new authority alone", 300, || {
        let (now, text) = bundle(&test);
        (text != before && now > 0 && now < length * 3 / 2).then_some(())
    });
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// O5: if someone deletes the pods' certificates, they are issued again by the same authority; a deleted
/// authority is replaced by a new one. No call fails, and a member that starts then can join.
#[test]
#[ignore = "suite: e2e"]
fn o5_deleted_secrets_are_issued_again() {
    let test = Test::new("secret");
    let load = Load::on_three(&test, "");
    let (length, before) = bundle(&test);
    test.kubectl(&["delete", "secret", "log-synod-tls"]);
    test.wait("the same bundle", 120, || (bundle(&test).1 == before).then_some(()));
    test.kubectl(&["delete", "secret", "log-synod-ca"]);
    // Both authorities for a while, then only the new one.
    test.wait("a bundle of the new authority alone", 300, || {
        let (now, text) = bundle(&test);
        (text != before && now > 0 && now < length * 3 / 2).then_some(())
    });
    test.wait_log("log", 3);
    test.replace_pod("log-2");
    load.ends(&test, &PODS);
}

/// O5: certificates are given up and taken on again while the log is hibernated, and the operator reaches its members
/// either way.
#[test]
#[ignore = "suite: e2e"]
fn o5_a_hibernated_log_changes_its_mode() {
    let test = log("mode");
    let load = Load::at_sockets(&test, &PODS[..1]);
    for mode in ["Disabled", "Managed"] {
        test.hibernate();
        test.patch("paxos", "log", &json!({"spec": {"tls": {"mode": mode}}}));
        test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
        test.wait_log("log", 3);
        let pod = test.get("pod", "log-1").to_string();
        assert_eq!(pod.contains("--insecure"), mode == "Disabled", "{pod}");
        load.goes_on(&test);
    }
    load.ends(&test, &PODS);
}

/// F17: two nodes are drained while the pods are rolled: the second drain waits, and no call fails.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_f17_two_drains_and_a_roll() {
    let test = Test::new("drains");
    let load = Load::on_three(&test, "");
    let drain = |node: &str, seconds: &str| {
        let timeout = format!("--timeout={seconds}s");
        let selector = "--pod-selector=synod.dev/cluster=log";
        let args = ["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", &timeout, selector];
        test.try_kubectl(&args)
    };
    let nodes: Vec<String> = PODS.iter().map(|pod| test.node_of(pod)).collect();
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    assert_ne!(nodes[0], nodes[1], "one drain would do for both");
    let first = drain(&nodes[0], "120");
    let second = drain(&nodes[1], "20");
    for node in &nodes {
        test.kubectl(&["uncordon", node]);
    }
    assert!(first.is_ok(), "{first:?}");
    // The pod cannot run on any other node, so the budget allows no further eviction.
    let refused = second.expect_err("two voters were drained").to_string();
    assert!(refused.contains("disruption budget"), "{refused}");
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}
