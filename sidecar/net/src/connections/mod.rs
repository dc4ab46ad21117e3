//! Connections that listeners accept: limited per source, before and after their handshake, and closed if
//! they do not identify themselves in time. Every port and socket of a member gets its connections from
//! here (docs: reference/reliability.md, "Bounds").

mod admission;
mod authority;
mod fair_share;
mod field_counter;
mod gate;
mod metrics;
mod request_body;
mod response_body;
mod serve;
mod stall_detector;
mod stream;
pub mod tunnel;

pub use admission::{ConnectionLimit, ConnectionTable, Source, Usage};
pub use authority::AuthorityRewriter;
pub use field_counter::has_too_many_fields;
pub use gate::Gate;
pub use metrics::REASON_OK;
pub use metrics::{RequestMetrics, RequestObserver};
pub use request_body::{
    Budgets, MAX_HTTP_BODY_BYTES, MAX_INCOMING_BYTES, MAX_OPEN_REQUESTS, MAX_OUTGOING_BYTES,
    PagePermitExtension, ResponseMemory, SocketMetrics, SocketRejection, ToStatus,
};
pub use response_body::{QueuedResponse, ResponseBudget};
pub use serve::{GateFactory, HttpApi, ServeOptions, serve};
pub use serve::{discard_body, is_grpc};
pub use stream::{Accept, Caller, Connection, Incoming};

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout for a connection's handshakes and its first call. It is constant, because it bounds what a stranger can hold.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Descriptors that all listeners need together for their full limits.
const FULL_DESCRIPTORS: usize = 3_200;
/// Largest number of authenticated connections to the client port.
const MAX_REMOTE_CONNECTIONS: usize = 2_048;
/// Largest number of connections to the client port that are not authenticated yet.
const MAX_REMOTE_WAITING: usize = 512;
/// Time in which a remote client must authenticate. It is constant for the same reason, and covers two round trips and no sync.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Smallest limit of a kind, however few descriptors there are.
const MIN_LIMIT: usize = 4;
/// Largest number of members' addresses that are remembered.
const MAX_KNOWN_PEERS: usize = 256;
/// Time for which an address counts as a member's after the last contact.
const KNOWN_PEER_TTL: Duration = Duration::from_secs(600);

/// How many connections a listener accepts, and how long it waits for them to identify themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Largest number of waiting connections from unknown sources: those that are not admitted yet.
    pub waiting: usize,
    /// Largest number of these from one source.
    pub waiting_by_source: usize,
    /// Largest number of waiting connections from known members.
    pub waiting_known: usize,
    /// Largest number of admitted connections.
    pub admitted: usize,
    /// Largest number of these from one source.
    pub admitted_by_source: usize,
    /// Number of admitted connections that are reserved for known members.
    pub reserved_for_known: usize,
    /// Time for which a connection may wait.
    pub timeout: Duration,
}

impl Limits {
    /// Largest number of connections that are open at once. That includes those that have lost their slots, because each keeps its
    /// descriptor until its own task has closed it.
    fn max_open(&self) -> usize {
        let closing = self.waiting.div_ceil(4);
        self.waiting + self.waiting_known + self.admitted + closing
    }
}

/// The limits of each listener of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerLimits {
    /// The peer port.
    pub peer: Limits,
    /// The admin port.
    pub admin: Limits,
    /// The admin socket.
    pub admin_socket: Limits,
    /// The socket for applications.
    pub socket: Limits,
    /// The client port.
    pub client: Limits,
    /// The health port, whose connections all wait and are never admitted.
    pub health: Limits,
}

impl ListenerLimits {
    /// Divides `descriptors` among the listeners: the full limits if there are enough,
    /// proportionally lower ones otherwise.
    pub fn of(descriptors: usize, has_client_port: bool) -> ListenerLimits {
        let needed =
            FULL_DESCRIPTORS + if has_client_port { MAX_REMOTE_CONNECTIONS + MAX_REMOTE_WAITING } else { 0 };
        let scale = |full: usize| (full * descriptors.min(needed) / needed).max(MIN_LIMIT);
        let limits = |waiting: usize, admitted: usize| Limits {
            waiting: scale(waiting),
            waiting_by_source: scale(waiting * 3 / 4),
            waiting_known: 0,
            admitted: scale(admitted),
            admitted_by_source: scale(admitted),
            reserved_for_known: 0,
            timeout: HANDSHAKE_TIMEOUT,
        };
        ListenerLimits {
            peer: Limits {
                waiting_known: scale(64),
                admitted_by_source: scale(192).max(16),
                reserved_for_known: scale(384),
                ..limits(448, 768)
            },
            admin: limits(128, 128),
            admin_socket: limits(128, 128),
            socket: Limits { admitted_by_source: scale(192), ..limits(256, 256) },
            client: Limits {
                admitted_by_source: scale(MAX_REMOTE_CONNECTIONS / 2),
                timeout: TOKEN_TIMEOUT,
                ..limits(MAX_REMOTE_WAITING, MAX_REMOTE_CONNECTIONS)
            },
            health: Limits { admitted: 0, admitted_by_source: 0, ..limits(64, 0) },
        }
    }
}

/// Addresses at which members of this cluster were recently reached.
#[derive(Clone, Debug, Default)]
pub struct KnownPeers(Arc<Mutex<HashMap<IpAddr, Instant>>>);

impl KnownPeers {
    /// Records that a member of this cluster is at `address`.
    pub fn add(&self, address: IpAddr) {
        let mut known = self.0.lock();
        let now = Instant::now();
        if known.len() >= MAX_KNOWN_PEERS {
            known.retain(|_, reached| now.duration_since(*reached) < KNOWN_PEER_TTL);
        }
        if known.len() < MAX_KNOWN_PEERS {
            known.insert(address.to_canonical(), now);
        }
    }

    /// Whether a member was recently reached at `address`.
    pub fn has(&self, address: IpAddr) -> bool {
        let known = self.0.lock();
        known.get(&address.to_canonical()).is_some_and(|reached| reached.elapsed() < KNOWN_PEER_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_fit_into_the_descriptors() {
        for (descriptors, remote) in
            [128, 832, 3_200, 1 << 20].into_iter().flat_map(|n| [(n, false), (n, true)])
        {
            let ListenerLimits { peer, admin, admin_socket, socket, client, health } =
                ListenerLimits::of(descriptors, remote);
            let all: usize = [peer, admin, admin_socket, socket, health].iter().map(Limits::max_open).sum();
            let all = all + if remote { client.max_open() } else { 0 };
            assert!(all <= descriptors, "{all} of {descriptors}");
            assert!(peer.reserved_for_known < peer.admitted && health.admitted == 0);
        }
    }

    #[test]
    fn an_address_is_known_after_it_was_reached() {
        let known = KnownPeers::default();
        let address: IpAddr = "10.0.0.1".parse().unwrap();
        assert!(!known.has(address));
        known.add(address);
        assert!(known.has("::ffff:10.0.0.1".parse().unwrap()));
    }
}
