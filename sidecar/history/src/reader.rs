//! Reads and searches one file.

use crate::block::{Access, BlockReader, Pointer};
use crate::cache::Cache;
use crate::entries::EntryBlock;
use crate::error::Error;
use crate::folder::path;
use crate::footer::{FOOTER_BYTES, Footer};
use crate::postings::PostingReader;
use crate::rows::{BlockRow, TypeSummary};
use crate::table::Rows;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use synod_index::{Direction, Item, Matches, Posting, Search, Span};
use synod_log::history::{Range, StreamSummary};
use synod_log::query::TermHash;
use synod_log::value::LogEntry;
use synod_log::{Digest, Index};

/// An open file. It holds only the footer, and clones share it. An iterator must not be used after an error.
#[derive(Clone, Debug)]
pub struct FileReader {
    blocks: Arc<BlockReader>,
    footer: Arc<Footer>,
}

impl FileReader {
    /// Reads the footer of the file with this digest. Each other block is checked when it is read.
    ///
    /// # Errors
    /// If the file is missing, unreadable or damaged.
    pub fn open(data_dir: &Path, digest: &Digest, cache: &Cache) -> Result<FileReader, Error> {
        let blocks = BlockReader::new(path(data_dir, digest), cache);
        let offset =
            blocks.length()?.checked_sub(FOOTER_BYTES).ok_or_else(|| blocks.damaged("it is too short"))?;
        let bytes = blocks.read_checked(Pointer { offset, length: FOOTER_BYTES })?;
        let footer = Footer::decode(bytes.into()).map_err(|error| blocks.damaged(error))?;
        Ok(FileReader { blocks, footer: Arc::new(footer) })
    }

    /// The indexes that the file covers.
    pub fn range(&self) -> Range {
        self.footer.range
    }

    /// The length of the file's first part, which only reads of entries need.
    pub fn data_bytes(&self) -> u64 {
        self.footer.data_bytes
    }

    /// The block that has this index, or else the next one.
    fn find_block(&self, index: Index) -> Result<Option<BlockRow>, Error> {
        let is_before = |row: &BlockRow| row.last < index.0;
        let found = self.footer.blocks.seek(&self.blocks, Direction::Forward, Access::Lookup, is_before)?;
        Ok(found.map(|found| *found.row()))
    }

    /// The entries in a range. Each shares the buffer of its block.
    pub fn entries(
        &self,
        range: RangeInclusive<Index>,
        direction: Direction,
    ) -> impl Iterator<Item = Result<(Index, LogEntry), Error>> + use<> {
        let (first, last) = range.into_inner();
        Entries {
            reader: self.clone(),
            first,
            last,
            direction,
            rows: None,
            block: None,
            is_last_block: false,
        }
    }

    /// The entry at an index, with buffers of its own; `None` if the file has none there.
    ///
    /// # Errors
    /// If a block is unreadable or damaged.
    pub fn entry(&self, index: Index) -> Result<Option<LogEntry>, Error> {
        let Some(row) = self.find_block(index)? else { return Ok(None) };
        let block = self.blocks.read::<EntryBlock>(row.block, Access::Lookup)?;
        let Some(position) = block.positions(index, index).next() else { return Ok(None) };
        let (_, LogEntry { time, entry }) =
            block.get(position).map_err(|error| self.blocks.damaged(error))?;
        Ok(Some(LogEntry { time, entry: entry.copied() }))
    }

    /// Finds the entries in `span` that match any of `items`, as [`synod_index::View::search`] does.
    ///
    /// # Errors
    /// If a block is unreadable or damaged.
    pub fn search(
        &self,
        items: &[Item],
        span: Span,
        direction: Direction,
        limit: usize,
        budget: &mut usize,
    ) -> Result<Matches, Error> {
        let Range { after, through } = self.range();
        let Some(span) = span.intersect(Span { first: after.next().0, last: through.0 }) else {
            return Ok(Matches { indexes: Vec::new(), resume_at: None });
        };
        let start = if direction == Direction::Forward { span.first } else { span.last };
        let mut search = Search { items, direction, start, limit, budget, found: Vec::new() };
        let resume_at = search.run(PostingReader { blocks: &self.blocks, footer: &self.footer }, span)?;
        Ok(Matches { indexes: search.found, resume_at })
    }

    /// The streams whose tags are `from` or greater, ascending.
    pub fn streams(&self, from: &str) -> impl Iterator<Item = Result<StreamSummary, Error>> + use<> {
        self.footer.streams.rows(&self.blocks, Direction::Forward, |row: &StreamSummary| *row.tag < *from)
    }

    /// The types whose names are `from` or greater, ascending.
    pub fn types(&self, from: &str) -> impl Iterator<Item = Result<TypeSummary, Error>> + use<> {
        let rows =
            self.footer.types.rows(&self.blocks, Direction::Forward, |row: &StreamSummary| *row.tag < *from);
        rows.map(|row| row.map(|row| TypeSummary { name: row.tag, entries: row.entries, last: row.last }))
    }

    /// The tombstones of all kinds, ascending.
    pub fn tombstones(&self) -> impl Iterator<Item = Result<(Index, LogEntry), Error>> + use<> {
        let (this, term) = (self.clone(), TermHash::TOMBSTONE.0);
        let read = move |posting: Result<Posting, Error>| {
            let index = Index(posting?.index);
            Ok(this.entry(index)?.filter(|logged| logged.entry.is_tombstone()).map(|logged| (index, logged)))
        };
        let postings =
            self.footer.postings.rows(&self.blocks, Direction::Forward, |row: &Posting| row.term < term);
        let postings = postings.take_while(move |row| !row.as_ref().is_ok_and(|row| row.term > term));
        postings.map(read).filter_map(Result::transpose)
    }
}

struct Entries {
    reader: FileReader,
    first: Index,
    last: Index,
    direction: Direction,
    rows: Option<Rows<BlockRow>>,
    /// The current block, and the positions that remain in it.
    block: Option<(Arc<EntryBlock>, std::ops::Range<usize>)>,
    is_last_block: bool,
}

impl Entries {
    /// Reads the next block; false if there is none in the range.
    fn next_block(&mut self) -> Result<bool, Error> {
        let FileReader { blocks, footer } = &self.reader;
        let (rows, access) = match &mut self.rows {
            _ if self.is_last_block => return Ok(false),
            Some(rows) => (rows, Access::Scan),
            none => {
                let before = match self.direction {
                    Direction::Forward => self.first.0.saturating_sub(1),
                    Direction::Backward => {
                        self.reader.find_block(self.last)?.map_or(u64::MAX, |row| row.last)
                    }
                };
                let rows = footer.blocks.rows(blocks, self.direction, |row: &BlockRow| row.last <= before);
                // A reader of small pages returns to this block.
                (none.insert(rows), Access::Lookup)
            }
        };
        let Some(row) = rows.next().transpose()?.filter(|row| row.last >= self.first.0) else {
            return Ok(false);
        };
        self.is_last_block = self.direction == Direction::Forward && row.last >= self.last.0;
        let block = blocks.read::<EntryBlock>(row.block, access)?;
        let positions = block.positions(self.first, self.last);
        self.block = Some((block, positions));
        Ok(true)
    }
}

impl Iterator for Entries {
    type Item = Result<(Index, LogEntry), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((block, positions)) = &mut self.block {
                let next = if self.direction == Direction::Forward {
                    positions.next()
                } else {
                    positions.next_back()
                };
                if let Some(position) = next {
                    return Some(block.get(position).map_err(|error| self.reader.blocks.damaged(error)));
                }
            }
            match self.next_block() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
