//! Where members and their disks are, on a real Kubernetes: F6, F7, O3 and O24.

use std::fs;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, log_manifest, volume};
use synod_e2e::volumes::OwnVolume;

/// F6: the disks of two pods change places while the log is hibernated. Their members are the same as before, each in
/// the other one's pod.
#[test]
#[ignore = "suite: e2e"]
fn f6_disks_that_changed_places_are_the_same_members() {
    let test = Test::new("places");
    let load = Load::on_three(&test, "");
    let before = test.members("log");
    // The writers keep trying while there is no log.
    test.hibernate();
    let [one, other] = ["data-log-1", "data-log-2"].map(|claim| volume(&test, claim));
    let aside = one.with_extension("aside");
    for (from, to) in [(&one, &aside), (&other, &one), (&aside, &other)] {
        fs::rename(from, to).unwrap();
    }
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    test.wait_log("log", 3);
    let after = test.members("log");
    assert_eq!(PODS.map(|pod| &after[pod]), ["log-0", "log-2", "log-1"].map(|pod| &before[pod]));
    load.ends(&test, &PODS);
}

/// F7: of eleven members the last one is replaced, and then removed. Neither `log-1` nor `log-9` is taken for `log-10`.
#[test]
#[ignore = "suite: e2e"]
fn f7_eleven_members_whose_ids_are_not_their_ordinals() {
    let test = Test::new("eleven");
    test.install_operator();
    test.apply_log("log", 11, ", maxVoters: 11");
    test.wait_log("log", 11);
    assert_eq!(test.append("log-10", &["one"]), [1]);
    let load = Load::at_sockets(&test, &PODS[..1]);
    let mut members = test.members("log");
    let last = members.remove("log-10").unwrap();
    test.empty_disk("log-10");
    test.wait_another_member("log-10", &last, 240);
    test.wait_log("log", 11);
    assert_eq!(test.own_entries("log-10"), ["one"]);
    test.kubectl(&["scale", "paxos/log", "--replicas=10"]);
    test.wait_log("log", 10);
    assert_eq!(test.members("log"), members);
    load.ends(&test, &["log-0", "log-1", "log-9"]);
}

const HOSTNAME: &str = "kubernetes.io/hostname";

/// A node whose host name is another one than its own name, until this is dropped.
struct Renamed<'a>(&'a Test, &'static str);

impl<'a> Renamed<'a> {
    fn to(test: &'a Test, node: &'static str, name: &str) -> Self {
        let renamed = Renamed(test, node);
        test.kubectl(&["label", "node", node, "--overwrite", &format!("{HOSTNAME}={name}")]);
        renamed
    }
}

impl Drop for Renamed<'_> {
    fn drop(&mut self) {
        let name = format!("{HOSTNAME}={}", self.1);
        if let Err(error) = self.0.try_kubectl(&["label", "node", self.1, "--overwrite", &name]) {
            eprintln!("{} keeps another host name: {error}", self.1);
        }
    }
}

/// O3, O24: labels of nodes decide where members run, and where their disks are. A template without containers names the
/// nodes. One volume is bound to a node by a host name that is not the node's name: when its member is silent,
/// that node is not taken for gone, and the disk stays. Other tests' volumes are bound to that node, too.
#[test]
#[ignore = "suite: e2e"]
fn node_fault_o3_o24_labels_say_where_members_and_disks_are() {
    let test = Test::new("labels");
    test.install_operator();
    let _name = Renamed::to(&test, "node3", "host-of-node3");
    let _volume = OwnVolume::at(&test, "log-2", HOSTNAME, "host-of-node3");
    let hosts = json!([{"key": HOSTNAME, "operator": "In", "values": ["node2", "host-of-node3"]}]);
    let nodes = json!({"nodeSelectorTerms": [{"matchExpressions": hosts}]});
    let template = json!({"spec": {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": nodes}},
        "imagePullSecrets": [{"name": "registry"}],
    }});
    let manifest = log_manifest("log", 3, &format!(", template: {template}"));
    test.apply(&manifest.replace("size: 64Mi", "size: 64Mi, replaceLost: {after: 1s}"));
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[..1]);
    for pod in PODS.map(|pod| test.get("pod", pod)) {
        assert_ne!(pod["spec"]["nodeName"], "node1");
        assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "registry"}]));
        assert_eq!(pod["spec"]["containers"].as_array().map(Vec::len), Some(1));
    }

    let (members, claim) = (test.members("log"), test.get("pvc", "data-log-2")["metadata"]["uid"].clone());
    test.cluster.pod_isolate(&test.namespace, "log-2").unwrap();
    let log = test.wait_told("Degraded", "VoterDown", "log-2");
    assert_eq!(log["status"]["members"][2]["lostSince"], Value::Null, "its node is there");
    test.cluster.pod_rejoin(&test.namespace, "log-2").unwrap();
    test.replace_pod("log-2");
    assert_eq!(test.members("log"), members);
    assert_eq!(test.get("pvc", "data-log-2")["metadata"]["uid"], claim);
    load.ends(&test, &PODS);
}
