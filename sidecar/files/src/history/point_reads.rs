//! Reads single entries of one file, as the load of a stream does.

use crate::history::block::{Access, Pointer};
use crate::history::cache::OpenFile;
use crate::history::decompress::{Dictionary, with_content};
use crate::history::entries::find_entry;
use crate::history::error::Error;
use crate::history::frames::DividedBlock;
use crate::history::reader::FileReader;
use crate::history::records::BlockRecord;
use crate::history::table::Node;
use std::sync::Arc;
use synod_log::Index;
use synod_log::value::LogEntry;

/// The largest undivided block, as it is stored, that is decompressed without being cached. A larger one costs too much to
/// decompress twice.
const SMALL_BLOCK_BYTES: u64 = 4 << 10;
/// No divided block is larger.
const DIVIDED_BLOCK_BYTES: u64 = 40 << 10;

/// Reads entries by their indexes. It keeps what neighbouring entries share, so it is fastest for indexes that are in order.
pub struct PointReader<'a> {
    file: &'a FileReader,
    /// The leaf of the block index that had the last entry.
    leaf: Option<Arc<Node<BlockRecord>>>,
    descriptor: Option<Arc<OpenFile>>,
    dictionary: Option<Arc<Dictionary>>,
    buffer: Vec<u8>,
}

/// The result of a read that goes past the cache.
enum Uncached {
    Read(Option<LogEntry>),
    /// The block is better read through the cache.
    Declined,
}

impl FileReader {
    /// As [`PointReader::entry`], for a single entry.
    ///
    /// # Errors
    /// If a block is unreadable or damaged.
    pub fn entry(&self, index: Index) -> Result<Option<LogEntry>, Error> {
        PointReader::new(self).entry(index)
    }
}

impl PointReader<'_> {
    /// A reader of this file.
    pub fn new(file: &FileReader) -> PointReader<'_> {
        PointReader { file, leaf: None, descriptor: None, dictionary: None, buffer: Vec::new() }
    }

    /// The entry at an index, with buffers of its own; `None` if the file has none there.
    ///
    /// # Errors
    /// If a block is unreadable or damaged.
    pub fn entry(&mut self, index: Index) -> Result<Option<LogEntry>, Error> {
        let Some(record) = self.find_block(index)? else { return Ok(None) };
        if self.bypasses_cache(record.block) {
            match self.read_uncached(record, index) {
                Ok(Uncached::Read(found)) => return Ok(found),
                Ok(Uncached::Declined) | Err(Error::Evicted { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let block = self.file.read_entries(record.block, Access::Lookup)?;
        block.find(index).map_err(|error| self.file.blocks.damaged(error))
    }

    /// The block that has this index, or else the next one.
    fn find_block(&mut self, index: Index) -> Result<Option<BlockRecord>, Error> {
        let records = self.leaf.as_ref().map_or(&[][..], |leaf| &leaf.records);
        let position = records.partition_point(|record| record.last < index.0);
        // If no record of this leaf is before the index, an earlier leaf may have it.
        if let Some(record) = records.get(position).filter(|_| position > 0) {
            return Ok(Some(*record));
        }
        let Some(found) = self.file.seek_block(index)? else { return Ok(None) };
        let record = *found.record();
        self.leaf = Some(found.leaf);
        Ok(Some(record))
    }

    /// Most blocks of random loads would be evicted before their second use, so only one that was requested recently is cached.
    fn bypasses_cache(&self, block: Pointer) -> bool {
        let blocks = &self.file.blocks;
        let max_bytes = if blocks.has_dictionary() { DIVIDED_BLOCK_BYTES } else { SMALL_BLOCK_BYTES };
        !self.file.is_evicted() && block.length <= max_bytes && !blocks.note_request(block)
    }

    fn read_uncached(&mut self, record: BlockRecord, index: Index) -> Result<Uncached, Error> {
        let blocks = &self.file.blocks;
        let descriptor = match &mut self.descriptor {
            Some(descriptor) => descriptor,
            none => none.insert(blocks.open()?),
        };
        let stored = blocks.read_into(descriptor, record.block, &mut self.buffer)?;
        let (frame, dictionary) = match DividedBlock::parse(stored) {
            Some(divided) => {
                let dictionary = match &mut self.dictionary {
                    Some(dictionary) => dictionary,
                    none => none.insert(blocks.dictionary()?),
                };
                let frame = divided.frame_at(record.last - index.0).map_err(|error| blocks.damaged(error))?;
                (frame, Some(&**dictionary))
            }
            None if record.block.length <= SMALL_BLOCK_BYTES => (stored, None),
            None => return Ok(Uncached::Declined),
        };
        let found = with_content(frame, dictionary, |content| find_entry(content, index))
            .map_err(|error| blocks.damaged(error))?;
        found.map(Uncached::Read).map_err(|error| blocks.damaged(error))
    }
}
