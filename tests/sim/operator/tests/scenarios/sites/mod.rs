//! One log at several sites.

mod certificates;
mod joining;
mod losses;
mod moves;
mod stops;

use serde_json::{Value, json};
use synod_opsim::sites::{List, Sites};

const THREE: List<'_> = &[("demo", 2), ("west", 2), ("north", 1)];
/// The lists before and after the votes have moved.
const BEFORE: List<'_> = &[("demo", 3), ("west", 0)];
const AFTER: List<'_> = &[("demo", 0), ("west", 3)];

fn formed(spec: &Value) -> Sites {
    super::activate_mutant();
    Sites::formed(spec)
}

/// A settled log with this list, whose primary site is `demo`.
fn spread(spec: &Value, list: List<'_>) -> Sites {
    let mut s = formed(spec);
    s.set_list("demo", list);
    for (site, _) in &list[1..] {
        s.create(site, list, &json!({}));
    }
    settle(&mut s, list);
    s
}

fn with_backup() -> Value {
    json!({ "backup": { "url": "s3://backups", "name": "demo" } })
}

#[track_caller]
fn run(s: &mut Sites, seconds: i64) {
    s.run_for(seconds);
    assert_eq!(s.violation, None);
}

#[track_caller]
fn wait(s: &mut Sites, is_done: impl FnMut(&Sites) -> bool) {
    let is_done = s.run_until(1_200, is_done);
    assert_eq!(s.violation, None);
    assert!(
        is_done,
        "{:#?}",
        s.world.sites.iter().map(|site| s.condition(site, "Ready")).collect::<Vec<_>>()
    );
}

#[track_caller]
fn settle(s: &mut Sites, list: List<'_>) {
    run(s, 15);
    s.run_until(1_200, |s| s.difference_from(list).is_none());
    assert_eq!((&s.violation, s.difference_from(list)), (&None, None), "{}", s.recent_events());
}

/// Gives every listed site the list.
fn set_lists(s: &mut Sites, list: List<'_>) {
    list.iter().for_each(|(site, _)| s.set_list(site, list));
}

#[track_caller]
fn promote(s: &mut Sites, site: &'static str) {
    s.promote(site);
    wait(s, |s| s.record().unwrap().primary_uid == s.cluster(site)["metadata"]["uid"]);
}

#[track_caller]
fn confirm(s: &mut Sites, site: &str) {
    wait(s, |s| s.condition(site, "ChangesPending").0 == "True");
    assert!(s.confirm(site));
}

#[track_caller]
fn assert_condition(s: &Sites, site: &str, kind: &str, reason: &str, text: &str) {
    let found = s.condition(site, kind);
    assert!(found.1 == reason && found.2.contains(text), "{kind} at {site} is {found:?}");
}
