//! The running core as the servers and the transport see it. `Renew` replaces the core behind it.

use crate::replica::driver::{Handle, Identity};
use crate::space::Space;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_net::access::Access;
use synod_paxos::ClusterId;
use tokio::sync::watch;

/// Interval at which a lasting duplicate identity is logged. It is reported in the status for twice as long.
const DUPLICATE_INTERVAL: Duration = Duration::from_secs(15);

/// Connections that were rejected because two processes have one member id.
#[derive(Debug, Default)]
struct Duplicates {
    count: u64,
    /// The last message that was logged, and when.
    logged: Option<(Instant, String)>,
}

/// Phase of the process on its way to a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Running,
    /// New calls are rejected; open requests of clients still complete, which may need the peers.
    Draining,
    Closing,
}

/// State of the process that outlives a core.
#[derive(Debug)]
pub struct Shared {
    handle: RwLock<Handle>,
    identity: watch::Sender<Identity>,
    phase: watch::Sender<Phase>,
    space: Space,
    access: Arc<Access>,
    unknown_messages: AtomicU64,
    duplicates: Mutex<Duplicates>,
    /// Whether the core has stopped for another log, and the next one is being read from the disk.
    replacing: AtomicBool,
}

impl Shared {
    /// Starts with the first core.
    pub fn new(handle: Handle, identity: watch::Sender<Identity>, space: Space, access: Access) -> Shared {
        let phase = watch::Sender::new(Phase::Running);
        let unknown_messages = AtomicU64::new(0);
        let replacing = AtomicBool::new(false);
        Shared {
            handle: RwLock::new(handle),
            identity,
            phase,
            space,
            access: Arc::new(access),
            unknown_messages,
            duplicates: Mutex::default(),
            replacing,
        }
    }

    /// Counts a peer's message of a kind that this version does not know.
    pub(crate) fn note_unknown_message(&self) {
        self.unknown_messages.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of such messages since the start.
    pub fn unknown_messages(&self) -> u64 {
        self.unknown_messages.load(Ordering::Relaxed)
    }

    /// Counts and logs a connection that either end rejected because two processes have one member id.
    pub(crate) fn note_duplicate(&self, message: &str) {
        let mut duplicates = self.duplicates.lock();
        duplicates.count += 1;
        if duplicates.logged.as_ref().is_none_or(|(at, _)| at.elapsed() >= DUPLICATE_INTERVAL) {
            tracing::error!("{message}");
            duplicates.logged = Some((Instant::now(), message.to_owned()));
        }
    }

    /// Number of such connections since the start.
    pub fn duplicate_count(&self) -> u64 {
        self.duplicates.lock().count
    }

    /// The description of a duplicate identity that was seen lately.
    pub fn recent_duplicate(&self) -> Option<String> {
        let logged = self.duplicates.lock().logged.clone();
        logged.filter(|(at, _)| at.elapsed() < DUPLICATE_INTERVAL * 2).map(|(_, message)| message)
    }

    /// The grants of remote clients.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// The free space on the disk.
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// A handle to the current core.
    pub fn handle(&self) -> Handle {
        self.handle.read().clone()
    }

    /// Stops the core, because another one replaces it.
    pub fn begin_replacing(&self) {
        self.replacing.store(true, Ordering::Relaxed);
        self.handle().stop();
    }

    /// Whether the next core is starting, which takes as long as reading its log.
    pub fn is_replacing(&self) -> bool {
        self.replacing.load(Ordering::Relaxed)
    }

    /// Replaces the core. If the process is stopping by now, so does the new one.
    pub fn replace(&self, handle: Handle, identity: Identity) {
        *self.handle.write() = handle;
        self.identity.send_replace(identity);
        self.replacing.store(false, Ordering::Relaxed);
        if self.is_stopping() {
            self.handle().stop();
        }
    }

    /// This process's current identity, and its changes.
    pub fn identity(&self) -> watch::Receiver<Identity> {
        self.identity.subscribe()
    }

    /// The cluster that this member belongs to, if it knows it.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.borrow().cluster.map(|(cluster, _)| cluster)
    }

    /// The sender with which the driver publishes the cluster that it bootstrapped or joined.
    pub fn identity_sender(&self) -> watch::Sender<Identity> {
        self.identity.clone()
    }

    /// Starts the stop: streams of clients end and new requests are rejected; open requests continue.
    pub fn stop(&self) {
        self.phase.send_if_modified(|phase| {
            std::mem::replace(phase, (*phase).max(Phase::Draining)) < Phase::Draining
        });
    }

    /// Ends the connections to peers as well.
    pub fn close(&self) {
        self.phase.send_replace(Phase::Closing);
    }

    /// Whether the process is stopping.
    pub fn is_stopping(&self) -> bool {
        *self.phase.borrow() >= Phase::Draining
    }

    /// Resolves when the process begins to stop.
    pub async fn stopped(&self) {
        self.wait_for_phase(Phase::Draining).await;
    }

    /// Resolves when connections to peers must end.
    pub async fn closed(&self) {
        self.wait_for_phase(Phase::Closing).await;
    }

    async fn wait_for_phase(&self, wanted: Phase) {
        let mut phase = self.phase.subscribe();
        // The sender lives as long as `self`.
        drop(phase.wait_for(|phase| *phase >= wanted).await);
    }
}
