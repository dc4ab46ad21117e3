//! Backup and restore. docs: design/operator-rules.md, "Backup and restore".

use serde_json::{Value, json};
use synod_operator::crd::Verification;
use synod_operator::model::backup::BackupProblem;
use synod_operator::model::names::ClusterId;
use synod_opsim::api::CLUSTER;
use synod_opsim::invariants::why_output;
use synod_opsim::run::Scenario;

use super::{annotate, formed, new, pvc};

pub(super) const OWN: &str = "s3://b/ns/demo";
pub(super) const OTHER: &str = "s3://b/prod/shop";
/// The log whose archive exists before the cluster.
pub(super) const SOURCE: ClusterId = ClusterId([7; 16]);

/// A new cluster with a backup and this `restoreFrom`, and an archive of `entries` in `directory`.
pub(super) fn with_archive(restore_from: Value, directory: &str, entries: u64) -> Scenario {
    let mut s = new(json!({ "backup": { "url": "s3://b" }, "restoreFrom": restore_from }));
    s.members.backups.archives.insert(directory.into(), [(SOURCE, entries)].into());
    s
}

pub(super) fn with_backup() -> Scenario {
    let s = formed(json!({ "backup": { "url": "s3://b" } }));
    assert_eq!(s.condition("BackupReady"), ("True", "AsDesired"));
    s
}

/// Runs the `kubectl annotate` in the message of `Ready`.
pub(super) fn run_advised_annotation(s: &mut Scenario) {
    let ready = s.status()["conditions"]
        .as_array()
        .unwrap()
        .iter()
        .find(|c| c["type"] == "Ready")
        .unwrap()
        .to_string();
    let (_, command) = ready.split_once("`kubectl annotate paxos demo ").expect(&ready);
    let (key, value) = command.split_once(" --overwrite -n ns`").unwrap().0.split_once('=').unwrap();
    annotate(s, CLUSTER, key, value);
}

pub(super) fn fail_store(s: &mut Scenario, reason: &str) {
    let problem =
        BackupProblem { field: "endpoint".into(), reason: reason.into(), message: "no route".into() };
    s.members.backups.outage = Some((problem, s.now));
}

pub(super) fn wait_until_restored(s: &mut Scenario, index: u64) {
    s.run_until(|s| s.condition("Ready") == ("True", "AsDesired"));
    let (status, restore) = (s.status(), &s.status()["restore"]);
    assert_eq!(
        (&restore["phase"], &restore["progress"]["index"]),
        (&json!("Done"), &json!(index)),
        "{status}"
    );
    assert_eq!((&restore["newClusterId"], s.voters().len()), (&status["clusterId"], 3));
    assert_eq!(s.condition("Bootstrapped"), ("True", "Restored"));
    assert!(!s.steps.iter().any(|step| step.starts_with("initialize")), "{:?}", s.steps);
}

#[test]
fn status_follows_the_archive_without_writing_for_each_upload() {
    let mut s = with_backup();
    s.run_for(300);
    assert!(s.writes.len() <= 10, "{:?}", s.writes);
    let (backup, end) = (&s.status()["backup"], s.members.logs[&s.log().unwrap()].end);
    assert_eq!(backup["url"], format!("{OWN}/{}", s.log().unwrap()));
    assert!(backup["ranges"][0]["lastIndex"].as_u64().unwrap() > end / 2, "{backup}");

    let pods = s.pods();
    s.apply(json!({ "backup": { "url": "s3://other" } }));
    assert_eq!((s.condition("BackupReady").0, s.pods()), ("True", pods));
    s.apply(json!({ "replicas": 0 }));
    assert_eq!(s.condition("BackupReady").0, "Unknown");
    assert!(s.status()["backup"]["lastIndex"].as_u64().unwrap() > end, "the positions stay");
    s.apply(json!({ "replicas": 3, "backup": null }));
    // The limit stays, because the archive does.
    let status = s.status().to_string().replace("backup.keep", "");
    assert!(!status.to_lowercase().contains("backup"), "{status}");
}

#[test]
fn failing_store_is_reported_within_a_minute_and_as_the_cause_of_a_full_disk() {
    let mut s = with_backup();
    fail_store(&mut s, "StoreUnavailable");
    s.run_for(10);
    assert_eq!(s.condition("BackupReady").0, "True", "a short failure is no news");
    s.run_for(20);
    assert_eq!(s.condition("BackupReady"), ("False", "BackupFailing"));
    s.assert_message("BackupReady", "demo-0 cannot archive to s3://b/ns/demo: no route");
    s.assert_ready();
    s.writes.clear();
    s.run_for(300);
    assert!(s.writes.len() <= 10, "each error has another text: {:?}", s.writes);

    s.members.disks.values_mut().for_each(|disk| disk.full = true);
    s.run_for(15);
    let why = why_output(&s);
    for part in ["the archive s3://b/ns/demo is behind", "whenBehind to Skip", "(check spec.backup.endpoint)"]
    {
        assert!(why.contains(part), "{part}: {why}");
    }
    s.members.backups.outage = None;
    s.run_for(15);
    assert!(s.condition("BackupReady").0 == "True" && !why_output(&s).contains("the archive s3"));
}

#[test]
fn damage_is_reported() {
    let mut s = with_backup();
    s.members.backups.verification =
        Some(Verification { error: "slots/7 is missing".into(), ..Default::default() });
    s.run_for(12);
    assert_eq!(s.condition("BackupReady"), ("False", "ArchiveDamaged"));
}

#[test]
fn archive_of_the_same_name_waits_for_a_person() {
    for starts_empty in [true, false] {
        let mut s = with_archive(Value::Null, OWN, 30);
        annotate(&mut s, CLUSTER, "synod.dev/ignore-archive", "true");
        s.settle();
        assert_eq!((s.condition("Stalled"), s.log()), (("True", "ArchiveExists"), None));
        assert!(!why_output(&s).contains("NotBootstrapped"), "{}", why_output(&s));
        if starts_empty {
            run_advised_annotation(&mut s);
            s.settle();
            assert_eq!(s.condition("Bootstrapped"), ("True", "Formed"));
        } else {
            s.edit(json!({ "restoreFrom": { "ifEmpty": "Fail" } }));
            wait_until_restored(&mut s, 30);
        }
    }
}

#[test]
fn one_manifest_serves_for_the_first_day_and_for_the_disaster() {
    let mut s = with_archive(json!({ "ifEmpty": "Create" }), OTHER, 30);
    fail_store(&mut s, "StoreUnavailable");
    s.settle();
    assert_eq!((s.condition("Ready"), s.log()), (("False", "StoreUnavailable"), None));
    s.members.backups.outage = None;
    s.run_until(|s| s.condition("Ready").0 == "True");
    assert_eq!(s.steps, ["scale 1", "scale 3", "initialize 0", "initialize 1", "initialize 2"]);

    let mut s = with_archive(json!({ "ifEmpty": "Create" }), OWN, 30);
    s.members.backups.running.insert(SOURCE);
    s.settle();
    assert_eq!((s.condition("Ready"), s.log(), s.pods().len()), (("False", "SourceRunning"), None, 1));
    s.members.backups.running.clear();
    wait_until_restored(&mut s, 30);
    assert_eq!(s.steps[..3], ["scale 1", "restore 0", "settings"]);
}

/// A restore begins with one voter, which is worth a Warning. Its adoption and its first election are not.
#[test]
fn successful_restore_warns_only_about_missing_voters() {
    let mut s = with_archive(json!({}), OWN, 100);
    wait_until_restored(&mut s, 100);
    s.settle();
    assert_eq!(
        s.warnings,
        ["Degraded: VotersMissing: 1 of 3 members vote: drains are blocked until three do"]
    );
}

#[test]
fn restore_survives_lost_status_writes_and_restarts_of_the_operator_and_the_member() {
    let mut s = with_archive(json!({}), OWN, 100);
    let mut has_restarted_member = false;
    for round in 0..270 {
        s.restart_operator();
        if round % 3 == 0 {
            s.reject("PUT", "/status", 503);
        }
        s.reconcile();
        s.clear_rejections();
        if s.status()["restore"]["phase"] == "Restoring" && !has_restarted_member {
            let uid = s.pod_uid(0);
            s.members.stop(&uid);
            has_restarted_member = true;
        }
        s.operator().due = None;
        s.run_for(1);
    }
    s.restart_operator();
    s.run_until(|s| s.condition("Ready").0 == "True");
    assert!(has_restarted_member && s.members.logs.len() == 1);
    wait_until_restored(&mut s, 100);
}

#[test]
fn blocked_restore_names_the_field_and_continues_once_it_is_corrected() {
    let mut s = with_archive(json!({ "until": { "index": 31 } }), OWN, 30);
    s.members.backups.archives.get_mut(OWN).unwrap().insert(ClusterId([8; 16]), 50);
    s.settle();
    s.assert_message("Stalled", "SeveralArchives (check spec.restoreFrom.clusterId)");
    s.apply(json!({ "restoreFrom": { "clusterId": SOURCE.to_string() } }));
    s.assert_message("Stalled", "TargetOutOfRange (check spec.restoreFrom.until)");
    assert!(s.warnings.iter().any(|warning| warning.contains("SeveralArchives")), "{:?}", s.warnings);
    s.apply(json!({ "restoreFrom": { "until": { "index": 12 } } }));
    run_advised_annotation(&mut s);
    wait_until_restored(&mut s, 12);
}

#[test]
fn long_restore_is_not_stalled() {
    let mut s = with_archive(json!({}), OWN, 2_000);
    s.edit(json!({ "progressDeadlineSeconds": 30 }));
    s.run_until(|s| {
        assert_ne!(s.condition("Stalled").0, "True", "{}", s.status());
        s.status()["voters"] == 1
    });
    wait_until_restored(&mut s, 2_000);
}

#[test]
fn removal_of_the_source_cancels_the_restore_and_creates_no_log() {
    let from = json!({ "namespace": "prod", "name": "shop" });
    let mut s = with_archive(from.clone(), OTHER, 300);
    s.run_until(|s| s.status()["restore"]["phase"] == "Restoring");
    s.edit(json!({ "restoreFrom": null }));
    s.run_for(90);
    assert_eq!((s.condition("Stalled"), s.log()), (("True", "RestoreBlocked"), None));
    assert_eq!(s.steps, ["scale 1", "restore 0", "cancel restore 0"]);
    s.edit(json!({ "restoreFrom": from }));
    wait_until_restored(&mut s, 300);
}

#[test]
fn conflict_is_a_condition_and_a_warning() {
    let mut s = with_backup();
    for reason in ["ArchiveForked", "SuccessorExists"] {
        s.members.backups.conflict =
            Some(BackupProblem { field: String::new(), reason: reason.into(), message: "two logs".into() });
        s.run_for(12);
        assert_eq!(s.condition("BackupReady"), ("False", reason));
        assert!(s.warnings.last().unwrap().contains(&format!("{reason}: two logs")), "{:?}", s.warnings);
        assert_eq!(s.condition("Ready").0 == "True", reason == "ArchiveForked");
    }
}

#[test]
fn backup_is_unknown_while_the_operator_cannot_observe_it() {
    let mut s = with_backup();
    s.reject("GET", "/pods", 403);
    s.restart_operator();
    s.run_for(12);
    assert_eq!(
        (s.condition("BackupReady").0, &s.status()["backup"]["lagSeconds"]),
        ("Unknown", &Value::Null)
    );
}

#[test]
fn retained_volumes_win_over_the_archive() {
    let mut s = with_backup();
    let (log, volume, mut spec) = (s.log(), s.volume_of(&pvc(0)), s.spec().clone());
    spec["restoreFrom"] = json!({ "ifEmpty": "Fail" });
    s.server.delete(CLUSTER, &Value::Null).unwrap();
    s.recreate_at = Some((s.now + 10_000, spec));
    s.run_for(90);
    s.assert_ready();
    assert_eq!((s.log(), s.volume_of(&pvc(0)), s.condition("Bootstrapped").1), (log, volume, "Adopted"));
    assert!(!s.steps.contains(&"restore 0".to_owned()), "{:?}", s.steps);
}

#[test]
fn recovery_report_says_that_the_archive_has_more() {
    let path = "/apis/synod.dev/v1alpha1/namespaces/ns/paxosrecoveries/back";
    let mut s = with_backup();
    s.checks_invariants = false;
    (1..3).for_each(|ordinal| s.wipe_disk_at(ordinal));
    s.settle();
    let (log, survivor) = (s.log().unwrap(), s.member(0).to_string());
    let spec =
        json!({ "clusterRef": { "name": "demo" }, "clusterId": log.to_string(), "survivors": [survivor] });
    let metadata = json!({ "name": "back", "namespace": "ns" });
    s.server.insert(path, json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosRecovery", "metadata": metadata, "spec": spec }));
    (0..3).for_each(|_| assert_eq!(s.reconcile_recovery("back"), None));
    let (status, archived) = (s.object(path)["status"].take(), s.members.backups.archives[OWN][&log]);
    assert_eq!(status["report"]["archivedIndex"], archived);
    assert!(status["message"].as_str().unwrap().contains("more than the survivors"), "{status}");
}
