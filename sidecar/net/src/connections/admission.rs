//! Admission control for a listener: connection slots, and which connection is evicted when none is free.
//!
//! A connection *waits* until its first call proves to be that of a member, the operator or an application;
//! then it is *admitted*. Waiting connections cost their clients nothing, so they are limited and time out, and a new
//! one evicts the oldest one of the source that has the most. Sources that belong to members of this cluster have reserved slots.

use super::Limits;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::{Notify, oneshot};

/// Origin of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Source {
    /// A host. Of an IPv6 address only the first 64 bits count, because the host chooses the rest.
    Host(IpAddr),
    /// A user of this machine.
    User(u32),
    /// A grant of remote clients, by the hash of its name.
    Grant(u64),
    /// The system does not report it.
    Unknown,
}

impl Source {
    /// The source of a TCP connection.
    pub fn of(address: IpAddr) -> Source {
        match address.to_canonical() {
            IpAddr::V6(address) => {
                let [a, b, c, d, ..] = address.segments();
                Source::Host(IpAddr::from([a, b, c, d, 0, 0, 0, 0]))
            }
            v4 @ IpAddr::V4(_) => Source::Host(v4),
        }
    }
}

/// A connection limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionLimit {
    /// The limit per source is reached.
    #[error("{0} connections from this address, user or grant are open already: close some")]
    Source(usize),
    /// The total limit is reached.
    #[error("{0} connections are open already: close some, or use another member")]
    All(usize),
}

/// The current activity of a connection, as its server reports it.
#[derive(Debug)]
pub(super) struct Activity {
    /// Number of open requests.
    open: AtomicUsize,
    /// Number of open requests that the member works on; the others wait for their callers.
    working: AtomicUsize,
    /// Notified once, when a newer connection has taken the slot.
    displaced: Notify,
}

impl Activity {
    /// Begins with `open` calls. A request that is never closed keeps the connection from being displaced.
    fn new(open: usize) -> Arc<Activity> {
        let (open, working) = (AtomicUsize::new(open), AtomicUsize::new(0));
        Arc::new(Activity { open, working, displaced: Notify::new() })
    }

    /// Whether no request is open.
    pub(super) fn is_idle(&self) -> bool {
        self.open.load(Ordering::Relaxed) == 0
    }

    /// Whether the member waits only for the connection's callers.
    pub(super) fn is_waiting_for_callers(&self) -> bool {
        self.working.load(Ordering::Acquire) == 0
    }

    /// Records that the member works on a request, until the returned value says otherwise.
    pub(super) fn begin_work(self: &Arc<Self>) -> WorkGuard {
        self.working.fetch_add(1, Ordering::AcqRel);
        WorkGuard(Arc::new(WorkState { works: AtomicBool::new(true), activity: self.clone() }))
    }

    /// Resolves when the connection has lost its slot.
    pub(super) async fn wait_until_displaced(&self) {
        self.displaced.notified().await;
    }

    /// Records an open request; it ends when the returned value is dropped.
    pub(super) fn open(self: &Arc<Self>) -> OpenRequest {
        self.open.fetch_add(1, Ordering::Relaxed);
        OpenRequest(self.clone())
    }
}

/// An open request.
#[derive(Debug)]
pub(super) struct OpenRequest(Arc<Activity>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether the member works on a request, or waits for its caller: to send the rest of the request, or
/// to read the response.
#[derive(Clone, Debug)]
pub(super) struct WorkGuard(Arc<WorkState>);

#[derive(Debug)]
struct WorkState {
    works: AtomicBool,
    activity: Arc<Activity>,
}

impl WorkGuard {
    pub(super) fn set(&self, works: bool) {
        self.0.set(works);
    }
}

impl WorkState {
    fn set(&self, works: bool) {
        match (self.works.swap(works, Ordering::AcqRel), works) {
            (false, true) => drop(self.activity.working.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.activity.working.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }
}

impl Drop for WorkState {
    fn drop(&mut self) {
        self.set(false);
    }
}

#[derive(Debug)]
struct TableEntry {
    source: Source,
    is_known: bool,
    activity: Arc<Activity>,
    /// Whether it gave up its slot and no longer counts.
    displaced: bool,
    /// Present while the connection waits: a message closes it, dropping the sender admits it.
    waiting: Option<oneshot::Sender<()>>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    /// The connections by age.
    connections: BTreeMap<u64, TableEntry>,
    /// Number of waiting connections of each unknown source; no entry is 0.
    waiting: HashMap<Source, usize>,
    waiting_unknown: usize,
    waiting_known: usize,
    admitted: usize,
    admitted_by: HashMap<Source, usize>,
    evicted: u64,
    rejected: u64,
    displaced: u64,
}

/// The connections of one listener.
#[derive(Debug)]
pub struct ConnectionTable {
    limits: Limits,
    /// Whether connections report when they are idle, so that idle ones can be displaced.
    reports_idle: bool,
    state: Mutex<State>,
}

/// Usage of a table, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Connections that are not admitted yet.
    pub waiting: usize,
    /// Admitted connections.
    pub admitted: usize,
    /// Waiting connections that were closed for a newer one.
    pub evicted: u64,
    /// Connections that were not admitted because no slot was free.
    pub rejected: u64,
    /// Admitted connections without an open request that were closed for a newer one.
    pub displaced: u64,
}

impl ConnectionTable {
    pub(super) fn new(limits: Limits, reports_idle: bool) -> Arc<ConnectionTable> {
        Arc::new(ConnectionTable { limits, reports_idle, state: Mutex::default() })
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The current usage.
    pub fn usage(&self) -> Usage {
        let state = self.state.lock();
        Usage {
            waiting: state.waiting_unknown + state.waiting_known,
            admitted: state.admitted,
            evicted: state.evicted,
            rejected: state.rejected,
            displaced: state.displaced,
        }
    }

    /// Allocates a slot for a new connection, evicting an older waiting one if necessary. The receiver gets a
    /// message when the connection must be closed, and an error when it is admitted.
    pub(super) fn enter(
        self: &Arc<Self>,
        source: Source,
        is_known: bool,
    ) -> (ConnectionSlot, oneshot::Receiver<()>) {
        let mut state = self.state.lock();
        let is_known = is_known && self.limits.waiting_known > 0;
        if is_known {
            if state.waiting_known >= self.limits.waiting_known {
                state.evict_oldest(|entry| entry.is_known);
            }
        } else if state.waiting.get(&source).is_some_and(|count| *count >= self.limits.waiting_by_source) {
            state.evict_oldest(|entry| !entry.is_known && entry.source == source);
        } else if state.waiting_unknown >= self.limits.waiting {
            let most = state.waiting.values().copied().max().unwrap_or(0);
            let busiest: HashSet<Source> = state
                .waiting
                .iter()
                .filter(|(_, count)| **count == most)
                .map(|(source, _)| *source)
                .collect();
            state.evict_oldest(|entry| !entry.is_known && busiest.contains(&entry.source));
        }
        let (evict, waiting) = oneshot::channel();
        let id = state.next;
        state.next += 1;
        let activity = Activity::new(usize::from(!self.reports_idle));
        let entry = TableEntry {
            source,
            is_known,
            activity: activity.clone(),
            displaced: false,
            waiting: Some(evict),
        };
        state.connections.insert(id, entry);
        state.count_waiting(source, is_known);
        (ConnectionSlot { table: self.clone(), id, activity }, waiting)
    }

    /// Closes one waiting connection after an accept that failed for lack of a descriptor.
    pub(super) fn evict_one(&self) {
        self.state.lock().evict_oldest(|_| true);
    }

    /// Admits a connection; does nothing if it is admitted already. From then on it counts for `owner`, if that is given.
    fn admit(&self, id: u64, owner: Option<Source>) -> Result<(), ConnectionLimit> {
        let mut state = self.state.lock();
        let Some(TableEntry { source, is_known, waiting, .. }) = state.connections.get(&id) else {
            // The connection was closed in the meantime, and its response is lost anyway.
            return Ok(());
        };
        let (origin, source, is_known) = (*source, owner.unwrap_or(*source), *is_known);
        if waiting.is_none() {
            return Ok(());
        }
        let Limits { admitted, admitted_by_source, reserved_for_known, .. } = self.limits;
        let by_source = state.admitted_by.get(&source).copied().unwrap_or(0);
        let all = if is_known { admitted } else { admitted - reserved_for_known.min(admitted) };
        let exceeded = if by_source >= admitted_by_source {
            Some(ConnectionLimit::Source(by_source))
        } else {
            (state.admitted >= all).then_some(ConnectionLimit::All(state.admitted))
        };
        if let Some(exceeded) = exceeded {
            let by = matches!(exceeded, ConnectionLimit::Source(_)).then_some(source);
            if !state.displace_idle(by) {
                state.rejected += 1;
                return Err(exceeded);
            }
        }
        if let Some(entry) = state.connections.get_mut(&id) {
            (entry.waiting, entry.source) = (None, source);
        }
        state.uncount_waiting(origin, is_known);
        state.admitted += 1;
        *state.admitted_by.entry(source).or_default() += 1;
        Ok(())
    }

    fn release_slot(&self, id: u64) {
        let mut state = self.state.lock();
        let Some(TableEntry { source, is_known, waiting, displaced, .. }) = state.connections.remove(&id)
        else {
            return;
        };
        match waiting {
            Some(_) => state.uncount_waiting(source, is_known),
            None if displaced => {}
            None => state.uncount_admitted(source),
        }
    }
}

impl State {
    fn count_waiting(&mut self, source: Source, is_known: bool) {
        if is_known {
            self.waiting_known += 1;
        } else {
            self.waiting_unknown += 1;
            *self.waiting.entry(source).or_default() += 1;
        }
    }

    fn uncount_admitted(&mut self, source: Source) {
        self.admitted -= 1;
        if let Some(count) = self.admitted_by.get_mut(&source) {
            *count -= 1;
            if *count == 0 {
                self.admitted_by.remove(&source);
            }
        }
    }

    /// Displaces the oldest admitted connection without an open request, of one source or of any.
    /// Returns `false` if there is none.
    fn displace_idle(&mut self, by: Option<Source>) -> bool {
        let is_idle = |entry: &&mut TableEntry| {
            entry.waiting.is_none()
                && !entry.displaced
                && entry.activity.is_idle()
                && by.is_none_or(|source| source == entry.source)
        };
        let Some(entry) = self.connections.values_mut().find(is_idle) else { return false };
        entry.displaced = true;
        entry.activity.displaced.notify_one();
        let source = entry.source;
        self.uncount_admitted(source);
        self.displaced += 1;
        true
    }

    fn uncount_waiting(&mut self, source: Source, is_known: bool) {
        if is_known {
            self.waiting_known -= 1;
            return;
        }
        self.waiting_unknown -= 1;
        if let Some(count) = self.waiting.get_mut(&source) {
            *count -= 1;
            if *count == 0 {
                self.waiting.remove(&source);
            }
        }
    }

    /// Closes the oldest waiting connection that satisfies `predicate`.
    fn evict_oldest(&mut self, predicate: impl Fn(&TableEntry) -> bool) {
        let oldest = self.connections.iter().find(|(_, entry)| entry.waiting.is_some() && predicate(entry));
        let Some(id) = oldest.map(|(id, _)| *id) else { return };
        let Some(TableEntry { source, is_known, waiting: Some(evict), .. }) = self.connections.remove(&id)
        else {
            return;
        };
        self.uncount_waiting(source, is_known);
        self.evicted += 1;
        // A connection that has already ended needs no message.
        let _ = evict.send(());
    }
}

/// A connection's slot, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    table: Arc<ConnectionTable>,
    id: u64,
    activity: Arc<Activity>,
}

impl ConnectionSlot {
    pub(super) fn ticket(&self) -> AdmissionTicket {
        AdmissionTicket { table: self.table.clone(), id: self.id }
    }

    pub(super) fn activity(&self) -> Arc<Activity> {
        self.activity.clone()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.table.release_slot(self.id);
    }
}

/// A handle for admitting a connection. It may outlive the connection.
#[derive(Clone, Debug)]
pub(super) struct AdmissionTicket {
    table: Arc<ConnectionTable>,
    id: u64,
}

impl AdmissionTicket {
    pub(super) fn admit(&self) -> Result<(), ConnectionLimit> {
        self.table.admit(self.id, None)
    }

    pub(super) fn admit_as(&self, owner: Source) -> Result<(), ConnectionLimit> {
        self.table.admit(self.id, Some(owner))
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.table.state.lock().connections.get(&self.id).is_some_and(|entry| entry.waiting.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::sync::oneshot::error::TryRecvError;

    fn table() -> Arc<ConnectionTable> {
        table_with(false)
    }

    fn table_with(reports_idle: bool) -> Arc<ConnectionTable> {
        let limits = Limits {
            waiting: 6,
            waiting_by_source: 4,
            waiting_known: 2,
            admitted: 5,
            admitted_by_source: 3,
            reserved_for_known: 1,
            timeout: Duration::from_secs(1),
        };
        ConnectionTable::new(limits, reports_idle)
    }

    /// An idle connection is displaced when no slot is free; one with an open request is not.
    #[tokio::test]
    async fn idle_connections_are_displaced() {
        let table = table_with(true);
        let slots: Vec<_> = (0..5).map(|last| table.enter(host(last), false).0).collect();
        let busy = slots[0].activity().open();
        for slot in &slots[..4] {
            slot.ticket().admit().unwrap();
        }
        slots[4].ticket().admit().unwrap();
        slots[1].activity().wait_until_displaced().await;
        let usage = Usage { admitted: 4, displaced: 1, ..Usage::default() };
        assert_eq!(table.usage(), usage);
        let open: Vec<_> = slots[2..].iter().map(|slot| slot.activity().open()).collect();
        let (late, _waiting) = table.enter(host(9), false);
        assert_eq!(late.ticket().admit(), Err(ConnectionLimit::All(4)));
        drop((busy, open, late, slots));
        assert_eq!(table.usage(), Usage { admitted: 0, rejected: 1, ..usage });
    }

    fn host(last: u8) -> Source {
        Source::of(IpAddr::from([10, 0, 0, last]))
    }

    /// `None`: waits. `Some(true)`: admitted. `Some(false)`: closed.
    fn state(waiting: &mut oneshot::Receiver<()>) -> Option<bool> {
        match waiting.try_recv() {
            Ok(()) => Some(false),
            Err(TryRecvError::Closed) => Some(true),
            Err(TryRecvError::Empty) => None,
        }
    }

    #[test]
    fn busiest_source_loses_its_oldest_connection() {
        let table = table();
        let mut heavy: Vec<_> = (0..4).map(|_| table.enter(host(1), false)).collect();
        let mut light: Vec<_> = (2..4).map(|last| table.enter(host(last), false)).collect();
        // The table is full: a newcomer from another source takes a slot of the source with the most.
        let mut new = table.enter(host(4), false);
        assert_eq!(state(&mut heavy[0].1), Some(false));
        // A newcomer from that source itself evicts one of its own.
        heavy.push(table.enter(host(1), false));
        assert_eq!(state(&mut heavy[1].1), Some(false));
        let untouched = light.iter_mut().chain([&mut new]).chain(&mut heavy[2..]);
        assert!(untouched.map(|(_, waiting)| state(waiting)).all(|state| state.is_none()));
        assert_eq!(table.usage(), Usage { waiting: 6, evicted: 2, ..Usage::default() });
        drop((heavy, light, new));
        assert_eq!(table.usage(), Usage { evicted: 2, ..Usage::default() });
    }

    #[test]
    fn known_members_have_reserved_slots() {
        let table = table();
        let mut known = table.enter(host(9), true);
        let crowd: Vec<_> = (0..100).map(|last| table.enter(host(last), false)).collect();
        assert_eq!(state(&mut known.1), None);
        // Unknown sources are admitted until only the slots reserved for members are left.
        let outcomes: Vec<_> = crowd[94..].iter().map(|(slot, _)| slot.ticket().admit()).collect();
        assert_eq!(outcomes[..4], [Ok(()); 4]);
        assert_eq!(outcomes[4..], [Err(ConnectionLimit::All(4)); 2]);
        assert_eq!(table.usage().admitted, 4);
        known.0.ticket().admit().unwrap();
        known.0.ticket().admit().unwrap();
        assert_eq!(state(&mut known.1), Some(true));
        assert_eq!(table.usage().admitted, 5);
    }

    #[test]
    fn source_is_admitted_up_to_its_quota() {
        let table = table();
        let slots: Vec<_> = (0..4).map(|_| table.enter(host(1), false)).collect();
        let outcomes: Vec<_> = slots.iter().map(|(slot, _)| slot.ticket().admit()).collect();
        assert_eq!(outcomes, [Ok(()), Ok(()), Ok(()), Err(ConnectionLimit::Source(3))]);
        drop(slots);
        assert_eq!(table.usage(), Usage { rejected: 1, ..Usage::default() });
    }

    #[test]
    fn a_host_has_one_source() {
        let address = |text: &str| Source::of(text.parse().unwrap());
        assert_eq!(address("::ffff:10.0.0.1"), address("10.0.0.1"));
        assert_eq!(address("fd00::1:2"), address("fd00::3:4"));
        assert_ne!(address("fd00:1::1"), address("fd00:0:0:1::1"));
    }
}
