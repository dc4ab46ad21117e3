//! Reads and searches one file.

use crate::history::block::{Access, BlockReader, Pointer};
use crate::history::cache::Cache;
use crate::history::entries::EntryBlock;
use crate::history::error::Error;
use crate::history::folder::path;
use crate::history::footer::Footer;
use crate::history::posting_reader::PostingReader;
use crate::history::records::{BlockRecord, NameKind, TombstoneRecord, TypeSummary};
use crate::history::table::{Position, Records};
use crate::search::{Direction, Item, Matches, Posting, Search, Span};
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use synod_log::history::{Range, StreamSummary};
use synod_log::value::{Entry, LogEntry};
use synod_log::{Digest, Index, Time};

/// Returns a range of the bytes of an evicted file; `None` fails the read with [`Error::Evicted`].
pub type DataSource = Arc<dyn Fn(std::ops::Range<u64>) -> Option<Bytes> + Send + Sync>;

/// Where a block of entries is.
#[derive(Clone, Debug)]
pub struct BlockLocation {
    /// The index of its last entry.
    pub last: Index,
    /// Its bytes in the whole file.
    pub bytes: std::ops::Range<u64>,
}

impl From<BlockRecord> for BlockLocation {
    fn from(record: BlockRecord) -> BlockLocation {
        BlockLocation { last: Index(record.last), bytes: record.block.bytes() }
    }
}

/// An open file. It holds only the footer, and clones share it. An iterator must not be used after an error.
#[derive(Clone)]
pub struct FileReader {
    pub(super) blocks: Arc<BlockReader>,
    footer: Arc<Footer>,
    local_bytes: u64,
    source: Option<DataSource>,
}

impl std::fmt::Debug for FileReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FileReader({})", self.range())
    }
}

impl FileReader {
    /// Reads the footer of the file with this digest. Each other block is checked when it is read.
    ///
    /// # Errors
    /// If the file is missing, unreadable or damaged.
    pub fn open(data_dir: &Path, digest: &Digest, cache: &Cache) -> Result<FileReader, Error> {
        let blocks = BlockReader::new(path(data_dir, digest), cache);
        let (footer, local_bytes) = Footer::read(&blocks)?;
        let tables =
            Pointer { offset: footer.data_bytes, length: footer.length.saturating_sub(footer.data_bytes) };
        if ![footer.length, tables.length].contains(&local_bytes) {
            return Err(blocks.damaged("its length differs from that in its footer"));
        }
        blocks.tables.get_or_init(|| tables);
        if let Some(dictionary) = footer.dictionary() {
            blocks.dictionary_block.get_or_init(|| dictionary);
        }
        Ok(FileReader { blocks, footer: Arc::new(footer), local_bytes, source: None })
    }

    /// A reader that gets the blocks which are not on the disk from `source`.
    #[must_use]
    pub fn with_source(&self, source: DataSource) -> FileReader {
        FileReader { source: Some(source), ..self.clone() }
    }

    /// The indexes that the file covers.
    pub fn range(&self) -> Range {
        self.footer.range
    }

    /// The file's length on the disk when it was opened.
    pub fn local_bytes(&self) -> u64 {
        self.local_bytes
    }

    /// Whether it had only its tables then.
    pub fn is_evicted(&self) -> bool {
        self.local_bytes < self.footer.length
    }

    pub(super) fn read_entries(&self, pointer: Pointer, access: Access) -> Result<Arc<EntryBlock>, Error> {
        if !self.is_evicted() {
            match self.blocks.read(pointer, access) {
                Err(Error::Evicted { .. }) => {}
                local => return local,
            }
        }
        // Before the cache, so that a caller learns at its first block that it must fetch a page.
        let bytes = self.source.as_ref().and_then(|source| source(pointer.bytes()));
        let bytes = bytes.ok_or_else(|| self.blocks.evicted())?;
        self.blocks.decode(pointer, access, || Ok(bytes))
    }

    fn block_records(&self, start: Index, direction: Direction) -> Result<Records<BlockRecord>, Error> {
        let before = match direction {
            Direction::Forward => start.0.saturating_sub(1),
            Direction::Backward => self.seek_block(start)?.map_or(u64::MAX, |found| found.record().last),
        };
        Ok(self
            .footer
            .tables
            .blocks
            .records(&self.blocks, direction, |record: &BlockRecord| record.last <= before))
    }

    /// The blocks that a scan from this index reads. Forwards, the first is the one that has its entry.
    ///
    /// # Errors
    /// If the block index is unreadable or damaged.
    pub fn locate(
        &self,
        start: Index,
        direction: Direction,
    ) -> Result<impl Iterator<Item = Result<BlockLocation, Error>> + use<>, Error> {
        Ok(self.block_records(start, direction)?.map(|record| record.map(BlockLocation::from)))
    }

    /// The time of the first entry from this index on, with the last index that shares it. It needs only the tables.
    ///
    /// # Errors
    /// If they are unreadable or damaged.
    pub fn time_from(&self, index: Index) -> Result<Option<(Index, Option<Time>)>, Error> {
        let found = self.footer.tables.time_from(&self.blocks, index)?;
        Ok(found.map(|record| (record.last, record.time)))
    }

    /// The block that has this index, or else the next one.
    pub(super) fn seek_block(&self, index: Index) -> Result<Option<Position<BlockRecord>>, Error> {
        let is_before = |record: &BlockRecord| record.last < index.0;
        self.footer.tables.blocks.seek(&self.blocks, Direction::Forward, Access::Lookup, is_before)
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
            records: None,
            block: None,
            is_last_block: false,
        }
    }

    /// Finds the entries in `span` that match any of `items`, as [`crate::index::View::search`] does.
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
        let postings = PostingReader { blocks: &self.blocks, tables: &self.footer.tables, filters: None };
        let resume_at = search.run(postings, span)?;
        Ok(Matches { indexes: search.found, resume_at })
    }

    /// The distinct terms, ascending.
    pub(crate) fn terms(&self) -> impl Iterator<Item = Result<u64, Error>> + use<> {
        let postings =
            self.footer.tables.postings.records(&self.blocks, Direction::Forward, |_: &Posting| false);
        let mut previous = None;
        postings.filter_map(move |posting| match posting {
            Ok(Posting { term, .. }) => (previous.replace(term) != Some(term)).then_some(Ok(term)),
            Err(error) => Some(Err(error)),
        })
    }

    /// The streams whose tags are `from` or greater, ascending.
    pub fn streams(&self, from: &str) -> impl Iterator<Item = Result<StreamSummary, Error>> + use<> {
        self.footer.tables.names(&self.blocks, NameKind::Stream, from)
    }

    /// The types whose names are `from` or greater, ascending.
    pub fn types(&self, from: &str) -> impl Iterator<Item = Result<TypeSummary, Error>> + use<> {
        self.footer.tables.names(&self.blocks, NameKind::Type, from).map(|record| {
            record.map(|record| TypeSummary { name: record.tag, entries: record.entries, last: record.last })
        })
    }

    /// The tombstones of all kinds up to an index, newest first. They are from the tables, and have only their tags and markers.
    pub fn tombstones(&self, through: Index) -> impl Iterator<Item = Result<(Index, Entry), Error>> + use<> {
        let blocks = self.blocks.clone();
        let records = self.footer.tables.tombstones.records(
            &blocks,
            Direction::Backward,
            |record: &TombstoneRecord| record.index <= through,
        );
        records.map(move |record| {
            let TombstoneRecord { index, marker, tag } = record?;
            Ok((index, Entry::tombstone(&tag, marker).map_err(|error| blocks.damaged(error))?))
        })
    }
}

struct Entries {
    reader: FileReader,
    first: Index,
    last: Index,
    direction: Direction,
    records: Option<Records<BlockRecord>>,
    /// The current block, and the positions that remain in it.
    block: Option<(Arc<EntryBlock>, std::ops::Range<usize>)>,
    is_last_block: bool,
}

impl Entries {
    /// Reads the next block; false if there is none in the range.
    fn next_block(&mut self) -> Result<bool, Error> {
        let (records, access) = match &mut self.records {
            _ if self.is_last_block => return Ok(false),
            Some(records) => (records, Access::Scan),
            none => {
                let start = if self.direction == Direction::Forward { self.first } else { self.last };
                let records = self.reader.block_records(start, self.direction)?;
                // A reader of small pages returns to this block.
                (none.insert(records), Access::Lookup)
            }
        };
        let Some(record) = records.next().transpose()?.filter(|record| record.last >= self.first.0) else {
            return Ok(false);
        };
        self.is_last_block = self.direction == Direction::Forward && record.last >= self.last.0;
        let block = self.reader.read_entries(record.block, access)?;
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
