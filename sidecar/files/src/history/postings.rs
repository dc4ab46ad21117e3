//! The postings of a file, with Bloom filters that are partitioned by term as in RocksDB: a lookup needs one small block of
//! them, however large the file is.

use crate::history::block::{Access, Block, BlockReader, BlockWriter};
use crate::history::error::Error;
use crate::history::records::BlockRecord;
use crate::history::table::{RecordWriter, Table, TableWriter};
use crate::history::table_set::TableSet;
use crate::search::{BloomFilter, Direction, Posting, PostingSource, Span, TermBlock, TermCursor};
use bytes::Bytes;
use std::io::Write;
use std::sync::Arc;
use synod_log::encoding::DecodeError;
use xxhash_rust::xxh3::xxh3_64;

/// Terms in one filter, which then takes 4 KiB.
const FILTER_TERMS: usize = 3_200;

/// The terms of a partition share their high bits, by which a filter selects its block.
fn filter_key(term: u64) -> u64 {
    xxh3_64(&term.to_le_bytes())
}

impl Block for BloomFilter {
    fn decode(bytes: Bytes) -> Result<BloomFilter, DecodeError> {
        let found = bytes.len() as u64;
        BloomFilter::from_bytes(bytes.into()).ok_or(DecodeError::OutOfBounds { what: "filter", found })
    }

    fn memory(&self) -> usize {
        self.bytes().len()
    }
}

/// Writes the table of postings, and that of their filters.
#[derive(Default)]
pub(crate) struct PostingWriter {
    postings: TableWriter<Posting>,
    filters: TableWriter<BlockRecord>,
    /// The distinct terms since the last filter.
    terms: Vec<u64>,
}

impl PostingWriter {
    fn write_filter(&mut self, out: &mut BlockWriter<impl Write>) -> Result<(), Error> {
        let Some(&last) = self.terms.last() else { return Ok(()) };
        let mut filter = BloomFilter::with_capacity(self.terms.len() as u64);
        self.terms.drain(..).for_each(|term| filter.insert(filter_key(term)));
        self.filters.push(BlockRecord { last, block: out.append(filter.bytes())? }, out)
    }
}

impl RecordWriter for PostingWriter {
    type Record = Posting;
    type Roots = (Table, Table);

    fn push(&mut self, posting: Posting, out: &mut BlockWriter<impl Write>) -> Result<(), Error> {
        if self.terms.last() != Some(&posting.term) {
            if self.terms.len() == FILTER_TERMS {
                self.write_filter(out)?;
            }
            self.terms.push(posting.term);
        }
        self.postings.push(posting, out)
    }

    fn finish(mut self, out: &mut BlockWriter<impl Write>) -> Result<(Table, Table), Error> {
        self.write_filter(out)?;
        Ok((self.postings.finish(out)?, self.filters.finish(out)?))
    }
}

/// All filters of a file in memory, each with its last term.
#[derive(Debug)]
pub(crate) struct Filters {
    partitions: Vec<(u64, Arc<BloomFilter>)>,
    pub(crate) bytes: usize,
}

impl Filters {
    /// Reads the filters in `table`; `None` if they take more than `max_bytes`.
    pub(crate) fn load(
        blocks: &Arc<BlockReader>,
        table: Table,
        max_bytes: usize,
    ) -> Result<Option<Filters>, Error> {
        let mut filters = Filters { partitions: Vec::new(), bytes: 0 };
        for record in table.records::<BlockRecord>(blocks, Direction::Forward, |_| false) {
            let record = record?;
            let filter: Arc<BloomFilter> = blocks.read(record.block, Access::Scan)?;
            filters.bytes += filter.memory();
            if filters.bytes > max_bytes {
                return Ok(None);
            }
            filters.partitions.push((record.last, filter));
        }
        Ok(Some(filters))
    }

    /// False only if the file does not have the term.
    pub(crate) fn may_contain(&self, term: u64) -> bool {
        let position = self.partitions.partition_point(|(last, _)| *last < term);
        self.partitions.get(position).is_some_and(|(_, filter)| filter.may_contain(filter_key(term)))
    }
}

/// A file as the source of a search.
pub(crate) struct PostingReader<'a> {
    pub(crate) blocks: &'a BlockReader,
    pub(crate) tables: &'a TableSet,
    /// The file's filters, if they are in memory.
    pub(crate) filters: Option<&'a Filters>,
}

impl PostingReader<'_> {
    /// False only if the file does not have the term.
    pub(crate) fn may_contain(&self, term: u64) -> Result<bool, Error> {
        if let Some(filters) = self.filters {
            return Ok(filters.may_contain(term));
        }
        let is_before = |record: &BlockRecord| record.last < term;
        let found = self.tables.filters.seek(self.blocks, Direction::Forward, Access::Lookup, is_before)?;
        let Some(found) = found else { return Ok(false) };
        Ok(self
            .blocks
            .read::<BloomFilter>(found.record().block, Access::Lookup)?
            .may_contain(filter_key(term)))
    }
}

impl PostingSource for PostingReader<'_> {
    type Error = Error;

    fn seek(&mut self, cursor: &mut TermCursor, rest: Span) -> Result<Option<u64>, Error> {
        let (term, direction) = (cursor.term, cursor.direction);
        if cursor.is_new() && !self.may_contain(term)? {
            return Ok(None);
        }
        cursor.seek_in_blocks(rest, |from| {
            let bound = Posting { term, index: from + u64::from(direction == Direction::Backward) };
            let is_before = |posting: &Posting| *posting < bound;
            let found = self.tables.postings.seek(self.blocks, direction, Access::Lookup, is_before)?;
            let records = found.as_ref().map_or(&[][..], |found| &found.leaf.records);
            let start = records.partition_point(|posting| posting.term < term);
            let end = records.partition_point(|posting| posting.term <= term);
            Ok(TermBlock {
                indexes: records[start..end].iter().map(|posting| posting.index).collect(),
                is_last: if direction == Direction::Forward { end < records.len() } else { start > 0 },
            })
        })
    }
}
