//! A checksum for every block of a segment's file, verified before the database sees the data.
//!
//! redb checks its pages when it repairs a file, but not when it reads one, and an invalid page ends the
//! process. So redb gets an empty page in place of a block with a wrong checksum. Readers must check
//! [`FileState::is_damaged`] before they conclude that a slot record does not exist (docs: design/storage.md, "Checksums").
//!
//! While a file is written its checksums are in memory; when it is closed they are stored in a file next to
//! it. A file without them comes from a killed process. redb's own checks verify it
//! when it is opened, and then it gets checksums.

use super::redb_file::RedbFile;
use crate::StorageError;
use crate::files::{Files, RandomAccessFile, explain_io_error, is_bad_sector};
use parking_lot::{Mutex, RwLock};
use redb::{Builder, DatabaseError};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const BLOCK_BYTES: usize = 4_096;
/// Number of bytes per read when a whole file is read.
const READ_BYTES: usize = 1 << 20;
/// First bytes of a file with checksums.
const MAGIC: &[u8; 8] = b"synodsum";
/// First byte of a leaf page in redb; the rest of an empty one is zeros.
const LEAF_PAGE_TAG: u8 = 1;
/// Suffix of a file with checksums.
const SUFFIX: &str = ".sums";

/// Returns the name of the file with a segment's checksums.
pub(crate) fn checksums_name(segment: &str) -> String {
    format!("{segment}{SUFFIX}")
}

/// Returns the segment's name from the name of the file with its checksums.
pub(crate) fn checksummed_segment_name(name: &str) -> Option<&str> {
    name.strip_suffix(SUFFIX)
}

/// Returns the checksum of a block at this position; never 0.
fn block_checksum(number: usize, block: &[u8]) -> u64 {
    xxh3_64_with_seed(block, number as u64).max(1)
}

/// Encodes the checksums of all blocks; 0 means unknown.
fn encode(checksums: &[u64]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    checksums.iter().for_each(|checksum| bytes.extend_from_slice(&checksum.to_le_bytes()));
    let all = xxh3_64(&bytes);
    bytes.extend_from_slice(&all.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<u64>> {
    let (body, all) = bytes.split_last_chunk::<8>()?;
    let checksums = body.strip_prefix(MAGIC)?.as_chunks::<8>();
    let whole = u64::from_le_bytes(*all) == xxh3_64(body) && checksums.1.is_empty();
    whole.then(|| checksums.0.iter().map(|checksum| u64::from_le_bytes(*checksum)).collect())
}

/// Returns the stored checksums of a file; `None` if they are missing or damaged.
pub(crate) fn load_checksums(files: &dyn Files, name: &str) -> Option<Vec<u64>> {
    let file = files.open(&checksums_name(name), false).ok()?;
    let mut bytes = vec![0; usize::try_from(file.len().ok()?).ok()?];
    file.read(0, &mut bytes).ok()?;
    decode(&bytes)
}

/// Stores the checksums of a file that is no longer written.
fn store(files: &dyn Files, name: &str, checksums: &[u64]) -> io::Result<()> {
    let bytes = encode(checksums);
    let file = files.create(&checksums_name(name))?;
    file.set_len(bytes.len() as u64)?;
    file.write(0, &bytes)?;
    file.sync_data()
}

/// Removes the checksums of a file that is about to be written, so that no crash leaves outdated ones.
pub(crate) fn remove_checksums(files: &dyn Files, name: &str) -> io::Result<()> {
    match files.remove(&checksums_name(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => files.sync(),
    }
}

/// Reads a whole file and passes each block to `each`; `None` for one that the disk cannot read.
fn for_each_block(file: &dyn RandomAccessFile, mut each: impl FnMut(usize, Option<&[u8]>)) -> io::Result<()> {
    let length = file.len()?;
    let mut piece = vec![0; READ_BYTES];
    let mut offset = 0;
    while offset < length {
        let size = usize::try_from(length - offset).unwrap_or(READ_BYTES).min(READ_BYTES);
        let first = usize::try_from(offset).unwrap_or(usize::MAX) / BLOCK_BYTES;
        let read = file.read(offset, &mut piece[..size]);
        let blocks = piece[..size].chunks_mut(BLOCK_BYTES).enumerate();
        match read {
            Ok(()) => blocks.for_each(|(at, block)| each(first + at, Some(block))),
            Err(error) if is_bad_sector(&error) => {
                for (at, block) in blocks {
                    match file.read(offset + (at * BLOCK_BYTES) as u64, block) {
                        Ok(()) => each(first + at, Some(block)),
                        Err(error) if is_bad_sector(&error) => each(first + at, None),
                        Err(error) => return Err(error),
                    }
                }
            }
            Err(error) => return Err(error),
        }
        offset += size as u64;
    }
    Ok(())
}

/// Returns the blocks of a file that do not match its stored checksums; none if it has no checksums.
pub(crate) fn damaged_blocks(files: &dyn Files, name: &str) -> io::Result<Vec<usize>> {
    let Some(checksums) = load_checksums(files, name) else { return Ok(Vec::new()) };
    let mut damaged = Vec::new();
    let file = files.open(name, false)?;
    for_each_block(&*file, |number, block| {
        if !block.is_some_and(|block| checksum_matches(&checksums, number, block)) {
            damaged.push(number);
        }
    })?;
    let whole = usize::try_from(file.len()?).unwrap_or(usize::MAX).div_ceil(BLOCK_BYTES);
    damaged.extend((whole..checksums.len()).filter(|number| checksums[*number] != 0));
    Ok(damaged)
}

fn checksum_matches(checksums: &[u64], number: usize, block: &[u8]) -> bool {
    let known = checksums.get(number).copied().unwrap_or(0);
    known == 0 || known == block_checksum(number, block)
}

/// The state of an open file: how far it is written, its checksums, and whether it is damaged.
#[derive(Debug, Default)]
pub(crate) struct FileState {
    used: AtomicU64,
    checksums: RwLock<Vec<u64>>,
    damaged: AtomicBool,
    /// Whether to store the checksums when the file is closed.
    stores_checksums: AtomicBool,
    /// Whether a write failed, so that the file's contents are unknown.
    write_failed: AtomicBool,
    /// Whether a read failed, so that the file has to be opened again.
    read_failed: AtomicBool,
    /// Whether a failed read was reported to redb. It does not close the file cleanly then.
    read_error_reported: AtomicBool,
    /// No record of the segment has a lower slot. It is 0 until the first commit with a record.
    lowest_slot: AtomicU64,
}

impl FileState {
    /// A lower bound of the slots in every transaction that was begun before this call.
    pub(crate) fn lowest_slot(&self) -> u64 {
        self.lowest_slot.load(Ordering::Acquire)
    }

    /// Must precede the commit that adds this slot. Otherwise a reader could miss its record, and find an earlier vote.
    pub(crate) fn set_lowest_slot(&self, slot: u64) {
        self.lowest_slot.store(slot, Ordering::Release);
    }

    /// How far the database has written into the file, in bytes. redb doubles the file when it is full, and
    /// the unused rest takes no space.
    pub(crate) fn bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether a block that was read has a wrong checksum, so that data that is not found may be lost.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// Stores the checksums when the file is closed.
    pub(crate) fn store_checksums_on_close(&self) {
        self.stores_checksums.store(true, Ordering::Release);
    }

    /// Whether a read failed. redb then rejects all further reads until the file is reopened, although they
    /// might succeed.
    pub(crate) fn has_failed_to_read(&self) -> bool {
        self.read_failed.load(Ordering::Acquire)
    }

    /// Records that a block is damaged.
    pub(crate) fn note_damaged(&self) {
        self.damaged.store(true, Ordering::Release);
    }

    /// Whether the checksums of the file were stored when it was closed.
    pub(crate) fn has_checksums(&self) -> bool {
        !self.checksums.read().is_empty()
    }

    /// Computes the checksums of all blocks that have none yet. redb has just verified the file, and nothing writes to it.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub(crate) fn fill(&self, file: &dyn RandomAccessFile) -> io::Result<()> {
        let mut checksums = self.checksums.write();
        for_each_block(file, |number, block| {
            if checksums.len() <= number {
                checksums.resize(number + 1, 0);
            }
            if let (0, Some(block)) = (checksums[number], block) {
                checksums[number] = block_checksum(number, block);
            }
        })
    }
}

/// A file's directory and name.
#[derive(Debug)]
struct Location {
    files: Arc<dyn Files>,
    name: String,
}

/// The file of a database, with verified reads.
#[derive(Debug)]
pub(crate) struct ChecksummedFile {
    inner: Box<dyn RandomAccessFile>,
    file_state: Arc<FileState>,
    /// Where the file is, if it is written.
    location: Option<Location>,
}

impl ChecksummedFile {
    /// Returns a file for reading, with its known checksums.
    pub(crate) fn read_only(
        inner: Box<dyn RandomAccessFile>,
        checksums: Vec<u64>,
    ) -> io::Result<(ChecksummedFile, Arc<FileState>)> {
        ChecksummedFile::new(inner, checksums, None)
    }

    /// Returns a file for writing, and removes its stored checksums.
    pub(crate) fn writable(
        files: &Arc<dyn Files>,
        name: &str,
        inner: Box<dyn RandomAccessFile>,
    ) -> io::Result<(ChecksummedFile, Arc<FileState>)> {
        let checksums = load_checksums(&**files, name).unwrap_or_default();
        remove_checksums(&**files, name)?;
        ChecksummedFile::new(inner, checksums, Some(Location { files: files.clone(), name: name.to_owned() }))
    }

    fn new(
        inner: Box<dyn RandomAccessFile>,
        checksums: Vec<u64>,
        location: Option<Location>,
    ) -> io::Result<(ChecksummedFile, Arc<FileState>)> {
        // The file is doubled whenever it is full, so more than half of it was written.
        let used = AtomicU64::new(inner.len()? / 2);
        let file_state =
            Arc::new(FileState { used, checksums: RwLock::new(checksums), ..FileState::default() });
        Ok((ChecksummedFile { inner, file_state: file_state.clone(), location }, file_state))
    }

    fn checksums(&self) -> parking_lot::RwLockReadGuard<'_, Vec<u64>> {
        // Each change under the lock is a single assignment.
        self.file_state.checksums.read()
    }

    fn track_failure(&self, done: io::Result<()>) -> io::Result<()> {
        if done.is_err() {
            self.file_state.write_failed.store(true, Ordering::Release);
        }
        done
    }

    /// Passes every block that `bytes` at `offset` overlaps to `each`, in full.
    fn for_each_overlapping_block(
        &self,
        offset: u64,
        bytes: &[u8],
        mut each: impl FnMut(usize, &[u8]),
    ) -> io::Result<()> {
        let block = BLOCK_BYTES as u64;
        let (first, end) = (offset / block, (offset + bytes.len() as u64).div_ceil(block));
        for number in first..end {
            let from = number * block;
            let at = from.checked_sub(offset).and_then(|at| usize::try_from(at).ok());
            let number = usize::try_from(number).unwrap_or(usize::MAX);
            match at.and_then(|at| bytes.get(at..at + BLOCK_BYTES)) {
                Some(whole) => each(number, whole),
                None => {
                    let size = usize::try_from(self.inner.len()?.saturating_sub(from)).unwrap_or(BLOCK_BYTES);
                    let mut whole = vec![0; size.min(BLOCK_BYTES)];
                    self.inner.read(from, &mut whole)?;
                    each(number, &whole);
                }
            }
        }
        Ok(())
    }
}

impl RandomAccessFile for ChecksummedFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let checked = self.inner.read(offset, out).and_then(|()| {
            let (checksums, mut whole) = (self.checksums(), true);
            if !checksums.is_empty() {
                self.for_each_overlapping_block(offset, out, |number, block| {
                    whole &= checksum_matches(&checksums, number, block)
                })?;
            }
            Ok(whole)
        });
        match checked {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => {
                // The file is opened again before it is read again: the next read may succeed.
                self.file_state.read_failed.store(true, Ordering::Release);
                // redb would reject the whole file from now on, though one sector is lost.
                if !is_bad_sector(&error) {
                    self.file_state.read_error_reported.store(true, Ordering::Release);
                    return Err(error);
                }
            }
        }
        self.file_state.note_damaged();
        if offset == 0 {
            // Nothing can be found in the file without its header.
            self.file_state.read_error_reported.store(true, Ordering::Release);
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the first block is damaged"));
        }
        out.fill(0);
        if let Some(kind) = out.first_mut() {
            *kind = LEAF_PAGE_TAG;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.track_failure(self.inner.set_len(len))?;
        let blocks = usize::try_from(len).unwrap_or(usize::MAX).div_ceil(BLOCK_BYTES);
        self.file_state.checksums.write().truncate(blocks);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.track_failure(self.inner.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file_state.used.fetch_max(offset + data.len() as u64, Ordering::Relaxed);
        self.track_failure(self.inner.write(offset, data))?;
        let mut changed = Vec::new();
        self.for_each_overlapping_block(offset, data, |number, block| {
            changed.push((number, block_checksum(number, block)))
        })?;
        let mut checksums = self.file_state.checksums.write();
        for (number, checksum) in changed {
            if checksums.len() <= number {
                checksums.resize(number + 1, 0);
            }
            checksums[number] = checksum;
        }
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        // Checksums would make a file that redb has not closed cleanly look damaged.
        let has_failed = self.file_state.write_failed.load(Ordering::Acquire)
            || self.file_state.read_error_reported.load(Ordering::Acquire);
        let should_store = self.file_state.stores_checksums.load(Ordering::Acquire) && !has_failed;
        if let (Some(Location { files, name }), true) = (&self.location, should_store) {
            // Make the data durable before its checksums.
            self.inner.sync_data()?;
            match store(&**files, name, &self.checksums()) {
                // They are computed again when the file is next opened.
                Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                    tracing::warn!(%error, name, "no space for the checksums of a segment");
                    drop(files.remove(&checksums_name(name)));
                }
                stored => stored?,
            }
        }
        self.inner.close()
    }
}

/// A file with writes kept in memory, so that the file itself does not change.
#[derive(Debug)]
struct Overlay {
    inner: Box<dyn RandomAccessFile>,
    length: AtomicU64,
    /// The changed blocks, by number.
    written: Mutex<BTreeMap<u64, Vec<u8>>>,
}

impl RandomAccessFile for Overlay {
    fn len(&self) -> io::Result<u64> {
        Ok(self.length.load(Ordering::Acquire))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_base(offset, out)?;
        let end = offset + out.len() as u64;
        let written = self.written.lock();
        for (number, block) in written.range(offset / BLOCK_BYTES as u64..end.div_ceil(BLOCK_BYTES as u64)) {
            let at = number * BLOCK_BYTES as u64;
            let (from, to) = (at.max(offset), (at + BLOCK_BYTES as u64).min(end));
            let relative = |from: u64, base: u64| usize::try_from(from - base).unwrap_or(usize::MAX);
            out[relative(from, offset)..relative(to, offset)]
                .copy_from_slice(&block[relative(from, at)..relative(to, at)]);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.length.store(len, Ordering::Release);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut written = self.written.lock();
        let (mut at, mut data) = (offset, data);
        while !data.is_empty() {
            let (number, from) =
                (at / BLOCK_BYTES as u64, usize::try_from(at).unwrap_or(usize::MAX) % BLOCK_BYTES);
            let (piece, rest) = data.split_at(data.len().min(BLOCK_BYTES - from));
            let block = match written.entry(number) {
                Entry::Occupied(occupied) => occupied.into_mut(),
                Entry::Vacant(none) => {
                    let mut block = vec![0; BLOCK_BYTES];
                    self.read_base(number * BLOCK_BYTES as u64, &mut block)?;
                    none.insert(block)
                }
            };
            block[from..from + piece.len()].copy_from_slice(piece);
            (at, data) = (at + piece.len() as u64, rest);
        }
        Ok(())
    }
}

impl Overlay {
    /// Reads from the file itself; returns zeros after its end.
    fn read_base(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let available = usize::try_from(self.inner.len()?.saturating_sub(offset)).unwrap_or(out.len());
        let available = available.min(out.len());
        self.inner.read(offset, &mut out[..available])?;
        out[available..].fill(0);
        Ok(())
    }
}

/// Verifies a closed file without checksums with redb's own checks, and returns new checksums. `None` means
/// that it is damaged; redb cannot say where.
///
/// # Errors
/// Returns an error if the file cannot be read.
pub(crate) fn verify_and_compute(files: &dyn Files, name: &str) -> Result<Option<Vec<u64>>, StorageError> {
    let unusable = |error| explain_io_error(files.path(), error);
    let inner = files.open(name, false).map_err(unusable)?;
    let length = AtomicU64::new(inner.len().map_err(unusable)?);
    let overlay = Overlay { inner, length, written: Mutex::default() };
    match Builder::new()
        .set_cache_size(READ_BYTES)
        .set_check_integrity_on_open(true)
        .create_with_backend(RedbFile(overlay))
    {
        Ok(database) => drop(database),
        Err(DatabaseError::Storage(redb::StorageError::Io(error)))
            if error.kind() != io::ErrorKind::InvalidData && !is_bad_sector(&error) =>
        {
            return Err(unusable(error));
        }
        Err(_) => return Ok(None),
    }
    let mut checksums = Vec::new();
    let file = files.open(name, false).map_err(unusable)?;
    for_each_block(&*file, |number, block| checksums.push(block.map(|block| block_checksum(number, block))))
        .map_err(unusable)?;
    // With a sector that cannot be read, it is damaged too.
    Ok(checksums.into_iter().collect())
}

/// Like [`verify_and_compute`], and stores the checksums.
///
/// # Errors
/// Returns an error if the file cannot be read.
pub(crate) fn verify_and_store(files: &dyn Files, name: &str) -> Result<Option<Vec<u64>>, StorageError> {
    let checksums = verify_and_compute(files, name)?;
    if let Some(checksums) = &checksums
        && let Err(error) = store(files, name, checksums)
    {
        // They are computed again when the file is next opened.
        tracing::warn!(%error, name, "the checksums of a segment cannot be stored");
    }
    Ok(checksums)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_are_read_as_they_were_stored() {
        let checksums = vec![0, 7, u64::MAX];
        let bytes = encode(&checksums);
        assert_eq!(decode(&bytes).as_deref(), Some(checksums.as_slice()));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None, "byte {at}");
            assert_eq!(decode(&bytes[..at]), None, "cut at {at}");
        }
    }
}
