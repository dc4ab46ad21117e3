//! Damages every page of each of a member's files, one at a time (docs: reference/reliability.md,
//! faults 4 to 6).

use bytes::Bytes;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use synod_log::Genesis;
use synod_log::value::{Append, Command, Entry, LogEntry, Operation, Origin, Value};
use synod_member::storage::{IndexExtent, Opened, Options, StorageError, open_on};
use synod_paxos::{
    Ballot, ClusterId, DurableState, Incarnation, Index, MemberId, RequestId, Slot, SlotRecord,
    SnapshotChunk, Storage, Time, Write, slot_record,
};
use synod_sim::medium::{Disk, Image};
use synod_sim::panics::SilentPanics;

const CLUSTER: ClusterId = ClusterId([7; 16]);
const SLOTS: u64 = 400;
/// Records that are accepted but not known to be chosen.
const VOTES: u64 = 7;
const PAGE: usize = 4_096;
/// Size of a record's header in bytes: ballot, chosen flag, checksum and number of pieces.
const RECORD_HEADER_BYTES: usize = 29;

/// Options with which a member of this size has a few segments.
const SMALL_SEGMENTS: Options = Options {
    max_segment_bytes: 120 << 10,
    min_segment_bytes: 120 << 10,
    background: false,
    ..Options::DEFAULT
};

fn open(disk: &Disk) -> Result<Opened, StorageError> {
    open_on(disk.files(), None, SMALL_SEGMENTS)
}

/// A record with two entries, which knows that the slots up to `chosen` are chosen.
fn batch(slot: u64, chosen: u64) -> SlotRecord {
    let ballot = Ballot { round: 1, member: MemberId(1) };
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(slot) };
    // Some batches are stored in pieces.
    let width = |n: u64| if slot % 37 == 5 { 5_000 } else { usize::try_from(n % 700).unwrap() };
    let entry = |n: u64| Bytes::from(format!("{n:>width$}", width = width(n)));
    // Some entries have headers, and all have times.
    let headers = (0..slot % 3).map(|n| (format!("h{n}"), slot.to_string())).collect();
    let headed = Entry::new(entry(2 * slot), &headers).unwrap();
    let append = Append::of([entry(2 * slot - 1).into(), headed]);
    let time = Some(Time(slot));
    let commands = vec![Command { origin, operation: Operation::Append(append) }];
    let value = Value::Batch { ballot, advance: Duration::ZERO, time, commands }.encode();
    let checksum = slot_record::checksum(CLUSTER, Slot(slot), ballot, &value);
    SlotRecord { slot: Slot(slot), ballot, chosen: slot <= chosen, value, checksum }
}

fn random_bytes(seed: u64, length: u64) -> Bytes {
    (0..length).map(|n| (n.wrapping_mul(seed + 31) >> 3) as u8).collect()
}

/// How the process ended that wrote a member's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// It closed them.
    Closed,
    /// It was killed. The next one opened them, and closed them.
    Killed,
}

/// The files of a member with two entries per slot, accepted values after the chosen ones, two snapshots, and
/// parts of one that it is fetching.
fn member_image(slots: u64, end: End) -> Image {
    let disk = Disk::default();
    let mut opened = open(&disk).unwrap();
    let members = BTreeMap::from([(opened.state.member, "log-0".to_owned())]);
    let genesis = [Write::Genesis(Genesis::new(CLUSTER, members)), Write::GenesisConfirmed];
    let mut written = opened.state.written.next();
    opened.storage.commit(written, &mut genesis.iter()).unwrap();
    for first in (1..slots).step_by(40) {
        let records = (first..first + 40).map(|slot| Write::Record(batch(slot, slots)));
        let writes: Vec<Write> = records.chain([Write::ChosenThrough(Slot(first + 39))]).collect();
        let marks = (first..first + 40).map(|slot| IndexExtent {
            first: Index(2 * slot - 1),
            slot: Slot(slot),
            count: 2,
            skipped: Vec::new(),
        });
        opened.storage.add_extents(marks, Slot(first + 39));
        written = written.next();
        opened.storage.commit(written, &mut writes.iter()).unwrap();
        opened.storage.run_background_work();
    }
    let mut votes: Vec<Write> =
        (slots + 1..=slots + VOTES).map(|slot| Write::Record(batch(slot, slots))).collect();
    // Learnt before the records in front of it.
    votes.push(Write::Record(batch(slots + VOTES + 1, u64::MAX)));
    written = written.next();
    opened.storage.commit(written, &mut votes.iter()).unwrap();
    for slot in [slots / 2, slots] {
        let snapshot = Write::Snapshot { slot: Slot(slot), state: random_bytes(slot, 9_000) };
        written = written.next();
        opened.storage.commit(written, &mut [snapshot].iter()).unwrap();
    }
    for offset in [0, 5_000] {
        let (slot, bytes) = (Slot(2 * slots), random_bytes(offset, 5_000));
        let part = Write::SnapshotPart(SnapshotChunk { slot, total: 15_000, digest: 7, offset, bytes });
        written = written.next();
        opened.storage.commit(written, &mut [part].iter()).unwrap();
    }
    let killed = disk.medium().image.clone();
    drop(opened);
    if end == End::Closed {
        return std::mem::take(&mut disk.medium().image);
    }
    let disk = Disk::with(killed);
    drop(open(&disk).unwrap());
    std::mem::take(&mut disk.medium().image)
}

/// The effect of damage to a file.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// The member opens, and everything that it shows is right.
    Same,
    /// There was an error, a failed checksum, or the end of the process, but no wrong data.
    Detected,
}

/// Opens an image and reads everything that it shows; all data must be right.
fn read(image: Image, whole: &DurableState, entries: &[LogEntry], what: &str) -> Found {
    let Ok(opened) = open(&Disk::with(image)) else { return Found::Detected };
    let mut found = Found::Same;
    let Ok((records, _)) = opened.reader.view().and_then(|view| view.read(Slot(0), usize::MAX)) else {
        return Found::Detected;
    };
    // Data that may be lost must appear as damaged: no accepted value may disappear without a trace.
    let missing =
        whole.records.keys().any(|slot| records.binary_search_by_key(slot, |record| record.slot).is_err());
    assert!(!missing, "{what}: a record is missing, and no error reports it");
    for record in &records {
        if record.is_intact(CLUSTER) {
            assert_eq!(record, &whole.records[&record.slot], "{what}: a record that passes its checksum");
        } else {
            found = Found::Detected;
        }
    }
    let last = Index(entries.len() as u64);
    let all = opened.reader.entries(Index(1), last, usize::MAX, usize::MAX);
    let stored_state = all.as_ref().map_or(0, Vec::len);
    if let Ok(all) = &all {
        assert!(entries.starts_with(all), "{what}: all entries");
    }
    // One by one if they cannot be read together.
    for (index, entry) in (1..).zip(entries).skip(stored_state) {
        match opened.reader.entries(Index(index), last, 1, 1) {
            Ok(page) => assert_eq!(page.first(), Some(entry), "{what}: entry {index}"),
            Err(_) => found = Found::Detected,
        }
    }
    // A read of a single entry does not check its whole record.
    for (index, entry) in (1..).zip(entries).filter(|(_, logged)| logged.entry.size() > PAGE) {
        match opened.reader.entries_at(&[Index(index)], 1) {
            Ok(page) => assert_eq!(page.first(), Some(entry), "{what}: entry {index} alone"),
            Err(_) => assert_eq!(found, Found::Detected, "{what}: the scrubber would miss entry {index}"),
        }
    }
    let state = DurableState { records: BTreeMap::new(), written: whole.written, ..opened.state };
    let mut right =
        DurableState { records: BTreeMap::new(), incarnation: state.incarnation, ..whole.clone() };
    // An unreadable snapshot does not count as present, and unreadable parts of a fetch are fetched again.
    if state.snapshots.len() < right.snapshots.len() || state.fetched.len() < right.fetched.len() {
        right.snapshots.retain(|slot, _| state.snapshots.contains_key(slot));
        right.fetched.truncate(state.fetched.len());
        found = Found::Detected;
    }
    assert_eq!(state, right, "{what}: the member's metadata");
    found
}

/// Changes a member's files, and collects the effects.
struct BitFlipper {
    image: Image,
    whole: DurableState,
    entries: Vec<LogEntry>,
    same: usize,
    detected: usize,
    failures: Vec<String>,
}

impl BitFlipper {
    fn of(slots: u64, end: End) -> BitFlipper {
        let image = member_image(slots, end);
        let opened = open(&Disk::with(image.clone())).unwrap();
        let (records, _) = opened.reader.view().unwrap().read(Slot(0), usize::MAX).unwrap();
        assert_eq!(records.len() as u64, slots + VOTES + 1);
        assert_eq!(records.iter().filter(|record| !record.chosen).count() as u64, VOTES);
        let records = records.into_iter().map(|record| (record.slot, record)).collect();
        let whole = DurableState { records, ..opened.state.clone() };
        let entries = opened.reader.entries(Index(1), Index(2 * slots), usize::MAX, usize::MAX).unwrap();
        assert_eq!(entries.len() as u64, 2 * slots);
        drop(opened);
        assert_eq!(read(image.clone(), &whole, &entries, "nothing"), Found::Same);
        BitFlipper { image, whole, entries, same: 0, detected: 0, failures: Vec::new() }
    }

    /// Changes one byte of a file, and checks what the member shows then.
    fn flip(&mut self, name: &str, at: usize, bits: u8) {
        let mut damaged = self.image.clone();
        let Some(byte) = damaged.named_file_mut(name).get_mut(at) else { return };
        *byte ^= bits;
        let _silent = SilentPanics::begin();
        let what = format!("{name}, byte {at}, bits {bits:#010b}");
        match catch_unwind(AssertUnwindSafe(|| read(damaged, &self.whole, &self.entries, &what))) {
            Ok(Found::Same) => self.same += 1,
            Ok(Found::Detected) => self.detected += 1,
            // A failure of our own assertion fails the test; a panic in redb ends the process before
            // any data is shown.
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned().unwrap_or_default();
                if text.contains(&what) { self.failures.push(text) } else { self.detected += 1 }
            }
        }
    }

    fn check(self, what: &str) {
        println!("{what}: {} flips detected, {} harmless", self.detected, self.same);
        let failures = self.failures;
        assert!(failures.is_empty(), "{} of them, the first: {}", failures.len(), failures[0]);
    }
}

/// Property: whichever bit of a record's header is flipped, no accepted value appears as chosen, and no
/// record with another ballot.
#[test]
#[ignore = "suite: workspace"]
fn every_flipped_bit_of_a_record_header_is_detected() {
    let mut flips = BitFlipper::of(40, End::Closed);
    let ballot = [1_u64.to_le_bytes(), 1_u64.to_le_bytes()].concat();
    let mut heads = Vec::new();
    for (name, file) in &flips.image.names {
        let bytes = &flips.image.files[file];
        let found = bytes
            .windows(RECORD_HEADER_BYTES)
            .enumerate()
            .filter(|(_, head)| head.starts_with(&ballot) && head[16] <= 1 && head[17..25] != [0; 8]);
        heads.extend(found.map(|(at, _)| (name.clone(), at)));
    }
    assert!(heads.len() as u64 >= 40 + VOTES, "{} heads", heads.len());
    for (number, (name, at)) in heads.iter().enumerate() {
        // All bits in a share of the records, and the first bit of each byte in the others.
        let step = if number % 8 == shard_number() % 8 { 1 } else { 8 };
        for bit in (0..RECORD_HEADER_BYTES * 8).step_by(step) {
            flips.flip(name, at + bit / 8, 1 << (bit % 8));
        }
        for bits in [0x02, 0x03, 0x80, 0xff] {
            flips.flip(name, at + 16, bits);
        }
    }
    assert!(flips.detected >= 40, "{} detected", flips.detected);
    flips.check(&format!("{} heads of records", heads.len()));
}

/// The share of the flips in this run; runs with the numbers from 0 on cover all of them together.
fn shard_number() -> usize {
    std::env::var("SYNOD_FLIP_TURN").ok().and_then(|corrupt| corrupt.parse().ok()).unwrap_or(0)
}

/// Property: whichever stored byte is changed, no accepted and no chosen value appears as a different one,
/// and none is missing without a trace. It changes one bit in every 32nd byte that was ever written;
/// `SYNOD_FLIP_TURN` selects other bytes.
#[test]
#[ignore = "suite: simulation"]
fn any_byte_changed_is_detected_or_harmless() {
    const SHARE: usize = 32;
    let mut flips = BitFlipper::of(40, End::Closed);
    let image = flips.image.clone();
    let (mut bytes, mut flipped) = (0, 0);
    for (name, file) in &image.names {
        let written =
            image.files[file].chunks(PAGE).enumerate().filter(|(_, page)| page.iter().any(|b| *b != 0));
        for (page, held) in written {
            bytes += held.len();
            for at in (0..held.len()).filter(|at| (page * PAGE + at) % SHARE == shard_number() % SHARE) {
                flips.flip(name, page * PAGE + at, 1 << ((shard_number() / SHARE + at / SHARE) % 8));
                flipped += 1;
            }
        }
    }
    flips.check(&format!("{bytes} bytes in {} files, {flipped} flips", image.names.len()));
}

/// Property: a flipped bit is detected or has no visible effect; no wrong byte is served.
fn every_page_is_flipped(end: End) {
    let mut flips = BitFlipper::of(SLOTS, end);
    let image = flips.image.clone();
    let mut pages = 0;
    for (name, file) in &image.names {
        for page in 0..image.files[file].len().div_ceil(PAGE) {
            pages += 1;
            // The number of its records: with a smaller one, redb shows fewer and says nothing.
            for bit in 0..4 {
                flips.flip(name, page * PAGE + 2, 1 << bit);
            }
            // The rest of the page's header, and three positions that differ from page to page.
            for place in [5, 700 + page * 37 % 600, 1_500 + page * 101 % 900, 2_600 + page * 211 % 1_400] {
                flips.flip(name, page * PAGE + place, 1 << (page % 8));
            }
        }
    }
    assert!(image.names.len() > 2);
    flips.check(&format!("{} files, {pages} pages", image.names.len()));
}

#[test]
#[ignore = "suite: simulation"]
fn every_page_flipped_is_detected_or_harmless() {
    every_page_is_flipped(End::Closed);
}

/// The checksums of what a killed process wrote are there as well.
#[test]
#[ignore = "suite: simulation"]
fn every_page_flipped_after_a_kill_is_detected_or_harmless() {
    every_page_is_flipped(End::Killed);
}

/// Property: a member starts with a sector that cannot be read exactly if it starts with a damaged one, whether the sector was
/// lost before or while it ran.
#[test]
#[ignore = "suite: workspace"]
fn a_sector_that_cannot_be_read_is_like_a_damaged_one() {
    let silent = SilentPanics::begin();
    let image = member_image(SLOTS, End::Closed);
    let starts = |disk: &Disk| catch_unwind(AssertUnwindSafe(|| open(disk).is_ok())).unwrap_or(false);
    let (mut sectors, mut worse) = (0, Vec::new());
    // A segment that is only prepared has no checksums, so the flip of an unused byte in it is no damage.
    let has_checksums = |name: &str| image.names.contains_key(&format!("{name}.sums"));
    for (name, file) in image.names.iter().filter(|(name, _)| has_checksums(name)) {
        for page in 0..image.files[file].len().div_ceil(PAGE) {
            let mut damaged = image.clone();
            damaged.named_file_mut(name)[page * PAGE + 700] ^= 1;
            if !starts(&Disk::with(damaged)) {
                continue;
            }
            sectors += 1;
            let lost = Some((*file, page * PAGE + 700));
            let (before, meanwhile) = (Disk::with(image.clone()), Disk::with(image.clone()));
            before.medium().unreadable = lost;
            // The second start finds the segment that the first one has left.
            let first = starts(&before) && starts(&before);
            let ran = catch_unwind(AssertUnwindSafe(|| {
                let mut opened = open(&meanwhile).unwrap();
                meanwhile.medium().unreadable = lost;
                drop(opened.reader.view().and_then(|view| view.read(Slot(0), usize::MAX)));
                let (written, write) = (opened.state.written.next(), Write::ChosenThrough(Slot(SLOTS)));
                drop(opened.storage.commit(written, &mut [write].iter()));
                opened.storage.run_background_work();
            }));
            // What the first start wrote may be there, and no member starts without that.
            let mut twin = meanwhile.medium().image.clone();
            twin.named_file_mut(name)[page * PAGE + 700] ^= 1;
            let second = starts(&meanwhile) || !starts(&Disk::with(twin));
            if !first || ran.is_err() || !second {
                worse.push(format!("{name}, page {page}: {first} {} {second}", ran.is_ok()));
            }
        }
    }
    drop(silent);
    assert!(sectors > 50 && worse.is_empty(), "{} of {sectors}: {worse:?}", worse.len());
}
