//! Little-endian bytes, for the formats that are written by hand: batches of appends, the WAL, history files and the archive.
//! Commands and the replicated state have a [derived encoding](super).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// Why stored bytes could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end before the value does.
    #[error("truncated: {missing} more bytes were expected")]
    Short {
        /// The minimum number of missing bytes.
        missing: usize,
    },
    /// Bytes are left over after the value.
    #[error("{extra} trailing bytes after the value")]
    TrailingBytes {
        /// Their number.
        extra: usize,
    },
    /// A version, kind or tag that this program does not know.
    #[error("unknown {what} {found}: written by a newer version?")]
    Unknown {
        /// The kind of number that was read.
        what: &'static str,
        /// The unknown number.
        found: u64,
    },
    /// A length or a number is out of bounds.
    #[error("{what} of {found} is out of bounds")]
    OutOfBounds {
        /// The kind of number that was read.
        what: &'static str,
        /// The number.
        found: u64,
    },
    /// A derived encoding has a field or a variant that this program does not know, or is not canonical.
    #[error("unknown field or variant: written by a newer version?")]
    UnknownField,
    /// The bytes do not have the structure of their type, or break one of its rules.
    #[error("malformed: {0}")]
    Malformed(String),
    /// A text is not valid UTF-8.
    #[error("a name is not UTF-8")]
    NotUtf8,
}

impl DecodeError {
    pub(crate) fn malformed(why: impl ToString) -> DecodeError {
        DecodeError::Malformed(why.to_string())
    }
}

/// Splits a [`Reader::varint`] of at most 28 bits from the front; `None` if there is no valid one.
#[inline]
pub(crate) fn split_short_number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    if let [number @ ..0x80, rest @ ..] = bytes {
        return Some((usize::from(*number), rest));
    }
    let (digits, rest) = bytes.split_at(bytes.iter().take(4).position(|byte| *byte < 0x80)? + 1);
    // Only the shortest encoding is valid.
    digits.last().filter(|highest| **highest > 0)?;
    Some((digits.iter().rev().fold(0, |number, digit| number << 7 | usize::from(digit & 0x7f)), rest))
}

/// Splits the output of [`Writer::short_bytes`] from the front, and returns its content and the rest.
#[inline]
pub(crate) fn split_short_bytes(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = split_short_number(bytes)?;
    rest.split_at_checked(length)
}

/// The number of bytes that [`Writer::short_bytes`] writes for a content of this length.
pub(crate) fn short_bytes_len(length: usize) -> usize {
    length.max(1).ilog2() as usize / 7 + 1 + length
}

/// Decodes shared bytes. Slices of them are shared, not copied.
#[derive(Debug)]
pub struct Reader {
    bytes: Bytes,
}

impl Reader {
    /// Returns a reader at the first byte.
    pub fn new(bytes: Bytes) -> Reader {
        Reader { bytes }
    }

    fn ensure_remaining(&self, n: usize) -> Result<(), DecodeError> {
        match n.checked_sub(self.bytes.len()) {
            None | Some(0) => Ok(()),
            Some(missing) => Err(DecodeError::Short { missing }),
        }
    }

    pub(crate) fn remaining(&self) -> &[u8] {
        &self.bytes
    }

    /// Takes the next `length` bytes.
    #[inline]
    pub(crate) fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        self.ensure_remaining(length)?;
        Ok(self.bytes.split_to(length))
    }

    /// Passes over the next `length` bytes.
    #[inline]
    pub(crate) fn skip(&mut self, length: usize) -> Result<(), DecodeError> {
        self.ensure_remaining(length)?;
        self.bytes.advance(length);
        Ok(())
    }

    /// Consumes these bytes if they come next, and returns whether they did.
    #[inline]
    pub(crate) fn skip_prefix(&mut self, prefix: &[u8]) -> bool {
        let is_next = self.bytes.starts_with(prefix);
        if is_next {
            self.bytes.advance(prefix.len());
        }
        is_next
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.ensure_remaining(1)?;
        Ok(self.bytes.get_u8())
    }

    /// Reads a 32-bit number.
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.ensure_remaining(4)?;
        Ok(self.bytes.get_u32_le())
    }

    /// Reads a 64-bit number.
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.ensure_remaining(8)?;
        Ok(self.bytes.get_u64_le())
    }

    /// Reads a number of variable length: seven bits per byte, the lowest first. Only the shortest encoding
    /// is valid.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        match self.bytes.first() {
            Some(&byte @ ..0x80) => {
                self.bytes.advance(1);
                Ok(byte.into())
            }
            _ => self.long_varint(),
        }
    }

    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            let out_of_bounds = DecodeError::OutOfBounds { what: "number", found: bits };
            if bits << shift >> shift != bits || byte == 0 && shift > 0 {
                return Err(out_of_bounds);
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(DecodeError::OutOfBounds { what: "number", found: number })
    }

    /// Reads a position or a counter. Real ones never get near the bound; a larger one could overflow when it
    /// is raised.
    pub fn position(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        let found = self.u64()?;
        if found > 1 << 62 { Err(DecodeError::OutOfBounds { what, found }) } else { Ok(found) }
    }

    /// Reads a byte that must be 0 or 1.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            found => Err(DecodeError::OutOfBounds { what: "flag", found: u64::from(found) }),
        }
    }

    /// Reads exactly `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.ensure_remaining(N)?;
        let mut array = [0; N];
        self.bytes.copy_to_slice(&mut array);
        Ok(array)
    }

    /// Reads a length of at most `bound` items, each of at least `item_bytes` bytes. A length that exceeds
    /// the remaining bytes is rejected before anything is allocated for it.
    pub fn length(
        &mut self,
        what: &'static str,
        bound: usize,
        item_bytes: usize,
    ) -> Result<usize, DecodeError> {
        let found = u64::from(self.u32()?);
        self.check_length(what, found, bound, item_bytes)
    }

    /// Reads a [`Reader::length`], and that many items with `item`.
    pub fn list<T, C: FromIterator<T>>(
        &mut self,
        what: &'static str,
        bound: usize,
        item_bytes: usize,
        mut item: impl FnMut(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<C, DecodeError> {
        (0..self.length(what, bound, item_bytes)?).map(|_| item(self)).collect()
    }

    /// Reads a [`Reader::bool`], and if it is set, a value with `item`.
    pub fn option<T>(
        &mut self,
        item: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        if self.bool()? { item(self).map(Some) } else { Ok(None) }
    }

    /// Like [`Reader::length`], but the length is encoded as for [`Reader::varint`].
    #[inline]
    pub fn short_length(
        &mut self,
        what: &'static str,
        bound: usize,
        item_bytes: usize,
    ) -> Result<usize, DecodeError> {
        let found = self.varint()?;
        self.check_length(what, found, bound, item_bytes)
    }

    #[inline]
    fn check_length(
        &self,
        what: &'static str,
        found: u64,
        bound: usize,
        item_bytes: usize,
    ) -> Result<usize, DecodeError> {
        let length = usize::try_from(found)
            .ok()
            .filter(|length| *length <= bound && length.saturating_mul(item_bytes) <= self.bytes.len());
        length.ok_or(DecodeError::OutOfBounds { what, found })
    }

    /// Reads a length and that many bytes, at most `bound`.
    pub fn bytes(&mut self, what: &'static str, bound: usize) -> Result<Bytes, DecodeError> {
        let length = self.length(what, bound, 1)?;
        Ok(self.bytes.split_to(length))
    }

    /// Like [`Reader::bytes`], but the length is encoded as for [`Reader::varint`].
    pub fn short_bytes(&mut self, what: &'static str, bound: usize) -> Result<Bytes, DecodeError> {
        let length = self.short_length(what, bound, 1)?;
        Ok(self.bytes.split_to(length))
    }

    /// Like [`Reader::text`], but the length is encoded as for [`Reader::varint`].
    pub fn short_text(&mut self, what: &'static str, bound: usize) -> Result<String, DecodeError> {
        let bytes = self.short_bytes(what, bound)?;
        core::str::from_utf8(&bytes).map(String::from).map_err(|_| DecodeError::NotUtf8)
    }

    /// Whether all bytes were read.
    pub fn is_at_end(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Reads a length and a text of that many bytes, at most `bound`.
    pub fn text(&mut self, what: &'static str, bound: usize) -> Result<String, DecodeError> {
        let bytes = self.bytes(what, bound)?;
        core::str::from_utf8(&bytes).map(String::from).map_err(|_| DecodeError::NotUtf8)
    }

    /// Checks that all bytes were read.
    pub fn end(self) -> Result<(), DecodeError> {
        match self.bytes.len() {
            0 => Ok(()),
            extra => Err(DecodeError::TrailingBytes { extra }),
        }
    }
}

/// Encodes what [`Reader`] decodes.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Returns an empty writer with space for `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Writer {
        Writer { bytes: Vec::with_capacity(capacity) }
    }

    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Writes one byte.
    pub fn u8(&mut self, n: u8) {
        self.bytes.push(n);
    }

    /// Writes a 32-bit number.
    pub fn u32(&mut self, n: u32) {
        self.bytes.extend_from_slice(&n.to_le_bytes());
    }

    /// Writes a 64-bit number.
    pub fn u64(&mut self, n: u64) {
        self.bytes.extend_from_slice(&n.to_le_bytes());
    }

    /// Writes a number in the shortest encoding that [`Reader::varint`] reads.
    #[inline]
    pub fn varint(&mut self, n: u64) {
        Writer::for_each_varint_byte(n, |byte| self.u8(byte));
    }

    /// Visits the bytes that [`Writer::varint`] writes.
    #[inline]
    pub(crate) fn for_each_varint_byte(mut n: u64, mut visit: impl FnMut(u8)) {
        while n > 0x7f {
            visit(n as u8 | 0x80);
            n >>= 7;
        }
        visit(n as u8);
    }

    /// Writes 0 or 1.
    pub fn bool(&mut self, flag: bool) {
        self.u8(u8::from(flag));
    }

    /// Writes bytes without their length.
    pub fn array(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes a length. Lengths are bounded where values are made, far below 32 bits.
    pub fn length(&mut self, length: usize) {
        self.u32(u32::try_from(length).expect("lengths are bounded where values are made"));
    }

    /// Writes the number of items, then each with `item`.
    pub fn list<I: IntoIterator<IntoIter: ExactSizeIterator>>(
        &mut self,
        items: I,
        mut item: impl FnMut(&mut Writer, I::Item),
    ) {
        let items = items.into_iter();
        self.length(items.len());
        items.for_each(|each| item(self, each));
    }

    /// Writes whether there is a value, then the value with `item`.
    pub fn option<T>(&mut self, value: Option<T>, item: impl FnOnce(&mut Writer, T)) {
        self.bool(value.is_some());
        if let Some(value) = value {
            item(self, value);
        }
    }

    /// Writes the length of the bytes, then the bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.array(bytes);
    }

    /// Like [`Writer::bytes`], but the length is written with [`Writer::varint`].
    pub fn short_bytes(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.array(bytes);
    }

    /// Returns the written bytes.
    pub fn finish(self) -> Bytes {
        Bytes::from(self.bytes)
    }
}
