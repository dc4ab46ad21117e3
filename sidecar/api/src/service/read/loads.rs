//! Loads of single streams through the stream cache (docs: design/storage.md, "The stream cache").

use super::pages::ITEM_OVERHEAD;
use crate::position::{Position, QueryHash};
use crate::service::scope::Remote;
use bytes::Bytes;
use parking_lot::MutexGuard;
use synod_log::history::Range;
use synod_log::reads::Moment;
use synod_log::reads::stream_cache::{CachedStream, EncodedPage, LoadedPage, StreamCache};
use synod_log::value::LogEntry;
use synod_log::{ClusterId, Index, limits};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::entry_messages::encode_entry;
use synod_member::replica::log_view::ReadView;
use synod_proto::codec;
use synod_proto::v1::ReadResponse;

/// The result of a look into the cache.
pub(crate) enum Lookup {
    /// The cache has the stream.
    Hit(CachedPage),
    /// The log must be read, and the cache wants the result: see [`fill_page`].
    Reserved,
    /// The log must be read.
    Miss,
}

/// A page of a load.
pub(crate) struct CachedPage {
    /// The encoding of a [`ReadResponse`] that has only the entries.
    pub(crate) encoded: Bytes,
    /// The index at which the load shows the stream.
    last: Index,
    /// Where the page ends, and the next one continues, unless it is the last.
    next: Option<Box<Position>>,
    state_token: u64,
}

/// What a reader has of a stream, from a load that has given it a state token.
pub(super) struct Earlier<'a> {
    pub(super) position: &'a Position,
    /// Set if that load has more pages.
    pub(super) moment: Option<&'a Moment>,
}

impl CachedPage {
    /// Its approximate memory, in bytes.
    pub(super) fn memory_size(&self) -> usize {
        self.encoded.len() + ITEM_OVERHEAD
    }

    /// The response, with a [placeholder](codec::encoded_page) for its entries.
    pub(super) fn into_response(self, log: ClusterId, handle: &Handle, stream: &str) -> ReadResponse {
        let CachedPage { encoded, last, next, state_token } = self;
        let more = next.is_some();
        let position = next.map_or_else(|| Position::new(last, last), |next| *next);
        let through = position.through();
        ReadResponse {
            entries: vec![codec::encoded_page(encoded)],
            more,
            position: position
                .with_query(QueryHash::of_stream(stream))
                .with_state_token(state_token)
                .into_text(log, handle),
            cacheable: state_token != 0,
            next: through.next().0,
            first_index: 1,
            last_index: last.0,
            through: through.0,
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

    /// Looks for the first page of a stream's state. Whatever would be an error is no hit.
    pub(crate) fn first_page(&mut self, remote: Option<&Remote>, tag: &str, bounds: PageSize) -> Lookup {
        self.load(remote, tag, |stream, view, last| {
            let page = stream.page(Range { after: Index(0), through: last }, bounds.entries, bounds.bytes);
            let state_token = stream.state_token(tag, &view.history);
            // If entries can expire, later pages may need some that the cache has dropped.
            if page.cut_at.is_some() && state_token.is_none() {
                return None;
            }
            let next = page.cut_at.map(|cut| next_position(view, tag, cut, None, last));
            Some(CachedPage { next, ..last_page(&page, last, state_token.unwrap_or(0)) })
        })
    }

    /// Looks for the whole state of a stream, which must be within the bounds.
    pub(crate) fn whole_stream(&mut self, tag: &str, bounds: PageSize) -> Lookup {
        self.load(None, tag, |stream, view, last| {
            let (count, encoded) = stream.entries();
            let state_token = stream.state_token(tag, &view.history).unwrap_or(0);
            let fits = count <= bounds.entries && encoded.len() <= bounds.bytes;
            fits.then(|| last_page(&EncodedPage { encoded, cut_at: None }, last, state_token))
        })
    }

    /// Looks for the entries after those that a reader has: the next page of its load, or what was appended since that ended.
    pub(super) fn next_page(
        &mut self,
        remote: Option<&Remote>,
        tag: &str,
        Earlier { position, moment }: &Earlier<'_>,
        bounds: PageSize,
    ) -> Lookup {
        if !may_load(remote, tag) {
            return Lookup::Miss;
        }
        if moment.is_some() && self.cache.is_reserved(tag) {
            return Lookup::Reserved;
        }
        let (view, tail) = (&self.view, self.cache.through());
        let metrics = view.handle.history_store().metrics();
        let stream = self.cache.get(tag, &view.history).filter(|stream| is_readable(remote, stream));
        let state_token = stream.and_then(|stream| {
            stream.continued_token(tag, &view.history, position.state_token, position.seen())
        });
        let (Some(stream), Some(state_token)) = (stream, state_token) else {
            // The first page has counted a load of several.
            if moment.is_none() {
                metrics.stream_cache_misses.inc();
            }
            return Lookup::Miss;
        };
        let last = moment.map_or(tail, |moment| moment.index);
        let page =
            stream.page(Range { after: position.through(), through: last }, bounds.entries, bounds.bytes);
        let next = page.cut_at.map(|cut| next_position(view, tag, cut, *moment, tail));
        metrics.stream_cache_hits.inc();
        Lookup::Hit(CachedPage { next, ..last_page(&page, last, state_token) })
    }

    /// Begins a load. `page_of` gets the cached stream, a view and their index, and returns `None` if the log must be read.
    fn load(
        &mut self,
        remote: Option<&Remote>,
        tag: &str,
        page_of: impl FnOnce(&CachedStream, &ReadView, Index) -> Option<CachedPage>,
    ) -> Lookup {
        if !may_load(remote, tag) {
            return Lookup::Miss;
        }
        let (view, last) = (&self.view, self.cache.through());
        let metrics = view.handle.history_store().metrics();
        let Some(stream) = self.cache.get(tag, &view.history) else {
            metrics.stream_cache_misses.inc();
            return if self.cache.reserve(tag) { Lookup::Reserved } else { Lookup::Miss };
        };
        let page =
            if is_readable(remote, stream) && last > Index(0) { page_of(stream, view, last) } else { None };
        let Some(page) = page else {
            metrics.stream_cache_misses.inc();
            return Lookup::Miss;
        };
        metrics.stream_cache_hits.inc();
        Lookup::Hit(page)
    }

    /// Releases the cache. Returns the view and the index at which the misses must be read, to agree with the hits.
    pub(crate) fn finish(self) -> (ReadView, Index) {
        (self.view, self.cache.through())
    }
}

fn last_page(page: &EncodedPage<'_>, last: Index, state_token: u64) -> CachedPage {
    CachedPage { encoded: Bytes::copy_from_slice(page.encoded), last, next: None, state_token }
}

/// The position after a page that ends at `cut`, in a log that ends at `tail`. The first page of a load has no `moment` yet.
fn next_position(
    view: &ReadView,
    tag: &str,
    cut: Index,
    moment: Option<&Moment>,
    tail: Index,
) -> Box<Position> {
    let hasher = view.handle.hasher();
    let moment =
        moment.cloned().unwrap_or_else(|| Moment::of_lasting_stream(&view.history, tag, tail, hasher));
    Box::new(Position::of_page(cut, &moment, tail, hasher))
}

/// Whether the stream's name is valid, and the client may read it. A batch looks into the cache before it authorizes its reads.
fn may_load(remote: Option<&Remote>, tag: &str) -> bool {
    (1..=limits::TAG_BYTES).contains(&tag.len())
        && remote.and_then(Remote::readable).is_none_or(|allowed| allowed.contain(tag))
}

/// Whether the client may see all tags of the stream's entries, given that it may read the stream.
fn is_readable(remote: Option<&Remote>, stream: &CachedStream) -> bool {
    remote.and_then(Remote::readable).is_none() || !stream.is_shared()
}

/// Gives the cache the whole state of a reserved stream, as it was at `last`.
pub(super) fn fill(view: &ReadView, tag: &str, entries: &[(Index, LogEntry)], last: Index) {
    let page = LoadedPage::whole(encode(view, tag, entries), last);
    view.handle.stream_cache().fill(tag, page);
}

/// Gives the cache a page of a reserved stream: its entries in `range`, from a load that shows it at `last`.
pub(super) fn fill_page(
    view: &ReadView,
    tag: &str,
    entries: &[(Index, LogEntry)],
    range: Range,
    last: Index,
    state_token: u64,
) {
    // The cache serves several pages only of a stream that has a token.
    let is_only_page = range.after == Index(0) && range.through >= last;
    if is_only_page || state_token != 0 {
        let page = LoadedPage { entries: encode(view, tag, entries), range, read_at: last };
        view.handle.stream_cache().fill(tag, page);
    }
}

/// Tells the cache the version of a stream that was read from the log. `entries` are the last page of a load that shows it at `last`.
pub(super) fn note_version(view: &ReadView, tag: &str, entries: &[(Index, LogEntry)], last: Index) {
    if let Some((version, _)) = entries.last() {
        view.handle.stream_cache().note_load(tag, *version, last, &view.history);
    }
}

fn encode(view: &ReadView, tag: &str, entries: &[(Index, LogEntry)]) -> CachedStream {
    CachedStream::new(tag, entries, &view.history, view.handle.hasher(), encode_entry)
}

/// The state token of a page of a stream's state.
pub(super) fn state_token(view: &ReadView, tag: &str, entries: &[(Index, LogEntry)]) -> u64 {
    let entries = entries.iter().map(|(index, logged)| (*index, &logged.entry));
    view.history.state_token(tag, entries).unwrap_or_default()
}
