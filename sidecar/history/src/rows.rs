//! The rows of a file's tables.

use crate::block::Pointer;
use crate::table::Row;
use std::cmp::Ordering;
use synod_index::Posting;
use synod_log::codec::{DecodeError, Reader, Writer};
use synod_log::history::StreamSummary;
use synod_log::{Index, limits};

/// Approximate memory of an allocation beside its content.
const ALLOCATION_BYTES: usize = 24;

/// Reads a difference from `base`. The sum is bounded like a [`Reader::position`].
pub(crate) fn read_after(base: u64, r: &mut Reader) -> Result<u64, DecodeError> {
    let found = base.saturating_add(r.varint()?);
    if found > 1 << 62 { Err(DecodeError::OutOfBounds { what: "index", found }) } else { Ok(found) }
}

/// A block with the entries, or a filter with the terms, after those of the previous row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockRow {
    /// The block's last index or term.
    pub(crate) last: u64,
    pub(crate) block: Pointer,
}

impl Row for BlockRow {
    const PER_NODE: usize = 256;

    fn compare(&self, other: &Self) -> Ordering {
        self.last.cmp(&other.last)
    }

    fn write(&self, previous: Option<&Self>, w: &mut Writer) {
        w.varint(self.last - previous.map_or(0, |row| row.last));
        self.block.write(w);
    }

    fn read(previous: Option<&Self>, r: &mut Reader) -> Result<Self, DecodeError> {
        let last = r.varint()?.wrapping_add(previous.map_or(0, |row| row.last));
        Ok(BlockRow { last, block: Pointer::read(r)? })
    }
}

/// A posting is the distance from the term's previous one; or 0, the term's distance from the previous term, and the index.
impl Row for Posting {
    const PER_NODE: usize = 512;

    fn compare(&self, other: &Self) -> Ordering {
        self.cmp(other)
    }

    fn write(&self, previous: Option<&Self>, w: &mut Writer) {
        match previous {
            Some(previous) if previous.term == self.term => w.varint(self.index - previous.index),
            _ => {
                w.u8(0);
                w.u64(self.term - previous.map_or(0, |row| row.term));
                w.varint(self.index);
            }
        }
    }

    fn read(previous: Option<&Self>, r: &mut Reader) -> Result<Self, DecodeError> {
        let Posting { term, index } = previous.copied().unwrap_or(Posting { term: 0, index: 0 });
        Ok(match r.varint()? {
            0 => Posting { term: term.wrapping_add(r.u64()?), index: r.varint()? },
            distance => Posting { term, index: index.wrapping_add(distance) },
        })
    }
}

/// A row of a dictionary. That of types has the same rows, without tombstones.
impl Row for StreamSummary {
    // A merge of dictionaries holds a leaf of each file.
    const PER_NODE: usize = 128;

    fn compare(&self, other: &Self) -> Ordering {
        self.tag.cmp(&other.tag)
    }

    fn write(&self, previous: Option<&Self>, w: &mut Writer) {
        let previous = previous.map_or("", |row| &row.tag);
        let shared = previous.bytes().zip(self.tag.bytes()).take_while(|(one, other)| one == other).count();
        w.varint(shared as u64);
        w.short_bytes(&self.tag.as_bytes()[shared..]);
        [self.entries, self.tombstone.0, self.last.0 - self.tombstone.0]
            .into_iter()
            .for_each(|n| w.varint(n));
    }

    fn read(previous: Option<&Self>, r: &mut Reader) -> Result<Self, DecodeError> {
        let previous = previous.map_or("", |row| &row.tag).as_bytes();
        let shared = r.short_length("prefix", previous.len(), 0)?;
        let name = [&previous[..shared], &r.short_bytes("name", limits::TAG_BYTES - shared)?].concat();
        let tag = String::from_utf8(name).map_err(|_| DecodeError::NotUtf8)?;
        let (entries, tombstone) = (read_after(0, r)?, Index(read_after(0, r)?));
        Ok(StreamSummary { tag, entries, last: Index(read_after(tombstone.0, r)?), tombstone })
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
