//! Searches the postings of a history file or of a run.

use crate::history::block::{Access, BlockReader};
use crate::history::error::Error;
use crate::history::postings::{Filters, filter_key};
use crate::history::records::BlockRecord;
use crate::history::table_set::TableSet;
use crate::search::{BloomFilter, Direction, Posting, PostingSource, Span, TermBlock, TermCursor};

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
