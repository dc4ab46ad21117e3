//! Three sites with 2+2+1 voters, in one Kubernetes cluster.

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::{Load, now_ms};

use super::{start_reader, wait_true, writer};
use crate::guides::Reader;

const EAST: &str = "orders";
const WEST: &str = "orders-west";
const NORTH: &str = "orders-north";
const SITES: [(&str, u32); 3] = [(EAST, 2), (WEST, 2), (NORTH, 1)];
const PODS: [&str; 5] = ["orders-0", "orders-1", "orders-west-0", "orders-west-1", "orders-north-0"];
/// The default election timeout.
const ELECTION_TIMEOUT_MS: u64 = 1_000;

fn manifest(test: &Test, name: &str, replicas: u32, sites: &Value) -> String {
    let template = json!({ "spec": { "containers": [writer(test)] } });
    let spec =
        json!({ "replicas": replicas, "storage": { "size": "64Mi" }, "template": template, "sites": sites });
    let site = json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster", "metadata": { "name": name }, "spec": spec });
    site.to_string()
}

fn wait_settled(test: &Test) {
    for kind in ["Ready", "SiteRedundant"] {
        SITES.iter().for_each(|(site, _)| wait_true(test, site, kind));
    }
}

/// Creates the three sites, and returns their `spec.sites`.
fn spread(test: &Test) -> Value {
    test.install_operator();
    test.apply(&manifest(test, EAST, 2, &Value::Null));
    test.wait_log(EAST, 2);
    let list = SITES.map(|(name, voters)| json!({ "name": name, "voters": voters }));
    let sites = json!({ "logId": test.get("paxos", EAST)["status"]["clusterId"], "list": list });
    for (name, voters) in SITES {
        if name != EAST {
            test.apply(&test.plugin(&["admin", "site", "ca", EAST, "--for", name]));
        }
        test.apply(&manifest(test, name, voters, &sites));
    }
    wait_settled(test);
    sites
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

/// Disconnects the pods of a site, the followers first, so that an election begins only when the whole site is gone.
fn isolate(test: &Test, site: &str) -> Vec<String> {
    let mut pods = pods_of(site);
    let leader = test.leader(site);
    pods.sort_by_key(|pod| *pod == leader);
    pods.iter().for_each(|pod| test.local().isolate_pod(&test.namespace, pod).unwrap());
    pods
}

/// Ends a site as a fire would: it falls silent, and its pods, volumes and Secrets are gone.
fn destroy(test: &Test, site: &str) {
    for pod in isolate(test, site) {
        test.local().kill_container(&test.namespace, &pod, "synod").unwrap();
    }
    test.kubectl(&["delete", "paxos", site]);
    let label = format!("--selector=synod.dev/cluster={site}");
    test.kubectl(&["delete", "statefulset", site, "--ignore-not-found"]);
    test.kubectl(&["delete", "pod", &label, "--force", "--grace-period=0"]);
    test.kubectl(&["delete", "pvc,secret", &label]);
}

fn pods_of(site: &str) -> Vec<String> {
    PODS.into_iter().filter(|pod| pod.rsplit_once('-').unwrap().0 == site).map(String::from).collect()
}

/// The longest pause of appends when `fault` hits the primary site, which has the leader.
fn pause_of_loss(test: &Test, load: &Load, fault: impl FnOnce()) -> u64 {
    let leads_at_primary = |seen_from| pods_of(EAST).contains(&test.leader(seen_from));
    test.wait("a leader at the primary site", 300, || leads_at_primary(EAST).then_some(()));
    let began = now_ms();
    fault();
    test.wait("a leader at another site", 120, || (!leads_at_primary(WEST)).then_some(()));
    load.wait_for_progress(test);
    load.longest_gap(began, now_ms())
}

/// Loses the primary site, rebuilds it, loses it again, and drops it. Returns the pause of the first loss.
fn follow_guide_after_losses(test: &Test, load: &Load, reader: &mut Reader, sites: &Value) -> u64 {
    std::fs::write(reader.folder.join("orders.yaml"), manifest(test, EAST, 2, sites)).unwrap();
    let pause = pause_of_loss(test, load, || destroy(test, EAST));
    reader.follow_section("After the loss of a site", str::to_owned);
    reader.follow_section("Rebuild the site", str::to_owned);
    wait_settled(test);
    destroy(test, EAST);
    reader.follow_section("Drop the site", str::to_owned);
    test.wait_log(WEST, 3);
    pause
}

fn entries(test: &Test) -> String {
    test.exec(PODS[4], "synod", &["synod", "read", "--payload-only"])
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_three_sites_take_turns_and_survive_losses_as_the_guide_says() {
    let test = Test::new("sites");
    let sites = spread(&test);
    let mut reader = start_reader(&test, &["east", "west", "north"].map(|context| (context, &test)));
    let load = Load::follow_pods(&test);

    // A deletion is an eviction that no budget can refuse, so only the permit keeps the quorum.
    let drained = [PODS[0], PODS[2], PODS[4]];
    let drains = pause_of_restarts(&test, &load, &drained, || {
        test.kubectl(&[&["delete", "pod", "--wait=false"][..], &drained].concat());
    });
    let release = pause_of_restarts(&test, &load, &PODS, || {
        let change = json!({ "spec": { "template": { "metadata": { "labels": { "release": "2" } } } } });
        SITES.iter().for_each(|(site, _)| test.patch("paxos", site, &change));
    });
    let partition = pause_of_loss(&test, &load, || drop(isolate(&test, EAST)));
    pods_of(EAST).iter().for_each(|pod| test.local().reconnect_pod(&test.namespace, pod).unwrap());
    wait_settled(&test);
    load.assert_no_failures_so_far();
    let destruction = follow_guide_after_losses(&test, &load, &mut reader, &sites);
    println!(
        "longest pauses in ms: drains {drains}, release {release}, partition {partition}, destruction {destruction}"
    );
    load.wait_for_progress(&test);
    // The writers of a destroyed site fail with it.
    load.verify(&test, &PODS[2..]).assert_no_loss();

    let before = entries(&test);
    destroy(&test, WEST);
    reader.follow_section("Recover a lost quorum", str::to_owned);
    test.wait_log(NORTH, 3);
    assert!(entries(&test).starts_with(&before), "the recovered log lacks entries that its survivor had");
    assert!(drains.max(release) <= 2_000, "{drains} ms, {release} ms");
    assert!(partition.max(destruction) <= 3 * ELECTION_TIMEOUT_MS, "{partition} ms, {destruction} ms");
}
