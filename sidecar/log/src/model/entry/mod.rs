//! An entry: its payload, and optionally headers, a type and tags.

mod fields;
mod headers;
mod jobs;
mod markers;
mod record;
mod tags;

pub use headers::HeaderError;
pub use jobs::JobPosition;
pub use markers::SystemEntryKind;
pub use record::{EntryRecord, RecordError};
pub use tags::KeyRecord;

use crate::model::encoding::{DecodeError, Decoded, Encoded};
use crate::model::grants::Owner;
use crate::model::terms::QueryError;
use crate::types::{Index, Time};
use bytes::Bytes;
use fields::{FieldWriter, Fields};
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

impl From<Bytes> for Entry {
    fn from(payload: Bytes) -> Entry {
        Entry { payload, grant: None, following: 0, fields: Fields::NONE }
    }
}

/// Why the optional fields of a new entry are rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// A header is invalid.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The type or a tag is invalid.
    #[error(transparent)]
    Name(#[from] QueryError),
}

impl Entry {
    /// Returns an entry whose fields are encoded into one buffer. `event_type` is empty for none.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    ///
    /// # Panics
    /// In a debug build, unless the names of `headers` and the `tags` are strictly ascending.
    pub fn compose(
        payload: Bytes,
        headers: &[(&str, &str)],
        event_type: &str,
        tags: &[&str],
    ) -> Result<Entry, FieldError> {
        let header_bytes = headers::check(headers)?;
        let tag_bytes = tags::check(event_type, tags)?;
        debug_assert!(headers.is_sorted_by(|one, next| one.0 < next.0));
        debug_assert!(tags.is_sorted_by(|one, next| one < next));
        let mut fields = FieldWriter::for_lengths(&[header_bytes, event_type.len(), tag_bytes]);
        if !headers.is_empty() {
            headers::write(headers, fields.begin(HEADERS, header_bytes));
        }
        if !event_type.is_empty() {
            fields.begin(TYPE, event_type.len()).array(event_type.as_bytes());
        }
        if !tags.is_empty() {
            tags::write(tags, fields.begin(TAGS, tag_bytes));
        }
        Ok(Entry { payload, grant: None, following: 0, fields: fields.finish() })
    }

    /// Visits, in parts, the encoding of the fields that count when content is compared: all but the trace span, and what
    /// members have added.
    pub(crate) fn for_each_comparable_part(&self, visit: impl FnMut(&[u8])) {
        if self.fields.has_only(&[HEADERS, TYPE, TAGS]) {
            return headers::visit_without_trace(&self.fields, visit);
        }
        let mut fields = self.fields.with(KEY, None);
        if self.has_due() || self.fields.has(WITHDRAWN) {
            fields = fields.with(DUE, self.requested_due().as_deref()).with(WITHDRAWN, None);
        }
        headers::visit_without_trace(&fields, visit);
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

    fn checked(self) -> Result<Entry, DecodeError> {
        if let Some(encoded) = self.fields.find(HEADERS) {
            headers::check_encoded(encoded)?;
        }
        self.check_indexed_fields()?;
        self.check_marker()?;
        self.check_job_fields()?;
        Ok(self)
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
