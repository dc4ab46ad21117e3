//! Sequences of steps: bootstrap, scaling, rolling restarts, hibernation and replacement.

use serde_json::{Value, json};
use synod_opsim::api::{BUDGET, CLUSTER, PVCS, SET, VOLUMES};
use synod_opsim::run::Scenario;

use super::{formed, new, pvc};

#[test]
fn bootstrap_initializes_each_member_once() {
    let mut s = new(json!({}));
    s.settle();
    assert_eq!(s.steps, ["scale 3", "initialize 0", "initialize 1", "initialize 2"]);
    s.assert_ready();
}

/// Bootstrap members with different settings would never agree.
#[test]
fn bootstrap_uses_the_recorded_settings() {
    let mut s = new(json!({}));
    s.run_until(|s| s.status()["bootstrap"].is_object());
    s.apply(json!({ "reads": { "leases": true } }));
    let settings = s.members.logs[&s.log().unwrap()].settings;
    assert_eq!((settings.version, settings.values.leases), (2, true));
    assert_eq!(s.steps[4..], ["settings"], "no pod restarts");
}

#[test]
fn default_retention_never_applies_without_the_rules() {
    let rule = json!({ "category": "order", "keep": "forever" });
    let mut s = new(json!({ "retention": { "rules": [rule], "maxEntries": 100 } }));
    s.settle();
    assert!(s.status()["bootstrap"]["settings"]["maxEntries"].is_null());
    s.apply(json!({ "retention": { "rules": [rule, rule], "maxEntries": 1 } }));
    assert!(s.status()["conditions"].to_string().contains("spec.retention.rules[1].category"));
    let log = &s.members.logs[&s.log().unwrap()];
    assert_eq!((log.policy.rules.len(), log.settings.values.retention.entries), (1, Some(100)));
    assert_eq!(s.steps[4..], ["retention"]);
}

#[test]
fn removed_queue_is_kept_and_removed_schedule_is_deleted() {
    let mut s = formed(json!({}));
    let schedules = json!([{ "name": "nightly", "cron": "@daily", "entry": { "type": "mail" } }]);
    s.apply(
        json!({ "paused": true, "queues": [{ "name": "mail", "allEntries": true, "maxLeased": 3 }], "schedules": schedules }),
    );
    assert_eq!((s.jobs().queues.len(), s.condition("JobsReady")), (0, ("False", "JobsPending")));
    s.apply(json!({ "paused": false }));
    assert_eq!(s.condition("JobsReady"), ("True", "AsDesired"));
    assert_eq!(s.jobs().queues["mail"].config.max_leased, Some(3));
    s.jobs().schedules.clear();
    s.settle();
    assert_eq!(s.jobs().schedules["nightly"].cron, "@daily", "a client's change is reverted");

    s.apply(json!({ "queues": null, "schedules": null }));
    assert_eq!((s.jobs().queues.len(), s.jobs().schedules.len()), (1, 0));
    s.assert_message("JobsReady", "queue mail: it is no longer in the spec");
    s.jobs().queues.clear();
    s.settle();
    assert!(s.status()["jobs"].is_null());
    assert_eq!(s.steps, ["jobs"], "no pod restarts");
}

#[test]
fn scale_up_adds_one_member_at_a_time() {
    let mut s = formed(json!({ "replicas": 1 }));
    s.apply(json!({ "replicas": 3 }));
    assert_eq!(
        s.steps,
        ["scale 2", "join 1", "add 1", "promote 1", "scale 3", "join 2", "add 2", "promote 2"]
    );
}

#[test]
fn scale_down_removes_the_highest_ordinal_first_and_its_pvc_last() {
    let mut s = formed(json!({ "replicas": 5 }));
    s.apply(json!({ "replicas": 3 }));
    assert_eq!(s.steps, ["remove 4", "scale 4", "delete pvc 4", "remove 3", "scale 3", "delete pvc 3"]);
}

#[test]
fn scale_up_can_be_cancelled_after_any_step() {
    for taken in 1..=4 {
        let mut s = formed(json!({}));
        s.edit(json!({ "replicas": 4 }));
        s.run_until(|s| s.steps.len() == taken);
        s.apply(json!({ "replicas": 3 }));
        s.assert_ready();
        assert_eq!((s.voters().len(), s.pods().len()), (3, 3));
    }
}

#[test]
fn retained_disks_rejoin_with_new_ids() {
    let mut s = formed(json!({ "replicas": 5, "storage": { "whenScaled": "Retain" } }));
    let old = s.member(3);
    s.apply(json!({ "replicas": 3 }));
    let is_retired = |s: &Scenario, ordinal| {
        s.object(&pvc(ordinal))["metadata"]["labels"]["synod.dev/retired"].is_string()
    };
    assert!(is_retired(&s, 3) && is_retired(&s, 4));
    s.steps.clear();
    s.apply(json!({ "replicas": 4 }));
    assert_eq!(s.steps, ["scale 4", "renew 3", "join 3", "add 3", "promote 3"]);
    assert!(s.member(3) != old && !is_retired(&s, 3));
}

#[test]
fn roll_restarts_the_leader_last() {
    for (replicas, leader, steps) in [
        (3, 2, &["evict 1", "evict 0", "transfer 2->0", "evict 2"][..]),
        (2, 0, &["evict 1", "transfer 0->1", "evict 0"]),
        (1, 0, &["evict 0"]),
    ] {
        let mut s = formed(json!({ "replicas": replicas }));
        let budget = s.object(BUDGET)["spec"].clone();
        s.set_leader(leader);
        s.edit(json!({ "image": "sidecar:2" }));
        s.reconcile();
        assert_eq!(s.condition("Ready").0, "False", "not Ready by the pods from before the edit");
        if replicas == 2 {
            // The first restart ends the quorum, and either member may win the election after it.
            s.run_until(|s| !synod_opsim::invariants::is_available(s));
            s.run_until(|s| synod_opsim::invariants::is_available(s) && s.is_healthy(s.member(1)));
            s.set_leader(leader);
        }
        s.settle();
        assert_eq!(s.steps, steps);
        assert_eq!(s.object(BUDGET)["spec"], budget);
        s.assert_ready();
    }
}

#[test]
fn hibernation_keeps_all_disks_and_resumes_at_the_old_size() {
    let mut s = formed(json!({}));
    s.apply(json!({ "replicas": 0 }));
    assert_eq!((s.condition("Ready").1, s.server.list_collection(PVCS).len()), ("Hibernated", 3));
    s.server.remove(SET);
    s.apply(json!({ "replicas": 4 }));
    assert_eq!(s.steps, ["scale 0", "scale 3", "scale 4", "join 3", "add 3", "promote 3"]);
}

#[test]
fn retained_pvcs_are_adopted_without_a_bootstrap() {
    let mut s = formed(json!({}));
    let (log, mut spec) = (s.status()["clusterId"].clone(), s.spec().clone());
    s.server.remove(CLUSTER);
    s.run_for(10);
    spec["reads"] = json!({ "leases": true });
    s.create_cluster(spec);
    s.settle();
    assert_eq!(s.steps, ["scale 3", "settings"]);
    assert_eq!(s.status()["clusterId"], log);
}

#[test]
fn empty_disk_becomes_a_new_member() {
    let mut s = formed(json!({}));
    s.wipe_disk_at(1);
    s.settle();
    assert_eq!(s.steps, ["remove 1", "join 1", "add 1", "promote 1"]);
}

#[test]
fn members_declared_lost_are_replaced_one_at_a_time() {
    let mut s = formed(json!({}));
    let (voters, volumes) = (s.voters(), s.server.list_collection(VOLUMES));
    for ordinal in 0..3 {
        s.declare_lost(ordinal);
        s.run_until(|s| s.steps.len() > usize::try_from(ordinal).unwrap());
    }
    s.settle();
    assert_eq!(
        s.steps[..7],
        ["transfer 0->1", "remove 0", "delete pvc 0", "delete pod 0", "join 0", "add 0", "promote 0"]
    );
    assert!(s.voters().iter().all(|member| !voters.contains(member)));
    assert!(volumes.iter().all(|(path, _)| s.server.get(path).is_none()));
    s.assert_ready();
}

/// A pod keeps its terminating PVC, so the member must be replaced before the pod restarts or the others leave.
#[test]
fn terminating_pvcs_are_replaced_before_a_roll_or_a_scale_down() {
    for (replicas, deleted, edit) in [
        (3, 3, json!({ "image": "sidecar:2" })),
        (3, 3, json!({ "replicas": 1 })),
        (2, 1, json!({ "replicas": 1 })),
    ] {
        let mut s = formed(json!({ "replicas": replicas }));
        let (log, voters) = (s.log(), s.voters());
        (0..deleted).for_each(|ordinal| drop(s.server.delete(&pvc(ordinal), &Value::Null)));
        s.apply(edit);
        s.assert_ready();
        assert_eq!(s.log(), log);
        assert!(s.voters().iter().all(|member| !voters.contains(member)), "{:?}", s.steps);
    }
}

#[test]
fn members_beyond_max_voters_do_not_vote() {
    let s = formed(json!({ "replicas": 4, "maxVoters": 3 }));
    assert_eq!((s.pods().len(), s.voters().len()), (4, 3));
}

#[test]
fn autoscaler_does_not_remove_the_redundancy_until_that_is_confirmed() {
    let mut s = formed(json!({ "replicas": 5 }));
    // They expect a Ready log to have the members of its spec.
    s.checks_invariants = false;
    let path = "/apis/autoscaling/v1/namespaces/ns/horizontalpodautoscalers/idle";
    let spec = json!({ "maxReplicas": 5, "scaleTargetRef": { "kind": "PaxosCluster", "name": "demo" } });
    s.server.insert(path, json!({ "metadata": { "name": "idle" }, "spec": spec }));
    s.apply(json!({ "replicas": 1 }));
    assert_eq!(s.voters().len(), 3);
    s.assert_message("ChangesPending", "HorizontalPodAutoscaler idle");

    s.server.remove(path);
    s.restart_operator();
    s.settle();
    assert_eq!(s.voters().len(), 3, "the value in the spec is still the autoscaler's");
    super::annotate(&mut s, synod_opsim::api::CLUSTER, "synod.dev/min-replicas", "1");
    s.settle();
    assert_eq!((s.voters().len(), s.condition("Ready")), (1, ("True", "AsDesired")));
}

#[test]
fn person_scales_to_one_with_a_warning() {
    let mut s = formed(json!({}));
    s.apply(json!({ "replicas": 1 }));
    assert_eq!(s.voters().len(), 1);
    assert!(s.warnings.iter().any(|warning| warning.starts_with("RedundancyRemoved")), "{:?}", s.warnings);
}
