//! The driver's interface for the servers and the transport.

use super::disk::Done;
use super::entry_cache::{Position, Window};
use super::peers::Link;
use super::reports::{Application, Facts, History, Report};
use crate::storage::{LogReader, Place, Scrubbed, StorageError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_paxos::space::Volume;
use synod_paxos::system::Reply;
use synod_paxos::value::{Append, Checkpoint, Logged, Operation};
use synod_paxos::{
    AdminCommand, AdminOutcome, Consistency, Incarnation, Incoming, Index, MemberId, Rejection, RequestId,
    Slot,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

/// Largest total payload of unanswered appends at one member, in bytes (docs: reliability.md, "Bounds").
pub const APPENDS_IN_FLIGHT_BYTES: usize = 64 << 20;
/// Largest total size of values in peers' messages that wait for the driver, in bytes; further messages wait
/// on their connections.
pub(super) const INBOX_BYTES: usize = 32 << 20;
/// Bytes that a call counts for in addition to its payload.
const CALL_OVERHEAD: usize = 512;
/// Time that the driver gets to answer a request that was cancelled at its deadline.
const CANCEL_GRACE: Duration = Duration::from_secs(1);

/// The log's reply to a call, or why the call was rejected.
pub type CallOutcome = Result<Reply, Rejection>;

/// Where the response to a call goes.
#[derive(Debug)]
pub enum CallReply {
    /// To the caller that waits for it.
    Once(oneshot::Sender<CallOutcome>),
    /// To a stream of responses, with the call's tag.
    Tagged(u64, mpsc::UnboundedSender<(u64, CallOutcome)>),
}

impl CallReply {
    /// Delivers the response; does nothing if the caller is gone.
    pub(super) fn send(self, outcome: CallOutcome) {
        match self {
            CallReply::Once(waiting) => drop(waiting.send(outcome)),
            CallReply::Tagged(tag, stream) => drop(stream.send((tag, outcome))),
        }
    }
}

/// Bytes of rows behind a damaged one that are checked for further damage.
const LOOK_AHEAD: u64 = 16 << 20;
/// How long a reader waits for a damaged row to be healed from peers.
const HEALING: Duration = Duration::from_secs(30);

/// An input to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    Call {
        request: RequestId,
        operation: Operation,
        reply: CallReply,
        permit: OwnedSemaphorePermit,
    },
    Read(RequestId, Consistency, oneshot::Sender<Result<Index, Rejection>>),
    Admin(RequestId, AdminCommand, oneshot::Sender<Result<AdminOutcome, Rejection>>),
    Cancel(RequestId),
    Damaged(Slot),
    DamagedSnapshot(Slot),
    Space(Volume, BTreeSet<MemberId>),
    Status(oneshot::Sender<Report>),
    History(oneshot::Sender<History>),
    Application(oneshot::Sender<Application>),
    RepeatOf(Append, oneshot::Sender<Option<Reply>>),
    LinkUp(MemberId, Box<dyn Link>),
    LinkDown(MemberId, u64),
    /// That incarnation of the peer has ended: nothing listens any more at the
    /// address where it was connected.
    PeerGone(MemberId, Incarnation),
    Disk(Done),
    Stop,
}

/// Reasons why a request has no result.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The core rejected it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The deadline passed before the response.
    #[error("the deadline passed")]
    Deadline,
    /// The deadline passed before this member had applied what the reader has already seen.
    #[error("this member has applied the log up to index {applied} only: try again, or read elsewhere")]
    Behind {
        /// The last index applied here.
        applied: Index,
    },
    /// The member is stopping, or its disk was renewed.
    #[error("this member is stopping: try again in a moment")]
    Stopping,
}

/// A handle to a running driver; clones share it.
#[derive(Clone, Debug)]
pub struct Handle(pub(super) Arc<Ends>);

/// The ends of a driver's queues, and what it publishes. Every call takes a handle several times, so a clone must
/// not cost a count for each of them.
#[derive(Debug)]
pub(super) struct Ends {
    pub(super) commands: mpsc::UnboundedSender<Command>,
    pub(super) messages: mpsc::Sender<(Incoming, OwnedSemaphorePermit)>,
    /// Permits for the bytes of values in peers' messages that wait for the driver.
    pub(super) inbox: Arc<Semaphore>,
    pub(super) next_request: Arc<AtomicU64>,
    pub(super) in_flight: Arc<Semaphore>,
    pub(super) window: Arc<Window>,
    pub(super) checkpoints: watch::Receiver<Vec<Checkpoint>>,
    pub(super) facts: watch::Receiver<Facts>,
    pub(super) reader: LogReader,
    /// Changes when healed rows have reached the disk.
    pub(super) healed: watch::Receiver<u64>,
}

/// Cancels the request when it is dropped before the response came.
struct Waiting<'a> {
    handle: &'a Handle,
    request: RequestId,
    answered: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.handle.cancel(self.request);
        }
    }
}

impl Handle {
    fn request(&self) -> RequestId {
        RequestId(self.0.next_request.fetch_add(1, Ordering::Relaxed))
    }

    /// Sends a command. A stopped driver answers nothing, but its callers notice: the senders inside the
    /// command are dropped.
    pub(crate) fn tell(&self, command: Command) {
        drop(self.0.commands.send(command));
    }

    /// Delivers a peer's message whose sender and addressee were checked; waits while the driver is behind.
    /// Returns `false` if the driver has stopped.
    pub(crate) async fn deliver(&self, message: Incoming) -> bool {
        let bytes = message.message.value_bytes().min(INBOX_BYTES);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let Ok(permit) = self.0.inbox.clone().acquire_many_owned(bytes).await else { return false };
        self.0.messages.send((message, permit)).await.is_ok()
    }

    /// Bytes of appends and of peers' messages that wait for the driver, and the limit of each.
    pub(crate) fn waiting(&self) -> [(usize, usize); 2] {
        let taken = |limit: usize, places: &Semaphore| (limit - places.available_permits().min(limit), limit);
        [taken(APPENDS_IN_FLIGHT_BYTES, &self.0.in_flight), taken(INBOX_BYTES, &self.0.inbox)]
    }

    /// Cancels a request that no caller waits for any more. A call that was not proposed yet never will be.
    pub fn cancel(&self, request: RequestId) {
        self.tell(Command::Cancel(request));
    }

    /// Hands a call to the driver.
    ///
    /// # Errors
    /// [`Rejection::Backpressure`] if too much is waiting: nothing was appended.
    pub fn call(&self, operation: Operation, reply: CallReply) -> Result<RequestId, (Rejection, CallReply)> {
        let entries = operation.as_append().map(|append| &append.entries);
        let payload = entries.map_or(0, |entries| entries.iter().map(|entry| entry.size() + 64).sum());
        let size = u32::try_from((CALL_OVERHEAD + payload).min(APPENDS_IN_FLIGHT_BYTES)).unwrap_or(u32::MAX);
        let Ok(permit) = self.0.in_flight.clone().try_acquire_many_owned(size) else {
            return Err((Rejection::Backpressure, reply));
        };
        let request = self.request();
        self.tell(Command::Call { request, operation, reply, permit });
        Ok(request)
    }

    /// Makes a call and waits for its outcome.
    ///
    /// # Errors
    /// See [`RequestError`]. At the deadline the call is cancelled, and the core's answer to that is returned.
    pub async fn call_and_wait(
        &self,
        operation: Operation,
        deadline: Option<Instant>,
    ) -> Result<Reply, RequestError> {
        let (reply, answer) = oneshot::channel();
        let request = self
            .call(operation, CallReply::Once(reply))
            .map_err(|(rejection, _)| RequestError::Rejected(rejection))?;
        self.wait(request, answer, deadline).await
    }

    async fn wait<T>(
        &self,
        request: RequestId,
        mut answer: oneshot::Receiver<Result<T, Rejection>>,
        deadline: Option<Instant>,
    ) -> Result<T, RequestError> {
        let mut waiting = Waiting { handle: self, request, answered: false };
        let outcome = match deadline {
            None => (&mut answer).await,
            Some(deadline) => match tokio::time::timeout_at(deadline, &mut answer).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    self.cancel(request);
                    waiting.answered = true;
                    match tokio::time::timeout(CANCEL_GRACE, answer).await {
                        Ok(Ok(outcome)) => Ok(outcome),
                        Ok(Err(_)) | Err(_) => return Err(RequestError::Deadline),
                    }
                }
            },
        };
        waiting.answered = true;
        Ok(outcome.map_err(|_| RequestError::Stopping)??)
    }

    /// Returns a read point: what this member has applied by then is as fresh as `consistency` asks for.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn read_point(
        &self,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Index, RequestError> {
        let (reply, answer) = oneshot::channel();
        let request = self.request();
        self.tell(Command::Read(request, consistency, reply));
        self.wait(request, answer, Some(deadline)).await
    }

    /// Waits until `index` is applied here, and returns the last applied index.
    ///
    /// # Errors
    /// [`RequestError::Behind`] at the deadline.
    pub async fn applied(&self, index: Index, deadline: Instant) -> Result<Index, RequestError> {
        let mut positions = self.0.window.watch();
        let reached = positions.wait_for(|position| position.index >= index);
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(position)) => Ok(position.index),
            Ok(Err(_)) => Err(RequestError::Stopping),
            Err(_) => Err(RequestError::Behind { applied: self.position().index }),
        }
    }

    /// Sends an administrator's command and waits for its outcome.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn admin(
        &self,
        command: AdminCommand,
        deadline: Instant,
    ) -> Result<AdminOutcome, RequestError> {
        let (reply, answer) = oneshot::channel();
        let request = self.request();
        self.tell(Command::Admin(request, command, reply));
        self.wait(request, answer, Some(deadline)).await
    }

    /// The core's current status. A response also proves that the driver's loop runs.
    ///
    /// # Errors
    /// If the driver has stopped.
    pub async fn status(&self) -> Result<Report, RequestError> {
        let (reply, answer) = oneshot::channel();
        self.tell(Command::Status(reply));
        answer.await.map_err(|_| RequestError::Stopping)
    }

    /// The configurations and leaderships so far.
    ///
    /// # Errors
    /// If the driver has stopped.
    pub async fn history(&self) -> Result<History, RequestError> {
        let (reply, answer) = oneshot::channel();
        self.tell(Command::History(reply));
        answer.await.map_err(|_| RequestError::Stopping)
    }

    /// The consumers, checkpoints and positions of the application.
    ///
    /// # Errors
    /// If the driver has stopped.
    pub async fn application(&self) -> Result<Application, RequestError> {
        let (reply, answer) = oneshot::channel();
        self.tell(Command::Application(reply));
        answer.await.map_err(|_| RequestError::Stopping)
    }

    /// The earlier response to an append, if this member has applied an append that it
    /// repeats and still remembers it.
    pub async fn repeat_of(&self, append: Append) -> Option<Reply> {
        let (reply, answer) = oneshot::channel();
        self.tell(Command::RepeatOf(append, reply));
        answer.await.ok().flatten()
    }

    /// Reads this member's disk. Its calls block.
    pub(crate) fn reader(&self) -> LogReader {
        self.0.reader.clone()
    }

    /// The checkpoints that the log names, as far as this member has applied it, and their changes.
    pub fn checkpoints(&self) -> watch::Receiver<Vec<Checkpoint>> {
        self.0.checkpoints.clone()
    }

    /// This member's current state, and its changes.
    pub fn facts(&self) -> watch::Receiver<Facts> {
        self.0.facts.clone()
    }

    /// This member's state at this moment.
    pub(crate) fn current(&self) -> watch::Ref<'_, Facts> {
        self.0.facts.borrow()
    }

    /// Index of the newest checkpoint.
    pub fn newest_checkpoint(&self) -> Option<Index> {
        self.0.checkpoints.borrow().last().map(|newest| newest.index)
    }

    /// The position up to which this member has applied the log.
    pub fn position(&self) -> Position {
        self.0.window.position()
    }

    /// The first index that can be read here; earlier entries were trimmed.
    pub fn first_index(&self) -> Index {
        self.0.window.first_index()
    }

    /// The applied position, and its changes.
    pub fn watch(&self) -> watch::Receiver<Position> {
        self.0.window.watch()
    }

    /// Returns entries `from ..= through`, where `through` is applied: from memory, or else from the disk on
    /// a thread that may block. It returns at most `entries` and about `bytes`, but at least one entry. If
    /// the first one's row is damaged, it asks the peers for the row and waits.
    ///
    /// # Errors
    /// If the disk cannot be read, or no peer supplies the row within [`HEALING`].
    pub async fn entries(
        &self,
        from: Index,
        through: Index,
        (entries, bytes): (usize, usize),
    ) -> Result<Vec<Logged>, StorageError> {
        let stored = match self.0.window.entries((from, through), entries, bytes) {
            Ok(found) => return Ok(found),
            Err(stored) => stored,
        };
        let mut healed = self.0.healed.clone();
        let until = Instant::now() + HEALING;
        loop {
            // Before the disk is read, so that a row that is healed in the meantime is noticed.
            healed.mark_unchanged();
            let reader = self.0.reader.clone();
            let reading = tokio::task::spawn_blocking(move || reader.entries((from, stored), entries, bytes));
            let found =
                reading.await.map_err(|e| StorageError::Damaged { what: "the log", why: e.to_string() })?;
            let Err(StorageError::DamagedRow { slot }) = found else { return found };
            // The rows behind a damaged one are mostly damaged as well: ask for all of them at once.
            let more = self.scrub(Place::Row(slot), LOOK_AHEAD).await.map(|found| found.damaged);
            self.damaged(slot);
            more.unwrap_or_default().into_iter().for_each(|slot| self.damaged(slot));
            match tokio::time::timeout_at(until, healed.changed()).await {
                Ok(Ok(())) => {}
                // No peer has the row, or the driver has ended.
                Ok(Err(_)) | Err(_) => return found,
            }
        }
    }

    /// Rereads about `bytes` of the log and reports the damage, on a thread that may block.
    ///
    /// # Errors
    /// If the newest segment cannot be read.
    pub(crate) async fn scrub(&self, from: Place, bytes: u64) -> Result<Scrubbed, StorageError> {
        let reader = self.0.reader.clone();
        let reading = tokio::task::spawn_blocking(move || reader.scrub(from, bytes));
        reading.await.map_err(|e| StorageError::Damaged { what: "the log", why: e.to_string() })?
    }

    /// Reports the row of `slot` as damaged on this disk, so that it is healed.
    pub(crate) fn damaged(&self, slot: Slot) {
        self.tell(Command::Damaged(slot));
    }

    /// Reports the snapshot at `slot` as damaged on this disk, so that it is rewritten.
    pub(crate) fn damaged_snapshot(&self, slot: Slot) {
        self.tell(Command::DamagedSnapshot(slot));
    }

    /// Reports this member's volume, and the peers whose disks are too full for appends.
    pub(crate) fn space(&self, volume: Volume, full_peers: BTreeSet<MemberId>) {
        self.tell(Command::Space(volume, full_peers));
    }

    /// Ends the driver; waiting requests are answered with [`RequestError::Stopping`].
    pub fn stop(&self) {
        self.tell(Command::Stop);
    }

    /// Resolves when the driver has ended.
    pub async fn stopped(&self) {
        self.0.commands.closed().await;
    }
}
