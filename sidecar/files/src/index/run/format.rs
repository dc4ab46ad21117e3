//! The file of a run. Numbers are little-endian.
//!
//! ```text
//! block ...   up to 64 postings, and a checksum
//! filter      the Bloom filter, if any, and a checksum
//! fence ...   for each block: its first term and index, and the offset of its end
//! trailer     postings, terms, blocks, and a checksum of the fences and these
//! ```
//! Every checksum is seeded with the format, the owner, the file's name and the section's offset, so that bytes from
//! another cluster, member, range or position fail it.

use crate::search::{Posting, Span};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Must change with this layout and with the hash function of terms. Files of another format are rebuilt.
const FORMAT: &[u8] = b"synod tag index 3";
const SUFFIX: &str = ".run";

/// A lookup reads, verifies and decodes one block, so blocks are small.
pub(super) const BLOCK_POSTINGS: usize = 64;
pub(super) const CHECKSUM_BYTES: usize = 8;
/// A posting takes at most a ten-byte number and a term.
pub(super) const MAX_BLOCK_BYTES: u64 = (BLOCK_POSTINGS * 18 + CHECKSUM_BYTES) as u64;
pub(super) const FENCE_BYTES: usize = 24;
pub(super) const TRAILER_BYTES: usize = 24 + CHECKSUM_BYTES;

/// The name of a run's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunName {
    pub(crate) span: Span,
    /// Higher for a later file, so that a rebuilt run does not take the name of one that is still read.
    pub(crate) generation: u64,
}

impl RunName {
    pub(crate) fn parse(name: &str) -> Option<RunName> {
        let mut numbers = name.strip_suffix(SUFFIX)?.split('-').map(|number| number.parse::<u64>().ok());
        let mut next = || numbers.next()?.filter(|number| *number <= 1 << 62);
        let parsed = RunName { span: Span { first: next()?, last: next()? }, generation: next()? };
        ((1..=parsed.span.last).contains(&parsed.span.first) && parsed.file_name() == name).then_some(parsed)
    }

    pub(crate) fn file_name(self) -> String {
        format!("{:012}-{:012}-{}{SUFFIX}", self.span.first, self.span.last, self.generation)
    }

    pub(super) fn checksum_seed(self, owner: &[u8]) -> u64 {
        xxh3_64(&[FORMAT, owner, self.file_name().as_bytes()].concat())
    }
}

/// Where a block is, and what it begins with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fence {
    pub(super) first: Posting,
    /// The offset after the block's checksum.
    pub(super) end: u64,
}

/// The checksum of a section at this offset.
pub(super) fn checksum(seed: u64, offset: u64, section: &[u8]) -> [u8; CHECKSUM_BYTES] {
    xxh3_64_with_seed(section, seed ^ offset).to_le_bytes()
}

/// Returns a section without its checksum; `None` if that is wrong.
pub(super) fn verify(seed: u64, offset: u64, stored: &[u8]) -> Option<&[u8]> {
    let (section, expected) = stored.split_last_chunk()?;
    (checksum(seed, offset, section) == *expected).then_some(section)
}

/// Encodes three numbers: a fence, or the trailer.
pub(super) fn encode_triple(numbers: [u64; 3], out: &mut Vec<u8>) {
    out.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
}

pub(super) fn decode_triple(bytes: &[u8; 24]) -> [u64; 3] {
    let words = bytes.as_chunks().0;
    std::array::from_fn(|at| u64::from_le_bytes(words[at]))
}

/// Encodes a posting after `previous` in its block, as a varint whose lowest bit says whether a new term follows. The
/// rest is the distance to the term's previous index, or for a new term to `base`.
pub(super) fn encode_posting(posting: Posting, previous: Option<Posting>, base: u64, out: &mut Vec<u8>) {
    let previous = previous.filter(|previous| previous.term == posting.term);
    let mut number = match previous {
        Some(previous) => (posting.index - previous.index) << 1,
        None => (posting.index - base) << 1 | 1,
    };
    while number > 0x7f {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
    if previous.is_none() {
        out.extend_from_slice(&posting.term.to_le_bytes());
    }
}

/// Passes a block's postings to `each` until it returns false; `None` if the block is malformed.
pub(super) fn decode_block(mut block: &[u8], base: u64, mut each: impl FnMut(Posting) -> bool) -> Option<()> {
    let mut previous: Option<Posting> = None;
    while !block.is_empty() {
        let number = decode_varint(&mut block)?;
        let (term, from) = if number & 1 == 0 {
            previous.map(|previous| (previous.term, previous.index))?
        } else {
            let (term, rest) = block.split_first_chunk()?;
            block = rest;
            (u64::from_le_bytes(*term), base)
        };
        let posting = Posting { term, index: from.checked_add(number >> 1)? };
        if !each(posting) {
            break;
        }
        previous = Some(posting);
    }
    Some(())
}

fn decode_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
