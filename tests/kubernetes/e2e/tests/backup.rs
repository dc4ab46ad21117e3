//! Continuous backup to an S3 server in a pod, and restores from it (docs: operate/backup.md).

use std::process::Command;
use std::time::Instant;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::{Load, now_ms};
use synod_e2e::s3::{ENCRYPTION_KEY, INTERVAL_MS, S3Server, SECRET_KEY, secrets};
use synod_e2e::synod::{PODS, log_manifest, wait_event};

use super::restore::identities;

/// Runs a command of the plugin as a user types it, and prints and returns its output.
pub(super) fn run(test: &Test, command: &str) -> String {
    try_run(test, command).unwrap()
}

/// As [`run`], for a command that must fail with this advice.
pub(super) fn assert_fails(test: &Test, command: &str, advice: &str) {
    assert!(try_run(test, command).unwrap_err().contains(advice), "{advice}");
}

fn try_run(test: &Test, command: &str) -> Result<String, String> {
    let started = Instant::now();
    let (succeeded, output) =
        test.shell(&format!("timeout 600 kubectl synod {command} -n {}", test.namespace));
    println!("$ kubectl synod {command}\n{output}({:?})", started.elapsed());
    if succeeded { Ok(output) } else { Err(output) }
}

/// Creates the log `log` with one member, a backup, and the archived entry `one`.
pub(super) fn small_log(name: &str) -> (Test, S3Server) {
    let (test, s3) = (Test::new(name), S3Server::start(name));
    test.install_operator();
    test.apply(&secrets());
    apply_small_log(&test, &s3, "{ifEmpty: Create}");
    test.wait_log("log", 1);
    append_and_flush(&test, "one");
    (test, s3)
}

pub(super) fn apply_small_log(test: &Test, s3: &S3Server, restore_from: &str) {
    test.apply_log("log", 1, &format!(", backup: {}, restoreFrom: {restore_from}", s3.backup()));
}

pub(super) fn append_and_flush(test: &Test, entry: &str) {
    test.append("log-0", &[entry]);
    test.plugin(&["admin", "backup", "log", "--now"]);
}

/// Deletes a PaxosCluster with its volumes.
pub(super) fn destroy(test: &Test, name: &str) {
    test.kubectl(&["delete", "paxos", name, "--cascade=foreground"]);
    test.kubectl(&["delete", "pvc", "-l", &format!("synod.dev/cluster={name}")]);
}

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

    /// Applies the namespace, its Secrets and the log.
    fn apply(&self, restore_from: Value) {
        let journal = json!({ "name": "journal", "image": self.test.image("journal"), "args": ["run"] });
        let mut spec = json!({
            "storage": { "size": "64Mi" },
            "template": { "spec": { "containers": [journal] } },
            "backup": self.s3.backup(),
        });
        if restore_from.is_object() {
            spec["restoreFrom"] = restore_from;
        }
        let labels = json!({ "pod-security.kubernetes.io/enforce": "baseline" });
        let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": self.test.namespace, "labels": labels } });
        let log = json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster", "metadata": { "name": "log" }, "spec": spec });
        self.test.apply(&format!("{namespace}\n{}\n{log}", secrets()));
    }

    /// Kills all members at once, and deletes their namespace. Returns when they stopped, in milliseconds since 1970.
    fn kill_and_destroy(&self) -> u64 {
        let test = &self.test;
        let pids =
            PODS.map(|pod| test.local().container(&test.namespace, pod, "synod").unwrap().pid.to_string());
        let signal =
            |name: &str| assert!(Command::new("kill").arg(name).args(&pids).status().unwrap().success());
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
        self.wait_until_destroyed();
        disaster_ms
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

    /// Waits until the log `old` is restored under a new id.
    fn wait_until_restored(&self, old: &Value) {
        self.test.wait_log("log", 3);
        let status = self.test.wait_condition("Bootstrapped", "Restored", "")["status"].take();
        assert!(status["restore"]["sourceClusterId"] == *old && status["clusterId"] != *old, "{status}");
    }

    fn id(&self) -> Value {
        self.test.get("paxos", "log")["status"]["clusterId"].take()
    }
}

#[test]
#[ignore = "suite: e2e"]
fn one_manifest_restores_a_deleted_namespace() {
    let (log, load) = BackedUpLog::start("disaster");
    let (test, old) = (&log.test, log.id());
    test.kubectl(&["delete", "namespace", &test.namespace, "--wait=false"]);
    log.wait_until_destroyed();
    log.apply(Value::Null);
    test.wait_condition("Stalled", "ArchiveExists", old.as_str().unwrap());
    log.apply(json!({ "ifEmpty": "Create" }));
    run(test, "admin promote log --force");
    log.wait_until_restored(&old);
    wait_event(test, "was restored");
    load.wait_for_progress(test);
    // The members upload the rest when they stop.
    load.verify(test, &PODS).assert_no_loss();
    test.wait_condition("BackupReady", "AsDesired", "");
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn one_manifest_survives_three_hard_disasters() {
    let (log, load) = BackedUpLog::start("killed");
    let test = &log.test;
    let disasters = [1, 2, 3].map(|number| {
        let old = log.id();
        (0..6).for_each(|_| load.wait_for_progress(test));
        let disaster_ms = log.kill_and_destroy();
        log.apply(json!({ "ifEmpty": "Create" }));
        log.wait_until_restored(&old);
        load.wait_for_progress(test);
        test.wait_condition("BackupReady", "AsDesired", "");
        println!("disaster {number}: {} ms without appends", load.longest_gap(disaster_ms, now_ms()));
        disaster_ms
    });
    // One member, so that a lost entry is counted once.
    let result = load.verify_with(test, &PODS[..1], |outcomes, logs| {
        let lost = outcomes
            .acknowledged
            .iter()
            .filter(|entry| logs[0].get(entry.index as usize - 1) != Some(&entry.sha256));
        let ages = lost.filter_map(|entry| disasters.iter().map(|at| at.abs_diff(entry.at_ms)).min());
        let oldest = ages.max().unwrap_or(0);
        println!("the oldest lost entry is from {oldest} ms before its disaster");
        assert!(oldest <= INTERVAL_MS + 2_000);
    });
    assert_eq!(result.duplicated, 0);
    assert!(PODS[1..].iter().all(|pod| test.log(pod) == test.log(PODS[0])));
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn lost_volumes_are_restored_in_place_and_a_choice_counts_once() {
    let (test, s3) = &small_log("in-place");
    append_and_flush(test, "bad");
    let before = test.get("paxos", "log");
    let old = before["status"]["clusterId"].as_str().unwrap();
    assert_fails(test, "admin restore log --in-place", "may have the log");
    test.empty_disk("log-0");
    test.wait_any_condition("--in-place", 120);
    assert!(test.why().contains("s3://backups/synod") && run(test, "admin archives log").contains(old));
    run(test, "admin restore log --in-place --until-index 1 --force");
    assert_eq!(test.get("paxos", "log")["spec"], before["spec"]);
    append_and_flush(test, "two");

    destroy(test, "log");
    let store =
        format!("--url s3://backups/synod --endpoint {} --credentials s3 --encryption keys", s3.endpoint());
    assert_eq!(run(test, &format!("admin archives log {store} -o json")).matches("\"lineage\"").count(), 2);
    assert_fails(test, &format!("admin archives other {store}"), "no archive");
    // As if that choice had been left in Git.
    apply_small_log(test, s3, &format!("{{clusterId: {old}, until: {{index: 1}}}}"));
    run(test, "admin promote log --force");
    assert_eq!(test.test_entries("log-0"), ["one", "two"]);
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
    assert!(run(test, "admin backup log --now").contains("every entry up to index"));
    assert!(run(test, "admin backup log").contains("Restorable"));

    run(test, &format!("admin restore log --to copy --until-time {} --apply", time.trim()));
    assert!(test.log("log-0").starts_with(&test.log("copy-2")), "the copy is a prefix of the original");
    test.append("copy-1", &["in the copy"]);
    assert_eq!(test.test_entries("copy-0"), ["good", "in the copy"]);
    assert_eq!(test.test_entries("log-0"), ["good", "bad"]);
    assert_eq!(identities(test), before);
    load.finish(test, &PODS);
}

#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn failing_store_is_reported_without_its_credentials() {
    let (log, load) = BackedUpLog::start("outage");
    let (test, store) = (&log.test, &log.s3.test);
    // New connections are refused, and the open ones hang.
    store.kubectl(&["label", "pod", "s3", "app-"]);
    store.local().isolate_pod(&store.namespace, "s3").unwrap();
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
    store.local().reconnect_pod(&store.namespace, "s3").unwrap();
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
        ("backup: {url: 's3://b', keep: 0d}", "more than zero"),
        ("backup: {url: 's3://b', keep: 30m}", "at least 1h"),
        ("backup: {url: 's3://b', keep: 15M}", "ambiguous"),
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
