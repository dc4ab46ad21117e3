//! The WAL in front of the database: a commit needs one write of a few blocks and one sync.
//!
//! ```text
//!  commit --> record in wal-0 or wal-1, synced --> responses are sent
//!                  |                                          readers see `recent` over the database
//!                  +--> queue --> mover: one transaction of the database for all that waits
//! ```
//! The database remains the main store: reads by index, scrubs and offline tools use only it. Records that
//! are only in the WAL are also in memory, and after a crash the next start moves them into the database
//! before anything else. Rare kinds of writes, and entries too large to be written twice, go directly to the
//! database, after all waiting records. The first commit of a generation of the write counter, such as a promise, is in
//! both before it returns. Why, and what was measured: docs: design/storage.md, "The WAL"; the layout:
//! docs/design/storage.md, "The WAL".

mod file;
mod purge;
mod recent;
mod record;
mod replay;
mod sector;
mod witness;

use crate::files::{Files, explain_io_error};
use crate::segment::contents::IndexExtent;
use crate::segment::layout::layout;
use crate::wal_position::WalPosition;
use crate::write::RedbStorage;
use crate::{Options, StorageError};
use file::Wal;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use synod_paxos::{Index, Slot, Storage, Write, WriteCounter};
use witness::{Witness, WitnessFile};

pub(crate) use file::{is_wal_file_name, remove_orphans};
pub(crate) use recent::{Recent, SlotRecords};
pub(crate) use record::Entry;
pub(crate) use replay::{GAP, OnCorruption, replay};
pub(crate) use witness::check_segment;

/// Batching delay: how long a record waits for others before it is moved. A transaction writes about ten pages however little
/// it changes, so a shorter delay would multiply what a log with few appends writes.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// The same while the next transaction frees a trimmed segment, for which a full disk may be waiting.
const ROLL_DELAY: Duration = Duration::from_millis(200);
/// Minimum length of each file, in bytes. Every length is a multiple of it.
const MIN_FILE_BYTES: u64 = 16 << 10;
/// Maximum length of each file, in bytes.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Divisor of the free space that gives the maximum size of the WAL, since the log needs the space on a
/// small volume.
const FREE_SPACE_DIVISOR: u64 = 8;

/// The length of each of the WAL's two files, in bytes.
pub(crate) fn wal_file_length(options: &Options) -> u64 {
    (options.min_segment_bytes / 3).next_multiple_of(MIN_FILE_BYTES).clamp(MIN_FILE_BYTES, MAX_FILE_BYTES)
}

/// Returns a random key, so that bytes written by a client cannot be mistaken for a record.
fn random_key() -> Result<u64, StorageError> {
    if mutant!(OldRecordsReplayed) {
        return Ok(1);
    }
    crate::random::random_u64()
}

/// The records that wait for the mover.
#[derive(Debug, Default)]
struct UnmovedRecords {
    entries: Vec<Entry>,
    bytes: usize,
    /// Since when the first one waits.
    since: Option<Instant>,
    /// The first index that they add to the log.
    first: Option<Index>,
    /// The last waiting record, or the last that was moved.
    sequence: u64,
    /// The last record that is in the database.
    moved: u64,
    /// Extents up to this slot are in the database.
    indexed_through: Slot,
    /// Whether the next transaction replaces a segment of which most is trimmed.
    awaits_roll: bool,
    /// True if the waiting records should be moved without the batching delay.
    is_urgent: bool,
    /// Whether a WAL should be created.
    wants_wal: bool,
    /// A WAL that was created and is not used yet.
    wal: Option<Wal>,
    /// Whether the writer was dropped.
    closing: bool,
    /// Whether something failed, after which nothing is written.
    has_failed: bool,
    /// The error, until it is returned once.
    failed: Option<StorageError>,
}

/// State shared by the writer, the mover and the readers.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The database. Its lock is held to move waiting records or to write directly. It is the poisoning kind: after a
    /// panic in the middle of a commit, nothing may be written.
    store: std::sync::Mutex<RedbStorage>,
    queue: Mutex<UnmovedRecords>,
    wake: Condvar,
    recent: Recent,
    files: Arc<dyn Files>,
    /// Number of waiting bytes that are moved without waiting for more.
    batch_bytes: usize,
    options: Options,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, UnmovedRecords> {
        self.queue.lock()
    }

    /// Returns the database, unless something failed before.
    fn store(&self) -> Result<std::sync::MutexGuard<'_, RedbStorage>, StorageError> {
        let store = self.store.lock().map_err(|_| previous_failure())?;
        self.check()?;
        Ok(store)
    }

    fn check(&self) -> Result<(), StorageError> {
        let mut queue = self.queue();
        match queue.failed.take() {
            Some(error) => Err(error),
            None if queue.has_failed => Err(previous_failure()),
            None => Ok(()),
        }
    }

    /// Records a failure, after which nothing is retried on the disk.
    fn record_failure<T>(&self, done: Result<T, StorageError>) -> Result<T, StorageError> {
        if done.is_err() {
            self.queue().has_failed = true;
        }
        done
    }

    /// Moves the waiting records into the database, followed by `last`.
    fn move_pending(&self, store: &mut RedbStorage, last: Option<Entry>) -> Result<(), StorageError> {
        let (mut entries, through) = {
            let mut queue = self.queue();
            (queue.bytes, queue.since, queue.first, queue.is_urgent) = (0, None, None, false);
            (std::mem::take(&mut queue.entries), queue.sequence)
        };
        if let Some(last) = last {
            // Readers prefer recent slot records to those of the database, so the database must not get newer ones
            // first.
            if !entries.is_empty() && self.recent.overlaps(&last) {
                // The sequence number `through` is that of `last`.
                self.commit(store, std::mem::take(&mut entries), through - 1)?;
            }
            let at = if mutant!(MovedOutOfOrder) { 0 } else { entries.len() };
            entries.insert(at, last);
        }
        if entries.is_empty() { Ok(()) } else { self.commit(store, entries, through) }
    }

    fn commit(
        &self,
        store: &mut RedbStorage,
        mut entries: Vec<Entry>,
        through: u64,
    ) -> Result<(), StorageError> {
        let mut written = WriteCounter(0);
        for entry in &mut entries {
            store.add_extents(std::mem::take(&mut entry.extents), entry.known_through);
            written = entry.written;
        }
        store.set_wal_position(through);
        if mutant!(PositionMovedEarly) {
            store.commit(store.written, &mut std::iter::empty())?;
        }
        store.commit(written, &mut entries.iter().flat_map(|entry| &entry.writes))?;
        self.recent.remove_through(through);
        let mut queue = self.queue();
        (queue.moved, queue.indexed_through) = (through, store.indexed_through());
        queue.awaits_roll = store.roll_early;
        Ok(())
    }

    /// Moves the waiting records if they add entries up to `through`.
    pub(crate) fn move_through(&self, through: Index) -> Result<(), StorageError> {
        let waits = self.queue().first.is_some_and(|first| first <= through);
        if waits && !self.step() { Err(previous_failure()) } else { Ok(()) }
    }

    /// Moves all waiting records.
    pub(crate) fn move_all(&self) -> Result<(), StorageError> {
        if self.step() { Ok(()) } else { Err(previous_failure()) }
    }

    /// Has the mover move the waiting records now, and returns without waiting for it.
    pub(crate) fn start_move(&self) {
        self.queue().is_urgent = true;
        self.wake.notify_all();
    }

    /// Creates a WAL if one is wanted; the next commit uses it.
    fn create_requested_wal(&self) -> Result<(), StorageError> {
        if !std::mem::take(&mut self.queue().wants_wal) {
            return Ok(());
        }
        let length = wal_file_length(&self.options);
        let position = WalPosition { key: random_key()?, moved: 0 };
        let made = match self.files.free_bytes() / FREE_SPACE_DIVISOR < 2 * length
            && !Wal::exists(&*self.files, length)
        {
            true => Err(StorageError::Full { dir: self.files.path().to_owned() }),
            false => Wal::open(&*self.files, length, position.key),
        };
        let wal = match made {
            Err(StorageError::Full { .. }) => {
                Wal::remove_files(&*self.files);
                tracing::warn!(
                    "too little space for a WAL: until the next start each commit waits for the database"
                );
                return Ok(());
            }
            wal => wal?,
        };
        let mut store = self.store()?;
        store.begin_wal(Some(position))?;
        self.queue().wal = Some(wal);
        Ok(())
    }

    /// Runs the mover until the writer is dropped.
    fn run(&self) {
        loop {
            let mut queue = self.queue();
            loop {
                let delay = if queue.awaits_roll { ROLL_DELAY } else { BATCH_DELAY };
                let rest = queue.since.map(|since| delay.saturating_sub(since.elapsed()));
                if queue.closing
                    || queue.wants_wal
                    || queue.is_urgent
                    || queue.bytes >= self.batch_bytes
                    || rest == Some(Duration::ZERO)
                {
                    break;
                }
                match rest {
                    Some(rest) => _ = self.wake.wait_for(&mut queue, rest),
                    None => self.wake.wait(&mut queue),
                }
            }
            let closing = queue.closing;
            drop(queue);
            if closing {
                return;
            }
            if !self.step() {
                return;
            }
        }
    }

    /// Creates a WAL if one is wanted, and moves the waiting records. Returns false on failure; the next
    /// commit returns the error.
    fn step(&self) -> bool {
        let step = || {
            self.create_requested_wal()?;
            let mut store = self.store()?;
            self.move_pending(&mut store, None)
        };
        let Err(error) = step() else { return true };
        let mut queue = self.queue();
        if !queue.has_failed {
            (queue.failed, queue.has_failed) = (Some(error), true);
        }
        false
    }
}

fn previous_failure() -> StorageError {
    StorageError::Database(redb::Error::PreviousIo)
}

/// The only writer of a data directory: the WAL and the database behind it.
#[derive(Debug)]
pub struct LogStorage {
    shared: Arc<Shared>,
    wal: Option<Wal>,
    witness: Option<WitnessFile>,
    /// The write counter of the last commit.
    written: WriteCounter,
    /// Whether a WAL was requested.
    requested: bool,
    extents: Vec<IndexExtent>,
    known_through: Slot,
    thread: Option<JoinHandle<()>>,
    purge: Option<purge::Purge>,
}

impl LogStorage {
    /// Puts a WAL in front of a newly opened database.
    pub(crate) fn start(store: RedbStorage, recent: Recent) -> Result<LogStorage, StorageError> {
        let options = store.options;
        let batch_bytes = (wal_file_length(&options) / 2) as usize;
        let (known_through, written) = (store.indexed_through(), store.written);
        let queue = UnmovedRecords { indexed_through: known_through, ..UnmovedRecords::default() };
        let files = layout(&store.layout).files.clone();
        let (store, queue) = (std::sync::Mutex::new(store), Mutex::new(queue));
        let shared =
            Arc::new(Shared { store, queue, wake: Condvar::new(), recent, files, batch_bytes, options });
        let mut thread = None;
        if options.background {
            let mover = shared.clone();
            let started = thread::Builder::new().name("synod-mover".to_owned()).spawn(move || mover.run());
            thread = Some(started.map_err(|error| StorageError::Database(redb::Error::Io(error)))?);
        }
        let mut storage = LogStorage {
            shared,
            wal: None,
            witness: None,
            written,
            requested: false,
            extents: Vec::new(),
            known_through,
            thread,
            purge: None,
        };
        storage.request_wal()?;
        Ok(storage)
    }

    /// The state for readers, which may outlive the writer.
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Adds extents to the next commit, after which all extents up to `known_through` are known.
    pub fn add_extents(&mut self, extents: impl IntoIterator<Item = IndexExtent>, known_through: Slot) {
        self.extents.extend(extents);
        self.known_through = known_through;
    }

    /// Every slot up to this one that added entries has its extent in the database, so its entries can be read
    /// by index.
    pub fn indexed_through(&self) -> Slot {
        self.shared.queue().indexed_through
    }

    /// Does the work of the background threads, if [`Options::background`] is off. The next commit returns
    /// the error of a failure.
    pub fn run_background_work(&mut self) {
        self.shared.step();
        if let Ok(mut store) = self.shared.store.lock() {
            store.run_background_work();
        }
    }

    /// Requests a WAL once the member has a log.
    fn request_wal(&mut self) -> Result<(), StorageError> {
        if !self.requested && self.wal.is_none() && self.shared.store()?.needs_wal() {
            self.requested = true;
            self.witness = WitnessFile::open(&*self.shared.files)?;
            self.shared.queue().wants_wal = true;
            self.shared.wake.notify_all();
        }
        Ok(())
    }

    /// Takes over a WAL that the mover has created.
    fn take_wal(&mut self) {
        if let Some(made) = self.shared.queue().wal.take() {
            self.wal = Some(made);
        }
    }

    /// Commits an entry directly to the database, after all waiting records.
    fn commit_directly(&mut self, entry: Entry) -> Result<(), StorageError> {
        let (shared, written) = (self.shared.clone(), entry.written);
        let mut store = shared.store()?;
        // The mover begins a WAL under the same lock, so no commit after its beginning lacks a number.
        self.take_wal();
        if let Some(wal) = &mut self.wal {
            shared.queue().sequence = wal.skip_sequence_number();
        }
        shared.move_pending(&mut store, Some(entry))?;
        drop(store);
        self.request_wal()?;
        self.update_witness(written, false)
    }

    /// Notes in the witness that a commit is durable.
    fn update_witness(&self, written: WriteCounter, is_record: bool) -> Result<(), StorageError> {
        let Some(file) = &self.witness else { return Ok(()) };
        let (key, sequence) = self.wal.as_ref().map_or((0, 0), |wal| (wal.key(), wal.sequence()));
        let witness = Witness { key, sequence, written, is_record };
        file.write(witness).map_err(|error| explain_io_error(self.shared.files.path(), error))
    }

    /// Makes an entry durable in the WAL. Returns false if the entry must go to the database.
    fn record(&mut self, new: &Entry) -> Result<bool, StorageError> {
        self.take_wal();
        let Some(wal) = &mut self.wal else { return Ok(false) };
        // A healed slot record is next read from the database.
        let heals = |write: &Write| matches!(write, Write::Record(slot_record) if slot_record.slot <= new.known_through);
        if !new.is_recordable() || new.size() > wal.max_entry_bytes() || new.writes.iter().any(heals) {
            return Ok(false);
        }
        loop {
            let moved = self.shared.queue().moved;
            let appended = wal.append(new, moved);
            if appended.map_err(|error| explain_io_error(self.shared.files.path(), error))? {
                return Ok(true);
            }
            // The mover is behind. Move the records here instead of waiting for it.
            let mut store = self.shared.store()?;
            self.shared.move_pending(&mut store, None)?;
        }
    }

    /// Passes a durable entry to the mover.
    fn enqueue(&mut self, entry: Entry) -> Result<(), StorageError> {
        let sequence = self.wal.as_ref().map_or(0, Wal::sequence);
        self.shared.recent.add(&entry, sequence);
        let mut queue = self.shared.queue();
        queue.sequence = sequence;
        queue.bytes += entry.size();
        queue.first = queue.first.or_else(|| entry.extents.first().map(|extent| extent.first));
        queue.entries.push(entry);
        let is_full_batch = queue.bytes >= self.shared.batch_bytes;
        if self.thread.is_none() {
            drop(queue);
            if is_full_batch {
                let mut store = self.shared.store()?;
                return self.shared.move_pending(&mut store, None);
            }
        } else if queue.since.is_none() || is_full_batch {
            queue.since.get_or_insert_with(Instant::now);
            self.shared.wake.notify_all();
        }
        Ok(())
    }
}

impl Storage for LogStorage {
    type Error = StorageError;

    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), StorageError> {
        let extents = std::mem::take(&mut self.extents);
        let entry =
            Entry { written, known_through: self.known_through, extents, writes: writes.cloned().collect() };
        let previous = std::mem::replace(&mut self.written, written);
        let begins_generation = written > previous.ceiling();
        let done = (|| {
            self.shared.check()?;
            if !self.record(&entry)? {
                return self.commit_directly(entry);
            }
            self.enqueue(entry)?;
            if begins_generation && !mutant!(GenerationOnlyInWal) {
                // The second copy is in another file, since damage to a WAL can take any number of records.
                self.shared.move_pending(&mut *self.shared.store()?, None)?;
            }
            self.update_witness(written, true)
        })();
        self.shared.record_failure(done)
    }
}

impl Drop for LogStorage {
    /// Moves everything into the database, so that the next start has nothing to recover.
    fn drop(&mut self) {
        self.shared.queue().closing = true;
        self.shared.wake.notify_all();
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic of the thread.
            drop(thread.join());
        }
        let close = || {
            let mut store = self.shared.store()?;
            self.shared.move_pending(&mut store, None)?;
            store.begin_wal(None)
        };
        if !self.shared.queue().has_failed
            && let Err(error) = close()
        {
            tracing::warn!(%error, "the log was not closed: the next start replays its WAL");
        }
    }
}
