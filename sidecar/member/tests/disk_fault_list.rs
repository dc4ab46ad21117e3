//! Applies each fault of the simulator's disk model to the real storage. A fault that is added there does not
//! compile here until it is handled (docs: design/testing.md, layers of testing, 2 and 4).
//!
//! `disk_faults.rs` enumerates the points at which such faults can occur; here each fault occurs
//! once, with its outcome.

use bytes::Bytes;
use std::time::Duration;
use synod_log::Genesis;
use synod_member::storage::{Opened, Options, StorageError, open_on};
use synod_paxos::{Ballot, ClusterId, DurableState, MemberId, Slot, SlotRecord, Storage, Write, slot_record};
use synod_sim::disk_faults::DiskFault;
use synod_sim::medium::{Disk, Image, Operation, PageCache};
use synod_sim::wal::WalDamage;

const CLUSTER: ClusterId = ClusterId([7; 16]);
const BALLOT: Ballot = Ballot { round: 3, member: MemberId(1) };
/// Number of records that are acknowledged before the fault.
const RECORDS: u64 = 6;

/// A member's disk in use, and the state that was acknowledged on it.
struct TestMember {
    disk: Disk,
    opened: Opened,
    acknowledged: DurableState,
}

fn open(disk: &Disk) -> Result<Opened, StorageError> {
    open_on(disk.files(), None, Options { background: false, ..Options::default() })
}

fn stored_state(opened: &Opened) -> DurableState {
    let (records, _) = opened.reader.view().unwrap().read(Slot(0), usize::MAX).unwrap();
    DurableState {
        records: records.into_iter().map(|record| (record.slot, record)).collect(),
        ..opened.state.clone()
    }
}

fn state_after_boot(mut state: DurableState) -> DurableState {
    state.boot();
    state
}

fn is_intact(record: &SlotRecord) -> bool {
    record.checksum == slot_record::checksum(CLUSTER, record.slot, record.ballot, &record.value)
}

impl TestMember {
    /// Starts a member that has promised and accepted.
    fn start() -> TestMember {
        let disk = Disk::default();
        let opened = open(&disk).unwrap();
        let acknowledged = stored_state(&opened);
        let genesis = Genesis::new(CLUSTER, [(MemberId(1), "log-0".to_owned())].into());
        let mut member = TestMember { disk, opened, acknowledged };
        member.commit(vec![Write::Genesis(genesis), Write::Promised(BALLOT)]).unwrap();
        (1..=RECORDS).for_each(|slot| member.append(slot).unwrap());
        member
    }

    fn commit(&mut self, writes: Vec<Write>) -> Result<(), StorageError> {
        let mut next = self.acknowledged.clone();
        next.written = next.written.next();
        writes.iter().for_each(|write| next.apply(write));
        self.opened.storage.commit(next.written, &mut writes.iter())?;
        self.acknowledged = next;
        Ok(())
    }

    /// Appends a value. All values have the same size, so that one can replace another.
    fn append(&mut self, slot: u64) -> Result<(), StorageError> {
        let (slot, value) = (Slot(slot), Bytes::from(vec![b'a' + slot as u8; 700]));
        let checksum = slot_record::checksum(CLUSTER, slot, BALLOT, &value);
        self.commit(vec![Write::Record(SlotRecord { slot, ballot: BALLOT, chosen: false, value, checksum })])
    }

    /// Makes one more commit, and returns the disk's previous content and the operations of the commit.
    fn record_commit(&mut self) -> (Image, Vec<Operation>) {
        let before = self.disk.medium().image.clone();
        self.disk.medium().recorded = Some(Vec::new());
        self.append(RECORDS + 1).unwrap();
        let operations = self.disk.medium().recorded.take().unwrap();
        (before, operations)
    }

    /// The named images that a power cut right before the end of one more commit can leave.
    fn cuts(&mut self) -> (DurableState, Vec<(&'static str, Image)>) {
        let acknowledged = self.acknowledged.clone();
        let (synced, operations) = self.record_commit();
        let mut power = PageCache { synced, ..PageCache::default() };
        let mut cuts = Vec::new();
        for operation in &operations {
            power.record(operation);
            cuts.extend(power.power_cut_images());
        }
        (acknowledged, cuts)
    }
}

/// The state that a start finds on an image.
fn reopen(image: Image) -> Result<DurableState, StorageError> {
    open(&Disk::with(image)).map(|opened| stored_state(&opened))
}

/// Checks that a start finds what was acknowledged, with or without the complete commit that was in progress.
fn assert_durable(image: Image, acknowledged: &DurableState, in_flight: &DurableState) {
    let state = reopen(image).unwrap();
    assert!(
        state == state_after_boot(acknowledged.clone()) || state == state_after_boot(in_flight.clone()),
        "neither what was acknowledged nor what was in flight: {state:?}"
    );
}

/// Checks that after every cut of this kind, the acknowledged state is there.
fn check_power_cut(kind: &str) {
    let mut member = TestMember::start();
    let (acknowledged, cuts) = member.cuts();
    let images: Vec<_> = cuts.into_iter().filter(|(name, _)| name.starts_with(kind)).collect();
    assert!(!images.is_empty(), "no cut is {kind}");
    images.into_iter().for_each(|(_, image)| assert_durable(image, &acknowledged, &member.acknowledged));
}

/// File and offset of a slot's value on the disk.
fn locate(image: &Image, slot: u64) -> (usize, usize) {
    let wanted = vec![b'a' + slot as u8; 700];
    let place = |(file, bytes): (&usize, &std::sync::Arc<Vec<u8>>)| {
        bytes.windows(wanted.len()).position(|window| window == wanted).map(|offset| (*file, offset))
    };
    image.files.iter().find_map(place).expect("the value is on the disk")
}

/// Damages a disk while its member is down: the record of slot 2 must never be returned as intact.
fn check_damaged_record(damage: impl Fn(&mut Image)) {
    let member = TestMember::start();
    let disk = member.disk.clone();
    let acknowledged = member.acknowledged.clone();
    // After a clean close, the database itself no longer checks its files.
    drop(member.opened);
    let mut image = std::mem::take(&mut disk.medium().image);
    damage(&mut image);
    match reopen(image) {
        Ok(state) => {
            // Slots about which nothing is known may appear as damaged, too, since they may have had a
            // record.
            let acknowledged = acknowledged.records;
            assert!(state.records.get(&Slot(2)).is_some_and(|record| !is_intact(record)), "{state:?}");
            for record in state.records.values().filter(|record| is_intact(record)) {
                assert_eq!(acknowledged.get(&record.slot), Some(record));
            }
            assert!(
                acknowledged.keys().all(|slot| state.records.contains_key(slot)),
                "a record is not returned"
            );
        }
        Err(StorageError::File { .. }) => {}
        Err(error) => panic!("{error}"),
    }
}

/// Makes a write or sync fail: that commit returns the error, and so does every later one on the same handle.
fn check_failed_commit(break_disk: impl Fn(&Disk), repair_disk: impl Fn(&Disk)) -> StorageError {
    let mut member = TestMember::start();
    let acknowledged = member.acknowledged.clone();
    break_disk(&member.disk);
    let error = member.append(RECORDS + 1).expect_err("the disk failed");
    let mut in_flight = acknowledged.clone();
    repair_disk(&member.disk);
    assert!(member.append(RECORDS + 2).is_err(), "nothing is retried on a handle that failed");
    drop(member.opened);
    let state = reopen(std::mem::take(&mut member.disk.medium().image)).unwrap();
    if let Some(record) = state.records.get(&Slot(RECORDS + 1)) {
        in_flight.records.insert(record.slot, record.clone());
        in_flight.written = in_flight.written.next();
    }
    assert!([acknowledged, in_flight].map(state_after_boot).contains(&state), "{state:?}");
    error
}

/// A start on an older image has a lower write counter than was acknowledged, by which the peers recognise
/// it.
fn assert_rolled_back(older: Image, older_state: &DurableState, acknowledged: &DurableState) {
    let state = reopen(older).unwrap();
    assert_eq!(state, state_after_boot(older_state.clone()));
    assert!(state.written < acknowledged.written && state.member == acknowledged.member);
}

fn inject(fault: DiskFault) {
    match fault {
        DiskFault::LostUnsynced => check_power_cut("lost"),
        DiskFault::UnreportedSync => check_power_cut("kept"),
        DiskFault::TornWrite => check_power_cut("torn"),
        DiskFault::FlippedRecord => check_damaged_record(|image| {
            let (file, offset) = locate(image, 2);
            image.bytes_mut(file)[offset + 300] ^= 1;
        }),
        DiskFault::FlippedFlag => check_damaged_record(|image| {
            // In front of the value: the byte that says whether it is chosen, and the checksum.
            let (file, offset) = locate(image, 2);
            image.bytes_mut(file)[offset - 9] ^= 1;
        }),
        DiskFault::LostRecord => check_damaged_record(|image| {
            // Clear the page with the value, so that it appears to contain none.
            let (file, offset) = locate(image, 2);
            let page = offset / 4_096 * 4_096;
            image.bytes_mut(file)[page..page + 4_096].fill(0);
        }),
        DiskFault::FlippedByte => check_damaged_record(|image| {
            // Change the type of the page with the value.
            let (file, offset) = locate(image, 2);
            image.bytes_mut(file)[offset / 4_096 * 4_096] ^= 1;
        }),
        DiskFault::MisdirectedWrite => check_damaged_record(|image| {
            let ((file, from), (over, to)) = (locate(image, 5), locate(image, 2));
            let bytes = image.files[&file][from..from + 700].to_vec();
            image.bytes_mut(over)[to..to + 700].copy_from_slice(&bytes);
        }),
        DiskFault::FailedWrite => {
            let break_disk = |disk: &Disk| {
                let mut medium = disk.medium();
                medium.fails_at = Some(medium.operation_count);
            };
            let error = check_failed_commit(break_disk, |disk| disk.medium().fails_at = None);
            assert!(matches!(error, StorageError::Database(_) | StorageError::Unusable { .. }), "{error}");
        }
        DiskFault::Full => check_full_disk(),
        DiskFault::FullBeyondReserve => {
            let error = check_failed_commit(
                |disk| disk.medium().out_of_space = true,
                |disk| disk.medium().out_of_space = false,
            );
            assert!(matches!(error, StorageError::Full { .. }), "{error}");
        }
        DiskFault::Slow => {
            let mut member = TestMember::start();
            member.disk.medium().sync_latency = Duration::from_millis(3);
            member.append(RECORDS + 1).unwrap();
            let image = member.disk.medium().image.clone();
            assert_eq!(reopen(image).unwrap(), state_after_boot(member.acknowledged));
        }
        DiskFault::Stalled => check_stalled_sync(),
        DiskFault::LostSync => lost_sync(),
        DiskFault::RestoredCopy => {
            let mut member = TestMember::start();
            let (older, copy) = (member.acknowledged.clone(), member.disk.medium().image.clone());
            (1..4).for_each(|more| member.append(RECORDS + more).unwrap());
            assert_rolled_back(copy, &older, &member.acknowledged);
        }
        DiskFault::DamagedWal => damaged_wal(),
        DiskFault::Wiped => {
            let member = TestMember::start();
            let state = reopen(Image::default()).unwrap();
            assert_ne!(state.member, member.acknowledged.member);
            assert_eq!(state, DurableState::empty(state.member));
        }
    }
}

/// The member rejects appends by then; necessary writes still succeed, in files that do not grow.
fn check_full_disk() {
    let mut member = TestMember::start();
    member.disk.medium().full = true;
    for slot in RECORDS + 1..RECORDS + 5 {
        member.append(slot).unwrap();
        member.opened.storage.run_background_work();
    }
    let image = member.disk.medium().image.clone();
    assert_eq!(reopen(image).unwrap(), state_after_boot(member.acknowledged));
}

/// The disk acknowledges syncs that it does not perform.
fn lost_sync() {
    let mut member = TestMember::start();
    let older = member.acknowledged.clone();
    let (synced, operations) = member.record_commit();
    // The disk reported each of its syncs as done, and then lost power.
    assert_rolled_back(synced.clone(), &older, &member.acknowledged);
    // It may have kept any part of the unsynced operations: a start detects that, or finds the older
    // or the complete state.
    for kept in 0..operations.len() {
        let mut image = synced.clone();
        operations[..kept].iter().for_each(|operation| image.apply(operation));
        match reopen(image) {
            Ok(state) => {
                assert!([&older, &member.acknowledged].map(|s| state_after_boot(s.clone())).contains(&state))
            }
            Err(error) => assert!(matches!(error, StorageError::File { .. }), "{error}"),
        }
    }
}

/// The loss of the last WAL record is always detected.
fn damaged_wal() {
    let mut member = TestMember::start();
    // The background work creates the WAL.
    for more in 1..6 {
        member.opened.storage.run_background_work();
        member.append(RECORDS + more).unwrap();
    }
    for damage in WalDamage::LOSSES {
        let mut image = member.disk.medium().image.clone();
        assert!(damage.apply(&mut image, 800));
        match reopen(image) {
            Ok(state) => assert!(state.undecided, "{damage:?}"),
            Err(error) => assert!(matches!(error, StorageError::File { .. }), "{error}"),
        }
    }
}

/// Nothing is acknowledged while a sync does not return; afterwards everything is.
fn check_stalled_sync() {
    let mut member = TestMember::start();
    let disk = member.disk.clone();
    disk.medium().syncs_hang = true;
    let committing = std::thread::spawn(move || {
        member.append(RECORDS + 1).unwrap();
        member
    });
    while disk.medium().waiting == 0 {
        assert!(!committing.is_finished(), "it was acknowledged without a sync");
        std::thread::yield_now();
    }
    assert!(!committing.is_finished(), "it was acknowledged before its sync returned");
    disk.medium().syncs_hang = false;
    let member = committing.join().unwrap();
    let image = disk.medium().image.clone();
    assert_eq!(reopen(image).unwrap(), state_after_boot(member.acknowledged));
}

/// Every fault of the list, with the reaction of the storage
/// (docs: design/testing.md, "Layers of testing", 4).
#[test]
fn storage_handles_every_disk_fault_of_the_simulator() {
    for fault in DiskFault::ALL {
        println!("{}", fault.name());
        inject(*fault);
    }
}
