//! Steps that cannot complete are reported, and block no other step.

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::requests::Requests;
use synod_e2e::synod::{PODS, condition};
use synod_e2e::volumes::StaticVolume;

/// A fourth pod never gets a vote, and the status says why. The other pods can still be restarted, and scaling down
/// removes the fourth.
fn assert_fourth_pod_blocks_nothing(test: &Test, reason: &str, why: &str, entries: &[u8]) {
    test.install_operator();
    // With this reserve a member on a tiny disk takes no entry, instead of ending at the last byte.
    test.apply_journal("log", 3, "", ", sidecar: {diskReserve: 32Mi}");
    test.wait_log("log", 3);
    let load = Load::start(test, &PODS[..2]);
    let append = ["exec", "-i", "log-0", "-c", "synod", "--", "synod", "append", "--timeout=100s"];
    test.try_kubectl_with_input(&append, entries).expect("the log takes entries");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    let reported = test.wait_condition("Ready", reason, why);
    let stalled = condition(&reported, "Stalled").map(|stalled| stalled["status"].clone());
    assert_eq!(stalled, Some("False".into()), "before the deadline: {reported}");
    let before = test.pod_uids(&PODS);
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&PODS, &before);
    assert_eq!(test.get("paxos", "log")["status"]["voters"], 3);
    test.scale(3);
    load.finish(test, &PODS);
}

/// F5: its disk is too small for the log.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn f5_learner_that_never_catches_up_blocks_nothing() {
    let test = Test::new("learner");
    let _volume = StaticVolume::small(&test, "log-3", "node1", 12);
    let entries: String = (0..16).map(|n| format!("{n}{}\n", "x".repeat(999_000))).collect();
    assert_fourth_pod_blocks_nothing(&test, "Growing", "log-3 catches up", entries.as_bytes());
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn pending_pod_blocks_nothing() {
    let test = Test::new("pending");
    let _volume = StaticVolume::on_labelled_node(&test, "log-3", "e2e.synod.dev/hostname", "no-such-host");
    assert_fourth_pod_blocks_nothing(&test, "Unschedulable", "log-3: the pod cannot be scheduled", b"one\n");
}

/// Another PodDisruptionBudget has the log's name. The conflict is reported only if the log needs a budget, blocks no
/// scaling, and causes no hot loop.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn foreign_budget_is_left_unchanged() {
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
    let (foreign, requests) = (budget(), Requests::in_test_namespace(&test));
    test.apply_log("log", 1, ", disruption: {budget: None}");
    test.wait_log("log", 1);
    let load = Load::start_on_host(&test, &PODS[..1]);
    test.scale(2);
    test.patch("paxos", "log", &json!({"spec": {"disruption": {"budget": "Quorum"}, "replicas": 3}}));
    let log = test.wait_condition("Ready", "NameConflict", "log");
    test.wait("three voters", 120, || (test.get("paxos", "log")["status"]["voters"] == 3).then_some(()));
    assert_eq!(budget(), foreign, "{log}");
    let sent = requests.total();
    assert!(sent < 1_500.0, "{sent} requests");
    test.kubectl(&["delete", "pdb", "log"]);
    test.wait_log("log", 3);
    assert_eq!(test.get("pdb", "log")["metadata"]["ownerReferences"][0]["kind"], "PaxosCluster");
    load.finish(&test, &PODS);
}

/// The error is reported at once, but Stalled waits for the deadline so that tools tolerate a slow pull. Waiting costs
/// few API requests.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn missing_image_stalls_only_after_the_deadline() {
    let test = Test::new("patience");
    test.install_operator();
    let requests = Requests::in_test_namespace(&test);
    test.apply_log("log", 1, ", image: \"localhost/not-there:1\", progressDeadlineSeconds: 90");
    let log = test.wait_condition("Ready", "ImagePullFailed", "not-there");
    let stalled = |log: &Value| condition(log, "Stalled").map(|reported| reported["status"].clone());
    assert_eq!(stalled(&log), Some("False".into()), "{log}");
    let before = requests.total();
    test.wait_condition("Stalled", "ImagePullFailed", "not-there");
    let during = requests.total() - before;
    assert!(during < 300.0, "{during} requests in a minute and a half");
    test.patch("paxos", "log", &json!({"spec": {"image": test.image("synod-sidecar")}}));
    test.wait_log("log", 1);
    Load::start_on_host(&test, &PODS[..1]).finish(&test, &PODS[..1]);
}
