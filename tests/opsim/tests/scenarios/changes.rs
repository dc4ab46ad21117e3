//! Changes that wait for a grace period or a confirmation. docs: operator-rules.md, "Changes that wait".

use std::collections::BTreeSet;

use serde_json::json;
use synod_operator::model::names::{ANNOTATION_CONFIRM, ANNOTATION_SUCCESSOR, ClusterId};
use synod_opsim::api::{CLUSTER, CONFIG_MAP};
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
    let mut s = formed(json!({}));
    let (log, other) = (s.log().unwrap(), ClusterId([8; 16]));
    annotate(&mut s, CLUSTER, ANNOTATION_SUCCESSOR, format!("{other}/{log}/5"));
    s.run_for(12);
    s.assert_ready();
    s.apply(json!({ "replicas": 0 }));
    annotate(&mut s, CLUSTER, ANNOTATION_SUCCESSOR, format!("{log}/{other}/5"));
    s.edit(json!({ "replicas": 3 }));
    s.run_until(|s| {
        assert_ne!(s.condition("Ready"), ("True", "AsDesired"));
        s.condition("Stalled") == ("True", "Demoted")
    });
}
