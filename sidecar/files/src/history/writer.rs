//! Writes a file in one pass over its entries.
//!
//! The tables follow the entries, so a [`TableBuilder`] collects them meanwhile. Each time that it is full, it is spilled to a
//! scratch file. The spilled tables are merged at the end.

use crate::history::block::{BlockReader, BlockWriter, WriteCheck};
use crate::history::builder::TableBuilder;
use crate::history::cache::Cache;
use crate::history::divider::Divider;
use crate::history::entries::EntryBlockWriter;
use crate::history::error::Error;
use crate::history::folder::{Import, create_unfinished};
use crate::history::footer::{FOOTER_BYTES, Footer};
use crate::history::records::BlockRecord;
use crate::history::table_set::{RecordSet, TableSet};
use crate::search::Posting;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::Index;
use synod_log::history::{Content, FileFormat, Layout, Range};
use synod_log::query::TermHasher;
use synod_log::value::LogEntry;
use tempfile::NamedTempFile;

/// The most spills in one merge, which holds a leaf of each of their tables.
const FAN_IN: usize = 64;
/// Memory for the branches of those tables.
const SCRATCH_CACHE_BYTES: usize = 2 << 20;

/// How a file is written. Only the format affects its bytes.
#[derive(Clone)]
pub struct WriteOptions {
    /// By default, the format that every log can have.
    pub format: FileFormat,
    /// Memory for the tables. When it is used up, they are spilled to a scratch file.
    pub table_bytes: usize,
    /// Whether the write may continue.
    pub check: WriteCheck,
}

impl Default for WriteOptions {
    fn default() -> WriteOptions {
        WriteOptions { format: FileFormat::default(), table_bytes: 10 << 20, check: Arc::new(|| Ok(())) }
    }
}

/// A file that is being written. It must be dropped after an error, which leaves nothing on the disk.
pub struct FileWriter {
    data_dir: PathBuf,
    range: Range,
    hasher: TermHasher,
    options: WriteOptions,
    last: Index,
    out: BlockWriter<Import>,
    block: EntryBlockWriter,
    divider: Divider,
    builder: TableBuilder,
    /// Created by the first spill.
    scratch: Option<Scratch>,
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
        Ok(FileWriter {
            data_dir: data_dir.to_owned(),
            range,
            hasher,
            last: range.after,
            out: BlockWriter::new(Import::create(data_dir)?, data_dir, options.check.clone())?,
            divider: match options.format {
                FileFormat::WholeBlocks => Divider::Off,
                FileFormat::DividedBlocks => Divider::new(),
            },
            options,
            block: EntryBlockWriter::default(),
            builder: TableBuilder::default(),
            scratch: None,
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
        self.builder.add_entry(index, logged);
        if logged.entry.has_fields() {
            let postings = &mut self.builder.postings;
            logged
                .entry
                .for_each_term(self.hasher, |term| postings.add(Posting { term: term.0, index: index.0 }));
        }
        if self.builder.bytes() >= self.options.table_bytes {
            self.spill()?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), Error> {
        let Some(last) = self.block.last() else { return Ok(()) };
        let block =
            match self.divider.divide(&self.block).map_err(|error| Error::io(&self.data_dir, error))? {
                Some(divided) => self.out.append_compressed(divided)?,
                None => self.out.append(&self.block.content())?,
            };
        self.builder.blocks.push(BlockRecord { last: last.0, block });
        self.block.clear();
        Ok(())
    }

    fn spill(&mut self) -> Result<(), Error> {
        let scratch = match &mut self.scratch {
            Some(scratch) => scratch,
            none => none.insert(Scratch::create(&self.data_dir, self.options.check.clone())?),
        };
        let full = self.builder.take_spill(self.options.table_bytes / 4 * 3);
        scratch.spills.push(full.records().write(&mut scratch.out)?);
        Ok(())
    }

    /// Writes the tables, and makes the file durable under its name.
    ///
    /// # Errors
    /// If the disk or the check fails.
    pub fn finish(mut self) -> Result<(Content, Layout), Error> {
        self.end_block()?;
        let FileWriter { range, mut out, divider, builder, mut scratch, .. } = self;
        let data_bytes = out.offset;
        out.file.begin_tables();
        let mut sets = match &mut scratch {
            Some(scratch) => scratch.records()?,
            None => Vec::new(),
        };
        sets.push(builder.records());
        let tables = RecordSet::merge(sets)?.write(&mut out)?;
        drop(scratch);
        if let Some(dictionary) = divider.dictionary() {
            out.append(dictionary)?;
        }
        let footer = Footer { range, data_bytes, length: out.offset + FOOTER_BYTES, tables };
        out.file.push(&footer.encode(out.seed))?;
        out.file.finish_new()
    }
}

/// A temporary file with spilled tables.
struct Scratch {
    out: BlockWriter<NamedTempFile>,
    reader: Arc<BlockReader>,
    /// In the order of the log.
    spills: Vec<TableSet>,
}

impl Scratch {
    fn create(data_dir: &Path, check: WriteCheck) -> Result<Scratch, Error> {
        let file = create_unfinished(data_dir)?;
        let reader = BlockReader::new(file.path().to_owned(), &Cache::new(SCRATCH_CACHE_BYTES));
        Ok(Scratch { out: BlockWriter::new(file, data_dir, check)?, reader, spills: Vec::new() })
    }

    /// Returns the spilled records in at most [`FAN_IN`] sets, which can be read while the file exists.
    fn records<'a>(&mut self) -> Result<Vec<RecordSet<'a>>, Error> {
        while self.spills.len() > FAN_IN {
            // Only neighbours are merged, because a record of times stands for all entries since the previous one.
            for group in std::mem::take(&mut self.spills).chunks(FAN_IN) {
                let merged = RecordSet::merge(group.iter().map(|spill| spill.records(&self.reader)))?;
                self.spills.push(merged.write(&mut self.out)?);
            }
        }
        Ok(self.spills.iter().map(|spill| spill.records(&self.reader)).collect())
    }
}
