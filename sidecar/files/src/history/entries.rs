//! A block of entries. The headers are together, which compresses better and finds one entry without decoding the others.
//!
//! ```text
//!   block    number of entries, length of the bodies, bodies, headers
//!   body     optional fields, payload
//!   header   index and time as differences, the grant's number in this block (and at first its name), the distance to
//!            the end of its append, two lengths
//! ```

use crate::history::block::Block;
use crate::history::cache::Pool;
use crate::history::records::read_after;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::grants::Owner;
use synod_log::value::{Entry, LogEntry};
use synod_log::{Index, Time, limits};

/// A block is no larger before compression, unless it has a single entry.
const BLOCK_BYTES: usize = 32 << 10;
/// A load decompresses a block for each entry of its stream, so a block ends earlier once it has this many entries with
/// tags, and this many bytes.
const TAGGED_ENTRIES: usize = 32;
const TAGGED_BLOCK_BYTES: usize = 4 << 10;
/// Upper bound of a header, without the name of its grant.
const HEADER_BYTES: usize = 32;

/// The block that is being filled.
#[derive(Default)]
pub(crate) struct EntryBlockWriter {
    bodies: Vec<u8>,
    headers: Writer,
    grants: Vec<Owner>,
    count: usize,
    tagged: usize,
    following: u16,
    pub(crate) last: Index,
    time: u64,
}

impl EntryBlockWriter {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn has_room(&self, entry: &Entry) -> bool {
        if self.tagged >= TAGGED_ENTRIES && self.bodies.len() >= TAGGED_BLOCK_BYTES {
            return false;
        }
        let headers = (self.count + 1) * HEADER_BYTES + (self.grants.len() + 1) * limits::GRANT_NAME_BYTES;
        headers + self.bodies.len() + entry.encoded_fields().len() + entry.payload.len() <= BLOCK_BYTES
    }

    pub(crate) fn push(&mut self, index: Index, LogEntry { time, entry }: &LogEntry) {
        let (w, time) = (&mut self.headers, time.map_or(0, |time| time.0 + 1));
        w.varint(index.0 - self.last.0 - 1);
        w.varint(time.wrapping_sub(self.time));
        let known = self.grants.iter().position(|grant| *grant == entry.grant);
        w.varint(known.unwrap_or(self.grants.len()) as u64);
        if known.is_none() {
            w.option(entry.grant.as_ref(), |w, name| w.short_bytes(name.as_bytes()));
            self.grants.push(entry.grant.clone());
        }
        // Zero for an entry that is alone, and for each later entry of an append, so that it compresses to nothing.
        w.varint((entry.following ^ self.following.saturating_sub(1)).into());
        self.following = entry.following;
        for part in [entry.encoded_fields(), &entry.payload] {
            w.varint(part.len() as u64);
            self.bodies.extend_from_slice(part);
        }
        self.tagged += usize::from(entry.tags().next().is_some());
        (self.count, self.last, self.time) = (self.count + 1, index, time);
    }

    /// Returns the block, and begins the next.
    pub(crate) fn take(&mut self) -> Bytes {
        let EntryBlockWriter { mut bodies, headers, count, .. } = std::mem::take(self);
        let mut w = Writer::with_capacity(bodies.len() + count * HEADER_BYTES);
        w.varint(count as u64);
        w.short_bytes(&bodies);
        w.array(&headers.finish());
        bodies.clear();
        self.bodies = bodies;
        w.finish()
    }
}

#[derive(Clone, Copy, Default)]
struct Header {
    index: Index,
    time: u64,
    grant: usize,
    following: u16,
    /// The offsets in the bodies of its fields, its payload and its end.
    offsets: [u32; 3],
}

impl Header {
    /// Its entry, with a body that `take` copies or shares.
    #[inline]
    fn entry(
        &self,
        bodies: &Bytes,
        grants: &[Owner],
        take: impl FnOnce(&Bytes, Range<usize>) -> Bytes,
    ) -> Result<LogEntry, DecodeError> {
        let [start, payload, end] = self.offsets.map(|offset| offset as usize);
        let mut body = take(bodies, start..end);
        let fields = body.split_to(payload - start);
        let mut entry = Entry::from_parts(body, fields, grants[self.grant].clone())?;
        entry.following = self.following;
        Ok(LogEntry { time: self.time.checked_sub(1).map(Time), entry })
    }
}

/// Decodes the headers of a block one by one.
struct HeaderReader {
    r: Reader,
    remaining: usize,
    bodies: Bytes,
    grants: Vec<Owner>,
    last: Header,
}

impl HeaderReader {
    fn new(block: Bytes) -> Result<HeaderReader, DecodeError> {
        let mut r = Reader::new(block);
        let remaining = r.short_length("entries", BLOCK_BYTES / HEADER_BYTES, 5)?;
        let bodies = r.short_bytes("bodies", u32::MAX as usize)?;
        Ok(HeaderReader { r, remaining, bodies, grants: Vec::new(), last: Header::default() })
    }

    #[inline]
    fn read(&mut self) -> Result<Option<Header>, DecodeError> {
        let HeaderReader { r, remaining, bodies, grants, last } = self;
        if *remaining == 0 {
            return Ok(None);
        }
        let (index, time) = (Index(read_after(last.index.0 + 1, r)?), last.time.wrapping_add(r.varint()?));
        let grant = r.short_length("grant", grants.len(), 0)?;
        if grant == grants.len() {
            grants.push(r.option(|r| r.short_text("grant", limits::GRANT_NAME_BYTES).map(Arc::new))?);
        }
        let following =
            r.short_length("append", u16::MAX.into(), 0)? as u16 ^ last.following.saturating_sub(1);
        let start = last.offsets[2] as usize;
        let payload = start + r.short_length("fields", bodies.len() - start, 0)?;
        let end = payload + r.short_length("payload", bodies.len() - payload, 0)?;
        *last = Header {
            index,
            time,
            grant,
            following,
            offsets: [start, payload, end].map(|offset| offset as u32),
        };
        *remaining -= 1;
        Ok(Some(*last))
    }
}

/// Copies one entry out of a block, without a table of its headers.
pub(crate) fn find_entry(block: Bytes, index: Index) -> Result<Option<LogEntry>, DecodeError> {
    let mut headers = HeaderReader::new(block)?;
    while let Some(header) = headers.read()? {
        if header.index == index {
            return header.entry(&headers.bodies, &headers.grants, copy).map(Some);
        }
    }
    Ok(None)
}

fn copy(bodies: &Bytes, range: Range<usize>) -> Bytes {
    Bytes::copy_from_slice(&bodies[range])
}

/// A block whose headers are decoded.
pub(crate) struct EntryBlock {
    bodies: Bytes,
    headers: Vec<Header>,
    grants: Vec<Owner>,
}

impl Block for EntryBlock {
    const POOL: Pool = Pool::Entries;

    fn decode(bytes: Bytes) -> Result<EntryBlock, DecodeError> {
        let mut reader = HeaderReader::new(bytes)?;
        let mut headers = Vec::with_capacity(reader.remaining);
        while let Some(header) = reader.read()? {
            headers.push(header);
        }
        reader.r.end().map(|()| EntryBlock { bodies: reader.bodies, headers, grants: reader.grants })
    }

    fn memory(&self) -> usize {
        self.bodies.len() + self.headers.len() * (size_of::<Header>() + HEADER_BYTES / 2)
    }
}

impl EntryBlock {
    /// The positions of the entries from `first` to `last`.
    pub(crate) fn positions(&self, first: Index, last: Index) -> Range<usize> {
        let start = self.headers.partition_point(|header| header.index < first);
        start..self.headers.partition_point(|header| header.index <= last)
    }

    /// The entry at a position. It shares the block's buffer.
    pub(crate) fn get(&self, position: usize) -> Result<(Index, LogEntry), DecodeError> {
        let header = &self.headers[position];
        Ok((header.index, header.entry(&self.bodies, &self.grants, Bytes::slice)?))
    }

    /// The entry at an index, with a buffer of its own.
    pub(crate) fn find(&self, index: Index) -> Result<Option<LogEntry>, DecodeError> {
        let position = self.positions(index, index).next();
        position.map(|at| self.headers[at].entry(&self.bodies, &self.grants, copy)).transpose()
    }
}
