//! Tiering. An invariant checks that members keep the archive of evicted entries. docs: design/operator-rules.md, "Tiering".

use serde_json::{Value, json};
use synod_opsim::api::{CLUSTER, CONFIG_MAP, SET};
use synod_opsim::run::Scenario;
use synod_sim::random::Random;

use super::backup::{OTHER, SOURCE, fail_store, wait_until_restored, with_archive, with_backup};
use super::formed;

fn tiered_spec() -> Value {
    json!({ "backup": { "url": "s3://b", "endpoint": null, "whenBehind": "Hold" }, "history": { "tiered": true } })
}

fn evicted(s: &Scenario) -> u64 {
    s.members.backups.tiers.values().map(|tier| tier.evicted).sum()
}

fn tiered() -> Scenario {
    let mut s = formed(tiered_spec());
    s.run_until(|s| s.status()["history"]["dependsOnArchive"] == true);
    s
}

fn configured_url(s: &Scenario) -> &Value {
    &s.members.backups.file["backup"]["location"]["url"]
}

#[test]
fn tiering_follows_the_spec_without_a_restart() {
    let mut s = with_backup();
    s.apply(json!({ "history": { "tiered": true } }));
    s.apply(json!({ "history": { "localBytes": "1Ki" } }));
    assert_eq!(s.members.backups.tiers[&s.log().unwrap()].settings.local_bytes, Some(1024));
    s.writes.clear();
    s.run_for(120);
    assert!(
        s.writes.len() <= 4 && s.status()["history"]["remoteBytes"].as_u64() > Some(120),
        "{:?}",
        s.writes
    );
    s.edit(json!({ "history": null }));
    s.run_until(|s| s.status()["history"].is_null());
    assert_eq!((evicted(&s), s.steps.join(", ").as_str()), (0, "tiering"));
}

#[test]
fn tiering_needs_a_backup_that_holds() {
    let mut s = formed(json!({}));
    for backup in [Value::Null, json!({ "url": "s3://b", "whenBehind": "Skip" })] {
        s.apply(json!({ "history": { "tiered": true }, "backup": backup }));
        s.assert_message("Stalled", "needs spec.backup with whenBehind Hold");
        assert_eq!(evicted(&s), 0);
    }
}

#[test]
fn backup_stays_but_its_credentials_change() {
    let mut s = tiered();
    s.apply(json!({ "backup": { "credentials": { "secretName": "rotated" } } }));
    s.assert_ready();
    for backup in [json!({ "endpoint": "http://other" }), json!({ "url": "s3://other" }), Value::Null] {
        s.restart_operator();
        s.apply(json!({ "backup": backup }));
        s.assert_message("Stalled", "the backup stays at s3://b");
        assert_eq!(s.condition("BackupReady").0, "True");
    }
    s.server.remove(SET);
    s.settle();
    assert!(s.condition("Available").0 == "True" && s.object(SET).to_string().contains("rotated"));
}

#[test]
fn backup_moves_only_after_the_recall() {
    let mut s = tiered();
    fail_store(&mut s, "StoreUnavailable");
    s.apply(json!({ "history": null, "backup": { "url": "s3://other" } }));
    s.assert_message("Stalled", "once the members have downloaded them");
    s.members.backups.outage = None;
    s.run_until(|s| configured_url(s) == "s3://other");
    s.apply(json!({ "history": { "tiered": true } }));
    assert!(evicted(&s) > 0 && s.status()["history"]["pinnedBackup"]["url"] == "s3://other");
}

#[test]
fn nothing_is_evicted_before_the_pin_is_stored() {
    let mut s = with_backup();
    s.reject("PUT", "/status", 500);
    s.apply(json!({ "history": { "tiered": true } }));
    s.clear_rejections();
    s.apply(json!({ "history": null, "backup": { "url": "s3://other" } }));
    assert_eq!(configured_url(&s), "s3://other");
}

#[test]
fn recreated_cluster_pins_only_the_archive_of_its_volumes() {
    for backup in [Value::Null, json!({ "url": "s3://other" })] {
        let mut s = tiered();
        let mut spec = s.spec().clone();
        s.server.delete(CLUSTER, &Value::Null).unwrap();
        s.settle();
        // The pin went with the status, so only the members' rejection of the file protects the log.
        s.checks_invariants = false;
        (spec["backup"], spec["history"]) = (backup, Value::Null);
        s.create_cluster(spec);
        s.settle();
        s.assert_message("Stalled", "set spec.backup and spec.history as they were");
        s.apply(tiered_spec());
        s.assert_ready();
        assert_eq!(s.status()["history"]["pinnedBackup"]["url"], "s3://b");
    }
}

fn restoring(standby: bool, entries: u64) -> Scenario {
    let from = json!({ "url": "s3://b", "namespace": "prod", "name": "shop", "standby": standby });
    let mut s = with_archive(from, OTHER, entries);
    s.members.backups.running.insert(SOURCE);
    s
}

#[test]
fn standby_copies_nothing_before_the_pin_is_stored() {
    let mut s = restoring(true, 6_000);
    s.settle();
    s.reject("PUT", "/status", 500);
    s.apply(json!({ "history": { "tiered": true } }));
    s.clear_rejections();
    s.edit(json!({ "backup": { "url": "s3://other" } }));
    s.run_until(|s| configured_url(s) == "s3://other" && evicted(s) > 0);
}

#[test]
fn restore_and_standby_keep_the_archive_that_they_copy_into() {
    for standby in [false, true] {
        let mut s = restoring(standby, 600);
        s.edit(tiered_spec());
        s.run_until(|s| evicted(s) > 0);
        s.apply(json!({ "history": null, "backup": { "url": "s3://other" } }));
        s.assert_message("Stalled", "and restore again");
        if !standby {
            wait_until_restored(&mut s, 600);
            assert_eq!(evicted(&s), 0);
        }
    }
}

#[test]
fn damaged_objects_are_reported_with_their_range() {
    let mut s = tiered();
    s.members.backups.tiers.values_mut().for_each(|tier| tier.damaged_ranges = vec!["3-9".into()]);
    s.run_for(12);
    assert_eq!(s.condition("BackupReady"), ("False", "ArchiveDamaged"));
    s.assert_message("BackupReady", "the entries 3-9");
}

/// Random edits and faults, after which the spec of a log without a backup must be reached.
fn run_random_edits(seed: u64) {
    let edits = [
        tiered_spec(),
        json!({ "history": { "tiered": true } }),
        json!({ "history": null }),
        json!({ "history": null, "backup": null }),
        json!({ "backup": { "url": "s3://other" } }),
        json!({ "backup": { "url": "s3://b", "endpoint": "http://other" } }),
        json!({ "backup": { "url": "s3://b", "whenBehind": "Skip" } }),
        json!({ "replicas": 0 }),
        json!({ "replicas": 3 }),
        json!({ "replicas": 4 }),
    ];
    let (mut s, mut random) = (tiered(), Random::new(seed));
    println!("seed {seed}");
    for _ in 0..40 {
        match random.below(16) {
            0 => s.restart_operator(),
            1 => fail_store(&mut s, "StoreUnavailable"),
            2 => s.reject("PUT", "/status", 500),
            3 => s.server.remove(CONFIG_MAP),
            4..=7 => heal(&mut s),
            _ => s.edit(random.pick(&edits).unwrap().clone()),
        }
        s.run_for(1 << random.below(6));
    }
    heal(&mut s);
    s.edit(json!({ "replicas": 3, "history": null, "backup": null }));
    s.run_until(|s| {
        s.status()["history"].is_null() && configured_url(s).is_null() && s.condition("Ready").0 == "True"
    });
    assert_eq!(evicted(&s), 0);
}

fn heal(s: &mut Scenario) {
    s.clear_rejections();
    s.members.backups.outage = None;
}

#[test]
#[ignore = "suite: simulation"]
fn no_sequence_of_edits_takes_the_archive_away() {
    (0..20).for_each(run_random_edits);
}
