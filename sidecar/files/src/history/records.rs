//! The records of a file's tables.

use crate::history::block::Pointer;
use crate::history::columns::{ColumnReader, ColumnWriter};
use crate::history::table::Record;
use crate::search::Posting;
use std::cmp::Ordering;
use synod_log::encoding::{DecodeError, Reader};
use synod_log::history::StreamSummary;
use synod_log::value::{LogEntry, SystemEntryKind};
use synod_log::{Index, Time, limits};

/// Approximate memory of an allocation beside its content.
const ALLOCATION_BYTES: usize = 24;
/// The bound of a [`Reader::position`].
const MAX_INDEX: u64 = 1 << 62;

/// Reads a difference from `base`.
pub(crate) fn read_after(base: u64, r: &mut Reader) -> Result<u64, DecodeError> {
    let found = base.saturating_add(r.varint()?);
    if found > MAX_INDEX { Err(DecodeError::OutOfBounds { what: "index", found }) } else { Ok(found) }
}

/// A block with the entries, or a filter with the terms, after those of the previous record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockRecord {
    /// The block's last index or term.
    pub(crate) last: u64,
    pub(crate) block: Pointer,
}

impl Record for BlockRecord {
    const PER_NODE: usize = 256;

    fn compare(&self, other: &Self) -> Ordering {
        self.last.cmp(&other.last)
    }

    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter) {
        w.number(0, self.last - previous.map_or(0, |record| record.last));
        w.number(1, self.block.offset);
        w.number(2, self.block.length);
    }

    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        let last = r.number(0)?.wrapping_add(previous.map_or(0, |record| record.last));
        Ok(BlockRecord { last, block: Pointer { offset: r.number(1)?, length: r.number(2)? } })
    }
}

/// A posting is the distance from the term's previous one; or the term's distance from the previous term, and the index.
impl Record for Posting {
    const PER_NODE: usize = 512;

    fn compare(&self, other: &Self) -> Ordering {
        self.cmp(other)
    }

    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter) {
        let same = previous.filter(|previous| previous.term == self.term);
        w.number(0, same.is_some().into());
        match same {
            Some(previous) => w.number(1, self.index - previous.index),
            None => {
                w.number(2, self.term - previous.map_or(0, |record| record.term));
                w.number(3, self.index);
            }
        }
    }

    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        let Posting { term, index } = previous.copied().unwrap_or(Posting { term: 0, index: 0 });
        Ok(match r.number(0)? {
            0 => Posting { term: term.wrapping_add(r.number(2)?), index: r.number(3)? },
            _ => Posting { term, index: index.wrapping_add(r.number(1)?) },
        })
    }
}

/// A record of a dictionary. That of types has the same records, without tombstones.
impl Record for StreamSummary {
    // A merge of dictionaries holds a leaf of each file.
    const PER_NODE: usize = 128;

    fn compare(&self, other: &Self) -> Ordering {
        self.tag.cmp(&other.tag)
    }

    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter) {
        let previous = previous.map_or("", |record| &record.tag);
        let shared = previous.bytes().zip(self.tag.bytes()).take_while(|(one, other)| one == other).count();
        w.number(0, shared as u64);
        w.name(1, &self.tag.as_bytes()[shared..]);
        w.number(2, self.entries);
        w.number(3, self.last.0);
        w.number(4, (self.tombstone > Index(0)).into());
        if self.tombstone > Index(0) {
            w.number(5, self.last.0 - self.tombstone.0);
        }
    }

    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        let previous = previous.map_or("", |record| &record.tag).as_bytes();
        let shared = r.bounded(0, previous.len() as u64)? as usize;
        let tag = r.name(1, &previous[..shared], limits::TAG_BYTES)?;
        let (entries, last) = (r.bounded(2, MAX_INDEX)?, r.bounded(3, MAX_INDEX)?);
        let tombstone = if r.number(4)? == 0 { 0 } else { last - r.bounded(5, last)? };
        Ok(StreamSummary { tag, entries, last: Index(last), tombstone: Index(tombstone) })
    }

    fn absorb(&mut self, other: &Self) {
        self.entries += other.entries;
        self.last = self.last.max(other.last);
        self.tombstone = self.tombstone.max(other.tombstone);
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + ALLOCATION_BYTES + self.tag.len()
    }
}

/// The time of the entries after those of the previous record. The entries of a batch share it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeRecord {
    pub(crate) last: Index,
    pub(crate) time: Option<Time>,
}

impl TimeRecord {
    fn numbers(&self) -> [u64; 2] {
        [self.last.0, self.time.map_or(0, |time| time.0 + 1)]
    }
}

impl Record for TimeRecord {
    const PER_NODE: usize = 512;

    fn compare(&self, other: &Self) -> Ordering {
        self.last.cmp(&other.last)
    }

    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter) {
        let (own, base) = (self.numbers(), previous.map_or([0; 2], TimeRecord::numbers));
        (0..2).for_each(|column| w.number(column, own[column].wrapping_sub(base[column])));
    }

    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        let [last, time] = previous.map_or([0; 2], TimeRecord::numbers);
        let (last, time) = (last + r.bounded(0, MAX_INDEX - last)?, time.wrapping_add(r.number(1)?));
        Ok(TimeRecord { last: Index(last), time: time.checked_sub(1).map(Time) })
    }
}

/// A tombstone of any kind.
#[derive(Clone, Debug)]
pub(crate) struct TombstoneRecord {
    pub(crate) index: Index,
    pub(crate) marker: SystemEntryKind,
    pub(crate) tag: String,
}

impl Record for TombstoneRecord {
    const PER_NODE: usize = 128;

    fn compare(&self, other: &Self) -> Ordering {
        self.index.cmp(&other.index)
    }

    fn write(&self, _: Option<&Self>, w: &mut ColumnWriter) {
        w.number(0, self.index.0);
        w.number(1, self.marker as u64);
        w.name(2, self.tag.as_bytes());
    }

    fn read(_: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        let (index, found) = (Index(r.bounded(0, MAX_INDEX)?), r.number(1)?);
        let marker = [SystemEntryKind::Delete, SystemEntryKind::Erase, SystemEntryKind::Idle]
            .into_iter()
            .find(|marker| *marker as u64 == found);
        let marker = marker.ok_or(DecodeError::Unknown { what: "tombstone", found })?;
        Ok(TombstoneRecord { index, marker, tag: r.name(2, &[], limits::TAG_BYTES)? })
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + ALLOCATION_BYTES + self.tag.len()
    }
}

/// What one file has of a type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeSummary {
    /// The type.
    pub name: String,
    /// The number of its entries.
    pub entries: u64,
    /// The last of them.
    pub last: Index,
}

/// What a name is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    /// A tag.
    Stream,
    /// The type of an entry.
    Type,
}

/// The last entry with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastEntry {
    /// Its index.
    pub index: Index,
    /// Its time, if that is known.
    pub time: Option<Time>,
    /// Whether it is a tombstone of any kind.
    pub is_tombstone: bool,
}

impl LastEntry {
    /// Describes the entry at `index`.
    pub fn new(index: Index, logged: &LogEntry) -> LastEntry {
        LastEntry { index, time: logged.time, is_tombstone: logged.entry.is_tombstone() }
    }

    /// Describes the entry by what a dictionary has of its name: the last index, and that of the last tombstone.
    pub fn without_time(last: Index, tombstone: Index) -> LastEntry {
        LastEntry { index: last, time: None, is_tombstone: tombstone == last }
    }
}
