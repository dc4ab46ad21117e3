//! Placement of members and their disks.

use std::fs;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, log_manifest, volume};
use synod_e2e::volumes::StaticVolume;

/// F6: the disks of two pods are swapped while the log is hibernated.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn f6_swapped_disks_keep_their_member_ids() {
    let test = Test::new("places");
    let load = Load::with_new_log(&test, "");
    let before = test.members("log");
    // The writers keep trying while there is no log.
    test.hibernate();
    let [one, other] = ["data-log-1", "data-log-2"].map(|pvc| volume(&test, pvc));
    let aside = one.with_extension("aside");
    for (from, to) in [(&one, &aside), (&other, &one), (&aside, &other)] {
        fs::rename(from, to).unwrap();
    }
    test.scale(3);
    let after = test.members("log");
    assert_eq!(PODS.map(|pod| &after[pod]), ["log-0", "log-2", "log-1"].map(|pod| &before[pod]));
    load.finish(&test, &PODS);
}

/// F7: the last of eleven members is replaced, then removed. Neither `log-1` nor `log-9` is confused with `log-10`.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn f7_member_ids_are_independent_of_ordinals() {
    let test = Test::new("eleven");
    test.install_operator();
    test.apply_log("log", 11, ", maxVoters: 11");
    test.wait_log("log", 11);
    assert_eq!(test.append("log-10", &["one"]), [1]);
    let load = Load::start_on_host(&test, &PODS[..1]);
    let mut members = test.members("log");
    let last = members.remove("log-10").unwrap();
    test.empty_disk("log-10");
    test.wait_member_replaced("log-10", &last, 240);
    test.wait_log("log", 11);
    assert_eq!(test.test_entries("log-10"), ["one"]);
    test.scale(10);
    assert_eq!(test.members("log"), members);
    load.finish(&test, &["log-0", "log-1", "log-9"]);
}

const HOSTNAME: &str = "kubernetes.io/hostname";

/// Overrides a node's hostname label until dropped.
struct HostnameOverride<'a>(&'a Test, &'static str);

impl<'a> HostnameOverride<'a> {
    fn set(test: &'a Test, node: &'static str, name: &str) -> Self {
        let renamed = HostnameOverride(test, node);
        test.kubectl(&["label", "node", node, "--overwrite", &format!("{HOSTNAME}={name}")]);
        renamed
    }
}

impl Drop for HostnameOverride<'_> {
    fn drop(&mut self) {
        let name = format!("{HOSTNAME}={}", self.1);
        if let Err(error) = self.0.try_kubectl(&["label", "node", self.1, "--overwrite", &name]) {
            eprintln!("{} keeps another host name: {error}", self.1);
        }
    }
}

/// A template without containers selects the nodes. One volume is bound by a hostname label that differs from the
/// node's name; when its member is unreachable, the node must not count as deleted. Relabelling affects other tests'
/// volumes, too.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn node_fault_placement_follows_node_labels() {
    let test = Test::new("labels");
    test.install_operator();
    let _name = HostnameOverride::set(&test, "node3", "host-of-node3");
    let _volume = StaticVolume::on_labelled_node(&test, "log-2", HOSTNAME, "host-of-node3");
    let hosts = json!([{"key": HOSTNAME, "operator": "In", "values": ["node2", "host-of-node3"]}]);
    let nodes = json!({"nodeSelectorTerms": [{"matchExpressions": hosts}]});
    let template = json!({"spec": {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": nodes}},
        "imagePullSecrets": [{"name": "registry"}],
    }});
    let manifest = log_manifest("log", 3, &format!(", template: {template}"));
    test.apply(&manifest.replace("size: 64Mi", "size: 64Mi, replaceLost: {after: 1s}"));
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[..1]);
    for pod in PODS.map(|pod| test.get("pod", pod)) {
        assert_ne!(pod["spec"]["nodeName"], "node1");
        assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "registry"}]));
        assert_eq!(pod["spec"]["containers"].as_array().map(Vec::len), Some(1));
    }

    let (members, pvc) = (test.members("log"), test.get("pvc", "data-log-2")["metadata"]["uid"].clone());
    test.local().isolate_pod(&test.namespace, "log-2").unwrap();
    let log = test.wait_condition("Degraded", "VoterDown", "log-2");
    assert_eq!(log["status"]["members"][2]["lostSince"], Value::Null, "its node is there");
    test.local().reconnect_pod(&test.namespace, "log-2").unwrap();
    test.replace_pod("log-2");
    assert_eq!(test.members("log"), members);
    assert_eq!(test.get("pvc", "data-log-2")["metadata"]["uid"], pvc);
    load.finish(&test, &PODS);
}
