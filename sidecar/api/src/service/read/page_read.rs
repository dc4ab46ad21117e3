//! One page of `Read`: of a feed, or of the state of streams.

use super::consistency::catch_up;
use super::loads::{self, CacheReader, Earlier, Lookup};
use super::pages::{MAX_PAGE, PAGE, PagePermit, acquire_permit, clamp};
use super::selection::{Mode, Selection, new_feed, parse_mode};
use super::truncation::{self, Purpose};
use crate::failure::{self, Result};
use crate::position::Position;
use crate::service::scope::Remote;
use crate::{convert, log_id};
use synod_files::index::Direction;
use synod_log::ClusterId;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::reads::{Moment, Reset, ResumeToken, Snapshot, StateFilter};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::log_view::{ReadError, ReadView, Scan, with_view};
use synod_member::replica::shared::Shared;
use synod_proto::v1::{Failure, ReadMode, ReadRequest, ReadResponse, Reason};
use tokio::time::Instant;

/// A request that is valid and permitted.
pub(crate) struct PageRead {
    selection: Selection,
    from: Index,
    bounds: PageSize,
    direction: Direction,
    is_state: bool,
    log: ClusterId,
    /// Whether it begins at the first retained entry, wherever that is.
    starts_at_first: bool,
    /// What the client has already.
    position: Option<Position>,
    /// Set unless this is the first page of a state.
    moment: Option<Moment>,
    /// Whether the stream cache wants the result.
    fills_cache: bool,
    deadline: Instant,
}

type Response = (ReadResponse, Option<PagePermit>);

/// A reset is an error, so that a client that does not expect one cannot take it for the end of the stream.
pub(super) fn out_of_date(reset: Reset) -> failure::Error {
    let message = match reset {
        Reset::Changed => {
            "entries that the reader has may have been deleted or redacted since: discard them, and read from the beginning"
        }
        Reset::Expired => {
            "the stream, or entries that the reader lacks, may have expired: read from the beginning for the state of what remains"
        }
    };
    Failure { can_reload: Some(reset == Reset::Changed), ..failure::rejected(Reason::Compacted, message) }
        .into()
}

impl PageRead {
    pub(crate) fn new(
        shared: &Shared,
        remote: Option<&Remote>,
        request: ReadRequest,
        deadline: Instant,
    ) -> Result<PageRead> {
        let ReadRequest {
            stream,
            query,
            mode,
            position,
            from,
            reverse,
            limit,
            max_bytes,
            retained_only,
            consistency: _,
        } = request;
        let query = convert::stream_or_query(stream, query)?;
        // Before the grant narrows the query: that must not change the mode.
        let has_state = !query.items.is_empty();
        let mode = match parse_mode(mode)? {
            ReadMode::Unspecified if has_state => ReadMode::State,
            ReadMode::Changes => return Err(failure::invalid("the mode CHANGES is only for subscriptions")),
            mode => mode,
        };
        let selection = Selection::requested(remote, query, Mode::new(mode, retained_only)?)?;
        let position = Position::parse(shared, &position, || Some(selection.query_hash))?;
        let is_browsing =
            !selection.names_streams && matches!(mode, ReadMode::Unspecified | ReadMode::Events);
        let starts_at_first = is_browsing && from == 0 && position.is_none() && !reverse;
        let from = match (from, &position) {
            (_, Some(position)) => position.start(from, reverse)?,
            (0, None) if !reverse => Index(1),
            (_, None) => Index(from),
        };
        // A client that reads a state from an index on has the earlier part, and must learn if that is out of date.
        let has_earlier = mode == ReadMode::State && !reverse && from > Index(1);
        let position = position.or_else(|| {
            has_earlier.then(|| Position::new(from.previous(), from.previous()).with_end(Index(0)))
        });
        Ok(PageRead {
            selection,
            from,
            position,
            moment: None,
            starts_at_first,
            log: log_id::current(shared)?,
            bounds: PageSize {
                entries: clamp(limit, PAGE.entries, MAX_PAGE.entries),
                bytes: clamp(u64::from(max_bytes), PAGE.bytes, MAX_PAGE.bytes),
            },
            direction: if reverse { Direction::Backward } else { Direction::Forward },
            is_state: mode == ReadMode::State && has_state,
            fills_cache: false,
            deadline,
        })
    }

    /// The stream, if this is a page of its load.
    fn loaded_stream(&self) -> Option<&str> {
        self.selection.whole_stream().filter(|_| self.is_state && self.direction == Direction::Forward)
    }

    /// Reads the page at the read point, or later. A page from the stream cache has a placeholder for its entries.
    pub(crate) async fn run(
        mut self,
        remote: Option<&Remote>,
        handle: &Handle,
        mut read_point: Index,
    ) -> Result<Response> {
        if let Some(position) = &self.position {
            // The earlier pages may be from a member that is ahead of this one.
            read_point = read_point.max(Box::pin(catch_up(handle, position, self.deadline)).await?);
            if self.is_state {
                self.moment = position.moment(self.direction == Direction::Backward, handle.hasher())?;
            } else {
                self.selection.set_feed(position.feed(&handle.applied_history().read().history), false);
            }
        }
        if let Some(tag) = self.loaded_stream() {
            let permit = acquire_permit().await;
            let mut cache = CacheReader::new(handle);
            match self.look_up(&mut cache, remote, tag) {
                Lookup::Hit(page) => return Ok((page.into_response(self.log, handle, tag), permit)),
                Lookup::Reserved => self.fills_cache = true,
                Lookup::Miss => {}
            }
            read_point = read_point.max(cache.finish().1);
        }
        if self.position.is_none()
            && self.is_state
            && self.selection.mode == Mode::Default
            && self.direction == Direction::Forward
        {
            // A backward read may want only the last entries. It fails if it reaches the removed ones.
            truncation::check_read(handle, &self.selection.query, Purpose::Load)?;
        }
        loop {
            let result = with_view(handle, self.deadline, |view| self.attempt(view, read_point)).await;
            match result {
                Err(ReadError::Compacted { first }) if self.starts_at_first && first > self.from => {
                    self.from = first
                }
                // Streams are kept among the truncated entries, and belong to the retained log too.
                Err(ReadError::Incomplete { first }) if self.starts_at_first => {
                    let token = ResumeToken {
                        accepted: first.previous(),
                        ..new_feed(&ReadView::new(handle), read_point)
                    };
                    self.selection.set_feed(token, false);
                }
                result => return result?.map_err(out_of_date),
            }
        }
    }

    fn look_up(&self, cache: &mut CacheReader<'_>, remote: Option<&Remote>, tag: &str) -> Lookup {
        let Some(position) = &self.position else { return cache.first_page(remote, tag, self.bounds) };
        let skips_entries = self.from != position.through().next() || position.through() > position.seen();
        if position.state_token == 0 || skips_entries {
            return Lookup::Miss;
        }
        cache.next_page(remote, tag, &Earlier { position, moment: self.moment.as_ref() }, self.bounds)
    }

    async fn attempt(&self, view: ReadView, read_point: Index) -> Result<Result<Response, Reset>, ReadError> {
        if !self.is_state {
            return self.page(&view.at(read_point), None, read_point).await.map(Ok);
        }
        let last = view.state_index(read_point.max(view.history.removals.last_redaction_marker))?;
        let view = view.at(last);
        if let Some(moment) = &self.moment {
            return Box::pin(self.later_page(view, moment, last)).await;
        }
        let filter = view
            .state_filter(&view.history.removals.floors, &self.selection.query.items, last, self.deadline)
            .await?;
        if let Some(snapshot) = self.snapshot() {
            let (filter, query) = (filter.clone(), self.selection.query.clone());
            let check = view
                .search(last, self.deadline, move |source| filter.check_snapshot(source, &query, snapshot));
            if let Some(reset) = Box::pin(check).await? {
                return Ok(Err(reset));
            }
        }
        self.page(&view, Some(&filter), last).await.map(Ok)
    }

    /// What the client has of an earlier read. Expiry takes the oldest entries, which a backward read gets last, so that has none to miss.
    fn snapshot(&self) -> Option<Snapshot> {
        let position = self.position.as_ref()?;
        match self.direction {
            Direction::Forward => (self.from > Index(1)).then(|| position.snapshot(self.from.previous())),
            Direction::Backward => Some(Snapshot { through: Index(u64::MAX), ..position.snapshot(Index(0)) }),
        }
    }

    /// Reads a page of the state at an earlier moment, from a log that now ends at `last`.
    async fn later_page(
        &self,
        view: ReadView,
        moment: &Moment,
        last: Index,
    ) -> Result<Result<Response, Reset>, ReadError> {
        let (history, query, hasher) = (&view.history, &self.selection.query, view.handle.hasher());
        let erasures = self.position.as_ref().map_or(moment.index, Position::page_erasures);
        let up_to = |through| Range { after: Index(0), through };
        let beyond = |after| Range { after, through: moment.index };
        let (read, unread) = match self.direction {
            Direction::Forward => (up_to(self.from.previous()), beyond(self.from.previous())),
            Direction::Backward => (beyond(self.from), up_to(self.from)),
        };
        if history.removals.last_erasure > erasures
            || !moment.is_retained(history, query, unread.after, hasher)
        {
            let (moment, query) = (moment.clone(), query.clone());
            let can_continue = view.search(last, self.deadline, move |source| {
                moment.can_continue(source, &query, read, unread, erasures)
            });
            if !can_continue.await? {
                return Ok(Err(Reset::Changed));
            }
        }
        let floors = moment.restore_floors(history, hasher);
        let filter = view.state_filter(&floors, &query.items, moment.index, self.deadline).await?;
        self.page(&view.without_deletions_after(moment.index), Some(&filter), last).await.map(Ok)
    }

    /// The token for all that the reader has, given that of this page's entries; 0 if there is none.
    fn state_token(&self, view: &ReadView, of_page: u64) -> u64 {
        let Some(earlier) = self.position.as_ref().filter(|_| self.from > Index(1)) else { return of_page };
        // A snapshot may have tags that deletions have taken since.
        if self.moment.is_none() && view.history.may_have_changed(earlier.state_token, earlier.seen()) {
            return 0;
        }
        view.history.continued_token(earlier.state_token, of_page).unwrap_or(0)
    }

    async fn page(
        &self,
        view: &ReadView,
        state: Option<&StateFilter>,
        tail: Index,
    ) -> Result<Response, ReadError> {
        let last = state.map_or(tail, |filter| filter.through);
        let PageRead { selection, from, bounds, direction, .. } = self;
        let first = selection.first_in(view);
        let is_forward = *direction == Direction::Forward;
        let range = match (is_forward, *from) {
            (true, from) => Range { after: from.previous(), through: last },
            (false, Index(0)) => Range { after: Index(0), through: last },
            (false, from) => Range { after: Index(0), through: last.min(from) },
        };
        // A backward feed ends where the log begins. A state would look complete then, so its next page fails instead.
        let fails_at_gap = state.is_some() || view.history.removals.gaps.unaccepted_loss > Index(0);
        if !is_forward && fails_at_gap {
            selection.check_start(view, range.through.max(Index(1)))?;
        }
        let scan = Scan { range, direction: *direction, bounds: *bounds };
        let (page, permit) = selection.page(view, scan, state, self.deadline).await?;
        let (next, through) = if is_forward {
            (page.through.next(), page.through.min(last))
        } else {
            let state_start = state.map_or(Index(0), |filter| filter.start(&selection.query.items)).next();
            let oldest = if fails_at_gap { state_start } else { first };
            (if page.through <= oldest { Index(0) } else { page.through.previous() }, range.through)
        };
        let has_more = (Index(1)..=last).contains(&next);
        // A start beyond the end of the log stays ahead, so that the next read does not go back.
        let reached = match &self.position {
            _ if is_forward => through.max(range.after),
            // All pages of a backward read lead forwards from where the first began.
            Some(earlier) if earlier.is_backward() => earlier.through(),
            _ => through,
        };
        let mut position = match state {
            Some(_) if has_more && self.moment.is_none() => {
                let moment = Box::pin(selection.moment(view, tail, self.deadline)).await?;
                selection.state_position(view, reached, has_more, Some(&moment), tail)
            }
            Some(_) => selection.state_position(view, reached, has_more, self.moment.as_ref(), tail),
            None => selection.feed_position(view, reached, tail),
        };
        if !is_forward {
            position = position.with_backward_next(next);
        }
        let stream = self.loaded_stream().filter(|_| first == Index(1));
        let of_page = stream.map_or(0, |tag| loads::state_token(view, tag, &page.entries));
        let position = position.with_state_token(self.state_token(view, of_page));
        if let Some(tag) = stream.filter(|_| self.fills_cache) {
            let range = Range { through: if has_more { through } else { last }, ..range };
            loads::fill_page(view, tag, &page.entries, range, last, position.state_token);
        }
        // A later page shows an earlier moment, under the rules of that time.
        if let Some(tag) = stream.filter(|_| !has_more && self.moment.is_none()) {
            loads::note_version(view, tag, &page.entries, last);
        }
        let response = ReadResponse {
            entries: selection.encoded(page.entries),
            next: next.0,
            first_index: first.0,
            last_index: last.0,
            through: through.0,
            more: has_more,
            cacheable: position.state_token != 0,
            position: position.into_text(self.log, &view.handle),
        };
        Ok((response, permit))
    }
}
