//! Standbys: switchover, failover and demotion (docs: operate/backup.md, "Keep a standby, and switch over").

use std::time::Duration;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::{Load, now_ms};
use synod_e2e::s3::{S3Server, secrets};
use synod_e2e::synod::{PODS, log_manifest};

use super::backup::{append_and_flush, apply_small_log, assert_fails, destroy, run, small_log};
use super::remote::Remote;

/// Longer than the silence after which a restore under the source's name takes over.
const LONG_OUTAGE: Duration = Duration::from_secs(200);

fn assert_demoted(test: &Test) {
    test.wait_condition("Available", "Demoted", "");
    let append = ["exec", "log-0", "-c", "synod", "--", "synod", "append", "--timeout=10s", "fork"];
    let error = test.try_kubectl(&append).unwrap_err().to_string();
    assert!(error.to_lowercase().contains("demoted"), "{error}");
}

/// Restarts the member of a log of one.
fn restart(test: &Test) {
    test.kubectl(&["delete", "pod", "log-0"]);
    let wait = ["exec", "log-0", "--", "synod", "wait", "--for", "leader"];
    test.wait("the member", 120, || test.try_kubectl(&wait).ok());
}

/// Waits until the standby `next` has replayed this index, and returns its `status.restore`.
fn wait_for_standby(test: &Test, index: u64) -> Value {
    test.wait(&format!("a standby at index {index}"), 180, || {
        let restore = test.get("paxos", "next")["status"]["restore"].take();
        (restore["phase"] == "Following" && restore["progress"]["index"] == index).then_some(restore)
    })
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn switchover_and_back_under_remote_writers_loses_nothing() {
    let remote = Remote { log: Test::new("east"), clients: Test::new("switch-app") };
    let (east, west, s3) = (&remote.log, &Test::new("west"), S3Server::start("switch"));
    let account = json!({ "namespace": remote.clients.namespace, "name": "default" });
    let grant = json!({ "name": "writers", "serviceAccounts": [account], "allow": ["read", "append"] });
    let fields =
        format!(", backup: {}, restoreFrom: {{ifEmpty: Create}}, access: {{grants: [{grant}]}}", s3.backup());
    let manifest = log_manifest("log", 3, &fields);
    east.install_operator();
    [east, west].iter().for_each(|site| site.apply(&secrets()));
    east.apply(&manifest);
    east.wait_log("log", 3);
    let spec = east.get("paxos", "log")["spec"].take();
    let move_writers = |site: &Test| {
        let mut writers = remote.deployment(2, "20");
        writers["spec"]["template"]["metadata"]["labels"]["synod.dev/log-namespace"] = json!(site.namespace);
        remote.apply_injected(
            &serde_json::from_str(&writers.to_string().replace("--timeout=120", "--timeout=10")).unwrap(),
        );
    };
    move_writers(east);
    let load = Load::follow_pods(&remote.clients);
    let mut standby: Value =
        serde_json::from_str(&east.plugin(&["admin", "restore", "log", "--to=log", "--standby", "-o=json"]))
            .unwrap();
    standby["metadata"]["namespace"] = json!(west.namespace);
    west.apply(&standby.to_string());

    for (from, to) in [(east, west), (west, east)] {
        let started_ms = now_ms();
        run(from, &format!("admin switchover log --to log --to-namespace {}", to.namespace));
        move_writers(to);
        load.wait_for_progress(to);
        println!("to {}: {} ms without appends", to.namespace, load.longest_gap(started_ms, now_ms()));
        east.apply(&manifest);
        to.wait_log("log", 3);
        to.wait_condition("BackupReady", "AsDesired", &to.namespace);
        assert_demoted(from);
    }
    assert_eq!(east.get("paxos", "log")["spec"], spec);
    load.wait_for_progress(east);
    remote.scale_writers(0);
    load.verify(east, &PODS).assert_no_loss();
}

#[test]
#[ignore = "suite: e2e"]
fn interrupted_switchover_is_aborted_or_continued() {
    let (test, s3) = &small_log("interrupted");
    run(test, "admin restore log --to next --standby --apply");
    let successor = wait_for_standby(test, 1)["newClusterId"].take();
    let mut backup = s3.backup();
    backup["credentials"]["secretName"] = "missing".into();
    test.patch("paxos", "next", &json!({ "spec": { "backup": backup } }));
    assert_fails(test, "admin switchover log --to next", "needs the Secret missing");
    test.patch("paxos", "next", &json!({ "spec": { "backup": s3.backup() } }));

    let prepare = || {
        test.exec(
            "log-0",
            "synod",
            &["synod", "admin", "demotion", "prepare", "--successor", successor.as_str().unwrap()],
        )
    };
    prepare();
    assert_demoted(test);
    run(test, "admin switchover log --abort");
    test.append("log-0", &["two"]);
    wait_for_standby(test, 2);
    prepare();
    run(test, "admin switchover log --to next");
    assert!(run(test, "admin switchover log --to next").contains("has taken over"));
    assert_fails(test, "admin switchover log --abort", "too late");
    assert_fails(test, "admin resume log", "--force");
    restart(test);
    assert_demoted(test);
    test.append("next-0", &["three"]);

    // On the way back the command is killed, and a GitOps controller creates the deleted cluster first.
    let (namespace, old) = (&test.namespace, test.get("paxos", "log")["metadata"]["uid"].take());
    test.shell(&format!(
        "kubectl-synod admin switchover next --to log -n {namespace} & \
         kubectl -n {namespace} wait pvc/data-log-0 --for=jsonpath={{.metadata.deletionTimestamp}} --timeout=120s; kill $!"
    ));
    test.wait("the end of the old cluster", 120, || {
        test.find("paxos", "log").is_none_or(|log| log["metadata"]["uid"] != old).then_some(())
    });
    test.get("configmap", "log-synod-manifest");
    apply_small_log(test, s3, "{ifEmpty: Create}");
    test.wait_condition("Stalled", "RestoreBlocked", "");
    run(test, "admin switchover next --to log");
    assert_eq!(test.test_entries("log-0"), ["one", "two", "three"]);
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn standby_follows_a_restored_source_and_takes_over_only_by_force() {
    let (test, s3) = &small_log("failover");
    run(test, "admin restore log --to next --standby --apply");
    destroy(test, "log");
    apply_small_log(test, s3, "{ifEmpty: Create}");
    run(test, "admin promote log --force");
    append_and_flush(test, "two");
    wait_for_standby(test, 2);

    // Neither a restart of the source nor an outage of the store is its end.
    test.patch("paxos", "next", &json!({ "spec": { "restoreFrom": { "standby": false } } }));
    restart(test);
    let set_endpoint =
        |url: &str| test.patch("paxos", "log", &json!({ "spec": { "backup": { "endpoint": url } } }));
    // In this order, the source cannot record in the archive that its backup has moved.
    test.local().isolate_pod(&s3.test.namespace, "s3").unwrap();
    set_endpoint("http://127.0.0.1:1");
    std::thread::sleep(LONG_OUTAGE);
    test.append("log-0", &["three"]);
    test.local().reconnect_pod(&s3.test.namespace, "s3").unwrap();
    wait_for_standby(test, 2);
    assert_fails(test, "admin switchover log --to next", "cannot write its archive");
    assert_fails(test, "admin promote next", "nothing is changed");

    let output = run(test, "admin promote next --force");
    assert!(output.contains("only it has its entries 3 to 3") && output.contains("has no backup"));
    assert_eq!(test.test_entries("next-0"), ["one", "two"]);
    set_endpoint(&s3.endpoint());
    assert_demoted(test);
    assert!(run(test, "admin resume log").contains("entries 3 to 3"));
    test.wait_condition("BackupReady", "AsDesired", "");
    test.append("log-0", &["four"]);
}

#[test]
#[ignore = "suite: e2e"]
fn source_that_returns_after_a_failover_is_demoted() {
    let (test, s3) = &small_log("returns");
    run(test, "admin restore log --to next --standby --with-application --apply");
    test.hibernate();
    assert!(run(test, "admin promote next --force").contains("not reachable"));
    apply_small_log(test, s3, "{ifEmpty: Create}");
    assert_demoted(test);
    assert!(test.why().contains("Forced at index 1"));
    assert_fails(test, "admin switchover next --to log", "not demoted by a completed switchover");
}
