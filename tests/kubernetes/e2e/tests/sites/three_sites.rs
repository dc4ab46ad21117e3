//! Three sites with 2+2+1 voters, in one Kubernetes cluster.

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::{Load, now_ms};

use super::{wait_true, writer};

const SITES: [(&str, u32); 3] = [("log", 2), ("west", 2), ("north", 1)];
const PODS: [&str; 5] = ["log-0", "log-1", "west-0", "west-1", "north-0"];
/// The default election timeout.
const ELECTION_TIMEOUT_MS: u64 = 1_000;

fn apply_site(test: &Test, name: &str, replicas: u32, sites: &Value) {
    let template = json!({ "spec": { "containers": [writer(test)] } });
    let spec =
        json!({ "replicas": replicas, "storage": { "size": "64Mi" }, "template": template, "sites": sites });
    let site = json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster", "metadata": { "name": name }, "spec": spec });
    test.apply(&site.to_string());
}

fn wait_settled(test: &Test) {
    for kind in ["Ready", "SiteRedundant"] {
        SITES.iter().for_each(|(site, _)| wait_true(test, site, kind));
    }
}

fn spread(test: &Test) {
    test.install_operator();
    apply_site(test, "log", 2, &Value::Null);
    test.wait_log("log", 2);
    let list = SITES.map(|(name, voters)| json!({ "name": name, "voters": voters }));
    let sites = json!({ "logId": test.get("paxos", "log")["status"]["clusterId"], "list": list });
    for (name, voters) in SITES {
        if name != "log" {
            test.apply(&test.plugin(&["admin", "site", "ca", "log", "--for", name]));
        }
        apply_site(test, name, voters, &sites);
    }
    wait_settled(test);
}

/// The longest pause of appends while these pods are replaced, which `begin` causes.
fn pause_of_restarts(test: &Test, load: &Load, pods: &[&str], begin: impl FnOnce()) -> u64 {
    let (before, began) = (test.pod_uids(pods), now_ms());
    begin();
    test.wait("the pods to be replaced", 600, || {
        let now = test.pod_uids(pods);
        (now.len() == pods.len() && now.iter().all(|uid| !before.contains(uid))).then_some(())
    });
    wait_settled(test);
    load.longest_gap(began, now_ms())
}

/// The longest pause of appends when the primary site, which has the leader, is cut off from the others.
fn pause_of_partition(test: &Test, load: &Load) -> u64 {
    test.wait("a leader at the primary site", 300, || test.leader("log").starts_with("log-").then_some(()));
    let began = now_ms();
    // The follower goes first, so that the election begins only when the whole site is gone.
    let mut pods = ["log-0", "log-1"];
    pods.sort_by_key(|pod| *pod == test.leader("log"));
    pods.iter().for_each(|pod| test.local().isolate_pod(&test.namespace, pod).unwrap());
    test.wait("a leader at another site", 120, || (!test.leader("west").starts_with("log-")).then_some(()));
    load.wait_for_progress(test);
    let pause = load.longest_gap(began, now_ms());
    pods.iter().for_each(|pod| test.local().reconnect_pod(&test.namespace, pod).unwrap());
    wait_settled(test);
    pause
}

/// Drops the primary site after it was deleted.
fn continue_without_primary(test: &Test) {
    test.kubectl(&["delete", "paxos", "log", "--cascade=foreground"]);
    test.plugin(&["admin", "site", "promote", "west"]);
    let list = json!([{ "name": "west", "voters": 2 }, { "name": "north", "voters": 1 }]);
    for site in ["west", "north"] {
        test.patch("paxos", site, &json!({ "spec": { "sites": { "list": list } } }));
    }
    let confirmation = test.wait("a change to confirm", 120, || {
        test.get("paxos", "west")["status"]["changes"]["pending"][0]["confirmation"]
            .as_str()
            .map(str::to_owned)
    });
    test.kubectl(&["annotate", "paxos", "west", &format!("synod.dev/confirm={confirmation}")]);
    test.wait_log("west", 3);
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_three_sites_take_turns_and_survive_the_loss_of_one() {
    let test = Test::new("sites");
    spread(&test);
    let load = Load::follow_pods(&test);

    // A deletion is an eviction that no budget can refuse, so only the permit keeps the quorum.
    let drained = ["log-0", "west-0", "north-0"];
    let drains = pause_of_restarts(&test, &load, &drained, || {
        test.kubectl(&[&["delete", "pod", "--wait=false"][..], &drained].concat());
    });
    let release = pause_of_restarts(&test, &load, &PODS, || {
        let change = json!({ "spec": { "template": { "metadata": { "labels": { "release": "2" } } } } });
        SITES.iter().for_each(|(site, _)| test.patch("paxos", site, &change));
    });
    let partition = pause_of_partition(&test, &load);
    continue_without_primary(&test);
    println!("longest pauses: drains {drains} ms, release {release} ms, partition {partition} ms");

    load.finish(&test, &PODS[2..]);
    assert!(drains <= 2_000 && release <= 2_000, "{drains} ms, {release} ms");
    assert!(partition <= 3 * ELECTION_TIMEOUT_MS, "{partition} ms");
}
