//! Blocks of entries that are kept in memory, compressed as in a file.

use crate::history::block::{Block, COMPRESSION_LEVEL};
use crate::history::decompress::with_content;
use crate::history::entries::{EntryBlock, EntryBlockWriter, find_entry};
use std::io;
use std::sync::Arc;
use synod_log::Index;
use synod_log::value::LogEntry;
use zstd::bulk::Compressor;

/// Consecutive entries; clones share them.
#[derive(Clone, Debug)]
pub struct MemoryBlock {
    /// The index of the first entry.
    pub first: Index,
    /// The index of the last entry.
    pub last: Index,
    frame: Arc<[u8]>,
}

impl MemoryBlock {
    /// Compresses the entries that begin at index `first`.
    ///
    /// # Errors
    /// If zstd fails.
    pub fn compress(mut first: Index, entries: &[LogEntry]) -> io::Result<Vec<MemoryBlock>> {
        let mut compressor = Compressor::new(COMPRESSION_LEVEL)?;
        let (mut writer, mut blocks) = (EntryBlockWriter::default(), Vec::new());
        let mut entries = (first.0..).map(Index).zip(entries).peekable();
        while let Some((last, logged)) = entries.next() {
            writer.push(last, logged);
            if entries.peek().is_none_or(|(_, next)| !writer.has_room(&next.entry)) {
                blocks.push(MemoryBlock { first, last, frame: compressor.compress(&writer.take())?.into() });
                first = last.next();
            }
        }
        Ok(blocks)
    }

    /// The compressed size, in bytes.
    pub fn bytes(&self) -> usize {
        self.frame.len()
    }

    /// The entries at these indexes, up to the first one that the block does not have. Each has buffers of its own.
    pub fn entries_at(&self, indexes: &[Index]) -> Vec<LogEntry> {
        let count = indexes.iter().take_while(|index| (self.first..=self.last).contains(index)).count();
        let read = |content| match &indexes[..count] {
            [index] => Some(vec![find_entry(content, *index).ok()??]),
            indexes => {
                let block = EntryBlock::decode(content).ok()?;
                indexes.iter().map(|index| block.find(*index).ok()?).collect()
            }
        };
        with_content(&self.frame, read).ok().flatten().unwrap_or_default()
    }
}
