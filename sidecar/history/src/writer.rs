//! Writes a file in one pass over its entries.

use crate::block::{BlockWriter, WriteCheck};
use crate::entries::EntryBlockWriter;
use crate::error::Error;
use crate::folder::Import;
use crate::footer::Footer;
use crate::postings::write_postings;
use crate::rows::BlockRow;
use crate::sorter::{Scratch, Sorter};
use crate::table::Table;
use std::path::Path;
use std::sync::Arc;
use synod_index::Posting;
use synod_log::Index;
use synod_log::history::{Content, Range, StreamSummary};
use synod_log::value::{Entry, LogEntry};

/// The resources of a writer. They do not affect the file's bytes.
#[derive(Clone)]
pub struct WriteOptions {
    /// Memory for sorting the postings, and as much for the streams. More rows go to a scratch file.
    pub sort_bytes: usize,
    /// Whether the write may continue.
    pub check: WriteCheck,
}

impl Default for WriteOptions {
    fn default() -> WriteOptions {
        WriteOptions { sort_bytes: 4 << 20, check: Arc::new(|| Ok(())) }
    }
}

/// A file that is being written. It must be dropped after an error, which leaves nothing on the disk.
pub struct FileWriter {
    range: Range,
    last: Index,
    out: BlockWriter<Import>,
    block: EntryBlockWriter,
    scratch: Scratch,
    blocks: Sorter<BlockRow>,
    postings: Sorter<Posting>,
    streams: Sorter<StreamSummary>,
    types: Sorter<StreamSummary>,
}

impl FileWriter {
    /// Begins the file of a range.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(data_dir: &Path, range: Range, options: WriteOptions) -> Result<FileWriter, Error> {
        let WriteOptions { sort_bytes, check } = options;
        Ok(FileWriter {
            range,
            last: range.after,
            out: BlockWriter::new(Import::create(data_dir)?, data_dir, check.clone())?,
            block: EntryBlockWriter::default(),
            scratch: Scratch::new(data_dir, check),
            blocks: Sorter::new(sort_bytes / 8),
            postings: Sorter::new(sort_bytes),
            streams: Sorter::new(sort_bytes),
            types: Sorter::new(sort_bytes / 8),
        })
    }

    /// Adds the next entry.
    ///
    /// # Errors
    /// If the disk or the check fails.
    ///
    /// # Panics
    /// If the index is out of order, or outside of the range.
    pub fn push(&mut self, index: Index, logged: &LogEntry) -> Result<(), Error> {
        assert!(
            self.last < index && index <= self.range.through,
            "{index} after {} in {:?}",
            self.last,
            self.range
        );
        self.last = index;
        if !self.block.has_room(&logged.entry) {
            self.end_block()?;
        }
        self.block.push(index, logged);
        if logged.entry.has_fields() { self.add_to_tables(index, &logged.entry) } else { Ok(()) }
    }

    fn add_to_tables(&mut self, index: Index, entry: &Entry) -> Result<(), Error> {
        let scratch = &mut self.scratch;
        let (entries, tombstone) = if entry.is_tombstone() { (0, index) } else { (1, Index(0)) };
        let row = |name: &str| StreamSummary { tag: name.to_owned(), entries, last: index, tombstone };
        entry
            .terms()
            .try_for_each(|term| self.postings.push(Posting { term: term.0, index: index.0 }, scratch))?;
        entry.tags().try_for_each(|tag| self.streams.push(row(tag), scratch))?;
        entry.event_type().map_or(Ok(()), |name| self.types.push(row(name), scratch))
    }

    fn end_block(&mut self) -> Result<(), Error> {
        if self.block.is_empty() {
            return Ok(());
        }
        let row = BlockRow { last: self.block.last.0, block: self.out.append(&self.block.take())? };
        self.blocks.push(row, &mut self.scratch)
    }

    /// Writes the tables, and makes the file durable under its name.
    ///
    /// # Errors
    /// If the disk or the check fails.
    pub fn finish(mut self) -> Result<Content, Error> {
        self.end_block()?;
        let (out, scratch) = (&mut self.out, &mut self.scratch);
        let data_bytes = out.offset;
        let blocks = Table::write(self.blocks.finish(scratch)?, out)?;
        let (postings, filters) = write_postings(self.postings.finish(scratch)?, out)?;
        let streams = Table::write(self.streams.finish(scratch)?, out)?;
        let types = Table::write(self.types.finish(scratch)?, out)?;
        drop(self.scratch);
        let footer = Footer { range: self.range, data_bytes, blocks, postings, filters, streams, types };
        out.file.push(&footer.encode(out.offset))?;
        self.out.file.persist()
    }
}
