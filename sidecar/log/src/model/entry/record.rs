//! An entry as a record of an export (docs: reference/export-format.md, "Entries").
//!
//! A record has the fields that clients read, under the names that the HTTP API gives them. What only the log itself uses, such as
//! the idempotency key, is in the one field `internal`, which most entries lack.

use super::jobs::{DueField, JobPosition};
use super::markers::SystemEntryKind;
use super::tags::KeyRecord;
use super::{
    CHANGED_BY, DUE, Entry, FORMER_TAGS, FieldError, HEADERS, LAST_TAG, LogEntry, REDACTED_BY,
    REDACTED_ENTRIES, REDACTED_STREAM, TAGS, TYPE,
};
use crate::model::encoding::text::Base64;
use crate::model::encoding::{DecodeError, is_default};
use crate::model::limits;
use crate::model::terms::{NameDigest, TermHash};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const _: () = assert!(LAST_TAG == REDACTED_ENTRIES, "a new field of entries needs a place in their records");

/// An entry with its index and its time. `T` is the form of times.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, bound(deserialize = "T: Deserialize<'de>"))]
pub struct EntryRecord<T> {
    /// A file of only entries need not have indexes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<Index>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<Base64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due_time: Option<T>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    event_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<Headers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<Arc<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tombstone: Option<Tombstone>,
    #[serde(default, skip_serializing_if = "is_default")]
    redacted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    internal: Option<Internal>,
}

/// JSON allows a name twice in an object, and a plain map would silently keep only its last value.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
struct Headers(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Headers, D::Error> {
        deserializer.deserialize_map(Headers::default())
    }
}

impl<'de> Visitor<'de> for Headers {
    type Value = Headers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Headers, A::Error> {
        while let Some((name, value)) = map.next_entry()? {
            if self.0.contains_key(&name) {
                return Err(Error::custom(format_args!(
                    "the header {name:?} is repeated: join its values into one"
                )));
            }
            self.0.insert(name, value);
        }
        Ok(self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Tombstone {
    Delete,
    Erase,
    Idle,
}

/// The kinds of entries that clients get only if they ask for them, or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    KeyOnly,
    Withdrawal,
    Redaction,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Internal {
    #[serde(skip_serializing_if = "is_default")]
    kind: Option<Kind>,
    #[serde(skip_serializing_if = "is_default")]
    following: u16,
    #[serde(skip_serializing_if = "is_default")]
    key: Option<Key>,
    #[serde(skip_serializing_if = "is_default")]
    due: Option<Due>,
    #[serde(skip_serializing_if = "is_default")]
    withdrawn: Option<Withdrawn>,
    #[serde(skip_serializing_if = "is_default")]
    is_death_report: bool,
    #[serde(skip_serializing_if = "is_default")]
    former_tags: Vec<FormerTag>,
    #[serde(skip_serializing_if = "is_default")]
    changed_by: Index,
    #[serde(skip_serializing_if = "is_default")]
    redacted_by: Index,
    #[serde(skip_serializing_if = "is_default")]
    redacted_stream: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    redacted_entries: Vec<(Index, TermHash)>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    base64: Base64,
    #[serde(with = "crate::model::encoding::text::digest")]
    digest: u128,
    entries: u16,
}

/// What the client has asked for, from which the leader has computed `due_time`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Due {
    is_delay: bool,
    requested: u64,
    is_timer: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Withdrawn {
    queue: u64,
    jobs: Vec<JobPosition>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct FormerTag(#[serde(with = "hex")] NameDigest);

/// Why a record is no entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// It has no payload, or two.
    #[error("an entry has its payload in either `text` or `base64`")]
    Payload,
    /// It is of several kinds.
    #[error("an entry has at most one of `tombstone`, `redacted` and `internal.kind`")]
    Kind,
    /// Its tombstone is malformed.
    #[error("a tombstone has its stream as its only tag, and has no type and no payload")]
    Tombstone,
    /// It is redacted, but has what an erasure takes.
    #[error("a redacted entry has no payload and no headers: remove them, or remove `redacted`")]
    Redacted,
    /// Its time is the one that stands for a clock that was never read.
    #[error("no entry can have the time 1970-01-01T00:00:00Z: write a later one, or leave out `time`")]
    Time,
    /// The name of its grant is malformed.
    #[error("the name of a grant has 1 to {} bytes", limits::GRANT_NAME_BYTES)]
    Grant,
    /// A header, its type or a tag is invalid.
    #[error(transparent)]
    Field(#[from] FieldError),
    /// Its internal fields are invalid.
    #[error("`internal` is invalid: {0}")]
    Internal(DecodeError),
}

impl Internal {
    fn of(entry: &Entry, kind: Option<Kind>) -> Option<Internal> {
        if entry.following == 0 && entry.fields.has_only(&[HEADERS, TYPE, TAGS]) {
            return None;
        }
        let internal = Internal {
            kind,
            following: entry.following,
            key: entry.key_record().map(|KeyRecord { key, digest, entries }| Key {
                base64: Base64(Bytes::copy_from_slice(key)),
                digest,
                entries,
            }),
            due: entry.due_field().map(|DueField { is_delay, requested, is_timer, .. }| Due {
                is_delay,
                requested,
                is_timer,
            }),
            withdrawn: entry.withdrawn().map(|(queue, jobs)| Withdrawn { queue, jobs }),
            is_death_report: entry.is_death_report(),
            former_tags: entry.former_tags().iter().copied().map(FormerTag).collect(),
            changed_by: entry.index_in(CHANGED_BY),
            redacted_by: entry.redacted_by(),
            redacted_stream: entry.redacted_stream().map(String::from),
            redacted_entries: entry.redacted_entries().collect(),
        };
        (!is_default(&internal)).then_some(internal)
    }

    /// Gives the entry these fields, except its kind and its due time.
    fn add_to(self, mut entry: Entry) -> Entry {
        entry.following = self.following;
        if let Some(Key { base64, digest, entries }) = self.key {
            entry.set_key_record(KeyRecord { key: &base64.0, digest, entries });
        }
        if let Some(Withdrawn { queue, jobs }) = self.withdrawn {
            entry.set_withdrawn(queue, &jobs);
        }
        if self.is_death_report {
            entry = entry.into_death_report();
        }
        if !self.former_tags.is_empty() {
            let digests = Vec::from_iter(self.former_tags.iter().flat_map(|tag| tag.0));
            entry.fields = entry.fields.with(FORMER_TAGS, Some(&digests));
        }
        for (field, index) in [(CHANGED_BY, self.changed_by), (REDACTED_BY, self.redacted_by)] {
            if index > Index(0) {
                entry = entry.with_index(field, index);
            }
        }
        if let Some(tag) = self.redacted_stream {
            let marker = Entry::redaction_marker(&tag, self.redacted_by, &self.redacted_entries);
            for field in [REDACTED_STREAM, REDACTED_ENTRIES] {
                entry.fields = entry.fields.with(field, marker.fields.find(field));
            }
        }
        entry
    }
}

impl<T: From<Time> + Into<Time>> EntryRecord<T> {
    /// The record of an entry as it is stored.
    pub fn new(index: Option<Index>, time: Option<Time>, entry: &Entry) -> EntryRecord<T> {
        let (tombstone, redacted, kind) = match entry.system_kind() {
            None => (None, false, None),
            Some(SystemEntryKind::Delete) => (Some(Tombstone::Delete), false, None),
            Some(SystemEntryKind::Erase) => (Some(Tombstone::Erase), false, None),
            Some(SystemEntryKind::Idle) => (Some(Tombstone::Idle), false, None),
            Some(SystemEntryKind::Redacted) => (None, true, None),
            Some(SystemEntryKind::KeyOnly) => (None, false, Some(Kind::KeyOnly)),
            Some(SystemEntryKind::Withdrawal) => (None, false, Some(Kind::Withdrawal)),
            Some(SystemEntryKind::Redaction) => (None, false, Some(Kind::Redaction)),
        };
        let text = str::from_utf8(&entry.payload).ok().map(String::from);
        EntryRecord {
            index,
            base64: text.is_none().then(|| Base64(entry.payload.clone())),
            text,
            time: time.map(T::from),
            due_time: entry.due_time().map(T::from),
            event_type: entry.event_type().map(String::from),
            tags: entry.has_tags().then(|| entry.tags().map(String::from).collect()),
            headers: entry.has_headers().then(|| Headers(entry.headers())),
            grant: entry.grant.clone(),
            tombstone,
            redacted,
            internal: Internal::of(entry, kind),
        }
    }

    /// Whether it has fields that only the export of a whole log has.
    pub fn has_internal_fields(&self) -> bool {
        self.internal.is_some()
    }

    fn system_kind(&self) -> Result<Option<SystemEntryKind>, RecordError> {
        let kind = self.internal.as_ref().and_then(|internal| internal.kind);
        Ok(Some(match (self.tombstone, self.redacted, kind) {
            (None, false, None) => return Ok(None),
            (Some(Tombstone::Delete), false, None) => SystemEntryKind::Delete,
            (Some(Tombstone::Erase), false, None) => SystemEntryKind::Erase,
            (Some(Tombstone::Idle), false, None) => SystemEntryKind::Idle,
            (None, true, None) => SystemEntryKind::Redacted,
            (None, false, Some(Kind::KeyOnly)) => SystemEntryKind::KeyOnly,
            (None, false, Some(Kind::Withdrawal)) => SystemEntryKind::Withdrawal,
            (None, false, Some(Kind::Redaction)) => SystemEntryKind::Redaction,
            _ => return Err(RecordError::Kind),
        }))
    }

    /// The entry. Without `internal.due`, a due time is that of a timer.
    ///
    /// # Errors
    /// If no log can have such an entry.
    pub fn into_entry(self) -> Result<LogEntry, RecordError> {
        let kind = self.system_kind()?;
        let payload = match (self.text, self.base64) {
            (Some(text), None) => Bytes::from(text),
            (None, Some(Base64(bytes))) => bytes,
            (None, None) if kind.is_some() => Bytes::new(),
            _ => return Err(RecordError::Payload),
        };
        let (headers, event_type) = (self.headers.unwrap_or_default().0, self.event_type.unwrap_or_default());
        let headers = Vec::from_iter(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let mut tags = Vec::from_iter(self.tags.iter().flatten().map(String::as_str));
        tags.sort_unstable();
        tags.dedup();
        if self.tombstone.is_some() && (tags.len() != 1 || !event_type.is_empty() || !payload.is_empty()) {
            return Err(RecordError::Tombstone);
        }
        if self.redacted && !(payload.is_empty() && headers.is_empty()) {
            return Err(RecordError::Redacted);
        }
        if self.grant.as_ref().is_some_and(|grant| !(1..=limits::GRANT_NAME_BYTES).contains(&grant.len())) {
            return Err(RecordError::Grant);
        }

        let mut entry = Entry::compose(payload, &headers, &event_type, &tags)?;
        entry.grant = self.grant;
        if let Some(kind) = kind {
            entry = entry.with_system_kind(kind);
        }
        let due = self.internal.as_ref().and_then(|internal| internal.due.as_ref());
        if let Some(field) = due_field(due, self.due_time.map(Into::into)) {
            entry.fields = entry.fields.with(DUE, Some(&field.encode()));
        }
        if let Some(internal) = self.internal {
            entry = internal.add_to(entry).checked().map_err(RecordError::Internal)?;
        }
        let time = self.time.map(|time| Time::for_entry(time.into()).ok_or(RecordError::Time)).transpose()?;
        Ok(LogEntry { time, entry })
    }
}

fn due_field(due: Option<&Due>, due_time: Option<Time>) -> Option<DueField> {
    let (is_resolved, time) = (due_time.is_some(), due_time.unwrap_or_default().0);
    match due {
        Some(&Due { is_delay, requested, is_timer }) => {
            Some(DueField { is_delay, requested, is_resolved, is_timer, time })
        }
        None if is_resolved => {
            Some(DueField { is_delay: false, requested: time, is_resolved, is_timer: time > 0, time })
        }
        None => None,
    }
}

/// For the entry of a schedule, which has no index and no time.
impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        EntryRecord::<Time>::new(None, None, self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entry, D::Error> {
        let logged = EntryRecord::<Time>::deserialize(deserializer)?.into_entry();
        logged.map(|logged| logged.entry).map_err(Error::custom)
    }
}
