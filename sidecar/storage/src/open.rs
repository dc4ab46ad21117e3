//! Opening a data directory.

use crate::encoding::{self, META, Summary, name};
use crate::fail_stop::FailStop;
use crate::files::{Directory, Files, explain_io_error};
use crate::load::{Loaded, SlotRecords, load};
use crate::random::random_member_id;
use crate::read::LogReader;
use crate::segment::checksums;
use crate::segment::checksums::checksummed_segment_name;
use crate::segment::contents::{read_lists, summarize_damaged, trimmed_files};
use crate::segment::layout::{CurrentSegment, Layout};
use crate::segment::records;
use crate::segment::worker::{Job, SegmentWorker};
use crate::segment::{
    Db, MissingChecksumPolicy, Segment, SegmentState, begin, check_directory_format, file_name,
    is_unfinished, open_read_only, open_writable, parse_name, prepare, segment_state, summarize,
    with_file_name,
};
use crate::transaction::{Manifest, copy_member_state, put};
use crate::wal;
use crate::wal::{LogStorage, OnCorruption, Recent};
use crate::wal_position::WalPosition;
use crate::write::RedbStorage;
use crate::{Options, StorageError};
use parking_lot::RwLock;
use redb::{ReadableDatabase, ReadableTable};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use synod_log::Genesis;
use synod_paxos::{ClusterId, DurableState};

/// An open data directory: its contents, its writer and its readers.
#[derive(Debug)]
pub struct Opened {
    /// The state for [`synod_paxos::Node::new`]; of the records it has only those above `applied`.
    pub state: DurableState,
    /// The only writer.
    pub storage: LogStorage,
    /// Reads views and entries by index.
    pub reader: LogReader,
}

/// Opens the data directory `dir` and creates it if it is missing. An empty one gets a random member id.
/// Every opening durably raises the incarnation.
///
/// # Errors
/// See [`StorageError`]. If the error says that the directory belongs to another process or cluster, nothing
/// was changed.
pub fn open(dir: &Path, wanted: Option<ClusterId>) -> Result<Opened, StorageError> {
    open_with(dir, wanted, Options::default())
}

/// Opens the data directory `dir` for a member. The state lists its snapshots without their bytes, since
/// there may be many.
///
/// # Errors
/// Returns the errors of [`open`].
pub fn open_member(dir: &Path, wanted: Option<ClusterId>, options: Options) -> Result<Opened, StorageError> {
    open_for(open_directory(dir)?, wanted, options, SlotRecords::Start)
}

/// Opens the data directory `dir` with other segment sizes.
///
/// # Errors
/// Returns the errors of [`open`].
pub fn open_with(dir: &Path, wanted: Option<ClusterId>, options: Options) -> Result<Opened, StorageError> {
    open_on(open_directory(dir)?, wanted, options)
}

/// Opens a data directory on the caller's own [`Files`], for tests of failing disks.
///
/// # Errors
/// Returns the errors of [`open`].
pub fn open_on(
    files: Arc<dyn Files>,
    wanted: Option<ClusterId>,
    options: Options,
) -> Result<Opened, StorageError> {
    open_for(files, wanted, options, SlotRecords::AboveApplied)
}

fn open_directory(dir: &Path) -> Result<Arc<dyn Files>, StorageError> {
    let directory = Directory::open(dir)?;
    // A directory of another format that has a WAL is already rejected by the WAL's header.
    let names = directory.list().map_err(|error| explain_io_error(dir, error))?;
    if !names.iter().any(|name| wal::is_wal_file_name(name)) {
        check_directory_format(&directory)?;
    }
    Ok(Arc::new(directory))
}

fn open_for(
    files: Arc<dyn Files>,
    wanted: Option<ClusterId>,
    options: Options,
    records: SlotRecords,
) -> Result<Opened, StorageError> {
    let (state, store) = open_store(files, wanted, options, records)?;
    let (layout, recent) = (store.layout.clone(), Recent::default());
    let storage = LogStorage::start(store, recent.clone())?;
    let reader = LogReader::of(layout, recent, Arc::downgrade(storage.shared()));
    Ok(Opened { state, storage, reader })
}

/// Opens the database behind the WAL, after replaying everything that is durable only in the WAL.
pub(crate) fn open_store(
    files: Arc<dyn Files>,
    wanted: Option<ClusterId>,
    options: Options,
    records: SlotRecords,
) -> Result<(DurableState, RedbStorage), StorageError> {
    let files = FailStop::wrap(files);
    let segment = match find(&files, wanted, options.cache_bytes)? {
        Some(segment) => {
            replay_wal(&files, segment, OnCorruption::Fail).map_err(|error| explain(&*files, error))?
        }
        None => {
            wal::remove_orphans(&*files).map_err(|error| explain_io_error(files.path(), error))?;
            prepare(&files, 1, options.cache_bytes)?
        }
    };
    begin_incarnation(&segment).map_err(|error| explain(&*files, error))?;
    let (state, store) = assemble_opened(files.clone(), segment, options, records)?;
    if state.quarantined.is_none() {
        wal::check_segment(&*files, store.current.number, state.written)?;
    }
    Ok((state, store))
}

/// Moves records that a killed process had made durable only in its WAL into the database.
pub(crate) fn replay_wal(
    files: &Arc<dyn Files>,
    segment: Segment,
    on_corruption: OnCorruption,
) -> Result<Segment, StorageError> {
    let has_wal = segment.database.begin_read()?.open_table(META)?.get(name::WAL)?.is_some();
    if !has_wal {
        return Ok(segment);
    }
    let options = Options { background: false, ..Options::default() };
    let (_, mut store) = assemble_opened(files.clone(), segment, options, SlotRecords::None)?;
    wal::replay(&mut store, on_corruption)?;
    Ok(store.current.clone())
}

/// Converts an I/O error into one that says what the user can do.
fn explain(files: &dyn Files, error: StorageError) -> StorageError {
    match error {
        StorageError::Database(redb::Error::Io(error)) => explain_io_error(files.path(), error),
        other => other,
    }
}

/// Returns the numbers of the existing segments, newest last, and removes files that a killed process left
/// unfinished.
fn scan_segment_numbers(files: &dyn Files) -> Result<Vec<u64>, StorageError> {
    let explain = |error| explain_io_error(files.path(), error);
    let names = files.list().map_err(explain)?;
    // Remove checksums whose file is gone.
    for name in names
        .iter()
        .filter(|name| checksummed_segment_name(name).is_some_and(|of| !names.iter().any(|n| n == of)))
    {
        files.remove(name).map_err(explain)?;
    }
    for name in names.iter().filter(|name| is_unfinished(name)) {
        files.remove(name).map_err(explain)?;
    }
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| parse_name(name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// The segment that is written; `None` in an empty directory.
pub(crate) fn find(
    shared: &Arc<dyn Files>,
    wanted: Option<ClusterId>,
    cache_bytes: usize,
) -> Result<Option<Segment>, StorageError> {
    let mut numbers = scan_segment_numbers(&**shared)?;
    let files = &**shared;
    while let Some(number) = numbers.pop() {
        let file = file_name(number);
        let damaged =
            checksums::damaged_blocks(files, &file).map_err(|error| explain_io_error(files.path(), error))?;
        if !damaged.is_empty() {
            return roll_past_damage(shared, number, &damaged, wanted, cache_bytes).map(Some);
        }
        let (database, file_state) = open_writable(shared, &file, cache_bytes)?;
        let transaction = with_file_name(files, number, database.begin_read().map_err(StorageError::from))?;
        let meta = match with_file_name(files, number, segment_state(files, number, &transaction))? {
            SegmentState::Prepared => {
                drop((transaction, database));
                files.remove(&file).map_err(|error| explain_io_error(files.path(), error))?;
                continue;
            }
            SegmentState::Active(meta) => meta,
        };
        check_cluster(files, meta, wanted)?;
        return Ok(Some(Segment { number, database, file_state }));
    }
    Ok(None)
}

/// Continues the log in a new segment, because some blocks of the newest one changed since it was closed
/// cleanly. The damaged one is only read from now on. The data about the member must be intact; lost records are
/// healed from peers.
fn roll_past_damage(
    shared: &Arc<dyn Files>,
    number: u64,
    blocks: &[usize],
    wanted: Option<ClusterId>,
    cache_bytes: usize,
) -> Result<Segment, StorageError> {
    let files = &**shared;
    let file = file_name(number);
    tracing::error!(
        file,
        blocks = blocks.len(),
        "damaged on the disk: the log continues in the next segment"
    );
    let db = open_read_only(files, &file, MissingChecksumPolicy::KeepInMemory)?;
    let before = with_file_name(files, number, db.begin_read().map_err(StorageError::from))?;
    let SegmentState::Active(meta) = with_file_name(files, number, segment_state(files, number, &before))?
    else {
        return Err(StorageError::file(files, &file, "it is damaged, and has no member metadata"));
    };
    let cluster = with_file_name(files, number, records::cluster(&before))?;
    let (closed, mut older, snapshots) = with_file_name(files, number, read_lists(&meta))?;
    check_cluster(files, meta, wanted)?;
    let left = with_file_name(files, number, summarize_damaged(number, &before, &older))?;
    older.push(left);
    let next = prepare(shared, number + 1, cache_bytes)?;
    let transaction = begin(&next.database)?;
    let trim_through = crate::segment::trim_through(&before)?;
    let summary = Summary { number: next.number, ..Summary::default() };
    let manifest = Manifest { summary, cluster, snapshots, older, trim_through };
    copy_member_state(&before, &transaction)?;
    manifest.list(&mut transaction.open_table(META)?, closed)?;
    transaction.commit()?;
    Ok(next)
}

fn check_cluster(
    files: &dyn Files,
    mut meta: BTreeMap<String, Vec<u8>>,
    wanted: Option<ClusterId>,
) -> Result<(), StorageError> {
    let found = match (meta.remove(name::GENESIS), meta.remove(name::JOINED)) {
        (Some(genesis), _) => {
            let genesis = Genesis::decode(genesis.into());
            Some(genesis.map_err(|e| StorageError::damaged("the genesis", e))?.cluster)
        }
        (None, Some(joined)) => Some(encoding::read_joined(&joined)?.0),
        (None, None) => None,
    };
    match (found, wanted) {
        (Some(found), Some(wanted)) if found != wanted => {
            Err(StorageError::OtherCluster { dir: files.path().to_owned(), found, wanted })
        }
        _ => Ok(()),
    }
}

/// Adds the values that every written segment must have, where they are missing.
fn fill_required_meta(meta: &mut redb::Table<'_, &'static str, &'static [u8]>) -> Result<(), StorageError> {
    let zero = encoding::number(0);
    for name in name::REQUIRED {
        if meta.get(name)?.is_some() {
            continue;
        }
        match name {
            name::PROMISED => put(meta, name, &encoding::pair(0, 0))?,
            name::SEGMENTS => put(meta, name, &encoding::encode_segments(0, &[]))?,
            name::SNAPSHOTS => put(meta, name, &[])?,
            _ => put(meta, name, &zero)?,
        }
    }
    Ok(())
}

/// Raises the incarnation. On an empty disk it also mints the member id, which makes the first segment valid.
/// The write counter does not change: a start must not make up for a write that a restored copy lacks (docs:
/// design/recovery.md, "Identity and amnesia").
fn begin_incarnation(segment: &Segment) -> Result<(), StorageError> {
    let transaction = begin(&segment.database)?;
    {
        let mut meta = transaction.open_table(META)?;
        if meta.remove(name::PREPARED)?.is_some() {
            put(&mut meta, name::MEMBER, &encoding::number(random_member_id()?.0))?;
            fill_required_meta(&mut meta)?;
        }
        let counter = name::INCARNATION;
        let before = match meta.get(counter)? {
            Some(sealed) => encoding::read_number(counter, encoding::unseal(counter, sealed.value())?)?,
            None => 0,
        };
        put(&mut meta, counter, &encoding::number(before + 1))?;
    }
    Ok(transaction.commit()?)
}

fn assemble_opened(
    files: Arc<dyn Files>,
    segment: Segment,
    options: Options,
    records: SlotRecords,
) -> Result<(DurableState, RedbStorage), StorageError> {
    let number = segment.number;
    let transaction = segment.database.begin_read()?;
    let SegmentState::Active(meta) =
        with_file_name(&*files, number, segment_state(&*files, number, &transaction))?
    else {
        return Err(StorageError::file(
            &*files,
            &file_name(number),
            "it has no member metadata after the start",
        ));
    };
    let (closed, older, snapshots) = with_file_name(&*files, number, read_lists(&meta))?;
    for name in trimmed_files(&*files, &older, number)? {
        files.remove(&name).map_err(|error| explain_io_error(files.path(), error))?;
    }
    let summary = with_file_name(&*files, number, summarize(number, &transaction))?;
    let cluster = with_file_name(&*files, number, records::cluster(&transaction))?;
    drop(transaction);
    if cluster.is_some() {
        segment.file_state.store_checksums_on_close();
    }
    let db = Db::Writable(segment.database.clone(), segment.file_state.clone());
    let layout = Layout::new(files.clone(), CurrentSegment { number, db }, &older, true);
    let Loaded { state, damaged } = load(&layout, records)?;
    for error in damaged {
        tracing::warn!(%error, "a snapshot is not served any more; the log is trimmed past it as before");
    }
    let mut worker = SegmentWorker::start(files, options)?;
    for older in layout.older.iter().filter(|older| older.summary.number > closed) {
        worker.submit(Job::Close(older.clone()));
    }
    let layout = Arc::new(RwLock::new(Arc::new(layout)));
    let manifest = Manifest { summary, cluster, snapshots, older, trim_through: state.trim_through };
    let wal = meta.get(name::WAL).map(|stored| encoding::read_pair(name::WAL, stored)).transpose()?;
    let store = RedbStorage {
        worker,
        current: segment,
        layout,
        options,
        manifest,
        extents: Vec::new(),
        known_through: state.applied,
        indexed_through: state.applied,
        roll_early: false,
        may_roll: true,
        request_at: 0,
        wal: wal.map(|(key, moved)| WalPosition { key, moved }),
        written: state.written,
    };
    Ok((state, store))
}
