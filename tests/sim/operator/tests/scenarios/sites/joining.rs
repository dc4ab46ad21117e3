//! A new site joins its log, or changes nothing and says why.

use super::*;

/// Creates `west` with a mistake in its spec.
fn assert_waits(mistake: impl FnOnce(&mut Value), reason: &str, text: &str) {
    let mut s = formed(&json!({}));
    s.set_list("demo", BEFORE);
    let mut sites = s.sites_spec(BEFORE);
    mistake(&mut sites);
    s.create("west", BEFORE, &json!({ "sites": sites }));
    run(&mut s, 200);
    assert_condition(&s, "west", "Ready", reason, text);
    assert_eq!((s.pods("west"), s.members_at("west")), (vec![], (0, 0)));
    s.set_list("west", BEFORE);
    settle(&mut s, BEFORE);
}

#[test]
fn site_with_a_wrong_log_id_creates_no_log() {
    let other = "6f1c0000-0000-4000-8000-000000000000";
    assert_waits(|sites| sites["logId"] = other.into(), "InvalidSpec", "but demo-0 has the log");
    assert_waits(|sites| sites["logId"] = "orders".into(), "InvalidSpec", "it must be the log's UUID");
}

#[test]
fn site_with_a_wrong_address_names_it() {
    assert_waits(
        |sites| sites["list"][0]["domain"] = "typo.example.com".into(),
        "SiteUnreachable",
        "demo-0.typo.example.com",
    );
}

#[test]
fn site_with_another_list_waits() {
    assert_waits(|sites| sites["list"][1]["voters"] = 2.into(), "SpecDiffers", "the primary site demo has");
}

#[test]
fn site_waits_until_the_primary_lists_it() {
    let mut s = formed(&json!({}));
    s.create("west", BEFORE, &json!({}));
    run(&mut s, 100);
    assert_condition(&s, "west", "Ready", "NotListed", "add it to spec.sites");
    assert_eq!(s.pods("west"), []);
}

#[test]
fn wrong_log_id_changes_nothing_at_the_first_site() {
    let mut s = formed(&json!({}));
    let (pods, mut sites) = (s.pods("demo"), s.sites_spec(THREE));
    sites["logId"] = "6f1c0000-0000-4000-8000-000000000000".into();
    s.edit("demo", &json!({ "sites": sites }));
    run(&mut s, 100);
    assert_condition(&s, "demo", "SiteReady", "InvalidSpec", "but this site has the log");
    assert_eq!((s.pods("demo"), s.record()), (pods, None));
}

#[test]
fn sites_wait_for_the_format_level_that_has_demotions() {
    let mut s = formed(&json!({}));
    s.world
        .members
        .logs
        .values_mut()
        .for_each(|log| log.format_level = synod_types::Settings::DEMOTE_VOTER_LEVEL - 1);
    s.set_list("demo", BEFORE);
    run(&mut s, 200);
    assert_condition(&s, "demo", "ChangesPending", "ChangeBlocked", "format level");
    assert_eq!(s.record(), None);
}

#[test]
fn learner_votes_only_when_it_reaches_every_voter_and_the_archive() {
    let mut s = spread(&with_backup(), &[("demo", 2), ("west", 2), ("north", 0)]);
    wait(&mut s, |s| s.leading_site() == Some("demo"));
    s.cut("west", "north");
    set_lists(&mut s, THREE);
    run(&mut s, 100);
    assert_condition(&s, "north", "Ready", "Growing", "is not connected to west-");
    s.heal();
    s.world.members.backups.cut_sites.insert("north".into());
    run(&mut s, 100);
    assert_condition(&s, "north", "Ready", "Growing", "the store does not respond");
    assert_condition(&s, "north", "SiteReady", "BackupFailing", "cannot use the archive");
    assert_condition(&s, "demo", "SiteRedundant", "VotersShareSite", "would stop the log");
    s.world.members.backups.cut_sites.clear();
    settle(&mut s, THREE);
    run(&mut s, 15);
    assert_eq!(s.condition("demo", "SiteRedundant").0, "True");
    s.cut("west", "north");
    run(&mut s, 30);
    assert_condition(&s, "demo", "SiteRedundant", "LinkMissing", "is not connected to");
}

#[test]
fn only_the_primary_applies_its_spec() {
    let mut s = spread(&json!({}), THREE);
    s.edit("west", &json!({ "reads": { "leases": true } }));
    run(&mut s, 60);
    assert_condition(&s, "west", "SiteReady", "SpecDiffers", "spec.reads");
    assert!(!s.log().unwrap().settings.values.leases);
    promote(&mut s, "west");
    wait(&mut s, |s| s.log().unwrap().settings.values.leases && s.leading_site() == Some("west"));
}

#[test]
fn annotation_that_stays_promotes_only_once() {
    let mut s = spread(&json!({}), THREE);
    promote(&mut s, "west");
    run(&mut s, 15);
    promote(&mut s, "north");
    run(&mut s, 100);
    assert_eq!(s.record().unwrap().primary, "north");
}
