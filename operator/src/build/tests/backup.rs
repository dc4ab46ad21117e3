//! What a backup or a restore adds to the pods and their network policy.

use serde_json::{Value, json};

use super::{application, pod};
use crate::build::supporting_objects;
use crate::crd::PaxosClusterSpec;
use crate::plan::tests::fixture::desired;

fn spec(fields: Value) -> impl FnOnce(&mut PaxosClusterSpec) {
    move |spec| *spec = serde_json::from_value(fields).unwrap()
}

fn store() -> Value {
    json!({ "url": "s3://b", "credentials": { "secretName": "s3" }, "ca": { "secretName": "s3" } })
}

#[test]
fn only_the_sidecar_mounts_the_secrets_and_none_is_required() {
    let pod = pod(spec(json!({ "backup": store(), "template": application() })));
    let volumes = pod["spec"]["volumes"].as_array().unwrap();
    let volumes: Vec<&Value> =
        volumes.iter().filter(|volume| volume["secret"]["secretName"] == "s3").collect();
    assert_eq!(volumes.len(), 2);
    for volume in volumes {
        let is_mounted = |container: &Value| container.to_string().contains(volume["name"].as_str().unwrap());
        let [sidecar, init] = [0, 1].map(|at| is_mounted(&pod["spec"]["initContainers"][at]));
        assert!(sidecar && !init && !is_mounted(&pod["spec"]["containers"][0]));
        assert_eq!(volume["secret"]["optional"], true);
    }
}

#[test]
fn pods_change_only_with_the_secrets() {
    let mut changed = store();
    (changed["url"], changed["whenBehind"], changed["keep"]) = ("s3://c".into(), "Skip".into(), "1d".into());
    let before = pod(spec(json!({ "backup": store() })));
    assert_eq!(before, pod(spec(json!({ "backup": changed, "restoreFrom": { "standby": true } }))));
    assert!(!pod(|_| {}).to_string().to_lowercase().contains("backup"));
}

#[test]
fn grace_period_leaves_time_for_the_last_upload() {
    let template = json!({ "spec": { "terminationGracePeriodSeconds": 120 } });
    let pod = pod(spec(json!({ "backup": store(), "template": template })));
    assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], 135);
}

#[test]
fn egress_reaches_the_store_and_without_credentials_the_metadata_server() {
    let added = |backup: Value| {
        let desired = desired(3, spec(json!({ "backup": backup, "networkPolicy": { "appEgress": [] } })));
        let policy = supporting_objects(&desired, 3).pop().unwrap().value;
        policy["spec"]["egress"].as_array().unwrap()[2..].to_vec()
    };
    let mut own_server = store();
    own_server["endpoint"] = "http://s3.storage:9000".into();
    assert_eq!(added(own_server), [json!({ "ports": [{ "protocol": "TCP", "port": 9000 }] })]);
    let identity = added(json!({ "url": "gs://b" }));
    assert_eq!(identity[0]["to"][0]["ipBlock"]["cidr"], "169.254.0.0/16");
    assert_eq!(identity[0]["to"][1]["ipBlock"]["cidr"], "fd00:ec2::/64");
    assert_eq!(identity[1]["ports"][0]["port"], 443);
}
