//! The WAL in front of the database: after a kill, commits that are only in the WAL are still there,
//! and nothing else is mistaken for a commit (docs: design/storage.md, "The WAL"). `disk_faults.rs` tests every power cut
//! and every failing operation.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use synod_log::Genesis;
use synod_paxos::messages::Counters;
use synod_paxos::{
    Ballot, ClusterId, DurableState, Incarnation, MemberId, Slot, SlotRecord, Storage, Write, WriteCounter,
    slot_record,
};
use synod_sim::medium::{Disk, Image};
use synod_storage::{Files, Offline, Opened, Options, SlotRecords, StorageError, open_on, open_with};

const CLUSTER: ClusterId = ClusterId([7; 16]);
/// Options with files of four blocks, so that a new one begins every few commits.
const SMALL: Options = Options {
    max_segment_bytes: 64 << 10,
    min_segment_bytes: 32 << 10,
    background: false,
    ..Options::DEFAULT
};
const BLOCK: usize = 4 << 10;
const SECTOR: usize = 512;

fn slot_record(slot: u64, round: u64, size: usize) -> Write {
    let (slot, ballot) = (Slot(slot), Ballot { round, member: MemberId(1) });
    let value = Bytes::from(vec![(slot.0 + round) as u8; size]);
    let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
    Write::Record(SlotRecord { slot, ballot, chosen: round.is_multiple_of(2), value, checksum })
}

fn genesis() -> Write {
    Write::Genesis(Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "log-0".to_owned())])))
}

/// A member whose WAL is in use, and its state.
fn member(disk: &Disk) -> (Opened, DurableState) {
    crate::mutant_switch::enable();
    let mut opened = open_on(disk.files(), None, SMALL).unwrap();
    let mut state = opened.state.clone();
    commit(&mut opened, &mut state, &[genesis()]);
    opened.storage.run_background_work();
    assert!(disk.list().unwrap().iter().any(|name| name == "wal-1"));
    (opened, state)
}

fn commit(opened: &mut Opened, state: &mut DurableState, writes: &[Write]) {
    state.written = state.written.next();
    writes.iter().for_each(|write| state.apply(write));
    opened.storage.commit(state.written, &mut writes.iter()).unwrap();
}

/// The state that a start finds in the files of a killed process.
fn state_after_kill(image: Image) -> Result<DurableState, StorageError> {
    let opened = open_on(Disk::with(image).files(), None, SMALL)?;
    let (records, _) = opened.reader.view()?.read(Slot(0), usize::MAX)?;
    Ok(DurableState {
        records: records.into_iter().map(|slot_record| (slot_record.slot, slot_record)).collect(),
        ..opened.state.clone()
    })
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
        8 => (1..30_u64, 1..9_u64, 0..5_000_usize).prop_map(|(slot, round, size)| slot_record(slot, round, size)),
        1 => (1..9_u64).prop_map(|round| Write::Promised(Ballot { round, member: MemberId(2) })),
        1 => (0..30_u64).prop_map(|slot| Write::ChosenThrough(Slot(slot))),
        1 => (0..30_u64, vec(any::<u8>(), 1..300))
            .prop_map(|(slot, state)| Write::System { applied: Slot(slot), state: state.into() }),
        1 => (2..5_u64, counters).prop_map(|(member, counters)| Write::Peer { member: MemberId(member), counters }),
        // These go directly to the database.
        1 => (0..9_u64).prop_map(|seconds| Write::Lease(std::time::Duration::from_secs(seconds))),
        1 => (1..30_u64, 0..300_usize).prop_map(|(slot, size)| slot_record(slot, 9, 20_000 + size)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    /// Property: whenever a process is killed, its next start finds every commit that returned, in
    /// order, whether it went through the WAL or past it (docs: design/protocol.md, "Acceptor": "on disk
    /// before the answer leaves").
    #[test]
    fn commits_survive_a_kill(commits in vec((vec(writes(), 1..5), any::<bool>()), 1..40)) {
        let disk = Disk::default();
        let (mut opened, mut state) = member(&disk);
        for (writes, tidies) in commits {
            commit(&mut opened, &mut state, &writes);
            if tidies {
                opened.storage.run_background_work();
            }
            let mut expected = state.clone();
            expected.boot();
            prop_assert_eq!(state_after_kill(image(&disk)).unwrap(), expected);
        }
    }
}

/// Three commits that are only in the WAL, each in one block of `wal-0`.
fn member_with_three_records(disk: &Disk) -> (Opened, Vec<DurableState>) {
    let (mut opened, mut state) = member(disk);
    let mut states = vec![state.clone()];
    for slot in 1..=3 {
        commit(&mut opened, &mut state, &[slot_record(slot, 1, 700)]);
        states.push(state.clone());
    }
    states.iter_mut().for_each(DurableState::boot);
    (opened, states)
}

/// The files after a power cut, which loses the unsynced updates of the witness.
fn image_without_witness(disk: &Disk) -> Image {
    let mut image = image(disk);
    image.names.remove("wal-witness").unwrap();
    image
}

fn corruption_message(image: Image) -> String {
    let error = state_after_kill(image).unwrap_err();
    assert!(matches!(error, StorageError::File { .. }), "{error}");
    error.to_string()
}

/// Whatever destroys the last record, the commits before it are there and the disk is undecided, also after
/// another start and without the witness.
#[test]
fn an_unreadable_last_record_is_undecided() {
    let disk = Disk::default();
    let (_opened, states) = member_with_three_records(&disk);
    let flips = [0, 9, 30, 33, 41, 200, 700].map(|at| (at..at + 1, None));
    for (range, fill) in flips.into_iter().chain([(0..BLOCK, Some(0)), (0..SECTOR, Some(0x55))]) {
        for mut damaged in [image(&disk), image_without_witness(&disk)] {
            for byte in &mut damaged.named_file_mut("wal-0")[3 * BLOCK..][range.clone()] {
                *byte = fill.unwrap_or(*byte ^ 4);
            }
            let written = states[3].written.ceiling();
            let expected = DurableState { undecided: true, written, ..states[2].clone() };
            assert_eq!(state_after_kill(damaged.clone()).unwrap(), expected, "{range:?}");
            let damaged = Disk::with(damaged);
            drop(open_on(damaged.files(), None, SMALL).unwrap());
            assert!(state_after_kill(image(&damaged)).unwrap().undecided, "{range:?}");
        }
    }
}

/// A write of which only some sectors reached the disk was never acknowledged, and blocks nothing.
#[test]
fn a_torn_write_is_dropped() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    let (mut before, mut expected) = (image(&disk), state.clone());
    expected.boot();
    commit(&mut opened, &mut state, &[slot_record(1, 1, 1_200)]);
    let after = image(&disk).named_file_mut("wal-0").clone();
    assert_ne!(&after, before.named_file_mut("wal-0"));
    // The record takes three sectors.
    for written in 0..0b111 {
        let mut torn = before.clone();
        for at in (0..3).filter(|sector| written >> sector & 1 == 1).map(|sector| BLOCK + sector * SECTOR) {
            torn.named_file_mut("wal-0")[at..at + SECTOR].copy_from_slice(&after[at..at + SECTOR]);
        }
        assert_eq!(state_after_kill(torn).unwrap(), expected, "sectors {written:03b}");
    }
}

/// Damage where no record of this run can be blocks nothing, and is repaired before the files are used again.
#[test]
fn damage_to_unused_sectors_is_harmless() {
    let disk = Disk::default();
    let (_opened, states) = member_with_three_records(&disk);
    let mut damaged = image(&disk);
    damaged.named_file_mut("wal-1")[2 * BLOCK] ^= 1;
    assert_eq!(state_after_kill(damaged.clone()).unwrap(), states[3]);
    let disk = Disk::with(damaged);
    let mut opened = open_on(disk.files(), None, SMALL).unwrap();
    opened.storage.run_background_work();
    let mut state = states[3].clone();
    // The last of these is in front of the block that was damaged.
    (4..=7).for_each(|slot| commit(&mut opened, &mut state, &[slot_record(slot, 1, 700)]));
    state.boot();
    assert_eq!(state_after_kill(image(&disk)).unwrap(), state);
}

/// The writer continues in the other file only if this one may be too short for its next record.
#[test]
fn only_sectors_where_a_record_can_begin_are_suspect() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    for (slot, next_place) in [(1, ("wal-0", 2 * BLOCK)), (2, ("wal-0", 3 * BLOCK)), (3, ("wal-1", BLOCK))] {
        commit(&mut opened, &mut state, &[slot_record(slot, 1, 700)]);
        let mut suspect = Vec::new();
        for (name, first_unused) in [("wal-0", (slot as usize + 1) * BLOCK), ("wal-1", BLOCK)] {
            for at in (first_unused..4 * BLOCK).step_by(SECTOR) {
                let mut damaged = image_without_witness(&disk);
                damaged.named_file_mut(name)[at + 50] ^= 1;
                if state_after_kill(damaged).unwrap().undecided {
                    suspect.push((name, at));
                }
            }
        }
        assert_eq!(suspect, [next_place]);
    }
}

#[test]
fn a_damaged_record_that_the_database_has_hides_no_later_one() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    let is_undecided_without = |blocks: &[usize]| {
        let mut damaged = image_without_witness(&disk);
        blocks.iter().for_each(|block| damaged.named_file_mut("wal-0")[block * BLOCK + SECTOR] ^= 1);
        state_after_kill(damaged).unwrap().undecided
    };
    commit(&mut opened, &mut state, &[slot_record(1, 1, 700)]);
    opened.storage.run_background_work();
    assert!(!is_undecided_without(&[1]));
    commit(&mut opened, &mut state, &[slot_record(2, 1, 700)]);
    assert!(is_undecided_without(&[1, 2]));
}

#[test]
fn the_first_commit_of_a_generation_survives_the_loss_of_all_records() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    commit(&mut opened, &mut state, &[slot_record(1, 1, 700)]);
    state.written = state.written.ceiling();
    commit(&mut opened, &mut state, &[Write::Promised(Ballot { round: 3, member: MemberId(1) })]);
    let mut expected = DurableState { undecided: true, written: state.written.ceiling(), ..state.clone() };
    expected.boot();
    commit(&mut opened, &mut state, &[slot_record(2, 3, 700)]);
    let mut damaged = image_without_witness(&disk);
    damaged.named_file_mut("wal-0")[BLOCK..].fill(0);
    assert_eq!(state_after_kill(damaged).unwrap(), expected);
}

#[test]
fn a_gap_before_an_intact_record_is_corruption() {
    let disk = Disk::default();
    let (_opened, _) = member_with_three_records(&disk);
    let mut damaged = image_without_witness(&disk);
    damaged.named_file_mut("wal-0")[2 * BLOCK + 200] ^= 4;
    let error = corruption_message(damaged);
    assert!(error.contains("record 2 is missing"), "{error}");
}

#[test]
fn a_short_empty_or_zeroed_file_is_corruption() {
    let disk = Disk::default();
    let (_opened, _) = member_with_three_records(&disk);
    let damages: [fn(&mut Vec<u8>); 4] =
        [Vec::clear, |file| file.truncate(3 * BLOCK), |file| file.fill(0), |file| file[33] ^= 1];
    for name in ["wal-0", "wal-1"] {
        for damage in damages {
            let mut damaged = image_without_witness(&disk);
            damage(damaged.named_file_mut(name));
            let error = corruption_message(damaged);
            assert!(error.contains(name), "{error}");
        }
    }
}

/// Nothing in an older copy of a file is invalid, so only the witness reveals it.
#[test]
fn an_older_copy_of_a_file_is_detected() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    let older = image(&disk).named_file_mut("wal-0").clone();
    let replaced = || {
        let mut image = image(&disk);
        image.named_file_mut("wal-0").clone_from(&older);
        image
    };
    commit(&mut opened, &mut state, &[slot_record(1, 1, 700)]);
    assert!(state_after_kill(replaced()).unwrap().undecided);
    commit(&mut opened, &mut state, &[slot_record(2, 1, 700)]);
    let error = corruption_message(replaced());
    assert!(error.contains("records 1 to 2 were synced"), "{error}");
}

/// A cleanly closed segment does not refer to the WAL, so nothing in it shows that it is an older copy.
#[test]
fn a_segment_that_is_older_than_the_wal_is_detected() {
    let disk = Disk::default();
    let (opened, states) = member_with_three_records(&disk);
    drop(opened);
    let mut older = image(&disk);
    let mut opened = open_on(disk.files(), None, SMALL).unwrap();
    opened.storage.run_background_work();
    commit(&mut opened, &mut states[3].clone(), &[slot_record(4, 1, 700)]);
    for name in ["wal-0", "wal-1", "wal-witness"] {
        older.named_file_mut(name).clone_from(image(&disk).named_file_mut(name));
    }
    let error = corruption_message(older.clone());
    assert!(error.contains("segment-") && error.contains("older copy"), "{error}");
    // Without any segment the volume is as good as empty, at every start.
    older.names.retain(|name, _| name.starts_with("wal-"));
    let disk = Disk::with(older);
    drop(open_on(disk.files(), None, SMALL).unwrap());
    assert_eq!(state_after_kill(image(&disk)).unwrap().genesis, None);
}

/// A large commit bypasses the WAL. One flipped bit can make the database fall back to the transaction before.
#[test]
fn a_lost_commit_of_the_database_is_detected() {
    let disk = Disk::default();
    let (mut opened, mut state) = member(&disk);
    commit(&mut opened, &mut state, &[slot_record(1, 1, 700)]);
    let before = image(&disk);
    let with_older_database = || {
        let mut damaged = before.clone();
        for name in ["wal-0", "wal-1", "wal-witness"] {
            damaged.named_file_mut(name).clone_from(image(&disk).named_file_mut(name));
        }
        damaged
    };
    commit(&mut opened, &mut state, &[slot_record(2, 1, 5_000)]);
    let error = corruption_message(with_older_database());
    assert!(error.contains("records 2 to 2 were synced"), "{error}");
    // A later record has a higher write counter, and must not hide the hole.
    commit(&mut opened, &mut state, &[slot_record(3, 1, 700)]);
    let error = corruption_message(with_older_database());
    assert!(error.contains("record 2 is missing before 3"), "{error}");
}

/// A missing WAL is not taken for an empty one. After a clean stop it is not needed.
#[test]
fn missing_wal_is_an_error_unless_the_stop_was_clean() {
    let disk = Disk::default();
    let (opened, states) = member_with_three_records(&disk);
    let without = |disk: &Disk| {
        let mut image = image(disk);
        image.names.retain(|name, _| !name.starts_with("wal-"));
        state_after_kill(image)
    };
    let error = without(&disk).unwrap_err().to_string();
    assert!(error.contains("wal-0") && error.contains("it is missing"), "{error}");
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
        commit(&mut opened, &mut state, &[slot_record(slot, 1, 700)]);
        acknowledged.push((count(), slot));
        if slot % 12 == 0 {
            opened.storage.run_background_work();
        }
    }
    let operations = disk.medium().recorded.take().unwrap();
    for (at, operation) in operations.iter().enumerate() {
        let (_, slots) = *acknowledged.iter().rfind(|(count, _)| *count <= at).unwrap();
        let found = state_after_kill(left.clone()).unwrap();
        assert!(
            found.records.len() as u64 >= slots,
            "before operation {at}: {} of {slots}",
            found.records.len()
        );
        left.apply(operation);
    }
}

/// Reused files still contain records from an earlier run of the member, which are never applied.
#[test]
fn records_of_an_earlier_run_are_not_replayed() {
    let disk = Disk::default();
    let (opened, states) = member_with_three_records(&disk);
    drop(opened);
    let mut opened = open_on(disk.files(), None, SMALL).unwrap();
    opened.storage.run_background_work();
    let mut state = states[3].clone();
    // One record, followed by the two that are left from the earlier run.
    commit(&mut opened, &mut state, &[slot_record(1, 5, 700)]);
    state.boot();
    assert_eq!(state_after_kill(image(&disk)).unwrap(), state);
}

/// Returns the directory of a killed member whose last two of 50 slot records are only in its WAL, and its state.
fn killed_directory() -> (tempfile::TempDir, DurableState) {
    let (dir, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut opened = open_with(dir.path(), None, SMALL).unwrap();
    let mut state = opened.state.clone();
    commit(&mut opened, &mut state, &[genesis()]);
    for slot in 1..=50 {
        if slot < 50 {
            opened.storage.run_background_work();
        }
        commit(&mut opened, &mut state, &[slot_record(slot, 1, 100)]);
    }
    // A copy of the current files is what a kill would leave.
    std::fs::create_dir_all(killed.path().join("log")).unwrap();
    for file in std::fs::read_dir(dir.path().join("log")).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), killed.path().join("log").join(file.file_name())).unwrap();
    }
    (killed, state)
}

/// Offline tools report that a killed member's disk lacks entries, and find them in a copy.
#[test]
fn offline_copy_replays_the_wal() {
    let ((killed, state), copy) = (killed_directory(), tempfile::tempdir().unwrap());
    assert!(matches!(Offline::open(killed.path(), None), Err(StorageError::Unclean { .. })));
    let offline = Offline::open(killed.path(), Some(copy.path())).unwrap();
    assert_eq!(
        (offline.state(SlotRecords::All).unwrap().records, offline.wal_gap().unwrap()),
        (state.records, None)
    );
}

/// A corrupt WAL stops the member, but not the offline tools. Their copy can never vote.
#[test]
fn offline_copy_salvages_a_corrupt_wal_and_reports_the_gap() {
    let ((killed, mut state), copy) = (killed_directory(), tempfile::tempdir().unwrap());
    for name in ["wal-0", "wal-1"] {
        std::fs::write(killed.path().join("log").join(name), []).unwrap();
    }
    let offline = Offline::open(killed.path(), Some(copy.path())).unwrap();
    let found = offline.state(SlotRecords::All).unwrap();
    state.records.split_off(&Slot(49));
    assert_eq!(found.records, state.records);
    let gap = offline.wal_gap().unwrap().unwrap();
    assert!(gap.contains("wal-0") && found.quarantined.as_ref() == Some(&gap), "{gap}");
    assert!(offline.check(|| ()).unwrap().damaged.contains(&gap));
}

#[test]
fn offline_tools_report_a_segment_that_is_older_than_the_wal() {
    let dir = tempfile::tempdir().unwrap();
    let segment = dir.path().join("log/segment-0000000001.redb");
    let run = |writes: &[Write]| {
        let mut opened = open_with(dir.path(), None, SMALL).unwrap();
        let mut state = opened.state.clone();
        commit(&mut opened, &mut state, writes);
    };
    run(&[genesis()]);
    let files = [segment.clone(), segment.with_extension("redb.sums")];
    let older = files.clone().map(|file| std::fs::read(file).unwrap());
    run(&[slot_record(1, 1, 100)]);
    files.iter().zip(older).for_each(|(file, bytes)| std::fs::write(file, bytes).unwrap());
    let gap = Offline::open(dir.path(), None).unwrap().wal_gap().unwrap().unwrap();
    assert!(gap.contains("older copy"), "{gap}");
}
