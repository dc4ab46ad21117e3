//! A block of entries. The headers are together, which compresses better and finds one entry without decoding the others.
//!
//! ```text
//!   block    number of entries, length of the bodies, bodies, headers
//!   body     optional fields, payload
//!   header   index and time as differences, the grant's number in this block (and at first its name), the distance to
//!            the end of its append, two lengths
//! ```
//! The content of a [divided block](super::frames) is a sequence of such blocks.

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
/// A frame ends once its bodies have this many bytes. Smaller frames are read little faster, and take more space.
const FRAME_BYTES: u32 = 1 << 10;
/// Upper bound of a header, without the name of its grant.
const HEADER_BYTES: usize = 32;

/// The block that is being filled.
#[derive(Default)]
pub(crate) struct EntryBlockWriter {
    bodies: Vec<u8>,
    headers: Vec<Header>,
    grants: Vec<Owner>,
    tagged: usize,
}

impl EntryBlockWriter {
    /// The index of its last entry; `None` if it is empty.
    pub(crate) fn last(&self) -> Option<Index> {
        self.headers.last().map(|header| header.index)
    }

    pub(crate) fn count(&self) -> usize {
        self.headers.len()
    }

    pub(crate) fn has_room(&self, entry: &Entry) -> bool {
        if self.tagged >= TAGGED_ENTRIES && self.bodies.len() >= TAGGED_BLOCK_BYTES {
            return false;
        }
        let headers =
            (self.headers.len() + 1) * HEADER_BYTES + (self.grants.len() + 1) * limits::GRANT_NAME_BYTES;
        headers + self.bodies.len() + entry.encoded_fields().len() + entry.payload.len() <= BLOCK_BYTES
    }

    pub(crate) fn push(&mut self, index: Index, LogEntry { time, entry }: &LogEntry) {
        let grant = self.grants.iter().position(|grant| *grant == entry.grant).unwrap_or(self.grants.len());
        if grant == self.grants.len() {
            self.grants.push(entry.grant.clone());
        }
        let start = self.bodies.len();
        self.bodies.extend_from_slice(entry.encoded_fields());
        let payload = self.bodies.len();
        self.bodies.extend_from_slice(&entry.payload);
        self.headers.push(Header {
            index,
            time: time.map_or(0, |time| time.0 + 1),
            grant,
            following: entry.following,
            offsets: [start, payload, self.bodies.len()].map(|offset| offset as u32),
        });
        self.tagged += usize::from(entry.tags().next().is_some());
    }

    /// Begins the next block.
    pub(crate) fn clear(&mut self) {
        self.bodies.clear();
        self.headers.clear();
        self.grants.clear();
        self.tagged = 0;
    }

    /// The content of the block as a whole.
    pub(crate) fn content(&self) -> Bytes {
        self.encode(&self.headers)
    }

    /// Whether single entries are likely to be read from it, and it would have several frames.
    pub(crate) fn is_worth_dividing(&self) -> bool {
        2 * self.tagged >= self.headers.len() && frame_length(&self.headers) < self.headers.len()
    }

    /// The content of each frame into which it can be divided, with the index of the frame's last entry.
    pub(crate) fn frames(&self) -> impl Iterator<Item = (Index, Bytes)> {
        let mut rest = &self.headers[..];
        std::iter::from_fn(move || {
            let headers = rest.split_off(..frame_length(rest))?;
            Some((headers.last()?.index, self.encode(headers)))
        })
    }

    /// Encodes consecutive entries of this block.
    fn encode(&self, headers: &[Header]) -> Bytes {
        let start = headers.first().map_or(0, |header| header.offsets[0] as usize);
        let end = headers.last().map_or(0, |header| header.offsets[2] as usize);
        let mut w = Writer::with_capacity(end - start + headers.len() * HEADER_BYTES);
        w.varint(headers.len() as u64);
        w.short_bytes(&self.bodies[start..end]);
        let (mut previous, mut named_grants) = (&Header::default(), Vec::new());
        for header in headers {
            w.varint(header.index.0 - previous.index.0 - 1);
            w.varint(header.time.wrapping_sub(previous.time));
            let known = named_grants.iter().position(|grant| *grant == header.grant);
            w.varint(known.unwrap_or(named_grants.len()) as u64);
            if known.is_none() {
                w.option(self.grants[header.grant].as_ref(), |w, name| w.short_bytes(name.as_bytes()));
                named_grants.push(header.grant);
            }
            // Zero for an entry that is alone, and for each later entry of an append, so that it compresses to nothing.
            w.varint((header.following ^ previous.following.saturating_sub(1)).into());
            let [fields, payload, end] = header.offsets;
            w.varint((payload - fields).into());
            w.varint((end - payload).into());
            previous = header;
        }
        w.finish()
    }
}

/// How many of these entries go into the first frame. A short rest joins it, because a frame of its own would compress badly.
fn frame_length(headers: &[Header]) -> usize {
    let (Some(first), Some(last)) = (headers.first(), headers.last()) else { return 0 };
    let length = 1 + headers.partition_point(|header| header.offsets[2] - first.offsets[0] < FRAME_BYTES);
    match headers.get(length) {
        Some(next) if last.offsets[2] - next.offsets[0] >= FRAME_BYTES / 2 => length,
        _ => headers.len(),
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
    fn new(mut r: Reader) -> Result<HeaderReader, DecodeError> {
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

/// Copies one entry out of a frame or an undivided block, without a table of its headers.
pub(crate) fn find_entry(block: Bytes, index: Index) -> Result<Option<LogEntry>, DecodeError> {
    let mut headers = HeaderReader::new(Reader::new(block))?;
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
    /// Each with the number of its frame.
    headers: Vec<(Header, u8)>,
    /// One, unless the block is divided.
    frames: Vec<Frame>,
}

struct Frame {
    bodies: Bytes,
    grants: Vec<Owner>,
}

impl Block for EntryBlock {
    const POOL: Pool = Pool::Entries;

    fn decode(bytes: Bytes) -> Result<EntryBlock, DecodeError> {
        let (mut rest, mut block) =
            (Reader::new(bytes), EntryBlock { headers: Vec::new(), frames: Vec::new() });
        for number in 0..=u8::MAX {
            let mut reader = HeaderReader::new(rest)?;
            block.headers.reserve(reader.remaining);
            while let Some(header) = reader.read()? {
                if block.headers.last().is_some_and(|(previous, _)| previous.index >= header.index) {
                    return Err(DecodeError::Malformed("the frames of a block are out of order".into()));
                }
                block.headers.push((header, number));
            }
            block.frames.push(Frame { bodies: reader.bodies, grants: reader.grants });
            rest = reader.r;
            if rest.is_at_end() {
                break;
            }
        }
        rest.end().map(|()| block)
    }

    fn memory(&self) -> usize {
        let frames: usize = self.frames.iter().map(|frame| size_of::<Frame>() + frame.bodies.len()).sum();
        frames + self.headers.capacity() * (size_of::<(Header, u8)>() + HEADER_BYTES / 2)
    }
}

impl EntryBlock {
    /// The positions of the entries from `first` to `last`.
    pub(crate) fn positions(&self, first: Index, last: Index) -> Range<usize> {
        let start = self.headers.partition_point(|(header, _)| header.index < first);
        start..self.headers.partition_point(|(header, _)| header.index <= last)
    }

    /// The entry at a position. It shares the block's buffer.
    pub(crate) fn get(&self, position: usize) -> Result<(Index, LogEntry), DecodeError> {
        Ok((self.headers[position].0.index, self.entry(position, Bytes::slice)?))
    }

    /// The entry at an index, with a buffer of its own.
    pub(crate) fn find(&self, index: Index) -> Result<Option<LogEntry>, DecodeError> {
        self.positions(index, index).next().map(|position| self.entry(position, copy)).transpose()
    }

    #[inline]
    fn entry(
        &self,
        position: usize,
        take: impl FnOnce(&Bytes, Range<usize>) -> Bytes,
    ) -> Result<LogEntry, DecodeError> {
        let (header, frame) = &self.headers[position];
        let Frame { bodies, grants } = &self.frames[usize::from(*frame)];
        header.entry(bodies, grants, take)
    }
}
