//! Erasures among restores, standbys, drills, cloned volumes and lost objects. These logs have real history files.
//!
//! | invariant | checked in `world` by |
//! |---|---|
//! | No restored or promoted log serves what an archived erasure covers. | `check_restore` |
//! | Nothing that was appended after an erasure is erased by it. | `check_restore` |
//! | The erasure of a drill or a clone never reaches its source. | `check_restore` |
//! | No drill blocks its source's standby, or deletes its source's objects. | `follow`, `drill` |
//! | A standby purges, and says so. | `purge` |
//! | No entry is given up while all slots are there. | `lose_objects` |

pub(super) mod files;
mod site;
mod world;

use super::*;
use files::served;
use site::{Pod, Site};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_archive::{ErasurePolicy, Mode, Order, Readiness, Takeover, Termination};
use synod_log::ClusterId;
use synod_log::value::{Append, Entry, Operation, SystemEntryKind};

fn append(log: &mut Log, entry: Entry) {
    log.batch(vec![Operation::Append(Append::of([entry]))]);
}

fn register(log: &mut Log, tags: &[&str], payload: &str) {
    let tags = Vec::from_iter(tags.iter().map(ToString::to_string));
    append(log, Entry::from(Bytes::from(payload.to_owned())).with_tags("", &tags).unwrap());
}

fn erase(log: &mut Log, tag: &str) {
    append(log, Entry::tombstone(tag, SystemEntryKind::Erase).unwrap());
}

/// Whether a restore has appended a tombstone for a stream whose name it did not know.
fn has_erasure_by_digest(log: &Log) -> bool {
    let is_nameless = |entry: &Entry| entry.tags().any(|tag| tag.starts_with("synod.digest."));
    log.unsealed().iter().any(|(_, logged)| is_nameless(&logged.entry))
}

fn sweep(seeds: u64) -> BTreeSet<&'static str> {
    let mut reached = BTreeMap::<&str, u64>::new();
    for case in seed_range(seeds).flat_map(world::simulate) {
        *reached.entry(case).or_default() += 1;
    }
    println!("seeds that reach each case: {reached:?}");
    reached.into_keys().collect()
}

/// As many seeds as kill the mutants.
#[test]
#[ignore = "suite: simulation"]
fn erasures_are_permanent_and_stay_in_their_lineage() {
    assert!(sweep(12).contains("repeated erasure"));
}

#[test]
#[ignore = "suite: backup"]
fn many_lives_reach_every_kind_of_erasure() {
    let expected = [
        "abandoned file",
        "erasure by digest",
        "former log expired",
        "lost object",
        "repeated erasure",
        "standby purged",
    ];
    assert_eq!(sweep(100), expected.into());
}

/// An archived log with one entry, "secret" in `user:1`.
fn log_with_secret() -> (Site, Log) {
    let site = Site::new(1, 0);
    let mut log = site.first_log();
    register(&mut log, &["user:1"], "secret");
    site.upload(&log);
    (site, log)
}

/// Whether a restore to the first entry serves it.
fn is_secret_back(site: &Site, log: &Log, policy: ErasurePolicy) -> Result<bool> {
    let mut pod = site.prepare(Mode::Copy, log);
    (pod.order.target, pod.takeover.erasures) = (Target::Index(Index(1)), policy);
    Ok(served(&site.restore(pod, log)?.0).contains("secret"))
}

/// After the purge, only a digest in the shared entry names the stream.
#[test]
fn erasure_of_a_purged_stream_is_repeated() {
    let site = Site::new(1, 0);
    let mut log = site.first_log();
    register(&mut log, &["user:1", "order:1"], "secret");
    append(&mut log, Entry::tombstone("user:1", SystemEntryKind::Delete).unwrap());
    files::purge(&mut log, &|log| site.upload(log));
    register(&mut log, &["user:2"], "other");
    assert!(served(&log).contains("secret"));
    let target = Target::Index(log.last().last_index());
    erase(&mut log, "user:1");
    site.upload(&log);
    let mut pod = site.prepare(Mode::Copy, &log);
    pod.order.target = target;
    assert_eq!(served(&site.restore(pod, &log).unwrap().0), ["other".to_owned()].into());
}

/// The restore cannot learn the name from the tombstone either, because the successor's slots have expired.
#[test]
fn erasure_of_a_nameless_stream_is_repeated_by_digest() {
    let site = Site::new(1, 0);
    let mut former = site.first_log();
    register(&mut former, &["user:1", "order:1"], "secret");
    register(&mut former, &["user:2"], "other");
    append(&mut former, Entry::tombstone("user:1", SystemEntryKind::Delete).unwrap());
    files::purge(&mut former, &|log| site.upload(log));
    site.upload(&former);
    assert!(served(&former).contains("secret"));

    let mut successor = site.start(site.restore(site.prepare(Mode::Force, &former), &former).unwrap());
    erase(&mut successor, "user:1");
    world::expire(&site, &mut successor);

    let (copy, _) = site.restore(site.prepare(Mode::Copy, &former), &former).unwrap();
    assert_eq!(served(&copy), ["other".to_owned()].into());
    assert!(has_erasure_by_digest(&copy));
}

#[test]
fn unreadable_ledger_stops_a_restore_until_it_is_overridden() {
    let (site, mut log) = log_with_secret();
    erase(&mut log, "user:1");
    site.upload(&log);
    let part = site.paths(&log, "erasures/").remove(0);
    site.store.write(&part, Some("damaged".into()));
    assert!(matches!(is_secret_back(&site, &log, ErasurePolicy::Apply), Err(Error::Ledger(_))));
    let report = block_on(synod_archive::verify(&site.archive(&log), Slot(0), &mut drop)).unwrap();
    assert!(matches!(report.failures[..], [(Name::Ledger(_), Error::Damaged { .. })]));
    // The slots still have the tombstone.
    assert_eq!(is_secret_back(&site, &log, ErasurePolicy::SkipUnreadable), Ok(false));
    assert_eq!(is_secret_back(&site, &log, ErasurePolicy::Undo), Ok(true));
    site.store.write(&part, None);
    assert_eq!(is_secret_back(&site, &log, ErasurePolicy::Apply), Ok(false));
}

#[test]
fn scrub_moves_the_ledger_to_the_current_key() {
    let (site, mut log) = log_with_secret();
    erase(&mut log, "user:1");
    site.upload(&log);
    let files = [("new", "09".repeat(32)), ("current", "new".into()), ("key", "07".repeat(32))];
    let [both_keys, new_key] = [&files[..], &files[..1]].map(|files| {
        let keys = Keys::parse(files.iter().map(|(name, text)| (name.to_string(), text.clone())).collect());
        Repository::new(site.store.clone(), "shop".into(), keys.unwrap()).archive(log.genesis.cluster)
    });
    for round in 0..synod_archive::SCRUB_ROUNDS {
        block_on(synod_archive::scrub(&both_keys, round, 1, &log.last().history().manifest)).unwrap();
    }
    let part =
        block_on(new_key.list()).unwrap().objects.into_keys().find(|name| matches!(name, Name::Ledger(_)));
    block_on(new_key.get(part.unwrap(), u64::MAX)).unwrap();
}

#[test]
fn former_log_needs_the_ledger_of_a_successor_in_another_directory() {
    let (site, log) = log_with_secret();
    let (elsewhere, mut pod) = (Site::new(2, 0), site.prepare(Mode::Force, &log));
    let backup = Repository::new(elsewhere.store.clone(), "west".into(), test_keys());
    block_on(pod.takeover.poll(&pod.order, &|| Ok(Some(backup.clone())), &|| Duration::ZERO, &mut drop))
        .unwrap();
    let mut successor = log.restored(&pod.takeover.complete().unwrap().1, pod.order.new_cluster);
    erase(&mut successor, "user:1");
    elsewhere.upload(&successor);
    assert!(matches!(is_secret_back(&site, &log, ErasurePolicy::Apply), Err(Error::Ledger(_))));
    for path in elsewhere.paths(&successor, "erasures/") {
        site.store.write(&path, Some(elsewhere.store.read(&path)));
    }
    assert_eq!(is_secret_back(&site, &log, ErasurePolicy::Apply), Ok(false));
}

#[test]
fn successor_that_archives_elsewhere_than_its_marker_says_stops_a_restore() {
    for has_moved_later in [false, true] {
        let ((site, log), elsewhere) = (log_with_secret(), Site::new(2, 0));
        let mut successor = site.restore(site.prepare(Mode::Force, &log), &log).unwrap().0;
        if has_moved_later {
            site.upload(&successor);
            assert_eq!(is_secret_back(&site, &log, ErasurePolicy::Apply), Ok(true));
            let termination = Termination { slot: successor.end(), continuation: Some("west".into()) };
            block_on(site.archive(&successor).terminate(&termination)).unwrap();
        }
        erase(&mut successor, "user:1");
        elsewhere.upload(&successor);
        assert!(matches!(is_secret_back(&site, &log, ErasurePolicy::Apply), Err(Error::Ledger(_))));
        for path in elsewhere.paths(&successor, "erasures/") {
            site.store.write(&path, Some(elsewhere.store.read(&path)));
        }
        assert_eq!(is_secret_back(&site, &log, ErasurePolicy::SkipUnreadable), Ok(false));
    }
}

#[test]
fn standby_gets_no_entry_before_its_source_can_list_it() {
    let (site, log) = log_with_secret();
    let mut pod = site.prepare(Mode::Standby, &log);
    site.store.faults.lock().rejected = Some("standbys/");
    block_on(pod.takeover.poll(&pod.order, &|| Ok(None), &|| Duration::ZERO, &mut drop)).unwrap_err();
    assert!(pod.disk.lock().is_none());
    site.store.faults.lock().rejected = None;
    assert_eq!(site.poll(&mut pod), Ok(Readiness::Following));
    assert!(pod.disk.lock().is_some());
}

#[test]
fn later_takeover_has_higher_tokens_even_if_its_clock_is_behind() {
    let (site, log) = log_with_secret();
    let [first, second] = [3_600, 0].map(|seconds| {
        let mut pod = site.prepare(Mode::Force, &log);
        pod.takeover.wall_time = Time((1_800_000_000 + seconds) * logs::SECOND);
        pod.takeover.erasures = ErasurePolicy::SkipUnreadable;
        site.restore(pod, &log).unwrap().0.last().clone()
    });
    assert!(second.fencing_epoch() > first.fencing_epoch());
    assert!(second.locks().last_token() > first.locks().last_token());
}

#[test]
fn later_restore_of_one_backup_has_higher_epochs_and_tokens() {
    let (site, mut log) = log_with_secret();
    for _ in 0..50 {
        log.append(&[1], "later");
    }
    site.upload(&log);
    let [first, second] = [(0, Target::End), (1, Target::Index(Index(1)))].map(|(seconds, target)| {
        let mut pod = site.prepare(Mode::Copy, &log);
        (pod.order.target, pod.takeover.wall_time) = (target, Time((1_800_000_000 + seconds) * logs::SECOND));
        site.restore(pod, &log).unwrap().0.last().clone()
    });
    assert_eq!(second.fencing_epoch(), first.fencing_epoch().plus(4_000));
    assert_eq!(second.locks().last_token(), first.locks().last_token() + 4_000);
    assert_eq!(second.slot_of_fence(second.fencing_epoch()), second.applied());
    assert_eq!(second.leaderships()[0], log.last().leaderships()[0]);
    assert_eq!(SystemState::decode(second.encode()), Ok(second));
}

#[test]
fn standby_forgets_merged_objects() {
    let (site, mut log) = log_with_secret();
    let (mut standby, archive) = (site.prepare(Mode::Standby, &log), site.archive(&log));
    for round in 1..=80 {
        log.append(&[1], "entry");
        site.upload(&log);
        site.poll(&mut standby).unwrap();
        if round % 10 == 0 {
            block_on(synod_archive::merge(&archive, OBJECT_BYTES)).unwrap();
            block_on(synod_archive::delete_merged(&archive, Time::LATEST)).unwrap();
        }
    }
    assert!(standby.takeover.status().source.unwrap().objects < 45);
}
