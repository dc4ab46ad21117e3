//! The Rust SDK for Synod, a replicated log.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let log = synod_client::Client::connect_from_env()?;
//! let appended = log.append("hello").await?;
//! println!("entry {}", appended.first_index);
//! let mut entries = log.subscribe(1).await?;
//! while let Some(entry) = entries.recv().await? {
//!     println!("{} {:?}", entry.index, entry.payload);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Exactly once
//!
//! [`Client::append`] appends exactly once or says why not. It numbers its requests in a session, so that the
//! log detects a duplicate, and retries until [`Client::timeout`], also across a change of the leader,
//! a broken connection and a restart of the member. A request ends in one of these ways:
//!
//! | outcome | in the log | what to do |
//! |---|---|---|
//! | `Ok` | the entries, once, at these indexes, which never change | continue |
//! | [`AppendError::ConditionFailed`] | nothing of this request | load the matches again, then decide again |
//! | [`AppendError::NotAppended`] | nothing of this request | see the reason; appending again cannot duplicate |
//! | [`AppendError::OutcomeUnknown`] | perhaps the entries | happens only after the deadline, or if the session expired meanwhile: read the log before you append again |
//!
//! A program that appends little and ends soon needs no session. [`Deduplication::Minted`] makes a key for each
//! append, which is as safe. Such appends have no order.
//!
//! All clones of a [`Client`] share a session and a stream. Their appends reach the log in the order in which
//! they were called, also after retries. A session that is idle for an hour (the cluster's `session_idle`)
//! expires; the next append opens a new one automatically.
//!
//! An application may be killed before it gets the response to an append. To retry the append safely after a
//! restart, give it a key ([`Deduplication::Key`]) and use the same key again:
//!
//! ```no_run
//! # async fn example(log: synod_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use synod_client::{AppendOptions, Consistency, Deduplication, IdempotencyKey};
//!
//! // Kept with the order, before the first try:
//! let index = log.tail(Consistency::Sequential).await?;
//! let key = IdempotencyKey::new("order-4711").minted_at(index);
//! // Now, and again after each restart until it is acknowledged:
//! let options = AppendOptions { deduplication: Deduplication::Key(key), ..AppendOptions::default() };
//! let appended = log.append_with(vec!["4711: 3 screws".into()], options).await?;
//! println!("entry {}, {}", appended.first_index, if appended.duplicate { "duplicate" } else { "new" });
//! # Ok(())
//! # }
//! ```
//!
//! # Streams and queues
//!
//! An entry may have a type and tags. [`Client::stream`] loads the entries with one tag and appends to them under optimistic
//! concurrency control. [`Client::load`] and [`Condition`] do the same for any [`Query`], such as two accounts at once.
//! [`EventStream::decide`] is that loop with its retries, and [`Client::project`] maintains a read model.
//! [`Client::queue`] distributes the entries that match a query among competing workers.
//!
//! # Where to continue after a restart
//!
//! The log stores the position of a [consumer](Consumers) and is not trimmed past it. An application that
//! reads from its consumer's position misses nothing, however long it was stopped. A checkpoint (feature
//! `checkpoints`) is a saved state, and the log may be trimmed up to its index. A new application instance
//! fetches the newest one and reads on after it. Use checkpoints for an application that keeps its state in
//! memory, and a consumer for one that passes entries on to another system.
//!
//! # Restores
//!
//! An index has a meaning only in its log, and a restore creates a new log. A client is bound to the log of its first
//! response; against another one, its requests fail with [`Reason::OtherLog`]. Store [`Client::log_id`] with every index
//! that you keep outside the log, and pass it to [`Client::with_log_id`] at the next start.
//!
//! # Features
//!
//! No feature is on by default. `checkpoints` saves and fetches application states. `machine` has replicated
//! state machines: a whole replicated application in some forty lines. `testing` runs a real cluster for
//! your tests, and injects faults. `tls` connects directly to an `https://` [`Endpoint`]. `wire` exposes the generated gRPC
//! clients, which this crate's version does not cover.
#![forbid(unsafe_code)]

mod aggregate;
mod append;
mod change;
#[cfg(feature = "checkpoints")]
mod checkpoints;
mod connect;
mod consumers;
mod endpoint;
mod error;
mod events;
mod listing;
mod lock_watch;
mod locks;
#[cfg(feature = "machine")]
pub mod machine;
mod projection;
mod query;
mod queues;
mod read;
mod retry;
mod role;
mod schedules;
mod status;
mod stream_cache;
mod streams;
mod tables;
#[cfg(feature = "testing")]
pub mod testing;
mod tombstone;
mod transport;
mod turns;
mod watch;
#[cfg(feature = "wire")]
pub mod wire;

pub use aggregate::{Aggregate, DecideError, Decision, Snapshot};
pub use append::{AppendOptions, Appended, Deduplication, Due, IdempotencyKey, LockToken, NewEntry};
pub use change::Change;
#[cfg(feature = "checkpoints")]
pub use checkpoints::{Checkpoint, Checkpoints, Fetched, ListedCheckpoint, Progress};
pub use connect::{SOCKET_VARIABLE, socket_path};
pub use consumers::{Consumer, ConsumerList, Consumers, RegisterOptions, Registered};
pub use endpoint::Endpoint;
#[cfg(feature = "checkpoints")]
pub use error::CheckpointError;
pub use error::{AppendError, ConnectError, RequestError};
pub use events::{ConnectionEvent, ConnectionEvents};
pub use listing::{ListOptions, StreamInfo};
pub use lock_watch::{LockEvent, LockState};
pub use locks::{Lock, LockGuard, LockHolder, LockOptions};
#[cfg(feature = "machine")]
pub use machine::position::Position;
pub use projection::{Batch, ProjectOptions, ReadModel};
pub use query::{Condition, Query, QueryItem};
pub use queues::{
    Cancellation, Job, JobError, JobInfo, JobOutcome, JobState, OnDeadLetter, Queue, QueueOptions, QueueSet,
    QueueStatus, WorkOptions,
};
pub use read::{
    Consistency, Entries, Entry, LoadOptions, ReadOptions, Start, SubscribeOptions, Subscription, Until,
};
pub use role::{Leadership, Leaderships};
pub use schedules::{MissedTicks, Schedule, ScheduleConfig};
pub use status::{MemberState, Role, Status, Tail};
pub use streams::EventStream;
pub use synod_proto::ErrorKind;
pub use synod_proto::v1::{Outcome, Reason, Resource};
pub use tables::{Row, RowChange, Table, TableEvent, TableUpdate};
pub use tombstone::Tombstone;

use bytes::Bytes;
use connect::Target;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use stream_cache::StreamCache;
use synod_proto::v1::cluster_client::ClusterClient;
use synod_proto::v1::{Failure, ServerInfoRequest, StatusRequest};
use tonic::codegen::http::HeaderValue;
use transport::{Binding, LOG_HEADER};

/// A connection to a log, through a socket or an [`Endpoint`]. Cheap to clone; clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    channels: connect::Channels,
    /// How long a request is tried.
    timeout: Duration,
    appender: append::Appender,
    /// The highest index that this client has seen: in an acknowledgement, an entry or a response.
    seen: Arc<AtomicU64>,
    reads: read::Batcher,
    gets: tables::GetBatcher,
    turns: Arc<turns::Turns>,
    stream_cache: Arc<Mutex<StreamCache>>,
    declarations: Arc<queues::Declarations>,
    events: events::EventSender,
    binding: Arc<Binding>,
}

impl Client {
    /// Connects to the [`Endpoint`] in `SYNOD_ENDPOINT`, with `SYNOD_TOKEN_FILE` and `SYNOD_CA_FILE`, or else to the socket
    /// in `SYNOD_SOCKET`. A `unix://` endpoint is used only if `SYNOD_SOCKET` is not set.
    ///
    /// The first request opens the connection, and a later one reopens it if it broke.
    ///
    /// # Errors
    /// Returns an error if neither variable is set; see also [`Client::connect`] and [`Client::connect_to`].
    pub fn connect_from_env() -> Result<Client, ConnectError> {
        match connect::endpoint_from_env() {
            Some(endpoint) => Self::connect_to(endpoint),
            None => Self::connect(connect::socket_from_env().ok_or(ConnectError::NoVariable)?),
        }
    }

    /// Connects to the socket at `path`, which may begin with `unix://`; see [`Client::connect_from_env`].
    ///
    /// # Errors
    /// Returns an error if the path is invalid for a socket: it is empty or longer than 107 bytes.
    ///
    /// # Panics
    /// Panics outside a Tokio runtime.
    pub fn connect(path: impl AsRef<Path>) -> Result<Client, ConnectError> {
        Ok(Self::new(&Target::socket(path.as_ref())?, Binding::default()))
    }

    /// Connects directly to the client port of a log.
    ///
    /// # Errors
    /// Returns an error if the URL is invalid, a file cannot be used, or the token would cross a network in plaintext.
    ///
    /// # Panics
    /// Panics outside a Tokio runtime.
    pub fn connect_to(endpoint: Endpoint) -> Result<Client, ConnectError> {
        let (dialer, token) = endpoint.open()?;
        Ok(Self::new(&Target::Remote(dialer), Binding { token, ..Binding::default() }))
    }

    fn new(target: &Target, binding: Binding) -> Client {
        let (events, binding) = (events::EventSender::new(), Arc::new(binding));
        let channels = connect::channels(target, &events, &binding);
        let seen = Arc::new(AtomicU64::new(0));
        let appender =
            append::Appender::start(channels.appends.clone(), channels.requests.clone(), seen.clone());
        let reads = read::Batcher::start(&channels.requests);
        Client {
            channels,
            timeout: retry::DEFAULT_TIMEOUT,
            appender,
            seen,
            reads,
            gets: tables::GetBatcher::default(),
            turns: Arc::default(),
            declarations: Arc::default(),
            stream_cache: Arc::new(Mutex::new(StreamCache::new(stream_cache::DEFAULT_BYTES))),
            events,
            binding,
        }
    }

    /// Binds this client and its clones to a log id that was stored with an index. If the member has another log, every
    /// request fails with [`Reason::OtherLog`].
    ///
    /// # Errors
    /// Returns an error if `id` is empty or not printable ASCII, or if the client is bound to another log already.
    pub fn with_log_id(self, id: &str) -> Result<Client, ConnectError> {
        let is_valid = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_graphic());
        let id = HeaderValue::from_str(id)
            .ok()
            .filter(|_| is_valid)
            .ok_or_else(|| ConnectError::LogId(id.to_owned()))?;
        if *self.binding.log_id.get_or_init(|| id.clone()) != id {
            return Err(ConnectError::AlreadyBound);
        }
        Ok(self)
    }

    /// Returns the id of the log that this client is bound to, and asks the member if there is none yet.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn log_id(&self) -> Result<String, RequestError> {
        if self.binding.log_id.get().is_none() {
            // Every grant allows this request.
            let send = |request| async {
                let response =
                    ClusterClient::new(self.channels.requests.clone()).server_info(request).await?;
                let no_log = || Failure::new(Reason::NotActive, "this member belongs to no cluster yet");
                self.binding.log_id.get().map(|_| response).ok_or_else(|| no_log().to_status())
            };
            retry::with_retries(self.timeout, ServerInfoRequest {}, send).await?;
        }
        let id = self.binding.log_id.get().and_then(|id| id.to_str().ok());
        id.map(str::to_owned)
            .ok_or_else(|| RequestError::local(Reason::Internal, "the member sent no log id"))
    }

    /// Returns the future events of this client's connections, for log messages or a readiness probe. The
    /// application need not react: requests open and reopen connections automatically.
    pub fn connection_events(&self) -> ConnectionEvents {
        self.events.listen()
    }

    /// Sets the total time for which a request is tried, over all attempts. Default: 30 s. Other clones keep theirs.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Client {
        self.timeout = timeout;
        self
    }

    /// Bounds the memory in which [`EventStream::decide`] remembers the entries of long streams, so that it loads only their new
    /// entries. It applies to all clones. Default: 16 MiB. With 0 it remembers nothing, and always begins with a linearizable read.
    #[must_use]
    pub fn decide_cache_bytes(self, bytes: usize) -> Client {
        *self.stream_cache() = StreamCache::new(bytes);
        self
    }

    fn stream_cache(&self) -> MutexGuard<'_, StreamCache> {
        self.stream_cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends one entry exactly once, with [`AppendOptions::default`].
    ///
    /// If the future is dropped before it completes, the append is not retried, but it may have been
    /// appended.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn append(&self, entry: impl Into<Bytes>) -> Result<Appended, AppendError> {
        self.append_with(vec![entry.into()], AppendOptions::default()).await
    }

    /// Appends entries with consecutive indexes: all of them or none. The limits are 1 MiB of payload and
    /// 4,096 entries.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn append_many(&self, entries: Vec<Bytes>) -> Result<Appended, AppendError> {
        self.append_with(entries, AppendOptions::default()).await
    }

    /// Appends entries with options.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn append_with(
        &self,
        entries: Vec<Bytes>,
        options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        self.appender.append(entries, options, self.timeout).await
    }

    /// Appends entries that may have a type, tags and headers, with options.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn append_entries(
        &self,
        entries: Vec<NewEntry>,
        options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        self.appender.append(entries, options, self.timeout).await
    }

    /// Returns the entries from index `from` (the first is 1) up to the limit or the tail. With `None` they begin at the
    /// first retained entry, or backwards at the tail. The stream ends with the first error.
    pub fn read(&self, from: impl Into<Option<u64>>, options: ReadOptions) -> Entries {
        read::read(self, from.into(), options)
    }

    /// Returns all entries that match `query`, and the index up to which the log was searched. Pass that index as the `after`
    /// of a [`Condition`], to append only if the decision is still based on every match. Tombstones and expired entries
    /// are left out.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Compacted` if the log was trimmed, since matches may be missing then.
    pub async fn load(&self, query: Query) -> Result<(Vec<Entry>, u64), RequestError> {
        self.load_with(query, LoadOptions::default()).await
    }

    /// Like [`Client::load`], with options.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Compacted` if the start was trimmed, and see [`LoadOptions::start`].
    pub async fn load_with(
        &self,
        query: Query,
        options: LoadOptions,
    ) -> Result<(Vec<Entry>, u64), RequestError> {
        let loaded = read::state::load(self, query, options).await?;
        Ok((loaded.entries, loaded.through))
    }

    /// Subscribes to the entries from `start` on, followed by new ones as they are appended. `start` may be an index. It is
    /// fixed when this returns.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Compacted` if the start was trimmed, `Reason::NotFound`, and
    /// `Reason::NoCapacity` if the member or the grant has reached its limit of subscriptions.
    pub async fn subscribe(&self, start: impl Into<Start>) -> Result<Subscription, RequestError> {
        self.subscribe_with(start, SubscribeOptions::default()).await
    }

    /// Like [`Client::subscribe`], but ends at `until`.
    ///
    /// # Errors
    /// See [`Client::subscribe`].
    pub async fn subscribe_until(
        &self,
        start: impl Into<Start>,
        until: Until,
    ) -> Result<Subscription, RequestError> {
        self.subscribe_with(start, SubscribeOptions { until, ..SubscribeOptions::default() }).await
    }

    /// Like [`Client::subscribe`], with options.
    ///
    /// # Errors
    /// See [`Client::subscribe`].
    pub async fn subscribe_with(
        &self,
        start: impl Into<Start>,
        options: SubscribeOptions,
    ) -> Result<Subscription, RequestError> {
        read::subscribe(self, start.into(), options).await
    }

    /// Reports whether this member leads, now and after each change: for work that only one member should do.
    pub fn watch_role(&self) -> Leaderships {
        role::watch(self.channels.requests.clone())
    }

    /// Returns the last index; 0 if the log is empty.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn tail(&self, consistency: Consistency) -> Result<u64, RequestError> {
        Ok(self.bounds(consistency).await?.last_index)
    }

    /// Returns the first and last index of the log.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn bounds(&self, consistency: Consistency) -> Result<Tail, RequestError> {
        let consistency = consistency.to_wire(&self.seen);
        let response = read::tail(&self.channels.requests, self.timeout, consistency).await?;
        self.seen.fetch_max(response.last_index, Ordering::Relaxed);
        Ok(Tail { first_index: response.first_index, last_index: response.last_index })
    }

    /// Returns the highest index at which a purge has removed the tombstone of a deletion; 0 if none has. A copy of the log that
    /// ends before this index has missed that deletion.
    ///
    /// # Errors
    /// As [`Client::bounds`].
    pub async fn last_purged_tombstone(&self) -> Result<u64, RequestError> {
        Ok(read::tail(&self.channels.requests, self.timeout, None).await?.last_purged_tombstone())
    }

    /// Makes later [`Consistency::Sequential`] reads of this client include at least `index`. Use it for an
    /// index that came from elsewhere, such as another process.
    pub fn not_before(&self, index: u64) {
        self.seen.fetch_max(index, Ordering::Relaxed);
    }

    /// Closes this client and its clones. Waits for the appends in flight and closes their session, at most for
    /// [`Client::timeout`], then ends all connections. Requests and subscriptions that are still waiting, and all later
    /// ones, fail with [`Reason::Closed`].
    pub async fn close(&self) {
        // The client is closed also if this future is dropped.
        let _closed = self.binding.closed.clone().drop_guard();
        drop(tokio::time::timeout_at(retry::deadline_after(self.timeout), self.appender.close()).await);
        self.await_withdrawals().await;
    }

    /// Gives up a lock or a claim in the background. Without a runtime, or after a failure, its lease expires.
    pub(crate) fn withdraw(&self, request: impl Future + Send + 'static) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let in_flight = self.binding.withdrawals.subscribe();
        runtime.spawn(async move {
            request.await;
            drop(in_flight);
        });
    }

    /// Gives those requests a moment, since the program may be about to exit.
    pub(crate) async fn await_withdrawals(&self) {
        tokio::time::timeout(retry::WITHDRAWAL_WAIT, self.binding.withdrawals.closed()).await.ok();
    }

    /// Returns the state of this member and its cluster.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn status(&self) -> Result<Status, RequestError> {
        let cluster = ClusterClient::new(self.channels.requests.clone());
        let send = |request| {
            let mut cluster = cluster.clone();
            async move {
                let response = cluster.status(request).await?;
                let log_id =
                    response.metadata().get(LOG_HEADER).and_then(|id| id.to_str().ok()).map(str::to_owned);
                Ok(response.map(|status| Status::new(status, log_id)))
            }
        };
        retry::with_retries(self.timeout, StatusRequest {}, send).await
    }
}
