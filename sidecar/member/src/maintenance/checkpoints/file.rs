//! The file of one checkpoint, complete or in progress. All functions here block.
//!
//! ```text
//!  INDEX-DIGEST.checkpoint:  state | xxh3-64 of each block | footer      complete, synced, never changed
//!  INDEX-DIGEST.part:        the first bytes of the state                resumed after a cut or a restart
//!  unfinished-*:             the same, its digest not known yet          removed with its writer or at start
//!
//!  footer, little-endian:    magic 8 | index 8 | length 8 | SHA-256 32 | xxh3-64 of the checksums and fields
//! ```
//! A block is 1 MiB of the state; the last one may be shorter. A reader checks each block before it returns
//! it, so that a flipped bit is never served and the file need not be read as a whole first.

use crate::storage::is_bad_sector;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use synod_descriptors as descriptors;
use synod_files::store::{self, Folder, NewFile};
use synod_log::value::Checkpoint;
use synod_log::{Digest, Index};
use tokio::sync::OwnedMutexGuard;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

/// The unit of checksums and of messages, in bytes.
pub(super) const BLOCK_BYTES: u64 = 1 << 20;
const MAGIC: &[u8; 8] = b"SYNODCP1";
const FOOTER_BYTES: u64 = 64;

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
        store::is_same_file(&self.file, path)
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

/// Computes the checksums of a state's blocks.
#[derive(Default)]
struct BlockHasher {
    checksums: Vec<u8>,
    /// The current block, seeded with its number.
    block: Xxh3,
    block_length: usize,
}

impl BlockHasher {
    fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = to_usize(BLOCK_BYTES) - self.block_length;
            let (now, rest) = bytes.split_at(room.min(bytes.len()));
            self.block.update(now);
            self.block_length += now.len();
            if now.len() == room {
                self.end_block();
            }
            bytes = rest;
        }
    }

    fn end_block(&mut self) {
        self.checksums.extend_from_slice(&self.block.digest().to_le_bytes());
        self.block = Xxh3::with_seed((self.checksums.len() / 8) as u64);
        self.block_length = 0;
    }

    fn finish(mut self) -> Vec<u8> {
        if self.block_length > 0 {
            self.end_block();
        }
        self.checksums
    }
}

/// A checkpoint in progress. Everything is hashed as it is written.
pub(super) struct CheckpointWriter {
    file: NewFile,
    blocks: BlockHasher,
    /// The lock for writing a part. It is the last field, so that a failed part is removed before the next writer gets it.
    _write_lock: Option<WriteLock>,
}

impl CheckpointWriter {
    /// Creates a file that is removed with its writer.
    pub(super) fn temporary(folder: &Folder) -> io::Result<CheckpointWriter> {
        let file = descriptors::wait("a checkpoint", || NewFile::create(folder))?;
        Ok(CheckpointWriter { file, blocks: BlockHasher::default(), _write_lock: None })
    }

    /// Creates a part or resumes an existing one. It is cut to the state's `length`, which removes the checksums and the
    /// footer of a file that was complete except for its name.
    pub(super) fn resume(
        folder: &Folder,
        name: &str,
        length: u64,
        write_lock: WriteLock,
    ) -> io::Result<CheckpointWriter> {
        descriptors::wait("a checkpoint", || {
            let mut blocks = BlockHasher::default();
            let file = NewFile::resume(folder, name, length, |bytes| blocks.update(bytes))?;
            Ok(CheckpointWriter { file, blocks, _write_lock: Some(write_lock.clone()) })
        })
    }

    /// Length of the state so far, in bytes.
    pub(super) fn length(&self) -> u64 {
        self.file.hasher().length()
    }

    /// Appends the next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.blocks.update(bytes);
        self.file.push(bytes)
    }

    /// The digest of the bytes so far, which is the state's once all of them are written.
    pub(super) fn digest(&self) -> Digest {
        self.file.hasher().content().digest
    }

    /// Makes this the complete and durable checkpoint at `index`. A crash leaves either a part or the complete file.
    pub(super) fn finish(mut self, index: Index) -> io::Result<Checkpoint> {
        let checkpoint = Checkpoint { index, length: self.length(), digest: self.digest() };
        let name = FileId::of(&checkpoint);
        let checksums = self.blocks.finish();
        self.file.push(&checksums)?;
        self.file.push(&encode_footer(&name, checkpoint.length, &checksums))?;
        self.file.commit(&name.file(COMPLETE_EXTENSION))?;
        Ok(checkpoint)
    }

    /// Abandons the checkpoint and removes its file.
    pub(super) fn discard(self) {
        self.file.discard();
    }
}

/// Extension of a complete checkpoint's file.
pub(super) const COMPLETE_EXTENSION: &str = "checkpoint";
/// Extension of a part that can be resumed.
pub(super) const PART_EXTENSION: &str = "part";
/// Extension of a file that failed a checksum.
pub(super) const DAMAGED: &str = "damaged";

#[cfg(test)]
#[allow(clippy::cast_possible_truncation)]
mod tests {
    use super::*;
    use sha2::{Digest as _, Sha256};
    use std::fs::{self, OpenOptions};
    use std::path::PathBuf;

    fn state(length: usize) -> Vec<u8> {
        let mut number = 1_u64;
        let next = |_| {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(3);
            (number >> 56) as u8
        };
        (0..length).map(next).collect()
    }

    fn write(dir: &Path, bytes: &[u8]) -> (PathBuf, FileId) {
        let mut writer = CheckpointWriter::temporary(&Folder::new(dir, "")).unwrap();
        bytes.chunks(700_001).for_each(|chunk| writer.push(chunk).unwrap());
        let checkpoint = writer.finish(Index(7)).unwrap();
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

    /// docs: reference/reliability.md, fault 4, for checkpoints: a flipped bit is detected wherever it is, never served.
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
        let folder = Folder::new(dir.path(), "");
        let part = dir.path().join("x.part");
        let write_lock: WriteLock = Arc::new(Arc::new(tokio::sync::Mutex::new(())).try_lock_owned().unwrap());
        let resume =
            |length| CheckpointWriter::resume(&folder, "x.part", length, write_lock.clone()).unwrap();
        for stop in [0, 10, BLOCK_BYTES as usize, bytes.len()] {
            let mut writer = resume(length);
            let from = writer.length() as usize;
            writer.push(&bytes[from..stop]).unwrap();
        }
        fs::write(&part, [&bytes[..], b"some of a footer"].concat()).unwrap();
        let writer = resume(length);
        let checkpoint = writer.finish(Index(3)).unwrap();
        let name = FileId::of(&checkpoint);
        assert!(read(&dir.path().join(name.file(COMPLETE_EXTENSION)), &name).unwrap() == bytes);
        let mut writer = resume(length);
        writer.push(b"wrong").unwrap();
        writer.discard();
        drop(CheckpointWriter::temporary(&folder).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
