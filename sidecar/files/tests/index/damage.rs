//! Property: a damaged file gives the right answer or an error, never a wrong answer, and is rebuilt.

use crate::index::fixture::{EVERYTHING, Fixture, all_of, options, search_in_pages};
use std::fs;
use std::path::Path;
use synod_files::history::NameKind;
use synod_files::index::{Direction, Error, Span};

const STREAMS: u64 = 5;

/// An index of two runs with two leaves of postings each. Logs with different `shift` differ in every entry.
fn two_runs(owner: &'static [u8], shift: u64) -> Fixture {
    let mut fixture = Fixture::new(options(640));
    fixture.owner = owner;
    fixture.restart();
    (0..1_280).for_each(|entry| fixture.push([(entry + shift) % STREAMS]));
    fixture.catch_up();
    assert_eq!(fixture.files().len(), 2);
    fixture
}

/// Reads every stream and every name. Returns whether damage was found.
fn check_answers(fixture: &Fixture, expected: &[Vec<u64>]) -> bool {
    let view = fixture.index.view();
    let mut is_found = view.through() < fixture.last();
    for (stream, expected) in (0..).zip(expected) {
        let direction = if stream % 2 == 0 { Direction::Forward } else { Direction::Backward };
        match search_in_pages(&view, &[all_of(&[stream])], EVERYTHING, direction, usize::MAX, usize::MAX) {
            Ok(found) => {
                assert_eq!(found, expected[..expected.partition_point(|index| *index <= view.through())])
            }
            Err(Error::Damaged { .. }) => is_found = true,
            Err(error) => panic!("{error}"),
        }
    }
    for kind in [NameKind::Stream, NameKind::Type] {
        match fixture.check_names(kind, "") {
            Ok(()) => {}
            Err(Error::Damaged { .. }) => is_found = true,
            Err(error) => panic!("{error}"),
        }
    }
    is_found
}

/// Reads every block from the disk, as the scrubber does. Returns whether damage was found.
fn scrub(fixture: &Fixture) -> bool {
    let view = fixture.index.view();
    let mut after = 0;
    while after < fixture.last() {
        match view.verify_part(after) {
            Ok(Some((span, _))) => after = span.last,
            Ok(None) | Err(Error::Damaged { .. }) => return true,
            Err(error) => panic!("{error}"),
        }
    }
    false
}

/// Replaces each file by each of its `versions` (`None` deletes it), before a start and while the index is in use.
fn check_each_version(versions: impl Fn(&Path, &[u8]) -> Vec<Option<Vec<u8>>>) {
    let mut fixture = two_runs(b"a cluster", 0);
    let expected: Vec<_> =
        (0..STREAMS).map(|stream| fixture.scan(&[all_of(&[stream])], EVERYTHING)).collect();
    let originals: Vec<_> =
        fixture.files().into_iter().map(|file| (fs::read(&file).unwrap(), file)).collect();
    for (original, file) in &originals {
        for version in
            versions(file, original).into_iter().filter(|version| version.as_ref() != Some(original))
        {
            fixture.files().iter().for_each(|file| fs::remove_file(file).unwrap());
            originals.iter().for_each(|(bytes, file)| fs::write(file, bytes).unwrap());
            assert!(fixture.restart().is_empty());
            version.map_or_else(|| fs::remove_file(file), |bytes| fs::write(file, bytes)).unwrap();
            // The footer and the filters are in memory, so searches notice their damage only after the next start.
            let is_found = check_answers(&fixture, &expected);
            assert!(is_found || scrub(&fixture), "the damage to {file:?} went unnoticed");
            fixture.restart();
            // Nothing but the scrubber and a merge reads the table of tombstones.
            let is_found = check_answers(&fixture, &expected);
            assert!(is_found || scrub(&fixture), "the damage to {file:?} went unnoticed after a start");
            assert!(fixture.index.through() < fixture.last());
            fixture.catch_up();
            assert!(!check_answers(&fixture, &expected));
        }
    }
}

#[test]
#[ignore = "suite: workspace"]
fn flipped_bit_in_any_byte_is_detected() {
    check_each_version(|_, bytes| {
        let flip = |at: usize| [&bytes[..at], &[bytes[at] ^ (1 << (at % 8))], &bytes[at + 1..]].concat();
        (0..bytes.len()).map(|at| Some(flip(at))).collect()
    });
}

#[test]
fn truncation_at_any_byte_is_detected() {
    check_each_version(|_, bytes| (0..bytes.len()).map(|length| Some(bytes[..length].to_vec())).collect());
}

#[test]
fn zeroed_range_is_detected() {
    check_each_version(|_, bytes| {
        let zero = |(from, length): (usize, usize)| {
            let mut zeroed = bytes.to_vec();
            zeroed.iter_mut().skip(from).take(length).for_each(|byte| *byte = 0);
            Some(zeroed)
        };
        (0..bytes.len())
            .step_by(8)
            .flat_map(|from| [(from, 8), (from, 512), (from, 4_096)])
            .map(zero)
            .collect()
    });
}

#[test]
fn deleted_file_is_a_hole() {
    check_each_version(|_, _| vec![None]);
}

#[test]
fn file_of_another_cluster_is_rejected() {
    let other = two_runs(b"another cluster", 1);
    let folder = other.dir.path().join("index");
    check_each_version(|file, _| vec![Some(fs::read(folder.join(file.file_name().unwrap())).unwrap())]);
}

#[test]
fn file_of_another_range_or_generation_is_rejected() {
    let mut other = two_runs(b"a cluster", 1);
    let read =
        |fixture: &Fixture| fixture.files().into_iter().map(|file| fs::read(file).ok()).collect::<Vec<_>>();
    let ranges = read(&two_runs(b"a cluster", 0));
    other.index.discard(EVERYTHING);
    other.catch_up();
    check_each_version(|_, _| [ranges.clone(), read(&other)].concat());
}

#[test]
fn only_the_damaged_range_is_rebuilt() {
    let mut fixture = two_runs(b"a cluster", 0);
    fs::write(&fixture.files()[0], b"").unwrap();
    assert!(matches!(fixture.index.view().verify_part(0), Err(Error::Damaged { .. })));
    assert_eq!(fixture.index.missing(), Some(Span { first: 1, last: 640 }));
    assert!(!fixture.index.append(Span { first: 1, last: 641 }, &[], &[]));
    assert!(fixture.feed(640));
    assert_eq!(fixture.index.through(), 1_280);
    fixture.compact();
    assert_eq!(fixture.files().len(), 2);
}

#[test]
fn scrubber_reads_past_the_cache() {
    let fixture = two_runs(b"a cluster", 0);
    let expected = Vec::from_iter((0..STREAMS).map(|stream| fixture.scan(&[all_of(&[stream])], EVERYTHING)));
    assert!(!check_answers(&fixture, &expected) && !scrub(&fixture));
    let mut bytes = fs::read(&fixture.files()[0]).unwrap();
    bytes[20] ^= 1;
    fs::write(&fixture.files()[0], bytes).unwrap();
    assert!(!check_answers(&fixture, &expected), "the block is not cached, so this test proves nothing");
    assert!(scrub(&fixture));
}

#[test]
fn crash_during_a_merge_loses_nothing() {
    let mut fixture = two_runs(b"a cluster", 0);
    let inputs: Vec<_> = fixture.files().into_iter().map(|file| (fs::read(&file).unwrap(), file)).collect();
    (0..1_920).for_each(|entry| fixture.push([entry % STREAMS]));
    fixture.catch_up();
    let merged = fixture.files();
    assert_eq!(merged.len(), 2);
    inputs.iter().for_each(|(bytes, file)| fs::write(file, bytes).unwrap());
    fs::write(merged[0].with_file_name("unfinished-0"), b"the beginning of a run").unwrap();
    assert!(fixture.restart().is_empty());
    assert_eq!((fixture.files(), fixture.index.through()), (merged, 3_200));
}
