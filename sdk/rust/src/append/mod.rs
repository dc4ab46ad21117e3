//! Appends: all tasks of an application share one stream and one session.
//!
//! ```text
//!  append() --Job--> pump task --AppendStreamRequest{tag}--> member
//!     ^                 |  <----AppendStreamResponse{tag}---
//!     +---- answer -----+
//! ```
//! A call gets its place in the queue, and so in the log, when its future is first polled. The pump numbers
//! the calls of the session, keeps them and retries them in order ([`ordered`] has the rules). For a call
//! with a key, or without an identity, it makes a single attempt per job; [`Appender::append`] does the
//! retries.

mod content;
mod session;
mod stream;

use content::Content;
pub use content::NewEntry;

use crate::error::{AppendError, RequestError};
use crate::read;
use crate::retry::within;
use crate::transport::Transport;
use bytes::Bytes;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{self, AppendRequest, Outcome, Reason};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tonic::Code;

/// Maximum number of unanswered requests of one client.
const IN_FLIGHT: usize = 4_096;
/// Maximum size of the session's calls in flight, in bytes. Together with the other calls it stays below the
/// member's limit for all its clients, 64 MiB.
const IN_FLIGHT_BYTES: u32 = 32 << 20;
/// Maximum size of other calls in flight, in bytes.
const LOOSE_BYTES: u32 = 16 << 20;
/// How long after the deadline the client waits for the member's answer to it.
const GRACE: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Identifies an append, at the application's choice. If the append is repeated with the same key, even by
/// another process, it is appended only once, and every call gets its indexes.
///
/// The log remembers only about the last 100,000 keys and sessions. An append with a forgotten key would be
/// appended again, unless [`IdempotencyKey::minted_at`] is set: then the outcome is "unknown".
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
    /// `sequential` one is sufficient, and 0 for an empty log. Store it with the key. If a repeat comes so
    /// late that the log may have forgotten the key, it then appends nothing and ends as
    /// [`AppendError::OutcomeUnknown`] with `Reason::KeyExpired`.
    #[must_use]
    pub fn minted_at(mut self, index: u64) -> IdempotencyKey {
        self.minted_at = Some(index);
        self
    }
}

/// How the log recognises a repeated append.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Repeats {
    /// By the client's session. All attempts count as one append, also across a change of the leader, a
    /// broken connection and a restart of the member. All such appends of a [`crate::Client`] and its clones
    /// are appended in the order in which they were called. This is the default.
    #[default]
    Session,
    /// By a key of the application's choice. This also works across a restart of the application. The order
    /// of such appends is not defined.
    Key(IdempotencyKey),
    /// By a key that the client makes for this append, without a session. The order is not defined. Each
    /// append takes a row of the log's table for an hour, so this suits programs that append little or end
    /// soon.
    Minted,
    /// Not at all. An attempt that may have been appended is not retried, and ends as
    /// [`AppendError::OutcomeUnknown`].
    Untold,
}

/// Options of an append.
#[derive(Clone, Debug, Default)]
pub struct AppendOptions {
    /// Append only if this is the log's last index; 0 if the log must be empty.
    pub expected_index: Option<u64>,
    /// Append only if no later leadership than this fencing epoch has started. Use it for appends that the
    /// application makes as the leader, since its pod may have been paused meanwhile.
    pub fence: Option<u64>,
    /// Total time for all attempts. `None`, the default, is the client's timeout.
    pub timeout: Option<Duration>,
    /// How the log recognises a repeat.
    pub repeats: Repeats,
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
    pub repeated: bool,
}

impl From<v1::AppendResponse> for Appended {
    fn from(answer: v1::AppendResponse) -> Appended {
        let v1::AppendResponse { first_index, last_index, repeated } = answer;
        Appended { first_index, last_index, repeated }
    }
}

/// The result of one attempt.
#[derive(Debug)]
enum Attempt {
    Appended(Appended),
    Failed(RequestError),
    /// Nothing was appended: the session's number `due` comes first.
    OutOfTurn {
        due: u64,
        error: RequestError,
    },
    /// The request was not sent, so a retry is safe.
    NotSent(RequestError),
    /// The request was sent, and its response will not arrive.
    Lost(RequestError),
}

/// The conditions of an append.
#[derive(Clone, Copy, Debug, Default)]
struct Condition {
    expected_index: Option<u64>,
    fence: Option<u64>,
}

impl Condition {
    /// Returns the request for `content` under these conditions.
    fn request(self, content: Content, identity: Option<Identity>) -> AppendRequest {
        let Condition { expected_index, fence } = self;
        let Content { payloads, entries } = content;
        AppendRequest { entries: payloads, new_entries: entries, expected_index, fence, identity }
    }
}

/// A call of the session.
#[derive(Debug)]
struct Job {
    content: Content,
    condition: Condition,
    deadline: Instant,
    answer: oneshot::Sender<Result<Appended, AppendError>>,
    /// Its share of the bytes in flight, once it is sent.
    permit: Option<OwnedSemaphorePermit>,
}

/// One attempt of a call outside the session.
#[derive(Debug)]
struct Loose {
    request: AppendRequest,
    deadline: Instant,
    answer: oneshot::Sender<Attempt>,
}

#[derive(Debug)]
enum Command {
    Ordered(Job),
    Loose(Loose),
    /// Answered when all earlier calls are answered and the session is closed.
    Close(oneshot::Sender<()>),
}

#[derive(Clone, Debug)]
pub(crate) struct Appender {
    commands: mpsc::UnboundedSender<Command>,
    /// Limits the bytes in flight of calls outside the session.
    loose_bytes: Arc<Semaphore>,
    seen: Arc<AtomicU64>,
    /// For requests about the log's range, which appends with minted keys need.
    calls: Transport,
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

/// How the log recognises a repeat of a call outside the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    /// By a key of the application, which an earlier process may have used.
    Kept,
    /// By a key that was never used before this call.
    Minted,
    /// Not at all, so a call that may have been appended is not retried.
    Nothing,
}

impl Appender {
    /// Starts the pump. `seen` is raised to every acknowledged index.
    pub(crate) fn start(channel: Transport, calls: Transport, seen: Arc<AtomicU64>) -> Appender {
        // Bounded by the callers, which already hold their payloads.
        let (commands, queue) = mpsc::unbounded_channel();
        tokio::spawn(stream::run(channel, queue));
        let loose_bytes = Arc::new(Semaphore::new(LOOSE_BYTES as usize));
        Appender { commands, loose_bytes, seen, calls, minter: Arc::default(), is_closing: Arc::default() }
    }

    pub(crate) async fn append(
        &self,
        content: impl Into<Content>,
        options: AppendOptions,
        default_timeout: Duration,
    ) -> Result<Appended, AppendError> {
        let AppendOptions { expected_index, fence, timeout, repeats } = options;
        let condition = Condition { expected_index, fence };
        let deadline = within(timeout.unwrap_or(default_timeout));
        let content = content.into();
        let bytes = content.bytes();
        if self.is_closing.load(Ordering::Relaxed) {
            return Err(ended(RequestError::closed(), false));
        }
        content.check().map_err(|error| ended(error, false))?;
        let outcome = match repeats {
            // Do not await anything before the call has its place in the queue.
            Repeats::Session => self.ordered(content, condition, deadline).await,
            Repeats::Key(IdempotencyKey { key, minted_at }) => {
                let identity = Some(Identity::Key(v1::IdempotencyKey { key, minted_at }));
                self.loose(condition.request(content, identity), bytes, deadline, Told::Kept).await
            }
            Repeats::Minted => self.minted(content, condition, deadline).await,
            Repeats::Untold => {
                self.loose(condition.request(content, None), bytes, deadline, Told::Nothing).await
            }
        };
        if let Ok(appended) = &outcome {
            self.seen.fetch_max(appended.last_index, Ordering::Relaxed);
        }
        outcome
    }

    async fn ordered(
        &self,
        content: Content,
        condition: Condition,
        deadline: Instant,
    ) -> Result<Appended, AppendError> {
        let (answer, reply) = oneshot::channel();
        let job = Command::Ordered(Job { content, condition, deadline, answer, permit: None });
        if self.commands.send(job).is_err() {
            return Err(ended(RequestError::closed(), false));
        }
        // The pump enforces the deadline, because it knows which calls may have been appended.
        reply.await.unwrap_or_else(|_| Err(ended(RequestError::closed(), true)))
    }

    /// Appends with a new key. `minted_at` is the highest index that this client has seen. If the log has
    /// forgotten keys since then, or is shorter after a recovery, a new key is made with the log's last index.
    async fn minted(
        &self,
        content: Content,
        condition: Condition,
        deadline: Instant,
    ) -> Result<Appended, AppendError> {
        let bytes = content.bytes();
        let mut minted_at = self.seen.load(Ordering::Relaxed);
        let mut asked = false;
        loop {
            if minted_at == 0 || asked {
                let consistency = if asked { None } else { Some(read::sequential(0)) };
                minted_at = self.last_index(consistency, deadline).await?;
            }
            let key = v1::IdempotencyKey { key: self.minter.key(), minted_at: Some(minted_at) };
            let request = condition.request(content.clone(), Some(Identity::Key(key)));
            match self.loose(request, bytes, deadline, Told::Minted).await {
                Err(AppendError::NotAppended(error))
                    if matches!(error.reason, Reason::KeyExpired | Reason::BeyondTail) && !asked =>
                {
                    asked = true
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
        let mut pause = FIRST_PAUSE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let error = match read::tail(&self.calls, left, consistency).await {
                Ok(tail) => return Ok(tail.last_index),
                Err(error) => error.of_append(Outcome::NotAppended),
            };
            let wake = Instant::now() + wait(&error, pause);
            if judge(&error) != Judged::MayPass || wake >= deadline {
                return Err(AppendError::NotAppended(error));
            }
            tokio::time::sleep_until(wake).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    async fn loose(
        &self,
        request: AppendRequest,
        bytes: usize,
        deadline: Instant,
        told: Told,
    ) -> Result<Appended, AppendError> {
        let size = u32::try_from(bytes).unwrap_or(u32::MAX).min(LOOSE_BYTES);
        let room = self.loose_bytes.clone().acquire_many_owned(size);
        let Ok(Ok(_room)) = tokio::time::timeout_at(deadline, room).await else {
            return Err(AppendError::NotAppended(too_slow()));
        };
        let mut pause = FIRST_PAUSE;
        let mut maybe = false;
        loop {
            let error = match self.attempt(request.clone(), deadline).await {
                Attempt::Appended(appended) => return Ok(appended),
                Attempt::NotSent(error) | Attempt::OutOfTurn { error, .. } => error,
                Attempt::Failed(error) => match judge(&error) {
                    Judged::UnexpectedIndex { tail } => return Err(AppendError::UnexpectedIndex { tail }),
                    // The key was never used before, so no earlier attempt can have been appended with it.
                    Judged::Forgotten => return Err(ended(error, maybe || told != Told::Minted)),
                    Judged::Reused => return Err(AppendError::NotAppended(error)),
                    Judged::Rejected => return Err(ended(error, maybe)),
                    Judged::MayPass => error,
                    Judged::Maybe => {
                        maybe = true;
                        error
                    }
                },
                Attempt::Lost(error) => {
                    maybe = true;
                    error
                }
            };
            if maybe && told == Told::Nothing {
                return Err(AppendError::OutcomeUnknown(error));
            }
            let wake = Instant::now() + wait(&error, pause);
            if wake >= deadline || error.ends_client() {
                return Err(ended(error, maybe));
            }
            tokio::time::sleep_until(wake).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    async fn attempt(&self, request: AppendRequest, deadline: Instant) -> Attempt {
        let (answer, reply) = oneshot::channel();
        let loose = Command::Loose(Loose { request, deadline, answer });
        if self.commands.send(loose).is_err() {
            return Attempt::NotSent(RequestError::closed());
        }
        match tokio::time::timeout_at(deadline + GRACE, reply).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => Attempt::Lost(transport("the connection broke before the answer came")),
            Err(_) => Attempt::Lost(no_answer()),
        }
    }

    /// Waits for all earlier appends, then closes the session.
    pub(crate) async fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        // Appends outside the session hold their permits over all attempts.
        drop(self.loose_bytes.acquire_many(LOOSE_BYTES).await);
        let (done, closed) = oneshot::channel();
        if self.commands.send(Command::Close(done)).is_ok() {
            // If the pump has ended, no session is open.
            drop(closed.await);
        }
    }
}

/// Returns the error of a call that is not retried any longer.
fn ended(error: RequestError, maybe: bool) -> AppendError {
    match maybe {
        true => AppendError::OutcomeUnknown(error.of_append(Outcome::Unknown)),
        false => AppendError::NotAppended(error.of_append(Outcome::NotAppended)),
    }
}

/// What a failed attempt says about the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Judged {
    /// The log has decided that this call is not appended.
    UnexpectedIndex { tail: u64 },
    /// The key or number belongs to other content, so this content is not appended with it.
    Reused,
    /// This attempt appended nothing, but the log does not remember whether an earlier one did.
    Forgotten,
    /// This attempt may have been appended.
    Maybe,
    /// This attempt appended nothing, and the cause may be temporary.
    MayPass,
    /// This attempt appended nothing, and a retry would not help.
    Rejected,
}

fn judge(error: &RequestError) -> Judged {
    match (error.reason, error.tail) {
        (Reason::ExpectedIndex, Some(tail)) => Judged::UnexpectedIndex { tail },
        (Reason::KeyReused, _) => Judged::Reused,
        (Reason::KeyExpired | Reason::SequenceForgotten | Reason::SessionExpired, _) => Judged::Forgotten,
        _ if error.ends_client() => Judged::Rejected,
        // The member's version does not know the call.
        _ if error.code == Code::Unimplemented => Judged::Rejected,
        _ if error.outcome != Outcome::NotAppended => Judged::Maybe,
        (Reason::Backpressure | Reason::SequenceGap | Reason::TooManySessions, _) => Judged::MayPass,
        // The member may be about to join its cluster. On Kubernetes one that was removed or fenced gets a new place
        // in it within seconds.
        (Reason::NotActive, _) => Judged::MayPass,
        _ if error.code == Code::Unavailable => Judged::MayPass,
        _ => Judged::Rejected,
    }
}

/// Returns the time before the next attempt: the member's hint or the pause, whichever is longer, plus up to
/// half of it, so that many clients do not retry at once.
fn wait(error: &RequestError, pause: Duration) -> Duration {
    let least = error.retry_after.unwrap_or_default().max(pause);
    // The hasher's keys are random and differ between calls, which is sufficient here.
    let share = (RandomState::new().build_hasher().finish() % 1_024) as u32;
    least + least * share / 2_048
}

fn transport(message: &str) -> RequestError {
    RequestError::local(Reason::Transport, message).of_append(Outcome::Unknown)
}

fn no_answer() -> RequestError {
    let message = "no answer came before the deadline, and whether it was appended is not known";
    RequestError::local(Reason::OutcomeUnknown, message).of_append(Outcome::Unknown)
}

fn too_slow() -> RequestError {
    let message = "the deadline passed before the append could be sent";
    RequestError::local(Reason::Backpressure, message).of_append(Outcome::NotAppended)
}
