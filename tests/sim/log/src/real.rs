//! The real storage engine on in-memory files, in step with a simulated disk ([`crate::disk`]).
//!
//! Every write goes to both. The engine must return what the model has, or report it as damaged. The model
//! then takes over the slot records that the engine returned, and the invariants use them. Power cuts tear the files
//! themselves, and bits of them are flipped.

use crate::image::Image as Model;
use crate::medium::{Disk, Image, PageCache};
use crate::violation::{Violation, violation};
use crate::wal::WalDamage;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use synod_paxos::messages::ViewId;
use synod_paxos::{
    Applied, ClusterId, DurableState, MemberId, Slot, SlotRecord, Storage, Write, WriteCounter,
};
use synod_storage::{
    Files, IndexExtent, Opened, Options, ScrubPosition, StorageError, View, create_on, open_on,
};

/// Small segments, which are full after a few dozen commits.
const OPTIONS: Options = Options {
    max_segment_bytes: 48 << 10,
    min_segment_bytes: 6 << 10,
    background: false,
    ..Options::DEFAULT
};
/// Number of bytes in one piece of a scrub.
const SCRUB_CHUNK_BYTES: u64 = 4 << 10;

/// What the engine returns at a start.
#[derive(Debug)]
pub struct BootState {
    /// The state for the core, with the records above the applied position.
    pub state: DurableState,
    /// All records that are not trimmed.
    pub records: Vec<SlotRecord>,
}

/// Slots of records, and of snapshots, that a scrub finds damaged or missing.
pub type ScrubFindings = (Vec<Slot>, Vec<Slot>);

/// Why a member cannot continue with its files.
#[derive(Debug)]
pub enum DiskError {
    /// The engine reported damage, or panicked.
    Damaged(String),
    /// The engine returned data that was never written.
    Wrong(Violation),
}

impl From<StorageError> for DiskError {
    fn from(error: StorageError) -> DiskError {
        DiskError::Damaged(error.to_string())
    }
}

impl From<Violation> for DiskError {
    fn from(violation: Violation) -> DiskError {
        DiskError::Wrong(violation)
    }
}

/// The files of one member, and the engine while its process runs.
pub struct RealDisk {
    disk: Disk,
    power: PageCache,
    opened: Option<Opened>,
    views: BTreeMap<ViewId, View>,
    /// What a crash leaves while syncs are acknowledged but not durable.
    rollback: Option<Image>,
    /// The saved copy.
    copy: Option<Image>,
    /// Number of flipped bits so far.
    pub flipped: u64,
    commits: u64,
}

impl Debug for RealDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RealDisk with {} bytes flipped", self.flipped)
    }
}

/// Converts a panic of the database into an error, since both end a member's process.
fn catch_panic<T>(work: impl FnOnce() -> Result<T, StorageError>) -> Result<T, DiskError> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(done) => done.map_err(DiskError::from),
        Err(panic) => Err(DiskError::Damaged(crate::violation::from_failed_assertion(&*panic).evidence)),
    }
}

/// Opens files and reads all their records.
fn open_and_read(files: Arc<dyn Files>) -> Result<(Opened, Vec<SlotRecord>), DiskError> {
    catch_panic(|| {
        let opened = open_on(files, None, OPTIONS)?;
        let (records, _) = opened.reader.view()?.read(Slot(0), usize::MAX)?;
        Ok((opened, records))
    })
}

/// Returns a pseudo-random number derived from another.
fn mix_bits(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb) ^ number >> 31
}

impl RealDisk {
    /// Returns the files of a member that was never started.
    ///
    /// # Errors
    /// Returns an error if the engine cannot create them, which is a bug of the engine.
    pub fn new(member: MemberId) -> Result<RealDisk, StorageError> {
        let disk = Disk::default();
        create_on(disk.files(), &DurableState::empty(member), OPTIONS)?;
        let mut image = disk.medium().image.clone();
        image.drop_unlinked_files();
        Ok(RealDisk {
            disk: Disk::with(image.clone()),
            power: PageCache { synced: image, unsynced: Vec::new() },
            opened: None,
            views: BTreeMap::new(),
            rollback: None,
            copy: None,
            flipped: 0,
            commits: 0,
        })
    }

    /// Opens the files and reads their contents.
    ///
    /// # Errors
    /// Returns an error if they cannot be read.
    pub fn boot(&mut self) -> Result<BootState, DiskError> {
        self.disk.medium().recorded = Some(Vec::new());
        let files = self.disk.files();
        let (opened, records) = open_and_read(files)?;
        let state = opened.state.clone();
        self.opened = Some(opened);
        self.apply_recorded();
        Ok(BootState { state, records })
    }

    /// Makes writes durable.
    ///
    /// # Errors
    /// Returns an error if the engine fails.
    pub fn commit(&mut self, written: WriteCounter, writes: &[&Write]) -> Result<(), DiskError> {
        let Some(opened) = &mut self.opened else { return Ok(()) };
        self.commits += 1;
        let tidy = self.commits.is_multiple_of(5);
        let done = catch_panic(|| {
            opened.storage.commit(written, &mut writes.iter().copied())?;
            if tidy {
                opened.storage.run_background_work();
            }
            Ok(())
        });
        self.apply_recorded();
        done?;
        // Opening the files is slow, so this checks a sample.
        if self.commits.is_multiple_of(4) && self.flipped == 0 {
            self.check_second_copy(writes)?;
        }
        Ok(())
    }

    /// Checks that a promise among `writes` would survive a power cut that destroys its record. Random faults rarely come
    /// between a promise and the next checkpoint.
    fn check_second_copy(&self, writes: &[&Write]) -> Result<(), DiskError> {
        let Some(Write::Promised(ballot)) = writes.iter().rfind(|write| matches!(write, Write::Promised(_)))
        else {
            return Ok(());
        };
        let mut image = self.power.synced.clone();
        WalDamage::Flip.apply(&mut image, 0);
        let kept = open_and_read(Disk::with(image).files())?.0.state.promised;
        if kept < *ballot {
            return Ok(violation("a promise is stored twice", format!("{ballot:?} would fall to {kept:?}"))?);
        }
        Ok(())
    }

    /// Passes the entries that an applied slot added to the engine, as the driver does.
    pub fn record_applied(&mut self, applied: &Applied) {
        let Some(opened) = &mut self.opened else { return };
        let count = u32::try_from(applied.entries.len()).unwrap_or(u32::MAX);
        let extent =
            IndexExtent { first: applied.first, slot: applied.slot, count, skipped: applied.skipped.clone() };
        opened.storage.add_extents((count > 0).then_some(extent), applied.slot);
    }

    /// Applies the engine's recorded file operations to `power`.
    fn apply_recorded(&mut self) {
        let mut medium = self.disk.medium();
        for operation in medium.recorded.iter_mut().flat_map(std::mem::take) {
            self.power.record(&operation);
        }
    }

    /// Ends the process while `writes` are unfinished, perhaps with a power cut: any part of what was not
    /// synced may survive. Returns whether the writes do.
    ///
    /// # Errors
    /// Returns an error if the files cannot be opened afterwards although no bit was flipped, which is a bug
    /// of the engine.
    pub fn crash(
        &mut self,
        before: &DurableState,
        in_flight: Option<(WriteCounter, &[&Write])>,
        chance: u64,
    ) -> Result<bool, Violation> {
        let mut power = PageCache {
            synced: self.power.synced.clone(),
            unsynced: std::mem::take(&mut self.power.unsynced),
        };
        if let (Some((written, writes)), Some(opened)) = (in_flight, &mut self.opened) {
            // If a flipped bit makes the commit fail, the files keep whatever was written.
            drop(catch_panic(|| opened.storage.commit(written, &mut writes.iter().copied())));
            let operations = self.disk.medium().recorded.take().unwrap_or_default();
            // At the last position, the commit was complete and only its response was lost.
            let position = usize::try_from(chance % (operations.len() as u64 + 1)).unwrap_or(0);
            operations[..position].iter().for_each(|operation| power.record(operation));
        }
        self.views.clear();
        let cuts = power.power_cut_images();
        let (_, mut image) = cuts[usize::try_from(mix_bits(chance) % cuts.len() as u64).unwrap_or(0)].clone();
        image.drop_unlinked_files();
        // When the engine is dropped, it must write to files that are no longer used.
        let disk = Disk::with(image.clone());
        self.disk = disk;
        drop(catch_panic(|| {
            drop(self.opened.take());
            Ok(())
        }));
        self.power = PageCache { synced: image, unsynced: Vec::new() };
        let is_present = match in_flight {
            Some((written, writes)) => self.is_committed(before, written, writes)?,
            None => false,
        };
        if let Some(kept) = self.rollback.take() {
            self.replace(kept);
        }
        Ok(is_present)
    }

    /// Whether a start on the current files would return `writes`. Otherwise it must return exactly the state
    /// `before`.
    fn is_committed(
        &self,
        before: &DurableState,
        written: WriteCounter,
        writes: &[&Write],
    ) -> Result<bool, Violation> {
        let scratch = Disk::with(self.power.synced.clone());
        let (actual, records) = match open_and_read(scratch.files()) {
            Ok((opened, records)) => (opened.state, records),
            Err(_) if self.flipped > 0 => return Ok(false),
            Err(why) => return violation("a disk that only lost power opens", format!("{why:?}")),
        };
        let mut after = before.clone();
        writes.iter().for_each(|write| after.apply(write));
        after.written = written;
        let is = |state: &DurableState| {
            let expected = DurableState { incarnation: actual.incarnation, ..state.clone() };
            with_model_lists(&expected, &actual) == expected
        };
        match (is(&after), is(before)) {
            // Writes of a handshake do not raise the counter. If they are only records, compare the records.
            (true, true) => {
                let is_present = |record: &SlotRecord| {
                    records
                        .binary_search_by_key(&record.slot, |record| record.slot)
                        .is_ok_and(|at| records[at] == *record)
                };
                Ok(writes.iter().all(|write| !matches!(write, Write::Record(record) if !is_present(record))))
            }
            (true, false) => Ok(true),
            (false, true) => Ok(false),
            _ => violation("a commit is atomic", describe_differences(before, &actual)),
        }
    }

    fn replace(&mut self, image: Image) {
        self.disk = Disk::with(image.clone());
        self.power = PageCache { synced: image, unsynced: Vec::new() };
    }

    /// From now on, acknowledges syncs without making them durable.
    pub fn lose_syncs(&mut self) {
        self.rollback.get_or_insert_with(|| self.power.synced.clone());
    }

    /// Makes syncs durable again, including the earlier ones.
    pub fn restore_syncs(&mut self) {
        self.rollback = None;
    }

    /// Saves a copy of the files.
    pub fn save_copy(&mut self) {
        self.copy = Some(self.power.synced.clone());
    }

    /// Replaces the files by the saved copy.
    pub fn restore(&mut self) {
        if let Some(copy) = self.copy.clone() {
            self.rollback = None;
            self.replace(copy);
        }
    }

    /// The records that a start would find after [`RealDisk::damage_wal`]; `None` if it would fail.
    pub fn records_after(&self, damage: WalDamage, chance: u64) -> Option<BTreeMap<Slot, SlotRecord>> {
        let mut image = self.power.synced.clone();
        damage.apply(&mut image, chance);
        let (_, records) = open_and_read(Disk::with(image).files()).ok()?;
        Some(records.into_iter().map(|record| (record.slot, record)).collect())
    }

    /// Damages the WAL of a stopped member. Returns whether that was possible.
    pub fn damage_wal(&mut self, damage: WalDamage, chance: u64) -> bool {
        let mut image = self.power.synced.clone();
        let done = damage.apply(&mut image, chance);
        self.replace(image);
        done
    }

    /// Flips one bit of the written data. `chance` determines the file and the position.
    pub fn flip_bit(&mut self, chance: u64) -> bool {
        // The WAL has faults of its own, which the model must follow: see `damage_wal`.
        let names = self.power.synced.names.iter().filter(|(name, _)| !name.starts_with("wal-"));
        let names: Vec<usize> = names.map(|(_, file)| *file).collect();
        let Some(file) = names.get(usize::try_from(chance % names.len().max(1) as u64).unwrap_or(0)) else {
            return false;
        };
        let found = self.power.synced.files.get(file).and_then(|bytes| {
            let from = usize::try_from(mix_bits(chance) % bytes.len().max(1) as u64).unwrap_or(0);
            let written = |position: &usize| bytes[*position] != 0;
            (from..bytes.len()).find(written).or_else(|| (0..from).find(written))
        });
        let Some(position) = found else { return false };
        let bit = 1 << (mix_bits(chance ^ 1) % 8);
        self.power.synced.bytes_mut(*file)[position] ^= bit;
        if let Some(byte) = self.disk.medium().image.bytes_mut(*file).get_mut(position) {
            *byte ^= bit;
        }
        self.flipped += 1;
        true
    }

    /// Opens a view of the records that are durable now.
    pub fn open(&mut self, view: ViewId) {
        if let Some(opened) = &self.opened
            && let Ok(opened) = catch_panic(|| opened.reader.view())
        {
            self.views.insert(view, opened);
        }
    }

    /// Closes a view.
    pub fn close(&mut self, view: ViewId) {
        self.views.remove(&view);
    }

    /// Returns records of a view from `from` on: about `bytes` of them, but at least one; and whether the view
    /// ends with them. `None` if the engine cannot read them now.
    pub fn read(&self, view: ViewId, from: Slot, bytes: usize) -> Option<(Vec<SlotRecord>, bool)> {
        let view = self.views.get(&view)?;
        catch_panic(|| view.read(from, bytes)).ok()
    }

    /// Returns the snapshot at a slot, if it is readable.
    pub fn snapshot(&self, slot: Slot) -> Option<bytes::Bytes> {
        let opened = self.opened.as_ref()?;
        catch_panic(|| opened.reader.snapshot(slot)).ok()
    }

    /// Scrubs everything and returns the slots of damaged or missing records and snapshots.
    ///
    /// # Errors
    /// Returns an error if the newest segment cannot be read.
    pub fn scrub(&self) -> Result<ScrubFindings, DiskError> {
        let (mut records, mut snapshots, mut position) =
            (Vec::new(), Vec::new(), Some(ScrubPosition::default()));
        while let (Some(from), Some(opened)) = (position, &self.opened) {
            let found = catch_panic(|| opened.reader.scrub(from, SCRUB_CHUNK_BYTES))?;
            records.extend(found.damaged);
            snapshots.extend(found.snapshots);
            position = found.next;
        }
        Ok((records, snapshots))
    }
}

/// Compares what the engine returned at a start with what was acknowledged, and updates the model.
///
/// # Errors
/// Returns a violation if the engine returned data that was never written, or if data is missing without an
/// error.
pub fn reconcile(model: &mut Model, actual: &BootState, cluster: ClusterId) -> Result<(), Violation> {
    let (state, expected) = (&actual.state, &model.state);
    let same = with_model_lists(expected, state);
    if same != *expected {
        return violation("a start finds what was acknowledged", describe_differences(expected, &same));
    }
    let mut written = std::mem::take(&mut model.unread);
    written.extend(expected.snapshots.clone());
    let other = state.snapshots.iter().find(|(slot, bytes)| written.remove(slot).as_ref() != Some(*bytes));
    if let Some((slot, _)) = other {
        return violation("a snapshot is read as it was written", format!("that of {slot:?}"));
    }
    model.unread = written;
    model.state.snapshots = state.snapshots.clone();
    model.state.fetched = state.fetched.clone();
    let trim = model.state.trim_through;
    let found: BTreeMap<Slot, &SlotRecord> =
        actual.records.iter().map(|record| (record.slot, record)).collect();
    let missing: Vec<Slot> =
        model.records.keys().copied().filter(|slot| *slot > trim && !found.contains_key(slot)).collect();
    for slot in missing {
        // The core detects missing records in the prefix that is known to be chosen.
        if slot > model.state.chosen_through {
            return violation("no vote is lost silently", format!("the record of {slot:?}"));
        }
        model.lose_record(slot);
    }
    for record in found.values() {
        model.check_record(record, cluster)?;
    }
    Ok(())
}

/// Returns the actual state with the model's records and snapshots, which are compared separately. Unreadable
/// snapshots are not listed, and parts of a fetched one are fetched again.
fn with_model_lists(expected: &DurableState, actual: &DurableState) -> DurableState {
    DurableState {
        records: expected.records.clone(),
        snapshots: expected.snapshots.clone(),
        fetched: expected.fetched.clone(),
        ..actual.clone()
    }
}

fn describe_differences(expected: &DurableState, actual: &DurableState) -> String {
    let text = |state: &DurableState| {
        format!(
            "{:?} {:?} {:?} {:?} {:?} chosen {:?} trim {:?} applied {:?} {} bytes of state, lease {:?}, peers {:?}, {:?} {:?}",
            state.member,
            state.incarnation,
            state.written,
            state.promised,
            state.genesis_confirmed,
            state.chosen_through,
            state.trim_through,
            state.applied,
            state.system.len(),
            state.lease,
            state.peers,
            state.tombstone,
            state.quarantined,
        )
    };
    format!("acknowledged {}; found {}", text(expected), text(actual))
}
