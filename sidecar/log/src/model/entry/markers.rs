//! Tombstones, and what remains of an entry after its deletion (docs: design/retention.md, "Deletion").

use super::tags::KeyRecord;
use super::{
    CHANGED_BY, Entry, FORMER_TAGS, HEADERS, KEY, MARKER, REDACTED_BY, REDACTED_ENTRIES, REDACTED_STREAM,
    TAGS,
};
use crate::model::encoding::DecodeError;
use crate::model::terms::{NameDigest, QueryError, TermHash, TermHasher, category_of, name_digest};
use crate::types::Index;
use alloc::vec::Vec;
use bytes::Bytes;

/// What an entry is, if it is not an application's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemEntryKind {
    /// A tombstone: earlier entries are no longer in its stream.
    Delete = 1,
    /// As `Delete`, and those that remain in other streams are redacted.
    Erase = 2,
    /// An expiry marker: the tombstone of a stream that has expired. Feeds may still deliver its entries, but the stream is new again.
    Idle = 3,
    /// An erased entry that remains in other streams, without payload and headers.
    Redacted = 4,
    /// Only the hashed key record of a removed entry, or the jobs that it withdrew. Clients never see it.
    KeyOnly = 5,
    /// The record of an operation on jobs that their queue has no records for. It is no job itself.
    Withdrawal = 6,
    /// A redaction marker: an erasure has redacted entries of a stream. It is in no stream itself.
    Redaction = 7,
}

impl SystemEntryKind {
    fn parse(bytes: &[u8]) -> Option<SystemEntryKind> {
        let all = [
            SystemEntryKind::Delete,
            SystemEntryKind::Erase,
            SystemEntryKind::Idle,
            SystemEntryKind::Redacted,
            SystemEntryKind::KeyOnly,
            SystemEntryKind::Withdrawal,
            SystemEntryKind::Redaction,
        ];
        all.into_iter().find(|marker| bytes == [*marker as u8])
    }

    /// Whether it ends its stream.
    pub fn is_tombstone(self) -> bool {
        self.is_deletion() || self == SystemEntryKind::Idle
    }

    /// Whether it hides earlier entries.
    pub fn is_deletion(self) -> bool {
        matches!(self, SystemEntryKind::Delete | SystemEntryKind::Erase)
    }
}

/// What stands for a key, which may be personal data, after its entry's removal: its term and its digest.
fn hashed_key(key: &[u8], hasher: TermHasher) -> Vec<u8> {
    [&hasher.key(key).0.to_le_bytes()[..], &name_digest(key)].concat()
}

impl Entry {
    /// The types of system entries begin with this.
    pub const SYSTEM_TYPE_PREFIX: &str = "synod.";
    /// Entries of this type expire without a rule of the administrator. It has the reserved prefix, so that no earlier entry has it.
    pub const TRANSIENT_TYPE: &str = "synod.transient";

    /// Whether only the log itself may append an entry of this type.
    pub fn is_system_type(event_type: &str) -> bool {
        event_type.starts_with(Entry::SYSTEM_TYPE_PREFIX) && event_type != Entry::TRANSIENT_TYPE
    }

    /// Returns the tombstone of a stream.
    ///
    /// # Errors
    /// If `tag` is not a valid tag.
    pub fn tombstone(tag: &str, marker: SystemEntryKind) -> Result<Entry, QueryError> {
        Ok(Entry::default().with_tags("", &[tag.into()])?.with_system_kind(marker))
    }

    /// Returns the marker that reports these redacted entries of a stream, each with the term of its type. `erasure`
    /// is the last of their erasures.
    pub fn redaction_marker(tag: &str, erasure: Index, entries: &[(Index, TermHash)]) -> Entry {
        let mut marker =
            Entry::default().with_system_kind(SystemEntryKind::Redaction).with_index(REDACTED_BY, erasure);
        let listed = Vec::from_iter(
            entries.iter().flat_map(|(index, term)| [index.0, term.0]).flat_map(u64::to_le_bytes),
        );
        marker.fields =
            marker.fields.with(REDACTED_STREAM, Some(tag.as_bytes())).with(REDACTED_ENTRIES, Some(&listed));
        marker
    }

    /// The entries that it reports, with the terms of their types, if this is a redaction marker.
    pub fn redacted_entries(&self) -> impl Iterator<Item = (Index, TermHash)> {
        let (listed, _) = self.fields.find(REDACTED_ENTRIES).unwrap_or_default().as_chunks();
        listed
            .as_chunks()
            .0
            .iter()
            .map(|[index, term]| (Index(u64::from_le_bytes(*index)), TermHash(u64::from_le_bytes(*term))))
    }

    /// The erasure that has redacted this entry, or the last one that this marker reports; 0 if there is none.
    pub fn redacted_by(&self) -> Index {
        self.index_in(REDACTED_BY)
    }

    /// The last deletion that has taken a tag or the payload from this entry; 0 if there is none.
    pub(crate) fn changed_by(&self) -> Index {
        self.index_in(CHANGED_BY).max(self.redacted_by())
    }

    pub(super) fn index_in(&self, field: u8) -> Index {
        let bytes = self.fields.find(field).and_then(<[u8]>::first_chunk);
        bytes.map_or(Index(0), |bytes| Index(u64::from_le_bytes(*bytes)))
    }

    pub(super) fn with_index(self, field: u8, index: Index) -> Entry {
        Entry { fields: self.fields.with(field, Some(&index.0.to_le_bytes())), ..self }
    }

    /// The terms of the tombstones that would change this entry within the stream `own`.
    pub(crate) fn foreign_tombstones(&self, own: &str, hasher: TermHasher) -> impl Iterator<Item = TermHash> {
        let others =
            self.tag_bytes().filter(move |tag| *tag != own.as_bytes()).map(move |tag| hasher.tag(tag));
        let former = self.former_tags().iter().map(move |digest| hasher.former_tag(digest));
        others.chain(former).map(TermHash::tombstone)
    }

    /// The stream that has lost payloads, if this is a redaction marker.
    pub fn redacted_stream(&self) -> Option<&str> {
        str::from_utf8(self.fields.find(REDACTED_STREAM)?).ok()
    }

    /// Whether a deletion has taken the entry from one of its streams.
    pub fn has_left_a_stream(&self) -> bool {
        !self.former_tags().is_empty() || self.system_kind() == Some(SystemEntryKind::Redacted)
    }

    /// Whether it is or was in several streams, so that the deletion of one can change it in another.
    pub(crate) fn is_shared(&self) -> bool {
        self.tag_bytes().nth(1).is_some() || !self.former_tags().is_empty()
    }

    /// Adds the terms of a redaction, and those by which an erasure finds the entries that a purge took from its stream.
    pub(super) fn add_removal_terms(&self, hasher: TermHasher, terms: &mut Vec<TermHash>) {
        if let Some(tag) = self.redacted_stream() {
            terms.extend([TermHash::REDACTION, hasher.tag(tag).redaction()]);
            terms.extend(category_of(tag).map(|name| hasher.category(name).redaction()));
        }
        terms.extend(self.former_tags().iter().map(|digest| hasher.former_tag(digest)));
        match self.system_kind() {
            Some(SystemEntryKind::Redacted) => terms.push(TermHash::REDACTED),
            Some(SystemEntryKind::Erase) => {
                terms.extend(self.tag_bytes().map(|tag| hasher.former_tag(&name_digest(tag)).tombstone()))
            }
            _ => {}
        }
    }

    /// The entry's marker; `None` for an application's data.
    pub fn system_kind(&self) -> Option<SystemEntryKind> {
        SystemEntryKind::parse(self.fields.find(MARKER)?)
    }

    /// Whether the entry ends its stream, which is its only tag.
    pub fn is_tombstone(&self) -> bool {
        self.system_kind().is_some_and(SystemEntryKind::is_tombstone)
    }

    /// Whether the log has appended it for itself. Applications get it only if they ask for it.
    #[inline]
    pub fn is_system(&self) -> bool {
        self.has_fields()
            && matches!(self.system_kind(), Some(SystemEntryKind::Withdrawal | SystemEntryKind::Redaction))
    }

    pub(super) fn check_marker(&self) -> Result<(), DecodeError> {
        let is_valid = |marker: SystemEntryKind| {
            !marker.is_tombstone() || self.tag_bytes().count() == 1 && self.event_type().is_none()
        };
        match self.fields.find(MARKER).is_none_or(|bytes| SystemEntryKind::parse(bytes).is_some_and(is_valid))
        {
            true => Ok(()),
            false => Err(DecodeError::OutOfBounds { what: "marker", found: self.fields.len() as u64 }),
        }
    }

    pub(crate) fn with_system_kind(self, marker: SystemEntryKind) -> Entry {
        Entry { fields: self.fields.with(MARKER, Some(&[marker as u8])), ..self }
    }

    /// Whether this is only what remains of a redacted or removed entry. Its key, if it has one, is then hashed.
    pub(crate) fn has_lost_content(&self) -> bool {
        matches!(self.system_kind(), Some(SystemEntryKind::Redacted | SystemEntryKind::KeyOnly))
    }

    /// Whether this is the first entry of an append with this idempotency key.
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.key_record().is_some_and(|record| {
            if self.has_lost_content() { record.key.ends_with(&name_digest(key)) } else { record.key == key }
        })
    }

    pub(super) fn key_term(&self, hasher: TermHasher) -> Option<TermHash> {
        let key = self.key_record()?.key;
        let stored = key.first_chunk().filter(|_| self.has_lost_content());
        Some(stored.map_or_else(|| hasher.key(key), |term| TermHash(u64::from_le_bytes(*term))))
    }

    /// The entry without its payload, its headers and its key record.
    pub(crate) fn redacted(&self, erasure: Index) -> Entry {
        let first_erasure = if self.redacted_by() > Index(0) { self.redacted_by() } else { erasure };
        let fields = self.fields.with(HEADERS, None).with(FORMER_TAGS, None).with(KEY, None);
        Entry { payload: Bytes::new(), grant: self.grant.clone(), following: self.following, fields }
            .with_index(REDACTED_BY, first_erasure)
            .with_system_kind(SystemEntryKind::Redacted)
    }

    /// As [`Entry::redacted`], for an entry whose erasure is not purged yet. It keeps the digests of its former streams, by
    /// which that erasure finds it.
    pub(crate) fn without_erased_data(&self, erasure: Index) -> Entry {
        let mut remains = self.redacted(erasure);
        remains.fields = remains.fields.with(FORMER_TAGS, self.fields.find(FORMER_TAGS));
        remains
    }

    /// The entry without its key record.
    pub(crate) fn without_key(&self) -> Entry {
        Entry { fields: self.fields.with(KEY, None), ..self.clone() }
    }

    /// Gives what remains of `original` its key record, with the key hashed, so that a retry is still recognized.
    pub(crate) fn keep_hashed_key(&mut self, original: &Entry, hasher: TermHasher) {
        match original.key_record() {
            Some(record) if original.has_lost_content() => self.set_key_record(record),
            Some(record) => self.set_key_record(KeyRecord { key: &hashed_key(record.key, hasher), ..record }),
            None => {}
        }
    }

    /// The entry's key record alone, if it has one.
    pub(crate) fn key_only(&self, hasher: TermHasher) -> Option<Entry> {
        self.key_record()?;
        let mut remains = Entry::default().with_system_kind(SystemEntryKind::KeyOnly);
        remains.keep_hashed_key(self, hasher);
        Some(remains)
    }

    /// The digests of the deleted streams that the entry was in, by which a later erasure finds it.
    pub fn former_tags(&self) -> &[NameDigest] {
        self.fields.find(FORMER_TAGS).unwrap_or_default().as_chunks().0
    }

    /// The entry with only the tags that `keep` accepts, after the deletions up to `deletion`; `None` if no tag remains.
    pub(crate) fn retain_tags(&self, deletion: Index, keep: impl Fn(&NameDigest) -> bool) -> Option<Entry> {
        let (mut encoded, mut former) = (Vec::new(), self.former_tags().to_vec());
        for (tag, digest) in self.tag_bytes().map(|tag| (tag, name_digest(tag))) {
            if keep(&digest) {
                encoded.extend(u8::try_from(tag.len()));
                encoded.extend_from_slice(tag);
            } else {
                former.push(digest);
            }
        }
        let fields = || self.fields.with(TAGS, Some(&encoded)).with(FORMER_TAGS, Some(former.as_flattened()));
        (!encoded.is_empty())
            .then(|| Entry { fields: fields(), ..self.clone() }.with_index(CHANGED_BY, deletion))
    }
}
