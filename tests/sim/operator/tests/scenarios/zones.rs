//! Zones, which the operator reads from the nodes here. docs: design/operator-rules.md, "Zones".

use serde_json::json;
use synod_opsim::api::NODES;
use synod_opsim::run::Scenario;

use super::{disconnect, formed, pod};

/// Three voters and some learners in these zones, by ordinal. The first one leads.
fn in_zones(zones: &[&str], preferred: &[&str]) -> Scenario {
    let mut s = formed(json!({ "replicas": zones.len(), "maxVoters": 3 }));
    assert_eq!(s.condition("ZoneRedundant"), ("", ""));
    for (ordinal, zone) in (0..).zip(zones) {
        let node = format!("{NODES}/{}", s.object(&pod(ordinal))["spec"]["nodeName"].as_str().unwrap());
        s.server.edit(&node, &json!({ "metadata": { "labels": { "topology.kubernetes.io/zone": zone } } }));
    }
    s.edit(json!({ "leader": { "preferredZones": preferred } }));
    s.run_for(2);
    s
}

fn reconnect(s: &mut Scenario) {
    s.members.partitioned.clear();
    s.members.unreachable.clear();
}

fn ballot(s: &Scenario) -> u64 {
    s.members.logs[&s.log().unwrap()].ballot
}

#[test]
fn leadership_returns_to_the_best_zone_after_a_failure() {
    let mut s = in_zones(&["a", "b", "c"], &["c", "b"]);
    s.run_for(45);
    assert_eq!(s.condition("ZoneRedundant"), ("True", "Healthy"));
    disconnect(&mut s, 2);
    s.run_for(5);
    s.set_leader(0);
    s.run_for(90);
    assert_eq!(s.condition("ZoneRedundant"), ("False", "VoterDown"));
    reconnect(&mut s);
    s.run_for(300);
    assert_eq!(s.steps, ["transfer 0->2", "transfer 0->1", "transfer 1->2"]);
    s.assert_ready();
}

#[test]
fn roll_hands_leadership_to_the_next_zone_and_back() {
    let mut s = in_zones(&["a", "b", "c"], &["a", "c"]);
    s.apply(json!({ "image": "sidecar:2" }));
    s.run_for(30);
    assert_eq!(s.steps[2..], ["transfer 0->2", "evict 0", "transfer 2->0"]);
}

#[test]
fn unstable_member_does_not_get_the_leadership() {
    let mut s = in_zones(&["a", "b", "c"], &["c"]);
    let before = ballot(&s);
    for _ in 0..6 {
        s.run_for(20);
        disconnect(&mut s, 2);
        s.run_for(3);
        reconnect(&mut s);
    }
    assert_eq!((ballot(&s), s.steps.len()), (before, 0));
}

#[test]
fn member_that_fails_as_the_leader_is_tried_less_and_less() {
    let mut s = in_zones(&["a", "b", "c"], &["c"]);
    for hold_down in [30, 60, 120, 240] {
        let (start, before) = (s.now, ballot(&s));
        s.run_until(|s| ballot(s) > before);
        assert!((hold_down - 2..hold_down + 25).contains(&((s.now - start) / 1_000)), "{} ms", s.now - start);
        s.set_leader(0);
    }
    s.skip(3_600);
    s.run_for(60);
    assert_eq!(s.status()["leader"], "demo-2", "the failures are forgotten");
}

#[test]
fn advised_replacement_gives_the_vote_to_the_zone_without_one() {
    let mut s = in_zones(&["a", "b", "b", "a", "c"], &["a", "c"]);
    assert_eq!(s.condition("ZoneRedundant"), ("False", "VotersShareZone"));
    s.assert_message("ZoneRedundant", "zone b would stop the log, since it has 2 of 3 voters");
    s.assert_message("ZoneRedundant", "no voter is in the preferred zone c");
    s.assert_message("ZoneRedundant", "`kubectl synod admin replace demo demo-2`");
    s.declare_lost(2);
    s.settle();
    assert_eq!(s.condition("ZoneRedundant"), ("True", "Healthy"), "{:?}", s.steps);
}

#[test]
fn unreadable_nodes_are_reported_and_block_nothing() {
    let mut s = formed(json!({}));
    s.reject("GET", "/nodes", 403);
    s.apply(json!({ "leader": { "preferredZones": ["a"] } }));
    assert_eq!(s.condition("ZoneRedundant"), ("Unknown", "ZoneUnknown"));
    s.assert_ready();
}
