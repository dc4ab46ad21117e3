//! Subscriptions: entries from a position on, then new ones as they are applied.

use super::pages::{self, MAX_PAGE, PAGE, PagePermit};
use super::redactions::{self, Redactions};
use super::selection::Selection;
use super::start::{self, Beginning};
use super::time_search;
use crate::failure::{self, Result, ensure_active};
use crate::log_id;
use crate::position::Position;
use crate::service::permits::Permit;
use std::sync::Arc;
use std::time::Duration;
use synod_log::history::Range;
use synod_log::reads::{Coverage, whole_appends};
use synod_log::value::LogEntry;
use synod_log::{ClusterId, Index, Time};
use synod_member::replica::driver::{Handle, Position as AppliedPosition, StatusSummary, TailReader};
use synod_member::replica::log_view::{ReadError, ReadView, Scan, with_view};
use synod_member::replica::shared::Shared;
use synod_member::replica::tag_index::MatchWatch;
use synod_proto::v1::subscribe_request::End;
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{
    CaughtUp, Entry, Failure, Heartbeat, Reason, Resource, SubscribeRequest, SubscribeResponse,
};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Time without a message after which a stream sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Time without a message after which a stream reports how far it has searched, if that has advanced.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// With many subscriptions that time is this much for each, which bounds the wake-ups of all of them together.
const PROGRESS_INTERVAL_EACH: Duration = Duration::from_millis(1);

/// Permits for subscriptions that keep a page without its permit, while they read the rest of a large append.
static WAITING_PAGES: Semaphore = Semaphore::const_new(16);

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
    redactions: Redactions,
    coverage: Coverage,
    /// The last index at the start of the subscription, and at its latest read.
    began_at: Index,
    read_point: Index,
    /// Set for the watch of a table: see [`Feed::consistent_from`](synod_log::reads::Feed::consistent_from).
    consistent_from: Option<Index>,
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

/// What one message takes from the log.
struct Batch {
    entries: Vec<Entry>,
    redacted: Vec<Entry>,
    /// Whether it ends with an erasure of which its consumer can be told only by an error.
    ends_at_erasure: bool,
    /// It has all matches up to this index.
    through: Index,
    permit: Option<PagePermit>,
}

/// Selected entries, the index up to which they are complete, and their permit.
type Selected = (Vec<(Index, LogEntry)>, Index, Option<PagePermit>);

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
        request: SubscribeRequest,
        mut selection: Selection,
        format: Format,
        permit: Permit,
        deadline: Instant,
    ) -> Result<Subscription> {
        ensure_active(&shared)?;
        failure::ensure_not_moved(&shared)?;
        let (handle, log) = (shared.handle(), log_id::current(&shared)?);
        let end = request.end;
        let Beginning { next, last, not_before, coverage } =
            Box::pin(start::resolve(&shared, request, &mut selection, deadline)).await?;
        let until = match end {
            None => None,
            Some(End::Until(index)) => Some(Index(index)),
            Some(End::Tail(_)) => Some(last),
        };
        if until.is_none_or(|until| next <= until) {
            // Before the response begins, so that it has an error status over HTTP.
            check_resume(&handle, &selection, next, deadline).await?;
        }
        Ok(Subscription {
            _tail_reader: handle.tail_reader(),
            redactions: Redactions::new(next, last),
            coverage,
            began_at: last,
            read_point: last,
            consistent_from: None,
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

    /// Makes [`Subscription::is_consistent`] work, and sends a message as soon as that becomes true.
    pub(crate) fn with_consistency(self) -> Subscription {
        Subscription { consistent_from: Some(Index(0)), ..self }
    }

    /// Whether the last entries of the streams, as delivered so far, are a state that the log has had.
    pub(crate) fn is_consistent(&self) -> bool {
        self.awaited_consistency().is_none()
    }

    fn awaited_consistency(&self) -> Option<Index> {
        self.consistent_from.filter(|index| *index > self.reported)
    }

    /// Accounts for what may have been hidden or removed among the entries since the last message.
    fn update_consistency(&mut self) {
        let Some((known, feed)) = self.consistent_from.zip(self.selection.feed) else { return };
        if self.next.previous() > self.reported {
            let view = ReadView::new(&self.handle);
            let names = self.selection.footprint(&view);
            let index =
                feed.consistent_from(&view.history, names, self.reported, self.began_at, self.read_point);
            self.consistent_from = Some(known.max(index));
        }
    }

    /// The next message; `None` at the requested end.
    pub(crate) async fn message(&mut self) -> Result<Option<Message>> {
        loop {
            if self.until.is_some_and(|until| self.next > until) {
                return Ok(self.has_progress().then(|| self.notice(None)));
            }
            check_resume(&self.handle, &self.selection, self.next, Instant::now() + HEARTBEAT).await?;
            if let Some(last) = self.catching_up.filter(|last| self.next > *last) {
                self.catching_up = None;
                let event = Event::CaughtUp(CaughtUp { last_index: last.0 });
                return Ok(Some(self.notice(Some(event))));
            }
            if self.awaited_consistency().is_some_and(|index| self.next > index) {
                return Ok(Some(self.notice(None)));
            }
            match self.next_step().await {
                // Boxed, so that an idle subscription does not carry the state of a read.
                Step::Read(through) => {
                    failure::ensure_not_moved(&self.shared)?;
                    self.read_point = self.read_point.max(through);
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
        if let Some(feed) = self.selection.feed.as_mut().filter(|feed| feed.has_notices) {
            feed.advance(&self.handle.applied_history().read().history, self.next.previous());
        }
        self.update_consistency();
        (self.reported, self.last_message) = (self.next.previous(), Instant::now());
        SubscribeResponse {
            entries,
            redacted: Vec::new(),
            through: self.reported.0,
            position: Position::of_feed(self.reported, self.selection.feed.unwrap_or_default().token)
                .with_end(self.handle.position().index)
                .with_query(self.selection.query_hash)
                .with_start_time(self.not_before)
                .with_coverage(&self.coverage)
                .into_text(self.log, &self.handle),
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
        let Batch { mut entries, redacted, ends_at_erasure, through: searched, permit } = tokio::select! {
            biased;
            batch = self.batch(range, deadline) => batch?,
            () = self.shared.stopped() => return Err(failure::stopping().into()),
        };
        if self.selection.stops_at_redactions && !redacted.is_empty() {
            return Err(redactions::redaction_failure(&redacted, searched));
        }
        if ends_at_erasure {
            return Err(redactions::erasure_failure(searched));
        }
        self.next = searched.next();
        if let Some(time) = self.not_before {
            entries.retain(|entry| time_search::is_at_or_after(entry, time));
        }
        if !entries.is_empty() {
            // Times never decrease along the log, so all later entries are new enough.
            self.not_before = None;
        } else if redacted.is_empty() {
            return Ok(None);
        }
        // The placeholder of an encoded page has the index 0.
        let first =
            entries.first().filter(|_| redacted.is_empty()).map_or(from, |entry| entry.index.max(from));
        let response = SubscribeResponse { redacted, ..self.response(entries, None) };
        Ok(Some(Message { response, first: Some(first), _permit: permit }))
    }

    /// The first matches of `range`.
    async fn batch(&self, range: Range, deadline: Instant) -> Result<Batch, ReadError> {
        if self.format == Format::EncodedPages
            && let Some(batch) = with_view(&self.handle, deadline, |view| shared_batch(view, range)).await?
        {
            return Ok(batch);
        }
        let (mut entries, mut through, permit) = Box::pin(self.whole_appends(range, deadline)).await?;
        let mut redacted = Vec::new();
        // A consumer gets all entries before its error, and none after it.
        if self.selection.stops_at_redactions
            && let Some(tombstone) =
                Redactions::separate_notices(&self.selection.query, &mut entries, &mut through)
        {
            drop(permit);
            let search =
                self.redactions.has_passed_erased_match(&self.selection, &tombstone, &self.handle, deadline);
            let ends_at_erasure = Box::pin(search).await?;
            return Ok(Batch {
                entries: Vec::new(),
                redacted: Vec::new(),
                ends_at_erasure,
                through,
                permit: None,
            });
        }
        if self.selection.keeps_copy() || self.selection.stops_at_redactions {
            let listed = Redactions::take_markers(&mut entries, &mut through);
            redacted = Box::pin(self.redactions.read(
                &self.selection,
                &listed,
                |view| self.own_view(view),
                &self.handle,
                deadline,
            ))
            .await?;
        }
        Ok(Batch {
            entries: self.selection.messages(entries),
            redacted: self.selection.messages(redacted),
            ends_at_erasure: false,
            through,
            permit,
        })
    }

    /// The first matches of `range`, up to the end of an append. A reader that applies each message in a transaction then never
    /// shows half of a transfer.
    async fn whole_appends(&self, range: Range, deadline: Instant) -> Result<Selected, ReadError> {
        let (mut entries, through, permit) = self.page(Scan::forward(range, PAGE), deadline).await?;
        let whole = whole_appends(&entries, through);
        let Some((cut, logged)) = entries.get(whole).filter(|_| through < range.through) else {
            return Ok((entries, through, permit));
        };
        let mut append =
            Range { after: cut.previous(), through: logged.entry.append_end(*cut).min(range.through) };
        if whole > 0 {
            entries.truncate(whole);
            return Ok((entries, append.after, permit));
        }
        // The first append is larger than a page. Readers that waited for a second permit would deadlock, so only a few keep
        // their page meanwhile, and the others read it again.
        let waiting = WAITING_PAGES.try_acquire();
        if waiting.is_ok() {
            append.after = through;
        } else {
            entries = Vec::new();
        }
        drop(permit);
        loop {
            let (more, through, permit) = self.page(Scan::forward(append, MAX_PAGE), deadline).await?;
            entries.extend(more);
            if through >= append.through {
                return Ok((entries, through, permit));
            }
            append.after = through;
        }
    }

    async fn page(&self, scan: Scan, deadline: Instant) -> Result<Selected, ReadError> {
        let attempt =
            |view| async move { self.selection.page(&self.own_view(view), scan, None, deadline).await };
        let (page, permit) = with_view(&self.handle, deadline, attempt).await?;
        Ok((page.entries, page.through, permit))
    }

    /// The view without the deletions that hide nothing from this reader.
    fn own_view(&self, view: ReadView) -> ReadView {
        let view = if self.selection.keeps_copy() { view.at(self.read_point) } else { view };
        view.without_deletions_after(self.selection.feed.unwrap_or_default().deletions_through(self.began_at))
    }

    /// Waits until there is something to do. With a query, the tag index wakes the subscription only for a possible match.
    async fn next_step(&mut self) -> Step {
        let progress_interval = self.progress_interval();
        let may_progress = self.selection.is_filtered() || self.has_progress();
        let awaited_consistency = self.awaited_consistency();
        let Subscription { handle, next, selection, .. } = self;
        let terms = selection.terms(handle);
        let watch = (!terms.matches_all()).then(|| handle.tag_index().watch(terms, next.previous()));
        // The end of the subscription, and of its catching up, must be reported even if nothing matches.
        let bound = self.until.into_iter().chain(self.catching_up).chain(awaited_consistency).min();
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

/// The encoded pages at the start of `range`, if all subscribers get the same entries there.
async fn shared_batch(view: ReadView, range: Range) -> Result<Option<Batch>, ReadError> {
    if !view.is_unchanged_from(range.after.next()) {
        return Ok(None);
    }
    // The subscribers who wait for a permit then find this page in the cache.
    let permit = pages::acquire_permit().await;
    let pages = pages::encoded_pages(&view, range).await?;
    Ok(pages.map(|(entries, through)| Batch {
        entries,
        redacted: Vec::new(),
        ends_at_erasure: false,
        through,
        permit,
    }))
}

/// Fails if the subscription cannot continue at `next`.
async fn check_resume(
    handle: &Handle,
    selection: &Selection,
    next: Index,
    deadline: Instant,
) -> Result<(), ReadError> {
    let last_changed = handle.applied_history().read().history.manifest.last_changed;
    if next > last_changed {
        return Ok(());
    }
    // Boxed, so that an idle subscription does not carry the state of a search.
    Box::pin(with_view(handle, deadline, |view| async move {
        selection.check_resume(&view, next, deadline).await
    }))
    .await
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

/// The reason for ending the stream of a reader that does not read.
pub(crate) fn slow_reader_failure(unread: &Message) -> Failure {
    let next = unread.first;
    let from =
        next.map_or_else(|| "after the last entry received".to_owned(), |next| format!("from index {next}"));
    let message = format!("the client read nothing for a minute while entries were waiting: resume {from}");
    Failure { next, ..failure::rejected(Reason::Interrupted.of(Resource::Subscription), message) }
}
