//! Bounds on files, memory and the work of a search.

use crate::index::fixture::{EVERYTHING, Fixture, PLENTY, all_of, options, term};
use synod_files::history::{LastEntry, NameKind};
use synod_files::index::{Compactor, Direction, Item, Options, Progress, SpaceBudget, Span};

fn unique_keys(options: Options, keys: u64) -> Fixture {
    let mut fixture = Fixture::new(options);
    fixture.has_names = false;
    (0..keys).for_each(|key| fixture.push([key]));
    fixture.catch_up();
    fixture
}

#[test]
fn empty_index_creates_nothing() {
    let mut fixture = Fixture::new(Options::default());
    fixture.index.trim(1_000);
    fixture.index.freeze();
    fixture.compact();
    assert_eq!(std::fs::read_dir(fixture.dir.path()).unwrap().count(), 0);
}

#[test]
fn runs_are_few_and_filters_decide_most_misses() {
    let fixture = unique_keys(options(64), 64_000);
    let usage = fixture.index.usage();
    assert!(usage.runs <= 16 && usage.runs == fixture.files().len(), "{usage:?}");
    assert!(usage.memory_bytes < 2 * 64_000 && usage.disk_bytes < 14 * 64_000, "{usage:?}");
    let view = fixture.index.view();
    let undecided = (100_000..110_000).filter(|key| !view.is_absent(term(*key), EVERYTHING)).count();
    assert!(undecided < 200 * usage.runs, "{undecided} of 10,000 with {usage:?}");
}

#[test]
fn filters_stay_within_their_memory() {
    let options = Options { filter_bytes: 4_096, ..options(64) };
    let mut fixture = unique_keys(options, 64_000);
    for _ in 0..2 {
        let usage = fixture.index.usage();
        assert!(usage.memory_bytes <= 4_096 && usage.runs <= 24, "{usage:?}");
        fixture.restart();
    }
}

#[test]
fn full_disk_bounds_the_memtables() {
    let mut fixture = Fixture::new(options(64));
    (0..1_000).for_each(|key| fixture.push([key]));
    while fixture.feed(16) {}
    assert_eq!(fixture.compactor.step(SpaceBudget { flush: 0, merge: 0 }).unwrap(), Progress::Blocked);
    assert_eq!((fixture.index.through(), fixture.index.usage().memtables, fixture.files()), (256, 4, vec![]));
    fixture.catch_up();
}

#[test]
fn full_disk_bounds_the_names_in_memory() {
    let mut fixture = Fixture::new(Options { memtable_bytes: 8_000, ..Options::default() });
    (0..2_000).for_each(|stream| fixture.push([stream]));
    while fixture.feed(1) {}
    let usage = fixture.index.usage();
    assert!(fixture.index.through() < 500 && usage.memory_bytes < 4 * 12_000, "{usage:?}");
}

#[test]
fn listing_of_a_memtable_skips_what_follows_a_rejected_name() {
    let mut fixture = Fixture::new(Options::default());
    (0..5_000).for_each(|stream| fixture.push([stream]));
    fixture.catch_up();
    fixture.check_names(NameKind::Stream, "").unwrap();
    let (part, mut wanted, mut rejected) = (fixture.index.names_after(0).unwrap(), 0, 0);
    let mut visit = |name: &str, _| {
        *(if name < "8" { &mut wanted } else { &mut rejected }) += 1;
        name < "8"
    };
    part.visit(NameKind::Stream, "", &mut visit).unwrap();
    assert_eq!(wanted, (0..5_000).filter(|stream| format!("{:x}", term(*stream)).as_str() < "8").count());
    assert!(rejected < 50, "{rejected}");
}

/// Whatever the compactor is doing when a purge comes, the purged names leave the disk once no listing reads them.
#[test]
fn purge_reaches_the_names_in_runs_and_in_merges() {
    for steps in 0..12 {
        let mut fixture = Fixture::new(options(64));
        (0..400).for_each(|stream| fixture.push([stream]));
        for _ in 0..steps {
            fixture.feed(64);
            fixture.compactor.step(PLENTY).unwrap();
        }
        let (folder, held) = (fixture.dir.path().join("index"), fixture.index.names_after(0));
        fixture.trim(70);
        fixture.index.discard(Span { first: 1, last: 70 });
        fixture.compact();
        assert_eq!(Compactor::has_files_through(&folder, 70).unwrap(), steps > 0);
        drop(held);
        fixture.compact();
        fixture.catch_up();
        assert!(!Compactor::has_files_through(&folder, 70).unwrap());
        fixture.check_names(NameKind::Stream, "").unwrap();
    }
}

/// A purge trusts the range in the name of a run.
#[test]
fn rewritten_run_has_no_names_from_before_its_range() {
    let mut fixture = Fixture::new(options(64));
    (0..64).for_each(|stream| fixture.push([stream]));
    fixture.catch_up();
    fixture.trim(60);
    fixture.compact();
    let (part, mut indexes) = (fixture.index.names_after(0).unwrap(), Vec::new());
    let mut visit = |_: &str, last: LastEntry| {
        indexes.push(last.index.0);
        true
    };
    part.visit(NameKind::Stream, "", &mut visit).unwrap();
    indexes.sort_unstable();
    assert_eq!((part.span().first, indexes), (61, vec![61, 62, 63, 64]));
}

#[test]
fn trim_frees_the_disk_once_no_view_needs_it() {
    let mut fixture = unique_keys(options(64), 4_200);
    let (before, view) = (fixture.index.usage().disk_bytes, fixture.index.view());
    fixture.trim(4_000);
    fixture.compact();
    let found = view.search(&[all_of(&[7])], EVERYTHING, Direction::Forward, 9, &mut 999).unwrap();
    assert_eq!(found.indexes, [8]);
    drop(view);
    fixture.compact();
    let bytes: u64 = fixture.files().iter().map(|file| file.metadata().unwrap().len()).sum();
    assert!(bytes < before / 10, "{bytes} of {before}");
    fixture.trim(4_200);
    fixture.compact();
    assert!(fixture.files().is_empty());
}

/// Two frequent tags that never meet make every entry a candidate, and none a match.
#[test]
fn budget_ends_a_search_without_matches() {
    let mut fixture = Fixture::new(options(4_096));
    (0..40_000).for_each(|entry| fixture.push([entry % 2]));
    fixture.catch_up();
    let wide = Item { any_of: (1..1_000).map(term).collect(), all_of: vec![term(0)] };
    for (items, most) in [(vec![all_of(&[0, 1])], 1_002), (vec![all_of(&[0, 1]); 128], 8), (vec![wide], 4)] {
        let found =
            fixture.index.view().search(&items, EVERYTHING, Direction::Forward, 9, &mut 1_000).unwrap();
        assert!(found.indexes.is_empty() && (2..=most).contains(&found.resume_at.unwrap()), "{found:?}");
    }
}

#[test]
fn rare_tag_skips_the_postings_of_a_frequent_one() {
    let mut fixture = Fixture::new(options(4_096));
    (1..=40_000).for_each(|index| fixture.push([0, u64::from(index % 10_000 == 0)]));
    fixture.catch_up();
    let found = fixture.index.view().search(&[all_of(&[0, 1])], EVERYTHING, Direction::Forward, 9, &mut 600);
    assert_eq!(found.unwrap().indexes, [10_000, 20_000, 30_000, 40_000]);
}
