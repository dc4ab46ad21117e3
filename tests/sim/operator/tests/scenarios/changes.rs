//! Changes that wait for a grace period or a confirmation. docs: design/operator-rules.md, "Changes that wait".

use std::collections::BTreeSet;

use serde_json::json;
use synod_operator::model::names::{ANNOTATION_CONFIRM, ANNOTATION_SUCCESSOR, ClusterId};
use synod_opsim::api::{CLUSTER, CONFIG_MAP, PODS};
use synod_opsim::run::Scenario;

use super::{activate_mutant, annotate, formed};

fn run_seeds(count: u64) -> BTreeSet<&'static str> {
    activate_mutant();
    let run = |seed| {
        synod_opsim::manifests::run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
    };
    (1..=count).flat_map(run).collect()
}

/// Property: that of `synod_opsim::manifests`.
#[test]
fn random_manifests_do_no_harm() {
    let reached = run_seeds(6);
    for kind in [
        "revert",
        "old manifest",
        "re-create",
        "restore",
        "switchover",
        "released by time",
        "released by confirmation",
    ] {
        assert!(reached.contains(kind), "no seed has reached `{kind}`");
    }
}

#[test]
#[ignore = "suite: simulation"]
fn many_random_manifests_do_no_harm() {
    run_seeds(100);
}

fn max_age_seconds(s: &Scenario) -> Option<u64> {
    s.members.logs[&s.log().unwrap()].settings.values.retention.age_ms.map(|age| age / 1_000)
}

fn confirm(s: &mut Scenario) {
    let id = s.status()["changes"]["pending"][0]["confirmation"].clone();
    annotate(s, CLUSTER, ANNOTATION_CONFIRM, id);
    s.settle();
}

#[test]
fn stricter_retention_gets_the_former_grace_period_while_other_changes_proceed() {
    let mut s = formed(json!({ "retention": { "maxAge": "1h", "maxEntries": 10, "gracePeriod": "24h" } }));
    s.apply(json!({ "replicas": 4, "retention": { "maxAge": "5s", "maxEntries": 20, "gracePeriod": "0s" } }));
    assert_eq!([s.condition("Ready"), s.condition("ChangesPending")], [("True", "GracePeriod"); 2]);
    assert_eq!(
        (s.voters().len(), s.members.logs[&s.log().unwrap()].settings.values.retention.entries),
        (4, Some(20))
    );
    assert_eq!(s.warnings.iter().filter(|warning| warning.contains("maxAge from 1h to 5s")).count(), 1);
    for (hours, age) in [(23, 3_600), (1, 5)] {
        s.skip(hours * 3_600);
        s.restart_operator();
        s.run_for(12);
        assert_eq!(max_age_seconds(&s), Some(age));
    }
    assert_eq!(s.condition("Ready"), ("True", "AsDesired"));
}

#[test]
fn confirmation_permits_one_change_once() {
    let mut s = formed(json!({ "replicas": 1 }));
    s.apply(json!({ "retention": { "maxAge": "5s" } }));
    confirm(&mut s);
    assert_eq!(max_age_seconds(&s), Some(5));
    s.apply(json!({ "retention": null }));
    s.apply(json!({ "retention": { "maxAge": "5s" } }));
    assert_eq!(max_age_seconds(&s), None);
}

#[test]
fn lower_retention_hold_does_not_reach_the_members_before_it_is_permitted() {
    let grants = |hold| json!([{ "name": "app", "allow": ["read"], "serviceAccounts": [{ "name": "a" }], "quota": { "retentionHold": hold } }]);
    let mut s =
        formed(json!({ "replicas": 1, "tls": { "mode": "Managed" }, "access": { "grants": grants("24h") } }));
    let has_former_hold = |s: &Scenario| s.object(CONFIG_MAP)["data"].to_string().contains("86400");
    s.edit(json!({ "access": { "grants": grants("24m") } }));
    s.run_until(|s| {
        assert!(has_former_hold(s));
        s.condition("ChangesPending").0 == "True"
    });
    confirm(&mut s);
    assert!(!has_former_hold(&s));
}

#[test]
fn source_that_was_down_during_a_failover_is_demoted_when_it_returns() {
    let mut s = formed(json!({ "backup": { "url": "s3://b" } }));
    let (log, other) = (s.log().unwrap(), ClusterId([8; 16]));
    annotate(&mut s, CLUSTER, ANNOTATION_SUCCESSOR, format!("{other}/{log}/5"));
    s.run_for(12);
    s.assert_ready();
    s.apply(json!({ "replicas": 0 }));
    annotate(&mut s, CLUSTER, ANNOTATION_SUCCESSOR, format!("{log}/{other}/5"));
    s.edit(json!({ "replicas": 3 }));
    s.run_until(|s| {
        assert_ne!(s.condition("Ready"), ("True", "AsDesired"));
        let is_in_backup_file =
            s.object(CONFIG_MAP)["data"].to_string().contains(&format!(r#"source\":\"{log}"#));
        assert!(is_in_backup_file || s.object(&format!("{PODS}/demo-0")).is_null());
        s.condition("Stalled") == ("True", "Demoted")
    });
}

fn pending_fields(s: &Scenario) -> Vec<&str> {
    let pending = s.status()["changes"]["pending"].as_array().into_iter().flatten();
    pending.map(|change| change["field"].as_str().unwrap()).collect()
}

#[test]
fn grant_that_returns_with_a_lower_retention_hold_keeps_the_former_one() {
    let access = |name, hold| {
        let grant = json!({ "name": name, "allow": ["read"], "serviceAccounts": [{ "name": "a" }], "quota": { "retentionHold": hold } });
        json!({ "replicas": 1, "tls": { "mode": "Managed" }, "access": { "grants": [grant] } })
    };
    let has_former_hold = |s: &Scenario| s.object(CONFIG_MAP)["data"].to_string().contains("86400");
    let mut s = formed(access("app", "24h"));
    s.apply(access("other", "1h"));
    assert!(!has_former_hold(&s));
    s.apply(access("app", "24m"));
    assert_eq!(pending_fields(&s), ["access.grants[app].quota.retentionHold"]);
    assert!(has_former_hold(&s));
}

#[test]
fn end_of_run_redacted_needs_a_confirmation() {
    let mut s = formed(
        json!({ "replicas": 1, "queues": [{ "name": "mail", "allEntries": true, "runRedacted": true }] }),
    );
    let former = s.jobs().queues["mail"].config.clone();
    s.apply(json!({ "queues": [{ "name": "mail", "allEntries": true }] }));
    assert_eq!(s.jobs().queues["mail"].config, former);
    confirm(&mut s);
    assert_ne!(s.jobs().queues["mail"].config, former);
}

#[test]
fn type_that_moves_to_another_queue_is_not_run_by_both() {
    let queue = |name, types: &[&str]| json!({ "name": name, "types": types });
    let first = json!({ "replicas": 1, "queues": [queue("old", &["a", "b"]), queue("other", &["c"])] });
    let takers = |s: &mut Scenario| {
        let count = |s: &mut Scenario| {
            s.jobs().named_queues().map(|(_, queue)| queue.unfinished.len()).sum::<usize>()
        };
        let before = count(s);
        s.jobs().append("b");
        count(s) - before
    };
    let mut s = formed(first.clone());
    s.apply(json!({ "queues": [queue("old", &["a"]), queue("other", &["b", "c"])] }));
    assert_eq!(takers(&mut s), 1);
    s.apply(first);
    assert_eq!(pending_fields(&s), [""; 0]);

    let new = json!({ "name": "new", "types": ["b"], "start": { "at": "Now" } });
    s.apply(json!({ "queues": [new, queue("old", &["a"]), queue("other", &["c"])] }));
    assert_eq!(takers(&mut s), 1);
    confirm(&mut s);
    assert_eq!((takers(&mut s), s.jobs().queues["new"].unfinished.len()), (1, 1));
}

#[test]
fn mistake_that_was_reverted_during_a_pause_or_hibernation_gets_a_new_grace_period() {
    let spec = |age| json!({ "replicas": 1, "paused": false, "retention": { "maxAge": age } });
    for interruption in [json!({ "paused": true }), json!({ "replicas": 0 })] {
        let mut s = formed(spec("1h"));
        s.apply(spec("5s"));
        for edit in [interruption, json!({ "retention": { "maxAge": "1h" } })] {
            s.edit(edit);
            s.run_for(60);
        }
        s.skip(2 * 3_600);
        s.apply(spec("5s"));
        assert_eq!((max_age_seconds(&s), pending_fields(&s)), (Some(3_600), vec!["retention"]));
    }
}
