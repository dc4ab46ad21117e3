//! Continuous backup to an S3 server in a pod, and restores from it (docs: guides/backup.md).

use std::process::Command;
use std::time::Instant;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::{Load, now_ms};
use synod_e2e::s3::S3Server;
use synod_e2e::synod::{PODS, log_manifest, wait_event};

use super::restore::identities;

const INTERVAL_MS: u64 = 1_000;
const SECRET_KEY: &str = "not-for-the-logs";
const ENCRYPTION_KEY: &str = "5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5";

/// The log `log` with the journal as its application and an encrypted backup.
struct BackedUpLog {
    test: Test,
    s3: S3Server,
}

impl BackedUpLog {
    /// Creates the log, and starts writers in two of its pods.
    fn start(name: &str) -> (BackedUpLog, Load) {
        let log = BackedUpLog { test: Test::new(name), s3: S3Server::start(name) };
        log.test.install_operator();
        log.apply(json!({ "ifEmpty": "Create" }));
        log.test.wait_log("log", 3);
        let load = Load::start(&log.test, &PODS[..2]);
        log.test.wait_condition("BackupReady", "AsDesired", "s3://backups/synod");
        (log, load)
    }

    /// Applies one manifest with the namespace, its Secrets and the log.
    fn apply(&self, restore_from: Value) {
        let secret = |name: &str, data: Value| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data });
        let journal = json!({ "name": "journal", "image": self.test.image("journal"), "args": ["run"] });
        let mut spec = json!({
            "storage": { "size": "64Mi" },
            "template": { "spec": { "containers": [journal] } },
            "backup": {
                "url": "s3://backups/synod", "endpoint": self.s3.endpoint(), "interval": format!("{INTERVAL_MS}ms"),
                "credentials": { "secretName": "s3" }, "encryption": { "secretName": "keys" },
            },
        });
        if restore_from.is_object() {
            spec["restoreFrom"] = restore_from;
        }
        let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
        let items = json!([
            { "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": self.test.namespace, "labels": labels } },
            secret("s3", json!({ "AWS_ACCESS_KEY_ID": "synod", "AWS_SECRET_ACCESS_KEY": SECRET_KEY })),
            secret("keys", json!({ "first": ENCRYPTION_KEY })),
            { "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster", "metadata": { "name": "log" }, "spec": spec },
        ]);
        self.test.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string());
    }

    /// Waits until the namespace and the volumes of its PVCs are gone.
    fn wait_until_destroyed(&self) {
        let Test { namespace, .. } = &self.test;
        self.test.wait("the end of the namespace and its volumes", 240, || {
            let left = self.test.kubectl(&["get", "namespaces,pv", "-o", "wide"]);
            (!left.contains(&format!("{namespace} ")) && !left.contains(&format!("{namespace}/")))
                .then_some(())
        });
    }

    /// Applies the first day's manifest again, and waits until it has restored the log `old` under a new id.
    fn restore(&self, old: &Value) {
        let started = Instant::now();
        self.apply(json!({ "ifEmpty": "Create" }));
        self.test.wait_log("log", 3);
        let status = self.test.wait_condition("Bootstrapped", "Restored", "")["status"].take();
        println!("restored with three voters after {:?}: {}", started.elapsed(), status["restore"]);
        assert!(status["restore"]["sourceClusterId"] == *old && status["clusterId"] != *old, "{status}");
    }

    fn id(&self) -> Value {
        self.test.get("paxos", "log")["status"]["clusterId"].take()
    }

    /// Runs a command of the plugin as a user types it, and prints and returns its output.
    fn run(&self, command: &str) -> String {
        let started = Instant::now();
        let (succeeded, output) =
            self.test.shell(&format!("kubectl synod {command} -n {}", self.test.namespace));
        println!("$ kubectl synod {command}\n{output}({:?})", started.elapsed());
        assert!(succeeded, "{command}");
        output
    }
}

#[test]
#[ignore = "suite: e2e"]
fn one_manifest_restores_a_deleted_namespace() {
    let (log, load) = BackedUpLog::start("disaster");
    let (test, old) = (&log.test, log.id());
    test.kubectl(&["delete", "namespace", &test.namespace, "--wait=false"]);
    log.wait_until_destroyed();
    log.restore(&old);
    load.wait_for_progress(test);
    // The members upload the rest when they stop.
    load.verify(test, &PODS).assert_no_loss();
    test.wait_condition("BackupReady", "AsDesired", "");
}

#[test]
#[ignore = "suite: e2e"]
fn killed_members_lose_at_most_the_last_interval() {
    let (log, load) = BackedUpLog::start("killed");
    let (test, old) = (&log.test, log.id());
    (0..6).for_each(|_| load.wait_for_progress(test));
    let pids = PODS.map(|pod| test.cluster.container(&test.namespace, pod, "synod").unwrap().pid.to_string());
    let signal = |name: &str| assert!(Command::new("kill").arg(name).args(&pids).status().unwrap().success());
    // Frozen until their pods are terminating, so that they neither handle SIGTERM nor are restarted.
    signal("-STOP");
    let disaster_ms = now_ms();
    test.kubectl(&["delete", "namespace", &test.namespace, "--wait=false"]);
    for pod in PODS {
        test.wait("a terminating pod", 60, || {
            test.get("pod", pod)["metadata"].get("deletionTimestamp").map(drop)
        });
    }
    signal("-KILL");
    log.wait_until_destroyed();

    log.apply(Value::Null);
    test.wait_condition("Stalled", "ArchiveExists", old.as_str().unwrap());
    test.why();
    log.restore(&old);
    wait_event(test, "was restored");
    load.wait_for_progress(test);
    let result = load.verify_with(test, &PODS, |outcomes, logs| {
        let is_kept =
            |index: u64, digest: &String| logs.iter().all(|log| log.get(index as usize - 1) == Some(digest));
        let lost = outcomes.acknowledged.iter().filter(|entry| !is_kept(entry.index, &entry.sha256));
        let ages: Vec<i64> =
            lost.map(|entry| disaster_ms.cast_signed() - entry.at_ms.cast_signed()).collect();
        println!(
            "lost {} entries, the oldest from {:?} ms before the disaster",
            ages.len(),
            ages.iter().max()
        );
        assert!(ages.iter().all(|age| age.unsigned_abs() <= INTERVAL_MS + 2_000), "{ages:?}");
    });
    assert_eq!(result.duplicated, 0);
}

#[test]
#[ignore = "suite: e2e"]
fn restore_to_a_time_before_a_bad_entry_runs_beside_the_original() {
    let (log, load) = BackedUpLog::start("pitr");
    let (test, before) = (&log.test, identities(&log.test));
    test.append("log-0", &["good"]);
    let (_, time) = test.shell("date -u +%FT%T.%6NZ");
    test.append("log-0", &["bad"]);
    load.wait_for_progress(test);
    assert!(log.run("backup log --now").contains("every entry up to index"));
    assert!(log.run("backup log").contains("Restorable"));

    log.run(&format!("restore log --to copy --until-time {} --apply", time.trim()));
    assert!(test.log("log-0").starts_with(&test.log("copy-2")), "the copy is a prefix of the original");
    test.append("copy-1", &["in the copy"]);
    assert_eq!(test.test_entries("copy-0"), ["good", "in the copy"]);
    assert_eq!(test.test_entries("log-0"), ["good", "bad"]);
    assert_eq!(identities(test), before);
    load.finish(test, &PODS);
}

#[test]
#[ignore = "suite: e2e"]
fn planned_switchover_to_a_standby_loses_nothing() {
    let (log, mut load) = BackedUpLog::start("switch");
    let test = &log.test;
    assert!(log.run("restore log --to next --standby --with-application --apply").contains("is a standby"));
    load.wait_for_progress(test);
    test.patch("paxos", "next", &json!({ "spec": { "restoreFrom": { "standby": false } } }));
    test.wait("the standby to wait for its source", 120, || {
        (test.get("paxos", "next")["status"]["restore"]["phase"] == "WaitingForSource").then_some(())
    });
    load.wait_for_progress(test);

    let stopped = Instant::now();
    test.kubectl(&["scale", "paxos/log", "--replicas=0"]);
    test.wait("an append to the standby", 150, || {
        test.try_kubectl(&["exec", "next-0", "-c", "synod", "--", "synod", "append", "after"]).ok()
    });
    println!("the standby accepted an append {:?} after the source was scaled to 0", stopped.elapsed());
    log.run("promote next");
    load.abandon_writers();
    load.verify(test, &["next-0", "next-1", "next-2"]).assert_no_loss();
}

#[test]
#[ignore = "suite: e2e"]
fn failing_store_is_reported_without_its_credentials() {
    let (log, load) = BackedUpLog::start("outage");
    let (test, store) = (&log.test, &log.s3.test);
    // New connections are refused, and the open ones hang.
    store.kubectl(&["label", "pod", "s3", "app-"]);
    store.cluster.isolate_pod(&store.namespace, "s3").unwrap();
    let started = Instant::now();
    test.wait_condition("BackupReady", "BackupFailing", "cannot archive to s3://backups/synod");
    println!("reported after {:?}", started.elapsed());
    assert!(test.why().contains("BackupFailing"));
    wait_event(test, "NotBackupReady");
    load.wait_for_progress(test);

    let folder = tempfile::tempdir().unwrap();
    let bundle = folder.path().join("bundle");
    test.plugin(&["report", "log", "--to", bundle.to_str().unwrap()]);
    for file in std::fs::read_dir(&bundle).unwrap().map(|file| file.unwrap().path()) {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(!text.contains(SECRET_KEY) && !text.contains(ENCRYPTION_KEY), "{}", file.display());
    }
    store.cluster.reconnect_pod(&store.namespace, "s3").unwrap();
    store.kubectl(&["label", "pod", "s3", "app=s3"]);
    test.wait_condition("BackupReady", "AsDesired", "");
    load.finish(test, &PODS);
}

#[test]
#[ignore = "suite: e2e"]
fn invalid_backups_and_restores_are_rejected_with_advice() {
    let test = Test::new("bad-backup");
    test.install_operator();
    for (fields, advice) in [
        ("backup: {url: 'file:///backups'}", "must be s3://BUCKET/PATH"),
        ("backup: {url: 's3://me:secret@backups'}", "put credentials in the Secret"),
        ("backup: {url: 's3://b', endpoint: 's3.example.com'}", "endpoint must be a URL"),
        ("backup: {url: 's3://b', interval: 2h}", "from 100ms to 1h"),
        ("backup: {url: 's3://b', keep: 0d}", "hours or days"),
        ("restoreFrom: {}", "restoreFrom needs a url"),
        (
            "restoreFrom: {url: 's3://b', until: {index: 1, time: '2026-12-24T14:00:00Z'}}",
            "either index or time",
        ),
        ("restoreFrom: {url: 's3://b', standby: true, ifEmpty: Create}", "contradicts standby"),
    ] {
        test.assert_rejected("bad", &log_manifest("bad", 3, &format!(", {fields}")), advice);
    }
}
