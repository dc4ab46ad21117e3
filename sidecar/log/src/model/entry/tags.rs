//! The indexed fields of an entry: its type, its tags, and the idempotency key of its request.

use super::{Entry, HEADERS, KEY, REDACTED_STREAM, TAGS, TYPE};
use crate::model::encoding::{DecodeError, Writer};
use crate::model::terms::{QueryError, TermHash, TermHasher};
use crate::model::{limits, terms};
use alloc::string::String;
use alloc::vec::Vec;

/// What the first entry of a keyed append records of its request, so that a retry is recognized for as long as the entry
/// is retained. Clients never see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRecord<'a> {
    /// The idempotency key.
    pub key: &'a [u8],
    /// The request's [`digest`](crate::value::Append::digest).
    pub digest: u128,
    /// The request's number of entries.
    pub entries: u16,
}

impl KeyRecord<'_> {
    /// Replaces the digest once a later entry of the append is gone.
    pub const NO_DIGEST: u128 = 0;

    fn parse(bytes: &[u8]) -> Option<KeyRecord<'_>> {
        let (digest, rest) = bytes.split_first_chunk()?;
        let (entries, key) = rest.split_first_chunk()?;
        let record =
            KeyRecord { key, digest: u128::from_le_bytes(*digest), entries: u16::from_le_bytes(*entries) };
        ((1..=limits::KEY_BYTES).contains(&key.len()) && record.entries > 0).then_some(record)
    }
}

/// Splits encoded tags: each is its length in one byte, then its bytes.
fn split_tags(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        let (length, rest) = bytes.split_first()?;
        let (tag, rest) = rest.split_at_checked(usize::from(*length))?;
        bytes = rest;
        Some(tag)
    })
}

/// Validates a type, empty for none, and tags. Returns the length of the encoded tags.
pub(super) fn check(event_type: &str, tags: &[&str]) -> Result<usize, QueryError> {
    if !event_type.is_empty() {
        terms::check_name("type", event_type)?;
    }
    if tags.len() > limits::TAGS {
        return Err(QueryError::TooManyTags { found: tags.len() });
    }
    for tag in tags {
        terms::check_name("tag", tag)?;
        if terms::wildcard_category(tag).is_some() {
            return Err(QueryError::Wildcard { tag: (*tag).into() });
        }
    }
    Ok(tags.iter().map(|tag| 1 + tag.len()).sum())
}

/// Encodes valid tags that are strictly ascending.
pub(super) fn write(tags: &[&str], w: &mut Writer) {
    const { assert!(limits::TAG_BYTES <= u8::MAX as usize) };
    for tag in tags {
        w.u8(tag.len() as u8);
        w.array(tag.as_bytes());
    }
}

fn is_name(name: &[u8]) -> bool {
    (1..=limits::TAG_BYTES).contains(&name.len()) && (name.is_ascii() || str::from_utf8(name).is_ok())
}

/// Whether this is the one valid encoding of a set of tags.
fn are_tags(encoded: &[u8]) -> bool {
    let (mut count, mut length, mut previous) = (0, 0, None);
    for tag in split_tags(encoded) {
        if !is_name(tag) || previous >= Some(tag) {
            return false;
        }
        (count, length, previous) = (count + 1, length + 1 + tag.len(), Some(tag));
    }
    (1..=limits::TAGS).contains(&count) && length == encoded.len()
}

impl Entry {
    /// Returns the entry with this type, empty for none, and these tags, which are a set.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    pub fn with_tags(mut self, event_type: &str, tags: &[String]) -> Result<Entry, QueryError> {
        let mut tags = Vec::from_iter(tags.iter().map(String::as_str));
        let mut encoded = Writer::with_capacity(check(event_type, &tags)?);
        tags.sort_unstable();
        tags.dedup();
        write(&tags, &mut encoded);
        for (tag, bytes) in [(TYPE, event_type.as_bytes()), (TAGS, &encoded.finish())] {
            if !bytes.is_empty() {
                self.fields = self.fields.with(tag, Some(bytes));
            }
        }
        Ok(self)
    }

    /// The entry's type, if it has one.
    pub fn event_type(&self) -> Option<&str> {
        str::from_utf8(self.fields.find(TYPE)?).ok()
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.fields.find(TYPE) == Some(Entry::TRANSIENT_TYPE.as_bytes())
    }

    /// The entry's tags, in ascending order.
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        self.tag_bytes().filter_map(|tag| str::from_utf8(tag).ok())
    }

    pub(crate) fn has_tags(&self) -> bool {
        self.fields.has(TAGS)
    }

    pub(crate) fn has_type(&self) -> bool {
        self.fields.has(TYPE)
    }

    pub(crate) fn has_tag(&self, wanted: &str) -> bool {
        match terms::wildcard_category(wanted) {
            Some(category) => self.categories().any(|own| own == category.as_bytes()),
            None => self.tag_bytes().any(|tag| tag == wanted.as_bytes()),
        }
    }

    /// The categories of the tags, each once: the tags of one category are adjacent.
    fn categories(&self) -> impl Iterator<Item = &[u8]> {
        let mut last = None;
        self.tag_bytes()
            .filter_map(terms::category_bytes)
            .filter(move |next| last.replace(*next) != Some(*next))
    }

    /// The type in UTF-8, without validating it again; empty if there is none.
    pub fn type_bytes(&self) -> &[u8] {
        self.fields.find(TYPE).unwrap_or_default()
    }

    /// The tags in UTF-8, without validating them again.
    pub fn tag_bytes(&self) -> impl Iterator<Item = &[u8]> {
        split_tags(self.fields.find(TAGS).unwrap_or_default())
    }

    /// The record of the request's idempotency key, if this is the first entry of a keyed append.
    pub fn key_record(&self) -> Option<KeyRecord<'_>> {
        KeyRecord::parse(self.fields.find(KEY)?)
    }

    pub(crate) fn set_key_record(&mut self, record: KeyRecord<'_>) {
        let mut w = Writer::with_capacity(18 + record.key.len());
        w.array(&record.digest.to_le_bytes());
        w.array(&record.entries.to_le_bytes());
        w.array(record.key);
        self.fields = self.fields.with(KEY, Some(&w.finish()));
    }

    /// The hashes of the type, the tags, their categories and the idempotency key, and those of a tombstone, a timer or a withdrawal.
    pub fn terms(&self, hasher: TermHasher) -> impl Iterator<Item = TermHash> {
        let mut terms = Vec::new();
        self.for_each_term(hasher, |term| terms.push(term));
        terms.into_iter()
    }

    /// Visits [`Entry::terms`] in their order, without an allocation for an ordinary entry.
    pub fn for_each_term(&self, hasher: TermHasher, mut visit: impl FnMut(TermHash)) {
        if let Some(name) = self.fields.find(TYPE) {
            visit(hasher.event_type(name));
        }
        self.for_each_stream_term(hasher, &mut visit);
        if self.fields.has_only(&[HEADERS, TYPE, TAGS]) {
            return;
        }
        if let Some(key) = self.key_term(hasher) {
            visit(key);
        }
        if self.is_tombstone() {
            self.for_each_stream_term(hasher, |term| visit(term.tombstone()));
            visit(TermHash::TOMBSTONE);
        }
        let mut rare = self.job_terms();
        self.add_removal_terms(hasher, &mut rare);
        rare.into_iter().for_each(visit);
    }

    fn for_each_stream_term(&self, hasher: TermHasher, mut visit: impl FnMut(TermHash)) {
        self.tag_bytes().for_each(|tag| visit(hasher.tag(tag)));
        self.categories().for_each(|category| visit(hasher.category(category)));
    }

    /// The number of [`Entry::terms`], at most.
    pub(crate) fn term_count(&self) -> usize {
        let has = |field| usize::from(self.fields.find(field).is_some());
        let streams = self.tag_bytes().count() + self.categories().count();
        has(TYPE)
            + has(KEY)
            + 3 * has(REDACTED_STREAM)
            + self.job_term_count()
            + streams
            + if self.is_tombstone() { streams + 2 } else { 0 }
    }

    /// Checks the indexed fields of a decoded entry.
    pub(super) fn check_indexed_fields(&self) -> Result<(), DecodeError> {
        let is_valid = self.fields.find(TYPE).is_none_or(is_name)
            && self.fields.find(TAGS).is_none_or(are_tags)
            && self.fields.find(KEY).is_none_or(|bytes| KeyRecord::parse(bytes).is_some());
        let found = self.fields.len() as u64;
        if is_valid { Ok(()) } else { Err(DecodeError::OutOfBounds { what: "type, tags or key", found }) }
    }
}
