//! Loads of single streams through the stream cache (docs: design/indexes.md, "The stream cache").

use super::pages::ITEM_OVERHEAD;
use crate::position::{Position, QueryHash};
use crate::service::scope::Remote;
use bytes::Bytes;
use parking_lot::MutexGuard;
use synod_log::reads::stream_cache::{CachedStream, StreamCache};
use synod_log::value::LogEntry;
use synod_log::{ClusterId, Index, limits};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::entry_messages::encode_entry;
use synod_member::replica::log_view::ReadView;
use synod_proto::codec;
use synod_proto::v1::ReadResponse;

/// The result of [`CacheReader::load`].
pub(crate) enum Lookup {
    /// The cache has the whole stream.
    Hit(CachedPage),
    /// The log must be read, and the cache wants the result: see [`fill`].
    Reserved,
    /// The log must be read.
    Miss,
}

/// The only page of a load.
pub(crate) struct CachedPage {
    /// The encoding of a [`ReadResponse`] that has only the entries.
    pub(crate) encoded: Bytes,
    last: Index,
    state_token: u64,
}

impl CachedPage {
    /// Its approximate memory, in bytes.
    pub(super) fn memory_size(&self) -> usize {
        self.encoded.len() + ITEM_OVERHEAD
    }

    /// The response, with a [placeholder](codec::encoded_page) for its entries.
    pub(super) fn into_response(self, log: ClusterId, handle: &Handle, stream: &str) -> ReadResponse {
        let CachedPage { encoded, last, state_token } = self;
        ReadResponse {
            entries: vec![codec::encoded_page(encoded)],
            more: false,
            position: Position::new(last, last)
                .with_query(QueryHash::of_stream(stream))
                .with_state_token(state_token)
                .into_text(log, handle),
            cacheable: state_token != 0,
            next: last.next().0,
            first_index: 1,
            last_index: last.0,
            through: last.0,
        }
    }
}

/// The stream cache and a view, both at the last applied index. The driver waits until this is dropped.
pub(crate) struct CacheReader<'a> {
    cache: MutexGuard<'a, StreamCache>,
    view: ReadView,
}

impl CacheReader<'_> {
    pub(crate) fn new(handle: &Handle) -> CacheReader<'_> {
        let cache = handle.stream_cache();
        CacheReader { cache, view: ReadView::new(handle) }
    }

    /// Looks for the state of a stream. Whatever would be an error, or more than one page, is no hit.
    pub(crate) fn load(&mut self, remote: Option<&Remote>, tag: &str, bounds: PageSize) -> Lookup {
        let readable = remote.and_then(Remote::readable);
        if !(1..=limits::TAG_BYTES).contains(&tag.len())
            || readable.is_some_and(|allowed| !allowed.contain(tag))
        {
            return Lookup::Miss;
        }
        let (history, last) = (&self.view.history, self.cache.through());
        let metrics = self.view.handle.history_store().metrics();
        let Some(stream) = self.cache.get(tag, history) else {
            metrics.stream_cache_misses.inc();
            return if self.cache.reserve(tag) { Lookup::Reserved } else { Lookup::Miss };
        };
        let (count, encoded) = stream.entries();
        let may_have_hidden_tags = readable.is_some() && stream.is_shared();
        if may_have_hidden_tags || last == Index(0) || count > bounds.entries || encoded.len() > bounds.bytes
        {
            metrics.stream_cache_misses.inc();
            return Lookup::Miss;
        }
        metrics.stream_cache_hits.inc();
        let state_token = stream.state_token(tag, history).unwrap_or_default();
        Lookup::Hit(CachedPage { encoded: Bytes::copy_from_slice(encoded), last, state_token })
    }

    /// Releases the cache. Returns the view and the index at which the misses must be read, to agree with the hits.
    pub(crate) fn finish(self) -> (ReadView, Index) {
        (self.view, self.cache.through())
    }
}

/// Gives the cache the whole state of a reserved stream, as a load from index 1 has read it at `last`.
pub(crate) fn fill(view: &ReadView, tag: &str, entries: &[(Index, LogEntry)], last: Index) {
    let stream = CachedStream::new(tag, entries, &view.history, view.handle.hasher(), encode_entry);
    view.handle.stream_cache().fill(tag, stream, last);
}

/// The state token of a page of a stream's state.
pub(super) fn state_token(view: &ReadView, tag: &str, entries: &[(Index, LogEntry)]) -> u64 {
    let entries = entries.iter().map(|(index, logged)| (*index, &logged.entry));
    view.history.state_token(tag, entries).unwrap_or_default()
}
