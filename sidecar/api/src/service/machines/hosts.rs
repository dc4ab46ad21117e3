//! The sessions of this member's replicas, and the applied state that they are shown.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use synod_log::machines::hosting::{Host, Spec, View};
use synod_log::{Index, MemberId};
use synod_member::replica::driver::Handle;
use synod_member::replica::shared::Shared;
use synod_net::runtime::clock;
use tokio::sync::Notify;

/// The machines that have replicas at this member.
#[derive(Default)]
pub(crate) struct Hosts {
    by_name: Mutex<BTreeMap<String, Arc<Hosted>>>,
    last_key: AtomicU32,
    is_cut_off: Arc<AtomicBool>,
    /// Wakes the coordinator.
    pub(super) changed: Notify,
}

/// One machine in the log of one driver.
pub(super) struct Hosted {
    pub(super) name: String,
    pub(super) handle: Handle,
    member: MemberId,
    is_cut_off: Arc<AtomicBool>,
    host: Mutex<Host>,
    /// Wakes the stream of each open session.
    streams: Mutex<BTreeMap<u32, Arc<Notify>>>,
}

/// Refers to the session of one replica.
#[derive(Clone)]
pub(super) struct Session {
    hosted: Arc<Hosted>,
    key: u32,
    wake: Arc<Notify>,
}

impl Hosts {
    /// Begins a session, which the caller must [close](Session::close).
    pub(super) fn open(&self, shared: &Shared, name: String, spec: Spec) -> Session {
        let key = self.last_key.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        // The map stays locked, so that the coordinator cannot remove the host while it is still empty.
        let mut by_name = self.by_name.lock();
        let session =
            Session { hosted: self.find_or_add(&mut by_name, shared, name), key, wake: Arc::default() };
        session.hosted.host.lock().open(key, spec, clock::now());
        session.hosted.streams.lock().insert(key, session.wake.clone());
        self.wake_coordinator();
        session
    }

    /// Adds a machine without sessions, so that the coordinator corrects what the log says of this member's replicas.
    pub(super) fn add(&self, shared: &Shared, name: String) {
        self.find_or_add(&mut self.by_name.lock(), shared, name);
    }

    fn find_or_add(
        &self,
        by_name: &mut BTreeMap<String, Arc<Hosted>>,
        shared: &Shared,
        name: String,
    ) -> Arc<Hosted> {
        // A host of an earlier driver knows another log, or another member id.
        if let Some(hosted) = by_name.get(&name).filter(|hosted| !hosted.handle.has_stopped()) {
            return hosted.clone();
        }
        let hosted = Arc::new(Hosted {
            name: name.clone(),
            handle: shared.handle(),
            member: shared.identity().borrow().member,
            is_cut_off: self.is_cut_off.clone(),
            host: Mutex::default(),
            streams: Mutex::default(),
        });
        by_name.insert(name, hosted.clone());
        hosted
    }

    pub(super) fn find(&self, name: &str, replica: u64) -> Option<Session> {
        let hosted = self.by_name.lock().get(name)?.clone();
        let (key, _) = hosted.host.lock().find(replica)?;
        let wake = hosted.streams.lock().get(&key).cloned().unwrap_or_default();
        Some(Session { hosted, key, wake })
    }

    pub(super) fn all(&self) -> Vec<Arc<Hosted>> {
        self.by_name.lock().values().cloned().collect()
    }

    pub(super) fn remove_unused(&self) {
        self.by_name
            .lock()
            .retain(|_, hosted| !hosted.handle.has_stopped() && !hosted.host.lock().is_empty());
    }

    pub(super) fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    pub(super) fn wake_coordinator(&self) {
        self.changed.notify_one();
    }
}

impl Hosted {
    /// Calls `decide` with what this member has applied. The view is taken under the lock, so that the host never goes back in time.
    pub(super) fn with_view<T>(&self, decide: impl FnOnce(&mut Host, &View<'_>) -> T) -> T {
        let (handle, mut host) = (&self.handle, self.host.lock());
        // The driver publishes these in the opposite order, so each is at least as new as those before it.
        let last_index = handle.position().index;
        let history = handle.applied_history().read().history.clone();
        let checkpoints = handle.checkpoints().borrow().clone();
        let machines = handle.machines().borrow().clone();
        let (leads, format_level) = {
            let summary = handle.summary();
            // A demoted log can register no machine, whatever its level, and its replicas must run all the same.
            let settings = summary.settings.filter(|_| summary.demotion.is_none());
            (summary.leads, settings.map_or(0, |settings| settings.format_level))
        };
        let view = View {
            name: &self.name,
            machines: &machines,
            checkpoints: &checkpoints,
            history: &*history,
            hasher: handle.hasher(),
            last_index,
            format_level,
            member: self.member,
            leads,
            is_cut_off: self.is_cut_off.load(Ordering::Relaxed),
            now: clock::now(),
        };
        decide(&mut host, &view)
    }

    pub(super) fn confirm(&self) {
        self.host.lock().confirm();
    }
}

impl Session {
    pub(super) fn name(&self) -> &str {
        &self.hosted.name
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.hosted.handle
    }

    /// As [`Hosted::with_view`], with the key of this session.
    pub(super) fn with_view<T>(&self, decide: impl FnOnce(&mut Host, u32, &View<'_>) -> T) -> T {
        self.hosted.with_view(|host, view| decide(host, self.key, view))
    }

    pub(super) fn note_read_point(&self, index: Index) {
        self.hosted.host.lock().note_read_point(self.key, index);
        self.wake();
    }

    /// Makes the stream ask for its next step.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    pub(super) fn close(&self) {
        self.hosted.host.lock().close(self.key, clock::now());
        self.hosted.streams.lock().remove(&self.key);
    }
}
