//! The tables that index one range of entries, and how they are merged and written.

use crate::history::block::{Access, BlockReader, BlockWriter};
use crate::history::error::Error;
use crate::history::merge::{Source, merge};
use crate::history::postings::PostingWriter;
use crate::history::records::{BlockRecord, NameKind, TimeRecord, TombstoneRecord};
use crate::history::table::{Record, RecordWriter, Records, Table, TableWriter};
use crate::search::{Direction, Posting};
use std::io::Write;
use std::sync::Arc;
use synod_log::Index;
use synod_log::history::StreamSummary;

/// The roots of the stored tables.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableSet {
    pub(crate) blocks: Table,
    pub(crate) postings: Table,
    pub(crate) filters: Table,
    pub(crate) streams: Table,
    pub(crate) types: Table,
    pub(crate) times: Table,
    pub(crate) tombstones: Table,
}

impl TableSet {
    /// The names that are `from` or greater, ascending.
    pub(crate) fn names(
        &self,
        file: &Arc<BlockReader>,
        kind: NameKind,
        from: &str,
    ) -> Records<StreamSummary> {
        let table = match kind {
            NameKind::Stream => self.streams,
            NameKind::Type => self.types,
        };
        table.records(file, Direction::Forward, |record: &StreamSummary| *record.tag < *from)
    }

    /// The time of the first entry from this index on.
    pub(crate) fn time_from(&self, file: &BlockReader, index: Index) -> Result<Option<TimeRecord>, Error> {
        let is_before = |record: &TimeRecord| record.last < index;
        let found = self.times.seek(file, Direction::Forward, Access::Lookup, is_before)?;
        Ok(found.map(|found| *found.record()))
    }

    /// Reads the tables from their file.
    pub(crate) fn records(&self, file: &Arc<BlockReader>) -> RecordSet<'static> {
        fn scan<T: Record>(table: Table, file: &Arc<BlockReader>) -> Source<'static, T> {
            Box::new(table.records(file, Direction::Forward, |_| false))
        }
        RecordSet {
            blocks: scan(self.blocks, file),
            postings: scan(self.postings, file),
            streams: scan(self.streams, file),
            types: scan(self.types, file),
            times: scan(self.times, file),
            tombstones: scan(self.tombstones, file),
        }
    }
}

/// The records of each table, in order. The filters are derived from the postings.
pub(crate) struct RecordSet<'a> {
    pub(crate) blocks: Source<'a, BlockRecord>,
    pub(crate) postings: Source<'a, Posting>,
    pub(crate) streams: Source<'a, StreamSummary>,
    pub(crate) types: Source<'a, StreamSummary>,
    pub(crate) times: Source<'a, TimeRecord>,
    pub(crate) tombstones: Source<'a, TombstoneRecord>,
}

impl<'a> RecordSet<'a> {
    /// Merges the records of consecutive ranges. The result does not depend on where the ranges were divided.
    pub(crate) fn merge(sets: impl IntoIterator<Item = RecordSet<'a>>) -> Result<RecordSet<'a>, Error> {
        let (mut blocks, mut postings, mut streams) = (Vec::new(), Vec::new(), Vec::new());
        let (mut types, mut times, mut tombstones) = (Vec::new(), Vec::new(), Vec::new());
        for set in sets {
            blocks.push(set.blocks);
            postings.push(set.postings);
            streams.push(set.streams);
            types.push(set.types);
            times.push(set.times);
            tombstones.push(set.tombstones);
        }
        Ok(RecordSet {
            blocks: merge(blocks)?,
            postings: merge(postings)?,
            streams: merge(streams)?,
            types: merge(types)?,
            times: join_equal_times(merge(times)?),
            tombstones: merge(tombstones)?,
        })
    }

    /// Leaves out the records that concern only entries up to `floor`. The other names still count those entries.
    pub(crate) fn after(self, floor: u64) -> RecordSet<'a> {
        fn retain<'a, T: 'a>(source: Source<'a, T>, floor: u64, last: fn(&T) -> u64) -> Source<'a, T> {
            Box::new(source.filter(move |record| !matches!(record, Ok(record) if last(record) <= floor)))
        }
        RecordSet {
            blocks: retain(self.blocks, floor, |record| record.last),
            postings: retain(self.postings, floor, |posting| posting.index),
            streams: retain(self.streams, floor, |record| record.last.0),
            types: retain(self.types, floor, |record| record.last.0),
            times: retain(self.times, floor, |record| record.last.0),
            tombstones: retain(self.tombstones, floor, |record| record.index.0),
        }
    }

    /// Writes all tables at once.
    pub(crate) fn write(self, out: &mut BlockWriter<impl Write>) -> Result<TableSet, Error> {
        let mut writer = TableSetWriter::new(self);
        loop {
            if let Some(tables) = writer.advance(out, usize::MAX)? {
                return Ok(tables);
            }
        }
    }
}

/// Entries with one time have a record in each range that they reach. Keeps only the last of those.
fn join_equal_times(times: Source<'_, TimeRecord>) -> Source<'_, TimeRecord> {
    let mut times = times.peekable();
    Box::new(std::iter::from_fn(move || {
        loop {
            match (times.next()?, times.peek()) {
                (Ok(record), Some(Ok(next))) if record.time == next.time => {}
                (record, _) => return Some(record),
            }
        }
    }))
}

/// A table that is being written from its source.
struct PendingTable<'a, W: RecordWriter> {
    source: Source<'a, W::Record>,
    writer: W,
    roots: Option<W::Roots>,
}

impl<'a, W: RecordWriter> PendingTable<'a, W> {
    fn new(source: Source<'a, W::Record>) -> PendingTable<'a, W> {
        PendingTable { source, writer: W::default(), roots: None }
    }

    /// Writes records until the table is complete or the budget is used up.
    fn advance(
        &mut self,
        out: &mut BlockWriter<impl Write>,
        budget: &mut usize,
    ) -> Result<Option<W::Roots>, Error> {
        while self.roots.is_none() && *budget > 0 {
            *budget -= 1;
            match self.source.next() {
                Some(record) => self.writer.push(record?, out)?,
                None => self.roots = Some(std::mem::take(&mut self.writer).finish(out)?),
            }
        }
        Ok(self.roots)
    }
}

/// Writes the tables one after another, in steps of bounded work. It must be dropped after an error.
pub(crate) struct TableSetWriter<'a> {
    blocks: PendingTable<'a, TableWriter<BlockRecord>>,
    postings: PendingTable<'a, PostingWriter>,
    streams: PendingTable<'a, TableWriter<StreamSummary>>,
    types: PendingTable<'a, TableWriter<StreamSummary>>,
    times: PendingTable<'a, TableWriter<TimeRecord>>,
    tombstones: PendingTable<'a, TableWriter<TombstoneRecord>>,
}

impl<'a> TableSetWriter<'a> {
    pub(crate) fn new(records: RecordSet<'a>) -> TableSetWriter<'a> {
        TableSetWriter {
            blocks: PendingTable::new(records.blocks),
            postings: PendingTable::new(records.postings),
            streams: PendingTable::new(records.streams),
            types: PendingTable::new(records.types),
            times: PendingTable::new(records.times),
            tombstones: PendingTable::new(records.tombstones),
        }
    }

    /// Writes up to `records` more records. Returns the tables once all are complete.
    pub(crate) fn advance(
        &mut self,
        out: &mut BlockWriter<impl Write>,
        mut records: usize,
    ) -> Result<Option<TableSet>, Error> {
        let budget = &mut records;
        let Some(blocks) = self.blocks.advance(out, budget)? else { return Ok(None) };
        let Some((postings, filters)) = self.postings.advance(out, budget)? else { return Ok(None) };
        let Some(streams) = self.streams.advance(out, budget)? else { return Ok(None) };
        let Some(types) = self.types.advance(out, budget)? else { return Ok(None) };
        let Some(times) = self.times.advance(out, budget)? else { return Ok(None) };
        let Some(tombstones) = self.tombstones.advance(out, budget)? else { return Ok(None) };
        Ok(Some(TableSet { blocks, postings, filters, streams, types, times, tombstones }))
    }
}
