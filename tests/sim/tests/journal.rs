//! The journal in front of the database: after a kill, commits that are only in the journal are still there,
//! and nothing else is mistaken for a commit (docs: decisions/0055). `disk_faults.rs` tests every power cut
//! and every failing operation.

#[path = "../../../sidecar/paxos/tests/common/planted.rs"]
mod planted;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use synod_paxos::messages::Counters;
use synod_paxos::{
    Ballot, ClusterId, DurableState, Genesis, Incarnation, MemberId, Row, Slot, Storage, Write, WriteCounter,
    row,
};
use synod_sim::medium::{Disk, Image};
use synod_storage::{Files, Offline, Opened, Options, Rows, StorageError, open_on, open_with};

const CLUSTER: ClusterId = ClusterId([7; 16]);
/// Options with files of four blocks, so that a new one begins every few commits.
const SMALL: Options = Options { most_bytes: 64 << 10, least_bytes: 32 << 10, background: false };
const BLOCK: usize = 4 << 10;

fn row(slot: u64, round: u64, size: usize) -> Write {
    let (slot, ballot) = (Slot(slot), Ballot { round, member: MemberId(1) });
    let value = Bytes::from(vec![(slot.0 + round) as u8; size]);
    let checksum = row::checksum(CLUSTER, slot, ballot, &value);
    Write::Row(Row { slot, ballot, chosen: round.is_multiple_of(2), value, checksum })
}

fn genesis() -> Write {
    Write::Genesis(Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "log-0".to_owned())])))
}

/// A member whose journal is in use, and its state.
fn member(disk: &Disk) -> (Opened, DurableState) {
    planted::plant();
    let mut opened = open_on(disk.files(), None, SMALL).unwrap();
    let mut state = opened.state.clone();
    commit(&mut opened, &mut state, &[genesis()]);
    opened.storage.keep_house();
    assert!(disk.list().unwrap().iter().any(|name| name == "journal-1"));
    (opened, state)
}

fn commit(opened: &mut Opened, state: &mut DurableState, writes: &[Write]) {
    state.written = state.written.next();
    writes.iter().for_each(|write| state.apply(write));
    opened.storage.commit(state.written, &mut writes.iter()).unwrap();
}

/// The state that a start finds in the files of a killed process.
fn after_a_kill(image: Image) -> Result<DurableState, StorageError> {
    let opened = open_on(Disk::with(image).files(), None, SMALL)?;
    let (rows, _) = opened.reader.view()?.read(Slot(0), usize::MAX)?;
    Ok(DurableState { rows: rows.into_iter().map(|row| (row.slot, row)).collect(), ..opened.state.clone() })
}

fn image(disk: &Disk) -> Image {
    disk.medium().image.clone()
}

fn writes() -> impl Strategy<Value = Write> {
    let counters = (1..9_u64, 1..99_u64).prop_map(|(incarnation, written)| Counters {
        incarnation: Incarnation(incarnation),
        written: WriteCounter(written),
    });
    prop_oneof![
        8 => (1..30_u64, 1..9_u64, 0..5_000_usize).prop_map(|(slot, round, size)| row(slot, round, size)),
        1 => (1..9_u64).prop_map(|round| Write::Promised(Ballot { round, member: MemberId(2) })),
        1 => (0..30_u64).prop_map(|slot| Write::ChosenThrough(Slot(slot))),
        1 => (0..30_u64, vec(any::<u8>(), 1..300))
            .prop_map(|(slot, state)| Write::System { applied: Slot(slot), state: state.into() }),
        1 => (2..5_u64, counters).prop_map(|(member, counters)| Write::Peer { member: MemberId(member), counters }),
        // These go directly to the database.
        1 => (0..9_u64).prop_map(|seconds| Write::Lease(std::time::Duration::from_secs(seconds))),
        1 => (1..30_u64, 0..300_usize).prop_map(|(slot, size)| row(slot, 9, 20_000 + size)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    /// Property: whenever a process is killed, its next start finds every commit that returned, in
    /// order, whether it went through the journal or past it (docs: protocol.md, "Acceptor": "on disk
    /// before the answer leaves").
    #[test]
    fn whatever_was_committed_is_there_after_a_kill(commits in vec((vec(writes(), 1..5), any::<bool>()), 1..40)) {
        let disk = Disk::default();
        let (mut opened, mut state) = member(&disk);
        for (writes, tidies) in commits {
            commit(&mut opened, &mut state, &writes);
            if tidies {
                opened.storage.keep_house();
            }
            let mut expected = state.clone();
            expected.boot();
            prop_assert_eq!(after_a_kill(image(&disk)).unwrap(), expected);
        }
    }
}

/// Position of a record: its file and offset.
fn find(image: &Image, content: &[u8]) -> (usize, usize) {
    let found = image.names.iter().filter(|(name, _)| name.starts_with("journal")).find_map(|(_, file)| {
        let at = image.files[file].windows(content.len()).position(|window| window == content)?;
        Some((*file, at))
    });
    found.expect("the journal has it")
}

/// Three commits that are only in the journal.
fn three_records(disk: &Disk) -> (Opened, Vec<DurableState>) {
    let (mut opened, mut state) = member(disk);
    let mut states = vec![state.clone()];
    for slot in 1..=3 {
        commit(&mut opened, &mut state, &[row(slot, 1, 700)]);
        states.push(state.clone());
    }
    states.iter_mut().for_each(DurableState::boot);
    (opened, states)
}

/// Whichever byte of the last record is lost, the commits before it are there, and nothing of the record is:
/// it looks like a torn write, which was never acknowledged. A complete record after a damaged one shows that
/// it was acknowledged, and the member stops.
#[test]
fn a_torn_end_is_left_out_and_damage_before_it_is_told() {
    let disk = Disk::default();
    let (_opened, states) = three_records(&disk);
    let Write::Row(last) = row(3, 1, 700) else { unreachable!("it is a row") };
    let (file, at) = find(&image(&disk), &last.value);
    for place in [at / BLOCK * BLOCK, at / BLOCK * BLOCK + 30, at, at + 699] {
        let mut torn = image(&disk);
        torn.bytes_mut(file)[place] ^= 4;
        assert_eq!(after_a_kill(torn).unwrap(), states[2], "byte {place}");
    }
    let Write::Row(second) = row(2, 1, 700) else { unreachable!("it is a row") };
    let (file, at) = find(&image(&disk), &second.value);
    let mut damaged = image(&disk);
    damaged.bytes_mut(file)[at] ^= 4;
    let error = after_a_kill(damaged).unwrap_err();
    assert!(
        matches!(error, StorageError::File { .. }) && error.to_string().contains("record 2 is missing"),
        "{error}"
    );
}

/// A missing journal is not taken for an empty one. After a clean stop it is not needed.
#[test]
fn a_missing_journal_is_told_unless_the_stop_was_clean() {
    let disk = Disk::default();
    let (opened, states) = three_records(&disk);
    let without = |disk: &Disk| {
        let mut image = image(disk);
        image.names.retain(|name, _| !name.starts_with("journal"));
        after_a_kill(image)
    };
    let error = without(&disk).unwrap_err().to_string();
    assert!(error.contains("journal-0") && error.contains("it is missing"), "{error}");
    drop(opened);
    assert_eq!(without(&disk).unwrap(), states[3]);
}

/// Wherever a kill interrupts the move of records into the database, every acknowledged commit is still there.
#[test]
fn a_kill_while_records_are_moved_loses_none() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    let mut left = image(&disk);
    disk.medium().recorded = Some(Vec::new());
    let count = || disk.medium().recorded.as_ref().map_or(0, Vec::len);
    let mut acknowledged = vec![(0, 0)];
    for slot in 1..=30 {
        commit(&mut opened, &mut state, &[row(slot, 1, 700)]);
        acknowledged.push((count(), slot));
        if slot % 12 == 0 {
            opened.storage.keep_house();
        }
    }
    let operations = disk.medium().recorded.take().unwrap();
    for (at, operation) in operations.iter().enumerate() {
        let (_, slots) = *acknowledged.iter().rfind(|(count, _)| *count <= at).unwrap();
        let found = after_a_kill(left.clone()).unwrap();
        assert!(found.rows.len() as u64 >= slots, "before operation {at}: {} of {slots}", found.rows.len());
        left.apply(operation);
    }
}

/// Reused files still contain records from an earlier run of the member, which are never applied.
#[test]
fn records_of_an_earlier_life_are_not_taken_for_this_ones() {
    let disk = Disk::default();
    let (opened, states) = three_records(&disk);
    drop(opened);
    let mut opened = open_on(disk.files(), None, SMALL).unwrap();
    opened.storage.keep_house();
    let mut state = states[3].clone();
    // One record, followed by the two that are left from the earlier run.
    commit(&mut opened, &mut state, &[row(1, 5, 700)]);
    state.boot();
    assert_eq!(after_a_kill(image(&disk)).unwrap(), state);
}

/// Offline tools report that a killed member's disk lacks entries, and find them in a copy.
#[test]
fn a_copy_of_a_killed_members_disk_has_what_its_journal_has() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut opened = open_with(dir.path(), None, SMALL).unwrap();
    let mut state = opened.state.clone();
    commit(&mut opened, &mut state, &[genesis()]);
    opened.storage.keep_house();
    for slot in 1..=50 {
        commit(&mut opened, &mut state, &[row(slot, 1, 100)]);
    }
    // A copy of the current files is what a kill would leave.
    let killed = copy.path().join("killed");
    std::fs::create_dir_all(killed.join("log")).unwrap();
    for file in std::fs::read_dir(dir.path().join("log")).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), killed.join("log").join(file.file_name())).unwrap();
    }
    assert!(matches!(Offline::open(&killed, None), Err(StorageError::Unclean { .. })));
    let offline = Offline::open(&killed, Some(&copy.path().join("copied"))).unwrap();
    assert_eq!(offline.state(Rows::All).unwrap().rows, state.rows);
}
