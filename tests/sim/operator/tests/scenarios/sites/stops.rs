//! Drains and releases at several sites at once.

use super::*;

const ONE_EACH: List<'_> = &[("demo", 1), ("west", 1), ("north", 1)];

fn release(s: &mut Sites, list: List<'_>, spec: &Value) {
    list.iter().for_each(|(site, _)| s.edit(site, spec));
}

fn application(image: &str) -> Value {
    json!({ "template": { "spec": { "containers": [{ "name": "app", "image": image }] } } })
}

fn working_voters(s: &Sites) -> usize {
    s.log().unwrap().voters().into_iter().filter(|voter| s.world.members.is_serving(*voter)).count()
}

#[test]
fn drains_at_all_sites_take_turns() {
    let mut s = spread(&json!({ "replicas": 1 }), ONE_EACH);
    let before = ONE_EACH.iter().map(|(site, _)| s.pods(site)).collect::<Vec<_>>();
    run(&mut s, 20);
    assert_eq!(ONE_EACH.iter().map(|(site, _)| s.drain(site)).sum::<usize>(), 3);
    wait(&mut s, |s| ONE_EACH.iter().zip(&before).all(|((site, _), pods)| s.pods(site) != *pods));
    settle(&mut s, ONE_EACH);
    assert_eq!(s.world.permit_timed_out_at, 0);
}

#[test]
fn budget_allows_one_eviction_while_the_log_can_spare_a_voter() {
    let mut s = spread(&json!({ "replicas": 2 }), THREE);
    s.isolate("west");
    run(&mut s, 30);
    assert_eq!(s.drain("demo"), 0);
    s.heal();
    run(&mut s, 30);
    assert_eq!(s.drain("demo"), 1);
}

#[test]
fn bad_sidecar_at_all_sites_stops_at_one_voter() {
    let mut s = spread(&json!({ "replicas": 1 }), ONE_EACH);
    run(&mut s, 20);
    release(&mut s, ONE_EACH, &json!({ "image": "sidecar:bad" }));
    run(&mut s, 700);
    assert_eq!((working_voters(&s), s.world.permit_timed_out_at), (2, 0));
    release(&mut s, ONE_EACH, &json!({ "image": "sidecar:2" }));
    settle(&mut s, ONE_EACH);
}

#[test]
fn bad_application_at_all_sites_stops_at_one_pod_in_each() {
    let mut s = spread(&json!({ "replicas": 2 }), THREE);
    release(&mut s, THREE, &application("app:crash"));
    run(&mut s, 700);
    for (site, _) in THREE {
        assert_eq!(s.cluster(site)["status"]["readyReplicas"], 1, "{site}");
    }
    assert_eq!(working_voters(&s), 5);
}

#[test]
fn rollouts_wait_for_a_site_that_is_cut_off() {
    let mut s = spread(&json!({}), THREE);
    let pods = s.pods("demo");
    s.isolate("north");
    run(&mut s, 15);
    release(&mut s, THREE, &application("app:2"));
    run(&mut s, 300);
    assert_eq!(s.pods("demo"), pods);
    assert_condition(&s, "demo", "Ready", "Rolling", "once the voter north-");
    s.heal();
    settle(&mut s, THREE);
}

#[test]
fn rollout_waits_until_the_primary_has_created_its_queues() {
    let mut s = spread(&json!({}), THREE);
    let (pods, mut next) = (s.pods("west"), application("app:2"));
    next["queues"] = json!([{ "name": "mail", "types": ["Mail"] }]);
    s.edit("west", &next);
    run(&mut s, 200);
    assert_eq!(s.pods("west"), pods);
    assert_condition(&s, "west", "Ready", "SpecDiffers", "the queues mail");
    release(&mut s, THREE, &next);
    settle(&mut s, THREE);
}

#[test]
fn learner_that_is_stopping_gets_no_vote() {
    let mut s = spread(&json!({}), BEFORE);
    s.stop_operator("west");
    s.set_list("demo", AFTER);
    run(&mut s, 30);
    assert_eq!(s.drain("west"), 3);
    s.start_operator("west", 0);
    run(&mut s, 3);
    assert_eq!(s.members_at("west"), (0, 3));
    s.set_list("west", AFTER);
    settle(&mut s, AFTER);
}

#[test]
fn no_voter_stops_while_two_others_lack_their_link() {
    let mut s = spread(&json!({ "replicas": 1 }), ONE_EACH);
    wait(&mut s, |s| s.leading_site() == Some("demo"));
    s.cut("west", "north");
    run(&mut s, 60);
    let before = s.pods("demo");
    s.edit("demo", &application("app:2"));
    assert_eq!(s.drain("demo"), 0);
    run(&mut s, 100);
    assert_eq!(s.pods("demo"), before);
    assert_condition(&s, "demo", "SiteRedundant", "LinkMissing", "port 7400");
    s.heal();
    settle(&mut s, ONE_EACH);
}

#[test]
fn sites_run_different_versions_but_none_from_before_sites() {
    let mut s = spread(&json!({ "replicas": 2 }), THREE);
    let others = (s.pods("demo"), s.pods("north"));
    s.edit("west", &json!({ "image": "sidecar:2" }));
    settle(&mut s, THREE);
    assert_eq!((s.pods("demo"), s.pods("north")), others);
    // An operator of 0.5.0 reads the record as one JSON document, and writes none that it cannot read.
    assert!(serde_json::from_slice::<Value>(&s.log().unwrap().jobs.record.data).is_err());
}
