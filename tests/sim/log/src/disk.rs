//! The disk of a simulated member: its durable contents, unfinished writes, views and faults.
//!
//! ```text
//!   Persist --> pending --start--> syncing --commit--> image --keep--> what a crash leaves
//!                                                        |
//!                                    while syncs are lost, a crash falls back to the image before
//! ```

use crate::image::{Image, SlotRecords};
use crate::real::{DiskError, RealDisk, ScrubFindings, reconcile};
use crate::violation::{Violation, violation};
use crate::wal::{MAX_LOST_RECORDS, Undo, WalDamage};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use synod_log::state_machine::SystemState;
use synod_paxos::messages::ViewId;
use synod_paxos::storage::counter_after_lost_tail;
use synod_paxos::{
    Applied, Ballot, ClusterId, DurableState, Incarnation, MemberId, Slot, SlotRecord, Storage, Write,
    WriteBatch, WriteCounter, slot_record,
};

/// The slot and the ballot of a vote.
pub type Vote = (Slot, Ballot);

/// The durable contents of a disk and the unfinished writes.
#[derive(Debug)]
pub struct SimDisk {
    image: Image,
    /// Issued writes that are not in a transaction yet.
    pub pending: VecDeque<WriteBatch>,
    /// Writes in the current transaction.
    pub syncing: Vec<WriteBatch>,
    views: BTreeMap<ViewId, SlotRecords>,
    /// Records that the last commit made durable, for the invariants.
    pub fresh: Vec<SlotRecord>,
    /// What a crash leaves while syncs are acknowledged but not durable.
    rollback: Option<Image>,
    /// The saved copy.
    copy: Option<Image>,
    /// The same disk in the real storage engine.
    real: Option<RealDisk>,
    /// How to undo the newest commits that are only in the WAL, for a disk without files; the newest comes first.
    tail: VecDeque<Undo>,
    /// Whether the WAL was damaged, and no start has read it yet.
    pub wal_damaged: bool,
}

impl SimDisk {
    /// Returns an empty volume with the storage engine on it.
    ///
    /// # Errors
    /// Returns a violation if the engine cannot create its files.
    pub fn with_files(member: MemberId) -> Result<SimDisk, Violation> {
        let real = RealDisk::new(member);
        let real = real.or_else(|error| violation("an empty volume can be opened", error.to_string()))?;
        let mut disk = SimDisk { real: Some(real), ..SimDisk::empty(member) };
        disk.image.state.incarnation = Incarnation(0);
        Ok(disk)
    }

    /// Returns an empty volume.
    pub fn empty(member: MemberId) -> SimDisk {
        SimDisk {
            image: Image {
                state: DurableState::empty(member),
                records: Rc::default(),
                damaged: BTreeSet::new(),
                unread: BTreeMap::new(),
            },
            pending: VecDeque::new(),
            syncing: Vec::new(),
            views: BTreeMap::new(),
            fresh: Vec::new(),
            rollback: None,
            copy: None,
            real: None,
            tail: VecDeque::new(),
            wal_damaged: false,
        }
    }

    /// The contents of the disk, without its records.
    pub fn state(&self) -> &DurableState {
        &self.image.state
    }

    /// The records on the disk.
    pub fn records(&self) -> &BTreeMap<Slot, SlotRecord> {
        &self.image.records
    }

    /// Returns what a start reads, after it raised the incarnation.
    ///
    /// # Errors
    /// Returns an error if the storage engine cannot open the files, or returns data that was not written.
    pub fn boot(&mut self, cluster: ClusterId) -> Result<DurableState, DiskError> {
        self.image.state.boot();
        // A start moves the WAL into the database.
        self.tail.clear();
        if let Some(real) = &mut self.real {
            let actual = real.boot()?;
            if std::mem::take(&mut self.wal_damaged) && actual.state.undecided {
                // The engine may lose its last commits only if it says so.
                self.image.state = DurableState { records: BTreeMap::new(), ..actual.state.clone() };
                self.image.records =
                    Rc::new(actual.records.iter().map(|record| (record.slot, record.clone())).collect());
            }
            reconcile(&mut self.image, &actual, cluster)?;
            return Ok(actual.state);
        }
        let mut state = self.image.state.clone();
        state.records =
            self.image.records.range(state.applied.next()..).map(|(s, r)| (*s, r.clone())).collect();
        Ok(state)
    }

    /// Ends the process. The first `kept` batches of the current transaction are on the disk; if `torn` is
    /// set, the last record of these is damaged. With real files, the engine decides whether the transaction is
    /// there. Returns the number of lost batches.
    ///
    /// # Errors
    /// Returns a violation if the storage engine has lost durable data.
    pub fn crash(&mut self, kept: usize, torn: bool) -> Result<usize, Violation> {
        self.views.clear();
        self.fresh.clear();
        let mut syncing = std::mem::take(&mut self.syncing);
        let mut real = self.real.take();
        let (kept, torn) = match &mut real {
            Some(real) => (self.crash_files(real, &syncing, kept)?, false),
            None => (kept, torn),
        };
        let lost = self.pending.len() + syncing.len().saturating_sub(kept);
        self.pending.clear();
        syncing.truncate(kept);
        let last = syncing.iter().flat_map(WriteBatch::writes).filter_map(|write| match write {
            Write::Record(record) => Some(record.slot),
            _ => None,
        });
        let last = last.last().filter(|_| torn);
        // The writes are durable, but the messages that waited for them are lost with the process. The model
        // on its own cannot fail.
        drop(self.commit_all(syncing));
        self.real = real;
        if let Some(slot) = last {
            self.damage_record(slot);
            self.fresh.retain(|record| record.slot != slot);
        }
        if let Some(image) = self.rollback.take() {
            self.image = image;
            self.tail.clear();
        }
        Ok(lost)
    }

    /// Number of batches of the current transaction that the files contain after the crash: all or none.
    fn crash_files(
        &self,
        real: &mut RealDisk,
        syncing: &[WriteBatch],
        chance: usize,
    ) -> Result<usize, Violation> {
        let writes: Vec<&Write> = syncing.iter().flat_map(WriteBatch::writes).collect();
        let in_flight = syncing.last().map(|last| (last.written(), writes.as_slice()));
        let chance = self.image.state.written.0.wrapping_mul(31).wrapping_add(chance as u64);
        let there = real.crash(&self.image.state, in_flight, chance)?;
        Ok(if there { syncing.len() } else { 0 })
    }

    /// Makes a transaction durable.
    ///
    /// # Errors
    /// Returns an error if the storage engine fails.
    pub fn commit_all(
        &mut self,
        batches: Vec<WriteBatch>,
    ) -> Result<Option<synod_paxos::Completed>, DiskError> {
        synod_paxos::storage::commit(batches, self)
    }

    /// Flips one bit of the files, determined by `chance`. Returns whether there are files.
    pub fn flip_byte(&mut self, chance: u64) -> bool {
        self.real.as_mut().is_some_and(|real| real.flip_bit(chance))
    }

    /// Damages the end of a stopped member's WAL. Returns whether that was possible.
    pub fn damage_wal(&mut self, damage: WalDamage, chance: u64) -> bool {
        if let Some(real) = &mut self.real {
            self.wal_damaged = self.wal_damaged || real.damage_wal(damage, chance);
            return self.wal_damaged;
        }
        self.image = self.image_without_tail(damage.lost_records(chance));
        self.tail.clear();
        true
    }

    fn image_without_tail(&self, records: usize) -> Image {
        let mut image = self.image.clone();
        self.tail.iter().take(records).for_each(|undo| undo.apply(&mut image));
        image.state.undecided = true;
        image.state.written = counter_after_lost_tail(image.state.written);
        image
    }

    /// The votes that a start would lack after [`SimDisk::damage_wal`]; none if no start would succeed.
    pub fn votes_lost_by(&self, damage: WalDamage, chance: u64) -> Vec<Vote> {
        let kept = match &self.real {
            Some(real) => real.records_after(damage, chance).map(Rc::new),
            None => Some(self.image_without_tail(damage.lost_records(chance)).records),
        };
        let Some(kept) = kept else { return Vec::new() };
        let is_lost =
            |record: &&SlotRecord| kept.get(&record.slot).is_none_or(|kept| kept.ballot != record.ballot);
        self.image.records.values().filter(is_lost).map(|record| (record.slot, record.ballot)).collect()
    }

    /// Returns what a process reads that starts on the saved copy, or else on a copy made now.
    pub fn boot_copy(&self) -> DurableState {
        let image = self.copy.as_ref().unwrap_or(&self.image);
        let records =
            image.records.range(image.state.applied.next()..).map(|(slot, record)| (*slot, record.clone()));
        let mut state = DurableState { records: records.collect(), ..image.state.clone() };
        state.boot();
        state
    }

    /// Whether bits of its files were flipped, so that any record may be damaged, or none.
    pub fn has_bit_rot(&self) -> bool {
        self.real.as_ref().is_some_and(|real| real.flipped > 0)
    }

    /// Records an applied slot.
    pub fn record_applied(&mut self, applied: &Applied) {
        if let Some(real) = &mut self.real {
            real.record_applied(applied);
        }
    }

    /// Returns the snapshot at a slot, if it is readable.
    ///
    /// # Errors
    /// Returns a violation if the engine returns a different one.
    pub fn snapshot(&self, slot: Slot) -> Result<Option<bytes::Bytes>, Violation> {
        let expected = self.image.state.snapshots.get(&slot);
        let Some(real) = &self.real else { return Ok(expected.cloned()) };
        let actual = real.snapshot(slot);
        match (&actual, expected) {
            (Some(actual), Some(expected)) if actual != expected => {
                violation("a snapshot is read as it was written", format!("that of {slot:?}"))
            }
            _ => Ok(actual),
        }
    }

    /// Scrubs the files and returns the damaged or missing records and snapshots; `None` if there are no files.
    ///
    /// # Errors
    /// Returns an error if the newest file cannot be read.
    pub fn scrub(&mut self) -> Option<Result<ScrubFindings, DiskError>> {
        let found = self.real.as_ref()?.scrub();
        if let Ok((records, _)) = &found {
            for slot in records {
                // A record that was already marked must not become valid again.
                if self.image.damaged.insert(*slot)
                    && let Some(record) = Rc::make_mut(&mut self.image.records).get_mut(slot)
                {
                    // Make the checksum wrong, whatever it was.
                    record.checksum = !record.checksum;
                }
            }
        }
        Some(found)
    }

    /// Damages the last bytes of a record. Returns whether there is such a record.
    pub fn damage_record(&mut self, slot: Slot) -> bool {
        let Some(record) = Rc::make_mut(&mut self.image.records).get_mut(&slot) else { return false };
        record.checksum = !record.checksum;
        self.image.damaged.insert(slot);
        true
    }

    /// Flips the bit that says whether a record is chosen. The stored checksum covers it, as in the storage
    /// engine's format. Returns whether there is such a record.
    pub fn flip_chosen_flag(&mut self, slot: Slot) -> bool {
        let Some(record) = Rc::make_mut(&mut self.image.records).get_mut(&slot) else { return false };
        let before = record.checksum;
        let stored = slot_record::mask_checksum(record.checksum, u8::from(record.chosen));
        (record.chosen, record.checksum) = slot_record::unmask_checksum(stored, u8::from(!record.chosen));
        if record.checksum != before {
            self.image.damaged.insert(slot);
        }
        true
    }

    /// Removes the record of a slot that the disk knows to be chosen. Returns whether there was one.
    pub fn lose_record(&mut self, slot: Slot) -> bool {
        let known = slot <= self.image.state.chosen_through;
        let lost = known && Rc::make_mut(&mut self.image.records).remove(&slot).is_some();
        if lost {
            self.image.damaged.insert(slot);
        }
        lost
    }

    /// Copies the record of `slot` over that of `over`. Returns whether both exist.
    pub fn misdirect_write(&mut self, slot: Slot, over: Slot) -> bool {
        let Some(record) = self.image.records.get(&slot).filter(|_| slot != over).cloned() else {
            return false;
        };
        let records = Rc::make_mut(&mut self.image.records);
        // The engine derives the slot from the record's place, and the rest from its bytes.
        let done =
            records.get_mut(&over).map(|expected| *expected = SlotRecord { slot: over, ..record }).is_some();
        if done {
            self.image.damaged.insert(over);
        }
        done
    }

    /// Slots whose record has a wrong checksum or is missing.
    pub fn damaged_slots(&self) -> &BTreeSet<Slot> {
        &self.image.damaged
    }

    /// Changes the stored system state without a wrong checksum. Returns whether there is one.
    pub fn diverge(&mut self) -> bool {
        let state = &mut self.image.state;
        let Ok(mut system) = SystemState::decode(state.system.clone()) else { return false };
        system.tamper().chain.head = !system.chain().head;
        state.system = system.encode();
        true
    }

    /// From now on, acknowledges syncs without making them durable.
    pub fn lose_syncs(&mut self) {
        if let Some(real) = &mut self.real {
            real.lose_syncs();
        }
        self.rollback.get_or_insert_with(|| self.image.clone());
    }

    /// Makes syncs durable again, including the earlier ones.
    pub fn restore_syncs(&mut self) {
        if let Some(real) = &mut self.real {
            real.restore_syncs();
        }
        self.rollback = None;
    }

    /// What a crash would leave, if that is less than the disk's contents.
    pub fn rollback_state(&self) -> Option<&DurableState> {
        self.rollback.as_ref().map(|image| &image.state)
    }

    /// Saves a copy of the disk.
    pub fn save_copy(&mut self) {
        if let Some(real) = &mut self.real {
            real.save_copy();
        }
        self.copy = Some(self.image.clone());
    }

    /// The saved copy.
    pub fn copy(&self) -> Option<&DurableState> {
        self.copy.as_ref().map(|image| &image.state)
    }

    /// Replaces the disk by the saved copy. Returns whether there is one.
    pub fn restore(&mut self) -> bool {
        match &self.copy {
            Some(copy) => {
                if let Some(real) = &mut self.real {
                    real.restore();
                }
                self.image = copy.clone();
                self.rollback = None;
                self.tail.clear();
                true
            }
            None => false,
        }
    }

    /// Opens a view of the records that are durable now.
    pub fn open(&mut self, view: ViewId) {
        self.views.insert(view, Rc::clone(&self.image.records));
        if let Some(real) = &mut self.real {
            real.open(view);
        }
    }

    /// Closes a view.
    pub fn close(&mut self, view: ViewId) {
        self.views.remove(&view);
        if let Some(real) = &mut self.real {
            real.close(view);
        }
    }

    /// Returns records of a view from `from` on: at most `bytes` and `count`, but at least one; and whether the
    /// view ends with them.
    ///
    /// # Errors
    /// Returns a violation if the storage engine returns other records than those that were durable when the
    /// view was opened.
    pub fn read(
        &mut self,
        view: ViewId,
        from: Slot,
        bytes: usize,
        count: usize,
        cluster: ClusterId,
    ) -> Result<Option<(Vec<SlotRecord>, bool)>, Violation> {
        let Some(image) = self.views.get(&view).cloned() else { return Ok(None) };
        if self.real.is_some() {
            return self.read_files(view, from, bytes, count, &image, cluster).map(Some);
        }
        let (mut records, mut size) = (Vec::new(), 0);
        for record in image.range(from..).map(|(_, record)| record) {
            size += record.value.len();
            if !records.is_empty() && (size > bytes || records.len() >= count) {
                return Ok(Some((records, false)));
            }
            records.push(record.clone());
        }
        Ok(Some((records, true)))
    }

    fn read_files(
        &mut self,
        view: ViewId,
        from: Slot,
        bytes: usize,
        count: usize,
        image: &BTreeMap<Slot, SlotRecord>,
        cluster: ClusterId,
    ) -> Result<(Vec<SlotRecord>, bool), Violation> {
        let actual = self.real.as_ref().and_then(|real| real.read(view, from, bytes));
        // The driver repeats a read that fails now.
        let Some((mut records, mut end)) = actual else { return Ok((Vec::new(), false)) };
        let mut next = from;
        for record in &records {
            self.check_skipped(image, next..record.slot)?;
            next = record.slot.next();
            let expected = image.get(&record.slot);
            let intact = record.is_intact(cluster);
            if intact && expected.is_some_and(|expected| expected.is_intact(cluster) && expected != record) {
                let evidence = format!("{record:?}, written was {expected:?}");
                return violation("a record is read as it was written", evidence);
            }
            if !intact && self.image.records.get(&record.slot) == expected {
                self.image.check_record(record, cluster)?;
            }
        }
        if end {
            self.check_skipped(image, next..Slot(u64::MAX))?;
        }
        if records.len() > count.max(1) {
            records.truncate(count.max(1));
            end = false;
        }
        Ok((records, end))
    }

    /// Checks that the engine skipped no record of the view, except lost ones.
    fn check_skipped(
        &self,
        image: &BTreeMap<Slot, SlotRecord>,
        between: std::ops::Range<Slot>,
    ) -> Result<(), Violation> {
        let chosen = self.image.state.chosen_through;
        let missing = image.range(between).map(|(slot, _)| *slot).find(|slot| *slot > chosen);
        match missing {
            Some(slot) => violation("no vote is lost silently", format!("the record of {slot:?}")),
            None => Ok(()),
        }
    }
}

impl Storage for SimDisk {
    type Error = DiskError;

    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), DiskError> {
        self.fresh.clear();
        let writes: Vec<&Write> = writes.collect();
        if let Some(real) = &mut self.real {
            real.commit(written, &writes)?;
        } else if !writes.is_empty() {
            let begins_generation = written > self.image.state.written.ceiling();
            match Undo::of(&self.image, &writes) {
                Some(undo) if !begins_generation => self.tail.push_front(undo),
                // The database has this commit, and so all earlier ones.
                _ => self.tail.clear(),
            }
            self.tail.truncate(MAX_LOST_RECORDS);
        }
        for write in writes {
            match write {
                Write::Record(record) => {
                    Rc::make_mut(&mut self.image.records).insert(record.slot, record.clone());
                    self.image.damaged.remove(&record.slot);
                    self.fresh.push(record.clone());
                }
                other => {
                    if let Write::Trim { through } | Write::Install { slot: through, .. } = other {
                        Rc::make_mut(&mut self.image.records).retain(|slot, _| slot > through);
                        self.image.damaged.retain(|slot| slot > through);
                    }
                    self.image.state.apply(other);
                }
            }
        }
        self.image.state.written = written;
        Ok(())
    }
}
