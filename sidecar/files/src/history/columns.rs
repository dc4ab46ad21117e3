//! The fields of a node's records, stored by column with frame-of-reference bit packing. Tables stay on the volume when the
//! entries are evicted, and zstd cannot shorten hashes and indexes to the bits that they need.
//!
//! ```text
//!   columns   their number, each column, the bytes of all names
//!   column    its first value, the least of the others, their width in bits (1), each of them less the least
//! ```
//! The first value is apart because the others are often differences.

use bytes::{Buf, Bytes};
use synod_log::encoding::{DecodeError, Reader, Writer};

const MAX_COLUMNS: usize = 6;

/// Collects the fields of records. A record need not use every column.
#[derive(Default)]
pub(crate) struct ColumnWriter {
    columns: [Vec<u64>; MAX_COLUMNS],
    names: Vec<u8>,
}

impl ColumnWriter {
    pub(crate) fn number(&mut self, column: usize, value: u64) {
        self.columns[column].push(value);
    }

    /// Adds a name, whose length goes into the column.
    pub(crate) fn name(&mut self, column: usize, name: &[u8]) {
        self.number(column, name.len() as u64);
        self.names.extend_from_slice(name);
    }

    /// Writes the columns, and empties them for the next node.
    pub(crate) fn finish(&mut self, w: &mut Writer) {
        let count = self.columns.iter().rposition(|column| !column.is_empty()).map_or(0, |last| last + 1);
        w.varint(count as u64);
        self.columns[..count].iter().for_each(|column| pack(column, w));
        w.short_bytes(&self.names);
        self.columns.iter_mut().for_each(Vec::clear);
        self.names.clear();
    }
}

fn pack(values: &[u64], w: &mut Writer) {
    let (first, others) = values.split_first().unwrap_or((&0, &[]));
    let least = others.iter().copied().min().unwrap_or(0);
    let width = u64::BITS - others.iter().fold(0_u64, |all, value| all | (value - least)).leading_zeros();
    let length = (others.len() * width as usize).div_ceil(8);
    let (mut packed, mut pending, mut bits) = (Vec::with_capacity(length + 8), 0_u128, 0);
    for value in others {
        (pending, bits) = (pending | u128::from(value - least) << bits, bits + width);
        if bits >= u64::BITS {
            packed.extend((pending as u64).to_le_bytes());
            (pending, bits) = (pending >> u64::BITS, bits - u64::BITS);
        }
    }
    packed.extend((pending as u64).to_le_bytes());
    [*first, least, width.into()].into_iter().for_each(|n| w.varint(n));
    w.short_bytes(&packed[..length]);
}

#[derive(Default)]
struct Column {
    first: Option<u64>,
    least: u64,
    width: usize,
    packed: Bytes,
    /// The position of the next value.
    bit: usize,
}

/// Returns the fields in the order in which they were written.
pub(crate) struct ColumnReader {
    columns: [Column; MAX_COLUMNS],
    names: Bytes,
}

impl ColumnReader {
    pub(crate) fn new(r: &mut Reader) -> Result<ColumnReader, DecodeError> {
        let mut columns = <[Column; MAX_COLUMNS]>::default();
        for column in &mut columns[..r.short_length("columns", MAX_COLUMNS, 4)?] {
            (column.first, column.least) = (Some(r.varint()?), r.varint()?);
            (column.width, column.packed) =
                (r.short_length("width", 64, 0)?, r.short_bytes("column", u32::MAX as usize)?);
        }
        Ok(ColumnReader { columns, names: r.short_bytes("names", u32::MAX as usize)? })
    }

    #[inline]
    pub(crate) fn number(&mut self, column: usize) -> Result<u64, DecodeError> {
        let Column { first, least, width, packed, bit } = &mut self.columns[column];
        if let Some(first) = first.take() {
            return Ok(first);
        }
        if *bit + *width > 8 * packed.len() {
            return Err(DecodeError::OutOfBounds { what: "column", found: *bit as u64 });
        }
        let rest = &packed[*bit / 8..];
        let word = match rest.first_chunk() {
            Some(bytes) => u128::from_le_bytes(*bytes),
            None => rest.iter().rfold(0, |word, byte| word << 8 | u128::from(*byte)),
        };
        let value = (word >> (*bit % 8)) & ((1 << *width) - 1);
        *bit += *width;
        Ok(least.wrapping_add(value as u64))
    }

    /// Reads a number that is at most `bound`.
    pub(crate) fn bounded(&mut self, column: usize, bound: u64) -> Result<u64, DecodeError> {
        let found = self.number(column)?;
        if found > bound { Err(DecodeError::OutOfBounds { what: "field", found }) } else { Ok(found) }
    }

    /// Reads the rest of a name that begins with `prefix`, and has at most `bound` bytes.
    pub(crate) fn name(&mut self, column: usize, prefix: &[u8], bound: usize) -> Result<String, DecodeError> {
        let length = self.bounded(column, self.names.len().min(bound - prefix.len()) as u64)? as usize;
        let name = [prefix, &self.names[..length]].concat();
        self.names.advance(length);
        String::from_utf8(name).map_err(|_| DecodeError::NotUtf8)
    }
}
