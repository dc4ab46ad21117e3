//! A log moves to another site.

use synod_opsim::api::PVCS;

use super::*;

const ALONE: List<'_> = &[("west", 3)];

#[test]
fn log_moves_and_becomes_an_ordinary_one() {
    let mut s = spread(&with_backup(), BEFORE);
    let id = s.cluster("demo")["status"]["clusterId"].clone();
    set_lists(&mut s, AFTER);
    settle(&mut s, AFTER);
    promote(&mut s, "west");
    s.set_list("west", ALONE);
    confirm(&mut s, "west");
    run(&mut s, 100);
    assert_eq!(s.members_at("demo"), (0, 3), "its applications still run");
    assert_condition(&s, "demo", "Ready", "NotListed", "delete this PaxosCluster");
    s.delete("demo");
    wait(&mut s, |s| s.members_at("demo") == (0, 0));
    s.edit("west", &json!({ "sites": null }));
    wait(&mut s, |s| s.record().is_none() && s.condition("west", "Ready").0 == "True");
    run(&mut s, 15);
    let status = &s.cluster("west")["status"];
    assert_eq!((&status["clusterId"], &status["sites"], &status["voters"]), (&id, &Value::Null, &json!(3)));
    assert_eq!(s.world.backup_file("west").unwrap()["backup"]["location"]["name"], "ns/demo");
}

#[test]
fn old_site_keeps_its_votes_until_the_new_one_has_its_own() {
    let mut s = spread(&json!({}), BEFORE);
    s.stop_operator("west");
    s.set_list("demo", AFTER);
    s.edit("demo", &json!({ "replicas": 0 }));
    run(&mut s, 400);
    assert_eq!((s.members_at("demo"), s.pods("demo").len()), ((3, 3), 3));
    assert_condition(&s, "demo", "Ready", "Shrinking", "the site west has 0 of 3 working voters");
    s.start_operator("west", 0);
    wait(&mut s, |s| s.pods("demo").is_empty());
    assert_eq!((s.members_at("demo").0, s.members_at("west").0), (0, 3));
}

#[test]
fn move_waits_for_the_checkpoints() {
    let mut s = spread(&json!({}), BEFORE);
    s.world.members.lacking_checkpoint.extend(["west-0", "west-1", "west-2"].map(String::from));
    set_lists(&mut s, AFTER);
    run(&mut s, 300);
    assert_condition(&s, "demo", "Ready", "Shrinking", "fetching history files or checkpoints");
    s.world.members.lacking_checkpoint.clear();
    settle(&mut s, AFTER);
}

#[test]
fn dropped_site_without_an_operator_loses_its_votes_but_not_its_applications() {
    let mut s = spread(&json!({}), BEFORE);
    s.stop_operator("demo");
    promote(&mut s, "west");
    s.set_list("west", ALONE);
    confirm(&mut s, "west");
    settle(&mut s, ALONE);
    run(&mut s, 100);
    assert_eq!((s.members_at("demo"), s.leading_site()), ((0, 3), Some("west")));
}

#[test]
fn reverted_spec_drops_no_site_without_a_confirmation() {
    let mut s = spread(&json!({}), THREE);
    s.edit("demo", &json!({ "sites": null }));
    s.edit("west", &json!({ "sites": null }));
    run(&mut s, 300);
    assert_condition(&s, "demo", "ChangesPending", "ChangeBlocked", "drops west and north");
    assert_condition(&s, "west", "SiteReady", "SpecDiffers", "the list in force");
    assert_eq!(THREE.iter().map(|(site, _)| s.members_at(site).0).collect::<Vec<_>>(), [2, 2, 1]);
}

#[test]
fn backup_stays_at_all_sites_until_the_primary_confirms_its_end() {
    let mut s = spread(&with_backup(), THREE);
    s.edit("west", &json!({ "backup": null }));
    s.edit("north", &json!({ "backup": { "name": null } }));
    run(&mut s, 100);
    assert_condition(&s, "west", "SiteReady", "SpecDiffers", "spec.backup differs");
    assert_condition(&s, "north", "SiteReady", "SpecDiffers", "set spec.backup.name to demo");
    promote(&mut s, "west");
    run(&mut s, 100);
    assert_condition(&s, "west", "ChangesPending", "ChangeBlocked", "ends the present archive");
    confirm(&mut s, "west");
    wait(&mut s, |s| THREE.iter().all(|(site, _)| s.world.backup_file(site).is_none()));
}

#[test]
fn deleted_site_keeps_its_volumes_while_the_log_may_need_them() {
    let has_volume = |s: &Sites, site: &str| s.world.server.get(&format!("{PVCS}/data-{site}-0")).is_some();
    let list = &[("demo", 3), ("west", 2), ("north", 0)];
    let mut s = spread(&json!({ "storage": { "whenDeleted": "Delete" } }), list);
    s.delete("west");
    s.delete("north");
    run(&mut s, 100);
    assert_eq!((has_volume(&s, "west"), has_volume(&s, "north")), (true, false));
}

#[test]
fn restart_during_a_move_costs_no_vote() {
    let mut s = spread(&json!({}), BEFORE);
    s.stop_operator("west");
    s.set_list("demo", AFTER);
    run(&mut s, 30);
    assert_eq!(s.drain("demo"), 1);
    run(&mut s, 100);
    assert_eq!(s.members_at("demo"), (3, 3));
}

#[test]
fn site_is_not_ready_before_its_new_list_is_in_force() {
    let mut s = spread(&json!({}), BEFORE);
    s.set_list("west", AFTER);
    run(&mut s, 30);
    assert_condition(&s, "west", "Ready", "SpecDiffers", "edit it at the primary site demo");
    s.set_list("demo", AFTER);
    wait(&mut s, |s| s.condition("demo", "Ready").0 == "True");
    assert_eq!(s.members_at("demo").0, 0);
}
