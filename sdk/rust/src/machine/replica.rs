//! The replica as its application uses it: the start, proposals, queries and the status.

use super::admission::Lines;
use super::calls::{Abilities, unblock};
use super::follower::{Follower, PendingStart, first_request};
use super::link::Link;
use super::shared::{Proposal, Shared, closed_replica};
use super::status::StatusBoard;
use super::{Machine, ProposeError, ReplicaError, ReplicaOptions, ReplicaStatus, release};
use crate::error::{AppendError, RequestError};
use crate::retry::deadline_after;
use crate::{AppendOptions, Appended, Client, NewEntry, Outcome, Query, Reason};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::DropGuard;

/// A [`Machine`] that follows the log. Cheap to clone; it ends when the last clone is dropped.
///
/// A replica starts from the newest checkpoint and applies every command after it. Its member has checkpoints saved, so that the
/// log can be trimmed, and stops a replica whose state differs from that of the others. The first checkpoint is the initial state
/// of the first replica, so give all replicas a machine in the same initial state.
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
///     fn digest(&self) -> Option<Vec<u8>> {
///         Some(self.0.to_be_bytes().into())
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
    inner: Arc<Inner<M>>,
}

/// What the clones of a replica share, and its tasks do not.
struct Inner<M: Machine> {
    shared: Arc<Shared<M>>,
    query: Option<Query>,
    lines: Lines,
    started_at: u64,
    /// Ends the tasks when the last clone is dropped.
    _tasks: DropGuard,
}

impl<M: Machine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Replica { log: self.log.clone(), inner: self.inner.clone() }
    }
}

impl<M: Machine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("applied", &self.applied()).finish_non_exhaustive()
    }
}

fn behind(message: impl Into<String>) -> ReplicaError {
    RequestError::local(Reason::Behind, message).into()
}

impl<M: Machine> Replica<M> {
    /// Starts a replica of `machine` with [`ReplicaOptions::default`]. The start does not wait for the commands after the
    /// checkpoint: [`Replica::wait_until_current`] does.
    ///
    /// # Errors
    /// Returns an error if no checkpoint can be fetched and restored, or the machine cannot restore its own snapshot;
    /// `Reason::Compacted` if the log was trimmed without a checkpoint; [`ReplicaError::Incompatible`] if this release was stopped.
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
        options.check()?;
        let release = options.release.clone();
        let (release, abilities, machine) =
            unblock(move || (release::resolve::<M>(release), Abilities::probe(&machine), machine)).await;
        let request = first_request(&options, release?, abilities)?;

        let index = options.position.map_or(0, |position| position.index);
        let link = Link::new(log.clone(), options.checkpoint_name);
        let shared = Arc::new(Shared::new(machine, index, link, StatusBoard::new(options.on_status)));
        let tasks = shared.ended.clone().drop_guard();
        let (done, started) = oneshot::channel();
        let start = PendingStart { timeout: log.timeout, index, done };
        tokio::spawn(follow(
            log.clone(),
            shared.clone(),
            Follower::new(shared.clone(), abilities, request, start),
        ));

        let Ok(started_at) = started.await else { return Err(shared.stopped().await) };
        let inner =
            Inner { shared, query: options.query, lines: Lines::default(), started_at, _tasks: tasks };
        Ok(Replica { log, inner: Arc::new(inner) })
    }

    fn shared(&self) -> &Shared<M> {
        &self.inner.shared
    }

    /// Sets the timeout of proposals and queries. Default: the client's. Other clones keep theirs.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Replica<M> {
        Replica { log: self.log.timeout(timeout), inner: self.inner }
    }

    /// Stops this replica and its clones: every further use fails with `Reason::Closed`, and pending proposals are cancelled.
    /// The client stays open.
    pub fn close(&self) {
        self.shared().stop(closed_replica());
    }

    /// Appends a command exactly once and returns the result of [`Machine::apply`] for it on this replica. If the query of a live
    /// replica lacks the command, as during a rollout, the proposal waits until that replica has gone.
    ///
    /// # Errors
    /// See [`ProposeError`].
    #[expect(
        clippy::result_large_err,
        reason = "applications match on the public error, so it cannot be boxed"
    )]
    pub async fn propose(&self, command: impl Into<NewEntry>) -> Result<M::Output, ProposeError> {
        self.propose_with(command, AppendOptions::default()).await
    }

    /// Like [`Replica::propose`], with options for the append. The timeout also covers the wait for the result.
    ///
    /// # Errors
    /// See [`ProposeError`].
    #[expect(
        clippy::result_large_err,
        reason = "applications match on the public error, so it cannot be boxed"
    )]
    pub async fn propose_with(
        &self,
        command: impl Into<NewEntry>,
        options: AppendOptions,
    ) -> Result<M::Output, ProposeError> {
        let deadline = deadline_after(options.timeout.unwrap_or(self.log.timeout));
        let command: NewEntry = command.into();
        if let Some(query) = &self.inner.query
            && !query.matches(command.event_type.as_ref(), &command.tags)
        {
            let message = "the command does not match the replica's query: give it the type or the tags";
            return Err(AppendError::invalid_argument(message).into());
        }
        let proposal =
            Proposal::begin(self.shared()).map_err(|error| ProposeError::Stopped { index: None, error })?;
        let appended = match self.shared().board.needs_admission() || !self.inner.lines.is_empty() {
            // The box keeps the future of the usual proposal small.
            true => Box::pin(self.admit_and_append(command, options, deadline)).await?,
            false => self.append(command, options).await?,
        };
        let index = appended.first_index;
        // The result shows whether the entry was applied in time.
        drop(timeout_at(deadline, self.shared().wait_until_applied(index)).await);
        match proposal.result(index) {
            Ok((Some(result), _)) => result.map_err(|message| ProposeError::InvalidEntry { index, message }),
            Ok((None, applied)) if applied >= index => Err(ProposeError::AlreadyApplied { index }),
            Ok((None, _)) => Err(ProposeError::ResultUnknown { index }),
            Err(ReplicaError::Request(error)) if error.reason == Reason::Closed => {
                Err(ProposeError::ResultUnknown { index })
            }
            Err(error) => Err(ProposeError::Stopped { index: Some(index), error }),
        }
    }

    async fn append(&self, command: NewEntry, options: AppendOptions) -> Result<Appended, AppendError> {
        tokio::select! {
            biased;
            appended = self.log.append_entries(vec![command], options) => appended,
            error = self.closed() => Err(AppendError::OutcomeUnknown(error.of_append(Outcome::Unknown))),
        }
    }

    /// Appends a command once every live replica can apply it, and after the earlier proposals of the same task.
    #[expect(
        clippy::result_large_err,
        reason = "applications match on the public error, so it cannot be boxed"
    )]
    async fn admit_and_append(
        &self,
        command: NewEntry,
        options: AppendOptions,
        deadline: Instant,
    ) -> Result<Appended, ProposeError> {
        let place = self.inner.lines.join();
        let in_order = async {
            let message = "an earlier proposal of this task still waits until every replica can apply it";
            timeout_at(deadline, place.reach_head())
                .await
                .map_err(|_| RequestError::local(Reason::Deadline, message))
        };
        let admitted = async {
            match self.shared().board.needs_admission() {
                true => self.shared().link.admit(&command, deadline).await,
                false => Ok(()),
            }
        };
        let (head, ()) = tokio::select! {
            biased;
            error = self.stopped() => return Err(ProposeError::Stopped { index: None, error }),
            ready = futures::future::try_join(in_order, admitted) => {
                ready.map_err(|error| AppendError::NotAppended(error.of_append(Outcome::NotAppended)))?
            }
        };
        let timeout = Some(deadline.saturating_duration_since(Instant::now()));
        let mut append = pin!(self.append(command, AppendOptions { timeout, ..options }));
        // An append takes its place in the client's order when it is first polled.
        let first_poll = futures::poll!(append.as_mut());
        drop(head);
        drop(place);
        match first_poll {
            Poll::Ready(appended) => Ok(appended?),
            Poll::Pending => Ok(append.await?),
        }
    }

    /// Resolves when the replica is closed, and never if it fails: then an append that it has submitted still completes.
    async fn closed(&self) -> RequestError {
        match self.stopped().await {
            ReplicaError::Request(error) if error.reason == Reason::Closed => error,
            _ => std::future::pending().await,
        }
    }

    /// Returns what `read` returns for the machine. The state includes every command whose proposal had returned
    /// before this request, on any replica.
    ///
    /// # Errors
    /// Returns an error if the log cannot be reached in time ([`Client::timeout`]) or the replica has stopped.
    pub async fn query<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, ReplicaError> {
        let deadline = deadline_after(self.log.timeout);
        self.check_running()?;
        let index = tokio::select! {
            biased;
            error = self.stopped() => return Err(error),
            index = self.shared().link.sync(deadline) => index?,
        };
        let mut read = Some(read);
        loop {
            timeout_at(deadline, self.shared().wait_until_applied(index)).await.map_err(|_| {
                behind(format!("this replica has not applied entry {index} yet: try again"))
            })??;
            // A restore may have begun since the wait has ended.
            let answer = self
                .shared()
                .read(|machine, applied| read.take_if(|_| applied >= index).map(|read| read(machine)))?;
            if let Some(answer) = answer.flatten() {
                return Ok(answer);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns what `read` returns for the state that this replica has now, without contacting the log.
    ///
    /// # Errors
    /// Returns an error if the replica has stopped. Fails with `Reason::Behind` while the replica has no state: during the restore
    /// of a [streamed](Machine::is_streamed) machine, and just after a method of the machine has failed. To wait for that here
    /// would block the runtime that must end it.
    pub fn query_local<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, ReplicaError> {
        self.stop_if_client_is_closed();
        let answer = self.shared().read(|machine, _| read(machine))?;
        answer.ok_or_else(|| behind("this replica has no state at the moment: try again"))
    }

    fn stop_if_client_is_closed(&self) {
        if self.log.binding.closed.is_cancelled() {
            self.shared().stop(RequestError::closed().into());
        }
    }

    fn check_running(&self) -> Result<(), ReplicaError> {
        self.stop_if_client_is_closed();
        self.shared().check_running()
    }

    /// Returns whether the replica is catching up, current or cut off. A replica that has stopped is cut off.
    pub fn status(&self) -> ReplicaStatus {
        if self.shared().ended.is_cancelled() { ReplicaStatus::CutOff } else { self.shared().board.status() }
    }

    /// Waits until the status is [`ReplicaStatus::Current`]. Call it before the application reports that it is ready.
    ///
    /// # Errors
    /// Returns an error if the replica has stopped; `Reason::Deadline` after `timeout`.
    pub async fn wait_until_current(&self, timeout: Duration) -> Result<(), ReplicaError> {
        self.check_running()?;
        tokio::select! {
            biased;
            error = self.stopped() => Err(error),
            current = timeout_at(deadline_after(timeout), self.shared().board.wait_until_current()) => {
                current.map_err(|_| {
                    let message = format!("the status of this replica is still {}", self.status().as_str());
                    RequestError::local(Reason::Deadline, message).into()
                })
            }
        }
    }

    /// Returns the index of the checkpoint or position that the replica started from; 0 if there was none.
    pub fn started_at(&self) -> u64 {
        self.inner.started_at
    }

    /// Returns the index of the machine's newest checkpoint, as the member has last reported it.
    pub fn checkpoint(&self) -> u64 {
        self.shared().board.checkpoint()
    }

    /// Returns the index of the last entry that the state includes.
    pub fn applied(&self) -> u64 {
        self.shared().progress().applied
    }

    /// Waits until the replica stops, and returns why.
    pub async fn stopped(&self) -> ReplicaError {
        self.shared().stopped().await
    }
}

/// Runs the follower until the replica stops, or its client is closed.
async fn follow<M: Machine>(log: Client, shared: Arc<Shared<M>>, follower: Follower<M>) {
    // Even a panic of this task must not leave callers waiting for a replica that no longer runs.
    let _ended = shared.ended.clone().drop_guard();
    tokio::select! {
        biased;
        () = shared.ended.cancelled() => {}
        () = log.binding.closed.cancelled() => shared.stop(RequestError::closed().into()),
        () = follower.run() => {}
    }
}
