//! Queues and schedules that change while producers append. docs: design/operator-rules.md, "Queues and schedules".

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use synod_operator::model::names::ANNOTATION_CONFIRM;
use synod_opsim::api::{CLUSTER, SET};
use synod_opsim::run::Scenario;

use super::{activate_mutant, annotate, formed};

fn run_seeds(count: u64) -> BTreeSet<&'static str> {
    activate_mutant();
    let run = |seed| {
        synod_opsim::releases::run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
    };
    (1..=count).flat_map(run).collect()
}

/// Property: that of `synod_opsim::releases`.
#[test]
fn random_releases_lose_and_repeat_no_job() {
    let reached = run_seeds(4);
    for kind in ["new type", "shared type", "move", "operator down", "pause", "forgotten start"] {
        assert!(reached.contains(kind), "no seed has reached `{kind}`");
    }
}

#[test]
#[ignore = "suite: simulation"]
fn many_random_releases_lose_and_repeat_no_job() {
    run_seeds(100);
}

fn queues(all: &[(&str, &[&str])]) -> Value {
    let queues = all.iter().map(|(name, types)| json!({ "name": name, "types": types }));
    json!({ "replicas": 1, "queues": Value::from_iter(queues) })
}

fn confirm_all(s: &mut Scenario) {
    let pending = s.status()["changes"]["pending"].as_array().unwrap();
    let ids = Vec::from_iter(pending.iter().filter_map(|change| change["confirmation"].as_str())).join(",");
    annotate(s, CLUSTER, ANNOTATION_CONFIRM, ids);
    s.settle();
    assert_eq!(s.condition("JobsReady"), ("True", "AsDesired"));
}

fn jobs_of(s: &mut Scenario, queue: &str) -> Vec<usize> {
    s.jobs().queues[queue].taken.iter().copied().collect()
}

#[test]
fn new_type_applies_before_the_template_is_written() {
    let mut s = formed(queues(&[("notify", &["mail"])]));
    s.edit(queues(&[("notify", &["mail", "sms"])]));
    s.edit(json!({ "image": "next", "replicas": 2 }));
    s.run_until(|s| s.object(SET).to_string().contains(r#""image":"next""#));
    assert!(s.jobs().queues["notify"].takes("sms"));
    assert_eq!(s.steps[0], "jobs");
}

#[test]
fn new_type_does_not_wait_for_the_removal_of_another() {
    let mut s = formed(queues(&[("notify", &["mail"])]));
    s.apply(queues(&[("notify", &["sms"])]));
    assert_eq!(["mail", "sms"].map(|kind| s.jobs().queues["notify"].takes(kind)), [true, true]);
    confirm_all(&mut s);
    assert_eq!(["mail", "sms"].map(|kind| s.jobs().queues["notify"].takes(kind)), [false, true]);
}

#[test]
fn queues_swap_their_types() {
    let mut s = formed(queues(&[("one", &["a"]), ("two", &["b"])]));
    s.apply(queues(&[("one", &["b"]), ("two", &["a"])]));
    s.jobs().append("a");
    confirm_all(&mut s);
    s.jobs().append("a");
    assert_eq!([jobs_of(&mut s, "one"), jobs_of(&mut s, "two")], [[0], [1]]);
}

#[test]
fn reverted_widening_releases_its_entries() {
    let first = queues(&[("one", &["a"]), ("two", &["b"])]);
    let mut s = formed(first.clone());
    s.apply(queues(&[("one", &["a", "b"]), ("two", &["b"])]));
    s.assert_message("ChangesPending", "two runs them too");
    s.jobs().append("b");
    s.apply(first);
    assert_eq!((s.jobs().queues.len(), jobs_of(&mut s, "one").len()), (2, 0));
}

#[test]
fn widening_that_is_corrected_to_named_types_keeps_their_jobs() {
    let mut s = formed(queues(&[("one", &["a"]), ("two", &["b"])]));
    s.apply(queues(&[("one", &[]), ("two", &["b"])]));
    s.assert_message("ChangesPending", "two runs them too");
    for kind in ["b", "c", "d"] {
        s.jobs().append(kind);
    }
    s.apply(queues(&[("one", &["a", "c", "d"]), ("two", &["b"])]));
    assert_eq!(jobs_of(&mut s, "one"), [1, 2]);
}

#[test]
fn start_that_a_second_missed_edit_may_have_moved_is_reported() {
    let record_edit = |s: &mut Scenario| {
        let time = Timestamp::from_second(s.now / 1_000).unwrap().to_string();
        let manager = json!({ "manager": "git", "time": time, "fieldsV1": { "f:spec": { "f:queues": {} } } });
        s.server.edit(CLUSTER, &json!({ "metadata": { "managedFields": [manager] } }));
        s.settle();
    };
    for has_second_edit in [false, true] {
        let mut s = formed(queues(&[("one", &["a"])]));
        record_edit(&mut s);
        s.edit(queues(&[("one", &["a", "b"])]));
        s.skip(60);
        if has_second_edit {
            s.edit(json!({ "image": "next" }));
        }
        record_edit(&mut s);
        let is_reported = s.warnings.iter().any(|warning| warning.starts_with("QueueStartUncertain"));
        assert_eq!(is_reported, has_second_edit, "{:?}", s.warnings);
    }
}

#[test]
fn rename_that_has_waited_gets_the_jobs_of_its_new_type_only() {
    let mut s = formed(queues(&[("old", &["a"])]));
    s.apply(queues(&[("new", &["a", "b"])]));
    s.jobs().append("a");
    s.jobs().append("b");
    s.jobs().queues.get_mut("old").unwrap().unfinished.clear();
    s.apply(json!({ "queues": [{ "name": "new", "types": ["a", "b"], "start": { "queue": "old" } }] }));
    assert_eq!(jobs_of(&mut s, "new"), [1]);
}

#[test]
fn schedule_is_changed_renamed_and_stopped_at_once() {
    let mut s = formed(json!({ "replicas": 1, "retention": { "gracePeriod": "7d" } }));
    for (name, cron) in [("billing", "* * * * * *"), ("billing", "@daily"), ("invoices", "@daily")] {
        s.apply(json!({ "schedules": [{ "name": name, "cron": cron, "entry": {} }] }));
        let running =
            s.jobs().schedules.iter().map(|(name, schedule)| (name.as_str(), schedule.cron.as_str()));
        assert_eq!(Vec::from_iter(running), [(name, cron)]);
    }
    s.apply(json!({ "schedules": null }));
    assert!(s.jobs().schedules.is_empty());
}
