//! Further failure modes on a real Kubernetes, under load: lost nodes and operators, and temporarily invalid
//! specs (docs: operator-rules.md, "Failure modes"). Each test is named after its failure mode, and checks
//! the history of its writers.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use synod_cluster::{Cluster, run};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::nodes::Gone;
use synod_e2e::synod::{PODS, SYSTEM, condition};
use synod_e2e::volumes::OwnVolume;

/// F4: the only member of the beginning restarts while the log grows to three, and the last pod finds no node. That one
/// neither has a vote nor keeps the first from coming back.
#[test]
#[ignore = "suite: e2e"]
fn f4_the_first_member_restarts_while_the_third_has_not_started() {
    let test = Test::new("first");
    test.install_operator();
    let label = "e2e.synod.dev/third";
    let _volume = OwnVolume::at(&test, "log-2", label, &test.namespace);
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
    load.goes_on(&test);
    assert_eq!(voters(), 2);
    test.kubectl(&["label", "node", "node3", "--overwrite", &format!("{label}={}", test.namespace)]);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// F11: an image that does not exist stops the roll at its first pod; once it is corrected, the
/// roll completes by itself.
#[test]
#[ignore = "suite: e2e"]
fn f11_a_bad_image_that_is_mended_rolls_on_by_itself() {
    let test = Test::new("mended");
    let load = Load::on_three(&test, "");
    let image = test.image("journal");
    let before = test.pod_uids(&PODS);
    test.patch_application("image", "localhost/not-there:1".into());
    test.wait("a condition that names the image", 120, || {
        let log = test.get("paxos", "log");
        log["status"]["conditions"].to_string().contains("not-there").then_some(())
    });
    assert_eq!(test.kept(&before), 2, "of three pods");
    load.goes_on(&test);
    test.patch_application("image", image.into());
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// F14: no pod is Ready because the application reports that it is not; a member with an emptied disk is
/// replaced all the same.
#[test]
#[ignore = "suite: e2e"]
fn f14_pods_that_are_not_ready_do_not_hold_up_a_repair() {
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
    load.ends(&test, &PODS);
}

/// F16: the PaxosCluster is deleted while its claims are kept, and then created again: the disks are
/// adopted as they are.
#[test]
#[ignore = "suite: e2e"]
fn f16_a_resource_that_is_made_again_takes_on_its_disks() {
    let test = Test::new("again");
    let load = Load::on_three(&test, "");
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
    load.ends(&test, &PODS);
}

/// The node of `log-2`, which has no writer.
fn third_node(test: &Test) -> String {
    let nodes: Vec<String> = PODS.iter().map(|pod| test.node_of(pod)).collect();
    assert!(!nodes[..2].contains(&nodes[2]), "the pods share nodes: {nodes:?}");
    nodes[2].clone()
}

/// F15: a node's kubelet is gone and its Node object deleted, but the pod on it still runs and is
/// force-deleted. Its member still takes part, so nothing is lost. A person replaces it, and the old process
/// gets no vote beside the new member.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_f15_a_pod_that_runs_on_elsewhere_has_no_vote() {
    let test = Test::new("elsewhere");
    let load = Load::on_three(&test, "");
    // The operator asks the leader for each change of the members, and cannot reach this pod below: the harder case.
    if test.leader("log") != "log-2" {
        test.plugin(&["transfer-leader", "log", "--to", "log-2"]);
        test.wait("log-2 to lead", 60, || (test.leader("log") == "log-2").then_some(()));
    }
    let node = third_node(&test);
    let old = test.members("log")["log-2"].clone();
    let process = test.cluster.container(&test.namespace, "log-2", "synod").unwrap();
    let runs = || Path::new(&format!("/proc/{}", process.pid)).exists();
    let gone = Gone { test: &test, node: node.clone(), start: Cluster::kubelet_start };
    test.cluster.kubelet_stop(&node).unwrap();
    test.kubectl(&["delete", "node", &node]);
    test.kubectl(&["delete", "pod", "log-2", "--force", "--grace-period=0"]);
    test.wait("a pod that finds no node", 120, || {
        let log = test.get("paxos", "log");
        let told = condition(&log, "Ready")?["reason"] == "Unschedulable";
        (told && log["status"]["voters"] == 3).then_some(())
    });
    test.kubectl(&["annotate", "paxos", "log", &format!("synod.dev/replace={old}")]);
    test.wait_another_member("log-2", &old, 300);
    test.wait_log("log", 3);
    assert!(runs(), "the old process has ended: nothing was shown");
    let history = test.exec("log-0", "synod", &["synod-sidecar", "history", "-o", "json"]);
    let history: serde_json::Value = serde_json::from_str(&history).unwrap();
    let newest = history["configurations"].as_array().and_then(|all| all.last()).cloned().unwrap_or_default();
    assert!(!newest.to_string().contains(&old), "the old member is in {newest}");
    load.goes_on(&test);
    assert!(runs(), "the old process has ended: nothing was shown");
    gone.comes_back();
    test.wait_log("log", 3);
    load.judge(&test, &PODS).no_call_failed();
}

/// F21: a node and its local volume are lost for good: another member replaces the lost one, on another node.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_f21_a_node_with_its_local_volume_is_gone() {
    let test = Test::new("gone");
    let load = Load::on_three(&test, ", replaceLost: {after: 20s}");
    let node = third_node(&test);
    let old = test.members("log")["log-2"].clone();
    let gone = Gone { test: &test, node: node.clone(), start: Cluster::node_start };
    test.cluster.node_stop(&node).unwrap();
    test.kubectl(&["delete", "node", &node]);
    test.wait_another_member("log-2", &old, 300);
    test.wait_log("log", 3);
    assert_ne!(test.node_of("log-2"), node);
    load.goes_on(&test);
    gone.comes_back();
    test.wait_log("log", 3);
    load.judge(&test, &PODS).no_call_failed();
}

/// O4: a node loses its power, and then its Node object. A disk that other nodes can use is used on one of them, by the same
/// member. One that is bound to the lost node is kept for the time that was set, and is there when the node returns.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_o4_a_vanished_node_object_costs_no_disk() {
    let test = Test::new("vanished");
    test.install_operator();
    let _volume = OwnVolume::anywhere(&test, "log-5");
    test.apply_journal("log", 6, ", replaceLost: {after: 15m}", "");
    test.wait_log("log", 6);
    let (members, node) = (test.members("log"), test.node_of("log-5"));
    let (lost, others): (Vec<&str>, Vec<&str>) =
        members.keys().map(String::as_str).partition(|pod| test.node_of(pod) == node);
    let [bound, "log-5"] = lost[..] else { panic!("on the node of log-5 are {lost:?}") };
    let load = Load::start(&test, &others[..2]);
    let gone = Gone { test: &test, node: node.clone(), start: Cluster::node_start };
    test.cluster.node_stop(&node).unwrap();
    // It does not wait for members that cannot answer (O26, O38).
    let shown = test.plugin(&["status", "log"]);
    assert!(members.keys().all(|pod| shown.contains(pod)), "{shown}");
    test.kubectl(&["delete", "node", &node]);
    test.wait("log-5 on another node", 180, || {
        let log = test.get("paxos", "log");
        let member = log["status"]["members"].as_array()?.iter().find(|member| member["pod"] == "log-5")?;
        (member["healthy"] == true && test.find("pod", "log-5")?["spec"]["nodeName"] != *node).then_some(())
    });
    let log = test.wait_told("Degraded", "VoterDown", "replaced 15m later");
    assert!(condition(&log, "Degraded").unwrap()["message"].as_str().unwrap().contains(bound), "{log}");
    load.goes_on(&test);
    gone.comes_back();
    test.wait_log("log", 6);
    assert_eq!(test.members("log"), members);
    load.judge(&test, &members.keys().map(String::as_str).collect::<Vec<_>>()).no_call_failed();
}

/// O13: another version of the operator runs the members by another image. It restarts one log after the other, each once
/// the one before is well, and the others say that they wait. A bad version stops at its first log, also if the operator is
/// restarted meanwhile.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_o13_an_upgrade_restarts_one_log_after_the_other() {
    let test = Test::new("upgrade");
    test.install_operator();
    let logs = ["one", "two", "three"];
    logs.iter().for_each(|name| test.apply_log(name, 1, ""));
    logs.iter().for_each(|name| test.wait_log(name, 1));
    let pods = ["one-0", "two-0", "three-0"];
    let loads = pods.map(|pod| (pod, Load::at_sockets(&test, &[pod])));
    let image = test.next_version("synod-sidecar", "synod-sidecar-next");
    let run_operator = |change: &[&str]| {
        test.kubectl(&[&["-n", SYSTEM, "set", "env", "deployment/synod-operator"], change].concat());
        test.kubectl(&["-n", SYSTEM, "rollout", "status", "deployment/synod-operator", "--timeout=180s"]);
        test.wait("one operator", 120, || (test.operators().len() == 1).then_some(()));
        test.leading_operator();
    };
    run_operator(&["SYNOD_SIDECAR_IMAGE=localhost/not-there:1"]);
    let waiting = test.wait("two logs to wait for their turn", 120, || {
        let waits = |name: &&str| {
            let log = test.get("paxos", name);
            condition(&log, "Reconciling").is_some_and(|told| told["reason"] == "UpgradeWaits")
        };
        Some(logs.into_iter().filter(waits).collect::<Vec<_>>()).filter(|waiting| waiting.len() == 2)
    });
    run_operator(&["RESTARTED=1"]);
    // Each Service shows that the new process has looked at its log.
    logs.iter().for_each(|name| test.delete_for_another("service", &format!("{name}-peers")));
    for name in logs {
        let set = test.get("statefulset", name).to_string();
        let has = [set.contains("not-there"), set.contains("synod.dev/upgrading")];
        assert_eq!(has, [!waiting.contains(&name); 2], "the image and the turn of {name}");
    }
    run_operator(&[&format!("SYNOD_SIDECAR_IMAGE={image}"), "RESTARTED-"]);
    test.wait_restarted(&pods, &image, 180);
    loads.into_iter().for_each(|(pod, load)| load.ends(&test, &[pod]));
    test.install_operator();
}

/// F18: the operator is killed repeatedly, at any of its calls, while the log grows to five and shrinks to
/// three. `tests/opsim` does this at each call.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_f18_the_operator_is_killed_again_and_again() {
    let test = Test::new("killed");
    let load = Load::on_three(&test, "");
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
    load.ends(&test, &PODS);
}

/// Pauses a process, and continues it however the test ends.
struct Asleep(u32);

impl Asleep {
    fn put(pid: u32) -> Asleep {
        run::output(Command::new("sh").args(["-c", &format!("kill -STOP {pid}")])).unwrap();
        Asleep(pid)
    }
}

impl Drop for Asleep {
    fn drop(&mut self) {
        let _ = run::output(Command::new("sh").args(["-c", &format!("kill -CONT {}", self.0)]));
    }
}

/// F19: of two operators, the active one is paused until after its lease expires, and continues while the
/// other one changes the log.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_f19_two_operators_of_which_one_wakes_late() {
    let test = Test::new("two");
    let load = Load::on_three(&test, "");
    let scale = |n: u32| {
        let replicas = format!("--replicas={n}");
        test.kubectl(&["-n", SYSTEM, "scale", "deployment/synod-operator", &replicas]);
        test.kubectl(&["-n", SYSTEM, "rollout", "status", "deployment/synod-operator", "--timeout=180s"]);
    };
    scale(2);
    let first = test.leading_operator();
    let process = test.cluster.container(SYSTEM, &first, "operator").unwrap();
    test.kubectl(&["scale", "paxos/log", "--replicas=5"]);
    let asleep = Asleep::put(process.pid);
    // Before its kubelet notices.
    test.wait("the other operator to lead", 60, || (test.leading_operator() != first).then_some(()));
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    drop(asleep);
    test.wait_log("log", 3);
    scale(1);
    load.ends(&test, &PODS);
}
