//! Replicated state machines: the application says what its state is and what a command does to it, and every
//! replica applies the same commands in the same order.

mod error;
pub(crate) mod position;
mod proposals;
mod tasks;

pub use error::{ApplyError, ProposeError, ReplicaError};

use crate::error::{AppendError, RequestError};
use crate::retry::deadline_after;
use crate::{
    AppendOptions, Client, Consistency, Entry, NewEntry, Outcome, Position, Query, ReadOptions, Reason,
};
use futures::TryStreamExt;
use parking_lot::RwLock;
use proposals::Proposals;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::time::timeout_at;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A stored time may have been rounded by less than this.
const TIME_PRECISION: Duration = Duration::from_millis(1);

/// An application's state, and what commands do to it. It needs no locks. Its methods must not use their own replica.
pub trait Machine: Send + Sync + 'static {
    /// The result of a command, which its proposer receives.
    type Output: Clone + Send + Sync + 'static;

    /// Applies an entry of the log and returns its result. The result may depend only on the state and the
    /// entry: no clock, no randomness. A command that the application rejects has a result, too.
    ///
    /// # Errors
    /// [`ApplyError::InvalidEntry`] skips the entry. [`ApplyError::Fatal`] and a panic stop the replica.
    fn apply(&mut self, entry: &Entry) -> Result<Self::Output, ApplyError>;

    /// Returns the state as bytes. It runs under the replica's lock: proposals and queries may block their threads until it
    /// returns, also beyond their timeouts.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the state by one that [`Machine::snapshot`] returned, perhaps on another replica.
    ///
    /// # Errors
    /// Returns an error if the bytes are no valid state. The replica stops with it.
    fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;
}

/// What a replica follows, and where and when it saves checkpoints.
///
/// Beside members, only the leader's saves. A remote replica saves if its grant allows it
/// and no other replica has.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// The entries that are its commands; by default all. Other entries, and their removal, do not concern the replica. It needs a
    /// `checkpoint_name`, and all replicas of that name must have the same query.
    pub query: Option<Query>,
    /// For a machine that stores its state: the last entry that it has applied. The replica continues after that entry, and
    /// restores a checkpoint only if the log no longer has the later ones. The start fails with `Reason::OtherLog` if the position
    /// is of another log, or beyond this log's end.
    pub position: Option<Position>,
    /// The time of the entry at `position`. With it, the start also detects a log that was rolled back and has since grown past
    /// the position.
    pub position_time: Option<SystemTime>,
    /// The [name](crate::Checkpoints::named) of its checkpoints; empty for the default.
    pub checkpoint_name: String,
    /// After so many entries of the log; `None`: not because of their number. Default: 10,000.
    pub checkpoint_every: Option<u64>,
    /// After this time, if there is a new entry; `None`: not because of time. Default: 5 min.
    pub checkpoint_interval: Option<Duration>,
}

impl Default for ReplicaOptions {
    fn default() -> Self {
        ReplicaOptions {
            query: None,
            position: None,
            position_time: None,
            checkpoint_name: String::new(),
            checkpoint_every: Some(10_000),
            checkpoint_interval: Some(Duration::from_mins(5)),
        }
    }
}

/// A [`Machine`] that follows the log. Cheap to clone; it ends when the last clone is dropped.
///
/// It starts from the newest checkpoint and applies every entry after it. The replica beside the leader saves
/// checkpoints, so that the log can be trimmed. In a log without one, it first saves its initial state at index 0, so that
/// retention trims nothing before there is a real one. If entries outside its query were removed already, the start applies the
/// commands up to there, and saves that state.
///
/// ```no_run
/// use synod_client::{Client, Entry, machine::{ApplyError, Machine, Replica}};
///
/// /// Adds numbers.
/// #[derive(Default)]
/// struct Sum(i64);
///
/// impl Machine for Sum {
///     type Output = i64;
///     fn apply(&mut self, entry: &Entry) -> Result<i64, ApplyError> {
///         let text = entry.text().map_err(ApplyError::invalid_entry)?;
///         self.0 = self.0.wrapping_add(text.parse().map_err(ApplyError::invalid_entry)?);
///         Ok(self.0)
///     }
///     fn snapshot(&self) -> Vec<u8> {
///         self.0.to_string().into_bytes()
///     }
///     fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
///         self.0 = std::str::from_utf8(state)?.parse()?;
///         Ok(())
///     }
/// }
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let sum = Replica::start(Client::connect_from_env()?, Sum::default()).await?;
/// println!("{}", sum.propose("5").await?);
/// println!("{}", sum.query(|sum| sum.0).await?);
/// # Ok(())
/// # }
/// ```
pub struct Replica<M: Machine> {
    log: Client,
    shared: Arc<Shared<M>>,
    started_at: u64,
    /// Ends the tasks when the last clone is dropped.
    tasks: Arc<DropGuard>,
}

impl<M: Machine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        let Replica { log, shared, started_at, tasks } = self;
        Replica { log: log.clone(), shared: shared.clone(), started_at: *started_at, tasks: tasks.clone() }
    }
}

impl<M: Machine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("applied", &*self.shared.applied.borrow()).finish_non_exhaustive()
    }
}

/// What the replica's tasks and callers share.
struct Shared<M: Machine> {
    checkpoints: crate::Checkpoints,
    query: Option<Query>,
    /// Never poisoned: panics of the machine are caught under the lock.
    state: RwLock<State<M>>,
    /// Index of the last applied entry.
    applied: watch::Sender<u64>,
    /// Cancelled when the replica stops.
    ended: CancellationToken,
}

struct State<M: Machine> {
    machine: M,
    applied: u64,
    /// An error is the explanation of an invalid entry.
    proposals: Proposals<Result<M::Output, String>>,
    /// Once it is set, the machine may be half changed, and is never shown.
    failure: Option<ReplicaError>,
}

impl<M: Machine> Shared<M> {
    fn read<T>(&self, read: impl FnOnce(&State<M>) -> T) -> Result<T, ReplicaError> {
        let state = self.state.read();
        state.failure.clone().map_or_else(|| Ok(read(&state)), Err)
    }

    /// Changes the state. An error of `change` stops the replica before anyone can read the state.
    fn write<T>(
        &self,
        change: impl FnOnce(&mut State<M>) -> Result<T, ReplicaError>,
    ) -> Result<T, ReplicaError> {
        let mut state = self.state.write();
        if let Some(error) = &state.failure {
            return Err(error.clone());
        }
        change(&mut state).inspect_err(|error| {
            state.failure = Some(error.clone());
            self.ended.cancel();
        })
    }

    /// Waits until the entry at `index` is applied.
    async fn wait_until_applied(&self, index: u64) -> Result<(), ReplicaError> {
        let mut applied = self.applied.subscribe();
        self.ended.run_until_cancelled(applied.wait_for(|applied| *applied >= index)).await;
        self.read(|_| ())
    }

    /// Stops the replica, unless it has stopped already.
    fn stop(&self, error: ReplicaError) {
        drop(self.write(|_| Err::<(), _>(error)));
    }
}

/// Retains new results for a proposal until it is dropped, also if its future is dropped halfway.
struct Proposal<'a, M: Machine> {
    shared: &'a Shared<M>,
    applied: u64,
}

impl<M: Machine> Proposal<'_, M> {
    fn begin(shared: &Shared<M>) -> Result<Proposal<'_, M>, ReplicaError> {
        shared.write(|state| {
            state.proposals.begin(state.applied);
            Ok(Proposal { shared, applied: state.applied })
        })
    }
}

impl<M: Machine> Drop for Proposal<'_, M> {
    fn drop(&mut self) {
        self.shared.state.write().proposals.end(self.applied);
    }
}

/// Fails unless the machine's state was built from this log.
async fn check_position(
    log: &Client,
    position: &Position,
    time: Option<SystemTime>,
) -> Result<(), RequestError> {
    log.check_position(position).await?;
    let Some(applied_time) = time.filter(|_| position.index > 0) else { return Ok(()) };
    // Times never decrease along a log. A later time at or before the position was therefore appended after a rollback.
    let newest = ReadOptions { reverse: true, retained_only: true, limit: Some(1), ..ReadOptions::default() };
    if let Some(Entry { time: Some(time), .. }) = log.read(position.index, newest).try_next().await?
        && time.duration_since(applied_time).is_ok_and(|later| later >= TIME_PRECISION)
    {
        let message = "the log was rolled back, and has another entry at the position: rebuild your copy, without a position";
        return Err(RequestError::local(Reason::OtherLog, message));
    }
    Ok(())
}

impl<M: Machine> Replica<M> {
    /// Starts a replica of `machine` with [`ReplicaOptions::default`].
    ///
    /// # Errors
    /// Returns an error if the newest checkpoint cannot be fetched or restored; `Reason::Compacted` if the log was trimmed
    /// without a checkpoint.
    pub async fn start(log: Client, machine: M) -> Result<Replica<M>, ReplicaError> {
        Self::start_with(log, machine, ReplicaOptions::default()).await
    }

    /// Starts a replica of `machine`, which is in its first state or at [`ReplicaOptions::position`].
    ///
    /// # Errors
    /// See [`Replica::start`].
    pub async fn start_with(
        log: Client,
        machine: M,
        options: ReplicaOptions,
    ) -> Result<Replica<M>, ReplicaError> {
        if options.checkpoint_every == Some(0) || options.checkpoint_interval == Some(Duration::ZERO) {
            let message = "checkpoint_every and checkpoint_interval must be positive; None turns either off";
            return Err(RequestError::invalid_argument(message).into());
        }
        if options.query.is_some() && options.checkpoint_name.is_empty() {
            let message = "a replica with a query needs a checkpoint_name, so that it never restores another machine's state";
            return Err(RequestError::invalid_argument(message).into());
        }
        crate::query::filter(options.query.clone())?;
        if let Some(position) = &options.position {
            check_position(&log, position, options.position_time).await?;
        }
        let applied = options.position.as_ref().map_or(0, |position| position.index);
        let state = State { machine, applied, proposals: Proposals::default(), failure: None };
        let ended = CancellationToken::new();
        let shared = Arc::new(Shared {
            checkpoints: log.checkpoints().named(&options.checkpoint_name),
            state: RwLock::new(state),
            query: options.query.clone(),
            applied: watch::channel(applied).0,
            ended: ended.clone(),
        });
        let (checkpoint, entries) = tasks::start(&log, &shared).await?;
        let started_at = *shared.applied.borrow();
        let newest = watch::channel(checkpoint).0;
        let applier = tasks::apply(log.clone(), shared.clone(), newest.clone(), entries);
        tokio::spawn(ended.clone().run_until_cancelled_owned(applier));
        let guard = ended.clone().drop_guard();
        if shared.query.is_some() && checkpoint == 0 {
            newest.send_replace(Box::pin(tasks::protect_commands(&shared)).await?);
        }
        let saver = tasks::save(log.clone(), shared.clone(), newest, options);
        tokio::spawn(ended.run_until_cancelled_owned(saver));
        Ok(Replica { log, shared, started_at, tasks: Arc::new(guard) })
    }

    /// Sets the timeout of proposals and queries. Default: the client's. Other clones keep theirs.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Replica<M> {
        Replica { log: self.log.clone().timeout(timeout), ..self }
    }

    /// Stops this replica and its clones: every further use fails with `Reason::Closed`, and pending proposals are cancelled.
    /// The client stays open.
    pub fn close(&self) {
        self.shared
            .stop(RequestError::local(Reason::Closed, "the replica is closed: start a new one").into());
    }

    /// Appends a command exactly once and returns the result of [`Machine::apply`] for it on this replica.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, command: impl Into<NewEntry>) -> Result<M::Output, ProposeError> {
        self.propose_with(command, AppendOptions::default()).await
    }

    /// Like [`Replica::propose`], with options for the append. The timeout also covers the wait for the result.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_with(
        &self,
        command: impl Into<NewEntry>,
        options: AppendOptions,
    ) -> Result<M::Output, ProposeError> {
        let deadline = deadline_after(options.timeout.unwrap_or(self.log.timeout));
        let command: NewEntry = command.into();
        if let Some(query) = &self.shared.query
            && !query.matches(command.event_type.as_ref(), &command.tags)
        {
            let message = "the command does not match the replica's query: give it the type or the tags";
            return Err(AppendError::invalid_argument(message).into());
        }
        let _proposal =
            Proposal::begin(&self.shared).map_err(|error| ProposeError::Stopped { index: None, error })?;
        let append = self.log.append_entries(vec![command], options);
        let index = tokio::select! {
            biased;
            appended = append => appended?.first_index,
            error = self.closed() => return Err(AppendError::OutcomeUnknown(error.of_append(Outcome::Unknown)).into()),
        };
        // The result shows whether the entry was applied in time.
        drop(timeout_at(deadline, self.shared.wait_until_applied(index)).await);
        match self.shared.read(|state| (state.proposals.result(index), state.applied)) {
            Ok((Some(result), _)) => result.map_err(|message| ProposeError::InvalidEntry { index, message }),
            Ok((None, applied)) if applied >= index => Err(ProposeError::AlreadyApplied { index }),
            Ok((None, _)) => Err(ProposeError::ResultUnknown { index }),
            Err(ReplicaError::Request(error)) if error.reason == Reason::Closed => {
                Err(ProposeError::ResultUnknown { index })
            }
            Err(error) => Err(ProposeError::Stopped { index: Some(index), error }),
        }
    }

    /// Resolves when the replica is closed, and never if it fails: then an append that it has submitted still completes.
    async fn closed(&self) -> RequestError {
        match self.stopped().await {
            ReplicaError::Request(error) if error.reason == Reason::Closed => error,
            _ => std::future::pending().await,
        }
    }

    /// Returns what `ask` returns for the machine. The state includes every command whose proposal had returned
    /// before this request, on any replica.
    ///
    /// # Errors
    /// Returns an error if the log cannot be reached in time ([`Client::timeout`]) or the replica has stopped.
    pub async fn query<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, ReplicaError> {
        let deadline = deadline_after(self.log.timeout);
        self.query_local(|_| ())?;
        let tail = self.read_index().await?;
        timeout_at(deadline, self.shared.wait_until_applied(tail)).await.map_err(|_| {
            RequestError::local(
                Reason::Behind,
                format!("this replica has not applied entry {tail} yet: try again"),
            )
        })??;
        self.query_local(read)
    }

    /// Returns the index that a linearizable query must wait for. The tail would do, but a subscription reports its progress over
    /// entries that do not match only about once a second.
    async fn read_index(&self) -> Result<u64, RequestError> {
        if self.shared.query.is_some() {
            let applied = self.applied();
            let one = ReadOptions {
                query: self.shared.query.clone(),
                raw: true,
                limit: Some(1),
                ..ReadOptions::default()
            };
            match self.log.read(applied + 1, one.clone()).try_next().await {
                Ok(None) => return Ok(applied),
                Ok(Some(_)) => {
                    if let Some(last) =
                        self.log.read(None, ReadOptions { reverse: true, ..one }).try_next().await?
                    {
                        return Ok(last.index);
                    }
                }
                Err(error) if error.reason == Reason::Compacted => {}
                Err(error) => return Err(error),
            }
        }
        self.log.tail(Consistency::Linearizable).await
    }

    /// Returns what `ask` returns for the state that this replica has now, without contacting the log.
    ///
    /// # Errors
    /// Returns an error if the replica has stopped.
    pub fn query_local<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, ReplicaError> {
        if self.log.binding.closed.is_cancelled() {
            self.shared.stop(RequestError::closed().into());
        }
        self.shared.read(|state| read(&state.machine))
    }

    /// Returns the index of the checkpoint or position that the replica started from; 0 if there was none.
    pub fn started_at(&self) -> u64 {
        self.started_at
    }

    /// Returns the index of the last entry that the state includes.
    pub fn applied(&self) -> u64 {
        *self.shared.applied.borrow()
    }

    /// Waits until the replica stops, and returns why.
    pub async fn stopped(&self) -> ReplicaError {
        match self.shared.wait_until_applied(u64::MAX).await {
            Err(error) => error,
            Ok(()) => RequestError::local(Reason::Internal, "the log is full").into(),
        }
    }
}
