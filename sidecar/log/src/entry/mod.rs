//! An entry: its payload, and optionally headers, a type and tags.

mod fields;
mod jobs;
mod markers;
mod tags;

pub use jobs::JobPosition;
pub use markers::SystemEntryKind;
pub use tags::KeyRecord;

use crate::encoding::{DecodeError, Decoded, Encoded, Reader, Writer};
use crate::limits;
use crate::owner::Owner;
use crate::types::{Index, Time};
use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::string::String;
use bytes::Bytes;
use fields::Fields;
use minicbor::bytes::ByteSlice;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};

/// Tag of an entry's headers.
const HEADERS: u8 = 1;
/// Tags of an entry's indexed fields.
const TYPE: u8 = 2;
const TAGS: u8 = 3;
const KEY: u8 = 4;
const MARKER: u8 = 5;
/// Tag of the digests of the streams from which an entry was deleted.
const FORMER_TAGS: u8 = 6;
/// Tags of an entry's due time, and of the jobs that it withdraws.
const DUE: u8 = 7;
const WITHDRAWN: u8 = 8;
/// Tag of the stream that a redaction marker is about.
const REDACTED_STREAM: u8 = 9;
/// Tag of the empty field that marks the report of a job's death.
const DEATH_REPORT: u8 = 10;
/// Tags of the index of the last deletion that has changed an entry, and of the erasure that has redacted it.
const CHANGED_BY: u8 = 11;
const REDACTED_BY: u8 = 12;
/// Tag of the indexes of the entries that a redaction marker reports.
const REDACTED_ENTRIES: u8 = 13;
/// The highest tag that this version knows.
const LAST_TAG: u8 = REDACTED_ENTRIES;

/// The header with the caller's trace span. A retried append has another span, so this header does not count
/// when content is compared.
pub const TRACE: &str = "traceparent";

/// An entry as it is appended.
#[derive(Clone, Debug, Default, Eq)]
pub struct Entry {
    /// The application's data.
    pub payload: Bytes,
    /// The grant that appended it; the same for all entries of an append. The member sets it. It counts against no limit,
    /// and not when content is compared.
    pub grant: Owner,
    /// The number of entries after this one in its append, once that is in the log. It stays when those are removed, and does not
    /// count when entries are compared.
    pub following: u16,
    fields: Fields,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        let Entry { payload, grant, following: _, fields } = self;
        (payload, grant, fields) == (&other.payload, &other.grant, &other.fields)
    }
}

/// An entry as it is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// When the entry was proposed, never before the preceding entry. `None` if the leader had no wall
    /// clock.
    pub time: Option<Time>,
    /// The entry as it was appended.
    pub entry: Entry,
}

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

impl From<Bytes> for Entry {
    fn from(payload: Bytes) -> Entry {
        Entry { payload, grant: None, following: 0, fields: Fields::NONE }
    }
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
        if headers.len() > limits::HEADERS {
            return Err(HeaderError::TooMany { found: headers.len() });
        }
        for (name, value) in headers {
            if !is_valid_header_name(name) {
                let name = name.chars().take(limits::HEADER_NAME_BYTES).collect();
                return Err(HeaderError::Name { name });
            }
            if value.len() > limits::HEADER_VALUE_BYTES {
                return Err(HeaderError::Value { name: name.clone(), bytes: value.len() });
            }
        }
        Ok(Entry { fields: self.fields.with(HEADERS, Some(&encode_headers(headers))), ..self })
    }

    /// The optional fields that count when content is compared: all but the trace span, and what members have added.
    pub(crate) fn comparable_fields(&self) -> Cow<'_, Fields> {
        let may_have_trace =
            |headers: &[u8]| headers.windows(TRACE.len()).any(|part| part == TRACE.as_bytes());
        if self.fields.has_only(&[HEADERS, TYPE, TAGS])
            && !self.fields.find(HEADERS).is_some_and(may_have_trace)
        {
            return Cow::Borrowed(&self.fields);
        }
        let mut fields = match self.fields.find(KEY) {
            Some(_) => self.fields.with(KEY, None),
            None => self.fields.clone(),
        };
        if self.has_due() || self.fields.find(WITHDRAWN).is_some() {
            fields = fields.with(DUE, self.requested_due().as_deref()).with(WITHDRAWN, None);
        }
        let mut headers = self.headers();
        if headers.remove(TRACE).is_none() {
            return Cow::Owned(fields);
        }
        let headers = (!headers.is_empty()).then(|| encode_headers(&headers));
        Cow::Owned(fields.with(HEADERS, headers.as_deref()))
    }

    /// The entry's headers, by name.
    pub fn headers(&self) -> BTreeMap<String, String> {
        // They were checked when they were decoded.
        self.fields.get(HEADERS).and_then(|bytes| read_headers(bytes).ok()).unwrap_or_default()
    }

    /// Size that counts against the entry limit, in bytes: the payload and the encoded optional fields, without the
    /// record of an idempotency key.
    #[inline]
    pub fn size(&self) -> usize {
        self.payload.len() + if self.has_fields() { self.fields_size() } else { 0 }
    }

    /// Out of line, so that the size of a plain entry takes a few instructions.
    #[inline(never)]
    fn fields_size(&self) -> usize {
        // The record's tag and length take a byte each.
        self.fields.len() - self.fields.find(KEY).map_or(0, |record| 2 + record.len())
    }

    /// Returns a copy with buffers of its own. A clone keeps the whole batch in memory that the entry was decoded from.
    #[must_use]
    pub fn copied(&self) -> Entry {
        Entry {
            payload: Bytes::copy_from_slice(&self.payload),
            grant: self.grant.clone(),
            following: self.following,
            fields: self.fields.copied(),
        }
    }

    /// Whether the entry has optional fields, such as headers.
    pub fn has_fields(&self) -> bool {
        !self.fields.is_empty()
    }

    /// The last index of its append, if this entry is at `index`.
    pub fn append_end(&self, index: Index) -> Index {
        index.plus(self.following.into())
    }

    /// Sets [`Entry::following`] in the entries of one append.
    pub(crate) fn link(entries: &mut [Entry]) {
        for (entry, following) in entries.iter_mut().rev().zip(0..=u16::MAX) {
            entry.following = following;
        }
    }

    /// Whether the entry has headers.
    pub fn has_headers(&self) -> bool {
        self.fields.find(HEADERS).is_some()
    }

    pub(crate) fn fields(&self) -> &Fields {
        &self.fields
    }

    /// The encoded optional fields, for [`Entry::from_parts`].
    pub fn encoded_fields(&self) -> &[u8] {
        self.fields.bytes()
    }

    /// Returns the entry with these parts, sharing their buffers.
    ///
    /// # Errors
    /// If `fields` are not those of an entry.
    pub fn from_parts(payload: Bytes, fields: Bytes, grant: Owner) -> Result<Entry, DecodeError> {
        if fields.is_empty() {
            return Ok(Entry { payload, grant, following: 0, fields: Fields::NONE });
        }
        Entry { payload, grant, following: 0, fields: Fields::decode(fields)? }.checked()
    }

    #[inline]
    pub(crate) fn read(r: &mut Reader, with_fields: bool) -> Result<Entry, DecodeError> {
        let payload = r.bytes("entry", limits::ENTRY_BYTES)?;
        if with_fields { Entry::read_fields(r, payload) } else { Ok(payload.into()) }
    }

    fn read_fields(r: &mut Reader, payload: Bytes) -> Result<Entry, DecodeError> {
        Entry { payload, grant: None, following: 0, fields: Fields::read(r, limits::ENTRY_BYTES)? }.checked()
    }

    fn checked(self) -> Result<Entry, DecodeError> {
        if let Some(bytes) = self.fields.get(HEADERS) {
            read_headers(bytes)?;
        }
        self.check_indexed_fields()?;
        self.check_marker()?;
        self.check_job_fields()?;
        Ok(self)
    }
}

/// Whether `name` is a valid header name.
fn is_valid_header_name(name: &str) -> bool {
    (1..=limits::HEADER_NAME_BYTES).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

fn encode_headers(headers: &BTreeMap<String, String>) -> Bytes {
    let mut w = Writer::default();
    for (name, value) in headers {
        w.short_bytes(name.as_bytes());
        w.short_bytes(value.as_bytes());
    }
    w.finish()
}

/// Decodes headers. Each set has only one valid encoding: ordered by name, without duplicates.
fn read_headers(bytes: Bytes) -> Result<BTreeMap<String, String>, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut headers = BTreeMap::new();
    while !r.is_at_end() {
        let name = r.short_text("header's name", limits::HEADER_NAME_BYTES)?;
        let is_ascending = headers.last_key_value().is_none_or(|(last, _)| name > *last);
        if !is_valid_header_name(&name) || !is_ascending || headers.len() == limits::HEADERS {
            return Err(DecodeError::OutOfBounds { what: "header", found: headers.len() as u64 });
        }
        headers.insert(name, r.short_text("header's value", limits::HEADER_VALUE_BYTES)?);
    }
    match headers.is_empty() {
        true => Err(DecodeError::OutOfBounds { what: "headers", found: 0 }),
        false => Ok(headers),
    }
}

/// For the entry of a schedule, which has no grant. Appended entries are encoded with their append.
impl<C> Encode<C> for Entry {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        e.array(2)?.bytes(&self.payload)?.bytes(self.fields.bytes())?.ok()
    }
}

impl<C> Decode<'_, C> for Entry {
    fn decode(d: &mut Decoder<'_>, _: &mut C) -> Decoded<Entry> {
        let (payload, fields): (&ByteSlice, &ByteSlice) = d.decode()?;
        Entry::from_parts(Bytes::copy_from_slice(payload), Bytes::copy_from_slice(fields), None)
            .map_err(minicbor::decode::Error::message)
    }
}
