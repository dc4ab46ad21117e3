//! Reading: splits pages into entries.

mod batch;
mod reverse;
pub(crate) mod state;
mod subscription;

pub(crate) use batch::Batcher;
pub(crate) use subscription::subscribe;
pub use subscription::{Start, SubscribeOptions, Subscription, Until};

use crate::Client;
use crate::error::RequestError;
use crate::query::{self, Query};
use crate::retry::with_retries;
use crate::tombstone::Tombstone;
use crate::transport::Transport;
use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{
    self, ReadMode, ReadRequest, ReadResponse, Reason, Resource, TailRequest, TailResponse,
};
use tokio::time::Instant;

/// Maximum size of a message, which must fit a page of entries.
pub(crate) const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// Includes every append that was acknowledged before the request, by any member.
    #[default]
    Linearizable,
    /// Reads the state that this member has applied, but at least what this client has seen: its own appends,
    /// entries that it read, and [`crate::Client::not_before`]. Works without a leader, as far as the
    /// member's state suffices.
    Sequential,
    /// Includes every append that was acknowledged at least this long before the request. Many such reads share
    /// one request to the leader.
    StaleBounded(Duration),
}

impl Consistency {
    pub(crate) fn to_wire(self, seen: &AtomicU64) -> Option<v1::Consistency> {
        let kind = match self {
            Consistency::Linearizable => return None,
            Consistency::Sequential => return Some(sequential(seen.load(Ordering::Relaxed))),
            Consistency::StaleBounded(max) => Kind::StaleBounded(v1::StaleBounded {
                max: Some(synod_proto::duration(max)),
                at_least: seen.load(Ordering::Relaxed),
            }),
        };
        Some(v1::Consistency { kind: Some(kind) })
    }
}

pub(crate) fn sequential(at_least: u64) -> v1::Consistency {
    v1::Consistency { kind: Some(Kind::Sequential(v1::Sequential { at_least })) }
}

/// Options of a read.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// Maximum number of entries; `None` reads up to the tail at the beginning of the read, or backwards to
    /// the first entry.
    pub limit: Option<u64>,
    /// Whether to return the newest entries first, from the given index backwards; index 0 is the tail.
    pub reverse: bool,
    /// How fresh the read must be.
    pub consistency: Consistency,
    /// Returns only the entries that match; `limit` counts those.
    pub query: Option<Query>,
    /// Returns the entries that remain, instead of failing with `Reason::Compacted` where some were removed or lost.
    pub retained_only: bool,
    /// Returns the entries as they were appended, also those of deleted streams, and fails with `Reason::Compacted` if any was
    /// removed. A remote client needs the permission `raw`.
    pub raw: bool,
    /// Returns the present state of the query's streams, as a load does: no tombstones, and no entries that have expired. The
    /// read fails with `Reason::Compacted` if one of the streams ends or is redacted between two pages.
    pub state: bool,
}

/// Options of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadOptions {
    /// The index at which to begin; default 1. A later start continues a copy of the earlier matches, and the load fails with
    /// `Reason::Compacted` if a deletion, a redaction or an expiry may have made that copy out of date.
    pub start: u64,
    /// How fresh the entries must be. A stale load is safe for a condition, which then fails.
    pub consistency: Consistency,
}

impl Default for LoadOptions {
    fn default() -> LoadOptions {
        LoadOptions { start: 1, consistency: Consistency::default() }
    }
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// Its position, from 1. Removed entries leave gaps.
    pub index: u64,
    /// The appended data.
    pub payload: Bytes,
    /// When the entry was proposed, by the wall clock of the leader at that time; never before the preceding
    /// entry. `None` in an entry from [`Entry::new`].
    pub time: Option<SystemTime>,
    /// The headers, by name.
    pub headers: BTreeMap<String, String>,
    /// Its type, if it has one.
    pub event_type: Option<String>,
    /// Its tags, sorted.
    pub tags: Vec<String>,
    /// The grant that appended it; `None` if it came through a member's own socket.
    pub grant: Option<String>,
    /// Set if this entry ends the stream of its only tag. It has no payload then.
    pub tombstone: Option<Tombstone>,
    /// Whether one of its streams was erased, so that it has lost its payload and headers.
    pub redacted: bool,
    /// Whether the log has appended it for itself. Only raw reads, and queries for its type, return it.
    pub system: bool,
    /// Whether it reports that an erasure has redacted earlier entries of the stream in `tags`. Only raw reads return it.
    pub redaction_marker: bool,
    /// No queue delivers it before this time; `None` if it was appended without a delay or due time.
    pub due_time: Option<SystemTime>,
}

impl Entry {
    /// Returns an entry, for tests of an application.
    pub fn new(index: u64, payload: impl Into<Bytes>) -> Entry {
        Entry {
            index,
            payload: payload.into(),
            time: None,
            headers: BTreeMap::new(),
            event_type: None,
            tags: Vec::new(),
            grant: None,
            tombstone: None,
            redacted: false,
            system: false,
            redaction_marker: false,
            due_time: None,
        }
    }

    /// Returns the payload as text.
    ///
    /// # Errors
    /// Returns an error if it is not UTF-8.
    pub fn text(&self) -> Result<&str, std::str::Utf8Error> {
        std::str::from_utf8(&self.payload)
    }

    /// Returns its tag of a category: `order:17` for `order`. Of several, it is the first in sorted order.
    pub fn tag_of(&self, category: &str) -> Option<&str> {
        let is_of_category = |tag: &&str| tag.split_once(':').is_some_and(|(name, _)| name == category);
        self.tags.iter().map(String::as_str).find(is_of_category)
    }

    /// Like [`Entry::tag_of`], without the category: `17` for `order`.
    pub fn id_of(&self, category: &str) -> Option<&str> {
        self.tag_of(category)?.split_once(':').map(|(_, id)| id)
    }
}

impl From<v1::Entry> for Entry {
    fn from(entry: v1::Entry) -> Entry {
        let tombstone = Tombstone::from_wire(entry.tombstone());
        let v1::Entry {
            index, payload, time, headers, r#type, tags, grant, redacted, system, due_time, ..
        } = entry;
        let grant = Some(grant).filter(|name| !name.is_empty());
        let event_type = Some(r#type).filter(|name| !name.is_empty());
        let (time, due_time) = (time.and_then(system_time), due_time.and_then(system_time));
        Entry {
            index,
            payload,
            time,
            headers,
            event_type,
            tags,
            grant,
            tombstone,
            redacted,
            system,
            redaction_marker: entry.redaction_marker,
            due_time,
        }
    }
}

pub(crate) fn system_time(time: synod_proto::Timestamp) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_micros(synod_proto::micros(&time)?))
}

/// Returns the range of the log; linearizable if `consistency` is `None`.
pub(crate) async fn tail(
    channel: &Transport,
    timeout: Duration,
    consistency: Option<v1::Consistency>,
) -> Result<TailResponse, RequestError> {
    let log = log(channel.clone());
    let send = |request| {
        let mut log = log.clone();
        async move { log.tail(request).await }
    };
    with_retries(timeout, TailRequest { consistency }, send).await
}

pub(crate) fn log(channel: Transport) -> LogClient<Transport> {
    LogClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// A stream of entries up to a limit or the tail. It ends with the first error.
pub struct Entries(BoxStream<'static, Result<Entry, RequestError>>);

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").finish_non_exhaustive()
    }
}

impl Stream for Entries {
    type Item = Result<Entry, RequestError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

/// Returns one entry after the other.
trait Source: Send + 'static {
    fn advance(&mut self) -> impl Future<Output = Result<Option<Entry>, RequestError>> + Send;
}

fn entries<S: Source>(source: S) -> BoxStream<'static, Result<Entry, RequestError>> {
    Box::pin(
        futures::stream::unfold(Some(source), |source| async move {
            let mut source = source?;
            match source.advance().await {
                Ok(entry) => entry.map(|entry| (Ok(entry), Some(source))),
                Err(error) => Some((Err(error), None)),
            }
        })
        .fuse(),
    )
}

/// Received entries, and the index of the next one. A duplicate, or a gap in a raw read of all entries, would be a bug of the
/// member, and must not reach the application.
#[derive(Default)]
struct Page {
    entries: VecDeque<Entry>,
    /// `None` accepts any first index.
    next: Option<u64>,
    allows_gaps: bool,
    /// Every match up to this index has been received; 0 if that is not known.
    searched: u64,
}

impl Page {
    fn pop(&mut self) -> Result<Option<Entry>, RequestError> {
        let Some(entry) = self.entries.pop_front() else { return Ok(None) };
        let due = *self.next.get_or_insert(entry.index);
        if entry.index < due || (entry.index > due && !self.allows_gaps) {
            return Err(out_of_order(entry.index, due));
        }
        self.next = Some(entry.index + 1);
        self.skip_searched();
        Ok(Some(entry))
    }

    fn fill(&mut self, entries: Vec<v1::Entry>, searched: u64, seen: &AtomicU64) {
        if let Some(last) = entries.last() {
            seen.fetch_max(last.index, Ordering::Relaxed);
        }
        self.entries.extend(entries.into_iter().map(Entry::from));
        self.searched = self.searched.max(searched);
        self.skip_searched();
    }

    /// After the last received match, continues where the search has ended.
    fn skip_searched(&mut self) {
        if self.allows_gaps && self.entries.is_empty() && self.searched > 0 {
            self.next = self.next.max(Some(self.searched.saturating_add(1)));
        }
    }
}

fn out_of_order(index: u64, due: u64) -> RequestError {
    RequestError::local(
        Reason::Internal.of(Resource::Index),
        format!("the member sent entry {index}, but {due} was expected"),
    )
}

/// Requests the pages of one read.
struct Pager {
    channel: Transport,
    batcher: Batcher,
    /// The highest index that this client has seen.
    seen: Arc<AtomicU64>,
    timeout: Duration,
    /// The consistency of the first page.
    consistency: Consistency,
    filter: Option<v1::Query>,
    retained_only: bool,
    mode: ReadMode,
}

impl Pager {
    fn new(client: &Client, options: ReadOptions) -> Result<Pager, RequestError> {
        let ReadOptions { consistency, query, retained_only, raw, state, .. } = options;
        let (channel, seen) = (client.channels.requests.clone(), client.seen.clone());
        let batcher = client.reads.clone();
        let mode = match (state, raw) {
            (true, true) => return Err(RequestError::invalid_argument("a read of the state cannot be raw")),
            (true, false) => ReadMode::State,
            (false, true) => ReadMode::Raw,
            (false, false) => ReadMode::Events,
        };
        Ok(Pager {
            channel,
            batcher,
            seen,
            timeout: client.timeout,
            consistency,
            filter: query::filter(query)?,
            retained_only,
            mode,
        })
    }

    fn allows_gaps(&self) -> bool {
        self.filter.is_some() || self.mode != ReadMode::Raw
    }

    async fn fetch(&self, read: ReadRequest) -> Result<ReadResponse, RequestError> {
        let send = |request| async { log(self.channel.clone()).read(request).await };
        let Pager { retained_only, mode, .. } = *self;
        let request = ReadRequest { query: self.filter.clone(), retained_only, mode: mode.into(), ..read };
        let began = Instant::now();
        let page = match self.batcher.read(&request, self.timeout).await? {
            Some(page) => page,
            None => with_retries(self.timeout.saturating_sub(began.elapsed()), request, send).await?,
        };
        if self.filter.is_some() || retained_only || mode == ReadMode::Raw {
            // The absence of a match has been seen, too.
            self.seen.fetch_max(page.through.min(page.last_index), Ordering::Relaxed);
        }
        Ok(page)
    }
}

/// A read that fetches page by page.
struct ForwardReader {
    pager: Pager,
    page: Page,
    /// Number of entries that are still wanted.
    left: u64,
    /// The tail at the beginning of the read.
    through: Option<u64>,
    /// From the previous page. The member then reports a removal that has overtaken this read.
    position: String,
}

impl ForwardReader {
    fn new(pager: Pager, from: Option<u64>, limit: Option<u64>) -> ForwardReader {
        let page = Page { next: from, allows_gaps: pager.allows_gaps(), ..Page::default() };
        ForwardReader { pager, page, left: limit.unwrap_or(u64::MAX), through: None, position: String::new() }
    }
}

impl Source for ForwardReader {
    async fn advance(&mut self) -> Result<Option<Entry>, RequestError> {
        let mut first_retained = 1;
        loop {
            if let Some(entry) = self.page.pop()? {
                self.left -= 1;
                return Ok(Some(entry));
            }
            let Pager { seen, consistency, .. } = &self.pager;
            let from = match self.page.next {
                Some(0) => return Err(RequestError::invalid_argument("from is 0, but indexes begin at 1")),
                Some(next) => next,
                None => first_retained,
            };
            if self.left == 0 || self.through.is_some_and(|through| from > through) {
                return Ok(None);
            }
            // Only the first page needs the requested consistency; later ones must reach its tail.
            let consistency = match self.through {
                None => consistency.to_wire(seen),
                Some(through) => Some(sequential(through)),
            };
            let wanted = self.through.map_or(self.left, |through| self.left.min(through - from + 1));
            let limit = if wanted == u64::MAX { 0 } else { wanted };
            if self.pager.mode == ReadMode::State && from > 1 && self.position.is_empty() {
                // Unlike a load, this read skips the earlier entries, so their changes do not concern it.
                self.position = tail(&self.pager.channel, self.pager.timeout, consistency).await?.position;
            }
            let position = self.position.clone();
            // 0 asks for all retained entries, also those that streams keep among truncated ones.
            let start = if self.page.next.is_none() && from == 1 { 0 } else { from };
            let request = ReadRequest { from: start, limit, consistency, position, ..ReadRequest::default() };
            let mut read = match self.pager.fetch(request).await {
                // Where the retained entries begin depends on the query, so only the read itself can tell.
                Err(RequestError { reason: Reason::Compacted, first_index: Some(first), .. })
                    if self.page.next.is_none() && first > from =>
                {
                    first_retained = first;
                    continue;
                }
                read => read?,
            };
            self.position = read.position;
            let through = *self.through.get_or_insert(read.last_index);
            if from > through {
                return Ok(None);
            }
            // Ending here would pass off part of the entries as all of them.
            if read.entries.is_empty() && (read.next <= from || !self.page.allows_gaps) {
                return Err(RequestError::local(
                    Reason::Internal.of(Resource::Index),
                    format!("the member sent nothing from {from} on"),
                ));
            }
            read.entries.retain(|entry| entry.index <= through);
            self.page.fill(read.entries, read.next.saturating_sub(1), seen);
        }
    }
}

/// Returns the entries from `from`; without it from the first retained entry, or backwards from the tail.
pub(crate) fn read(client: &Client, from: Option<u64>, options: ReadOptions) -> Entries {
    let ReadOptions { limit, reverse, .. } = options;
    Entries(match Pager::new(client, options) {
        Ok(pager) if reverse => entries(reverse::ReverseReader::new(pager, from.unwrap_or(0), limit)),
        Ok(pager) => entries(ForwardReader::new(pager, from, limit)),
        Err(error) => futures::stream::iter([Err(error)]).boxed(),
    })
}
