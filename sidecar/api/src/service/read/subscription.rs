//! Subscriptions: entries from a position on, then new ones as they are applied.

use super::pages::{self, PAGE, PagePermit};
use super::selection::{Selection, new_feed};
use super::{consistency, time_search};
use crate::log_id;
use crate::position::Position;
use crate::service::permits::Permit;
use std::sync::Arc;
use std::time::Duration;
use synod_log::history::Range;
use synod_log::reads::ResumeToken;
use synod_log::{ClusterId, Index, Time};
use synod_member::failure::{self, Result, ensure_active};
use synod_member::replica::driver::{Handle, Position as AppliedPosition, StatusSummary, TailReader};
use synod_member::replica::log_view::{ReadError, ReadView, Scan, with_view};
use synod_member::replica::shared::Shared;
use synod_member::replica::tag_index::MatchWatch;
use synod_proto::Timestamp;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{
    CaughtUp, Entry, Failure, Heartbeat, Reason, Resource, SubscribeRequest, SubscribeResponse,
};
use tokio::sync::watch;
use tokio::time::Instant;

/// Time without a message after which a stream sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Time without a message after which a stream reports how far it has searched, if that has advanced.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// With many subscriptions that time is this much for each, which bounds the wake-ups of all of them together.
const PROGRESS_INTERVAL_EACH: Duration = Duration::from_millis(1);

/// A subscription. With backpressure: a page is read only when the client has consumed the previous one.
pub(crate) struct Subscription {
    positions: watch::Receiver<AppliedPosition>,
    summary: watch::Receiver<StatusSummary>,
    shared: Arc<Shared>,
    handle: Handle,
    /// The first index that has not been searched.
    next: Index,
    selection: Selection,
    format: Format,
    log: ClusterId,
    /// `through` of the last message.
    reported: Index,
    /// The last requested index.
    until: Option<Index>,
    /// Entries before this time are skipped; after the first later one, every entry is sent.
    not_before: Option<Time>,
    /// The last index at the start of the subscription; its delivery is reported once.
    catching_up: Option<Index>,
    last_message: Instant,
    permit: Permit,
    _tail_reader: TailReader,
}

/// How the entries of an unfiltered subscription are represented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Entries,
    /// See [`synod_proto::codec::encoded_page`].
    EncodedPages,
}

/// A message of a subscription.
pub(crate) struct Message {
    pub(crate) response: SubscribeResponse,
    /// The index of its first entry.
    first: Option<u64>,
    _permit: Option<PagePermit>,
}

/// The next step of the subscription.
enum Step {
    /// There may be entries to send, up to this applied index.
    Read(Index),
    /// Time has passed without a match.
    Progress,
    Heartbeat,
    NotActive,
    Stopping,
}

impl Subscription {
    /// Determines the start and the end. If this needs a fresh view, it waits for one until `deadline`.
    pub(crate) async fn begin(
        shared: Arc<Shared>,
        mut request: SubscribeRequest,
        mut selection: Selection,
        format: Format,
        permit: Permit,
        deadline: Instant,
    ) -> Result<Subscription> {
        ensure_active(&shared)?;
        failure::ensure_not_moved(&shared)?;
        let (handle, log) = (shared.handle(), log_id::current(&shared)?);
        let position = resolve_position(&shared, &selection, &mut request)?;
        // These refer to the log's present state, which a lagging member does not know.
        let needs_linearizable_read = matches!(request.start, Some(Start::Now(_) | Start::Consumer(_)))
            || matches!(request.end, Some(End::Tail(_)));
        let mut last = if needs_linearizable_read {
            consistency::read_point(&shared, None, deadline).await?.1
        } else {
            handle.position().index
        };
        if selection.has_notices && matches!(request.end, Some(End::Tail(_))) {
            last = last.max(wait_for_markers(&handle, deadline).await?);
        }
        let not_before = match &request.start {
            Some(Start::Time(time)) => Some(parse_time(time)?),
            _ => position.and_then(|position| position.pending_start_time()),
        };
        let next = Box::pin(find_start(&handle, &request, position, &mut selection, last, deadline)).await?;
        if matches!(request.start, Some(Start::Consumer(_))) {
            // Another owner may have moved it since the tail was read.
            last = last.max(next.previous());
        }
        let until = match request.end {
            None => None,
            Some(End::Until(index)) => Some(Index(index)),
            Some(End::Tail(_)) => Some(last),
        };
        if until.is_none_or(|until| next <= until) {
            // Before the response begins, so that it has an error status over HTTP.
            selection.check_start(&ReadView::new(&handle), next)?;
        }
        Ok(Subscription {
            _tail_reader: handle.tail_reader(),
            positions: handle.watch(),
            summary: handle.watch_summary(),
            shared,
            handle,
            next,
            // Encoded pages are shared between subscribers, so they cannot be filtered by a query or a time.
            format: if not_before.is_some() || selection.is_filtered() { Format::Entries } else { format },
            log,
            selection,
            reported: next.previous(),
            until,
            not_before,
            catching_up: Some(last),
            last_message: Instant::now(),
            permit,
        })
    }

    /// The next message; `None` at the requested end.
    pub(crate) async fn message(&mut self) -> Result<Option<Message>> {
        loop {
            if self.until.is_some_and(|until| self.next > until) {
                return Ok(self.has_progress().then(|| self.notice(None)));
            }
            self.selection.check_start(&ReadView::new(&self.handle), self.next)?;
            if let Some(last) = self.catching_up.filter(|last| self.next > *last) {
                self.catching_up = None;
                let event = Event::CaughtUp(CaughtUp { last_index: last.0 });
                return Ok(Some(self.notice(Some(event))));
            }
            match self.next_step().await {
                // Boxed, so that an idle subscription does not carry the state of a read.
                Step::Read(through) => {
                    failure::ensure_not_moved(&self.shared)?;
                    match Box::pin(self.read(self.until.map_or(through, |until| until.min(through)))).await {
                        Ok(None) => {}
                        Ok(message) => return Ok(message),
                        // The subscription waits while the tag index is rebuilt, or a history file is fetched.
                        Err(failure) if failure.reason() == Reason::Behind => {
                            return Ok(Some(self.heartbeat()));
                        }
                        Err(failure) => return Err(failure),
                    }
                }
                Step::Progress => {}
                Step::Heartbeat => {
                    failure::ensure_not_moved(&self.shared)?;
                    return Ok(Some(self.heartbeat()));
                }
                Step::NotActive => {
                    ensure_active(&self.shared)?;
                    return Err(failure::stopping().into());
                }
                Step::Stopping => return Err(failure::stopping().into()),
            }
            if self.has_progress() && self.last_message.elapsed() >= self.progress_interval() {
                return Ok(Some(self.notice(None)));
            }
        }
    }

    fn progress_interval(&self) -> Duration {
        let open = u32::try_from(self.permit.total_in_use()).unwrap_or(u32::MAX);
        PROGRESS_INTERVAL.max(PROGRESS_INTERVAL_EACH * open)
    }

    /// Whether the stream has searched beyond what it has reported.
    fn has_progress(&self) -> bool {
        let is_seeking_start_time = self.not_before.is_some() && !self.selection.is_filtered();
        !is_seeking_start_time && self.next.previous() > self.reported
    }

    fn response(&mut self, entries: Vec<Entry>, event: Option<Event>) -> SubscribeResponse {
        (self.reported, self.last_message) = (self.next.previous(), Instant::now());
        SubscribeResponse {
            entries,
            through: self.reported.0,
            position: Position::of_feed(self.reported, self.selection.feed.unwrap_or_default())
                .with_query(self.selection.query_hash)
                .with_start_time(self.not_before)
                .to_text(self.log),
            event,
        }
    }

    /// A message without entries.
    fn notice(&mut self, event: Option<Event>) -> Message {
        Message { response: self.response(Vec::new(), event), first: None, _permit: None }
    }

    fn heartbeat(&mut self) -> Message {
        let last_index = self.positions.borrow().index.0;
        self.notice(Some(Event::Heartbeat(Heartbeat { last_index })))
    }

    /// Reads the next page up to `through`, which is applied. `None` if it has no entry to send.
    async fn read(&mut self, through: Index) -> Result<Option<Message>> {
        let (from, deadline) = (self.next.0, self.last_message + HEARTBEAT);
        let range = Range { after: self.next.previous(), through };
        let (mut entries, searched, permit) = tokio::select! {
            biased;
            page = with_view(&self.handle, deadline, |view| self.page(view, range, deadline)) => page?,
            () = self.shared.stopped() => return Err(failure::stopping().into()),
        };
        self.next = searched.next();
        if let Some(time) = self.not_before {
            entries.retain(|entry| time_search::is_at_or_after(entry, time));
        }
        let Some(first_entry) = entries.first() else { return Ok(None) };
        // Times never decrease along the log, so all later entries are new enough.
        self.not_before = None;
        // The placeholder of an encoded page has the index 0.
        let first = Some(first_entry.index.max(from));
        Ok(Some(Message { response: self.response(entries, None), first, _permit: permit }))
    }

    /// The first entries of `range`, the index up to which they are complete, and their permit.
    async fn page(
        &self,
        view: ReadView,
        range: Range,
        deadline: Instant,
    ) -> Result<(Vec<Entry>, Index, Option<PagePermit>), ReadError> {
        if self.format == Format::EncodedPages && view.is_unchanged_from(range.after.next()) {
            // The subscribers who wait for a permit then find this page in the cache.
            let permit = pages::acquire_permit().await;
            if let Some((entries, through)) = pages::encoded_pages(&view, range).await? {
                return Ok((entries, through, permit));
            }
        }
        let (page, permit) =
            Box::pin(self.selection.page(&view, Scan::forward(range, PAGE), None, deadline)).await?;
        Ok((self.selection.messages(page.entries), page.through, permit))
    }

    /// Waits until there is something to do. With a query, the tag index wakes the subscription only for a possible match.
    async fn next_step(&mut self) -> Step {
        let progress_interval = self.progress_interval();
        let may_progress = self.selection.is_filtered() || self.has_progress();
        let Subscription { handle, next, selection, .. } = self;
        let terms = selection.terms(handle);
        let watch = (!terms.matches_all()).then(|| handle.tag_index().watch(terms, next.previous()));
        // The end of the subscription, and of its catching up, must be reported even if nothing matches.
        let bound = self.until.into_iter().chain(self.catching_up).min();
        let step = tokio::select! {
            biased;
            () = self.shared.stopped() => Step::Stopping,
            changed = self.summary.wait_for(|summary| summary.inactive_reason().is_some()) => {
                if changed.is_ok() { Step::NotActive } else { Step::Stopping }
            }
            reached = wait_for_entries(&mut self.positions, *next, watch.as_ref(), bound) => {
                reached.map_or(Step::Stopping, Step::Read)
            }
            () = handle.stopped() => Step::Stopping,
            () = tokio::time::sleep_until(self.last_message + HEARTBEAT) => Step::Heartbeat,
            () = tokio::time::sleep(progress_interval), if may_progress => Step::Progress,
        };
        if let Some(watch) = watch {
            // Skip what the watch has ruled out. Otherwise the removal of entries that do not match would end a
            // subscription that missed nothing.
            let clear = watch.clear_through();
            *next = self.until.map_or(clear, |until| until.min(clear)).next().max(*next);
        }
        step
    }
}

/// What the subscriber has got before, if anything. With a position, the request's start becomes an index.
fn resolve_position(
    shared: &Shared,
    selection: &Selection,
    request: &mut SubscribeRequest,
) -> Result<Option<Position>> {
    let position = Position::parse(shared, &request.position, || selection.query_hash)?;
    match (position, &request.start) {
        // A client that continues at an index has the earlier entries, and must learn if later ones are gone.
        (None, Some(Start::From(from @ 2..))) => {
            return Ok(Some(Position::new(Index(from - 1), Index(from - 1))));
        }
        (None, _) => {}
        (Some(position), Some(Start::From(from))) => {
            request.start = Some(Start::From(position.start(*from, false)?.0))
        }
        (Some(position), _) => request.start = Some(Start::From(position.start(0, false)?.0)),
    }
    Ok(position)
}

/// Finds the first index of a subscription, in a log that ends at `last`, and records in its selection what it has seen.
async fn find_start(
    handle: &Handle,
    request: &SubscribeRequest,
    position: Option<Position>,
    selection: &mut Selection,
    last: Index,
    deadline: Instant,
) -> Result<Index> {
    let view = ReadView::new(handle);
    let at = |seen| Some(ResumeToken::of_feed(&view.history, seen));
    let requested = position.map(|position| position.feed(&view.history));
    selection.feed = Some(requested.unwrap_or_else(|| new_feed(&view, last)));
    Ok(match &request.start {
        Some(Start::From(0)) | None => {
            let message = "a subscription needs a `position` or a start, and indexes begin at 1: set `from` to 1, or `now`";
            return Err(failure::rejected(Reason::Invalid.of(Resource::Index), message).into());
        }
        Some(Start::From(index)) => Index(*index),
        Some(Start::FirstRetained(_)) => selection.start_with_retained(&view),
        Some(Start::Now(_)) => last.next(),
        Some(Start::Consumer(name)) => {
            let done = consumer_position(handle, name).await?;
            if done > Index(0) {
                // The consumer is intact, so a gap after its position is from before it was put there.
                selection.feed = at(done);
                selection.feed = at(selection.feed_gap(&view, done.next()).unwrap_or(done));
            }
            done.next()
        }
        Some(Start::Time(time)) => {
            let index = time_search::index_at(handle, parse_time(time)?, deadline).await?;
            index.max(selection.start_with_retained(&ReadView::new(handle)))
        }
    })
}

/// An applied index up to which the log has the redaction markers of all erasures so far.
async fn wait_for_markers(handle: &Handle, deadline: Instant) -> Result<Index> {
    let removals = || handle.applied_history().read().history.removals.clone();
    let erasure = removals().last_erasure;
    consistency::wait_for_follow_up(handle, erasure, deadline).await;
    let now = removals();
    if now.followed.through < erasure {
        return Err(failure::rejected(
            Reason::Behind,
            "the leader has yet to append the markers of an erasure: retry",
        )
        .into());
    }
    Ok(handle.applied(now.last_redaction_marker, deadline).await?)
}

/// Waits until entry `next` is applied and, with a filter, until there may be a match or `bound` is applied. Returns the
/// last applied index.
async fn wait_for_entries(
    positions: &mut watch::Receiver<AppliedPosition>,
    next: Index,
    watch: Option<&MatchWatch<'_>>,
    bound: Option<Index>,
) -> Option<Index> {
    if let Some(watch) = watch {
        tokio::select! {
            biased;
            () = watch.triggered() => {}
            _ = positions.wait_for(|position| Some(position.index) >= bound), if bound.is_some() => {}
        }
    }
    positions.wait_for(|position| position.index >= next).await.ok().map(|position| position.index)
}

/// Parses the time in a request.
fn parse_time(wire: &Timestamp) -> Result<Time> {
    synod_proto::micros(wire).map(Time).ok_or_else(|| {
        let message = "the time is invalid or before 1970";
        failure::rejected(Reason::Invalid, message).into()
    })
}

/// The position of a consumer.
async fn consumer_position(handle: &Handle, name: &str) -> Result<Index> {
    let own = name.to_owned();
    let read = handle.inspect(move |state| {
        state.consumers().check_intact(&own).map(|()| state.consumers().positions.get(&own).copied())
    });
    let index = read.await?.transpose().map_err(|error| failure::rejection(&error.into()));
    let index = index.map_err(|error| failure::of_consumer(name, error))?.flatten();
    Ok(index.ok_or_else(|| failure::unknown_consumer(name))?)
}

/// The reason for ending the stream of a reader that does not read.
pub(crate) fn slow_reader_failure(unread: &Message) -> Failure {
    let next = unread.first;
    let from =
        next.map_or_else(|| "after the last entry received".to_owned(), |next| format!("from index {next}"));
    let message = format!("the client read nothing for a minute while entries were waiting: resume {from}");
    Failure { next, ..failure::rejected(Reason::Interrupted.of(Resource::Subscription), message) }
}
