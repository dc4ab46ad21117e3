//! Inspecting a data directory that no process uses, without changing it.

pub(crate) mod create;
pub(crate) mod draft;
pub(crate) mod replace;

use crate::StorageError;
use crate::encoding::{self, EXTENTS, ExtentRecord, RECORD_HEADER_BYTES, RECORDS, SKIPPED, Summary, name};
use crate::files::{DIRECTORY, Directory, Files, explain_io_error};
use crate::load::{Loaded, SlotRecords, load};
use crate::open::{find, replay_wal};
use crate::read::LogReader;
use crate::segment::checksums::checksummed_segment_name;
use crate::segment::contents::{read_lists, trimmed_files};
use crate::segment::layout::{CurrentSegment, Layout};
use crate::segment::records::RecordTable;
use crate::segment::{
    Db, MissingChecksumPolicy, SegmentState, file_name, open_read_only, parse_name, repair, segment_state,
    summarize, with_file_name,
};
use crate::view::View;
use crate::wal;
use bytes::Bytes;
use create::check_empty;
use parking_lot::RwLock;
use redb::{ReadTransaction, ReadableTable, ReadableTableMetadata};
use replace::{DRAFT_DIRECTORY, discard_draft, install_draft};
use std::path::Path;
use std::sync::Arc;
use synod_log::state_machine::SystemState;
use synod_log::value::{Value, entries_added};
use synod_paxos::{ClusterId, DurableState, Index, Slot, SlotRecord};

/// A data directory opened for reading.
#[derive(Clone)]
pub struct Offline {
    layout: Arc<Layout>,
}

/// The result of a full check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// Number of records read.
    pub records: u64,
    /// Number of entries that the records added to the log.
    pub entries: u64,
    /// Total size of the values, in bytes.
    pub bytes: u64,
    /// Number of snapshots read.
    pub snapshots: u64,
    /// Descriptions of everything that is unreadable or inconsistent.
    pub damaged: Vec<String>,
}

/// A file of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentFile {
    /// Its name in the log's directory.
    pub file: String,
    /// Slots of its first and last record; `None` if it has no records.
    pub slots: Option<(Slot, Slot)>,
    /// Its length in bytes.
    pub bytes: u64,
}

impl Offline {
    /// Opens `dir`. With `copy_to`, its log is first copied there, as a whole or not at all, and the copy is opened and
    /// repaired if the last process was killed. `dir` itself is never written.
    ///
    /// # Errors
    /// See [`StorageError`]: in use, missing, not closed cleanly, or of another format.
    pub fn open(dir: &Path, copy_to: Option<&Path>) -> Result<Offline, StorageError> {
        let source = Directory::open_read_only(dir)?;
        let names = source.list().map_err(|error| explain_io_error(dir, error))?;
        if !names.iter().any(|name| parse_name(name).is_some()) {
            return Err(StorageError::Missing { dir: dir.to_owned() });
        }
        let Some(to) = copy_to else { return open_segments(Arc::new(source), names) };
        // Copy to a temporary directory first: an interrupted copy must not be mistaken for a shorter log.
        check_empty(to)?;
        discard_draft(to)?;
        let draft = to.join(DRAFT_DIRECTORY);
        copy(&source, &names, &draft)?;
        if let Err(StorageError::Unclean { .. }) = open_dir(&draft) {
            // The database is intact, but lacks the records that are only in its WAL.
            let files: Arc<dyn Files> = Arc::new(Directory::open(&draft)?);
            if let Some(newest) = find(&files, None, crate::Options::DEFAULT.cache_bytes)? {
                drop(replay_wal(&files, newest, wal::OnCorruption::Salvage)?);
            }
        }
        install_draft(to)?;
        open_dir(to)
    }

    /// Returns the contents of the disk without damaged snapshots: of those that are left, a log needs only the one that it
    /// begins with.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn state(&self, records: SlotRecords) -> Result<DurableState, StorageError> {
        Ok(load(&self.layout, records)?.state)
    }

    /// Describes what this disk has lost with its WAL; `None` if nothing is known to be missing.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn wal_gap(&self) -> Result<Option<String>, StorageError> {
        Ok(self.find_wal_gap(&self.state(SlotRecords::None)?))
    }

    fn find_wal_gap(&self, state: &DurableState) -> Option<String> {
        let undecided = "the last WAL record of this volume is unreadable and may have been acknowledged; start the \
                         member, which settles it with the other voters";
        let corrupt = state.quarantined.clone().filter(|why| why.starts_with(wal::GAP));
        let lagging =
            || match wal::check_segment(&*self.layout.files, self.layout.current.number, state.written) {
                Err(StorageError::File { file, why, .. }) => Some(format!("{}: {why}", file.display())),
                _ => None,
            };
        corrupt.or_else(lagging).or_else(|| state.undecided.then(|| undecided.to_owned()))
    }

    /// Returns the files of the log, oldest first.
    ///
    /// # Errors
    /// Returns an error if one cannot be read.
    pub fn segments(&self) -> Result<Vec<SegmentFile>, StorageError> {
        let files = &*self.layout.files;
        let transaction = self.layout.current.db.begin_read()?;
        let newest = summarize(self.layout.current.number, &transaction)?;
        let summaries = self.layout.older.iter().map(|older| older.summary).chain([newest]);
        summaries
            .map(|Summary { number, slots, .. }| {
                let file = file_name(number);
                let length = files.open(&file, false).and_then(|file| file.len());
                let bytes = length.map_err(|error| explain_io_error(files.path(), error))?;
                let slots = (slots.last > 0).then_some((Slot(slots.first), Slot(slots.last)));
                Ok(SegmentFile { file, slots, bytes })
            })
            .collect()
    }

    /// Number of records in all segments, including trimmed records that are not deleted yet and records that were
    /// written again later.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn record_count(&self) -> Result<u64, StorageError> {
        let mut count = 0;
        self.for_each_segment(|_, transaction| {
            count += transaction.open_table(RECORDS)?.len()?;
            Ok(())
        })?;
        Ok(count)
    }

    fn for_each_segment(
        &self,
        mut each: impl FnMut(u64, &ReadTransaction) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.segment_numbers()
            .try_for_each(|number| self.with_segment(number, |transaction| each(number, transaction)))
    }

    /// Numbers of the segments, oldest first.
    fn segment_numbers(&self) -> impl Iterator<Item = u64> {
        let older = self.layout.older.iter().map(|older| older.summary.number);
        older.chain([self.layout.current.number])
    }

    fn with_segment(
        &self,
        number: u64,
        read: impl FnOnce(&ReadTransaction) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let db = self.layout.find(number)?;
        let transaction = db.begin_read().map_err(StorageError::from);
        with_file_name(&*self.layout.files, number, transaction.and_then(|transaction| read(&transaction)))
    }

    /// Returns a reader of entries by index.
    pub fn reader(&self) -> LogReader {
        LogReader::new(Arc::new(RwLock::new(self.layout.clone())))
    }

    /// Returns the first and last index whose entries are on this disk with their extents.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn span(&self) -> Result<Option<(Index, Index)>, StorageError> {
        let trim_through = self.state(SlotRecords::None)?.trim_through;
        let mut span: Option<(u64, u64)> = None;
        self.for_each_segment(|_, transaction| {
            let extents = transaction.open_table(EXTENTS)?;
            for extent in extents.iter()? {
                let (first, stored) = extent?;
                if ExtentRecord::from(stored.value()).slot > trim_through.0 {
                    let first = first.value();
                    span = Some(span.map_or((first, 0), |(before, last)| (before.min(first), last)));
                    break;
                }
            }
            // Do not use redb's last record: a lost page is read as an empty one.
            if let (Some(last), Some(span)) = (extents.iter()?.next_back(), &mut span) {
                let (first, stored) = last?;
                span.1 = span.1.max(first.value() + u64::from(ExtentRecord::from(stored.value()).count) - 1);
            }
            Ok(())
        })?;
        Ok(span.map(|(first, last)| (Index(first), Index(last))))
    }

    /// Reads every record, extent and snapshot. Calls `step` for each record.
    ///
    /// # Errors
    /// Returns an error if the newest segment cannot be read. Other damage is part of the result.
    pub fn check(&self, mut step: impl FnMut()) -> Result<CheckReport, StorageError> {
        let mut report = CheckReport::default();
        let state = match load(&self.layout, SlotRecords::None) {
            Ok(Loaded { state, damaged }) => {
                damaged.into_iter().try_for_each(|error| note_damage(Err(error), &mut report))?;
                state
            }
            Err(StorageError::File { file, why, .. }) => {
                report.damaged.push(format!("{}: {why}", file.display()));
                return Ok(report);
            }
            Err(error) => return Err(error),
        };
        report.damaged.extend(self.find_wal_gap(&state));
        if !state.system.is_empty()
            && let Err(error) = decode_valid_state(&state.system)
        {
            report.damaged.push(format!("the system state: {error}"));
        }
        let cluster = state.genesis.as_ref().map(|genesis| genesis.cluster);
        for (slot, state) in &state.snapshots {
            report.snapshots += 1;
            check_snapshot(*slot, state, &mut report);
        }
        for number in self.segment_numbers() {
            let read = self.with_segment(number, |transaction| {
                let damaged =
                    check_records(cluster, transaction, state.trim_through, &mut step, &mut report)?;
                for (slot, why) in damaged {
                    // A healed record is in a newer segment, and this one is no longer used.
                    if !self.is_replaced(slot, number)? {
                        report.damaged.push(format!("slot {slot} in {}: {why}", file_name(number)));
                    }
                }
                check_extents(cluster, transaction, state.trim_through, &file_name(number), &mut report)
            });
            note_damage(read, &mut report)?;
        }
        let records = self.check_visible_records(cluster, &mut report);
        note_damage(records, &mut report)?;
        let entries = self.check_entries(&mut report);
        note_damage(entries, &mut report)?;
        Ok(report)
    }

    /// Checks the records as readers get them. This reports a record that is lost with a damaged block, unless a
    /// newer segment has it.
    fn check_visible_records(
        &self,
        cluster: Option<ClusterId>,
        report: &mut CheckReport,
    ) -> Result<(), StorageError> {
        let is_reported = !report.damaged.is_empty();
        self.view()?.for_each_record(Slot(0), |record| {
            let intact = cluster.is_some_and(|cluster| record.is_intact(cluster));
            if !intact && !is_reported {
                report.damaged.push(format!("slot {}: its record is lost", record.slot));
            }
            Ok(true)
        })?;
        Ok(())
    }

    /// Whether a segment after `number` has a record of `slot`.
    fn is_replaced(&self, slot: u64, number: u64) -> Result<bool, StorageError> {
        for newer in self.segment_numbers().filter(|newer| *newer > number) {
            if self.layout.find(newer)?.begin_read()?.open_table(RECORDS)?.get(slot)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks that every index that is not trimmed has its entry.
    fn check_entries(&self, report: &mut CheckReport) -> Result<(), StorageError> {
        let Some((first, last)) = self.span()? else { return Ok(()) };
        let reader = self.reader();
        let mut next = first;
        while next <= last {
            match reader.entries(next, last, 4_096, 4 << 20) {
                Ok(found) => {
                    report.entries += found.len() as u64;
                    next = next.plus(found.len() as u64);
                }
                Err(error) if error.is_damage() => {
                    // If the entry's record is damaged, it was already reported.
                    if report.damaged.is_empty() {
                        report.damaged.push(error.to_string());
                    }
                    next = reader.next_extent_after(next)?.unwrap_or(last.next());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns a view of all records that are not trimmed.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be read.
    pub fn view(&self) -> Result<View, StorageError> {
        View::open(self.layout.clone())
    }
}

/// Opens all segments of a directory for reading.
fn open_segments(files: Arc<dyn Files>, names: Vec<String>) -> Result<Offline, StorageError> {
    let dir = || files.path().to_owned();
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| parse_name(name)).collect();
    numbers.sort_unstable();
    while let Some(number) = numbers.pop() {
        let db: Db = open_read_only(&*files, &file_name(number), MissingChecksumPolicy::KeepInMemory)?;
        let transaction = with_file_name(&*files, number, db.begin_read().map_err(Into::into))?;
        let meta = match with_file_name(&*files, number, segment_state(&*files, number, &transaction))? {
            SegmentState::Prepared => continue,
            SegmentState::Active(meta) => meta,
        };
        if meta.contains_key(name::WAL) {
            return Err(StorageError::Unclean { dir: dir() });
        }
        let (_, older, _) = with_file_name(&*files, number, read_lists(&meta))?;
        trimmed_files(&*files, &older, number)?;
        drop(transaction);
        return Ok(Offline {
            layout: Arc::new(Layout::new(files.clone(), CurrentSegment { number, db }, &older, false)),
        });
    }
    Err(StorageError::Missing { dir: dir() })
}

/// Reports an unreadable file once.
fn note_damage(read: Result<(), StorageError>, report: &mut CheckReport) -> Result<(), StorageError> {
    let Err(StorageError::File { file, why, .. }) = read else { return read };
    let description = format!("{}: {why}", file.display());
    if !report.damaged.contains(&description) {
        report.damaged.push(description);
    }
    Ok(())
}

fn check_records(
    cluster: Option<ClusterId>,
    transaction: &ReadTransaction,
    trim_through: Slot,
    step: &mut impl FnMut(),
    report: &mut CheckReport,
) -> Result<Vec<(u64, String)>, StorageError> {
    let mut damaged = Vec::new();
    for record in RecordTable::open(transaction, cluster)?.from(trim_through.0 + 1)? {
        let record = record?;
        step();
        report.records += 1;
        report.bytes += (RECORD_HEADER_BYTES + record.value.len()) as u64;
        let slot = record.slot.0;
        if let Err(why) = check_record(cluster, record) {
            damaged.push((slot, why));
        }
    }
    Ok(damaged)
}

fn check_snapshot(slot: Slot, state: &Bytes, report: &mut CheckReport) {
    match decode_valid_state(state) {
        Ok(decoded) if decoded.applied() == slot => {}
        Ok(_) => report.damaged.push(format!("snapshot {slot}: of another slot")),
        Err(error) => report.damaged.push(format!("snapshot {slot}: {error}")),
    }
}

/// A checksum shows that a state was stored as it was computed. Only its invariants can show that it was computed wrongly.
fn decode_valid_state(bytes: &Bytes) -> Result<SystemState, Box<dyn std::error::Error>> {
    let state = SystemState::decode(bytes.clone())?;
    state.check_invariants()?;
    Ok(state)
}

/// Checks the checksum of each extent, and compares it with its record if that is in the same segment.
fn check_extents(
    cluster: Option<ClusterId>,
    transaction: &ReadTransaction,
    trim_through: Slot,
    file: &str,
    report: &mut CheckReport,
) -> Result<(), StorageError> {
    let (extents, records) = (transaction.open_table(EXTENTS)?, RecordTable::open(transaction, cluster)?);
    let skipped = transaction.open_table(SKIPPED)?;
    for extent in extents.iter()? {
        let (first, stored) = extent?;
        let (first, (slot, count, _)) = (first.value(), stored.value());
        if slot <= trim_through.0 {
            continue;
        }
        let positions = skipped.get(slot)?;
        let positions = match encoding::read_extent(
            first,
            stored.value().into(),
            positions.as_ref().map(|p| p.value()),
        ) {
            Ok(positions) => positions,
            Err(error) => {
                report.damaged.push(format!("index {first} in {file}: {error}"));
                continue;
            }
        };
        let Some(record) = records.get(slot)? else { continue };
        let added = entries_added(record.value, &positions).ok();
        if added.is_some_and(|added| added.len() as u64 != u64::from(count)) {
            report
                .damaged
                .push(format!("index {first} in {file}: slot {slot} does not hold its {count} entries"));
        }
    }
    Ok(())
}

fn check_record(cluster: Option<ClusterId>, record: SlotRecord) -> Result<(), String> {
    if !cluster.is_some_and(|cluster| record.is_intact(cluster)) {
        return Err("fails its checksum".to_owned());
    }
    Value::decode(record.value).map(|_| ()).map_err(|error| error.to_string())
}

fn open_dir(dir: &Path) -> Result<Offline, StorageError> {
    let found = Directory::open_read_only(dir)?;
    let names = found.list().map_err(|error| explain_io_error(dir, error))?;
    open_segments(Arc::new(found), names)
}

/// Copies a log into an empty directory and lets redb repair the copy.
fn copy(source: &Directory, names: &[String], to: &Path) -> Result<(), StorageError> {
    let unwritable = |error| explain_io_error(to, error);
    let target = Directory::open(to)?;
    let is_ours = |name: &str| {
        let checksummed = checksummed_segment_name(name).is_some_and(|of| parse_name(of).is_some());
        parse_name(name).is_some() || checksummed || wal::is_wal_file_name(name)
    };
    for name in names.iter().filter(|name| is_ours(name)) {
        let path_in = |dir: &Path| dir.join(DIRECTORY).join(name);
        std::fs::copy(path_in(source.path()), path_in(to)).map_err(unwritable)?;
    }
    let target: Arc<dyn Files> = Arc::new(target);
    for number in names.iter().filter_map(|name| parse_name(name)) {
        match repair(&target, number) {
            // Inspect the damaged segment as it is.
            Err(error) if error.is_damage() => tracing::warn!(%error, "a segment cannot be repaired"),
            repaired => repaired?,
        }
    }
    Ok(())
}
