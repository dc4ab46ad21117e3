//! Appends: all tasks of an application share one stream and one session.
//!
//! ```text
//!  append() --Job--> pump task --AppendStreamRequest{id}---> member
//!     ^                 |  <----AppendStreamResponse{id}----
//!     +--- response ----+
//! ```
//! A request gets its place in the queue, and so in the log, when its future is first polled. The pump numbers
//! the requests of the session, keeps them and retries them in order ([`session`] has the rules). For a request
//! with a key, or without an identity, it makes a single attempt per job; [`Appender::append`] does the
//! retries.

mod content;
mod group;
mod session;
mod stream;

use crate::retry::Backoff;
pub(crate) use content::Content;
pub use content::{Due, NewEntry};
use group::Outgoing;

use crate::error::{AppendError, RequestError};
use crate::query::Condition;
use crate::queues::{self, PendingAck};
use crate::read;
use crate::retry::deadline_after;
use crate::transport::Transport;
use bytes::Bytes;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{self, Outcome, Reason, Resource};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tonic::Code;

/// Maximum number of requests in flight of one client.
const IN_FLIGHT: usize = 4_096;
/// Maximum size of the session's requests in flight, in bytes. Together with the other requests it stays below the
/// member's limit for all its clients, 64 MiB.
const IN_FLIGHT_BYTES: u32 = 32 << 20;
/// Maximum size of other requests in flight, in bytes.
const SESSIONLESS_BYTES: u32 = 16 << 20;
/// How long after the deadline the client waits for the member's response.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// Identifies an append, at the application's choice. If the append is retried with the same key, even by
/// another process, it is appended only once, and every request gets its indexes.
///
/// The log remembers a key as long as it retains the entry, and at least for the cluster's deduplication window. An append
/// with a forgotten key would be appended again, unless [`IdempotencyKey::minted_at`] is set: then the outcome is "unknown".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    key: Bytes,
    minted_at: Option<u64>,
}

impl IdempotencyKey {
    /// Returns a key of 1 to 64 bytes, which must be unique to the append, such as an order number or a UUID.
    /// An append with a key of another length is rejected.
    pub fn new(key: impl Into<Bytes>) -> IdempotencyKey {
        IdempotencyKey { key: key.into(), minted_at: None }
    }

    /// Adds an index that the log had when the key was made, for instance from [`crate::Client::tail`]; a
    /// `sequential` one is sufficient, and 0 for an empty log. Store it with the key. If a retry comes so
    /// late that the log may have forgotten the key, it then appends nothing and ends as
    /// [`AppendError::OutcomeUnknown`] with `Reason::Forgotten`.
    #[must_use]
    pub fn minted_at(mut self, index: u64) -> IdempotencyKey {
        self.minted_at = Some(index);
        self
    }

    pub(crate) fn to_wire(&self) -> v1::IdempotencyKey {
        v1::IdempotencyKey { key: self.key.clone(), minted_at: self.minted_at }
    }
}

/// How the log recognises a duplicate append.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deduplication {
    /// By the client's session. All attempts count as one append, also across a change of the leader, a
    /// broken connection and a restart of the member. All such appends of a [`crate::Client`] and its clones
    /// are appended in the order in which they were called. This is the default.
    #[default]
    Session,
    /// By a key of the application's choice. This also works across a restart of the application. The order
    /// of such appends is not defined.
    Key(IdempotencyKey),
    /// By a key that the client makes for this append, without a session. The order is not defined. It suits
    /// programs that append little or end soon.
    Minted,
    /// Not at all. An attempt that may have been appended is not retried, and ends as
    /// [`AppendError::OutcomeUnknown`].
    None,
}

/// Options of an append.
#[derive(Clone, Debug, Default)]
pub struct AppendOptions {
    /// Append only if no later leadership than this fencing epoch has started. Use it for appends that the
    /// application makes as the leader, since its pod may have been paused meanwhile.
    pub fence: Option<u64>,
    /// Append only while this lock is held with this token; otherwise the append fails with `Reason::LeaseLost`.
    pub lock: Option<LockToken>,
    /// Total time for all attempts. `None`, the default, is the client's timeout.
    pub timeout: Option<Duration>,
    /// How the log detects a duplicate.
    pub deduplication: Deduplication,
    /// Append only if this holds.
    pub condition: Option<Condition>,
    /// Append only if all of these hold too, such as the versions of several streams: at most 16, with `condition`.
    pub conditions: Vec<Condition>,
    /// Acknowledge these jobs together with the append: both happen, or neither. They are 1 to 1,000 jobs of one queue. The
    /// append fails with `Reason::LeaseLost` unless every receipt is valid.
    pub ack: Option<Vec<queues::Job>>,
    /// Like `ack`, but the jobs stay leased: for the progress of a running job. It excludes `ack`.
    pub lease: Option<Vec<queues::Job>>,
    /// Cancel these jobs together with the append: both happen, or neither. Jobs that have finished are ignored.
    pub cancel: Option<queues::Cancellation>,
}

/// One acquisition of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockToken {
    /// The lock's name.
    pub name: String,
    /// Its fencing token.
    pub token: u64,
}

impl AppendOptions {
    /// Sets [`AppendOptions::lock`].
    #[must_use]
    pub fn with_lock(self, name: impl Into<String>, token: u64) -> AppendOptions {
        AppendOptions { lock: Some(LockToken { name: name.into(), token }), ..self }
    }

    /// Sets the condition that no entry after index `after` matches `fail_if`.
    #[must_use]
    pub fn with_condition(self, fail_if: crate::Query, after: u64) -> AppendOptions {
        AppendOptions { condition: Some(Condition::new(fail_if, after)), ..self }
    }

    /// Adds a job to acknowledge.
    #[must_use]
    pub fn with_ack(mut self, job: &queues::Job) -> AppendOptions {
        self.ack.get_or_insert_default().push(job.clone());
        self
    }

    /// Adds a job whose lease the append requires; see [`AppendOptions::lease`].
    #[must_use]
    pub fn with_lease(mut self, job: &queues::Job) -> AppendOptions {
        self.lease.get_or_insert_default().push(job.clone());
        self
    }

    /// Sets [`AppendOptions::cancel`] to the jobs of `queue` at these 1 to 1,000 indexes.
    #[must_use]
    pub fn with_cancel(self, queue: impl Into<String>, indexes: impl Into<Vec<u64>>) -> AppendOptions {
        AppendOptions {
            cancel: Some(queues::Cancellation { queue: queue.into(), indexes: indexes.into() }),
            ..self
        }
    }
}

/// The indexes of appended entries, which never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Appended {
    /// The index of the first entry.
    pub first_index: u64,
    /// The index of the last entry.
    pub last_index: u64,
    /// Whether an earlier attempt had already appended the entries.
    pub duplicate: bool,
}

impl From<v1::AppendResponse> for Appended {
    fn from(response: v1::AppendResponse) -> Appended {
        let v1::AppendResponse { first_index, last_index, duplicate } = response;
        Appended { first_index, last_index, duplicate }
    }
}

/// The result of one attempt.
#[derive(Debug)]
enum Attempt {
    Appended(Appended),
    Failed(RequestError),
    /// No attempt is appended: the entry at `conflict` matches the condition; 0 if only its `exact` failed.
    ConditionFailed {
        conflict: u64,
    },
    /// Nothing was appended: the session's number `due` comes first.
    OutOfSequence {
        due: u64,
        error: RequestError,
    },
    /// The request was not sent, so a retry is safe.
    NotSent(RequestError),
    /// The request was sent, and its response will not arrive.
    Lost(RequestError),
}

/// A request of the session.
#[derive(Debug)]
struct Job {
    content: Content,
    deadline: Instant,
    response: oneshot::Sender<Result<Appended, AppendError>>,
    /// Its share of the bytes in flight, once it is sent.
    permit: Option<OwnedSemaphorePermit>,
}

/// One attempt of a request outside the session.
#[derive(Debug)]
struct Sessionless {
    append: Outgoing,
    response: oneshot::Sender<Attempt>,
}

#[derive(Debug)]
enum Command {
    Ordered(Job),
    Sessionless(Sessionless),
    /// Answered when all earlier requests have their responses and the session is closed.
    Close(oneshot::Sender<()>),
}

#[derive(Clone, Debug)]
pub(crate) struct Appender {
    commands: mpsc::UnboundedSender<Command>,
    /// Limits the bytes in flight of requests outside the session.
    sessionless_bytes: Arc<Semaphore>,
    seen: Arc<AtomicU64>,
    /// For requests about the log's range, which appends with minted keys need.
    requests: Transport,
    minter: Arc<Minter>,
    /// Set when `close` begins: it waits only for earlier appends.
    is_closing: Arc<AtomicBool>,
}

/// Makes unique keys: two hashes of a counter, with 128 bits of random state that belong to this client.
#[derive(Debug, Default)]
struct Minter {
    state: RandomState,
    made: AtomicU64,
}

impl Minter {
    fn key(&self) -> Bytes {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        let half = |which: u8| self.state.hash_one((number, which)).to_be_bytes();
        [half(0), half(1)].concat().into()
    }
}

/// How the log deduplicates a request outside the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dedup {
    /// By a key of the application, which an earlier process may have used.
    UserKey,
    /// By a key that was never used before this request.
    Minted,
    /// Not at all, so a request that may have been appended is not retried.
    Disabled,
}

impl Appender {
    /// Starts the pump. `seen` is raised to every acknowledged index.
    pub(crate) fn start(channel: Transport, requests: Transport, seen: Arc<AtomicU64>) -> Appender {
        // Bounded by the callers, which already hold their payloads.
        let (commands, queue) = mpsc::unbounded_channel();
        tokio::spawn(stream::run(channel, queue));
        let sessionless_bytes = Arc::new(Semaphore::new(SESSIONLESS_BYTES as usize));
        Appender {
            commands,
            sessionless_bytes,
            seen,
            requests,
            minter: Arc::default(),
            is_closing: Arc::default(),
        }
    }

    pub(crate) async fn append(
        &self,
        content: impl Into<Content>,
        options: AppendOptions,
        default_timeout: Duration,
    ) -> Result<Appended, AppendError> {
        let AppendOptions { fence, lock, timeout, deduplication, condition, conditions, ack, lease, cancel } =
            options;
        let deadline = deadline_after(timeout.unwrap_or(default_timeout));
        let ack = ack.map(PendingAck::new);
        let rejected = |error| final_error(error, false);
        let mut content: Content = content.into();
        let conditions = condition.into_iter().chain(conditions).map(Condition::into_wire);
        content.set_conditions(conditions.collect::<Result<_, _>>().map_err(rejected)?);
        content.ack = ack.as_ref().map(PendingAck::to_wire).transpose().map_err(rejected)?;
        content.cancel = cancel.map(queues::Cancellation::into_wire).transpose().map_err(rejected)?;
        content.fence = fence;
        if let Some(jobs) = lease
            && content.ack.replace(queues::required_leases(&jobs).map_err(rejected)?).is_some()
        {
            return Err(AppendError::invalid_argument("`ack` and `lease` exclude each other"));
        }
        content.lock = lock.map(|LockToken { name, token }| v1::LockToken { name, token });
        if self.is_closing.load(Ordering::Relaxed) {
            return Err(final_error(RequestError::closed(), false));
        }
        content.check().map_err(rejected)?;
        let outcome = match deduplication {
            // Do not await anything before the request has its place in the queue.
            Deduplication::Session => self.append_in_session(content, deadline).await,
            Deduplication::Key(IdempotencyKey { key, minted_at }) => {
                let identity = Some(Identity::Key(v1::IdempotencyKey { key, minted_at }));
                self.append_without_session(&content, identity, deadline, Dedup::UserKey).await
            }
            Deduplication::Minted => self.append_with_new_key(content, deadline).await,
            Deduplication::None => {
                self.append_without_session(&content, None, deadline, Dedup::Disabled).await
            }
        };
        match outcome {
            Ok(appended) => {
                self.seen.fetch_max(appended.last_index, Ordering::Relaxed);
                ack.into_iter().for_each(PendingAck::confirm);
                Ok(appended)
            }
            Err(AppendError::ConditionFailed { conflict }) => {
                // A sequential read that follows must include the conflict, or the retry would fail again.
                self.seen.fetch_max(conflict, Ordering::Relaxed);
                Err(AppendError::ConditionFailed { conflict })
            }
            Err(error) => {
                ack.into_iter().for_each(|ack| ack.fail(&error));
                Err(error)
            }
        }
    }

    async fn append_in_session(&self, content: Content, deadline: Instant) -> Result<Appended, AppendError> {
        let (response, reply) = oneshot::channel();
        let job = Command::Ordered(Job { content, deadline, response, permit: None });
        if self.commands.send(job).is_err() {
            return Err(final_error(RequestError::closed(), false));
        }
        // The pump enforces the deadline, because it knows which requests may have been appended.
        reply.await.unwrap_or_else(|_| Err(final_error(RequestError::closed(), true)))
    }

    /// Appends with a new key. `minted_at` is the highest index that this client has seen. If the log has
    /// forgotten keys since then, or is shorter after a recovery, a new key is made with the log's last index.
    async fn append_with_new_key(
        &self,
        content: Content,
        deadline: Instant,
    ) -> Result<Appended, AppendError> {
        let mut minted_at = self.seen.load(Ordering::Relaxed);
        let mut refreshed = false;
        loop {
            if minted_at == 0 || refreshed {
                let consistency = if refreshed { None } else { Some(read::sequential(0)) };
                minted_at = match self.last_index(consistency, deadline).await {
                    // Without the permission `read` the last index is unknown, and only a session is safe.
                    Err(AppendError::NotAppended(error)) if error.reason == Reason::PermissionDenied => {
                        return self.append_in_session(content, deadline).await;
                    }
                    index => index?,
                };
            }
            let key = v1::IdempotencyKey { key: self.minter.key(), minted_at: Some(minted_at) };
            let identity = Some(Identity::Key(key));
            match self.append_without_session(&content, identity, deadline, Dedup::Minted).await {
                Err(AppendError::NotAppended(error))
                    if matches!(error.reason, Reason::Forgotten | Reason::BeyondTail) && !refreshed =>
                {
                    refreshed = true
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns the log's last index, with the same retries as an append.
    async fn last_index(
        &self,
        consistency: Option<v1::Consistency>,
        deadline: Instant,
    ) -> Result<u64, AppendError> {
        let mut backoff = append_backoff();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let error = match read::tail(&self.requests, left, consistency).await {
                Ok(tail) => return Ok(tail.last_index),
                Err(error) => error.of_append(Outcome::NotAppended),
            };
            let wake = Instant::now() + retry_delay(&error, &mut backoff);
            if classify(&error, false) != ErrorClass::Transient || wake >= deadline {
                return Err(AppendError::NotAppended(error));
            }
            tokio::time::sleep_until(wake).await;
        }
    }

    async fn append_without_session(
        &self,
        content: &Content,
        identity: Option<Identity>,
        deadline: Instant,
        dedup: Dedup,
    ) -> Result<Appended, AppendError> {
        let size = u32::try_from(content.bytes()).unwrap_or(u32::MAX).min(SESSIONLESS_BYTES);
        let acquire = self.sessionless_bytes.clone().acquire_many_owned(size);
        let Ok(Ok(_permit)) = tokio::time::timeout_at(deadline, acquire).await else {
            return Err(AppendError::NotAppended(too_slow_error()));
        };
        let mut backoff = append_backoff();
        let (mut maybe_appended, mut proxy_error) = (false, None);
        loop {
            let append =
                Outgoing { request: content.request(identity.clone()), bytes: size as usize, deadline };
            let error = match self.attempt(append).await {
                Attempt::Appended(appended) => return Ok(appended),
                Attempt::ConditionFailed { conflict } => {
                    return Err(AppendError::ConditionFailed { conflict });
                }
                Attempt::NotSent(error) | Attempt::OutOfSequence { error, .. } => error,
                Attempt::Failed(error) => match classify(&error, content.ack.is_some()) {
                    // The key was never used before, so no earlier attempt can have been appended with it.
                    ErrorClass::Forgotten if dedup == Dedup::Minted && !maybe_appended => {
                        return Err(AppendError::NotAppended(error.of_append(Outcome::NotAppended)));
                    }
                    ErrorClass::Forgotten => return Err(final_error(error, true)),
                    ErrorClass::Conflict | ErrorClass::Reused => return Err(AppendError::NotAppended(error)),
                    ErrorClass::Rejected | ErrorClass::OutOfRange => {
                        return Err(final_error(error, maybe_appended));
                    }
                    ErrorClass::Transient => error,
                    ErrorClass::Ambiguous => {
                        maybe_appended = true;
                        error
                    }
                },
                Attempt::Lost(error) => {
                    maybe_appended = true;
                    error
                }
            };
            if maybe_appended && dedup == Dedup::Disabled {
                return Err(AppendError::OutcomeUnknown(error));
            }
            let wake = Instant::now() + retry_delay(&error, &mut backoff);
            if error.ends_client() || error.is_denial() {
                return Err(final_error(error, maybe_appended));
            }
            if wake >= deadline {
                // A proxy that is still dialing says nothing; the cause of its previous failure says more.
                let cause = proxy_error.filter(|_| error.reason == Reason::OutcomeUnknown);
                return Err(final_error(cause.unwrap_or(error), maybe_appended));
            }
            proxy_error = Some(error).filter(RequestError::is_unreachable);
            tokio::time::sleep_until(wake).await;
        }
    }

    async fn attempt(&self, append: Outgoing) -> Attempt {
        let deadline = append.deadline;
        let (response, reply) = oneshot::channel();
        let sessionless = Command::Sessionless(Sessionless { append, response });
        if self.commands.send(sessionless).is_err() {
            return Attempt::NotSent(RequestError::closed());
        }
        match tokio::time::timeout_at(deadline + RESPONSE_GRACE, reply).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => Attempt::Lost(transport_error("the connection broke before the response arrived")),
            Err(_) => Attempt::Lost(no_response()),
        }
    }

    /// Returns a unique id of 32 hexadecimal digits.
    pub(crate) fn unique_id(&self) -> String {
        self.minter.key().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Waits for all earlier appends, then closes the session.
    pub(crate) async fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        // Appends outside the session hold their permits over all attempts.
        drop(self.sessionless_bytes.acquire_many(SESSIONLESS_BYTES).await);
        let (done, closed) = oneshot::channel();
        if self.commands.send(Command::Close(done)).is_ok() {
            // If the pump has ended, no session is open.
            drop(closed.await);
        }
    }
}

/// Returns the error of a request that is not retried any longer.
fn final_error(error: RequestError, maybe_appended: bool) -> AppendError {
    match maybe_appended {
        true => AppendError::OutcomeUnknown(error.of_append(Outcome::Unknown)),
        // Such an error is about the opening of the session, or about another append, and would contradict the outcome.
        false if matches!(error.reason, Reason::OutcomeUnknown | Reason::Forgotten) => {
            let message = "the log did not respond to an earlier request of this client before the deadline";
            AppendError::NotAppended(
                RequestError::local(Reason::NoLeader, message).of_append(Outcome::NotAppended),
            )
        }
        false => AppendError::NotAppended(error.of_append(Outcome::NotAppended)),
    }
}

/// What a failed attempt says about the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErrorClass {
    /// The log has decided that this request is not appended, by any attempt. In a session it has used its number.
    Conflict,
    /// The log does not have the index that the request names. In a session that is final, too, and has used the number.
    /// Otherwise an earlier attempt, which was checked at another time, may still be appended.
    OutOfRange,
    /// The key or number belongs to other content, so this content is not appended with it.
    Reused,
    /// This attempt appended nothing, but the log does not remember whether an earlier one did.
    Forgotten,
    /// This attempt may have been appended.
    Ambiguous,
    /// This attempt appended nothing, and the cause may be temporary.
    Transient,
    /// This attempt appended nothing, and a retry would not help.
    Rejected,
}

/// An append that `has_ack` carries a job's result, so it waits for as many causes as a worker does.
fn classify(error: &RequestError, has_ack: bool) -> ErrorClass {
    match error.reason {
        Reason::ConditionFailed | Reason::LeaseLost => ErrorClass::Conflict,
        Reason::Compacted | Reason::BeyondTail => ErrorClass::OutOfRange,
        Reason::Conflict if error.resource == Resource::Key => ErrorClass::Reused,
        Reason::Forgotten => ErrorClass::Forgotten,
        _ if error.ends_client() => ErrorClass::Rejected,
        // The member's version does not know the request.
        _ if error.code == Code::Unimplemented => ErrorClass::Rejected,
        _ if error.outcome != Outcome::NotAppended => ErrorClass::Ambiguous,
        _ if error.is_retryable() || has_ack && !error.is_final() => ErrorClass::Transient,
        _ => ErrorClass::Rejected,
    }
}

fn append_backoff() -> Backoff {
    Backoff::new(MIN_BACKOFF, MAX_BACKOFF)
}

/// Returns the time before the next attempt: the member's hint or the backoff, whichever is longer, plus up to
/// half of it, so that many clients do not retry at once.
fn retry_delay(error: &RequestError, backoff: &mut Backoff) -> Duration {
    let least = error.retry_after.unwrap_or_default().max(backoff.next_delay());
    // The hasher's keys are random and differ between invocations, which is sufficient here.
    let jitter = (RandomState::new().build_hasher().finish() % 1_024) as u32;
    least + least * jitter / 2_048
}

fn transport_error(message: &str) -> RequestError {
    RequestError::local(Reason::Transport, message).of_append(Outcome::Unknown)
}

fn no_response() -> RequestError {
    let message = "no response arrived before the deadline, and whether it was appended is not known";
    RequestError::local(Reason::OutcomeUnknown, message).of_append(Outcome::Unknown)
}

fn too_slow_error() -> RequestError {
    let message = "the deadline passed before the append could be sent";
    RequestError::local(Reason::Backpressure, message).of_append(Outcome::NotAppended)
}
