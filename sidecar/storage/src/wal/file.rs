//! The WAL's two files. They are written alternately, each from its beginning, and never grow.

use super::record::{self, Entry};
use super::sector::{self, BLOCK, BLOCK_CONTENT_BYTES, FIRST_RECORD_OFFSET};
use super::witness;
use crate::StorageError;
use crate::files::{Files, RandomAccessFile, explain_io_error};

pub(super) const FILE_NAMES: [&str; 2] = crate::format::WAL_FILE_NAMES;
/// Number of blocks per write when a file is created.
const FILL_BLOCKS: usize = 256;

/// An entry takes at most one part in this many of a file.
const ENTRY_DIVISOR: usize = 8;

/// The most blocks that a record can take in a file of `file_blocks`.
pub(super) fn max_record_blocks(file_blocks: usize) -> usize {
    (file_blocks * BLOCK / ENTRY_DIVISOR + record::UNCOUNTED_BYTES).div_ceil(BLOCK_CONTENT_BYTES)
}

/// Whether a file belongs to a WAL.
pub(crate) fn is_wal_file_name(name: &str) -> bool {
    FILE_NAMES.contains(&name) || name == witness::FILE_NAME
}

/// Removes the files of a WAL whose segments are all gone, so that a new member does not inherit them.
pub(crate) fn remove_orphans(files: &dyn Files) -> std::io::Result<()> {
    let orphans: Vec<String> = files.list()?.into_iter().filter(|name| is_wal_file_name(name)).collect();
    if !orphans.is_empty() {
        tracing::warn!(
            "the data directory has a WAL but no segment: its log is lost, and it starts as a new member"
        );
    }
    orphans.iter().try_for_each(|name| files.remove(name))
}

/// One of the files.
#[derive(Debug)]
struct File {
    file: Box<dyn RandomAccessFile>,
    /// The number of the last record in it.
    last: u64,
}

/// The WAL of one run of a member, open for writing.
#[derive(Debug)]
pub(crate) struct Wal {
    files: [File; 2],
    /// The length of each file, in bytes.
    length: u64,
    /// The file that is written, and the offset of its next record.
    current: usize,
    at: u64,
    key: u64,
    /// The number of the last record.
    sequence: u64,
    /// Buffers for a record, and for its sectors.
    record_buffer: Vec<u8>,
    sectors: Vec<u8>,
}

impl Wal {
    /// Opens the files, and creates those that are missing, damaged or have another length. New files are filled
    /// and made durable before they are used, so that a write changes only their content.
    pub(crate) fn open(files: &dyn Files, length: u64, key: u64) -> Result<Wal, StorageError> {
        let explain = |error| explain_io_error(files.path(), error);
        let names = files.list().map_err(explain)?;
        let exists = |name: &str| names.iter().any(|found| found == name);
        let mut made = false;
        let mut open = |number: usize| -> std::io::Result<File> {
            let found =
                exists(FILE_NAMES[number]).then(|| files.open(FILE_NAMES[number], true)).transpose()?;
            let file = match found.filter(|file| is_reusable(&**file, number, length)) {
                Some(file) => file,
                None => {
                    made = true;
                    create(files, number, length)?
                }
            };
            file.write(0, sector::encode(&sector::header(number, length, key), number, 0, &mut Vec::new()))?;
            file.sync_data()?;
            Ok(File { file, last: 0 })
        };
        let opened = [open(0).map_err(explain)?, open(1).map_err(explain)?];
        if made {
            files.sync().map_err(explain)?;
        }
        FILE_NAMES.iter().for_each(|name| files.drop_cached(name));
        Ok(Wal {
            files: opened,
            length,
            current: 0,
            at: FIRST_RECORD_OFFSET,
            key,
            sequence: 0,
            record_buffer: Vec::new(),
            sectors: Vec::new(),
        })
    }

    /// Whether both files already exist in full length.
    pub(crate) fn exists(files: &dyn Files, length: u64) -> bool {
        let is_whole =
            |name| files.open(name, false).and_then(|file| file.len()).is_ok_and(|found| found == length);
        FILE_NAMES.into_iter().all(is_whole)
    }

    /// Removes the files, if there was no space for both.
    pub(crate) fn remove_files(files: &dyn Files) {
        // A file that cannot be removed now is used or replaced at the next start.
        FILE_NAMES.iter().for_each(|name| drop(files.remove(name)));
    }

    /// Overwrites all records, which must be in the database.
    pub(crate) fn clear(&mut self, files: &dyn Files) -> std::io::Result<()> {
        for (number, File { file, .. }) in self.files.iter().enumerate() {
            fill(&**file, number, FIRST_RECORD_OFFSET..self.length)?;
            file.sync_data()?;
            files.drop_cached(FILE_NAMES[number]);
        }
        (self.current, self.at) = (0, FIRST_RECORD_OFFSET);
        Ok(())
    }

    /// The key in the WAL's records.
    pub(crate) fn key(&self) -> u64 {
        self.key
    }

    /// Uses up a sequence number for a commit that goes directly to the database, so that a replay sees a gap if
    /// the database loses that commit.
    pub(crate) fn skip_sequence_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// The number of the last record.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Maximum size of an entry that goes to the WAL, in bytes, because it is written twice.
    pub(crate) fn max_entry_bytes(&self) -> usize {
        self.length as usize / ENTRY_DIVISOR
    }

    /// Makes an entry durable with one write and one sync. Returns false if the WAL is full until more of
    /// its records are in the database; `moved` is the last one that is.
    pub(crate) fn append(&mut self, entry: &Entry, moved: u64) -> std::io::Result<bool> {
        record::write(entry, self.key, self.sequence + 1, &mut self.record_buffer);
        let size = (self.record_buffer.len() / BLOCK_CONTENT_BYTES * BLOCK) as u64;
        debug_assert!(size as usize / BLOCK <= max_record_blocks(self.length as usize / BLOCK));
        if self.at + size > self.length {
            let next = 1 - self.current;
            if self.files[next].last > moved && !mutant!(WalReusedEarly) {
                return Ok(false);
            }
            (self.current, self.at) = (next, FIRST_RECORD_OFFSET);
        }
        let file = &mut self.files[self.current];
        file.file
            .write(self.at, sector::encode(&self.record_buffer, self.current, self.at, &mut self.sectors))?;
        file.file.sync_data()?;
        self.sequence += 1;
        file.last = self.sequence;
        self.at += size;
        Ok(true)
    }
}

/// Returns all bytes of a file.
pub(super) fn read_all(file: &dyn RandomAccessFile) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(std::io::Error::other)?];
    file.read(0, &mut bytes)?;
    Ok(bytes)
}

/// Whether a file of an earlier run has the right length and no invalid sector.
fn is_reusable(file: &dyn RandomAccessFile, number: usize, length: u64) -> bool {
    let is_valid = || read_all(file).is_ok_and(|bytes| sector::decode(&bytes, number).1.is_empty());
    file.len().is_ok_and(|found| found == length) && is_valid()
}

/// Creates a file of empty blocks, without a sync.
fn create(files: &dyn Files, number: usize, length: u64) -> std::io::Result<Box<dyn RandomAccessFile>> {
    let file = files.create(FILE_NAMES[number])?;
    file.set_len(length)?;
    fill(&*file, number, 0..length)?;
    Ok(file)
}

/// Writes empty blocks over a range of a file.
fn fill(file: &dyn RandomAccessFile, number: usize, range: std::ops::Range<u64>) -> std::io::Result<()> {
    let blocks = range.end as usize / BLOCK;
    let (zeros, mut sectors) = (vec![0; FILL_BLOCKS.min(blocks) * BLOCK_CONTENT_BYTES], Vec::new());
    for first in (range.start as usize / BLOCK..blocks).step_by(FILL_BLOCKS) {
        let content = &zeros[..FILL_BLOCKS.min(blocks - first) * BLOCK_CONTENT_BYTES];
        let at = (first * BLOCK) as u64;
        file.write(at, sector::encode(content, number, at, &mut sectors))?;
    }
    Ok(())
}
