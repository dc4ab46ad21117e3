//! One page of `Read`: of a feed, or of the state of streams.

use super::consistency::wait_for_follow_up;
use super::loads::{self, CacheReader, Lookup};
use super::pages::{MAX_PAGE, PAGE, PagePermit, acquire_permit, clamp};
use super::selection::{Mode, Selection, parse_mode};
use crate::position::Position;
use crate::service::scope::Remote;
use crate::{convert, log_id};
use synod_files::index::Direction;
use synod_log::ClusterId;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::reads::{ReaderCopy, Reset, ResumeToken, StateFilter};
use synod_member::failure::{self, Result};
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
    /// The position in the request.
    position: Option<Position>,
    /// What the client has already.
    copy: Option<ReaderCopy>,
    /// The newest erasure that the copy may have missed; 0 if there is none.
    erasure: Index,
    /// Whether the stream cache wants the result.
    fills_cache: bool,
    deadline: Instant,
}

type Response = (ReadResponse, Option<PagePermit>);

fn seen_by(copy: ReaderCopy) -> Index {
    match copy {
        ReaderCopy::Snapshot(seen) | ReaderCopy::Pages(ResumeToken { seen, .. }) => seen,
    }
}

/// A reset is an error, so that a client that does not expect one cannot take it for the end of the stream.
fn out_of_date(reset: Reset) -> Box<Failure> {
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
        let position = Position::parse(shared, &position, || selection.query_hash)?;
        // A client that reads a state from an index on has the earlier part, and must learn if that is out of date.
        let current = Index(if reverse { 0 } else { from.saturating_sub(1) });
        let copy = match position {
            Some(position) => Some(position.copy(reverse, current)),
            None if mode == ReadMode::State && current > Index(0) => Some(ReaderCopy::Snapshot(current)),
            None => None,
        };
        let is_browsing = !has_state && matches!(mode, ReadMode::Unspecified | ReadMode::Events);
        let starts_at_first = is_browsing && from == 0 && position.is_none() && !reverse;
        let from = match (from, position) {
            (_, Some(position)) => position.start(from, reverse)?,
            (0, None) if !reverse => Index(1),
            (_, None) => Index(from),
        };
        Ok(PageRead {
            selection,
            from,
            position,
            copy,
            starts_at_first,
            log: log_id::current(shared)?,
            bounds: PageSize {
                entries: clamp(limit, PAGE.entries, MAX_PAGE.entries),
                bytes: clamp(u64::from(max_bytes), PAGE.bytes, MAX_PAGE.bytes),
            },
            direction: if reverse { Direction::Backward } else { Direction::Forward },
            is_state: mode == ReadMode::State && has_state,
            erasure: Index(0),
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
        if let Some(tag) = self.loaded_stream().filter(|_| self.copy.is_none()) {
            let permit = acquire_permit().await;
            let mut cache = CacheReader::new(handle);
            match cache.load(remote, tag, self.bounds) {
                Lookup::Hit(page) => return Ok((page.into_response(self.log, tag), permit)),
                Lookup::Reserved => self.fills_cache = true,
                Lookup::Miss => {}
            }
            read_point = read_point.max(cache.finish().1);
        }
        if let Some(seen) = self.position.map(|position| position.seen()).filter(|seen| *seen > read_point) {
            // The earlier pages came from a member that is ahead of this one.
            read_point = handle.applied(seen, self.deadline).await?;
        }
        match self.copy {
            None => {}
            Some(copy) if self.is_state => {
                // An erasure is acknowledged before its redaction markers are in the log.
                let erasure = handle.applied_history().read().history.removals.last_erasure;
                if erasure > seen_by(copy) {
                    self.erasure = erasure;
                    read_point = read_point.max(wait_for_follow_up(handle, erasure, self.deadline).await);
                }
            }
            Some(copy) => {
                let position = self.position.unwrap_or(Position::new(seen_by(copy), seen_by(copy)));
                self.selection.feed = Some(position.feed(&handle.applied_history().read().history));
            }
        }
        loop {
            let result = with_view(handle, self.deadline, |view| self.attempt(view, read_point)).await;
            match result {
                Err(ReadError::Compacted { first }) if self.starts_at_first && first > self.from => {
                    self.from = first
                }
                result => return result?.map_err(out_of_date),
            }
        }
    }

    async fn attempt(&self, view: ReadView, read_point: Index) -> Result<Result<Response, Reset>, ReadError> {
        if !self.is_state {
            return self.page(&view.at(read_point), None, read_point).await.map(Ok);
        }
        let last = view.state_index(read_point.max(view.history.removals.last_redaction_marker))?;
        let view = view.at(last);
        let filter = view.state_filter(&self.selection.query.items, last, self.deadline).await?;
        let reset = match self.copy {
            Some(copy) if self.cursor(self.from.previous()) > Index(0) => {
                Box::pin(self.check_copy(&view, &filter, copy, last)).await?
            }
            _ => None,
        };
        match reset {
            None => self.page(&view, Some(&filter), last).await.map(Ok),
            Some(reset) => Ok(Err(reset)),
        }
    }

    /// The index up to which the client has the matches. Expiry takes the oldest entries, which a backward read gets last, so that
    /// has none to miss.
    fn cursor(&self, forwards: Index) -> Index {
        if self.direction == Direction::Forward { forwards } else { Index(u64::MAX) }
    }

    async fn check_copy(
        &self,
        view: &ReadView,
        filter: &StateFilter,
        copy: ReaderCopy,
        last: Index,
    ) -> Result<Option<Reset>, ReadError> {
        let (filter, query, cursor) =
            (filter.clone(), self.selection.query.clone(), self.cursor(self.from.previous()));
        if view.history.removals.followed.through < self.erasure {
            // The markers are late. A copy that can be rebuilt is reset, and another one waits for them.
            let reset =
                view.search(last, self.deadline, move |source| filter.reset_after_change(source, &query));
            let can_be_rebuilt = reset.await? == Reset::Changed;
            return if can_be_rebuilt { Ok(Some(Reset::Changed)) } else { Err(ReadError::Pending) };
        }
        view.search(last, self.deadline, move |source| filter.check_copy(source, &query, cursor, copy)).await
    }

    async fn page(
        &self,
        view: &ReadView,
        state: Option<&StateFilter>,
        last: Index,
    ) -> Result<Response, ReadError> {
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
        let reached = match self.position {
            _ if is_forward => through.max(range.after),
            // All pages of a backward read lead forwards from where the first began.
            Some(earlier) if earlier.is_backward() => earlier.through(),
            _ => through,
        };
        let mut position =
            selection.position(view, state, reached, has_more.then(|| self.cursor(through)), last);
        if !is_forward {
            position = position.with_backward_next(next);
        }
        let stream = self.loaded_stream().filter(|_| first == Index(1));
        if let Some(tag) = stream.filter(|_| self.fills_cache && !has_more) {
            loads::fill(view, tag, &page.entries, last);
        }
        let state_token = stream.map_or(0, |tag| loads::state_token(view, tag, &page.entries, last));
        // The token speaks for the whole stream, so all earlier pages must have had it too.
        if *from == Index(1) || self.position.is_some_and(|earlier| earlier.state_token == state_token) {
            position = position.with_state_token(state_token);
        }
        let response = ReadResponse {
            entries: selection.messages(page.entries),
            next: next.0,
            first_index: first.0,
            last_index: last.0,
            through: through.0,
            more: has_more,
            cacheable: position.state_token != 0,
            position: position.to_text(self.log),
        };
        Ok((response, permit))
    }
}
