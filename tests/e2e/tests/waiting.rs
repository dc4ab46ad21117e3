//! What the operator waits for on a real Kubernetes, and what goes on meanwhile: F5, O12, O16, O17 and O19.

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::requests::Requests;
use synod_e2e::synod::{PODS, condition};
use synod_e2e::volumes::OwnVolume;

/// A fourth pod never gets a vote, and the status says why. The other pods are restarted all the same, and the fourth one
/// goes as soon as it is not wanted.
fn a_fourth_holds_up_nothing(test: &Test, reason: &str, why: &str, entries: &[u8]) {
    test.install_operator();
    // With this reserve a member on a tiny disk takes no entry, instead of ending at the last byte.
    test.apply_journal("log", 3, "", ", sidecar: {diskReserve: 32Mi}");
    test.wait_log("log", 3);
    let load = Load::start(test, &PODS[..2]);
    let append = ["exec", "-i", "log-0", "-c", "synod", "--", "synod-sidecar", "append", "--timeout=100"];
    test.try_kubectl_with(&append, entries).expect("the log takes entries");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    let told = test.wait_told("Ready", reason, why);
    let stalled = condition(&told, "Stalled").map(|stalled| stalled["status"].clone());
    assert_eq!(stalled, Some("False".into()), "O19, before the deadline: {told}");
    let before = test.pod_uids(&PODS);
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&PODS, &before);
    assert_eq!(test.get("paxos", "log")["status"]["voters"], 3);
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    test.wait_log("log", 3);
    load.ends(test, &PODS);
}

/// F5: a learner never catches up, since its disk is too small for the log.
#[test]
#[ignore = "suite: e2e"]
fn f5_a_learner_that_never_catches_up_holds_up_nothing() {
    let test = Test::new("learner");
    let _volume = OwnVolume::small(&test, "log-3", "node1", 12);
    let entries: String = (0..16).map(|n| format!("{n}{}\n", "x".repeat(999_000))).collect();
    a_fourth_holds_up_nothing(&test, "Growing", "log-3 catches up", entries.as_bytes());
}

/// O17: no node can run a pod.
#[test]
#[ignore = "suite: e2e"]
fn o17_a_pending_pod_holds_up_nothing() {
    let test = Test::new("pending");
    let _volume = OwnVolume::at(&test, "log-3", "e2e.synod.dev/hostname", "no-such-host");
    a_fourth_holds_up_nothing(&test, "Unschedulable", "log-3: no node takes the pod", b"one\n");
}

/// O12: a budget of somebody else has the log's name. It is left as it is, told only if the log wants one of its own, and
/// the log grows in either case. The operator does not try again and again.
#[test]
#[ignore = "suite: e2e"]
fn o12_a_budget_of_somebody_else_is_left_alone() {
    let test = Test::new("budget");
    test.install_operator();
    test.apply(
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: log}, spec: {minAvailable: 1, selector: \
         {matchLabels: {app: other}}}}",
    );
    let budget = || {
        let budget = test.get("pdb", "log");
        (budget["metadata"]["uid"].clone(), budget["metadata"]["generation"].clone())
    };
    let (foreign, requests) = (budget(), Requests::about(&test));
    test.apply_log("log", 1, ", disruption: {budget: None}");
    test.wait_log("log", 1);
    let load = Load::at_sockets(&test, &PODS[..1]);
    test.kubectl(&["scale", "paxos/log", "--replicas=2"]);
    test.wait_log("log", 2);
    test.patch("paxos", "log", &json!({"spec": {"disruption": {"budget": "Quorum"}, "replicas": 3}}));
    let log = test.wait_told("Ready", "NameConflict", "log");
    test.wait("three voters", 120, || (test.get("paxos", "log")["status"]["voters"] == 3).then_some(()));
    assert_eq!(budget(), foreign, "{log}");
    let sent = requests.so_far();
    assert!(sent < 1_500.0, "{sent} requests");
    test.kubectl(&["delete", "pdb", "log"]);
    test.wait_log("log", 3);
    assert_eq!(test.get("pdb", "log")["metadata"]["ownerReferences"][0]["kind"], "PaxosCluster");
    load.ends(&test, &PODS);
}

/// O16, O19: an image does not exist. This is told at once, but the log is stalled only after its deadline, so that tools
/// do not give up during a slow pull. The wait costs few requests.
#[test]
#[ignore = "suite: e2e"]
fn o16_o19_a_missing_image_is_no_stall_at_once_and_costs_little() {
    let test = Test::new("patience");
    test.install_operator();
    let requests = Requests::about(&test);
    test.apply_log("log", 1, ", image: \"localhost/not-there:1\", progressDeadlineSeconds: 90");
    let log = test.wait_told("Ready", "ImagePullFailed", "not-there");
    let stalled = |log: &Value| condition(log, "Stalled").map(|told| told["status"].clone());
    assert_eq!(stalled(&log), Some("False".into()), "{log}");
    let before = requests.so_far();
    test.wait_told("Stalled", "ImagePullFailed", "not-there");
    let during = requests.so_far() - before;
    assert!(during < 300.0, "{during} requests in a minute and a half");
    test.patch("paxos", "log", &json!({"spec": {"image": test.image("synod-sidecar")}}));
    test.wait_log("log", 1);
    Load::at_sockets(&test, &PODS[..1]).ends(&test, &PODS[..1]);
}
