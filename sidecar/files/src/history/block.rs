//! Blocks: the unit of compression, of checksums and of reads.
//!
//! ```text
//!   block   a zstd frame, or several small ones | its xxh3-64, seeded with the block's offset (8)
//! ```
//! A file may have a seed of its own, which is combined with each offset. That of a history file is 0.

use crate::history::cache::{BlockKey, Cache, OpenFile, Pool};
use crate::history::decompress::{Dictionary, decompress};
use crate::history::error::Error;
use crate::history::frames::{DividedBlock, MAX_BYTES};
use bytes::Bytes;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use synod_log::encoding::{DecodeError, Reader, Writer};
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zstd::bulk::Compressor;
use zstd::dict::DecoderDictionary;

/// Every member compresses every entry, so speed counts for more than size.
pub(crate) const COMPRESSION_LEVEL: i32 = 1;
/// Bytes between two calls of a [`WriteCheck`].
const CHECK_BYTES: u64 = 256 << 10;
/// Approximate memory of a dictionary: its content, and the tables that zstd derives from it.
const DICTIONARY_MEMORY: usize = 36 << 10;

/// Called before a writer's first block and then every 256 KiB. An error, such as a lack of space, ends the write.
pub type WriteCheck = Arc<dyn Fn() -> io::Result<()> + Send + Sync>;

/// Where a block is in its file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pointer {
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

impl Pointer {
    pub(crate) fn bytes(self) -> std::ops::Range<u64> {
        self.offset..self.offset.saturating_add(self.length.min(MAX_BYTES))
    }

    pub(crate) fn write(self, w: &mut Writer) {
        w.varint(self.offset);
        w.varint(self.length);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Pointer, DecodeError> {
        Ok(Pointer { offset: r.varint()?, length: r.varint()? })
    }
}

/// The decoded content of a block.
pub(crate) trait Block: Sized + Send + Sync + 'static {
    const POOL: Pool = Pool::Tables;

    fn decode(bytes: Bytes) -> Result<Self, DecodeError>;
    /// Approximate memory, in bytes.
    fn memory(&self) -> usize;
}

impl Block for Dictionary {
    fn decode(bytes: Bytes) -> Result<Dictionary, DecodeError> {
        let prepared = DecoderDictionary::try_copy(&bytes);
        prepared.map(Dictionary).map_err(|error| DecodeError::Malformed(error.to_string()))
    }

    fn memory(&self) -> usize {
        DICTIONARY_MEMORY
    }
}

/// Whether a block that is read enters the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Lookup,
    /// It does not, because a scan would evict everything else.
    Scan,
}

/// Appends blocks to a file.
pub(crate) struct BlockWriter<W> {
    pub(crate) file: W,
    pub(crate) offset: u64,
    pub(crate) seed: u64,
    data_dir: PathBuf,
    compressor: Compressor<'static>,
    check: WriteCheck,
    next_check: u64,
}

impl<W: Write> BlockWriter<W> {
    pub(crate) fn new(file: W, data_dir: &Path, check: WriteCheck) -> Result<BlockWriter<W>, Error> {
        let compressor = Compressor::new(COMPRESSION_LEVEL).map_err(|error| Error::io(data_dir, error))?;
        Ok(BlockWriter {
            file,
            offset: 0,
            seed: 0,
            data_dir: data_dir.to_owned(),
            compressor,
            check,
            next_check: 0,
        })
    }

    pub(crate) fn append(&mut self, content: &[u8]) -> Result<Pointer, Error> {
        let compressed =
            self.compressor.compress(content).map_err(|error| Error::io(&self.data_dir, error))?;
        self.append_compressed(compressed)
    }

    pub(crate) fn append_compressed(&mut self, block: Vec<u8>) -> Result<Pointer, Error> {
        self.try_append(block).map_err(|error| Error::io(&self.data_dir, error))
    }

    fn try_append(&mut self, mut block: Vec<u8>) -> io::Result<Pointer> {
        if self.offset >= self.next_check {
            (self.check)()?;
            self.next_check = self.offset + CHECK_BYTES;
        }
        block.extend(checksum(&block, self.seed ^ self.offset));
        self.file.write_all(&block)?;
        let pointer = Pointer { offset: self.offset, length: block.len() as u64 };
        self.offset += pointer.length;
        Ok(pointer)
    }
}

pub(crate) fn checksum(bytes: &[u8], seed: u64) -> [u8; 8] {
    xxh3_64_with_seed(bytes, seed).to_le_bytes()
}

/// The bytes before their checksum, if that is right.
fn strip_checksum(bytes: &[u8], seed: u64) -> Option<&[u8]> {
    let (content, stored) = bytes.split_last_chunk()?;
    (*stored == checksum(content, seed)).then_some(content)
}

/// Reads the blocks of one file. Only the cache holds its descriptor.
#[derive(Debug)]
pub(crate) struct BlockReader {
    path: PathBuf,
    id: u64,
    seed: u64,
    cache: Cache,
    /// What remains after an eviction. Each read checks for that, because an eviction or a recall may replace the file at any time.
    pub(crate) tables: OnceLock<Pointer>,
    /// Set if the file has divided blocks.
    pub(crate) dictionary_block: OnceLock<Pointer>,
}

impl BlockReader {
    pub(crate) fn new(path: PathBuf, cache: &Cache) -> Arc<BlockReader> {
        BlockReader::with_seed(path, cache, 0)
    }

    pub(crate) fn with_seed(path: PathBuf, cache: &Cache, seed: u64) -> Arc<BlockReader> {
        Arc::new(BlockReader {
            path,
            id: cache.new_file_id(),
            seed,
            cache: cache.clone(),
            tables: OnceLock::new(),
            dictionary_block: OnceLock::new(),
        })
    }

    pub(crate) fn damaged(&self, why: impl ToString) -> Error {
        Error::damaged(&self.path, why)
    }

    pub(crate) fn evicted(&self) -> Error {
        Error::Evicted { file: self.path.clone() }
    }

    pub(crate) fn open(&self) -> Result<Arc<OpenFile>, Error> {
        self.cache.open(self.id, &self.path).map_err(|error| Error::of_read(&self.path, error))
    }

    fn read_at(&self, open: &OpenFile, Pointer { offset, length }: Pointer) -> Result<Bytes, Error> {
        let mut bytes = vec![0; length.min(MAX_BYTES) as usize];
        open.file.read_exact_at(&mut bytes, offset).map_err(|error| Error::of_read(&self.path, error))?;
        Ok(bytes.into())
    }

    /// Returns the last bytes without their checksum, and the file's length on the disk.
    pub(crate) fn read_footer(&self, length: u64) -> Result<(Bytes, u64), Error> {
        let open = self.open()?;
        let offset = open.length.checked_sub(length).ok_or_else(|| self.damaged("it is too short"))?;
        let stored = self.read_at(&open, Pointer { offset, length })?;
        let bytes = strip_checksum(&stored, self.seed).map(|footer| stored.slice_ref(footer));
        Ok((bytes.ok_or_else(|| self.damaged("its footer fails its checksum"))?, open.length))
    }

    /// The block's offset in what remains of the file.
    fn offset_of(&self, open: &OpenFile, pointer: Pointer) -> Result<u64, Error> {
        let evicted =
            self.tables.get().filter(|tables| tables.length == open.length).map_or(0, |tables| tables.offset);
        pointer.offset.checked_sub(evicted).ok_or_else(|| self.evicted())
    }

    fn verify<'a>(&self, pointer: Pointer, stored: &'a [u8]) -> Result<&'a [u8], Error> {
        strip_checksum(stored, self.seed ^ pointer.offset)
            .ok_or_else(|| self.damaged(format!("the block at byte {} fails its checksum", pointer.offset)))
    }

    pub(crate) fn read<T: Block>(&self, pointer: Pointer, access: Access) -> Result<Arc<T>, Error> {
        self.decode(pointer, access, || {
            let open = self.open()?;
            self.read_at(&open, Pointer { offset: self.offset_of(&open, pointer)?, ..pointer })
        })
    }

    /// Reads and verifies a block without the cache, and returns it as it is stored.
    pub(crate) fn read_into<'a>(
        &self,
        open: &OpenFile,
        pointer: Pointer,
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], Error> {
        buffer.resize(pointer.length.min(MAX_BYTES) as usize, 0);
        let offset = self.offset_of(open, pointer)?;
        open.file.read_exact_at(buffer, offset).map_err(|error| Error::of_read(&self.path, error))?;
        self.verify(pointer, buffer)
    }

    /// Records a request for a block of entries, and returns whether it is cached or was requested recently.
    pub(crate) fn note_request(&self, pointer: Pointer) -> bool {
        self.cache.admits(BlockKey { file: self.id, offset: pointer.offset })
    }

    pub(crate) fn has_dictionary(&self) -> bool {
        self.dictionary_block.get().is_some()
    }

    pub(crate) fn dictionary(&self) -> Result<Arc<Dictionary>, Error> {
        let pointer = self.dictionary_block.get().ok_or_else(|| self.damaged("it lacks its dictionary"))?;
        self.read(*pointer, Access::Lookup)
    }

    /// The content of a verified block.
    fn decompress(&self, stored: &[u8], pool: Pool) -> Result<Vec<u8>, Error> {
        let content = match (pool, DividedBlock::parse(stored)) {
            (Pool::Entries, Some(divided)) => decompress(divided.frames, Some(&*self.dictionary()?)),
            _ => decompress(stored, None),
        };
        content.map_err(|error| self.damaged(error))
    }

    /// Returns a block from the cache, or else from its `stored` bytes.
    pub(crate) fn decode<T: Block>(
        &self,
        pointer: Pointer,
        access: Access,
        stored: impl FnOnce() -> Result<Bytes, Error>,
    ) -> Result<Arc<T>, Error> {
        let key = BlockKey { file: self.id, offset: pointer.offset };
        if let Some(block) = self.cache.get(T::POOL, key) {
            return Ok(block);
        }
        let content = self.decompress(self.verify(pointer, &stored()?)?, T::POOL)?;
        let block = Arc::new(T::decode(content.into()).map_err(|error| self.damaged(error))?);
        if access == Access::Lookup {
            self.cache.insert(T::POOL, key, block.clone(), block.memory());
        }
        Ok(block)
    }
}

impl Drop for BlockReader {
    fn drop(&mut self) {
        self.cache.close(self.id);
    }
}
