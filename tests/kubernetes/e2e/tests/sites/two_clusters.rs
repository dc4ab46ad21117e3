//! The guide's move between two Kubernetes clusters, under writers, workers and a lock holder.

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::{Load, now_ms};

use super::gateway::{Gateway, domain};
use super::{start_reader, wait_true, writer};
use crate::second_cluster::SecondCluster;

/// A writer, and a worker for which every entry is a job.
fn template(test: &Test) -> Value {
    let synod = |name: &str, args: &[&str]| json!({ "name": name, "image": test.image("synod-sidecar"), "args": args });
    let worker = synod("worker", &["queue", "work", "jobs", "--timeout=1m", "--", "synod", "--version"]);
    json!({ "spec": { "containers": [writer(test), worker] } })
}

fn synod_json(test: &Test, pod: &str, args: &[&str]) -> Value {
    let output = test.exec(pod, "synod", &[&["synod"], args, &["-o", "json"]].concat());
    serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"))
}

/// Holds a lock in a pod of the new site, from its start until that pod ends, and returns its token before the votes move.
fn hold_lock(west: &Test) -> (std::process::Child, Value) {
    wait_true(west, "orders-west", "Ready");
    let hold = ["synod", "lock", "run", "held", "--", "synod", "read", "--follow", "--type=none"];
    let mut holder =
        west.local().exec_on_node(&west.namespace, "orders-west-0", "synod", &hold).unwrap().command;
    let holder = holder.spawn().unwrap();
    let token = west.wait("the lock", 60, || lock_token(west));
    (holder, token)
}

fn lock_token(west: &Test) -> Option<Value> {
    let arguments =
        ["exec", "orders-west-1", "-c", "synod", "--", "synod", "lock", "get", "held", "-o", "json"];
    let lock: Value = serde_json::from_str(&west.try_kubectl(&arguments).ok()?).ok()?;
    Some(lock["lock"]["token"].clone()).filter(|token| !token.is_null())
}

/// The holder's token while the old site has the votes, and after that site has left the log.
fn tokens_around_the_move(west: &Test) -> [Option<Value>; 2] {
    let (mut holder, before) = hold_lock(west);
    west.wait("the old site to leave", 900, || {
        let status = &west.find("paxos", "orders-west")?["status"];
        (status["voters"] == 3 && status["remoteMembers"].is_null()).then_some(())
    });
    let after = lock_token(west);
    drop(holder.kill().and_then(|()| holder.wait()));
    [Some(before), after]
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_log_moves_to_another_cluster_as_the_guide_says() {
    let second = SecondCluster::up("west", |shared| shared);
    let east = Test::new("move");
    let west = east.twin_on(second.0.clone());
    east.install_operator();
    west.install_operator();
    let _gateways = [Gateway::start(&east, &west, "orders-west"), Gateway::start(&west, &east, "orders")];
    let queues = json!([{ "name": "jobs", "allEntries": true, "start": { "at": "Beginning" } }]);
    let (template, storage) = (template(&east), "storage: {size: 1Gi}");
    east.apply(&format!(
        "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: orders}}, \
         spec: {{replicas: 3, {storage}, template: {template}, queues: {queues}}}}}"
    ));
    east.wait_log("orders", 3);
    let id = east.get("paxos", "orders")["status"]["clusterId"].clone();
    let mut load = Load::follow_pods(&east);
    load.also_follow_pods(&west);

    let began = now_ms();
    let known = |text: &str| {
        text.replace("east.example.com", &domain(&west, "orders"))
            .replace("west.example.com", &domain(&east, "orders-west"))
            .replace(storage, &format!("{storage}\n  template: {template}\n  queues: {queues}"))
    };
    let mut reader = start_reader(&east, &[("east", &east), ("west", &west)]);
    let [before, after] = std::thread::scope(|scope| {
        let tokens = scope.spawn(|| tokens_around_the_move(&west));
        reader.follow_section("Add a site", known);
        reader.follow_section("Move the log", known);
        tokens.join().unwrap()
    });
    west.wait_log("orders-west", 3);
    load.wait_for_progress(&west);
    let pause = load.longest_gap(began, now_ms());
    println!("longest pause of the move: {pause} ms; the lock's token: {before:?}, then {after:?}");

    let result = load.verify(&west, &["orders-west-0", "orders-west-2"]);
    result.assert_no_failures();
    assert_eq!((&west.get("paxos", "orders-west")["status"]["clusterId"], before), (&id, after));
    west.wait("the workers to finish those entries", 300, || {
        let queue = &synod_json(&west, "orders-west-0", &["queue", "get", "jobs"])["queue"];
        assert_eq!(queue["dead_letters"], 0, "{queue}");
        (queue["acknowledged"].as_u64()? >= result.acknowledged as u64).then_some(())
    });
    assert!(pause <= 1_000, "{pause} ms");
}
