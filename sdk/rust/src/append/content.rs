//! The entries of an append, and what must hold for them to be appended.

use crate::error::RequestError;
use crate::tombstone::Tombstone;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{self, AppendRequest, Reason, Resource};

/// Maximum size of a request in bytes, its number of entries, of headers and of tags. A member answers a larger one by ending the
/// stream that all appends of the client share.
const BYTES: usize = 3 << 20;
const ENTRIES: usize = 4_096;
const HEADERS: usize = 8_192;
const TAGS: usize = 8_192;

/// An entry to append: a payload, and optionally a type, tags and headers.
///
/// ```
/// # use synod_client::NewEntry;
/// let entry = NewEntry::new("4711: 3 screws").event_type("ordered").tag("order:4711");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewEntry {
    /// The application's data.
    pub payload: Bytes,
    /// At most 32 headers. A name has 1 to 64 visible ASCII characters, and a value has at most 1 KiB. They
    /// count against the entry's limit of 1 MiB.
    pub headers: BTreeMap<String, String>,
    /// What happened, such as `withdrawn`: at most 255 bytes without control characters.
    pub event_type: Option<String>,
    /// The streams that it belongs to: at most 64, each 1 to 255 bytes without control characters. They count against the
    /// entry's limit, too.
    pub tags: Vec<String>,
    /// Makes it a tombstone, which has one tag and nothing else.
    pub tombstone: Option<Tombstone>,
    /// When queues may deliver it; at once by default. Readers see it at once in any case.
    pub due: Option<Due>,
    /// Set by [`crate::Table::entry`]: the append is rejected if the default retention would remove the rows of this table.
    pub table: Option<String>,
}

/// When queues may deliver an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// This long after the append: at most 100 years.
    After(Duration),
    /// At this time, from 1970 to 2199. A time in the past means at once.
    At(SystemTime),
}

impl NewEntry {
    /// Returns an entry that has only a payload.
    pub fn new(payload: impl Into<Bytes>) -> NewEntry {
        NewEntry { payload: payload.into(), ..NewEntry::default() }
    }

    /// Returns a tombstone for the stream `tag`, to delete many streams in one append. See [`crate::EventStream::delete`].
    pub fn tombstone(tag: impl Into<String>, kind: Tombstone) -> NewEntry {
        NewEntry { tombstone: Some(kind), ..NewEntry::default() }.tag(tag)
    }

    /// Sets the type.
    #[must_use]
    pub fn event_type(mut self, event_type: impl Into<String>) -> NewEntry {
        self.event_type = Some(event_type.into());
        self
    }

    /// Adds a tag, unless the entry has it.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> NewEntry {
        let tag = tag.into();
        if !self.tags.contains(&tag) {
            self.tags.push(tag);
        }
        self
    }

    /// Adds a header, or replaces the one with this name.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> NewEntry {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// Makes it a delayed job; see [`Due::After`].
    #[must_use]
    pub fn delay(self, delay: Duration) -> NewEntry {
        NewEntry { due: Some(Due::After(delay)), ..self }
    }

    /// Makes it a delayed job; see [`Due::At`].
    #[must_use]
    pub fn due_time(self, time: SystemTime) -> NewEntry {
        NewEntry { due: Some(Due::At(time)), ..self }
    }

    pub(crate) fn into_wire(self) -> v1::NewEntry {
        let NewEntry { payload, headers, event_type, tags, tombstone, due, table: _ } = self;
        v1::NewEntry {
            payload,
            headers,
            r#type: event_type.unwrap_or_default(),
            tags,
            tombstone: tombstone.map(Tombstone::to_wire).unwrap_or_default().into(),
            due: due.map(|due| match due {
                Due::After(delay) => v1::new_entry::Due::Delay(synod_proto::duration(delay)),
                Due::At(time) => v1::new_entry::Due::DueTime(time.into()),
            }),
        }
    }
}

impl<T: Into<Bytes>> From<T> for NewEntry {
    fn from(payload: T) -> NewEntry {
        NewEntry::new(payload)
    }
}

/// An append without its identity.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    entries: Entries,
    /// The table of the first row among the entries; empty if there is none.
    table: String,
    pub(super) conditions: Vec<v1::Condition>,
    pub(super) ack: Option<v1::Acknowledgement>,
    pub(super) cancel: Option<v1::Cancellation>,
    pub(super) fence: Option<u64>,
    pub(super) lock: Option<v1::LockToken>,
    /// That of the cached entries on which `decide` has decided; empty for none.
    pub(crate) position: String,
}

#[derive(Clone, Debug)]
enum Entries {
    /// Kept as the caller gave them, because a conversion would allocate once more for each append.
    Payloads(Vec<Bytes>),
    Full(Vec<v1::NewEntry>),
}

impl From<Vec<Bytes>> for Content {
    fn from(payloads: Vec<Bytes>) -> Content {
        Content::new(Entries::Payloads(payloads))
    }
}

impl From<Vec<NewEntry>> for Content {
    fn from(entries: Vec<NewEntry>) -> Content {
        let table = entries.iter().find_map(|entry| entry.table.clone()).unwrap_or_default();
        Content {
            table,
            ..Content::new(Entries::Full(entries.into_iter().map(NewEntry::into_wire).collect()))
        }
    }
}

impl Content {
    fn new(entries: Entries) -> Content {
        Content {
            entries,
            table: String::new(),
            conditions: Vec::new(),
            ack: None,
            cancel: None,
            fence: None,
            lock: None,
            position: String::new(),
        }
    }

    pub(super) fn set_conditions(&mut self, mut conditions: Vec<v1::Condition>) {
        if let Some(only) = conditions.first_mut() {
            only.position = std::mem::take(&mut self.position);
        }
        self.conditions = conditions;
    }

    /// Returns the request for one attempt.
    pub(super) fn request(&self, identity: Option<Identity>) -> AppendRequest {
        let entries = match &self.entries {
            Entries::Payloads(payloads) => payloads.iter().cloned().map(v1::NewEntry::from).collect(),
            Entries::Full(entries) => entries.clone(),
        };
        AppendRequest {
            required_queues: Vec::new(),
            entries,
            conditions: self.conditions.clone(),
            ack: self.ack.clone(),
            cancel: self.cancel.clone(),
            fence: self.fence,
            lock: self.lock.clone(),
            table: self.table.clone(),
            identity,
        }
    }

    /// Rejects content that no log accepts.
    pub(super) fn check(&self) -> Result<(), RequestError> {
        let (entries, headers, tags): (usize, usize, usize) = match &self.entries {
            Entries::Payloads(payloads) => (payloads.len(), 0, 0),
            Entries::Full(entries) => (
                entries.len(),
                entries.iter().map(|entry| entry.headers.len()).sum(),
                entries.iter().map(|entry| entry.tags.len()).sum(),
            ),
        };
        let bytes = self.bytes();
        if bytes <= BYTES && entries <= ENTRIES && headers <= HEADERS && tags <= TAGS {
            return Ok(());
        }
        let message = format!(
            "an append has at most {BYTES} bytes, {ENTRIES} entries, {HEADERS} headers and {TAGS} tags, but this one has about {bytes} \
             bytes, {entries} entries, {headers} headers and {tags} tags: split it into appends, which are not atomic together"
        );
        Err(RequestError::local(Reason::TooLarge.of(Resource::Request), message))
    }

    /// Approximate size while the append is in flight, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let entry = |v1::NewEntry { payload, headers, r#type, tags, .. }: &v1::NewEntry| {
            let texts = headers.keys().chain(headers.values()).chain(tags);
            payload.len() + 64 + r#type.len() + text_bytes(texts)
        };
        let entries: usize = match &self.entries {
            Entries::Payloads(payloads) => payloads.iter().map(|payload| payload.len() + 64).sum(),
            Entries::Full(entries) => entries.iter().map(entry).sum(),
        };
        let queries = self.conditions.iter().filter_map(|condition| condition.fail_if.as_ref());
        let terms = |query: &v1::Query| {
            text_bytes(
                query
                    .items
                    .iter()
                    .flat_map(|item| item.types.iter().chain(&item.tags).chain(&item.categories)),
            )
        };
        let receipts = |ack: &v1::Acknowledgement| text_bytes(ack.receipts.iter().chain([&ack.queue]));
        let cancel = self.cancel.as_ref().map_or(0, |cancel| cancel.queue.len() + 10 * cancel.indexes.len());
        let lock = self.lock.as_ref().map_or(0, |lock| lock.name.len());
        entries
            + self.table.len()
            + cancel
            + lock
            + queries.map(terms).sum::<usize>()
            + self.ack.as_ref().map_or(0, receipts)
    }
}

fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    texts.into_iter().map(|text| text.len() + 8).sum()
}
