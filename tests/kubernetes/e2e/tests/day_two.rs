//! Operations and failures on a real Kubernetes while a log is constantly written to (docs:
//! design/operator-rules.md). Each test is named after its failure mode, and checks the operations of its writers.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, log_manifest};

/// F1: most of the pods are deleted at once; their disks are intact.
#[test]
#[ignore = "suite: kubernetes"]
fn f1_most_pods_are_deleted_at_once() {
    let test = Test::new("most");
    let load = Load::with_new_log(&test, "");
    let before = test.pod_uids(&PODS[1..]);
    test.kubectl(&["delete", "pod", "log-1", "log-2", "--wait=false"]);
    test.wait_replaced(&PODS[1..], &before);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// F2: a member returns with an empty disk. It is replaced by one with another id, while the log continues.
#[test]
#[ignore = "suite: kubernetes, needs: node faults"]
fn f2_a_member_with_an_empty_disk_is_replaced() {
    let test = Test::new("empty");
    let load = Load::with_new_log(&test, "");
    let old = test.members("log")["log-2"].clone();
    test.empty_disk("log-2");
    test.wait_member_replaced("log-2", &old, 240);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// F3: from seven to three and to five. No old disk gets a vote again, and no id is reused.
fn scale_seven_three_five(name: &str, when_scaled: &str) {
    let test = Test::new(name);
    let load = Load::with_new_log(&test, &format!(", whenScaled: {when_scaled}"));
    test.scale(7);
    let seven = test.members("log");
    test.scale(3);
    let pvc = |ordinal: u32| test.try_kubectl(&["get", "pvc", &format!("data-log-{ordinal}")]);
    match when_scaled {
        "Retain" => assert!((3..7).all(|ordinal| pvc(ordinal).is_ok()), "disks that are kept"),
        _ => test.wait("the claims to go", 120, || (3..7).all(|n| pvc(n).is_err()).then_some(())),
    }
    test.scale(5);
    let five = test.members("log");
    for pod in ["log-3", "log-4"] {
        assert!(!seven.values().any(|id| *id == five[pod]), "{pod} has the id of a member that was removed");
    }
    assert!(PODS.iter().all(|pod| seven[*pod] == five[*pod]), "{seven:?} {five:?}");
    load.finish(&test, &["log-0", "log-1", "log-2", "log-3", "log-4"]);
}

#[test]
#[ignore = "suite: e2e"]
fn f3_scale_seven_three_five_with_deleted_pvcs() {
    scale_seven_three_five("delete", "Delete");
}

#[test]
#[ignore = "suite: e2e"]
fn f3_scale_seven_three_five_with_retained_pvcs() {
    scale_seven_three_five("retain", "Retain");
}

/// F8: all pods are deleted at once, and return with other addresses.
#[test]
#[ignore = "suite: e2e"]
fn f8_all_pods_get_new_addresses_at_once() {
    let test = Test::new("addresses");
    let load = Load::with_new_log(&test, "");
    let before = test.pod_uids(&PODS);
    test.kubectl(&["delete", "pod", "log-0", "log-1", "log-2", "--wait=false"]);
    test.wait_replaced(&PODS, &before);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// F9: the leader's pod is evicted, and transfers leadership first.
#[test]
#[ignore = "suite: kubernetes"]
fn f9_the_leaders_pod_is_evicted() {
    let test = Test::new("leader");
    let load = Load::with_new_log(&test, "");
    let leader = test.leader("log");
    let before = test.pod_uids(&[&leader]);
    test.wait("a budget that allows it", 60, || test.evict(&leader).ok());
    test.wait_replaced(&[&leader], &before);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// F12: the log survives scaling to zero, the deletion of its StatefulSet and a restart of the operator.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn exclusive_f12_hibernated_log_resumes_with_five_members() {
    let test = Test::with_log("nothing");
    assert_eq!(test.append("log-1", &["one", "two"]), [1, 2]);
    let load = Load::start_on_host(&test, &PODS[..1]);
    let cluster = test.get("paxos", "log")["status"]["clusterId"].clone();
    assert!(cluster.is_string());
    test.hibernate();
    test.kubectl(&["delete", "statefulset", "log", "--wait=true"]);
    test.kubectl(&["-n", "synod-system", "delete", "pod", "--all", "--wait=false"]);
    test.scale(5);
    assert_eq!(test.get("paxos", "log")["status"]["clusterId"], cluster);
    assert_eq!(test.append("log-3", &["three"]).len(), 1);
    assert_eq!(test.test_entries("log-4"), ["one", "two", "three"]);
    load.finish(&test, &["log-0", "log-3", "log-4"]);
}

#[test]
#[ignore = "suite: e2e"]
fn f20_scale_up_is_reverted_midway() {
    let test = Test::new("edited");
    let load = Load::with_new_log(&test, "");
    test.kubectl(&["scale", "paxos/log", "--replicas=5"]);
    test.wait("a fourth pod", 120, || test.try_kubectl(&["get", "pod", "log-3"]).ok());
    test.scale(3);
    test.wait("the fourth pod to go", 120, || {
        test.try_kubectl(&["get", "pod", "log-3"]).is_err().then_some(())
    });
    load.finish(&test, &PODS);
}

/// F22: the application crashes in every pod. The log still works, and evictions cannot break its quorum.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn f22_crashing_application_does_not_affect_the_log() {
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
    let load = Load::start_on_host(&test, &PODS[2..]);
    // Pods that are not Ready could all go at once if the budget did not protect them.
    let evicted = PODS.iter().filter(|pod| test.evict(pod).is_ok()).count();
    assert!(evicted <= 1, "{evicted} of three voters were evicted");
    load.finish(&test, &PODS);
}

/// The length and text of the members' CA bundle. It is twice as long during a CA rotation.
fn ca_bundle(test: &Test) -> (usize, String) {
    let get = ["get", "secret", "log-synod-tls", "-o", r"jsonpath={.data.ca\.crt}"];
    let text = test.try_kubectl(&get).unwrap_or_default();
    (text.len(), text)
}

/// F23: in a restricted namespace, with an application that runs as its own user. No request fails.
#[test]
#[ignore = "suite: e2e"]
fn f23_ca_rotation_during_a_rolling_restart() {
    let test = Test::new("authority").restricted();
    test.install_operator();
    test.apply_journal("log", 3, "", "");
    test.patch_application(
        "securityContext",
        json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}),
    );
    let user = json!({"securityContext": {"runAsUser": 1000, "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}}});
    test.patch("paxos", "log", &json!({"spec": {"template": {"spec": user}}}));
    test.wait_log("log", 3);
    assert_eq!(test.get("pod", "log-0")["spec"]["securityContext"]["runAsUser"], 1000);
    let load = Load::start(&test, &PODS[..2]);
    let (length, before) = ca_bundle(&test);
    let pods = test.pod_uids(&PODS);
    test.kubectl(&["annotate", "paxos", "log", "synod.dev/rotate-ca=now"]);
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&PODS, &pods);
    // The new CA is added to the bundle, the certificates are replaced, and the old CA is removed.
    test.wait("a bundle with only the new CA", 300, || {
        let (now, text) = ca_bundle(&test);
        (text != before && now > 0 && now < length * 3 / 2).then_some(())
    });
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// Deleted certificates are reissued by the same CA; a deleted CA is replaced. No request fails, and a restarted member
/// can rejoin.
#[test]
#[ignore = "suite: e2e"]
fn deleted_secrets_are_reissued() {
    let test = Test::new("secret");
    let load = Load::with_new_log(&test, "");
    let (length, before) = ca_bundle(&test);
    test.kubectl(&["delete", "secret", "log-synod-tls"]);
    test.wait("the same bundle", 120, || (ca_bundle(&test).1 == before).then_some(()));
    test.kubectl(&["delete", "secret", "log-synod-ca"]);
    // Both CAs for a while, then only the new one.
    test.wait("a bundle with only the new CA", 300, || {
        let (now, text) = ca_bundle(&test);
        (text != before && now > 0 && now < length * 3 / 2).then_some(())
    });
    test.wait_log("log", 3);
    test.replace_pod("log-2");
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn hibernated_log_changes_its_tls_mode() {
    let test = Test::with_log("mode");
    let load = Load::start_on_host(&test, &PODS[..1]);
    for mode in ["Disabled", "Managed"] {
        test.hibernate();
        test.patch("paxos", "log", &json!({"spec": {"tls": {"mode": mode}}}));
        test.scale(3);
        let pod = test.get("pod", "log-1").to_string();
        assert_eq!(pod.contains("--insecure"), mode == "Disabled", "{pod}");
        load.wait_for_progress(&test);
    }
    load.finish(&test, &PODS);
}

/// F17: two nodes are drained while the pods are rolled: the second drain waits, and no request fails.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_f17_two_drains_and_a_roll() {
    let test = Test::new("drains");
    let load = Load::with_new_log(&test, "");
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
    let rejected = second.expect_err("two voters were drained").to_string();
    assert!(rejected.contains("disruption budget"), "{rejected}");
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}
