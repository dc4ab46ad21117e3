//! The postings of a file, with Bloom filters that are partitioned by term as in RocksDB: a lookup needs one small block of
//! them, however large the file is.

use crate::history::block::{Access, Block, BlockReader, BlockWriter};
use crate::history::error::Error;
use crate::history::records::BlockRecord;
use crate::history::table::{RecordWriter, Table, TableWriter};
use crate::search::{BloomFilter, Direction, Posting};
use bytes::Bytes;
use std::io::Write;
use std::sync::Arc;
use synod_log::encoding::DecodeError;
use xxhash_rust::xxh3::xxh3_64;

/// Terms in one filter, which then takes 4 KiB.
const FILTER_TERMS: usize = 3_200;

/// The terms of a partition share their high bits, by which a filter selects its block.
pub(crate) fn filter_key(term: u64) -> u64 {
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
