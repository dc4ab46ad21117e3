//! Subscriptions: their start and end are fixed when they are opened, and they resume after a disconnection.

use super::{Entry, Page, ReadOptions, Source, entries, log, state, tail};
use crate::Client;
use crate::error::{RequestError, status_to_error};
use crate::query::{self, Query};
use crate::retry::{ATTEMPT_TIMEOUT, Backoff, IDLE_TIMEOUT, deadline_after, with_retries};
use crate::transport::Transport;
use futures::stream::{BoxStream, Stream, StreamExt};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{self, Reason, SubscribeRequest, SubscribeResponse, subscribe_request};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// Where a subscription begins. An index can be converted into it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// At this index, from 1. After 1, it fails with `Reason::Compacted` if a later match or tombstone may have been removed.
    Index(u64),
    /// At the first entry that the member still has.
    First,
    /// After every entry that was acknowledged before the request.
    Now,
    /// After the position of this registered consumer.
    Consumer(String),
    /// At the first entry with this time or a later one, which may still have to be appended.
    Time(SystemTime),
    /// With the last so many matching entries, at least 1, or with all if there are fewer. With a query, tombstones and
    /// expired entries do not count.
    Last(u64),
}

impl From<u64> for Start {
    fn from(index: u64) -> Start {
        Start::Index(index)
    }
}

/// Returns microseconds since 1970, rounded up; 0 for earlier times.
fn micros_since_epoch(time: SystemTime) -> u64 {
    let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    u64::try_from(nanos.div_ceil(1_000)).unwrap_or(u64::MAX)
}

/// Where a subscription ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Never.
    #[default]
    Never,
    /// With the entry at this index.
    Index(u64),
    /// With the last entry that was acknowledged before the request.
    Tail,
}

/// Options of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// Where it ends.
    pub until: Until,
    /// How long a disconnection may last before the subscription ends with its error.
    /// `None` retries forever; [`crate::Client::connection_events`] reports the state
    /// of the connection.
    pub give_up_after: Option<Duration>,
    /// Returns only the entries that match.
    pub query: Option<Query>,
    /// As [`crate::ReadOptions::retained_only`].
    pub retained_only: bool,
    /// As [`crate::ReadOptions::raw`]. It also returns each tombstone that may change a match.
    pub raw: bool,
    /// Treats a member that is cut off from the leader as disconnected: see [`Subscription::is_stale`] and `give_up_after`.
    /// Otherwise such a member looks like a log without new entries.
    pub require_leader: bool,
}

/// Entries from a start on, followed by new ones. If the connection breaks, the subscription resumes after the last returned
/// entry, and skips or repeats none. It ends at its configured end, or with an error that a retry cannot resolve. Drop it to
/// close it.
///
/// As a [`Stream`] it yields its error once and then ends; [`Subscription::recv`] keeps returning the error. Both are
/// cancellation safe.
pub struct Subscription {
    entries: BoxStream<'static, Result<Entry, RequestError>>,
    progress: Arc<Progress>,
    failure: Option<RequestError>,
}

/// What a subscription reports besides its entries.
#[derive(Debug, Default)]
struct Progress {
    caught_up: AtomicBool,
    is_stale: AtomicBool,
    through: AtomicU64,
}

impl Subscription {
    /// Waits for the next entry; `None` at the configured end.
    ///
    /// # Errors
    /// Returns the error that ended the subscription, such as `Reason::Compacted`, `Reason::OtherLog` or `Reason::Closed`.
    pub async fn recv(&mut self) -> Result<Option<Entry>, RequestError> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => self.next().await.transpose(),
        }
    }

    /// Returns whether every entry that the member had at the start has been returned.
    pub fn caught_up(&self) -> bool {
        self.progress.caught_up.load(Ordering::Relaxed)
    }

    /// Returns whether the subscription is disconnected and trying to resume. It changes during a wait for the next entry.
    pub fn is_stale(&self) -> bool {
        self.progress.is_stale.load(Ordering::Relaxed)
    }

    /// Returns the index up to which every match has been returned; 0 until that is known. It also advances during a wait for
    /// the next entry, so a consumer with a rare filter can call [`Subscription::recv`] with a timeout, and then advance to it.
    pub fn through(&self) -> u64 {
        self.progress.through.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("failure", &self.failure).finish_non_exhaustive()
    }
}

impl Stream for Subscription {
    type Item = Result<Entry, RequestError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.entries.as_mut().poll_next(context));
        if let Some(Err(error)) = &item {
            self.failure = Some(error.clone());
        }
        Poll::Ready(item)
    }
}

/// The state of a subscription.
struct Subscriber {
    channel: Transport,
    seen: Arc<AtomicU64>,
    /// The first request. Once the next index is known, it replaces the start.
    request: SubscribeRequest,
    ends_at_tail: bool,
    give_up_after: Option<Duration>,
    /// While disconnected, when the subscription gives up.
    give_up_at: Option<Instant>,
    page: Page,
    stream: Option<Streaming<SubscribeResponse>>,
    /// The result of a read ahead that brought no message.
    ending: Option<Result<Option<SubscribeResponse>, RequestError>>,
    /// For a start by time: earlier entries are skipped.
    not_before: Option<SystemTime>,
    /// Whether the member has reported the end of the backlog, which may still be in `page`.
    has_backlog_ended: bool,
    progress: Arc<Progress>,
    backoff: Backoff,
}

impl Subscriber {
    /// Waits before a reconnection, or returns the error if the disconnection has lasted too long.
    async fn back_off(&mut self, error: RequestError) -> Result<(), RequestError> {
        self.stream = None;
        self.progress.is_stale.store(true, Ordering::Relaxed);
        let wake = Instant::now() + self.backoff.next_delay().max(error.retry_after.unwrap_or_default());
        if let Some(most) = self.give_up_after
            && wake >= *self.give_up_at.get_or_insert_with(|| deadline_after(most))
        {
            return Err(error);
        }
        self.channel.binding.closed.run_until_cancelled(tokio::time::sleep_until(wake)).await;
        Ok(())
    }

    async fn message(&mut self) -> Result<Option<SubscribeResponse>, RequestError> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            empty => {
                let mut request = Request::new(self.request.clone());
                if let Some(next) = self.page.next {
                    request.get_mut().start = Some(subscribe_request::Start::From(next));
                }
                // The timeout is for the beginning of the response; the stream itself has no end.
                request.set_timeout(ATTEMPT_TIMEOUT);
                let opened = log(self.channel.clone()).subscribe(request).await;
                empty.insert(opened.map_err(status_to_error)?.into_inner())
            }
        };
        match tokio::time::timeout(IDLE_TIMEOUT, stream.message()).await {
            Ok(message) => message.map_err(status_to_error),
            Err(_) => Err(RequestError::local(Reason::Transport, "the member sends nothing on the stream")),
        }
    }

    fn accept(&mut self, SubscribeResponse { entries, through, event, position, .. }: SubscribeResponse) {
        // After a reconnection, it tells the member which removals had preceded the subscription.
        self.request.position = position;
        self.backoff.reset();
        self.give_up_at = None;
        self.progress.is_stale.store(false, Ordering::Relaxed);
        let until = match self.request.end {
            Some(subscribe_request::End::Until(until)) => until,
            _ => u64::MAX,
        };
        let has_start_index = self.page.next.is_some();
        self.page.fill(entries, through.min(until), &self.seen);
        self.report_through(0);
        let Some(Event::CaughtUp(caught_up)) = event else { return };
        self.has_backlog_ended = true;
        if !self.page.entries.is_empty() {
            return;
        }
        self.progress.caught_up.store(true, Ordering::Relaxed);
        if !has_start_index {
            self.page.next = self.page.next.max(Some(caught_up.last_index + 1));
            // Only from an index does the member report trimmed entries; from a time it would skip them.
            self.stream.take_if(|_| self.not_before.is_some());
        }
    }

    /// Takes the next received entry that is not before the start.
    fn pop(&mut self) -> Result<Option<Entry>, RequestError> {
        let mut entry = self.page.pop()?;
        while entry.as_ref().is_some_and(|entry| entry.time < self.not_before) {
            entry = self.page.pop()?;
        }
        if self.has_backlog_ended && self.page.entries.is_empty() {
            self.progress.caught_up.store(true, Ordering::Relaxed);
        }
        self.report_through(entry.as_ref().map_or(0, |entry| entry.index));
        Ok(entry)
    }

    /// Reports the index of the entry that is being `returned`, or the end of the search if no match is waiting.
    fn report_through(&self, returned: u64) {
        let searched = if self.page.entries.is_empty() { self.page.searched } else { 0 };
        self.progress.through.fetch_max(returned.max(searched), Ordering::Relaxed);
    }
}

impl Source for Subscriber {
    async fn advance(&mut self) -> Result<Option<Entry>, RequestError> {
        loop {
            if self.channel.binding.closed.is_cancelled() {
                return Err(RequestError::closed());
            }
            // The last entry of a page of the backlog waits for the next message, which comes at once and says whether more follow.
            while self.page.entries.len() == 1 && !self.has_backlog_ended && self.ending.is_none() {
                match self.message().await {
                    Ok(Some(message)) => self.accept(message),
                    ending => {
                        self.has_backlog_ended = matches!(ending, Ok(None)) && self.ends_at_tail;
                        self.ending = Some(ending);
                    }
                }
            }
            if let Some(entry) = self.pop()? {
                return Ok(Some(entry));
            }
            let message = match self.ending.take() {
                Some(ending) => ending,
                None => self.message().await,
            };
            match message {
                Ok(Some(message)) => self.accept(message),
                Ok(None) if self.request.end.is_some() => return Ok(None),
                Ok(None) => {
                    self.back_off(RequestError::local(Reason::Transport, "the member ended the stream"))
                        .await?
                }
                Err(error) if !error.is_final() => self.back_off(error).await?,
                Err(error) => return Err(error),
            }
        }
    }
}

/// The index at which the last `count` matches begin, and the position with which a subscription skips the earlier ones.
async fn index_of_last(
    client: &Client,
    count: u64,
    options: &SubscribeOptions,
) -> Result<(u64, String), RequestError> {
    if count == 0 {
        return Err(RequestError::invalid_argument("Start::Last needs at least 1: use Start::Now for none"));
    }
    // The tail comes first, so that an entry that is appended meanwhile is not skipped.
    let end = tail(&client.channels.requests, client.timeout, None).await?;
    // In the subscription's mode, the read ends where the subscription may begin.
    let read = ReadOptions {
        state: !options.raw && options.query.as_ref().is_some_and(|query| !query.items().is_empty()),
        query: options.query.clone(),
        retained_only: options.retained_only,
        raw: options.raw,
        ..ReadOptions::default()
    };
    Ok((state::start_of_last(client, 0, count, read).await?.unwrap_or(end.last_index + 1), end.position))
}

/// Returns the request that opens a subscription.
async fn first_request(
    client: &Client,
    start: Start,
    options: &SubscribeOptions,
) -> Result<SubscribeRequest, RequestError> {
    use subscribe_request::{End, Start as Wire};
    let query = query::filter(options.query.clone())?;
    let (mut position, mut consumer) = (String::new(), String::new());
    let start = match start {
        Start::Index(0) => return Err(RequestError::invalid_argument("start is 0, but indexes begin at 1")),
        Start::Index(index) => Some(Wire::From(index)),
        Start::Last(count) => {
            let (index, tail) = index_of_last(client, count, options).await?;
            position = tail;
            Some(Wire::From(index))
        }
        Start::First => Some(Wire::FirstRetained(v1::FirstRetained {})),
        Start::Now => Some(Wire::Now(v1::Now {})),
        Start::Consumer(name) => {
            consumer = name;
            None
        }
        Start::Time(time) => Some(Wire::Time(synod_proto::timestamp(micros_since_epoch(time)))),
    };
    let SubscribeOptions { until, retained_only, raw, require_leader, .. } = *options;
    let end = match until {
        Until::Never => None,
        Until::Index(index) => Some(End::Until(index)),
        Until::Tail => {
            Some(End::Until(tail(&client.channels.requests, client.timeout, None).await?.last_index))
        }
    };
    let mode = if raw { v1::ReadMode::Raw } else { v1::ReadMode::Events };
    Ok(SubscribeRequest {
        start,
        consumer,
        query,
        end,
        retained_only,
        mode: mode.into(),
        position,
        stream: None,
        require_leader,
    })
}

/// Opens a subscription within the client's timeout. Its first message, which a member sends at once, fixes the start.
pub(crate) async fn subscribe(
    client: &Client,
    start: Start,
    options: SubscribeOptions,
) -> Result<Subscription, RequestError> {
    let (channel, seen) = (client.channels.requests.clone(), client.seen.clone());
    let deadline = deadline_after(client.timeout);
    let not_before = if let Start::Time(time) = start { Some(time) } else { None };
    let request = first_request(client, start, &options).await?;
    let next = match request.start {
        Some(subscribe_request::Start::From(index)) => Some(index),
        _ => None,
    };
    let allows_gaps = request.query.is_some() || !options.raw;
    let send = |request| async {
        let mut stream = log(channel.clone()).subscribe(request).await?.into_inner();
        let first = tokio::time::timeout_at(deadline, stream.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no first message"))??;
        Ok(Response::new((stream, first)))
    };
    let left = deadline.saturating_duration_since(Instant::now());
    let (stream, first) = with_retries(left, request.clone(), send).await?;
    let caught_up = AtomicBool::new(first.is_none() && options.until == Until::Tail);
    let progress = Arc::new(Progress { caught_up, ..Progress::default() });
    let mut subscriber = Subscriber {
        channel,
        seen,
        request,
        ends_at_tail: options.until == Until::Tail,
        give_up_after: options.give_up_after,
        give_up_at: None,
        page: Page { next, allows_gaps, ..Page::default() },
        stream: Some(stream),
        ending: None,
        not_before,
        has_backlog_ended: false,
        progress: progress.clone(),
        backoff: Backoff::default(),
    };
    let entries = match first {
        Some(message) => {
            subscriber.accept(message);
            entries(subscriber)
        }
        None => futures::stream::empty().boxed(),
    };
    Ok(Subscription { entries, progress, failure: None })
}
