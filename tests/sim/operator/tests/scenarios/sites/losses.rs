//! A site is cut off, destroyed, rebuilt or copied.

use super::*;

const WITHOUT_DEMO: List<'_> = &[("west", 2), ("north", 1)];

#[test]
fn log_survives_its_primary_and_repairs_itself_meanwhile() {
    let mut s = spread(&json!({}), THREE);
    s.destroy("demo");
    wait(&mut s, |s| s.leading_site().is_some());
    s.edit("west", &json!({ "replicas": 4 }));
    wait(&mut s, |s| s.members_at("west") == (2, 4));
    assert_condition(&s, "west", "SiteRedundant", "VoterDown", "while voters elsewhere are down");
    assert_condition(&s, "west", "SiteReady", "SiteUnreachable", "demo-0");
    promote(&mut s, "west");
    set_lists(&mut s, WITHOUT_DEMO);
    confirm(&mut s, "west");
    settle(&mut s, WITHOUT_DEMO);
    wait(&mut s, |s| s.members_at("demo") == (0, 0));
}

#[test]
fn rebuilt_site_replaces_its_members_and_is_not_primary() {
    let mut s = spread(&json!({}), THREE);
    s.destroy("demo");
    s.create("demo", THREE, &json!({}));
    wait(&mut s, |s| s.condition("demo", "Ready").0 == "True");
    assert_eq!(s.members_at("demo"), (2, 3));
    assert_condition(&s, "demo", "SiteReady", "SpecDiffers", "kubectl synod admin site promote demo");
    promote(&mut s, "demo");
    settle(&mut s, THREE);
}

#[test]
fn copy_of_a_running_site_takes_no_vote() {
    let mut s = spread(&json!({}), THREE);
    let voters = s.log().unwrap().voters();
    s.detach("west");
    s.create("west", THREE, &json!({}));
    run(&mut s, 600);
    assert_eq!(s.log().unwrap().voters(), voters);
}

#[test]
fn dropped_site_that_returns_adds_no_member() {
    let mut s = spread(&json!({}), THREE);
    let list = &[("demo", 2), ("west", 1)];
    s.isolate("north");
    set_lists(&mut s, list);
    confirm(&mut s, "demo");
    settle(&mut s, list);
    wait(&mut s, |s| s.members_at("north") == (0, 0));
    s.heal();
    run(&mut s, 300);
    assert_eq!(s.members_at("north"), (0, 0));
    assert_condition(&s, "north", "SiteReady", "NotListed", "");
    set_lists(&mut s, THREE);
    settle(&mut s, THREE);
}

#[test]
fn operator_leaves_the_leader_of_another_site_alone() {
    let mut s = spread(&json!({}), THREE);
    wait(&mut s, |s| s.leading_site() == Some("demo"));
    s.stop_operator("demo");
    s.handshake = Box::new(|_, target| !target.pod.starts_with("demo-"));
    let ballot = s.log().unwrap().ballot;
    run(&mut s, 200);
    assert_eq!(s.log().unwrap().ballot, ballot);
    assert_condition(&s, "west", "Ready", "LeaderUnreachable", "cannot be reached at demo-");
}

#[test]
fn site_that_has_lost_its_spec_and_its_status_follows_the_log() {
    let mut s = spread(&json!({}), THREE);
    let path = synod_opsim::api::of_site(synod_opsim::api::CLUSTER, "west");
    s.stop_operator("west");
    s.world.server.update(&path, |cluster| cluster["status"] = json!({}));
    s.edit("west", &json!({ "sites": null, "reads": { "leases": true } }));
    s.start_operator("west", 0);
    run(&mut s, 300);
    assert_eq!((s.members_at("west"), s.log().unwrap().settings.values.leases), ((2, 3), false));
    assert_condition(&s, "west", "SiteReady", "SpecDiffers", "the list in force");
}

#[test]
fn recovery_uses_the_survivors_of_all_sites_and_leaves_one() {
    let mut s = spread(&json!({ "replicas": 2 }), &[("demo", 2), ("west", 1), ("north", 1)]);
    s.destroy("demo");
    run(&mut s, 100);
    assert_condition(&s, "west", "Available", "QuorumLost", "");
    let remote = s.cluster("west")["status"]["remoteMembers"].as_array().unwrap().clone();
    let reached = remote.iter().filter(|member| !member["incarnation"].is_null());
    assert_eq!(Vec::from_iter(reached.map(|member| member["pod"].as_str().unwrap())), ["north-0", "north-1"]);
    let status = s.recover("west", &["west-0", "west-1", "north-0", "north-1"]);
    let lost = status["report"]["mustBeDestroyed"].as_array().unwrap().len();
    assert_eq!((&status["phase"], lost), (&json!("Recovered"), 2), "{status}");
    wait(&mut s, |s| s.record().is_some_and(|record| record.primary == "west"));
    assert_eq!(s.members_at("north"), (0, 0));
    run(&mut s, 100);
    assert_condition(&s, "north", "Available", "QuorumLost", "west-0 has another log");

    s.destroy("north");
    s.set_list("west", WITHOUT_DEMO);
    // The dropped site has no member, so nobody is asked.
    wait(&mut s, |s| s.record().is_some_and(|record| record.listed("demo").is_none()));
    s.create("north", WITHOUT_DEMO, &json!({}));
    settle(&mut s, WITHOUT_DEMO);
}

#[test]
fn log_that_has_lost_every_site_is_restored_alone_and_spread_again() {
    let mut s = spread(&with_backup(), THREE);
    let lost = s.cluster("demo")["status"]["clusterId"].clone();
    THREE.iter().for_each(|(site, _)| s.destroy(site));
    s.restore("demo");
    assert_condition(&s, "demo", "Bootstrapped", "Restored", "");
    assert_ne!(s.cluster("demo")["status"]["clusterId"], lost);
    assert_eq!((s.members_at("demo"), s.record()), ((3, 3), None));
    s.set_list("demo", THREE);
    THREE[1..].iter().for_each(|(site, _)| s.create(site, THREE, &json!({})));
    settle(&mut s, THREE);
}
