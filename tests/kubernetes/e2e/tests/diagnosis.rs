//! `kubectl synod why` names the cause of a lasting fault, and its advice helps.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;

use synod_cluster::{Cluster, run};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::nodes::NodeGuard;
use synod_e2e::synod::{PODS, SYSTEM, log_manifest, volume};

const PEER_PORT: u16 = 7400;

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn a_learner_is_promoted_while_a_quota_denies_the_new_pvc() {
    let test = Test::new("quota");
    test.install_operator();
    test.apply_log("log", 4, ", maxVoters: 3");
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[..1]);
    test.kubectl(&["create", "quota", "pvcs", "--hard=persistentvolumeclaims=3"]);
    test.wait("the quota to be in force", 60, || {
        test.get("quota", "pvcs")["status"]["used"].as_object().map(drop)
    });
    test.kubectl(&["delete", "pvc/data-log-1", "pod/log-1", "--wait=false"]);
    test.wait("three healthy voters, one of them the former learner", 120, || {
        let status = test.get("paxos", "log")["status"].clone();
        let voters = status["members"].as_array()?.iter().filter(|m| m["role"] == "Voter");
        let voters: Vec<_> = voters.map(|member| member["pod"].clone()).collect();
        (voters == ["log-0", "log-2", "log-3"]).then_some(())
    });
    test.wait_condition("Ready", "FailedCreate", "exceeded quota");
    assert!(!test.why().contains("scale up"));
    test.kubectl(&["delete", "quota", "pvcs"]);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn unmountable_volume_is_reported_and_replaced() {
    let test = Test::with_log("mount");
    test.append("log-0", &["one"]);
    let old = test.members("log")["log-1"].clone();
    fs::remove_dir_all(volume(&test, "data-log-1")).unwrap();
    test.kubectl(&["delete", "pod", "log-1", "--wait=false"]);
    test.wait_condition("Ready", "MountFailed", "does not exist");
    test.follow_advice("kubectl synod admin replace log");
    test.wait_member_replaced("log-1", &old, 180);
    test.wait_log("log", 3);
    assert_eq!(test.test_entries("log-1"), ["one"]);
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_not_ready_node_is_reported_and_its_member_replaced() {
    let test = Test::new("not-ready");
    test.install_operator();
    test.apply(&log_manifest("log", 3, "").replace("size: 64Mi", "size: 64Mi, replaceLost: {after: 5s}"));
    test.wait_log("log", 3);
    let operator = test.leading_operator();
    let operator = test.kubectl(&["-n", SYSTEM, "get", "pod", &operator, "-o", "jsonpath={.spec.nodeName}"]);
    let pod = PODS.into_iter().find(|pod| test.node_of(pod) != operator).unwrap();
    let (node, old) = (test.node_of(pod), test.members("log")[pod].clone());
    let gone = NodeGuard { test: &test, node: node.clone(), start: Cluster::start_node };
    test.local().stop_node(&node).unwrap();
    test.wait_condition("Ready", "NodeNotReady", &format!("{pod}: node {node} is not ready"));
    test.follow_advice("kubectl delete node");
    test.wait_member_replaced(pod, &old, 240);
    test.wait_log("log", 3);
    gone.restore();
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_rollout_skips_the_pod_on_a_cordoned_node() {
    let test = Test::with_log("cordon");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let (node, before) = (test.node_of("log-1"), test.pod_uids(&PODS));
    let uncordon =
        |cluster: &Cluster, node: &str| run::output(cluster.kubectl().args(["uncordon", node])).map(drop);
    let _cordoned = NodeGuard { test: &test, node: node.clone(), start: uncordon };
    test.kubectl(&["cordon", &node]);
    test.plugin(&["admin", "restart", "log"]);
    test.wait_condition("Ready", "RestartBlocked", &format!("node {node} is cordoned"));
    assert_eq!(test.pod_uids(&["log-1"])[0], before[1]);
    test.follow_advice("kubectl uncordon");
    test.wait_replaced(&PODS, &before);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// Kubernetes may see the budget's annotation before the pod's label, although the operator writes the label first. The test forces
/// that order by writing the annotation itself.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn budget_closes_although_kubernetes_saw_the_annotation_before_the_label() {
    let test = Test::with_log("recount");
    test.wait_budget(1);
    let annotation = |key: &str| test.get("pdb", "log")["metadata"]["annotations"][key].take();
    let all = PODS.join(",");
    test.wait("the annotation of all pods", 60, || (annotation("synod.dev/counted") == all).then_some(()));
    let written = annotation("synod.dev/counted-at");
    let leader = test.leader("log");
    let follower = PODS.into_iter().find(|pod| *pod != leader).unwrap();
    let others = Vec::from_iter(PODS.into_iter().filter(|pod| *pod != follower)).join(",");
    test.kubectl(&["annotate", "pdb", "log", "--overwrite", &format!("synod.dev/counted={others}")]);
    test.local().block_port(&test.namespace, follower, PEER_PORT).unwrap();
    test.wait_budget(0);
    assert_ne!(annotation("synod.dev/counted-at"), written);
}

/// Prints the times that docs/reference/operator.md gives under "Drains".
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn exclusive_budget_closes_after_each_kind_of_partition() {
    let test = Test::with_log("window");
    let (cluster, namespace) = (test.local(), &test.namespace);
    for (is_leader, is_whole_pod) in [(false, false), (false, true), (true, false), (true, true)].repeat(3) {
        test.wait_log("log", 3);
        test.wait_budget(1);
        let leader = test.leader("log");
        let pod = PODS.into_iter().find(|pod| (*pod == leader) == is_leader).unwrap();
        let mut watch = cluster.kubectl();
        let allowed = r#"jsonpath={.status.disruptionsAllowed}{"\n"}"#;
        watch.args(["-n", namespace, "get", "pdb", "log", "--watch", "--request-timeout=60s", "-o", allowed]);
        let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
        let mut values = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(values.next().as_deref(), Some("1"));
        match is_whole_pod {
            true => cluster.isolate_pod(namespace, pod).unwrap(),
            false => cluster.block_port(namespace, pod, PEER_PORT).unwrap(),
        }
        let start = Instant::now();
        assert!(values.any(|allowed| allowed == "0"), "the budget stays open");
        println!("leader {is_leader}, whole pod {is_whole_pod}: closed after {:.1?}", start.elapsed());
        watch.kill().unwrap();
        watch.wait().unwrap();
        test.wait_condition("Degraded", "VoterDown", pod);
        test.why();
        for other in PODS.into_iter().filter(|other| *other != pod) {
            assert!(test.evict(other).unwrap_err().to_string().contains("disruption budget"));
        }
        match is_whole_pod {
            true => cluster.reconnect_pod(namespace, pod).unwrap(),
            false => cluster.unblock_port(namespace, pod, PEER_PORT).unwrap(),
        }
    }
}
