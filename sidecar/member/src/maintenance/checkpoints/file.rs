//! The file of one checkpoint, complete or in progress. All functions here block.
//!
//! ```text
//!  INDEX-DIGEST.checkpoint:  state | xxh3-64 of each block | footer      complete, synced, never changed
//!  INDEX-DIGEST.part:        the first bytes of the state                resumed after a cut or a restart
//!  N.tmp:                    the same, its digest not known yet          removed with its writer or at start
//!
//!  footer, little-endian:    magic 8 | index 8 | length 8 | SHA-256 32 | xxh3-64 of the checksums and fields
//! ```
//! A block is 1 MiB of the state; the last one may be shorter. A reader checks each block before it returns
//! it, so that a flipped bit is never served and the file need not be read as a whole first.

use crate::storage::is_bad_sector;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::value::Checkpoint;
use synod_log::{Digest, Index};
use synod_net::runtime::descriptors;
use tokio::sync::OwnedMutexGuard;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

/// The unit of checksums and of messages, in bytes.
pub(super) const BLOCK_BYTES: u64 = 1 << 20;
const MAGIC: &[u8; 8] = b"SYNODCP1";
const FOOTER_BYTES: u64 = 64;
/// Bytes written between two syncs: syncing a whole state at once would delay the log's own syncs for long.
const SYNC_INTERVAL_BYTES: u64 = 16 << 20;

/// An exclusive lock on writing the file of one checkpoint. The writer holds it as well, because
/// its thread continues when the caller that waits for it goes away.
pub(super) type WriteLock = Arc<OwnedMutexGuard<()>>;

/// The index and digest that identify a checkpoint's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FileId {
    pub(super) index: Index,
    pub(super) digest: [u8; 32],
}

impl FileId {
    pub(super) fn of(checkpoint: &Checkpoint) -> FileId {
        FileId { index: checkpoint.index, digest: checkpoint.digest.0 }
    }

    /// Parses what [`FileId::file`] wrote: the name and its extension.
    pub(super) fn parse(file: &str) -> Option<(FileId, &str)> {
        let (name, kind) = file.split_once('.')?;
        let (index, digest) = name.split_once('-')?;
        let name = FileId { index: Index(index.parse().ok()?), digest: digest.parse::<Digest>().ok()?.0 };
        (name.file(kind) == file).then_some((name, kind))
    }

    pub(super) fn file(&self, kind: &str) -> String {
        format!("{:020}-{}.{kind}", self.index.0, Digest(self.digest))
    }
}

/// Reasons why a checkpoint's file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("its footer fails its checksum, or belongs to another file")]
    Footer,
    #[error("block {0} fails its checksum")]
    Block(u64),
}

impl ReadError {
    /// Whether the data on disk is wrong, rather than unreachable.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            ReadError::Footer | ReadError::Block(_) => true,
            ReadError::Io(error) => error.kind() == ErrorKind::UnexpectedEof || is_bad_sector(error),
        }
    }
}

/// A complete checkpoint, open for reading.
#[derive(Debug)]
pub(super) struct CheckpointReader {
    file: File,
    length: u64,
    checksums: Vec<u64>,
}

impl CheckpointReader {
    /// Opens a file and checks its footer. The blocks are checked when they are read.
    pub(super) fn open(path: &Path, name: &FileId) -> Result<CheckpointReader, ReadError> {
        let file = descriptors::wait("a checkpoint", || File::open(path))?;
        let size = file.metadata()?.len();
        let start = size.checked_sub(FOOTER_BYTES).ok_or(ReadError::Footer)?;
        let mut footer = [0; FOOTER_BYTES as usize];
        file.read_exact_at(&mut footer, start)?;
        let length = u64::from_le_bytes(footer[16..24].try_into().map_err(|_| ReadError::Footer)?);
        let blocks = length.div_ceil(BLOCK_BYTES);
        let checksums_bytes = blocks.checked_mul(8).ok_or(ReadError::Footer)?;
        if length.checked_add(checksums_bytes).and_then(|n| n.checked_add(FOOTER_BYTES)) != Some(size) {
            return Err(ReadError::Footer);
        }
        let mut checksums = vec![0; usize::try_from(checksums_bytes).map_err(|_| ReadError::Footer)?];
        file.read_exact_at(&mut checksums, length)?;
        if encode_footer(name, length, &checksums) != footer {
            return Err(ReadError::Footer);
        }
        let (checksums, _) = checksums.as_chunks();
        let checksums = checksums.iter().map(|sum| u64::from_le_bytes(*sum)).collect();
        Ok(CheckpointReader { file, length, checksums })
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Whether this is the file that is at `path` now.
    pub(super) fn is_same_file(&self, path: &Path) -> bool {
        let same = |here: &fs::Metadata, there: &fs::Metadata| {
            (here.dev(), here.ino()) == (there.dev(), there.ino())
        };
        let both = self.file.metadata().and_then(|here| Ok(same(&here, &fs::metadata(path)?)));
        both.unwrap_or(false)
    }

    /// Returns the bytes from `offset` to the end of its block, checked; empty at the end of the state.
    pub(super) fn read(&self, offset: u64) -> Result<Bytes, ReadError> {
        if offset >= self.length {
            return Ok(Bytes::new());
        }
        let number = offset / BLOCK_BYTES;
        let start = number * BLOCK_BYTES;
        let mut block = vec![0; to_usize((self.length - start).min(BLOCK_BYTES))];
        self.file.read_exact_at(&mut block, start)?;
        let sum = usize::try_from(number).ok().and_then(|number| self.checksums.get(number));
        if sum != Some(&xxh3_64_with_seed(&block, number)) {
            return Err(ReadError::Block(number));
        }
        Ok(Bytes::from(block).slice(to_usize(offset - start)..))
    }
}

/// The lengths here are at most a block, which any memory can address.
fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn encode_footer(name: &FileId, length: u64, checksums: &[u8]) -> [u8; FOOTER_BYTES as usize] {
    let mut footer = [0; FOOTER_BYTES as usize];
    footer[..8].copy_from_slice(MAGIC);
    footer[8..16].copy_from_slice(&name.index.0.to_le_bytes());
    footer[16..24].copy_from_slice(&length.to_le_bytes());
    footer[24..56].copy_from_slice(&name.digest);
    let mut hash = Xxh3::new();
    hash.update(checksums);
    hash.update(&footer[..56]);
    footer[56..].copy_from_slice(&hash.digest().to_le_bytes());
    footer
}

/// A checkpoint in progress. Everything is hashed as it is written.
pub(super) struct CheckpointWriter {
    file: File,
    path: PathBuf,
    length: u64,
    synced: u64,
    digest: Sha256,
    checksums: Vec<u8>,
    block: Xxh3,
    /// The file is removed when this is dropped, because no later writer could resume it.
    temporary: bool,
    /// The lock for writing a part.
    _write_lock: Option<WriteLock>,
}

impl Drop for CheckpointWriter {
    fn drop(&mut self) {
        if self.temporary {
            // A file that stays is removed at the next start.
            drop(fs::remove_file(&self.path));
        }
    }
}

impl CheckpointWriter {
    /// Creates a file that is removed with its writer.
    pub(super) fn temporary(path: PathBuf) -> io::Result<CheckpointWriter> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true);
        let file = descriptors::wait("a checkpoint", || options.open(&path))?;
        Ok(CheckpointWriter::new(file, path, None))
    }

    /// Creates a part or resumes an existing one, which is cut to the state's `length`.
    pub(super) fn resume(path: PathBuf, length: u64, write_lock: WriteLock) -> io::Result<CheckpointWriter> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = descriptors::wait("a checkpoint", || options.open(&path))?;
        if file.metadata()?.len() > length {
            // This removes the end of a file that was complete except for its name.
            file.set_len(length)?;
        }
        let mut writer = CheckpointWriter::new(file, path, Some(write_lock));
        let mut buffer = vec![0; to_usize(BLOCK_BYTES)];
        loop {
            let count = writer.file.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            writer.hash_bytes(&buffer[..count]);
        }
        writer.synced = writer.length;
        writer.file.seek(SeekFrom::Start(writer.length))?;
        Ok(writer)
    }

    fn new(file: File, path: PathBuf, write_lock: Option<WriteLock>) -> CheckpointWriter {
        let (digest, block, temporary) = (Sha256::new(), Xxh3::with_seed(0), write_lock.is_none());
        CheckpointWriter {
            file,
            path,
            length: 0,
            synced: 0,
            digest,
            checksums: Vec::new(),
            block,
            temporary,
            _write_lock: write_lock,
        }
    }

    /// Length of the state so far, in bytes.
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    fn hash_bytes(&mut self, mut bytes: &[u8]) {
        self.digest.update(bytes);
        while !bytes.is_empty() {
            let length_in_block = to_usize(BLOCK_BYTES - self.length % BLOCK_BYTES).min(bytes.len());
            let (now, rest) = bytes.split_at(length_in_block);
            self.block.update(now);
            self.length += now.len() as u64;
            if self.length.is_multiple_of(BLOCK_BYTES) {
                self.end_block();
            }
            bytes = rest;
        }
    }

    fn end_block(&mut self) {
        self.checksums.extend_from_slice(&self.block.digest().to_le_bytes());
        self.block = Xxh3::with_seed((self.checksums.len() / 8) as u64);
    }

    /// Appends the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.hash_bytes(bytes);
        if self.length - self.synced >= SYNC_INTERVAL_BYTES {
            // The part must not be resumed, for the reason given in `finish`.
            self.file.sync_data().inspect_err(|_| self.temporary = true)?;
            self.synced = self.length;
        }
        Ok(())
    }

    /// The digest of the bytes so far, which is the state's once all of them are written.
    pub(super) fn digest(&self) -> Digest {
        Digest(self.digest.clone().finalize().into())
    }

    /// Makes this the complete checkpoint at `index` in `dir`: syncs it, renames it, then syncs the
    /// directory. A crash leaves either a part or the complete file.
    pub(super) fn finish(mut self, dir: &Path, index: Index) -> io::Result<Checkpoint> {
        // After a failed sync the kernel marks the pages as clean, although the disk may not have them: a part that
        // was resumed then would seem durable. So it is removed, whatever fails.
        self.temporary = true;
        let checkpoint = Checkpoint { index, length: self.length, digest: self.digest() };
        let name = FileId::of(&checkpoint);
        if !self.length.is_multiple_of(BLOCK_BYTES) {
            self.end_block();
        }
        let footer = encode_footer(&name, self.length, &self.checksums);
        self.file.write_all(&self.checksums)?;
        self.file.write_all(&footer)?;
        self.file.sync_all()?;
        let complete = dir.join(name.file(COMPLETE_EXTENSION));
        fs::rename(&self.path, &complete)?;
        self.temporary = false;
        // A file that a crash could still remove must not count as durable for the next reader.
        sync_dir(dir).inspect_err(|_| drop(fs::remove_file(&complete)))?;
        Ok(checkpoint)
    }

    /// Abandons the checkpoint and removes its file.
    pub(super) fn discard(mut self) {
        self.temporary = true;
    }
}

/// Extension of a complete checkpoint's file.
pub(super) const COMPLETE_EXTENSION: &str = "checkpoint";
/// Extension of a part that can be resumed.
pub(super) const PART_EXTENSION: &str = "part";
/// Extension of a file whose state has no known digest yet.
pub(super) const TEMPORARY_EXTENSION: &str = "tmp";
/// Extension of a file that failed a checksum.
pub(super) const DAMAGED: &str = "damaged";

/// Makes the names in a directory durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    descriptors::wait("the directory", || File::open(dir))?.sync_all()
}

/// Removes a file; succeeds if it does not exist.
pub(super) fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[allow(clippy::cast_possible_truncation)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn state(length: usize) -> Vec<u8> {
        let mut number = 1_u64;
        let next = |_| {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(3);
            (number >> 56) as u8
        };
        (0..length).map(next).collect()
    }

    fn write(dir: &Path, bytes: &[u8]) -> (PathBuf, FileId) {
        let mut writer = CheckpointWriter::temporary(dir.join("1.tmp")).unwrap();
        bytes.chunks(700_001).for_each(|chunk| writer.push(chunk).unwrap());
        let checkpoint = writer.finish(dir, Index(7)).unwrap();
        let name = FileId::of(&checkpoint);
        assert_eq!(checkpoint.length, bytes.len() as u64);
        assert_eq!(checkpoint.digest.0, <[u8; 32]>::from(Sha256::digest(bytes)));
        (dir.join(name.file(COMPLETE_EXTENSION)), name)
    }

    fn read(path: &Path, name: &FileId) -> Result<Vec<u8>, ReadError> {
        let reader = CheckpointReader::open(path, name)?;
        let mut all = Vec::new();
        loop {
            let more = reader.read(all.len() as u64)?;
            if more.is_empty() {
                return Ok(all);
            }
            all.extend_from_slice(&more);
        }
    }

    #[test]
    fn write_and_read_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        for length in
            [0, 1, BLOCK_BYTES as usize - 1, BLOCK_BYTES as usize, BLOCK_BYTES as usize + 1, 3 << 20]
        {
            let bytes = state(length);
            let (path, name) = write(dir.path(), &bytes);
            assert!(read(&path, &name).unwrap() == bytes, "{length}");
            assert_eq!(
                FileId::parse(path.file_name().unwrap().to_str().unwrap()),
                Some((name, COMPLETE_EXTENSION))
            );
            let middle = CheckpointReader::open(&path, &name).unwrap().read(length as u64 / 2).unwrap();
            assert!(bytes[length / 2..].starts_with(&middle));
        }
        assert_eq!(FileId::parse("7-00.checkpoint"), None);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 6);
    }

    /// docs: reliability.md, fault 4, for checkpoints: a flipped bit is detected wherever it is, never served.
    #[test]
    fn a_flipped_byte_is_never_served() {
        let dir = tempfile::tempdir().unwrap();
        let bytes = state(BLOCK_BYTES as usize + 1_000);
        let (path, name) = write(dir.path(), &bytes);
        let size = fs::metadata(&path).unwrap().len();
        let offsets = (0..size).step_by(50_021).chain(BLOCK_BYTES + 1_000..size);
        let file = OpenOptions::new().read(true).write(true).open(&path).unwrap();
        for offset in offsets {
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset).unwrap();
            file.write_all_at(&[byte[0] ^ 16], offset).unwrap();
            let error = read(&path, &name).unwrap_err();
            assert!(error.is_damage(), "byte {offset}: {error}");
            file.write_all_at(&byte, offset).unwrap();
        }
        assert!(read(&path, &name).unwrap() == bytes);
        let other = FileId { index: Index(8), ..name };
        assert!(matches!(CheckpointReader::open(&path, &other), Err(ReadError::Footer)));
        file.set_len(size - 1).unwrap();
        assert!(matches!(CheckpointReader::open(&path, &name), Err(ReadError::Footer)));
    }

    /// A part can be resumed, also when it was complete except for its name.
    #[test]
    fn part_is_resumed() {
        let dir = tempfile::tempdir().unwrap();
        let bytes = state(2 * BLOCK_BYTES as usize + 5);
        let length = bytes.len() as u64;
        let part = dir.path().join("x.part");
        let write_lock: WriteLock = Arc::new(Arc::new(tokio::sync::Mutex::new(())).try_lock_owned().unwrap());
        let resume = |length| CheckpointWriter::resume(part.clone(), length, write_lock.clone()).unwrap();
        for stop in [0, 10, BLOCK_BYTES as usize, bytes.len()] {
            let mut writer = resume(length);
            let from = writer.length() as usize;
            writer.push(&bytes[from..stop]).unwrap();
        }
        fs::write(&part, [&bytes[..], b"some of a footer"].concat()).unwrap();
        let writer = resume(length);
        let checkpoint = writer.finish(dir.path(), Index(3)).unwrap();
        let name = FileId::of(&checkpoint);
        assert!(read(&dir.path().join(name.file(COMPLETE_EXTENSION)), &name).unwrap() == bytes);
        let mut writer = resume(length);
        writer.push(b"wrong").unwrap();
        writer.discard();
        drop(CheckpointWriter::temporary(dir.path().join("2.tmp")).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
