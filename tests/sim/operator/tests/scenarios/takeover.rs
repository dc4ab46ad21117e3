//! Standbys, demotion, and one manifest through several disasters. docs: design/operator-rules.md, "Backup and restore".

use serde_json::{Value, json};
use synod_operator::crd::{Demotion, DemotionPhase};
use synod_operator::model::names::{ANNOTATION_CONFIRM_RESTORE, ANNOTATION_FORCE_TAKEOVER, ClusterId};
use synod_opsim::api::{CLUSTER, CONFIG_MAP};
use synod_opsim::invariants::why_output;
use synod_opsim::run::Scenario;

use super::backup::{
    OTHER, OWN, SOURCE, fail_store, run_advised_annotation, wait_until_restored, with_archive, with_backup,
};
use super::{annotate, formed, pvc};

/// A log that takes over somewhere else.
const SUCCESSOR: ClusterId = ClusterId([8; 16]);

fn standby_source() -> Value {
    json!({ "namespace": "prod", "name": "shop", "standby": true })
}

/// A standby that has caught up with a source that runs.
fn standby() -> Scenario {
    following(with_archive(standby_source(), OTHER, 30))
}

fn following(mut s: Scenario) -> Scenario {
    // The invariants know only clusters that are Ready with a log.
    s.checks_invariants = false;
    s.members.backups.running.insert(SOURCE);
    s.run_until(|s| s.condition("Ready") == ("True", "Standby"));
    s
}

fn restore_field(s: &Scenario, field: &str) -> String {
    s.status()["restore"][field].as_str().unwrap().to_owned()
}

fn demote(s: &mut Scenario, log: ClusterId, phase: DemotionPhase, successor: String) {
    s.members.backups.demotions.insert(log, Demotion { phase, successor, index: 30 });
}

fn switch_over(s: &mut Scenario, phase: DemotionPhase) {
    let successor = restore_field(s, "newClusterId");
    demote(s, SOURCE, phase, successor);
}

fn force(s: &mut Scenario) {
    let value = format!("{}/{SOURCE}", restore_field(s, "newClusterId"));
    annotate(s, CLUSTER, ANNOTATION_FORCE_TAKEOVER, value);
}

/// Destroys the PaxosCluster and its volumes, and applies the same spec and annotations again.
fn lose_everything(s: &mut Scenario) {
    let (spec, annotations) = (s.spec().clone(), s.object(CLUSTER)["metadata"]["annotations"].take());
    s.checks_invariants = false;
    for path in [CLUSTER.to_owned(), pvc(0), pvc(1), pvc(2)] {
        s.server.delete(&path, &Value::Null).unwrap();
    }
    s.run_for(90);
    assert!(s.object(CLUSTER).is_null() && s.object(&pvc(0)).is_null());
    s.create_cluster(spec);
    s.server.edit(CLUSTER, &json!({ "metadata": { "annotations": annotations } }));
    s.steps.clear();
}

fn assert_survives_disasters(s: &mut Scenario) {
    for _ in 0..3 {
        s.run_for(20);
        let log = s.log().unwrap();
        lose_everything(s);
        let end = s.members.backups.archives[OWN][&log];
        wait_until_restored(s, end);
        assert_eq!(
            [restore_field(s, "sourceClusterId"), restore_field(s, "mode")],
            [log.to_string(), "Takeover".into()]
        );
    }
}

#[test]
fn first_manifest_survives_repeated_disasters() {
    let spec = json!({ "backup": { "url": "s3://b" }, "restoreFrom": { "ifEmpty": "Create" } });
    assert_survives_disasters(&mut formed(spec));
}

#[test]
fn manifest_of_a_copy_survives_repeated_disasters() {
    let from = json!({ "namespace": "prod", "name": "shop", "clusterId": SOURCE.to_string(), "until": { "index": 12 } });
    let mut s = with_archive(from, OTHER, 30);
    wait_until_restored(&mut s, 12);
    assert_survives_disasters(&mut s);
    let is_override = |warning: &&String| warning.starts_with("RestoreWarning: spec.restoreFrom is ignored");
    assert_eq!(s.warnings.iter().filter(is_override).count(), 3, "{:?}", s.warnings);
}

#[test]
fn manifest_of_a_forced_standby_survives_repeated_disasters() {
    let mut s = standby();
    force(&mut s);
    wait_until_restored(&mut s, 30);
    assert_eq!(restore_field(&s, "mode"), "Force");
    assert_survives_disasters(&mut s);
}

#[test]
fn confirmation_holds_for_one_choice_and_one_restore() {
    let mut s = with_archive(json!({ "until": { "index": 20 } }), OWN, 30);
    s.settle();
    let confirmation = restore_field(&s, "confirmation");
    annotate(&mut s, CLUSTER, ANNOTATION_CONFIRM_RESTORE, confirmation);
    s.apply(json!({ "restoreFrom": { "until": { "index": 2 } } }));
    assert_eq!(s.status()["restore"]["reason"], "ConfirmationRequired");
    run_advised_annotation(&mut s);
    wait_until_restored(&mut s, 2);
    assert_survives_disasters(&mut s);
    assert!(
        s.warnings.contains(&"RestoreWarning: the choice was used before".to_owned()),
        "{:?}",
        s.warnings
    );
}

#[test]
fn takeover_from_a_running_source_needs_force() {
    let mut s = with_archive(json!({}), OWN, 30);
    s.members.backups.running.insert(SOURCE);
    s.run_for(300);
    assert_eq!(s.condition("Ready"), ("False", "SourceRunning"));
    run_advised_annotation(&mut s);
    wait_until_restored(&mut s, 30);
}

#[test]
fn force_does_not_confirm_a_target() {
    let mut s = standby();
    s.edit(json!({ "restoreFrom": { "until": { "index": 12 } } }));
    force(&mut s);
    s.settle();
    assert_eq!((s.condition("Stalled"), s.log()), (("True", "RestoreBlocked"), None));
    run_advised_annotation(&mut s);
    wait_until_restored(&mut s, 12);
}

#[test]
fn own_archive_can_be_ignored_after_its_restore_has_begun() {
    let mut s = with_archive(standby_source(), OTHER, 30);
    s.members.backups.archives.insert(OWN.into(), [(SUCCESSOR, 5), (ClusterId([9; 16]), 6)].into());
    // Beside the archive of a source that has continued, the restore would not begin.
    let source = s.members.backups.archives.remove(OTHER).unwrap();
    s.settle();
    s.assert_message("Stalled", "replace all of spec.restoreFrom by {clusterId: ...}");
    s.members.backups.archives.insert(OTHER.into(), source);
    run_advised_annotation(&mut s);
    assert_eq!(restore_field(&following(s), "source"), OTHER);
}

#[test]
fn standby_with_the_name_of_its_source_stays_a_standby() {
    for (from, directory) in [
        (json!({ "standby": true }), OWN),
        (json!({ "standby": true, "url": "s3://primary" }), "s3://primary/ns/demo"),
        (json!({ "standby": true, "endpoint": "https://alias" }), OWN),
    ] {
        let mut s = following(with_archive(from, directory, 30));
        s.members.backups.running.clear();
        s.run_for(300);
        assert_eq!((s.condition("Ready"), s.log()), (("False", "StandbyStale"), None));
    }
}

#[test]
fn switchover_promotes_a_standby_without_a_restart_or_an_edit() {
    let mut s = standby();
    let pods = s.pods();
    switch_over(&mut s, DemotionPhase::Prepared);
    s.run_for(3);
    s.apply(json!({ "backup": { "credentials": { "secretName": "new" } } }));
    s.assert_message("Ready", "a switchover to this standby is in progress");
    assert_eq!((s.pods(), s.log()), (pods, None));
    switch_over(&mut s, DemotionPhase::Committed);
    s.run_for(4);
    assert_eq!(restore_field(&s, "phase"), "Done");
    wait_until_restored(&mut s, 30);
    assert_eq!(s.spec()["restoreFrom"]["standby"], true);
    let position = |prefix| s.steps.iter().position(|step| step.starts_with(prefix)).unwrap();
    assert!(position("promote 2") < position("evict"), "it grows before it is rolled: {:?}", s.steps);
}

#[test]
fn edit_of_the_spec_does_not_promote_a_standby() {
    let mut s = standby();
    s.apply(json!({ "restoreFrom": { "standby": false } }));
    assert_eq!((s.condition("Ready"), s.log()), (("False", "RestoreBlocked"), None));
    s.assert_message("Ready", "`kubectl synod admin switchover shop --to demo`");
    s.assert_message("Ready", "`kubectl synod admin promote demo --force`");
}

#[test]
fn edit_of_the_spec_does_not_make_a_log_a_standby() {
    let mut s = with_backup();
    s.apply(json!({ "restoreFrom": standby_source() }));
    s.assert_message("Stalled", "the volumes have a log of their own");
}

#[test]
fn standby_is_ready_only_while_it_is_current() {
    let mut s = standby();
    s.members.backups.archives.insert(OTHER.into(), [(SOURCE, 500)].into());
    s.writes.clear();
    let end = s.now + 700_000;
    s.run_until(|s| {
        assert_eq!((s.condition("Ready"), s.condition("Available").0), (("True", "Standby"), "False"));
        s.now > end
    });
    assert!(s.writes.len() <= 10, "{:?}", s.writes);
    assert_eq!(s.status()["restore"]["progress"]["index"], 500);

    s.members.backups.archives.insert(OTHER.into(), [(SOURCE, 1_500)].into());
    s.run_for(70);
    assert_eq!(s.condition("Ready"), ("False", "StandbyStale"));
    assert!(s.status()["restore"]["lagSeconds"].as_i64() > Some(60));
    s.members.backups.running.clear();
    s.run_for(170);
    s.assert_ready();
    s.run_for(15);
    assert_eq!(s.condition("Ready"), ("False", "StandbyStale"));
    assert!(s.status()["restore"]["sourceSilenceSeconds"].as_i64() >= Some(180));
    assert!(s.warnings.iter().any(|warning| warning.contains("StandbyStale")), "{:?}", s.warnings);

    let mut s = following(s);
    demote(&mut s, SOURCE, DemotionPhase::Committed, SUCCESSOR.to_string());
    s.run_for(5);
    assert_eq!(s.condition("Ready"), ("False", "StandbyStale"));
    fail_store(&mut s, "StoreUnavailable");
    s.run_for(5);
    assert_eq!(s.condition("Ready"), ("False", "StoreUnavailable"));
    super::disconnect(&mut s, 0);
    s.run_for(15);
    assert_eq!(s.status()["restore"]["lagSeconds"], Value::Null);
}

#[test]
fn demoted_log_is_not_ready_but_still_reconciled() {
    let mut s = with_backup();
    let log = s.log().unwrap();
    for (phase, advice, stalled) in [
        (DemotionPhase::Prepared, "--abort", "False"),
        (DemotionPhase::Committed, "`kubectl synod admin resume demo`", "False"),
        (DemotionPhase::Forced, "after index 30", "True"),
    ] {
        demote(&mut s, log, phase, SUCCESSOR.to_string());
        s.run_for(12);
        assert_eq!([s.condition("Ready"), s.condition("Available")], [("False", "Demoted"); 2]);
        assert_eq!((s.condition("Stalled").0, &s.status()["demotion"]["phase"]), (stalled, &json!(phase)));
        s.assert_message("Ready", advice);
    }
    s.apply(json!({ "backup": null, "replicas": 5 }));
    assert_eq!((s.condition("Ready"), s.voters().len()), (("False", "Demoted"), 5));
    s.members.backups.demotions.clear();
    s.run_for(12);
    s.assert_ready();
    assert_eq!(s.status()["demotion"], Value::Null);

    demote(&mut s, log, DemotionPhase::Prepared, SUCCESSOR.to_string());
    s.run_for(12);
    assert_eq!(s.condition("Ready"), ("False", "Demoted"), "it is noticed without a backup too");
}

#[test]
fn loss_of_all_volumes_points_to_the_archive() {
    let mut s = with_backup();
    s.checks_invariants = false;
    super::disconnect(&mut s, 2);
    (0..2).for_each(|ordinal| s.wipe_disk_at(ordinal));
    s.settle();
    s.assert_message("Ready", "if all volumes are lost");
    s.members.unreachable.clear();
    s.wipe_disk_at(2);
    s.settle();
    assert_eq!(s.condition("Stalled"), ("True", "QuorumLost"));
    for part in ["every volume is empty", OWN, "`kubectl synod admin restore demo --in-place`"] {
        assert!(why_output(&s).contains(part), "{part}: {}", why_output(&s));
    }
}

#[test]
fn access_of_a_standby_is_ready_with_its_one_pod() {
    let mut s = with_archive(standby_source(), OTHER, 30);
    s.edit(json!({ "tls": { "mode": "Managed" }, "access": {} }));
    let mut s = following(s);
    super::access::load_grants(&mut s);
    assert_eq!(s.condition("AccessReady"), ("True", "AsDesired"));
    assert_eq!(s.object(CONFIG_MAP)["data"]["peers"].as_str().unwrap().lines().count(), 1);
}
