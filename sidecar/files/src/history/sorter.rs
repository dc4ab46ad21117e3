//! An external merge sort. Records that exceed the buffer are written as sorted runs, which are tables in a scratch file.

use crate::history::block::{BlockReader, BlockWriter, WriteCheck};
use crate::history::cache::Cache;
use crate::history::error::Error;
use crate::history::folder::create_unfinished;
use crate::history::table::{Record, Table};
use crate::index::Direction;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::NamedTempFile;

/// The most runs in one merge, which holds a leaf of each.
const FAN_IN: usize = 64;
/// Memory for the branches of those runs.
const CACHE_BYTES: usize = 2 << 20;

pub(crate) type Source<T> = Box<dyn Iterator<Item = Result<T, Error>>>;

/// The scratch file of all sorters of one writer, created by its first use.
pub(crate) struct Scratch {
    data_dir: PathBuf,
    check: WriteCheck,
    file: Option<(BlockWriter<NamedTempFile>, Arc<BlockReader>)>,
}

/// A sorted run.
struct Run {
    table: Table,
    blocks: Arc<BlockReader>,
}

impl Run {
    fn records<T: Record>(self) -> Source<T> {
        Box::new(self.table.records(&self.blocks, Direction::Forward, |_| false))
    }
}

impl Scratch {
    pub(crate) fn new(data_dir: &Path, check: WriteCheck) -> Scratch {
        Scratch { data_dir: data_dir.to_owned(), check, file: None }
    }

    fn write<T: Record>(&mut self, records: impl Iterator<Item = Result<T, Error>>) -> Result<Run, Error> {
        let (out, blocks) = match &mut self.file {
            Some(file) => file,
            none => {
                let file = create_unfinished(&self.data_dir)?;
                let blocks = BlockReader::new(file.path().to_owned(), &Cache::new(CACHE_BYTES));
                none.insert((BlockWriter::new(file, &self.data_dir, self.check.clone())?, blocks))
            }
        };
        Ok(Run { table: Table::write(records, out)?, blocks: blocks.clone() })
    }
}

/// Sorts records, and combines those with equal keys.
pub(crate) struct Sorter<T> {
    buffer: Vec<T>,
    bytes: usize,
    max_bytes: usize,
    runs: Vec<Run>,
}

impl<T: Record> Sorter<T> {
    pub(crate) fn new(max_bytes: usize) -> Sorter<T> {
        Sorter { buffer: Vec::new(), bytes: 0, max_bytes, runs: Vec::new() }
    }

    pub(crate) fn push(&mut self, record: T, scratch: &mut Scratch) -> Result<(), Error> {
        if let Some(last) = self.buffer.last_mut().filter(|last| last.compare(&record).is_eq()) {
            last.absorb(&record);
            return Ok(());
        }
        self.bytes += record.memory();
        self.buffer.push(record);
        if self.bytes >= self.max_bytes {
            let sorted = Merge::new([self.take_sorted()])?;
            self.runs.push(scratch.write(sorted)?);
        }
        Ok(())
    }

    fn take_sorted(&mut self) -> Source<T> {
        self.bytes = 0;
        self.buffer.sort_unstable_by(T::compare);
        Box::new(std::mem::take(&mut self.buffer).into_iter().map(Ok))
    }

    /// Returns all records in order. `scratch` must outlive them.
    pub(crate) fn finish(mut self, scratch: &mut Scratch) -> Result<Merge<T>, Error> {
        while self.runs.len() > FAN_IN {
            let merged = Merge::<T>::new(self.runs.drain(..FAN_IN).map(Run::records))?;
            self.runs.push(scratch.write(merged)?);
        }
        let buffered = self.take_sorted();
        Merge::new(self.runs.into_iter().map(Run::records).chain([buffered]))
    }
}

/// A source with its next record. The one with the least record is the greatest.
struct Head<T> {
    record: T,
    rest: Source<T>,
}

impl<T: Record> Ord for Head<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        other.record.compare(&self.record)
    }
}

impl<T: Record> PartialOrd for Head<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Record> PartialEq for Head<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Record> Eq for Head<T> {}

/// The records of sorted sources, in order and with unique keys.
pub(crate) struct Merge<T>(BinaryHeap<Head<T>>);

impl<T: Record> Merge<T> {
    pub(crate) fn new(sources: impl IntoIterator<Item = Source<T>>) -> Result<Merge<T>, Error> {
        let head = |mut rest: Source<T>| Some(rest.next()?.map(|record| Head { record, rest }));
        sources.into_iter().filter_map(head).collect::<Result<_, _>>().map(Merge)
    }

    fn pop_if(&mut self, is_wanted: impl Fn(&T) -> bool) -> Result<Option<T>, Error> {
        let Some(mut head) = self.0.peek_mut().filter(|head| is_wanted(&head.record)) else {
            return Ok(None);
        };
        Ok(Some(match head.rest.next() {
            Some(next) => std::mem::replace(&mut head.record, next?),
            None => PeekMut::pop(head).record,
        }))
    }
}

impl<T: Record> Iterator for Merge<T> {
    type Item = Result<T, Error>;

    fn next(&mut self) -> Option<Result<T, Error>> {
        Some(self.pop_if(|_| true).transpose()?.and_then(|mut record| {
            while let Some(same) = self.pop_if(|next| next.compare(&record).is_eq())? {
                record.absorb(&same);
            }
            Ok(record)
        }))
    }
}
