//! Objects that have lost their owner are adopted (docs: reference/operator.md, "Adoption").

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::PODS;

use crate::restore::{back_up, identities, restore};

const KINDS: &str = "secrets,configmaps,services,pdb,statefulsets";

fn assert_all_owned(test: &Test) {
    let owners = "jsonpath={.items[*].metadata.ownerReferences[*].uid}";
    let owners = test.kubectl(&["get", KINDS, "-l", "synod.dev/cluster=log", "-o", owners]);
    let uid = test.get("paxos", "log")["metadata"]["uid"].clone();
    assert_eq!(owners.split(' ').collect::<Vec<_>>(), [uid.as_str().unwrap(); 6]);
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn orphans_are_adopted_without_a_restart() {
    let test = Test::with_log("orphans");
    let load = Load::start_on_host(&test, &PODS[..2]);
    let before = identities(&test);
    test.kubectl(&["delete", "paxos", "log", "--cascade=orphan"]);
    // The StatefulSet's record of the namespace counts for objects that have lost theirs.
    test.kubectl(&["annotate", "secrets,pdb", "-l", "synod.dev/cluster=log", "synod.dev/namespace-"]);
    test.apply_log("log", 3, "");
    test.wait_condition("Ready", "AsDesired", "");
    test.why();
    assert_all_owned(&test);
    // A new member's certificate must be one that the running members accept.
    test.patch("paxos", "log", &json!({ "spec": { "replicas": 4 } }));
    test.wait_log("log", 4);
    assert_eq!(identities(&test), before);
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e"]
fn restore_into_the_same_namespace_is_adopted() {
    let test = Test::with_log("in-place");
    test.append("log-0", &["one"]);
    let template =
        |selector: Value| json!({ "spec": { "template": { "spec": { "nodeSelector": selector } } } });
    let selector = || test.get("statefulset", "log")["spec"]["template"]["spec"]["nodeSelector"].clone();
    test.patch("paxos", "log", &template(json!({ "kubernetes.io/os": "linux" })));
    test.wait_log("log", 3);
    let id = test.get("paxos", "log")["status"]["clusterId"].clone();
    let backup = ["secrets", "configmaps", "services", "pdb", "statefulsets", "paxos"]
        .map(|kind| back_up(&test, kind));
    test.kubectl(&["delete", "paxos", "log", "--cascade=foreground"]);
    backup.iter().for_each(|objects| restore(&test, objects));
    test.wait_log("log", 3);
    test.why();
    assert_all_owned(&test);
    assert_eq!(
        (&test.get("paxos", "log")["status"]["clusterId"], test.test_entries("log-2")),
        (&id, vec!["one".into()])
    );
    // The tool that restored the StatefulSet must not keep its fields alive.
    test.patch("paxos", "log", &template(Value::Null));
    test.wait("the node selector to be removed", 60, || selector().is_null().then_some(()));
}
