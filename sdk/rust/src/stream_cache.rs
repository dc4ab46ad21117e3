//! What `decide` remembers: the entries of long streams, and not their states. So all aggregates can share them, and the
//! application never holds anything that a later decision depends on
//! (docs: design/clients.md, "Deciding on a stream").

use crate::read::state::{self, Loaded};
use crate::{Client, Consistency, Entry, LoadOptions, Query, Reason, RequestError};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

pub(crate) const DEFAULT_BYTES: usize = 16 << 20;
/// The approximate memory of an entry or a stream, besides its bytes.
const ENTRY_OVERHEAD: usize = 256;
/// The same for a tag, or for the name or value of a header.
const TEXT_OVERHEAD: usize = 32;
/// A stream of up to this many entries is loaded again as a whole, because such loads are batched.
const SHORT_STREAM: usize = 64;

/// Tells two states of a stream apart. Without a new version, entries can only vanish, lose tags or be redacted, and each of these
/// lowers the number of parts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revision {
    version: u64,
    parts: usize,
}

/// All entries of a stream, as they were at the index `through`.
#[derive(Default)]
pub(crate) struct StreamCopy {
    pub(crate) entries: Vec<Entry>,
    pub(crate) through: u64,
    /// The position of its last read.
    pub(crate) position: String,
    /// Whether the copy may outlive the call.
    pub(crate) is_cacheable: bool,
    /// The copy is empty, and only notes that the stream's last load was not cacheable.
    pub(crate) can_expire: bool,
    /// The number of first entries that have been in the cache, and their size.
    detached: usize,
    bytes: usize,
}

impl StreamCopy {
    pub(crate) fn version(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.index)
    }

    pub(crate) fn revision(&self) -> Revision {
        let parts =
            self.entries.iter().map(|entry| 1 + entry.tags.len() + usize::from(!entry.redacted)).sum();
        Revision { version: self.version(), parts }
    }

    /// Returns a newer copy, and the number of entries that it has kept from this one.
    pub(crate) async fn refresh(
        mut self,
        client: &Client,
        query: Query,
        consistency: Consistency,
    ) -> Result<(StreamCopy, usize), RequestError> {
        let kept = self.entries.len();
        if kept > SHORT_STREAM {
            let options = LoadOptions { start: self.through + 1, consistency };
            match state::read_pages(client, query.clone(), options, self.position.clone()).await {
                // A copy that is not cacheable was read during this call, so only a reset invalidates it.
                Ok(later) if (!self.is_cacheable || later.is_cacheable) && later.through >= self.through => {
                    self.entries.extend(later.entries);
                    return Ok((
                        StreamCopy { through: later.through, position: later.position, ..self },
                        kept,
                    ));
                }
                Ok(_) | Err(RequestError { reason: Reason::Compacted | Reason::BeyondTail, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let Loaded { entries, through, position, is_cacheable, .. } =
            state::load(client, query, LoadOptions { start: 1, consistency }).await?;
        Ok((StreamCopy { entries, through, position, is_cacheable, ..StreamCopy::default() }, 0))
    }

    /// Measures the new entries, and copies their payloads, which would otherwise keep whole responses in memory.
    fn detach(&mut self) {
        for entry in self.entries.iter_mut().skip(self.detached) {
            entry.payload = Bytes::copy_from_slice(&entry.payload);
            let texts = entry
                .headers
                .keys()
                .chain(entry.headers.values())
                .chain(&entry.tags)
                .chain(&entry.event_type);
            let text_bytes: usize = texts.map(|text| TEXT_OVERHEAD + text.len()).sum();
            self.bytes += ENTRY_OVERHEAD + entry.payload.len() + text_bytes;
        }
        self.detached = self.entries.len();
    }

    fn size(&self, tag: &str) -> usize {
        ENTRY_OVERHEAD + 2 * tag.len() + self.bytes
    }
}

/// The most recently used copies. They need no log id, because a client is bound to one log permanently.
#[derive(Default)]
pub(crate) struct StreamCache {
    capacity: usize,
    size: usize,
    /// Each copy, with its key in `by_age`.
    by_tag: HashMap<String, (u64, StreamCopy)>,
    by_age: BTreeMap<u64, String>,
}

impl StreamCache {
    pub(crate) fn new(capacity: usize) -> StreamCache {
        StreamCache { capacity, ..StreamCache::default() }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.capacity > 0
    }

    pub(crate) fn take(&mut self, tag: &str) -> Option<StreamCopy> {
        let (age, copy) = self.by_tag.remove(tag)?;
        self.by_age.remove(&age);
        self.size -= copy.size(tag);
        Some(copy)
    }

    pub(crate) fn put(&mut self, tag: &str, mut copy: StreamCopy) {
        // One stream must not evict all others.
        let limit = self.capacity / 2;
        if copy.through > 0 && !copy.is_cacheable {
            copy = StreamCopy { can_expire: true, ..StreamCopy::default() };
        } else if copy.entries.len() <= SHORT_STREAM
            || copy.entries.iter().map(|entry| ENTRY_OVERHEAD + entry.payload.len()).sum::<usize>() > limit
        {
            return;
        }
        copy.detach();
        self.take(tag);
        self.size += copy.size(tag);
        let age = self.by_age.last_key_value().map_or(0, |(newest, _)| newest + 1);
        self.by_age.insert(age, tag.to_owned());
        self.by_tag.insert(tag.to_owned(), (age, copy));
        while self.size > self.capacity
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.take(&oldest);
        }
    }
}

/// Leaves out the entries, which must not reach the application's logs.
impl fmt::Debug for StreamCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StreamCache").field("size", &self.size).finish_non_exhaustive()
    }
}
