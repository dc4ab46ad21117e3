//! Further failure modes on a real Kubernetes, under load: lost nodes and operators, and temporarily invalid
//! specs (docs: design/operator-rules.md, "Failure modes"). Each test is named after its failure mode, and checks
//! the operations of its writers.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use synod_cluster::{Cluster, run};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::nodes::NodeGuard;
use synod_e2e::synod::{PODS, SYSTEM, condition};
use synod_e2e::volumes::StaticVolume;

/// F4: the log scales from one member to three, and the last pod is unschedulable. It gets no vote and does not keep
/// the first member from restarting.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn f4_first_member_restarts_while_the_third_is_pending() {
    let test = Test::new("first");
    test.install_operator();
    let label = "e2e.synod.dev/third";
    let _volume = StaticVolume::on_labelled_node(&test, "log-2", label, &test.namespace);
    test.apply_journal("log", 1, "", "");
    test.wait_log("log", 1);
    let load = Load::start(&test, &PODS[..1]);
    let before = test.pod_uids(&PODS[..1]);
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    let voters = || test.get("paxos", "log")["status"]["voters"].clone();
    test.wait("two voters, and a third pod without a node", 240, || {
        let waits = test.find("pod", "log-2")?["spec"]["nodeName"].is_null();
        (waits && voters() == 2).then_some(())
    });
    test.kubectl(&["delete", "pod", "log-0", "--wait=false"]);
    test.wait_replaced(&PODS[..1], &before);
    load.wait_for_progress(&test);
    assert_eq!(voters(), 2);
    test.kubectl(&["label", "node", "node3", "--overwrite", &format!("{label}={}", test.namespace)]);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// F11: a missing image stops the rollout at its first pod.
#[test]
#[ignore = "suite: e2e"]
fn f11_rollout_resumes_after_a_bad_image_is_fixed() {
    let test = Test::new("mended");
    let load = Load::with_new_log(&test, "");
    let image = test.image("journal");
    let before = test.pod_uids(&PODS);
    test.patch_application("image", "localhost/not-there:1".into());
    test.wait_any_condition("not-there", 120);
    assert_eq!(test.count_unreplaced(&before), 2, "of three pods");
    load.wait_for_progress(&test);
    test.patch_application("image", image.into());
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// F14: the application's readiness probe fails in every pod. A member with a wiped disk is still replaced.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn f14_unready_pods_do_not_block_repair() {
    let test = Test::new("unready");
    test.install_operator();
    let image = test.image("journal");
    test.apply(&format!(
        "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: log}}, spec: {{replicas: 3, \
         storage: {{size: 64Mi}}, template: {{spec: {{containers: [{{name: journal, image: \"{image}\", \
         imagePullPolicy: IfNotPresent, args: [run], readinessProbe: {{exec: {{command: [journal, no-such-command]}}, \
         periodSeconds: 1}}}}]}}}}}}}}"
    ));
    let voters = || test.get("paxos", "log")["status"]["voters"] == 3;
    test.wait("three voters", 180, || voters().then_some(()));
    let ready =
        || test.kubectl(&["get", "pods", "-o", r"jsonpath={.items[*].status.containerStatuses[*].ready}"]);
    assert!(!ready().contains("true"), "an application that never says so is ready");
    let load = Load::start(&test, &PODS[..2]);
    let old = test.members("log")["log-2"].clone();
    test.empty_disk("log-2");
    test.wait("another voter in its place", 240, || {
        let now = test.members("log");
        let other = now.get("log-2").is_some_and(|id| !id.is_empty() && *id != old);
        (other && voters()).then_some(())
    });
    assert!(!ready().contains("true"), "the repair made an application ready");
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e"]
fn f16_recreated_resource_adopts_retained_pvcs() {
    let test = Test::new("again");
    let load = Load::with_new_log(&test, "");
    let before = test.get("paxos", "log");
    let members = test.members("log");
    // The writers keep trying while there is no log.
    test.kubectl(&["delete", "paxos", "log", "--wait=true"]);
    test.wait("the pods to go", 120, || test.pod_uids(&PODS).is_empty().then_some(()));
    test.apply_journal("log", 3, "", "");
    test.wait_log("log", 3);
    let after = test.get("paxos", "log");
    assert_ne!(after["metadata"]["uid"], before["metadata"]["uid"]);
    assert_eq!(after["status"]["clusterId"], before["status"]["clusterId"]);
    assert_eq!(test.members("log"), members);
    let formed = condition(&after, "Bootstrapped").map(|c| c["reason"].clone());
    assert_eq!(formed, Some("Adopted".into()));
    load.finish(&test, &PODS);
}

/// The node of `log-2`, which has no writer.
fn third_node(test: &Test) -> String {
    let nodes: Vec<String> = PODS.iter().map(|pod| test.node_of(pod)).collect();
    assert!(!nodes[..2].contains(&nodes[2]), "the pods share nodes: {nodes:?}");
    nodes[2].clone()
}

/// F15: the kubelet and the Node object are gone, but the force-deleted pod's process is still an active member, so
/// nothing counts as lost. After a manual replacement the old process has no vote.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_f15_force_deleted_pod_that_still_runs_gets_no_vote() {
    let test = Test::new("elsewhere");
    let load = Load::with_new_log(&test, "");
    // The harder case: the operator sends membership changes to the leader, and will not be able to reach this pod.
    if test.leader("log") != "log-2" {
        test.plugin(&["admin", "transfer-leader", "log", "--to", "log-2"]);
        test.wait("log-2 to lead", 60, || (test.leader("log") == "log-2").then_some(()));
    }
    let node = third_node(&test);
    let old = test.members("log")["log-2"].clone();
    let process = test.local().container(&test.namespace, "log-2", "synod").unwrap();
    let runs = || Path::new(&format!("/proc/{}", process.pid)).exists();
    let gone = NodeGuard { test: &test, node: node.clone(), start: Cluster::start_kubelet };
    test.local().stop_kubelet(&node).unwrap();
    test.kubectl(&["delete", "node", &node]);
    test.kubectl(&["delete", "pod", "log-2", "--force", "--grace-period=0"]);
    test.wait("a pod that finds no node", 120, || {
        let log = test.get("paxos", "log");
        let reported = condition(&log, "Ready")?["reason"] == "Unschedulable";
        (reported && log["status"]["voters"] == 3).then_some(())
    });
    test.kubectl(&["annotate", "paxos", "log", &format!("synod.dev/replace={old}")]);
    test.wait_member_replaced("log-2", &old, 300);
    test.wait_log("log", 3);
    assert!(runs(), "the old process has exited, so the test proves nothing");
    let history = test.history("log-0");
    let newest = history["configurations"].as_array().and_then(|all| all.last()).cloned().unwrap_or_default();
    assert!(!newest.to_string().contains(&old), "the old member is in {newest}");
    load.wait_for_progress(&test);
    assert!(runs(), "the old process has exited, so the test proves nothing");
    gone.restore();
    test.wait_log("log", 3);
    load.verify(&test, &PODS).assert_no_failures();
}

/// F21: a node and its local volume are permanently lost. The replacement runs on another node.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_f21_member_on_a_lost_node_is_replaced() {
    let test = Test::new("gone");
    let load = Load::with_new_log(&test, ", replaceLost: {after: 20s}");
    let node = third_node(&test);
    let old = test.members("log")["log-2"].clone();
    let gone = NodeGuard { test: &test, node: node.clone(), start: Cluster::start_node };
    test.local().stop_node(&node).unwrap();
    test.kubectl(&["delete", "node", &node]);
    test.wait_member_replaced("log-2", &old, 300);
    test.wait_log("log", 3);
    assert_ne!(test.node_of("log-2"), node);
    load.wait_for_progress(&test);
    gone.restore();
    test.wait_log("log", 3);
    load.verify(&test, &PODS).assert_no_failures();
}

/// A member with a network volume moves to another node. A local volume is retained for `replaceLost.after`, and is
/// intact when the node returns.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_deleted_node_object_loses_no_disk() {
    let test = Test::new("vanished");
    test.install_operator();
    let _volume = StaticVolume::network_attached(&test, "log-5");
    test.apply_journal("log", 6, ", replaceLost: {after: 15m}", "");
    test.wait_log("log", 6);
    let (members, node) = (test.members("log"), test.node_of("log-5"));
    let (lost, others): (Vec<&str>, Vec<&str>) =
        members.keys().map(String::as_str).partition(|pod| test.node_of(pod) == node);
    let [bound, "log-5"] = lost[..] else { panic!("on the node of log-5 are {lost:?}") };
    let load = Load::start(&test, &others[..2]);
    let gone = NodeGuard { test: &test, node: node.clone(), start: Cluster::start_node };
    test.local().stop_node(&node).unwrap();
    // The command must not wait for unreachable members.
    let shown = test.plugin(&["status", "log"]);
    assert!(members.keys().all(|pod| shown.contains(pod)), "{shown}");
    test.kubectl(&["delete", "node", &node]);
    test.wait("log-5 on another node", 180, || {
        let log = test.get("paxos", "log");
        let member = log["status"]["members"].as_array()?.iter().find(|member| member["pod"] == "log-5")?;
        (member["healthy"] == true && test.find("pod", "log-5")?["spec"]["nodeName"] != *node).then_some(())
    });
    let log = test.wait_condition("Degraded", "VoterDown", "replaced 15m later");
    assert!(condition(&log, "Degraded").unwrap()["message"].as_str().unwrap().contains(bound), "{log}");
    load.wait_for_progress(&test);
    gone.restore();
    test.wait_log("log", 6);
    assert_eq!(test.members("log"), members);
    load.verify(&test, &members.keys().map(String::as_str).collect::<Vec<_>>()).assert_no_failures();
}

/// Each log waits until the previous one is healthy, and reports that it waits. A bad version stops at the first log,
/// even across a restart of the operator.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn node_fault_operator_upgrade_restarts_one_log_at_a_time() {
    let test = Test::new("upgrade");
    test.install_operator();
    let logs = ["one", "two", "three"];
    logs.iter().for_each(|name| test.apply_log(name, 1, ""));
    logs.iter().for_each(|name| test.wait_log(name, 1));
    let pods = ["one-0", "two-0", "three-0"];
    let loads = pods.map(|pod| (pod, Load::start_on_host(&test, &[pod])));
    let image = test.load_next_version_image("synod", "synod-sidecar-next");
    let run_operator = |change: &[&str]| {
        test.kubectl(&[&["-n", SYSTEM, "set", "env", "deployment/synod-operator"], change].concat());
        test.kubectl(&["-n", SYSTEM, "rollout", "status", "deployment/synod-operator", "--timeout=180s"]);
        test.wait("one operator", 120, || (test.operator_pods().len() == 1).then_some(()));
        test.leading_operator();
    };
    run_operator(&["SYNOD_SIDECAR_IMAGE=localhost/not-there:1"]);
    let waiting = test.wait("two logs to wait for the rollout slot", 120, || {
        let waits = |name: &&str| {
            let log = test.get("paxos", name);
            condition(&log, "Reconciling").is_some_and(|reported| reported["reason"] == "UpgradePending")
        };
        Some(logs.into_iter().filter(waits).collect::<Vec<_>>()).filter(|waiting| waiting.len() == 2)
    });
    run_operator(&["RESTARTED=1"]);
    // Each Service shows that the new process has reconciled its log.
    logs.iter().for_each(|name| test.delete_and_wait_recreated("service", &format!("{name}-peers")));
    for name in logs {
        let set = test.get("statefulset", name).to_string();
        let has = [set.contains("not-there"), set.contains("synod.dev/upgrading")];
        assert_eq!(has, [!waiting.contains(&name); 2], "the image and the rollout slot of {name}");
    }
    run_operator(&[&format!("SYNOD_SIDECAR_IMAGE={image}"), "RESTARTED-"]);
    test.wait_restarted(&pods, &image, 180);
    loads.into_iter().for_each(|(pod, load)| load.finish(&test, &[pod]));
    test.install_operator();
}

/// F18: the log scales to five and back to three meanwhile. `tests/sim/operator` kills the operator at every single request.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_f18_operator_is_killed_repeatedly() {
    let test = Test::new("killed");
    let load = Load::with_new_log(&test, "");
    for replicas in [5_u64, 3] {
        test.kubectl(&["scale", "paxos/log", &format!("--replicas={replicas}")]);
        let kills = Cell::new(0_u64);
        test.wait(&format!("{replicas} voters"), 600, || {
            // One that does not lead yet does nothing.
            let pod = test.leading_operator();
            // Each gets a different amount of time, up to 8 s, so that each one stops at another step.
            std::thread::sleep(Duration::from_millis(kills.get() * 1_700 % 8_000));
            // Its successor is a new pod, since Kubernetes would delay the restarts of the same container more and
            // more.
            let _ = test.try_kubectl(&["-n", SYSTEM, "delete", "pod", &pod, "--force", "--grace-period=0"]);
            kills.set(kills.get() + 1);
            (test.get("paxos", "log")["status"]["voters"] == replicas).then_some(())
        });
        test.wait_log("log", replicas);
        println!("killed {} times on the way to {replicas}", kills.get());
    }
    load.finish(&test, &PODS);
}

/// Pauses a process, and continues it however the test ends.
struct PausedProcess(u32);

impl PausedProcess {
    fn new(pid: u32) -> PausedProcess {
        run::output(Command::new("sh").args(["-c", &format!("kill -STOP {pid}")])).unwrap();
        PausedProcess(pid)
    }
}

impl Drop for PausedProcess {
    fn drop(&mut self) {
        let _ = run::output(Command::new("sh").args(["-c", &format!("kill -CONT {}", self.0)]));
    }
}

/// F19: it resumes while its successor changes the log.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn node_fault_f19_paused_operator_resumes_after_losing_its_lease() {
    let test = Test::new("two");
    let load = Load::with_new_log(&test, "");
    let scale = |n: u32| {
        let replicas = format!("--replicas={n}");
        test.kubectl(&["-n", SYSTEM, "scale", "deployment/synod-operator", &replicas]);
        test.kubectl(&["-n", SYSTEM, "rollout", "status", "deployment/synod-operator", "--timeout=180s"]);
    };
    scale(2);
    let first = test.leading_operator();
    let process = test.local().container(SYSTEM, &first, "operator").unwrap();
    test.kubectl(&["scale", "paxos/log", "--replicas=5"]);
    let paused = PausedProcess::new(process.pid);
    // Before its kubelet notices.
    test.wait("the other operator to lead", 60, || (test.leading_operator() != first).then_some(()));
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    drop(paused);
    test.wait_log("log", 3);
    scale(1);
    load.finish(&test, &PODS);
}
