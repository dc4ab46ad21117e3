//! The headers of an entry. They are validated and digested in their encoding: each name and each value is preceded by its
//! length, and the names are strictly ascending, so a set of headers has only one encoding.

use super::fields::Fields;
use super::{Entry, HEADERS, TRACE};
use crate::model::encoding::{DecodeError, Writer, short_bytes_len, split_short_bytes};
use crate::model::limits;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// Why headers are rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// There are too many headers.
    #[error("an entry has at most {} headers, not {found}", limits::HEADERS)]
    TooMany {
        /// Their number.
        found: usize,
    },
    /// The name of a header is invalid.
    #[error(
        "the name of a header has 1 to {} visible ASCII characters, without spaces: {name:?} has not",
        limits::HEADER_NAME_BYTES
    )]
    Name {
        /// The name, or its beginning.
        name: String,
    },
    /// The value of a header is too long.
    #[error(
        "the value of a header has at most {} bytes: that of {name:?} has {bytes}",
        limits::HEADER_VALUE_BYTES
    )]
    Value {
        /// The header's name.
        name: String,
        /// The length of its value, in bytes.
        bytes: usize,
    },
}

impl Entry {
    /// Returns an entry with headers, given as pairs of name and value.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    pub fn new(payload: Bytes, headers: &BTreeMap<String, String>) -> Result<Entry, HeaderError> {
        Entry::from(payload).with_headers(headers)
    }

    /// Returns the entry with these headers instead of its own, unless there are none.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    pub fn with_headers(self, headers: &BTreeMap<String, String>) -> Result<Entry, HeaderError> {
        if headers.is_empty() {
            return Ok(self);
        }
        let pairs = Vec::from_iter(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let mut encoded = Writer::with_capacity(check(&pairs)?);
        write(&pairs, &mut encoded);
        Ok(Entry { fields: self.fields.with(HEADERS, Some(&encoded.finish())), ..self })
    }

    /// The entry's headers, by name.
    pub fn headers(&self) -> BTreeMap<String, String> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        self.header_bytes().map(|(name, value)| (text(name), text(value))).collect()
    }

    /// The name and the value of each header in UTF-8, in the order of the names, without validating them again.
    pub fn header_bytes(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = self.fields.find(HEADERS).unwrap_or_default();
        core::iter::from_fn(move || {
            let (name, value, next) = split_header(rest)?;
            rest = next;
            Some((name, value))
        })
    }
}

fn is_valid_name(name: &[u8]) -> bool {
    (1..=limits::HEADER_NAME_BYTES).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic)
}

/// Validates new headers, and returns the length of their encoding.
pub(super) fn check(headers: &[(&str, &str)]) -> Result<usize, HeaderError> {
    if headers.len() > limits::HEADERS {
        return Err(HeaderError::TooMany { found: headers.len() });
    }
    let mut length = 0;
    for (name, value) in headers {
        if !is_valid_name(name.as_bytes()) {
            return Err(HeaderError::Name { name: name.chars().take(limits::HEADER_NAME_BYTES).collect() });
        }
        if value.len() > limits::HEADER_VALUE_BYTES {
            return Err(HeaderError::Value { name: (*name).into(), bytes: value.len() });
        }
        length += short_bytes_len(name.len()) + short_bytes_len(value.len());
    }
    Ok(length)
}

pub(super) fn write(headers: &[(&str, &str)], w: &mut Writer) {
    for (name, value) in headers {
        w.short_bytes(name.as_bytes());
        w.short_bytes(value.as_bytes());
    }
}

/// The first header's name and value, and the rest; `None` if there is no complete one.
fn split_header(encoded: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (name, rest) = split_short_bytes(encoded)?;
    let (value, rest) = split_short_bytes(rest)?;
    Some((name, value, rest))
}

/// Checks that this is the one valid encoding of at least one header.
pub(super) fn check_encoded(mut encoded: &[u8]) -> Result<(), DecodeError> {
    let mut previous: &[u8] = &[];
    for count in 0..limits::HEADERS {
        let invalid = || DecodeError::OutOfBounds { what: "header", found: count as u64 };
        let (name, value, rest) = split_header(encoded).ok_or_else(invalid)?;
        if !is_valid_name(name) || name <= previous || value.len() > limits::HEADER_VALUE_BYTES {
            return Err(invalid());
        }
        str::from_utf8(value).map_err(|_| DecodeError::NotUtf8)?;
        if rest.is_empty() {
            return Ok(());
        }
        (previous, encoded) = (name, rest);
    }
    Err(DecodeError::OutOfBounds { what: "header", found: limits::HEADERS as u64 })
}

/// The encoded headers before and after [`TRACE`], if that is among them.
fn split_at_trace(encoded: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = encoded;
    loop {
        let (name, _, after) = split_header(rest)?;
        if name == TRACE.as_bytes() {
            return Some((&encoded[..encoded.len() - rest.len()], after));
        }
        rest = after;
    }
}

/// Visits, in parts, the encoding that the fields would have without the header [`TRACE`].
pub(super) fn visit_without_trace(fields: &Fields, mut visit: impl FnMut(&[u8])) {
    let headers = fields.find(HEADERS).unwrap_or_default();
    let Some((before, after)) = split_at_trace(headers) else { return visit(fields.bytes()) };
    let length = before.len() + after.len();
    if length > 0 {
        visit(&[HEADERS]);
        Writer::for_each_varint_byte(length as u64, |byte| visit(&[byte]));
        visit(before);
        visit(after);
    }
    // The headers have the lowest tag, so they are the first field.
    visit(&fields.bytes()[1 + short_bytes_len(headers.len())..]);
}
