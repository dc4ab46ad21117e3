//! Another version or another installation of the operator. docs: design/operator-rules.md, "Operator
//! upgrades".

use serde_json::json;
use synod_opsim::api::{CLUSTER, PVCS, SET};
use synod_opsim::run::Scenario;
use synod_types::Settings;

use super::{annotate, formed, new, pvc};

/// A cluster that runs with the pod template of the previous version.
fn built_by_previous_version() -> Scenario {
    let mut s = new(json!({}));
    s.reconcile();
    s.server
        .edit(SET, &json!({ "spec": { "template": { "spec": { "terminationGracePeriodSeconds": 61 } } } }));
    annotate(&mut s, SET, "synod.dev/template", "other");
    annotate(&mut s, SET, "synod.dev/applied", "other");
    // The pods start before the operator's next reconcile.
    s.pass_second();
    assert!(take_slot(&mut s));
    s.settle();
    assert_eq!(evictions(&s), 0, "another cluster has the rollout slot");
    s
}

fn take_slot(s: &mut Scenario) -> bool {
    s.operator().context.rollout_slots.try_acquire("another cluster")
}

fn release_slot(s: &mut Scenario) {
    s.operator().context.rollout_slots.release("another cluster");
}

fn evictions(s: &Scenario) -> usize {
    s.steps.iter().filter(|step| step.starts_with("evict")).count()
}

#[test]
fn upgrade_waits_for_a_rollout_slot_that_survives_a_restart() {
    let mut s = built_by_previous_version();
    assert_eq!(s.condition("Reconciling"), ("True", "UpgradePending"));
    s.assert_ready();
    release_slot(&mut s);
    let is_annotated =
        |s: &mut Scenario| s.object(SET)["metadata"]["annotations"]["synod.dev/upgrading"].is_string();
    s.run_until(is_annotated);
    s.restart_operator();
    s.reconcile();
    assert!(is_annotated(&mut s) && !take_slot(&mut s));
    s.settle();
    assert_eq!((evictions(&s), s.condition("Reconciling")), (3, ("False", "Idle")));
    assert!(!is_annotated(&mut s) && take_slot(&mut s));
}

/// A slot is released when the cluster is stable, so a stalled cluster would keep it forever.
#[test]
fn stalled_cluster_is_upgraded_without_a_slot() {
    let mut s = built_by_previous_version();
    let mut conditions = s.status()["conditions"].clone();
    conditions.as_array_mut().unwrap().iter_mut().find(|c| c["type"] == "Stalled").unwrap()["status"] =
        "True".into();
    s.server.edit(CLUSTER, &json!({ "status": { "conditions": conditions } }));
    s.restart_operator();
    assert!(take_slot(&mut s));
    s.settle();
    assert_eq!(evictions(&s), 3);
}

/// A storage class that cannot expand volumes keeps a cluster from being Ready, but says nothing about its pods.
#[test]
fn lasting_rejection_does_not_hold_the_slot() {
    let mut s = built_by_previous_version();
    s.reject("PATCH", PVCS, 403);
    // Not by an edit of the spec, which would start the roll without a slot.
    s.server.edit(&pvc(0), &json!({ "spec": { "resources": { "requests": { "storage": "512Mi" } } } }));
    s.settle();
    assert_eq!((evictions(&s), s.condition("Stalled").1), (0, "Rejected"));
    release_slot(&mut s);
    s.settle();
    assert_eq!((evictions(&s), s.condition("Ready").0), (3, "False"));
    assert!(take_slot(&mut s));
}

#[test]
fn second_installation_takes_over_only_when_the_first_is_gone() {
    let (first, second) = ("system/synod-operator", "elsewhere/synod-operator");
    let lease = "/apis/coordination.k8s.io/v1/namespaces/system/leases/synod-operator";
    let mut s = formed(json!({}));
    s.server.insert(lease, json!({ "metadata": {}, "spec": { "holderIdentity": "first" } }));
    s.start_operator(second);
    s.apply(json!({ "replicas": 5 }));
    assert_eq!(s.writes, [format!("PUT {CLUSTER}/status")], "only its report");
    assert_eq!(s.condition("Contested"), ("True", "TwoOperators"));
    s.assert_message("Contested", first);
    s.assert_message("Contested", second);

    s.start_operator(first);
    s.settle();
    assert_eq!(
        (s.voters().len(), &s.status()["operator"], s.condition("Contested").0),
        (5, &json!(first), "True")
    );
    s.assert_ready();

    s.server.remove(lease);
    s.start_operator(second);
    s.apply(json!({ "replicas": 3 }));
    assert_eq!((s.voters().len(), &s.status()["operator"]), (3, &json!(second)));
}

#[test]
fn log_of_another_format_is_left_untouched() {
    for version in [None, Some("0.3"), Some("2.0")] {
        let mut s = built_by_previous_version();
        s.server.edit(SET, &json!({ "metadata": { "annotations": { "synod.dev/data-version": version } } }));
        s.restart_operator();
        let spec = |s: &Scenario| s.object(SET)["spec"].clone();
        let old = spec(&s);
        for replicas in [3, 0, 5] {
            s.writes.clear();
            s.edit(json!({ "replicas": replicas }));
            s.run_for(120);
            assert_eq!(s.condition("Stalled"), ("True", "MigrationRequired"));
            s.assert_message("Ready", "docs/operate/upgrade.md");
            assert_eq!((spec(&s), evictions(&s), s.pods().len()), (old.clone(), 0, 3));
            assert!(s.writes.iter().all(|write| write.ends_with("/status")), "{:?}", s.writes);
        }
    }
}

fn set_format_level(s: &mut Scenario, level: u32) {
    let log = s.log().unwrap();
    s.members.logs.get_mut(&log).unwrap().format_level = level;
}

/// Like a member of 0.4.0, the simulated member has no objection to the option.
#[test]
fn queue_with_a_newer_option_is_rejected_and_gets_its_jobs_once_the_format_level_is_raised() {
    let mut s = formed(json!({ "replicas": 1, "queues": [{ "name": "notify", "types": ["mail"] }] }));
    set_format_level(&mut s, Settings::MIN_FORMAT_LEVEL);
    s.apply(json!({ "queues": [
        { "name": "notify", "types": ["mail", "sms"], "deadLetterTtl": "14d" },
        { "name": "new", "types": ["fax"], "deadLetterTtl": "14d", "start": { "at": "Beginning" } },
        { "name": "plain", "types": ["report"] },
    ] }));
    assert_eq!(s.condition("JobsReady"), ("False", "Rejected"));
    s.assert_message("JobsReady", "queue notify: deadLetterTtl needs format level 12, and the log is at 11");
    assert!(s.jobs().queues["plain"].takes("report"), "a rejected queue stops no other");
    s.jobs().append("sms");
    s.jobs().append("fax");
    s.jobs().expire();
    assert!(s.jobs().queues["notify"].taken.is_empty());

    set_format_level(&mut s, Settings::DEAD_LETTER_TTL_LEVEL);
    s.run_until(|s| s.condition("JobsReady") == ("True", "AsDesired"));
    let queue = &s.jobs().queues["notify"];
    assert_eq!(queue.config.dead_letter_ttl.unwrap().seconds, 14 * 86_400);
    assert_eq!(queue.taken, [0].into());
    assert_eq!(s.jobs().queues["new"].taken, [1].into());
}

#[test]
fn rejected_queue_reports_that_no_placeholder_holds_its_jobs() {
    let mut s = formed(json!({ "replicas": 1, "queues": [{ "name": "notify", "types": ["mail"] }] }));
    set_format_level(&mut s, Settings::MIN_FORMAT_LEVEL);
    s.jobs().is_at_queue_limit = true;
    s.apply(
        json!({ "queues": [{ "name": "notify", "types": ["mail", "sms", "fax"], "deadLetterTtl": "14d" }] }),
    );
    let message = s.status()["jobs"]["queues"][0]["message"].as_str().unwrap();
    assert!(message.starts_with("deadLetterTtl needs"), "{message}");
    assert_eq!(message.matches("cannot create a queue to hold the jobs of notify").count(), 1, "{message}");
    s.assert_ready();
}
