//! Compares the redb storage with the core's own model of a disk, `DurableState::apply`.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use synod_log::Genesis;
use synod_log::value::{Append, Command, Condition, LogEntry, Operation, Origin, Value, entries_added};
use synod_member::storage::{
    DIRECTORY, IndexExtent, Opened, Options, StorageError, open, open_on, open_with,
};
use synod_paxos::messages::Counters;
use synod_paxos::{
    Ballot, ClusterId, Digest, DurableState, Incarnation, Index, MemberId, RequestId, Slot, SlotRecord,
    SnapshotChunk, Storage, Time, Write, WriteCounter, slot_record,
};
use synod_sim::medium::Disk;

const CLUSTER: ClusterId = ClusterId([7; 16]);

fn ballots() -> impl Strategy<Value = Ballot> {
    (1..9_u64, 1..4_u64).prop_map(|(round, member)| Ballot { round, member: MemberId(member) })
}

fn records() -> impl Strategy<Value = SlotRecord> {
    (1..40_u64, ballots(), any::<bool>(), vec(any::<u8>(), 0..6_000)).prop_map(
        |(slot, ballot, chosen, value)| {
            let (slot, value) = (Slot(slot), Bytes::from(value));
            let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
            SlotRecord { slot, ballot, chosen, value, checksum }
        },
    )
}

fn writes() -> impl Strategy<Value = Write> {
    let counters = (1..9_u64, 1..99_u64).prop_map(|(incarnation, written)| Counters {
        incarnation: Incarnation(incarnation),
        written: WriteCounter(written),
    });
    prop_oneof![
        1 => ballots().prop_map(Write::Promised),
        6 => records().prop_map(Write::Record),
        1 => (0..40_u64).prop_map(|slot| Write::ChosenThrough(Slot(slot))),
        1 => (0..40_u64, vec(any::<u8>(), 1..300))
            .prop_map(|(slot, state)| Write::System { applied: Slot(slot), state: state.into() }),
        1 => (0..40_u64, vec(any::<u8>(), 1..300))
            .prop_map(|(slot, state)| Write::Snapshot { slot: Slot(slot), state: state.into() }),
        1 => (0..40_u64).prop_map(|slot| Write::Trim { through: Slot(slot) }),
        1 => (0..40_u64, vec(any::<u8>(), 1..300))
            .prop_map(|(slot, state)| Write::Install { slot: Slot(slot), state: state.into() }),
        2 => (0..3_u64, 0..3_u64, vec(any::<u8>(), 1..300)).prop_map(|(slot, number, bytes)| {
            let bytes = Bytes::from(bytes);
            let (slot, offset) = (Slot(20 + slot * 10), number * 100);
            Write::SnapshotPart(SnapshotChunk { slot, total: 900, digest: 3, offset, bytes })
        }),
        1 => (0..9_u64).prop_map(|seconds| Write::Lease(Duration::from_secs(seconds))),
        1 => Just(Write::Genesis(Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "a".to_owned())])))),
        1 => Just(Write::Joined { cluster: CLUSTER, digest: Digest([9; 32]) }),
        1 => Just(Write::GenesisConfirmed),
        1 => (1..6_u64, counters)
            .prop_map(|(member, counters)| Write::Peer { member: MemberId(member), counters }),
        1 => (1..9_u64, 1..40_u64).prop_map(|(version, slot)| Write::Tombstone { version, slot: Slot(slot) }),
        1 => any::<bool>().prop_map(Write::Undecided),
        1 => "[a-z ]{0,20}".prop_map(Write::Quarantined),
    ]
}

/// Options with which almost every commit begins a new segment.
const SMALL_SEGMENTS: Options = Options {
    max_segment_bytes: 16 << 10,
    min_segment_bytes: 8 << 10,
    background: false,
    ..Options::DEFAULT
};

fn all_records(opened: &Opened) -> BTreeMap<Slot, SlotRecord> {
    let (records, end) = opened.reader.view().unwrap().read(Slot(0), usize::MAX).unwrap();
    assert!(end && records.is_sorted_by_key(|record| record.slot));
    records.into_iter().map(|record| (record.slot, record)).collect()
}

/// The state on the disk, including all records.
fn stored_state(opened: &Opened) -> DurableState {
    let all = all_records(opened);
    let above =
        all.range(opened.state.applied.next()..).map(|(slot, record)| (*slot, record.clone())).collect();
    assert_eq!(opened.state.records, above, "a start loads the records above the applied position");
    DurableState { records: all, ..opened.state.clone() }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// Property: after any commits and restarts the disk has the same content as the model. Source: the
    /// meaning of each `Write` is `DurableState::apply` (docs: design/protocol.md, "Acceptor").
    #[test]
    fn storage_matches_the_model(
        lives in vec(vec(vec(writes(), 0..8), 0..9), 1..4),
        background in any::<bool>(),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { max_segment_bytes: 2 << 10, min_segment_bytes: 1 << 10, background, ..Options::DEFAULT };
        let mut opened = open_with(dir.path(), None, options).unwrap();
        let mut model = DurableState::empty(opened.state.member);
        for commits in lives {
            prop_assert_eq!(stored_state(&opened), model.clone());
            for mut writes in commits {
                // The core never moves the trim back, and never writes a trimmed record or a
                // part without its predecessor.
                let mut trim = model.trim_through;
                let mut last = model.fetched.last().cloned();
                writes.retain_mut(|write| match write {
                    Write::SnapshotPart(part) => {
                        let standing = last.take().filter(|last| last.slot > trim);
                        match standing {
                            Some(last) if part.offset > 0 => {
                                (part.slot, part.offset) = (last.slot, last.end());
                            }
                            _ => part.offset = 0,
                        }
                        last = Some(part.clone());
                        true
                    }
                    Write::Record(record) => record.slot > trim,
                    Write::Trim { through: slot } | Write::Install { slot, .. } => {
                        let on = *slot > trim;
                        trim = trim.max(*slot);
                        if on && matches!(write, Write::Install { .. }) {
                            last = None;
                        }
                        on
                    }
                    _ => true,
                });
                model.written = model.written.next();
                opened.storage.commit(model.written, &mut writes.iter()).unwrap();
                writes.iter().for_each(|write| model.apply(write));
                prop_assert_eq!(all_records(&opened), model.records.clone());
                opened.storage.run_background_work();
            }
            drop(opened);
            opened = open_with(dir.path(), None, options).unwrap();
            model.boot();
        }
        prop_assert_eq!(stored_state(&opened), model);
    }
}

fn batch(slot: u64, expected: Option<u64>, entries: &[&str]) -> SlotRecord {
    let (slot, ballot) = (Slot(slot), Ballot { round: 1, member: MemberId(1) });
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let entries = entries.iter().map(|entry| Bytes::copy_from_slice(entry.as_bytes())).collect();
    let command = |append| Command { origin, operation: Operation::Append(append) };
    let rejected =
        Append::plain(vec![Bytes::from("never")]).with_condition(Some(Condition::at_tail(Index(99))));
    let added = Append::plain(entries).with_condition(expected.map(Index).map(Condition::at_tail));
    let commands = vec![command(rejected), command(added)];
    let value = Value::Batch { ballot, advance: Duration::ZERO, time: None, commands }.encode();
    let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
    SlotRecord { slot, ballot, chosen: true, value, checksum }
}

fn with_log(dir: &Path) -> Opened {
    let mut opened = open(dir, None).unwrap();
    let genesis = Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "a".to_owned())]));
    let void = batch(4, None, &["void"]);
    let writes = [
        Write::Genesis(genesis),
        Write::Record(batch(2, None, &["one", "", "three"])),
        Write::Record(void),
        Write::Record(batch(5, Some(3), &["four"])),
    ];
    let mark =
        |first, slot, count| IndexExtent { first: Index(first), slot: Slot(slot), count, skipped: vec![0] };
    opened.storage.add_extents([mark(1, 2, 3), mark(4, 5, 1)], Slot(5));
    let written = opened.state.written.next();
    opened.storage.commit(written, &mut writes.iter()).unwrap();
    assert_eq!(opened.storage.indexed_through(), Slot(5));
    opened
}

/// docs: design/architecture.md, "A slot carries a batch": no-ops, configurations, rejected calls and void
/// batches take no index.
#[test]
fn entries_are_read_by_index() {
    let dir = tempfile::tempdir().unwrap();
    let opened = with_log(dir.path());
    let read = |from: u64, through: u64, entries: usize| {
        let found = opened.reader.entries(Index(from), Index(through), entries, 1 << 20).unwrap();
        found.iter().map(|entry| String::from_utf8(entry.entry.payload.to_vec()).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(read(1, 4, 99), ["one", "", "three", "four"]);
    assert_eq!(read(2, 3, 99), ["", "three"]);
    assert_eq!(read(3, 4, 1), ["three"]);
    assert_eq!(read(4, 4, 99), ["four"]);
}

/// A vote under this round for appends of entries with these sizes, and the positions of the entries of the rejected ones.
fn vote(round: u64, appends: &[(Vec<usize>, bool)]) -> (SlotRecord, Vec<u32>) {
    let (slot, ballot) = (Slot(1), Ballot { round, member: MemberId(1) });
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let (mut commands, mut skipped, mut position) = (Vec::new(), Vec::new(), 0);
    for (number, (sizes, is_rejected)) in (0..).zip(appends) {
        let payload = |size: &usize| (0..*size).map(|at| (at as u64 + number + round) as u8).collect();
        let mut append = Append::plain(sizes.iter().map(payload).collect());
        if number % 3 > 0 {
            append.set_grant(&format!("grant-{}", number % 3).into());
        }
        skipped.extend((position..).take(if *is_rejected { sizes.len() } else { 0 }));
        position += sizes.len() as u32;
        commands.push(Command { origin, operation: Operation::Append(append) });
    }
    let value = Value::Batch { ballot, advance: Duration::ZERO, time: Some(Time(round)), commands }.encode();
    let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
    (SlotRecord { slot, ballot, chosen: false, value, checksum }, skipped)
}

fn appends() -> impl Strategy<Value = Vec<(Vec<usize>, bool)>> {
    // Entries that are far smaller than a piece, about as large, and larger.
    let size = prop_oneof![8 => 0..200_usize, 2 => 3_990..4_050_usize, 1 => 0..13_000_usize];
    vec((vec(size, 1..4), proptest::bool::weighted(0.2)), 1..30)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Property: single entries, in any order, are those of the slot's last vote, wherever its pieces end.
    #[test]
    fn single_entries_equal_those_of_the_whole_slot(
        earlier in appends(),
        mut later in appends(),
        wanted in vec(any::<prop::sample::Index>(), 1..40),
    ) {
        later[0].1 = false;
        let disk = Disk::default();
        let mut opened = open_on(disk.files(), None, Options { background: false, ..Options::default() }).unwrap();
        let genesis = Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "a".to_owned())]));
        let writes = [Write::Genesis(genesis), Write::Record(vote(1, &earlier).0)];
        opened.storage.commit(WriteCounter(1), &mut writes.iter()).unwrap();
        let (record, skipped) = vote(2, &later);
        let expected = entries_added(record.value.clone(), &skipped).unwrap();
        let count = expected.len() as u32;
        opened.storage.add_extents([IndexExtent { first: Index(1), slot: Slot(1), count, skipped }], Slot(1));
        opened.storage.commit(WriteCounter(2), &mut [Write::Record(record.clone())].iter()).unwrap();

        let all = Vec::from_iter(0..expected.len());
        for offsets in [all, wanted.iter().map(|index| index.index(expected.len())).collect()] {
            let indexes = Vec::from_iter(offsets.iter().map(|offset| Index(1 + *offset as u64)));
            let found = opened.reader.entries_at(&indexes, usize::MAX).unwrap();
            let with_end = |logged: &LogEntry| (logged.clone(), logged.entry.following);
            prop_assert!(found.iter().map(with_end).eq(offsets.iter().map(|offset| with_end(&expected[*offset]))));
        }
        prop_assert_eq!(opened.reader.view().unwrap().read(Slot(1), 0).unwrap().0, [record]);
    }
}

/// docs: reference/reliability.md, faults 4 and 6: a damaged record is reported, never served.
#[test]
fn a_damaged_record_is_never_served() {
    let dir = tempfile::tempdir().unwrap();
    let mut opened = with_log(dir.path());
    let mut damaged = batch(5, Some(3), &["four"]);
    damaged.checksum ^= 1;
    opened.storage.commit(WriteCounter(9), &mut [Write::Record(damaged)].iter()).unwrap();
    assert_eq!(opened.reader.entries(Index(1), Index(3), 99, 99).unwrap().len(), 3);
    let error = opened.reader.entries(Index(4), Index(4), 99, 99).unwrap_err();
    assert!(matches!(error, StorageError::DamagedRecord { slot: Slot(5) }), "{error}");

    // Pieces have checksums of their own, which must not vouch for a value that fails the record's.
    let mut damaged = batch(2, None, &["one", &"x".repeat(9_000), "three"]);
    damaged.checksum ^= 1;
    opened.storage.commit(WriteCounter(10), &mut [Write::Record(damaged)].iter()).unwrap();
    let error = opened.reader.entries_at(&[Index(1)], 99).unwrap_err();
    assert!(matches!(error, StorageError::DamagedRecord { slot: Slot(2) }), "{error}");
}

/// A view shows the records as they were when it was opened (docs: design/protocol.md, "Acceptor").
#[test]
fn view_is_a_stable_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut opened = with_log(dir.path());
    let view = opened.reader.view().unwrap();
    opened.storage.commit(WriteCounter(9), &mut [Write::Record(batch(6, None, &["five"]))].iter()).unwrap();
    let slots = |records: Vec<SlotRecord>| records.iter().map(|record| record.slot.0).collect::<Vec<_>>();
    let (records, end) = view.read(Slot(3), 1 << 20).unwrap();
    assert_eq!((slots(records), end), (vec![4, 5], true));
    let (records, end) = view.read(Slot(2), 1).unwrap();
    assert_eq!((slots(records), end), (vec![2], false), "one record at least");
    let (records, _) = opened.reader.view().unwrap().read(Slot(6), 1).unwrap();
    assert_eq!(slots(records), [6]);
}

#[test]
fn a_directory_has_one_owner_and_one_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let opened = with_log(dir.path());
    let error = open(dir.path(), None).unwrap_err();
    assert!(matches!(error, StorageError::InUse { .. }), "{error}");
    let (member, written) = (opened.state.member, opened.state.written);
    drop(opened);
    let error = open(dir.path(), Some(ClusterId([8; 16]))).unwrap_err();
    assert!(matches!(error, StorageError::OtherCluster { .. }), "{error}");
    let opened = open(dir.path(), Some(CLUSTER)).unwrap();
    // The rejected start changed nothing, and a boot is not a write.
    assert_eq!((opened.state.member, opened.state.written), (member, written.next()));
}

fn segment_path(dir: &Path, number: u64) -> std::path::PathBuf {
    dir.join(DIRECTORY).join(format!("segment-{number:010}.redb"))
}

/// Numbers of the existing segments.
fn segment_numbers(dir: &Path) -> Vec<u64> {
    (1..99).filter(|number| segment_path(dir, *number).exists()).collect()
}

/// Returns a directory whose segment was closed cleanly, and claims to have this format.
fn directory_of_format(format: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), None).unwrap());
    let database = redb::Database::open(segment_path(dir.path(), 1)).unwrap();
    let transaction = database.begin_write().unwrap();
    let meta: redb::TableDefinition<'_, &str, &[u8]> = redb::TableDefinition::new("meta");
    transaction.open_table(meta).unwrap().insert("format", format.to_le_bytes().as_slice()).unwrap();
    transaction.commit().unwrap();
    dir
}

/// Returns the errors of a start and of an offline tool, and checks that neither has changed a file.
fn rejections(dir: &Path) -> [StorageError; 2] {
    let files = || -> BTreeMap<_, _> {
        let paths = std::fs::read_dir(dir.join(DIRECTORY)).unwrap().map(|file| file.unwrap().path());
        paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
    };
    let before = files();
    let errors = [open(dir, None).err(), synod_member::storage::Offline::open(dir, None).err()];
    assert!(files() == before, "the directory was changed");
    errors.map(|error| error.expect("the directory is rejected"))
}

/// docs: design/storage.md, "Older formats".
#[test]
fn an_unknown_format_is_rejected() {
    // The segment of a killed member cannot be read without a repair.
    let killed = tempfile::tempdir().unwrap();
    std::fs::create_dir(killed.path().join(DIRECTORY)).unwrap();
    for name in ["segment-0000000001.redb", "journal-0", "journal-1", "journal-witness"] {
        std::fs::write(killed.path().join(DIRECTORY).join(name), "unreadable").unwrap();
    }
    for dir in [killed, directory_of_format(2), directory_of_format(8), directory_of_format(99)] {
        for error in rejections(dir.path()) {
            assert!(matches!(error, StorageError::UnknownFormat { .. }), "{error}");
            assert!(error.to_string().contains("`migration/migrate`"), "{error}");
        }
    }
}

/// A directory in which a new segment begins every few commits. Each commit has a record of 3 kB and an extent, and
/// there is a snapshot at `snapshot`.
fn open_segmented_log(dir: &Path, slots: u64, snapshot: u64) -> Opened {
    let mut opened = open_with(dir, None, SMALL_SEGMENTS).unwrap();
    let genesis = Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "a".to_owned())]));
    opened.storage.commit(WriteCounter(1), &mut [Write::Genesis(genesis)].iter()).unwrap();
    for slot in 1..=slots {
        let mut writes = vec![Write::Record(batch(slot, Some(slot - 1), &[&"x".repeat(3_000)]))];
        if slot == snapshot {
            writes.push(Write::Snapshot { slot: Slot(slot), state: Bytes::from("snapshot") });
        }
        let mark = IndexExtent { first: Index(slot), slot: Slot(slot), count: 1, skipped: vec![0] };
        opened.storage.add_extents([mark], Slot(slot));
        opened.storage.commit(WriteCounter(slot), &mut writes.iter()).unwrap();
        opened.storage.run_background_work();
    }
    opened
}

/// docs: design/storage.md, "Segments": a trim deletes complete files, but none that is being read, and none with a record,
/// extent or snapshot that is still needed (docs: reference/reliability.md, fault 37).
#[test]
fn a_trim_removes_whole_segments() {
    let dir = tempfile::tempdir().unwrap();
    let mut opened = open_segmented_log(dir.path(), 60, 40);
    let before = segment_numbers(dir.path());
    assert!(before.len() > 6, "{before:?}");
    let view = opened.reader.view().unwrap();
    let trim = [Write::Trim { through: Slot(40) }, Write::ChosenThrough(Slot(60))];
    opened.storage.commit(WriteCounter(61), &mut trim.iter()).unwrap();
    opened.storage.run_background_work();
    assert!(segment_numbers(dir.path()).starts_with(&before), "a reader still uses them");
    assert_eq!(view.read(Slot(0), usize::MAX).unwrap().0.len(), 60);
    drop(view);
    opened.storage.run_background_work();
    let after = segment_numbers(dir.path());
    assert!(after.len() < before.len() / 2, "{after:?} of {before:?}");
    assert_eq!(all_records(&opened).into_keys().collect::<Vec<_>>(), (41..=60).map(Slot).collect::<Vec<_>>());
    let entries = opened.reader.entries(Index(41), Index(60), 99, 1 << 20).unwrap();
    assert_eq!(entries.len(), 20);
    drop(opened);
    let opened = open_with(dir.path(), None, SMALL_SEGMENTS).unwrap();
    assert_eq!(opened.state.snapshots.keys().collect::<Vec<_>>(), [&Slot(40)]);
    assert_eq!((opened.state.trim_through, all_records(&opened).len()), (Slot(40), 20));
}

/// docs: design/storage.md, "Segments": a trimmed log without new appends gives its space back, although its records were in
/// the file that is being written.
#[test]
fn rest_of_a_trimmed_segment_is_copied_into_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        max_segment_bytes: 1 << 30,
        min_segment_bytes: 1 << 20,
        background: false,
        ..Options::DEFAULT
    };
    let mut opened = open_with(dir.path(), None, options).unwrap();
    let records: Vec<Write> =
        (1..=2_000).map(|slot| Write::Record(batch(slot, None, &["x".repeat(999).as_str()]))).collect();
    opened.storage.commit(WriteCounter(1), &mut records.iter()).unwrap();
    let through = Slot(1_990);
    let trim = [Write::Snapshot { slot: through, state: Bytes::from("s") }, Write::Trim { through }];
    opened.storage.commit(WriteCounter(2), &mut trim.iter()).unwrap();
    opened.storage.run_background_work();
    let kept = all_records(&opened);
    opened.storage.commit(WriteCounter(3), &mut [Write::ChosenThrough(Slot(2_000))].iter()).unwrap();
    opened.storage.run_background_work();
    assert_eq!(segment_numbers(dir.path()), [2]);
    assert_eq!((kept.len(), all_records(&opened)), (10, kept));
    drop(opened);
    let opened = open_with(dir.path(), None, options).unwrap();
    assert_eq!((opened.state.trim_through, all_records(&opened).len()), (through, 10));
    assert_eq!(opened.state.snapshots.len(), 1);
}

/// Entries are found by index in whichever segments their extents and records are, also after a restart.
#[test]
fn entries_are_read_across_segments() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_segmented_log(dir.path(), 50, 1));
    let opened = open_with(dir.path(), None, SMALL_SEGMENTS).unwrap();
    for from in 1..=50 {
        let found = opened.reader.entries(Index(from), Index(50), 99, 1 << 20).unwrap();
        assert_eq!(found.len() as u64, 51 - from);
    }
    let view = opened.reader.view().unwrap();
    let (records, end) = view.read(Slot(13), 10_000).unwrap();
    assert_eq!((records.first().unwrap().slot, records.len(), end), (Slot(13), 3, false));
}

/// A part becomes one message, whose size is bounded also if the values are tiny.
#[test]
fn a_part_of_small_records_is_bounded() {
    use synod_paxos::{Ballot, DurableState, MemberId, SlotRecord};
    let dir = tempfile::tempdir().unwrap();
    let mut state = DurableState::empty(MemberId(1));
    let value = synod_log::value::Value::NoOp.encode();
    let record =
        |slot| SlotRecord { slot, ballot: Ballot::ZERO, chosen: false, value: value.clone(), checksum: 0 };
    state.records = (1..=1_000).map(|slot| (Slot(slot), record(Slot(slot)))).collect();
    synod_member::storage::create(dir.path(), &state).unwrap();
    let opened = open_with(dir.path(), None, SMALL_SEGMENTS).unwrap();
    let (records, end) = opened.reader.view().unwrap().read(Slot(1), 6_400).unwrap();
    assert!(!end && (1..=100).contains(&records.len()), "{} records", records.len());
}

/// A listed file that is missing is reported by its name; one that was only prepared is not part of the log.
#[test]
fn missing_segment_is_reported_by_name() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_segmented_log(dir.path(), 30, 1));
    std::fs::write(segment_path(dir.path(), 98).with_extension("redb.new"), "half").unwrap();
    drop(open_with(dir.path(), None, SMALL_SEGMENTS).unwrap());
    std::fs::remove_file(segment_path(dir.path(), 2)).unwrap();
    let error = open_with(dir.path(), None, SMALL_SEGMENTS).unwrap_err();
    assert!(error.to_string().contains("segment-0000000002.redb cannot be read: it is missing"), "{error}");
}
