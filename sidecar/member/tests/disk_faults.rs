//! The storage on a failing disk: every write, sync, creation, rename and removal in a scripted sequence of
//! commits, for all files, with every fault
//! (docs: design/testing.md, layers of testing, 4; reference/reliability.md, faults 1 to 3, 8,
//! 13, 14, 35, 37).

use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::Genesis;
use synod_member::storage::{Files, Opened, Options, StorageError, open_on};
use synod_paxos::messages::Counters;
use synod_paxos::{
    Ballot, ClusterId, DurableState, Incarnation, MemberId, Slot, SlotRecord, SnapshotChunk, Storage, Write,
    WriteCounter, slot_record,
};
use synod_sim::medium::{Disk, Image, Operation, PageCache};

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// Options with which a new segment begins every few commits.
const SMALL_SEGMENTS: Options = Options {
    max_segment_bytes: 16 << 10,
    min_segment_bytes: 2 << 10,
    background: false,
    ..Options::DEFAULT
};

fn open(disk: &Disk) -> Result<Opened, StorageError> {
    open_on(disk.files(), None, SMALL_SEGMENTS)
}

fn record_write(slot: u64, round: u64, size: usize) -> Write {
    let (slot, ballot) = (Slot(slot), Ballot { round, member: MemberId(1) });
    let value = Bytes::from(vec![slot.0 as u8; size]);
    let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
    Write::Record(SlotRecord { slot, ballot, chosen: false, value, checksum })
}

fn snapshot(slot: u64) -> Bytes {
    Bytes::from(vec![slot as u8; 900])
}

/// A part of the snapshot that is installed at the end.
fn snapshot_part(offset: u64, length: usize) -> Write {
    let (slot, bytes) = (Slot(18), Bytes::from(vec![18; length]));
    Write::SnapshotPart(SnapshotChunk { slot, total: 900, digest: 5, offset, bytes })
}

/// The commits of two boots: form a cluster, promise, append, take snapshots, trim, change the configuration
/// (a system state), fetch a snapshot and install it, grant a lease, meet a peer, make a tombstone.
fn script() -> [Vec<Vec<Write>>; 2] {
    let genesis = Genesis::new(CLUSTER, BTreeMap::from([(MemberId(1), "log-0".to_owned())]));
    let counters = Counters { incarnation: Incarnation(3), written: WriteCounter(9) };
    let system = |slot: u64, size: usize| Write::System {
        applied: Slot(slot),
        state: Bytes::from(vec![slot as u8; size]),
    };
    let first = vec![
        vec![Write::Genesis(genesis), Write::GenesisConfirmed],
        vec![Write::Promised(Ballot { round: 1, member: MemberId(1) })],
        (1..5).map(|slot| record_write(slot, 1, 700)).collect(),
        vec![record_write(5, 1, 20_000), Write::ChosenThrough(Slot(4)), system(4, 400)],
        vec![Write::Snapshot { slot: Slot(4), state: snapshot(4) }, record_write(6, 1, 50)],
        vec![Write::Peer { member: MemberId(2), counters }, Write::Lease(Duration::from_secs(1))],
        vec![Write::Trim { through: Slot(4) }, record_write(7, 1, 3_000)],
    ];
    let second = vec![
        vec![Write::Promised(Ballot { round: 4, member: MemberId(2) }), record_write(7, 4, 100)],
        (8..20).map(|slot| record_write(slot, 4, 900)).collect(),
        vec![Write::ChosenThrough(Slot(15)), system(15, 5_000)],
        vec![snapshot_part(0, 400)],
        vec![snapshot_part(400, 300), record_write(20, 4, 40)],
        vec![Write::Install { slot: Slot(18), state: snapshot(18) }, record_write(21, 4, 10)],
        vec![record_write(22, 4, 60_000)],
        vec![Write::Tombstone { version: 3, slot: Slot(16) }],
    ];
    [first, second]
}

/// The state on the disk, including all records.
fn stored_state(opened: &Opened) -> DurableState {
    let (records, _) = opened.reader.view().unwrap().read(Slot(0), usize::MAX).unwrap();
    DurableState {
        records: records.into_iter().map(|record| (record.slot, record)).collect(),
        ..opened.state.clone()
    }
}

/// Each acknowledged state, and the number of disk operations before it.
struct Acknowledged {
    states: Vec<(usize, DurableState)>,
    /// The error of the write that failed, if one did.
    failed: Option<StorageError>,
    /// The state that would have been acknowledged next.
    next: Option<DurableState>,
    /// The number of disk operations before each start.
    starts: Vec<usize>,
}

/// Carries out the commits on `disk` until the end or the first error. The background work runs after every
/// commit whose number is divisible by `every`.
fn run_script(disk: &Disk, every: usize) -> Acknowledged {
    let mut model = None;
    let mut run = Acknowledged { states: Vec::new(), failed: None, next: None, starts: Vec::new() };
    for commits in script() {
        run.starts.push(disk.medium().operation_count);
        let mut opened = match open(disk) {
            Ok(opened) => opened,
            Err(error) => {
                run.next = model.map(state_after_boot);
                run.failed = Some(error);
                return run;
            }
        };
        let mut state = stored_state(&opened);
        if let Some(model) = model {
            assert_eq!(state, state_after_boot(model));
        }
        run.states.push((disk.medium().operation_count, state.clone()));
        for (number, mut writes) in (1..).zip(commits) {
            // The core never writes a record that is trimmed.
            let trim = state.trim_through;
            writes.retain(|write| !matches!(write, Write::Record(record) if record.slot <= trim));
            state.written = state.written.next();
            writes.iter().for_each(|write| state.apply(write));
            if let Err(error) = opened.storage.commit(state.written, &mut writes.iter()) {
                run.next = Some(state);
                run.failed = Some(error);
                return run;
            }
            run.states.push((disk.medium().operation_count, state.clone()));
            if number % every == 0 {
                opened.storage.run_background_work();
            }
        }
        model = Some(state);
    }
    run
}

fn state_after_boot(mut state: DurableState) -> DurableState {
    state.boot();
    state
}

/// Opens the disk after a fault: it must contain the last acknowledged state, or the complete one
/// that was in progress.
fn check_recovery(
    image: Image,
    acknowledged: Option<&DurableState>,
    in_flight: Option<&DurableState>,
    what: &str,
) {
    let opened = match open(&Disk::with(image)) {
        Ok(opened) => opened,
        // Before the first acknowledgement, no one has heard of this member.
        Err(_) if acknowledged.is_none() => return,
        Err(error) => panic!("{what}: {error}"),
    };
    let Some(acknowledged) = acknowledged else { return };
    let state = stored_state(&opened);
    let whole = [Some(acknowledged), in_flight].into_iter().flatten().cloned().map(state_after_boot);
    assert!(whole.into_iter().any(|whole| whole == state), "{what}: {state:?}");
}

/// Cuts the power at every point of a sequence that begins with the content of `disk`.
fn cut_everywhere(name: &str, disk: &Disk, every: usize) {
    let mut power = PageCache { synced: disk.medium().image.clone(), ..PageCache::default() };
    disk.medium().recorded = Some(Vec::new());
    let run = run_script(disk, every);
    assert!(run.failed.is_none());
    let operations = disk.medium().recorded.take().unwrap();
    let mut points = 0;
    for at in 0..=operations.len() {
        let acknowledged = run.states.iter().rev().find(|(by, _)| *by <= at).map(|(_, state)| state);
        let in_flight = run.states.iter().find(|(by, _)| *by > at).map(|(_, state)| state);
        for (fault, image) in power.power_cut_images() {
            points += 1;
            check_recovery(
                image,
                acknowledged,
                in_flight,
                &format!("{name}: cut before operation {at}, {fault}"),
            );
        }
        operations.get(at).into_iter().for_each(|operation| power.record(operation));
    }
    let count = |is: fn(&Operation) -> bool| operations.iter().filter(|operation| is(operation)).count();
    let born = count(|operation| matches!(operation, Operation::Rename { .. }));
    let removed = count(|operation| matches!(operation, Operation::Remove { .. }));
    println!("{name}: {} operations, {born} files, {removed} removed, {points} cuts", operations.len());
    assert!(born > 3 && removed > 0, "the script creates segments, and removes some");
}

/// Property: whatever part of the unsynced data is lost, a start finds the last acknowledged state or the
/// complete one in progress (docs: design/protocol.md, "Acceptor": "on disk before the answer leaves").
#[test]
fn acknowledged_commits_survive_every_power_cut() {
    cut_everywhere("timely background work", &Disk::default(), 1);
}

/// The same with delayed background work, in which segments are closed and removed several commits later.
#[test]
#[ignore = "suite: simulation"]
fn acknowledged_commits_survive_every_power_cut_with_late_background_work() {
    cut_everywhere("late background work", &Disk::default(), 2);
}

/// Property: an error of any operation causes an error of a commit or a start, never an acknowledgement or a
/// panic; and the next start finds what was acknowledged
/// (docs: design/recovery.md, "Integrity": nothing is retried
/// on the same handle).
#[test]
#[ignore = "suite: workspace"]
fn every_error_is_returned_and_loses_no_acknowledged_commit() {
    let whole = run_script(&Disk::default(), 1);
    assert!(whole.failed.is_none());
    let operations = whole.states.last().unwrap().0;
    for at in 0..operations {
        let disk = Disk::default();
        disk.medium().fails_at = Some(at);
        let run = run_script(&disk, 1);
        assert!(run.failed.is_some(), "operation {at} failed and no error was returned");
        let acknowledged = run.states.last().map(|(_, state)| state);
        let image = std::mem::take(&mut disk.medium().image);
        check_recovery(image, acknowledged, run.next.as_ref(), &format!("operation {at} fails"));
    }
    println!("{operations} operations, each failed once");
}

/// Property: after a single failed sync, the process acknowledges no commit, even if the disk works again
/// (docs:
/// reference/reliability.md, fault 8). A disk that keeps failing would hide an ignored error behind the next
/// one.
#[test]
fn no_commit_succeeds_after_one_failed_sync() {
    for every in [1, 2] {
        let disk = Disk::default();
        disk.medium().recorded = Some(Vec::new());
        let whole = run_script(&disk, every);
        let operations = disk.medium().recorded.take().unwrap();
        // After its last commit, a process only ends.
        let acknowledged = || whole.states.iter().map(|(by, _)| *by);
        let ends = acknowledged().filter(|by| *by <= whole.starts[1]).max().unwrap()..whole.starts[1];
        let syncs = (0..acknowledged().max().unwrap()).filter(|at| {
            matches!(operations[*at], Operation::Sync { .. } | Operation::SyncDirectory) && !ends.contains(at)
        });
        let is_ignored = |at: &usize| {
            let disk = Disk::default();
            disk.medium().fails_once_at = Some(*at);
            run_script(&disk, every).states.iter().any(|(by, _)| by > at)
        };
        let ignored: Vec<_> = syncs.filter(is_ignored).map(|at| (at, &operations[at])).collect();
        assert!(ignored.is_empty(), "background work every {every} commits: {ignored:?}");
    }
}

/// The same for a start that discards a prepared segment: redb closes it, and reports no error of that.
#[test]
fn no_start_succeeds_after_one_failed_operation() {
    let options = Options { min_segment_bytes: SMALL_SEGMENTS.max_segment_bytes, ..SMALL_SEGMENTS };
    let disk = Disk::default();
    let mut opened = open_on(disk.files(), None, options).unwrap();
    opened.storage.commit(WriteCounter(1), &mut [record_write(1, 1, 10_000)].iter()).unwrap();
    opened.storage.run_background_work();
    let killed = disk.medium().image.clone();
    assert!(killed.names.contains_key("segment-0000000002.redb"), "{:?}", killed.names);
    let start = |fails_once_at| {
        let disk = Disk::with(killed.clone());
        disk.medium().fails_once_at = fails_once_at;
        open_on(disk.files(), None, options).ok().map(|_open| disk.medium().operation_count)
    };
    let ignored: Vec<usize> = (0..start(None).unwrap()).filter(|at| start(Some(*at)).is_some()).collect();
    assert!(ignored.is_empty(), "{ignored:?}");
}

/// docs: reference/reliability.md, fault 11: if there is no space for the next segment, the current one is
/// continued,
/// and the next one begins when there is space again.
#[test]
fn no_space_for_the_next_segment_is_no_failure() {
    let disk = Disk::default();
    let mut opened = open(&disk).unwrap();
    let mut state = stored_state(&opened);
    let mut append = |opened: &mut Opened, slots: std::ops::Range<u64>| {
        for slot in slots {
            state.written = state.written.next();
            let writes = [record_write(slot, 1, 900)];
            writes.iter().for_each(|write| state.apply(write));
            opened.storage.commit(state.written, &mut writes.iter()).unwrap();
            opened.storage.run_background_work();
        }
        assert_eq!(stored_state(opened).records, state.records);
    };
    disk.medium().full = true;
    append(&mut opened, 1..20);
    assert_eq!(disk.list().unwrap().len(), 1, "nothing of the next segment takes space");
    disk.medium().full = false;
    append(&mut opened, 20..30);
    assert!(disk.list().unwrap().len() > 2);
    drop(opened);
    assert_eq!(stored_state(&open(&disk).unwrap()).records, state.records);
}

/// Property: a power cut at any point of a purge loses nothing, and none after it brings a trimmed record
/// back.
#[test]
fn purge_removes_trimmed_bytes_and_survives_every_power_cut() {
    let (disk, mut power) = (Disk::default(), PageCache::default());
    disk.medium().recorded = Some(Vec::new());
    let mut opened = open(&disk).unwrap();
    let mut state = stored_state(&opened);
    let [mut commits, _] = script();
    // Slot 3 goes through the WAL, and slot 5 has records in two segments.
    commits.insert(3, vec![record_write(3, 2, 300)]);
    commits.push(vec![record_write(5, 2, 100)]);
    for writes in commits {
        assert!(state.trim_through >= Slot(4) || !opened.storage.purge(Slot(4), u64::MAX).unwrap());
        state.written = state.written.next();
        writes.iter().for_each(|write| state.apply(write));
        opened.storage.commit(state.written, &mut writes.iter()).unwrap();
        opened.storage.run_background_work();
    }
    let files_with_record = |disk: &Disk| {
        let has_record = |name: &String| {
            let file = disk.open(name, false).unwrap();
            let mut bytes = vec![0; file.len().unwrap() as usize];
            file.read(0, &mut bytes).unwrap();
            bytes.windows(100).any(|window| window == [3; 100])
        };
        disk.list().unwrap().into_iter().filter(has_record).collect::<Vec<_>>().join(" ")
    };
    let before = files_with_record(&disk);
    assert!(before.contains("wal-") && before.contains(".redb"), "{before}");
    disk.medium().recorded.replace(Vec::new()).unwrap().iter().for_each(|operation| power.record(operation));
    let results = [0, 0, u64::MAX, 0].map(|max_copy_bytes| {
        opened.storage.run_background_work();
        opened.storage.purge(Slot(4), max_copy_bytes).unwrap()
    });
    assert_eq!(results, [false, false, false, true]);
    assert_eq!(stored_state(&opened).records, state.records);
    let operations = disk.medium().recorded.take().unwrap();
    for (at, operation) in operations.iter().enumerate() {
        power.record(operation);
        for (fault, image) in power.power_cut_images() {
            check_recovery(image, Some(&state), None, &format!("cut after operation {at}, {fault}"));
        }
    }
    for (fault, image) in power.power_cut_images() {
        assert_eq!(files_with_record(&Disk::with(image)), "", "{fault}");
    }
}
