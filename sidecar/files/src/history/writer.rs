//! Writes a file in one pass over its entries.

use crate::history::block::{BlockWriter, WriteCheck};
use crate::history::entries::EntryBlockWriter;
use crate::history::error::Error;
use crate::history::folder::Import;
use crate::history::footer::{FOOTER_BYTES, Footer};
use crate::history::postings::write_postings;
use crate::history::records::{BlockRecord, TimeRecord, TombstoneRecord};
use crate::history::sorter::{Scratch, Sorter};
use crate::history::table::Table;
use crate::index::Posting;
use std::path::Path;
use std::sync::Arc;
use synod_log::Index;
use synod_log::history::{Content, Layout, Range, StreamSummary};
use synod_log::query::TermHasher;
use synod_log::value::{Entry, LogEntry};

/// The resources of a writer. They do not affect the file's bytes.
#[derive(Clone)]
pub struct WriteOptions {
    /// Memory for sorting the postings, and as much for the streams. More records go to a scratch file.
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
    hasher: TermHasher,
    last: Index,
    out: BlockWriter<Import>,
    block: EntryBlockWriter,
    scratch: Scratch,
    blocks: Sorter<BlockRecord>,
    postings: Sorter<Posting>,
    streams: Sorter<StreamSummary>,
    types: Sorter<StreamSummary>,
    times: Sorter<TimeRecord>,
    /// The record of the last entry, which the next one may extend.
    time: Option<TimeRecord>,
    tombstones: Sorter<TombstoneRecord>,
}

impl FileWriter {
    /// Begins the file of a range.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(
        data_dir: &Path,
        range: Range,
        hasher: TermHasher,
        options: WriteOptions,
    ) -> Result<FileWriter, Error> {
        let WriteOptions { sort_bytes, check } = options;
        Ok(FileWriter {
            range,
            hasher,
            last: range.after,
            out: BlockWriter::new(Import::create(data_dir)?, data_dir, check.clone())?,
            block: EntryBlockWriter::default(),
            scratch: Scratch::new(data_dir, check),
            blocks: Sorter::new(sort_bytes / 8),
            postings: Sorter::new(sort_bytes),
            streams: Sorter::new(sort_bytes),
            types: Sorter::new(sort_bytes / 8),
            times: Sorter::new(sort_bytes / 8),
            time: None,
            tombstones: Sorter::new(sort_bytes / 8),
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
        let previous = self.time.replace(TimeRecord { last: index, time: logged.time });
        if let Some(record) = previous.filter(|record| record.time != logged.time) {
            self.times.push(record, &mut self.scratch)?;
        }
        if logged.entry.has_fields() { self.add_to_tables(index, &logged.entry) } else { Ok(()) }
    }

    fn add_to_tables(&mut self, index: Index, entry: &Entry) -> Result<(), Error> {
        let scratch = &mut self.scratch;
        let marker = entry.system_kind().filter(|marker| marker.is_tombstone());
        if let Some(marker) = marker {
            self.tombstones.push(TombstoneRecord { index, marker, tag: entry.tags().collect() }, scratch)?;
        }
        let (entries, tombstone) = if marker.is_some() { (0, index) } else { (1, Index(0)) };
        let record = |name: &str| StreamSummary { tag: name.to_owned(), entries, last: index, tombstone };
        entry
            .terms(self.hasher)
            .try_for_each(|term| self.postings.push(Posting { term: term.0, index: index.0 }, scratch))?;
        entry.tags().try_for_each(|tag| self.streams.push(record(tag), scratch))?;
        entry.event_type().map_or(Ok(()), |name| self.types.push(record(name), scratch))
    }

    fn end_block(&mut self) -> Result<(), Error> {
        if self.block.is_empty() {
            return Ok(());
        }
        let record = BlockRecord { last: self.block.last.0, block: self.out.append(&self.block.take())? };
        self.blocks.push(record, &mut self.scratch)
    }

    /// Writes the tables, and makes the file durable under its name.
    ///
    /// # Errors
    /// If the disk or the check fails.
    pub fn finish(mut self) -> Result<(Content, Layout), Error> {
        self.end_block()?;
        let (out, scratch) = (&mut self.out, &mut self.scratch);
        let data_bytes = out.offset;
        out.file.begin_tables();
        let blocks = Table::write(self.blocks.finish(scratch)?, out)?;
        let (postings, filters) = write_postings(self.postings.finish(scratch)?, out)?;
        let streams = Table::write(self.streams.finish(scratch)?, out)?;
        let types = Table::write(self.types.finish(scratch)?, out)?;
        self.time.into_iter().try_for_each(|record| self.times.push(record, scratch))?;
        let times = Table::write(self.times.finish(scratch)?, out)?;
        let tombstones = Table::write(self.tombstones.finish(scratch)?, out)?;
        drop(self.scratch);
        let (range, length) = (self.range, out.offset + FOOTER_BYTES);
        let footer = Footer {
            range,
            data_bytes,
            length,
            blocks,
            postings,
            filters,
            streams,
            types,
            times,
            tombstones,
        };
        out.file.push(&footer.encode())?;
        self.out.file.finish_new()
    }
}
