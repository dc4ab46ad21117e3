//! The only loop that owns the core.
//!
//! ```text
//!  servers --Command--+                    +--> disk thread --event-+
//!  peers ---Incoming--+--> Driver (Node) --+--> links to peers      |
//!  timer -------------+        ^           +--> cache, replies      |
//!                              +------------------------------------+
//! ```
//! Each iteration takes all waiting inputs, then all outputs. This batches under load: more work
//! shares a slot, a message and a sync.

mod application_watches;
mod commands;
mod disk;
mod extents;
mod groups;
mod handle;
mod in_flight;
mod lock_watches;
mod notices;
mod peers;
mod pending;
mod queue_watches;
mod reports;
mod responses;
mod slot_reads;
mod warnings;

pub use crate::replica::entry_cache::{EntryCache, Position};
use application_watches::ApplicationWatches;
pub use groups::GroupOutcome;
pub(crate) use handle::Command;
use handle::HandleInner;
pub use handle::{CommandOutcome, Handle, RequestError, TailReader};
pub use in_flight::APPENDS_IN_FLIGHT_BYTES;
pub use lock_watches::LockChanges;
pub use peers::Identity;
pub(crate) use peers::Link;
pub use reports::{ApplicationState, BrokenLink, ClusterHistory, StatusReport, StatusSummary};
pub use slot_reads::PageSize;
use synod_log::appends::{Resolver, Search};
use synod_log::encoding::DecodeError;
use synod_log::query::TermKey;
use synod_log::state_machine::SystemState;

use crate::replica::files::store::HistoryStore;
use crate::replica::memory_budget::MemoryBudget;
use crate::replica::page_cache::PageCache;
use crate::replica::tag_index::TagIndex;
use crate::replica::telemetry::Metrics;
use crate::space::SpaceEstimate;
use crate::storage::{LogReader, Opened, StorageError};
use disk::{ViewJob, WriteJob, WriterJob};
use extents::PendingExtents;
use pending::{Pending, Reply};
use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc as blocking};
use std::thread::JoinHandle;
use std::time::Duration;
use synod_net::runtime::clock;
use synod_paxos::status::Role;
use synod_paxos::{
    Applied, DurableState, Incoming, Input, Instant, MemberId, Message, Node, Notice, Output, Rejection,
    RequestId, Slot, Write, WriteBatch,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

/// Largest number of inputs of each kind that one iteration takes before it polls the core.
const MAX_INPUTS: usize = 1_024;
/// Timeout for the remaining disk writes at shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Writes after the notice of a repaired record that may contain it: it is in the write in progress,
/// or in the next one.
const HEALING_WRITES: u32 = 3;

/// Reasons why the driver ended without being stopped.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The disk failed; the driver never retries on it.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The core cannot decode what the disk holds.
    #[error("the stored state cannot be read: {0}; use the version that wrote it or a newer one")]
    State(#[from] DecodeError),
    /// A thread could not be started, or the system has no random bytes.
    #[error("cannot start: {0}")]
    Start(#[from] std::io::Error),
    /// A value was chosen that this version cannot read.
    #[error(
        "slot {slot} holds an entry that this version does not know: use the version that wrote it, or a newer one; \
         where no version reads it, `synod admin recover` omits it from a new log (docs/operate/recover.md)"
    )]
    Undecodable {
        /// The slot of the value.
        slot: Slot,
    },
}

/// Starts the core with the randomness that it cannot draw itself.
fn new_node(state: DurableState, readable_level: u32) -> Result<Node, Fatal> {
    let mut node = Node::new(state, clock::now(), clock::random_seed()?, TermKey(clock::random_bytes()?))?;
    limit_format_level(&mut node, readable_level)?;
    Ok(node)
}

/// Makes the core read no format level above `readable`, even if this build could decode it.
fn limit_format_level(node: &mut Node, readable: u32) -> Result<(), DecodeError> {
    node.set_readable_level(readable);
    match node.system().map(|system| system.settings().format_level) {
        Some(level) if level > readable => {
            Err(DecodeError::Unknown { what: "format level", found: level.into() })
        }
        _ => Ok(()),
    }
}

/// The position on the disk, not the core's: the core applies the chosen slots above it at once, and reports them as
/// applied.
fn stored_position(system: &bytes::Bytes) -> Result<Position, DecodeError> {
    if system.is_empty() {
        return Ok(Position::default());
    }
    let system = SystemState::decode(system.clone())?;
    Ok(Position::new(system.applied(), system.last_index(), Some(&system)))
}

/// The loop around the core.
pub struct Driver {
    node: Node,
    commands: mpsc::UnboundedReceiver<Command>,
    messages: mpsc::Receiver<(Incoming, OwnedSemaphorePermit)>,
    writer: blocking::Sender<WriterJob>,
    view_reader: blocking::Sender<ViewJob>,
    reader: LogReader,
    links: HashMap<MemberId, Vec<Box<dyn Link>>>,
    pending: HashMap<RequestId, Pending>,
    groups: groups::Groups,
    cancelled: Vec<RequestId>,
    resolver: Resolver,
    /// Takes the next batch of searches; set while no batch runs.
    searcher: Option<oneshot::Sender<Vec<Search>>>,
    /// Responses that are sent once what they refer to is published.
    replies: Vec<(RequestId, Reply)>,
    next_request: Arc<AtomicU64>,
    tail_readers: watch::Sender<()>,
    queue_watches: Arc<queue_watches::QueueWatches>,
    lock_watches: Arc<lock_watches::LockWatches>,
    cache: Arc<EntryCache>,
    application: ApplicationWatches,
    summary: watch::Sender<StatusSummary>,
    extents: PendingExtents,
    identity: watch::Sender<Identity>,
    metrics: Arc<Metrics>,
    /// Raised when repaired records have reached the disk.
    healed: watch::Sender<u64>,
    /// Number of coming writes that may contain a repaired record.
    healing: u32,
    /// The threads that use the disk.
    threads: Vec<JoinHandle<()>>,
    /// Whether the newest entry's time was ahead of this member's clock at the last check.
    time_is_ahead: bool,
    space: SpaceEstimate,
    stopping: bool,
}

impl Driver {
    /// Starts the core on an open disk, and the threads that use the disk. `readable_level` is the newest format
    /// level that the member reads.
    ///
    /// # Errors
    /// If the stored state cannot be read or a thread cannot be started.
    pub fn start(
        disk: Opened,
        identity: watch::Sender<Identity>,
        metrics: Arc<Metrics>,
        readable_level: u32,
        budget: MemoryBudget,
    ) -> Result<(Driver, Handle), Fatal> {
        let Opened { state, storage, reader } = disk;
        let position = stored_position(&state.system)?;
        let node = new_node(state, readable_level)?;
        let cache = Arc::new(EntryCache::new(position, node.first_slot_index(), budget));
        cache.reset_history(node.system());
        let application = ApplicationWatches::new(node.system());
        let summary = watch::Sender::new(StatusSummary::of(&node, &identity));
        let healed = watch::Sender::new(0);
        let (commands, command_queue) = mpsc::unbounded_channel();
        let (messages, message_queue) = mpsc::channel(MAX_INPUTS);
        let notify = {
            let commands = commands.clone();
            // A driver that has ended needs no response.
            move |event| drop(commands.send(Command::Disk(event)))
        };
        let (writer, writer_thread) = disk::start_writer(storage, metrics.clone(), notify.clone())?;
        let (view_reader, view_thread) = disk::start_view_reader(notify)?;
        let handle = Handle(Arc::new(HandleInner {
            commands,
            messages,
            inbox: Arc::new(Semaphore::new(handle::INBOX_BYTES)),
            // A random start: no two runs of a member may use the same request ids, not even on a restored
            // disk, where the count of boots repeats.
            next_request: Arc::new(AtomicU64::new(clock::random_seed()? >> 1)),
            in_flight: in_flight::InFlight::new(),
            cache: cache.clone(),
            tag_index: TagIndex::new(cache.clone(), budget, metrics.clone()),
            history_store: HistoryStore::open(&reader.data_dir(), budget, metrics.clone())?,
            page_cache: PageCache::new(budget.pages()),
            recovered_index: node.status(clock::now()).last_index,
            checkpoints: application.checkpoints.subscribe(),
            machines: application.machines.subscribe(),
            summary: summary.subscribe(),
            reader: reader.clone(),
            healed: healed.subscribe(),
            tail_readers: watch::Sender::new(()),
            queue_watches: Arc::default(),
            lock_watches: Arc::default(),
            expected_demotion: parking_lot::RwLock::default(),
        }));
        let driver = Driver {
            node,
            commands: command_queue,
            messages: message_queue,
            writer,
            view_reader,
            reader,
            links: HashMap::new(),
            pending: HashMap::new(),
            groups: groups::Groups::default(),
            cancelled: Vec::new(),
            resolver: Resolver::default(),
            searcher: None,
            replies: Vec::new(),
            next_request: handle.0.next_request.clone(),
            tail_readers: handle.0.tail_readers.clone(),
            queue_watches: handle.0.queue_watches.clone(),
            lock_watches: handle.0.lock_watches.clone(),
            cache,
            application,
            summary,
            extents: PendingExtents { new: Vec::new(), known_through: position.slot, durable: position.slot },
            identity,
            metrics,
            healed,
            healing: 0,
            threads: vec![writer_thread, view_thread],
            time_is_ahead: false,
            space: SpaceEstimate::default(),
            stopping: false,
        };
        Ok((driver, handle))
    }

    /// Halts the core before it runs; see [`Node::halt`].
    pub fn halt(&mut self, why: String) {
        self.node.halt(why);
        self.summary.send_replace(StatusSummary::of(&self.node, &self.identity));
    }

    /// Runs until it is stopped or fails, then waits for the write in progress, so that the disk is closed by
    /// the time the process ends.
    ///
    /// # Errors
    /// See [`Fatal`].
    pub async fn run(mut self) -> Result<(), Fatal> {
        let outcome = self.event_loop().await;
        let threads = std::mem::take(&mut self.threads);
        // This closes the queues of the threads, so that they end.
        drop(self);
        // The panic hook has already reported a panic there.
        let ending = tokio::task::spawn_blocking(|| threads.into_iter().for_each(|t| drop(t.join())));
        if tokio::time::timeout(CLOSE_TIMEOUT, ending).await.is_err() {
            tracing::warn!("the disk did not finish in time: the next start recovers as after a crash");
        }
        outcome
    }

    async fn event_loop(&mut self) -> Result<(), Fatal> {
        self.drain_outputs()?;
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        // Deadline the timer is armed for; `None` after it fired, since polling it again would spin.
        let mut armed_for: Option<Option<Instant>> = None;
        let mut warnings = warnings::Warnings::new(clock::now());
        while !self.stopping {
            let deadline = self.node.next_deadline();
            if armed_for != Some(deadline) {
                armed_for = Some(deadline);
                let wait = deadline.map_or(Duration::from_secs(3_600), |d| d.since(clock::now()));
                timer.as_mut().reset(tokio::time::Instant::now() + wait);
            }
            self.metrics.loop_iterations.inc();
            tokio::select! {
                biased;
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command)?,
                    None => return Ok(()),
                },
                Some((message, _)) = self.messages.recv() => self.handle_message(message),
                () = &mut timer => armed_for = None,
            }
            for _ in 0..MAX_INPUTS {
                let Ok(command) = self.commands.try_recv() else { break };
                self.handle_command(command)?;
            }
            self.take_messages();
            let now = clock::now();
            if deadline.is_some_and(|deadline| deadline <= now) {
                self.handle(Input::Timeout);
                self.check_entry_time();
            }
            self.drain_outputs()?;
            if warnings.is_check_due(now) {
                warnings.check(now, &self.report(), self.node.is_behind());
            }
        }
        self.node.close();
        self.drain_outputs()
    }

    /// Gives the core the wall clock's time, and returns that of the monotonic clock.
    fn read_clocks(&mut self) -> Instant {
        self.node.set_wall_clock(clock::wall_time());
        clock::now()
    }

    fn handle(&mut self, input: Input) {
        let now = self.read_clocks();
        self.node.handle(now, input);
    }

    /// Passes a peer's message to the core, and counts what the core stores of it against the free space.
    fn handle_message(&mut self, message: Incoming) {
        let before = self.node.unwritten_bytes();
        self.handle(Input::Message(message));
        let accepted = self.node.unwritten_bytes().saturating_sub(before);
        if let Some(volume) = self.space.note_accepted(accepted as u64) {
            self.handle(Input::Volume(volume));
        }
    }

    /// Bytes of values that are not yet in a segment. Those of a leader do not count: admission control has limited them, and its
    /// workers may use the first half of the reserve.
    fn pending_bytes_of_peers(&self) -> u64 {
        if self.node.role() == Role::Leader {
            return 0;
        }
        (self.node.unwritten_bytes() + self.reader.unmoved_bytes()) as u64
    }

    /// Hands the next batch of searches to the indexer, if that is idle.
    fn dispatch_searches(&mut self) {
        if self.searcher.is_some()
            && let Some(searches) = self.resolver.next_searches()
            && let Some(searcher) = self.searcher.take()
        {
            // The indexer ends only after the driver.
            drop(searcher.send(searches));
        }
    }

    /// Warns once when entry times get ahead of this member's clock.
    fn check_entry_time(&mut self) {
        let ahead = self
            .node
            .system()
            .map_or(Duration::ZERO, |system| clock::ahead_of_wall_clock(system.entry_time()));
        if !ahead.is_zero() && !self.time_is_ahead {
            tracing::warn!(
                seconds = ahead.as_secs(),
                "the newest entry's time is ahead of this clock: check the clocks of all members. Entry times never \
                 decrease, so they stand still until a majority of the clocks has reached it"
            );
        }
        self.time_is_ahead = !ahead.is_zero();
    }

    fn take_messages(&mut self) {
        for _ in 0..MAX_INPUTS {
            let Ok((message, _)) = self.messages.try_recv() else { break };
            self.handle_message(message);
        }
    }

    /// Handles every output of the core.
    fn drain_outputs(&mut self) -> Result<(), Fatal> {
        let now = clock::now();
        let mut batches = Vec::new();
        let mut applied = Vec::new();
        let mut replies = std::mem::take(&mut self.replies);
        while let Some(output) = self.node.poll_output(now) {
            match output {
                Output::Send(message) => {
                    if let Some(link) = self.links.get(&message.to()).and_then(|links| links.last()) {
                        link.send(&message);
                    }
                    // The sender is about to promise a new ballot, and appends are paused until that promise is durable.
                    if matches!(message.message(), Message::LeaderTransfer(_)) {
                        self.reader.start_move();
                    }
                }
                Output::Persist(batch) => batches.push(batch),
                Output::OpenView { view } => match self.reader.view() {
                    Ok(open) => self.view(ViewJob::Open(view, Box::new(open))),
                    Err(error) => tracing::error!(%error, "the log cannot be read now"),
                },
                Output::ReadView { view, from, bytes } => self.view(ViewJob::Read { view, from, bytes }),
                Output::CloseView(view) => self.view(ViewJob::Close(view)),
                Output::ReadSnapshot { slot } => {
                    self.view(ViewJob::Snapshot { slot, reader: self.reader.clone() });
                }
                Output::Applied(slot) => {
                    self.extents.record(&slot);
                    applied.push(slot);
                }
                Output::CommandReply { request, outcome } => {
                    replies.push((request, Reply::Proposal(outcome)))
                }
                Output::Installed { slot, index } => {
                    // The snapshot contains what was applied before; the log continues after it.
                    applied.clear();
                    self.extents.install(slot);
                    self.cache.reset_history(self.node.system());
                    self.cache.install(Position::new(slot, index, self.node.system()));
                }
                Output::Trimmed { index, .. } => self.cache.trim(index),
                Output::ReadReady { request, outcome } => replies.push((request, Reply::Read(outcome))),
                Output::AdminReply { request, outcome } => replies.push((request, Reply::Admin(outcome))),
                Output::LeaderChanged { leader } => match leader {
                    Some(ballot) => tracing::info!(%ballot, "following a leader"),
                    None => tracing::info!("no leader is known"),
                },
                Output::Notice(notice) => {
                    self.metrics.count_notice(&notice);
                    if matches!(notice, Notice::Healed { .. }) {
                        self.healing = HEALING_WRITES;
                    }
                    notices::log_notice(notice)?;
                }
            }
        }
        self.persist(batches);
        self.publish(&mut applied, replies);
        Ok(())
    }

    /// Publishes what was applied, and then responds, so that a caller with a response can read what it refers to.
    fn publish(&mut self, applied: &mut Vec<Applied>, replies: Vec<(RequestId, Reply)>) {
        self.application.publish(self.node.system());
        self.cache.extend(applied, self.node.system());
        if let Some(system) = self.node.system() {
            self.queue_watches.publish(system);
            self.lock_watches.publish(system.locks());
        }
        let now = StatusSummary::of(&self.node, &self.identity);
        self.summary.send_if_modified(|summary| {
            let is_new = *summary != now;
            *summary = now;
            is_new
        });
        for (request, reply) in replies {
            self.respond(request, reply);
        }
        for request in std::mem::take(&mut self.cancelled) {
            if let Some(pending) = self.pending.remove(&request) {
                pending.fail_cancelled();
            }
            self.groups.complete(request, &Err(Rejection::OutcomeUnknown));
        }
        self.dispatch_searches();
        if self.cache.is_over_limit() {
            // Both the records and the index extents must be on disk before an entry can be read from there.
            self.cache.evict(self.node.durable_through().min(self.extents.durable));
        }
    }

    /// Writes the batches. The index extents of this iteration go with the first one, since its `Write::System` can only
    /// refer to slots whose extents are here or were submitted before. Without a write, the extents wait for the next
    /// one.
    fn persist(&mut self, batches: Vec<WriteBatch>) {
        for batch in batches {
            for write in batch.writes() {
                let cluster = match write {
                    Write::Genesis(genesis) => Some((genesis.cluster, genesis.digest())),
                    Write::Joined { cluster, digest } => Some((*cluster, *digest)),
                    _ => None,
                };
                if let Some(cluster) = cluster {
                    self.identity.send_modify(|identity| identity.cluster = Some(cluster));
                }
            }
            let extents = std::mem::take(&mut self.extents.new);
            let job = WriteJob { batch, extents, known_through: self.extents.known_through };
            // This fails only after the writer has ended, and its reason is already in the queue.
            drop(self.writer.send(WriterJob::Write(job)));
        }
    }

    fn view(&self, job: ViewJob) {
        // This fails only after the viewer has ended, and its reason is already in the queue.
        drop(self.view_reader.send(job));
    }
}
