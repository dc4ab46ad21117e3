//! The driver's interface for the servers and the transport.

use super::disk::{DiskEvent, PurgeJob};
use super::groups::{Group, GroupOutcome};
use super::in_flight::{APPENDS_IN_FLIGHT_BYTES, InFlight, InFlightPermit};
use super::lock_watches::{LockChanges, LockWatches};
use super::peers::Link;
use super::queue_watches::{QueueChanges, QueueWatches};
use super::reports::{ApplicationState, BrokenLink, ClusterHistory, StatusReport, StatusSummary};
use crate::replica::entry_cache::{EntryCache, Position};
use crate::replica::files::applied::AppliedHistory;
use crate::replica::files::store::HistoryStore;
use crate::replica::page_cache::PageCache;
use crate::replica::tag_index::TagIndex;
use crate::storage::LogReader;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_archive::LogView;
use synod_log::appends::{Search, SearchResult};
use synod_log::backup::Demotion;
use synod_log::checkpoints::Checkpoints;
use synod_log::history;
use synod_log::locks::HolderChanges;
use synod_log::machines::Machines;
use synod_log::query::TermHasher;
use synod_log::reads::stream_cache::StreamCache;
use synod_log::state_machine::{ApplyError, Reply, SystemState};
use synod_log::value::{Append, Operation};
use synod_paxos::space::Volume;
use synod_paxos::{
    AdminCommand, AdminOutcome, Consistency, Incarnation, Incoming, Index, MemberId, Rejection, RequestId,
    Slot,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

/// Largest total size of values in peers' messages that wait for the driver, in bytes; further messages wait
/// on their connections.
pub(super) const INBOX_BYTES: usize = 32 << 20;
/// How long to wait for the driver's response to a request that was cancelled at its deadline. It is constant, because
/// the driver responds without the disk or the network.
const CANCEL_GRACE: Duration = Duration::from_secs(1);

/// Commit latencies by which a timeout is extended: for a read point, the write in progress, the command itself, and a margin.
const LATENCIES_PER_TIMEOUT: u32 = 4;

/// The log's reply to a request, or why the request was rejected.
pub type CommandOutcome = Result<Reply, Rejection>;

type Inspector = dyn FnOnce(Option<&SystemState>) + Send;

/// Reads the applied state inside the driver's loop.
pub(crate) struct Inspection(pub(super) Box<Inspector>);

impl std::fmt::Debug for Inspection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inspection")
    }
}

/// An input to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    Propose {
        request: RequestId,
        operation: Operation,
        reply: oneshot::Sender<CommandOutcome>,
        permit: InFlightPermit,
    },
    /// The id of the first append, and the appends.
    ProposeGroup(RequestId, Vec<Operation>, Group),
    Read(RequestId, Consistency, oneshot::Sender<Result<Index, Rejection>>),
    Admin(RequestId, AdminCommand, oneshot::Sender<Result<AdminOutcome, Rejection>>),
    Cancel(RequestId),
    Damaged(Slot),
    DamagedSnapshot(Slot),
    Space {
        measured: Volume,
        reserve: u64,
        full_peers: BTreeSet<MemberId>,
    },
    Status(oneshot::Sender<StatusReport>),
    History(oneshot::Sender<ClusterHistory>),
    ApplicationState(oneshot::Sender<ApplicationState>),
    LogView(oneshot::Sender<Option<LogView>>),
    Inspect(Inspection),
    /// The results of a batch of searches, and where the next batch goes.
    SearchResults(BTreeMap<RequestId, SearchResult>, oneshot::Sender<Vec<Search>>),
    ListedPeers(std::collections::BTreeSet<MemberId>),
    LinkUp(MemberId, Box<dyn Link>),
    LinkDown(MemberId, u64),
    /// That incarnation of the peer has ended: nothing listens any more at the
    /// address where it was connected.
    PeerGone(MemberId, Incarnation),
    Purge(PurgeJob),
    Disk(DiskEvent),
    /// Only a dev cluster sends this and the next one.
    SkipLogTime(Duration),
    SkipElectionTimeout,
    Stop,
}

/// Reasons why a request has no result.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The core rejected it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The core rejected it for lack of a response from the leader, to which this member has no working link.
    #[error("{link}: retry, or use another member")]
    LeaderUnreachable {
        /// The link that does not work.
        link: Arc<BrokenLink>,
        /// Whether it was a read that has waited for a known leader until its deadline.
        is_unconfirmed_read: bool,
    },
    /// The deadline passed before the response.
    #[error("the deadline passed")]
    Deadline,
    /// The deadline passed before this member had applied what the reader has already seen.
    #[error("this member has applied the log up to index {applied} only: try again, or read elsewhere")]
    Behind {
        /// The last index applied here.
        applied: Index,
    },
    /// A read needs entries for which this member has no space.
    #[error(
        "this member's disk is full, so it lacks the newest entries: make the volume larger, use another member, or read with \
         sequential consistency"
    )]
    BehindWithFullDisk,
    /// The member is stopping, or its disk was renewed.
    #[error("this member is stopping: try again in a moment")]
    Stopping,
}

/// A handle to a running driver; clones share it.
#[derive(Clone, Debug)]
pub struct Handle(pub(super) Arc<HandleInner>);

/// The senders of a driver's queues, and what it publishes. They share one `Arc`, because every request clones the handle
/// several times.
#[derive(Debug)]
pub(super) struct HandleInner {
    pub(super) commands: mpsc::UnboundedSender<Command>,
    pub(super) messages: mpsc::Sender<(Incoming, OwnedSemaphorePermit)>,
    /// Permits for the bytes of values in peers' messages that wait for the driver.
    pub(super) inbox: Arc<Semaphore>,
    pub(super) next_request: Arc<AtomicU64>,
    pub(super) in_flight: InFlight,
    pub(super) cache: Arc<EntryCache>,
    pub(super) tag_index: TagIndex,
    pub(super) history_store: HistoryStore,
    pub(super) page_cache: PageCache,
    /// The last index that the disk had when the driver started.
    pub(super) recovered_index: Index,
    pub(super) checkpoints: watch::Receiver<Checkpoints>,
    pub(super) machines: watch::Receiver<Machines>,
    pub(super) summary: watch::Receiver<StatusSummary>,
    pub(super) reader: LogReader,
    /// Changes when repaired records have reached the disk.
    pub(super) healed: watch::Receiver<u64>,
    /// Has a receiver for each [`TailReader`].
    pub(super) tail_readers: watch::Sender<()>,
    pub(super) queue_watches: Arc<QueueWatches>,
    pub(super) lock_watches: Arc<LockWatches>,
    /// See [`Handle::expect_demotion`].
    pub(super) expected_demotion: parking_lot::RwLock<Option<Demotion>>,
}

/// Held while a client waits for new entries, so that this member learns of them at once instead of with the next heartbeat.
#[derive(Debug)]
pub struct TailReader {
    _counted: watch::Receiver<()>,
}

/// Cancels the request when it is dropped before the response came.
struct CancelOnDrop<'a> {
    handle: &'a Handle,
    request: RequestId,
    completed: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.completed {
            self.handle.cancel(self.request);
        }
    }
}

impl Handle {
    fn next_request_id(&self) -> RequestId {
        RequestId(self.0.next_request.fetch_add(1, Ordering::Relaxed))
    }

    /// Sends a command. A stopped driver does not respond, but its callers notice: the senders inside the
    /// command are dropped.
    pub(crate) fn send_command(&self, command: Command) {
        drop(self.0.commands.send(command));
    }

    /// Advances the log's time. Only for dev clusters.
    pub fn skip_log_time(&self, span: Duration) {
        self.send_command(Command::SkipLogTime(span));
    }

    /// Lets the election timeout pass. Only for dev clusters.
    pub fn skip_election_timeout(&self) {
        self.send_command(Command::SkipElectionTimeout);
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
    pub fn queue_usage(&self) -> [(usize, usize); 2] {
        let usage =
            |limit: usize, permits: &Semaphore| (limit - permits.available_permits().min(limit), limit);
        [usage(APPENDS_IN_FLIGHT_BYTES, &self.0.in_flight.all), usage(INBOX_BYTES, &self.0.inbox)]
    }

    /// Cancels a request or a group that no caller waits for any more. A request that was not proposed yet never will be.
    pub fn cancel(&self, request: RequestId) {
        self.send_command(Command::Cancel(request));
    }

    /// Rejects requests as if the log had this demotion already, except for changes of the demotion. `None` ends that.
    pub(crate) fn expect_demotion(&self, demotion: Option<Demotion>) {
        *self.0.expected_demotion.write() = demotion;
    }

    /// Fails with [`Rejection::Backpressure`] if too much is waiting. `other_bytes` stay in memory with the operations.
    fn admit(&self, operations: &[Operation], other_bytes: usize) -> Result<InFlightPermit, Rejection> {
        if let Some(demotion) = *self.0.expected_demotion.read()
            && !matches!(operations, [Operation::Demotion(_)])
        {
            return Err(Rejection::State(ApplyError::Demoted(demotion)));
        }
        self.0.in_flight.try_acquire(operations, other_bytes).ok_or(Rejection::Backpressure)
    }

    /// Hands one or more appends of one client to the driver, which sends their outcomes to `reply` with the tag. They may keep
    /// `other_bytes` of their message in memory. Returns the id by which the group is cancelled. After an error, nothing was appended.
    pub fn propose_group(
        &self,
        appends: Vec<Operation>,
        other_bytes: usize,
        tag: u64,
        reply: mpsc::UnboundedSender<GroupOutcome>,
    ) -> Result<RequestId, Rejection> {
        let group = Group::new(tag, reply, appends.len(), self.admit(&appends, other_bytes)?);
        let first = RequestId(self.0.next_request.fetch_add(appends.len() as u64, Ordering::Relaxed));
        self.send_command(Command::ProposeGroup(first, appends, group));
        Ok(first)
    }

    /// Makes a request and waits for its outcome.
    ///
    /// # Errors
    /// See [`RequestError`]. At the deadline the request is cancelled, and the core's response to the cancellation is returned.
    pub async fn propose_and_wait(
        &self,
        operation: Operation,
        deadline: Option<Instant>,
    ) -> Result<Reply, RequestError> {
        self.propose_or_cancel(operation, deadline, std::future::pending::<()>()).await
    }

    /// As [`Handle::propose_and_wait`], but also cancels the request when `cancel` resolves.
    pub async fn propose_or_cancel(
        &self,
        operation: Operation,
        deadline: Option<Instant>,
        cancel: impl Future,
    ) -> Result<Reply, RequestError> {
        let (reply, response) = oneshot::channel();
        let permit = self.admit(std::slice::from_ref(&operation), 0)?;
        let request = self.next_request_id();
        self.send_command(Command::Propose { request, operation, reply, permit });
        let mut waiting = std::pin::pin!(self.wait(request, response, deadline));
        tokio::select! {
            biased;
            outcome = &mut waiting => return outcome,
            _ = cancel => self.cancel(request),
        }
        waiting.await
    }

    async fn wait<T>(
        &self,
        request: RequestId,
        mut response: oneshot::Receiver<Result<T, Rejection>>,
        deadline: Option<Instant>,
    ) -> Result<T, RequestError> {
        let mut waiting = CancelOnDrop { handle: self, request, completed: false };
        let outcome = match deadline {
            None => (&mut response).await,
            Some(deadline) => match tokio::time::timeout_at(deadline, &mut response).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    self.cancel(request);
                    waiting.completed = true;
                    match tokio::time::timeout(CANCEL_GRACE, response).await {
                        Ok(Ok(outcome)) => Ok(outcome),
                        Ok(Err(_)) | Err(_) => return Err(RequestError::Deadline),
                    }
                }
            },
        };
        waiting.completed = true;
        outcome.map_err(|_| RequestError::Stopping)?.map_err(|rejection| self.explain(rejection))
    }

    /// Converts a rejection to an error, which names the link to the leader or the full disk if that is the cause.
    pub fn explain(&self, rejection: Rejection) -> RequestError {
        let is_unconfirmed_read = matches!(rejection, Rejection::NotConfirmed);
        if (is_unconfirmed_read || matches!(rejection, Rejection::NoLeader))
            && let Some(link) = self.summary().broken_link.clone()
        {
            return RequestError::LeaderUnreachable { link, is_unconfirmed_read };
        }
        if is_unconfirmed_read && self.summary().is_behind_with_full_disk() {
            return RequestError::BehindWithFullDisk;
        }
        RequestError::Rejected(rejection)
    }

    /// Returns a linearizable read point for a client. Unlike the member's own tasks, a client does not wait for a full disk to
    /// get space: it gets the cause at once, and can retry or go to another member.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn client_read_point(&self, deadline: Instant) -> Result<Index, RequestError> {
        if self.summary().is_behind_with_full_disk() {
            return Err(RequestError::BehindWithFullDisk);
        }
        self.read_point(Consistency::Linearizable, deadline).await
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
        let (reply, response) = oneshot::channel();
        let request = self.next_request_id();
        self.send_command(Command::Read(request, consistency, reply));
        self.wait(request, response, Some(deadline)).await
    }

    /// Waits until `index` is applied here, and returns the last applied index.
    ///
    /// # Errors
    /// [`RequestError::Behind`] at the deadline.
    pub async fn applied(&self, index: Index, deadline: Instant) -> Result<Index, RequestError> {
        let mut positions = self.0.cache.watch();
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
        let (reply, response) = oneshot::channel();
        let request = self.next_request_id();
        self.send_command(Command::Admin(request, command, reply));
        self.wait(request, response, Some(deadline)).await
    }

    /// The core's current status. A response also proves that the driver's loop runs.
    ///
    /// # Errors
    /// If the driver has stopped.
    pub async fn status(&self) -> Result<StatusReport, RequestError> {
        let (reply, response) = oneshot::channel();
        self.send_command(Command::Status(reply));
        response.await.map_err(|_| RequestError::Stopping)
    }

    /// The configurations and leaderships so far.
    ///
    /// # Errors
    /// If the driver has stopped.
    pub async fn history(&self) -> Result<ClusterHistory, RequestError> {
        let (reply, response) = oneshot::channel();
        self.send_command(Command::History(reply));
        response.await.map_err(|_| RequestError::Stopping)
    }

    /// The consumers, checkpoints and positions of the application.
    ///
    /// # Errors
    /// If the driver has stopped.
    pub async fn application(&self) -> Result<ApplicationState, RequestError> {
        let (reply, response) = oneshot::channel();
        self.send_command(Command::ApplicationState(reply));
        response.await.map_err(|_| RequestError::Stopping)
    }

    /// The applied log, for a backup; `None` unless this member is active and has caught up since its start. Its last
    /// slots may not be durable here yet.
    pub(crate) async fn log_view(&self) -> Option<LogView> {
        let (reply, response) = oneshot::channel();
        self.send_command(Command::LogView(reply));
        response.await.ok().flatten()
    }

    /// The original response, if the append is a duplicate of one that this member has applied and still remembers.
    pub async fn duplicate_reply(&self, append: Append) -> Option<Reply> {
        self.inspect(move |system| system.duplicate_reply(&append)).await.ok().flatten().flatten()
    }

    /// Returns what `read` makes of the applied state; `None` if this member has no log yet. The driver waits for `read`.
    /// The state may be ahead of [`Handle::position`] for a moment.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&SystemState) -> T + Send + 'static,
    ) -> Result<Option<T>, RequestError> {
        let (reply, response) = oneshot::channel();
        // The caller may be gone.
        let inspection = move |system: Option<&SystemState>| drop(reply.send(system.map(read)));
        self.send_command(Command::Inspect(Inspection(Box::new(inspection))));
        response.await.map_err(|_| RequestError::Stopping)
    }

    /// Delivers the results of the last batch of searches, and waits for the next batch; `None` once the driver has ended.
    pub(crate) async fn next_searches(
        &self,
        results: BTreeMap<RequestId, SearchResult>,
    ) -> Option<Vec<Search>> {
        let (reply, response) = oneshot::channel();
        self.send_command(Command::SearchResults(results, reply));
        response.await.ok()
    }

    /// Reads this member's disk. Its calls block.
    pub fn reader(&self) -> LogReader {
        self.0.reader.clone()
    }

    /// The checkpoints that the log names, as far as this member has applied it, and their changes.
    pub fn checkpoints(&self) -> watch::Receiver<Checkpoints> {
        self.0.checkpoints.clone()
    }

    /// The same for the machines. Both may be ahead of [`Handle::position`] for a moment, and are never behind it.
    pub fn machines(&self) -> watch::Receiver<Machines> {
        self.0.machines.clone()
    }

    /// This member's current state, and its changes.
    pub fn watch_summary(&self) -> watch::Receiver<StatusSummary> {
        self.0.summary.clone()
    }

    /// This member's state at this moment.
    pub fn summary(&self) -> watch::Ref<'_, StatusSummary> {
        self.0.summary.borrow()
    }

    /// Extends a timeout that suits a LAN with fast disks by the measured time of a few commands. Every timeout that waits for
    /// a quorum goes through this (docs: reference/limits.md, "How timeouts adapt").
    pub fn extend(&self, timeout: Duration) -> Duration {
        timeout + LATENCIES_PER_TIMEOUT * self.summary().commit_latency
    }

    /// The position up to which this member has applied the log.
    pub fn position(&self) -> Position {
        self.0.cache.position()
    }

    /// The index after the last one that the default retention has removed.
    pub fn first_index(&self) -> Index {
        self.0.cache.first_index()
    }

    /// The first index that the slots have.
    pub fn first_slot_index(&self) -> Index {
        self.0.cache.first_slot_index()
    }

    /// The first index that is read from the slots, and that the tag index covers.
    pub(crate) fn first_unsealed(&self) -> Index {
        self.0.cache.first_unsealed()
    }

    /// History's part of the applied state, and its changes. It may be ahead of [`Handle::position`] for a moment.
    pub fn watch_history(&self) -> watch::Receiver<Arc<history::History>> {
        self.0.cache.history.watch()
    }

    /// The same with the table of tombstones.
    pub fn applied_history(&self) -> &AppliedHistory {
        &self.0.cache.history
    }

    /// The log's hash function; `None` until this member has applied the start of the first leader.
    pub fn final_hasher(&self) -> Option<TermHasher> {
        self.0.cache.hasher.get().copied()
    }

    /// The hash function of the entries that are applied by now. Terms for later ones need [`Handle::final_hasher`].
    pub fn hasher(&self) -> TermHasher {
        // Without entries, any function finds the same.
        self.final_hasher().unwrap_or(TermHasher::PLACEHOLDER)
    }

    /// Whether this applied entry and all later ones are in memory.
    pub fn is_cached(&self, index: Index) -> bool {
        self.0.cache.contains(index)
    }

    /// The states of recently loaded streams. The driver waits for the guard, so neither the position nor the history advances
    /// while it is held.
    pub fn stream_cache(&self) -> parking_lot::MutexGuard<'_, StreamCache> {
        self.0.cache.streams.lock()
    }

    /// The pages of this log that were encoded for subscribers.
    pub fn page_cache(&self) -> &PageCache {
        &self.0.page_cache
    }

    /// The history files on this disk.
    pub fn history_store(&self) -> &HistoryStore {
        &self.0.history_store
    }

    /// See [`LogStorage::purge`](crate::storage::LogStorage::purge).
    pub(crate) async fn purge_slots(&self, through: Slot, max_copy_bytes: u64) -> bool {
        let (reply, response) = oneshot::channel();
        self.send_command(Command::Purge(PurgeJob { through, max_copy_bytes, reply }));
        response.await.unwrap_or(false)
    }

    /// The tag index of this log.
    pub fn tag_index(&self) -> &TagIndex {
        &self.0.tag_index
    }

    /// The last index that the disk had when the driver started. Later ones came from the cluster.
    pub(crate) fn recovered_index(&self) -> Index {
        self.0.recovered_index
    }

    /// The wall-clock time at which the member opened its volume.
    pub fn opened_at(&self) -> synod_paxos::Time {
        synod_net::runtime::clock::with_dev_offset(self.0.cache.opened_at)
    }

    /// Registers a client that waits for new entries.
    pub fn tail_reader(&self) -> TailReader {
        TailReader { _counted: self.0.tail_readers.subscribe() }
    }

    /// The changes of an existing queue that are applied from now on.
    pub fn watch_queue(&self, name: &str) -> QueueChanges {
        self.0.queue_watches.subscribe(name)
    }

    /// The changes of a lock's holder that are applied from now on.
    pub fn watch_lock(&self, name: &str) -> LockChanges {
        self.0.lock_watches.subscribe(name)
    }

    /// The recent arrivals and ends of the holders of all locks.
    pub fn watch_holders(&self) -> watch::Receiver<HolderChanges> {
        self.0.lock_watches.holders.subscribe()
    }

    /// Waits until a condition has held for two extended election timeouts. Returns false if the core has ended first.
    pub async fn wait_for_lasting(&self, condition: fn(&StatusSummary) -> bool) -> bool {
        let mut summary = self.watch_summary();
        while let Ok(settings) = summary.wait_for(condition).await.map(|summary| summary.settings) {
            let timeout = 2 * self.extend(settings.unwrap_or_default().election.timeout);
            match tokio::time::timeout(timeout, summary.wait_for(|summary| !condition(summary))).await {
                Ok(Ok(_)) => {}
                Ok(Err(_)) => return false,
                Err(_) => return true,
            }
        }
        false
    }

    /// The applied position, and its changes.
    pub fn watch(&self) -> watch::Receiver<Position> {
        self.0.cache.watch()
    }

    /// Reports this member's volume, its reserve in bytes, and the peers whose disks are too full for appends. Unless space is
    /// plenty, every measurement must be reported, because it replaces an estimate that only falls.
    pub fn space(&self, measured: Volume, reserve: u64, full_peers: BTreeSet<MemberId>) {
        self.send_command(Command::Space { measured, reserve, full_peers });
    }

    /// Ends the driver; pending requests fail with [`RequestError::Stopping`].
    pub fn stop(&self) {
        self.send_command(Command::Stop);
    }

    /// Whether the driver has ended.
    pub fn has_stopped(&self) -> bool {
        self.0.commands.is_closed()
    }

    /// Resolves when the driver has ended.
    pub async fn stopped(&self) {
        self.0.commands.closed().await;
    }
}
