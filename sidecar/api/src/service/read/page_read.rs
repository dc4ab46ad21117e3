//! One page of `Read`: of a feed, or of the state of streams.

use super::consistency::wait_for_follow_up;
use super::loads::{self, CacheReader, Lookup};
use super::pages::{MAX_PAGE, PAGE, PagePermit, acquire_permit, clamp};
use super::selection::{Mode, Selection, parse_token};
use crate::service::scope::Remote;
use synod_files::index::Direction;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::reads::{ReaderCopy, Reset, ResumeToken, StateFilter};
use synod_member::failure::{self, Result};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::log_view::{ReadError, ReadView, Scan, with_view};
use synod_proto::v1::{self, ReadRequest, ReadResponse};
use tokio::time::Instant;

/// A request that is valid and permitted.
pub(crate) struct PageRead {
    selection: Selection,
    from: Index,
    bounds: PageSize,
    direction: Direction,
    is_state: bool,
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

impl PageRead {
    pub(crate) fn new(remote: Option<&Remote>, request: ReadRequest, deadline: Instant) -> Result<PageRead> {
        let ReadRequest {
            from,
            limit,
            max_bytes,
            reverse,
            query,
            retained_only,
            raw,
            state,
            seen,
            resume_token,
            ..
        } = request;
        let selection = Selection::requested(remote, query, Mode::new(retained_only, raw)?)?;
        if state && (raw || !selection.is_filtered()) {
            return Err(failure::invalid(
                "`state` needs a query with at least one item, and cannot be `raw`",
            ));
        }
        if reverse && seen.is_some() {
            return Err(failure::invalid(
                "`seen` continues a copy forwards: it cannot be combined with `reverse`",
            ));
        }
        let snapshot = seen.map(|seen| ReaderCopy::Snapshot(Index(seen)));
        Ok(PageRead {
            selection,
            from: Index(from),
            bounds: PageSize {
                entries: clamp(limit, PAGE.entries, MAX_PAGE.entries),
                bytes: clamp(u64::from(max_bytes), PAGE.bytes, MAX_PAGE.bytes),
            },
            direction: if reverse { Direction::Backward } else { Direction::Forward },
            is_state: state,
            copy: parse_token(&resume_token)?.map(ReaderCopy::Pages).or(snapshot),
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
    ) -> Result<Response, ReadError> {
        if let Some(tag) = self.loaded_stream().filter(|_| self.copy.is_none()) {
            let permit = acquire_permit().await;
            let mut cache = CacheReader::new(handle);
            match cache.load(remote, tag, self.from, self.bounds) {
                Lookup::Hit(response, _) => return Ok((response, permit)),
                Lookup::Reserved => self.fills_cache = true,
                Lookup::Miss => {}
            }
            read_point = read_point.max(cache.finish().1);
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
            Some(ReaderCopy::Pages(token)) => self.selection.feed = Some(token),
            Some(ReaderCopy::Snapshot(seen)) => {
                self.selection.feed =
                    Some(ResumeToken::of_feed(&handle.applied_history().read().history, seen));
            }
        }
        with_view(handle, self.deadline, |view| self.attempt(view, read_point)).await
    }

    async fn attempt(&self, view: ReadView, read_point: Index) -> Result<Response, ReadError> {
        if !self.is_state {
            return self.page(&view.at(read_point), None, read_point).await;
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
        let reset = match reset {
            None => return self.page(&view, Some(&filter), last).await,
            Some(Reset::Changed) => v1::Reset::Changed,
            Some(Reset::Expired) => v1::Reset::Expired,
        };
        let first_index = self.selection.first_in(&view).0;
        Ok((
            ReadResponse { reset: reset.into(), first_index, last_index: last.0, ..ReadResponse::default() },
            None,
        ))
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
        let resume_token = has_more.then(|| selection.resume_token(view, state, self.cursor(through), last));
        let stream = self.loaded_stream().filter(|_| first == Index(1));
        if let Some(tag) = stream.filter(|_| self.fills_cache && !has_more) {
            loads::fill(view, tag, &page.entries, last);
        }
        let state_token = stream.map_or(0, |tag| loads::state_token(view, tag, &page.entries, last));
        let response = ReadResponse {
            entries: selection.messages(page.entries),
            next: next.0,
            first_index: first.0,
            last_index: last.0,
            through: through.0,
            resume_token: resume_token.unwrap_or_default(),
            reset: v1::Reset::Unspecified.into(),
            state_token,
        };
        Ok((response, permit))
    }
}
