//! Segments: the files of the log, and access to each. Only the newest one is written to; older ones never
//! change.

pub(crate) mod checksums;
pub(crate) mod contents;
pub(crate) mod layout;
pub(crate) mod pieces;
pub(crate) mod records;
mod redb_file;
mod sparse;
pub(crate) mod worker;

use crate::StorageError;
use crate::encoding::{self, ExtentRecord, FORMAT, META, PEERS, RECORDS, Summary, name};
use crate::files::{Files, RandomAccessFile, explain_io_error, is_shortage};
use checksums::{ChecksummedFile, FileState};
use records::stored_format;
use redb::{
    Builder, Database, DatabaseError, ReadOnlyDatabase, ReadTransaction, ReadableDatabase, ReadableTable,
    TransactionError, WriteTransaction,
};
use redb_file::RedbFile;
use sparse::SparseFile;
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_paxos::Slot;

/// Page cache of an older segment while it is open, in bytes: enough for the branch pages that a read passes.
const OLDER_CACHE_BYTES: usize = 1 << 20;
/// Suffix of a file that is not complete yet.
const NEW: &str = ".new";

/// Returns a segment's file name.
pub(crate) fn file_name(number: u64) -> String {
    format!("segment-{number:010}.redb")
}

/// Returns the number in a segment's file name.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    let number = name.strip_prefix("segment-")?.strip_suffix(".redb")?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}

/// Whether the file was abandoned before it got its final name.
pub(crate) fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(NEW).and_then(parse_name).is_some()
}

/// A database that is open for writing or for reading.
#[derive(Clone)]
pub(crate) enum Db {
    Writable(Arc<Database>, Arc<FileState>),
    ReadOnly(Arc<ReadOnlyDatabase>, Arc<FileState>),
}

impl std::fmt::Debug for Db {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Db::Writable(..) => "Writable",
            Db::ReadOnly(..) => "ReadOnly",
        })
    }
}

impl Db {
    pub(crate) fn begin_read(&self) -> Result<ReadTransaction, TransactionError> {
        match self {
            Db::Writable(database, _) => database.begin_read(),
            Db::ReadOnly(database, _) => database.begin_read(),
        }
    }

    pub(crate) fn file_state(&self) -> &FileState {
        let (Db::Writable(_, file_state) | Db::ReadOnly(_, file_state)) = self;
        file_state
    }

    /// Whether blocks of the file are damaged, so that data read from it may be incomplete.
    pub(crate) fn is_damaged(&self) -> bool {
        self.file_state().is_damaged()
    }

    /// Whether the file must be reopened after a failed read, and can be.
    pub(crate) fn needs_reopen(&self) -> bool {
        let is_free = match self {
            // Reopening repairs the file, so there must be no readers.
            Db::Writable(database, _) => Arc::strong_count(database) == 1,
            Db::ReadOnly(..) => true,
        };
        self.file_state().has_failed_to_read() && is_free
    }
}

/// Converts redb's error from opening a segment, and adds the file's name.
fn explain_open_error(files: &dyn Files, name: &str, error: DatabaseError) -> StorageError {
    match error {
        DatabaseError::Storage(redb::StorageError::Io(error))
            if error.kind() != std::io::ErrorKind::InvalidData =>
        {
            explain_io_error(files.path(), error)
        }
        DatabaseError::DatabaseAlreadyOpen => StorageError::InUse { dir: files.path().to_owned() },
        DatabaseError::RepairAborted => StorageError::Unclean { dir: files.path().to_owned() },
        other => StorageError::file(files, name, other),
    }
}

/// Adds the file's name to an error of reading a segment.
pub(crate) fn with_file_name<T>(
    files: &dyn Files,
    number: u64,
    read: Result<T, StorageError>,
) -> Result<T, StorageError> {
    read.map_err(|error| match error {
        StorageError::Damaged { what, why } => {
            StorageError::file(files, &file_name(number), format!("{what}: {why}"))
        }
        StorageError::Database(redb::Error::Io(error)) if is_shortage(&error) => {
            explain_io_error(files.path(), error)
        }
        StorageError::Database(error) => StorageError::file(files, &file_name(number), error),
        other => other,
    })
}

fn open_file(files: &dyn Files, name: &str, write: bool) -> Result<Box<dyn RandomAccessFile>, StorageError> {
    let explain = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound => StorageError::file(files, name, "it is missing"),
        _ => explain_io_error(files.path(), error),
    };
    let backend = files.open(name, write).map_err(explain)?;
    // redb would turn an empty file into a new database.
    if backend.len().map_err(explain)? == 0 {
        return Err(StorageError::file(files, name, "it is empty"));
    }
    Ok(backend)
}

/// Opens a file for writing, and repairs it if its last process was killed.
pub(crate) fn open_writable(
    files: &Arc<dyn Files>,
    name: &str,
    cache_bytes: usize,
) -> Result<(Arc<Database>, Arc<FileState>), StorageError> {
    let file = open_file(&**files, name, true)?;
    let unusable = |error| explain_io_error(files.path(), error);
    let (file, file_state) =
        ChecksummedFile::writable(files, name, SparseFile::wrap(file)).map_err(unusable)?;
    // A file without checksums was written by a killed process: redb verifies all of it, and then it
    // gets them.
    let is_checksummed = file_state.has_checksums();
    let database = Builder::new()
        .set_cache_size(cache_bytes)
        .set_check_integrity_on_open(!is_checksummed)
        .create_with_backend(RedbFile(file))
        .map_err(|error| explain_open_error(&**files, name, error))?;
    if !is_checksummed {
        files.open(name, false).and_then(|file| file_state.fill(&*file)).map_err(unusable)?;
    }
    Ok((Arc::new(database), file_state))
}

/// What to do with a file that has no block checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingChecksumPolicy {
    /// Compute them and store them next to the file.
    Store,
    /// Compute them and keep them in memory, because the directory must not change.
    KeepInMemory,
}

/// Opens a file for reading.
///
/// # Errors
/// Returns [`StorageError::Unclean`] if the file would have to be repaired.
pub(crate) fn open_read_only(
    files: &dyn Files,
    name: &str,
    unchecksummed: MissingChecksumPolicy,
) -> Result<Db, StorageError> {
    let stored = checksums::load_checksums(files, name);
    let known = stored.is_some();
    let opened = open_with(files, name, stored.unwrap_or_default());
    let (database, file_state) = match opened {
        // A file with checksums was closed cleanly, so only damage makes it appear unclean.
        Err(StorageError::Unclean { .. }) if known => {
            return Err(StorageError::file(files, name, "its header is damaged"));
        }
        opened => opened?,
    };
    if known {
        return Ok(Db::ReadOnly(database, file_state));
    }
    let computed = match unchecksummed {
        MissingChecksumPolicy::Store => checksums::verify_and_store(files, name)?,
        MissingChecksumPolicy::KeepInMemory => checksums::verify_and_compute(files, name)?,
    };
    let Some(computed) = computed else {
        // Only reading the pages shows which of them are invalid.
        tracing::error!(name, "a segment without checksums is damaged: replace this member");
        file_state.note_damaged();
        return Ok(Db::ReadOnly(database, file_state));
    };
    open_with(files, name, computed).map(|(database, file_state)| Db::ReadOnly(database, file_state))
}

fn open_with(
    files: &dyn Files,
    name: &str,
    checksums: Vec<u64>,
) -> Result<(Arc<ReadOnlyDatabase>, Arc<FileState>), StorageError> {
    let opened_file = ChecksummedFile::read_only(open_file(files, name, false)?, checksums);
    let (file, file_state) = opened_file.map_err(|error| explain_io_error(files.path(), error))?;
    let database = Builder::new()
        .set_cache_size(OLDER_CACHE_BYTES)
        .open_read_only_with_backend(RedbFile(file))
        .map_err(|error| explain_open_error(files, name, error))?;
    Ok((Arc::new(database), file_state))
}

/// Opens and closes a file that a killed process may have left, which repairs it.
pub(crate) fn repair(files: &Arc<dyn Files>, number: u64) -> Result<(), StorageError> {
    let name = file_name(number);
    let (database, file_state) = open_writable(files, &name, OLDER_CACHE_BYTES)?;
    close(&**files, number, database, &file_state)
}

pub(crate) fn close(
    files: &dyn Files,
    number: u64,
    database: Arc<Database>,
    file_state: &FileState,
) -> Result<(), StorageError> {
    // The file is no longer written.
    file_state.store_checksums_on_close();
    // If a reader still has the database, the last one to drop it closes it.
    let Some(database) = Arc::into_inner(database) else { return Ok(()) };
    database.close().map_err(|error| explain_open_error(files, &file_name(number), error))
}

/// Creates the next segment. It is complete and durable under its name, and flagged as prepared (not written yet).
pub(crate) fn prepare(
    files: &Arc<dyn Files>,
    number: u64,
    cache_bytes: usize,
) -> Result<Segment, StorageError> {
    let error = match create_segment(files, number, cache_bytes) {
        Err(StorageError::Database(redb::Error::Io(error))) => explain_io_error(files.path(), error),
        other => return other,
    };
    Err(error)
}

/// Removes an unfinished segment for which there was no space, so that it takes none.
pub(crate) fn remove_unfinished(files: &dyn Files, number: u64) {
    // A file that cannot be removed now is removed at the next start, or overwritten.
    drop(files.remove(&format!("{}{NEW}", file_name(number))));
}

fn create_segment(files: &Arc<dyn Files>, number: u64, cache_bytes: usize) -> Result<Segment, StorageError> {
    let explain = |error| explain_io_error(files.path(), error);
    let (name, new) = (file_name(number), format!("{}{NEW}", file_name(number)));
    let created = files.create(&new).map_err(explain)?;
    let (file, file_state) =
        ChecksummedFile::writable(files, &name, SparseFile::wrap(created)).map_err(explain)?;
    let database = Builder::new()
        .set_cache_size(cache_bytes)
        .create_with_backend(RedbFile(file))
        .map_err(|error| explain_open_error(&**files, &name, error))?;
    let transaction = begin(&database)?;
    {
        // Create all tables, so that later code may rely on them.
        transaction.open_table(RECORDS)?;
        transaction.open_table(encoding::PIECES)?;
        transaction.open_table(PEERS)?;
        transaction.open_table(encoding::EXTENTS)?;
        transaction.open_table(encoding::SKIPPED)?;
        transaction.open_table(encoding::SNAPSHOTS)?;
        transaction.open_table(encoding::FETCHED)?;
        let mut meta = transaction.open_table(META)?;
        meta.insert(name::FORMAT, encoding::number(FORMAT).as_slice())?;
        let prepared = encoding::seal(name::PREPARED, &encoding::number(number));
        meta.insert(name::PREPARED, prepared.as_slice())?;
    }
    transaction.commit()?;
    files.rename(&new, &name).map_err(explain)?;
    files.sync().map_err(explain)?;
    Ok(Segment { number, database: Arc::new(database), file_state })
}

/// Begins a transaction with two-phase commit (docs: design/storage.md, "The database").
pub(crate) fn begin(database: &Database) -> Result<WriteTransaction, StorageError> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}

/// The segment that is written, or the prepared next one.
#[derive(Clone)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) database: Arc<Database>,
    pub(crate) file_state: Arc<FileState>,
}

impl std::fmt::Debug for Segment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Segment {}", self.number)
    }
}

/// Returns the spans of slots and extents in an open database.
pub(crate) fn summarize(number: u64, transaction: &ReadTransaction) -> Result<Summary, StorageError> {
    let records = transaction.open_table(RECORDS)?;
    let extents = transaction.open_table(encoding::EXTENTS)?;
    let mut summary = Summary { number, ..Summary::default() };
    // Iterate from both ends instead of using redb's first and last: a lost page is read as an empty one.
    for record in [records.iter()?.next(), records.iter()?.next_back()].into_iter().flatten() {
        summary.add_record(record?.0.value());
    }
    for extent in [extents.iter()?.next(), extents.iter()?.next_back()].into_iter().flatten() {
        let (first, location) = extent?;
        summary.add_extent(first.value(), ExtentRecord::from(location.value()).slot);
    }
    Ok(summary)
}

/// The kind of a segment.
pub(crate) enum SegmentState {
    /// It was prepared, but never written.
    Prepared,
    /// A segment in use by a member, with its metadata by key.
    Active(BTreeMap<String, Vec<u8>>),
}

/// Returns the meta values by name, as they are stored.
pub(crate) fn read_meta_values(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<BTreeMap<String, Vec<u8>>, StorageError> {
    let mut found = BTreeMap::new();
    for record in meta.iter()? {
        let (name, value) = record?;
        found.insert(name.value().to_owned(), value.value().to_vec());
    }
    Ok(found)
}

fn reject_other_format(files: &dyn Files, found: u64) -> Result<(), StorageError> {
    if found == FORMAT {
        return Ok(());
    }
    let found = format!("a segment of format {found} instead of {FORMAT}");
    Err(StorageError::UnknownFormat { dir: files.path().to_owned(), found })
}

/// Rejects a directory of another format without writing to it, if its newest segment was closed cleanly. Whatever else is
/// wrong with that segment is reported when it is opened.
pub(crate) fn check_directory_format(files: &dyn Files) -> Result<(), StorageError> {
    let read = || {
        let name = file_name(files.list().ok()?.iter().filter_map(|name| parse_name(name)).max()?);
        let db = open_read_only(files, &name, MissingChecksumPolicy::KeepInMemory).ok();
        let db = db.filter(|db| !db.is_damaged())?;
        stored_format(&db.begin_read().ok()?.open_table(META).ok()?).ok()
    };
    read().map_or(Ok(()), |found| reject_other_format(files, found))
}

/// Determines the kind of a segment. One that is none of them is damaged.
pub(crate) fn segment_state(
    files: &dyn Files,
    number: u64,
    transaction: &ReadTransaction,
) -> Result<SegmentState, StorageError> {
    let meta = transaction.open_table(META)?;
    let mut found = read_meta_values(&meta)?;
    reject_other_format(files, stored_format(&meta)?)?;
    if let Some(prepared) = found.get(name::PREPARED) {
        let own = encoding::read_number(name::PREPARED, encoding::unseal(name::PREPARED, prepared)?)?;
        if own != number || found.len() != 2 {
            return Err(StorageError::damaged("the flag of a prepared segment", "it does not fit"));
        }
        return Ok(SegmentState::Prepared);
    }
    if let Some(missing) = name::REQUIRED.iter().find(|name| !found.contains_key(**name)) {
        return Err(StorageError::damaged("the member's metadata", format!("`{missing}` is missing")));
    }
    for (name, value) in &mut found {
        if !name::REQUIRED.contains(&name.as_str()) && !name::OPTIONAL.contains(&name.as_str()) {
            return Err(StorageError::damaged(
                "the member's metadata",
                format!("`{name}` is not a known name"),
            ));
        }
        if name != name::FORMAT {
            *value = encoding::unseal(name, value)?.to_vec();
        }
    }
    Ok(SegmentState::Active(found))
}

/// The trim point in this transaction.
pub(crate) fn trim_through(transaction: &ReadTransaction) -> Result<Slot, StorageError> {
    let meta = transaction.open_table(META)?;
    let sealed = meta.get(name::TRIM_THROUGH)?;
    let sealed = sealed.ok_or_else(|| StorageError::damaged("the trim point", "it is missing"))?;
    let bytes = encoding::unseal(name::TRIM_THROUGH, sealed.value())?;
    Ok(Slot(encoding::read_number(name::TRIM_THROUGH, bytes)?))
}
