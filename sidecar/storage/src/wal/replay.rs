//! Replaying the WAL after a crash, and telling a torn write from damage (docs: design/storage.md, "The WAL").
//!
//! Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.

use super::MIN_FILE_BYTES;
use super::file::{FILE_NAMES, max_record_blocks, read_all};
use super::record::{self, Entry, RawRecord};
use super::sector::{self, BLOCK, BLOCK_CONTENT_BYTES, FIRST_RECORD_OFFSET};
use super::witness::Witness;
use crate::StorageError;
use crate::files::{Files, explain_io_error};
use crate::segment::layout::layout;
use crate::wal_position::WalPosition;
use crate::write::RedbStorage;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_paxos::storage::counter_after_lost_tail;
use synod_paxos::{Storage, Write};

/// The beginning of the reason for which a copy with a corrupt WAL is quarantined.
pub(crate) const GAP: &str = "the WAL of this volume is corrupt";

/// What to do about a WAL that has lost acknowledged records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnCorruption {
    /// Return an error and change nothing, as a member does.
    Fail,
    /// Take the records before the gap and quarantine the disk, as an offline tool does with its copy.
    Salvage,
}

/// The content of one file.
#[derive(Default)]
struct FileContent {
    bytes: Bytes,
    /// Offsets in `bytes` of the invalid sectors.
    invalid: Vec<usize>,
}

/// An intact record, its file, and the number of the block after it.
struct LocatedRecord {
    record: RawRecord,
    file: usize,
    next_block: usize,
}

/// A block of one of the two files.
#[derive(Clone, Copy)]
struct BlockPosition {
    file: usize,
    block: usize,
}

impl BlockPosition {
    fn first_record(file: usize) -> BlockPosition {
        BlockPosition { file, block: FIRST_RECORD_OFFSET as usize / BLOCK }
    }
}

/// The result of reading the WAL.
#[derive(Default)]
struct Scan {
    /// The intact records that the database lacks, in order and up to the first gap.
    entries: Vec<Entry>,
    /// The first sign that acknowledged records are lost: a file's number, and a description.
    corruption: Option<(usize, String)>,
    /// Whether unreadable records, which may have been acknowledged, follow `entries`.
    undecided: bool,
}

impl Scan {
    fn mark_corrupt(&mut self, file: usize, why: impl Into<String>) {
        self.corruption.get_or_insert_with(|| (file, why.into()));
    }
}

/// Moves everything that is only in the WAL into the database, in one transaction: the records that were
/// durable when the process ended. If the last one is unreadable, the same transaction flags the disk as undecided.
///
/// # Errors
/// Returns an error if a file cannot be read or the database cannot be written. With [`OnCorruption::Fail`],
/// also if a file is missing, has the wrong length or header, or lacks an acknowledged record.
pub(crate) fn replay(store: &mut RedbStorage, on_corruption: OnCorruption) -> Result<(), StorageError> {
    let Some(position) = store.wal.take() else { return Ok(()) };
    let files = layout(&store.layout).files.clone();
    let mut scan = scan(&*files, position)?;
    let last = match scan.corruption {
        Some((file, why)) if on_corruption == OnCorruption::Fail => {
            return Err(StorageError::file(&*files, FILE_NAMES[file], format!("the WAL is corrupt: {why}")));
        }
        Some((file, why)) => Some(Write::Quarantined(format!(
            "{GAP} ({}: {why}); this copy has the database and the {} WAL records before the gap, and may lack \
             later acknowledged entries; it must not rejoin its cluster, but `admin export` and `admin recover --quarantined` read it",
            FILE_NAMES[file],
            scan.entries.len()
        ))),
        None => scan.undecided.then_some(Write::Undecided(true)),
    };
    let mut written = store.written;
    for entry in &mut scan.entries {
        store.add_extents(std::mem::take(&mut entry.extents), entry.known_through);
        written = entry.written;
    }
    if scan.undecided {
        written = counter_after_lost_tail(written);
    }
    store.commit(written, &mut scan.entries.iter().flat_map(|entry| &entry.writes).chain(&last))
}

fn scan(files: &dyn Files, position: WalPosition) -> Result<Scan, StorageError> {
    let WalPosition { key, moved } = position;
    let mut scan = Scan::default();
    let contents = [load(files, 0, position, &mut scan)?, load(files, 1, position, &mut scan)?];
    if contents[0].bytes.len() != contents[1].bytes.len() && !mutant!(WalDamageIgnored) {
        scan.mark_corrupt(usize::from(contents[1].bytes.len() < contents[0].bytes.len()), "it is too short");
    }
    let mut found = find_records(&contents, position);
    let mut last = moved;
    if mutant!(RecordSkipped) {
        found.remove(&(moved + 1));
        last += 1;
    }
    for (&sequence, located) in found.range(moved + 1..) {
        if sequence != last + 1 && !mutant!(RecordGapIgnored) {
            scan.mark_corrupt(located.file, format!("record {} is missing before {sequence}", last + 1));
            break;
        }
        match located.record.entry() {
            Ok(entry) => scan.entries.push(entry),
            Err(error) => {
                scan.mark_corrupt(located.file, format!("record {sequence}: {error}"));
                break;
            }
        }
        last = sequence;
    }
    if mutant!(WalDamageIgnored) {
        return Ok(scan);
    }
    // Commits that went directly to the database have a sequence number and no record.
    let newest = found.range(..=last).next_back();
    let end = newest.map_or(BlockPosition::first_record(0), |(_, found)| BlockPosition {
        file: found.file,
        block: found.next_block,
    });
    scan.undecided = is_tail_damaged(&contents, end, key, newest.map_or(0, |(sequence, _)| *sequence), last);
    match Witness::read(files) {
        Some(witness) if witness.key != key || witness.sequence <= last => {}
        Some(witness) if witness.sequence == last + 1 && witness.is_record => {
            scan.undecided = true;
        }
        Some(witness) => scan.mark_corrupt(
            end.file,
            format!(
                "records {} to {} were synced, and neither the WAL nor the newest segment has them",
                last + 1,
                witness.sequence
            ),
        ),
        None => tracing::warn!("the WAL's witness file is missing or damaged; it is written again"),
    }
    Ok(scan)
}

/// Reads file number `file`, and notes in `scan` if it is not a whole file of this WAL.
fn load(
    files: &dyn Files,
    file: usize,
    position: WalPosition,
    scan: &mut Scan,
) -> Result<FileContent, StorageError> {
    let bytes = match files.open(FILE_NAMES[file], false).and_then(|opened| read_all(&*opened)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            scan.mark_corrupt(file, "it is missing");
            return Ok(FileContent::default());
        }
        Err(error) => return Err(explain_io_error(files.path(), error)),
    };
    let length = bytes.len() as u64;
    let (content, invalid) = sector::decode(&bytes, file);
    let has_header = content.starts_with(&sector::header(file, length, position.key));
    if !mutant!(WalDamageIgnored) {
        if length == 0 || !length.is_multiple_of(MIN_FILE_BYTES) {
            scan.mark_corrupt(file, format!("it was truncated to {length} bytes"));
        } else if !has_header {
            scan.mark_corrupt(file, "its header is damaged, or the file was truncated or replaced");
        }
    }
    Ok(FileContent { bytes: content.into(), invalid })
}

/// Returns the intact records with the WAL's key, by sequence number.
fn find_records(contents: &[FileContent; 2], position: WalPosition) -> BTreeMap<u64, LocatedRecord> {
    let size = BLOCK_CONTENT_BYTES;
    let mut found = BTreeMap::new();
    for (file, content) in contents.iter().enumerate() {
        let mut block = 0;
        while block * size < content.bytes.len() {
            // After the newest records there may be older ones, or a part of one, so try every block.
            match record::read(&content.bytes.slice(block * size..), position.key) {
                Some(record) => {
                    block += record.length.div_ceil(size);
                    found.insert(record.sequence, LocatedRecord { record, file, next_block: block });
                }
                None => block += 1,
            }
        }
    }
    found
}

/// Whether an invalid sector may hide an acknowledged record after commit `last`. The newest intact record has the number
/// `intact`, and ends at `end`; the commits between the two are in the database.
///
/// Only the places where the writer could have continued are suspect. A valid sector there that does not begin a newer
/// record shows that none was acknowledged, and so does a record with valid sectors and a wrong checksum: a torn write.
fn is_tail_damaged(
    contents: &[FileContent; 2],
    end: BlockPosition,
    key: u64,
    intact: u64,
    last: u64,
) -> bool {
    let file_blocks = contents[end.file].bytes.len() / BLOCK_CONTENT_BYTES;
    let mut places = vec![end];
    // The writer moves to the other file only if its record does not fit into this one.
    if end.block + max_record_blocks(file_blocks) > file_blocks {
        places.push(BlockPosition::first_record(1 - end.file));
    }
    for BlockPosition { file, block } in places {
        let FileContent { bytes, invalid } = &contents[file];
        let start = block * BLOCK_CONTENT_BYTES;
        if invalid.contains(&start) {
            return true;
        }
        let header = bytes.get(start..).and_then(|bytes| record::read_header(bytes, key));
        let Some((sequence, length)) = header.filter(|(sequence, _)| *sequence > intact) else { continue };
        if sequence > last {
            return invalid.iter().any(|sector| (start..start + length).contains(sector));
        }
        // The database has this damaged record, so only what follows it matters.
        let next = BlockPosition { file, block: block + length.div_ceil(BLOCK_CONTENT_BYTES) };
        return is_tail_damaged(contents, next, key, sequence, last);
    }
    false
}
