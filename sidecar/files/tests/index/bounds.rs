//! Bounds on files, memory and the work of a search.

use crate::index::fixture::{EVERYTHING, Fixture, all_of, options, term};
use synod_files::index::{Direction, Item, Options, Progress, SpaceBudget};

fn unique_keys(options: Options, keys: u64) -> Fixture {
    let mut fixture = Fixture::new(options);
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
    let options = Options { filter_bytes: 4_096, filter_terms: 1_100, ..options(64) };
    let mut fixture = unique_keys(options, 64_000);
    for _ in 0..2 {
        let usage = fixture.index.usage();
        let fences = (64_000 / 64 + usage.runs) * 24;
        assert!(usage.memory_bytes <= 4_096 + fences && usage.runs <= 24, "{usage:?}");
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
