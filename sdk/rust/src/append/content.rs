//! The entries of an append.

use crate::error::RequestError;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_proto::v1::{self, Reason};

/// Maximum size of a request in bytes, its number of entries, and of headers. A member answers a larger one by ending the
/// stream that all appends of the client share.
const BYTES: usize = 3 << 20;
const ENTRIES: usize = 4_096;
const HEADERS: usize = 8_192;

/// An entry to append: a payload and optional headers.
///
/// ```
/// # use synod_client::NewEntry;
/// let entry = NewEntry::new("4711: 3 screws").header("content-type", "text/plain");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewEntry {
    /// The application's data.
    pub payload: Bytes,
    /// At most 32 headers. A name has 1 to 64 bytes of a-z, 0-9 and '-', and a value has at most 1 KiB. They
    /// count against the entry's limit of 1 MiB.
    pub headers: BTreeMap<String, String>,
}

impl NewEntry {
    /// Returns an entry without headers.
    pub fn new(payload: impl Into<Bytes>) -> NewEntry {
        NewEntry { payload: payload.into(), headers: BTreeMap::new() }
    }

    /// Adds a header, or replaces the one with this name.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> NewEntry {
        self.headers.insert(name.into(), value.into());
        self
    }
}

/// The entries of an append, as a request contains them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// Used if no entry has headers, because members of every version accept these.
    pub(super) payloads: Vec<Bytes>,
    /// Used if any entry has headers.
    pub(super) entries: Vec<v1::NewEntry>,
}

impl From<Vec<Bytes>> for Content {
    fn from(payloads: Vec<Bytes>) -> Content {
        Content { payloads, entries: Vec::new() }
    }
}

impl From<Vec<NewEntry>> for Content {
    fn from(entries: Vec<NewEntry>) -> Content {
        if entries.iter().all(|entry| entry.headers.is_empty()) {
            return entries.into_iter().map(|entry| entry.payload).collect::<Vec<Bytes>>().into();
        }
        let entry = |NewEntry { payload, headers }| v1::NewEntry { payload, headers };
        Content { payloads: Vec::new(), entries: entries.into_iter().map(entry).collect() }
    }
}

impl Content {
    /// Rejects content that no log accepts.
    pub(super) fn check(&self) -> Result<(), RequestError> {
        let (bytes, entries) = (self.bytes(), self.payloads.len() + self.entries.len());
        let headers: usize = self.entries.iter().map(|entry| entry.headers.len()).sum();
        if bytes <= BYTES && entries <= ENTRIES && headers <= HEADERS {
            return Ok(());
        }
        let message = format!(
            "an append has at most 1 MiB, {ENTRIES} entries and {HEADERS} headers, but this one has about {bytes} bytes, \
             {entries} entries and {headers} headers: send several"
        );
        Err(RequestError::local(Reason::CallTooLarge, message))
    }

    /// Approximate size while the append is in flight, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let header = |(name, value): (&String, &String)| name.len() + value.len() + 16;
        let entry =
            |entry: &v1::NewEntry| entry.payload.len() + entry.headers.iter().map(header).sum::<usize>() + 64;
        let payloads: usize = self.payloads.iter().map(|payload| payload.len() + 64).sum();
        payloads + self.entries.iter().map(entry).sum::<usize>()
    }
}
