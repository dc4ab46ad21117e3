//! Connections between members: three outgoing streams for each peer, so that a large response never delays a
//! heartbeat (docs: design/architecture.md, "The member").
//!
//! Each member dials every address that it knows, and learns from the greeting who is there: an
//! address is never an identity. Incoming streams carry the other direction. Any message may be lost;
//! the core sends it again.

mod accept;
mod auth;
mod connection;
mod dial;
mod duplicate;
mod link;
mod peers;
mod port_probe;
mod resolver;
mod timeouts;
pub mod wire;

pub use accept::PeerService;
pub use connection::set_stall_timeout;
pub use dial::Dialer;
pub use link::Outbox;
pub use peers::{PeerSource, parse_peers};
pub use timeouts::{BULK_PING_TIMEOUT, MAX_STALL};

use crate::replica::driver::{Handle, Identity};
use crate::replica::shared::Shared;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use synod_net::connections::KnownPeers;
use synod_net::tls::Tls;
use synod_paxos::status::MemberState;
use synod_paxos::{ClusterId, MemberId};
use synod_proto::peer::v1::Greeting;
use timeouts::{KeepAlive, MAX_HANDSHAKE};
use tokio::sync::{broadcast, watch};
use tonic::Status;
use tonic::transport::Channel;

/// Largest encoding of a message, in bytes: a chunk of records, whose last record may exceed the bound
/// by a full batch.
pub(crate) const MAX_MESSAGE_BYTES: usize = 8 << 20;
/// Bytes that a connection, and its one stream, may have in transit before the receiver has read them. The core keeps up to
/// 8 MiB in flight on a lane, and HTTP/2 returns credit only once a third of the window is used. The window holds memory only
/// while the receiver does not read, and the requests of a client that is not authenticated are read or rejected at once.
pub const WINDOW_BYTES: u32 = 12 << 20;
/// Makes a greeting larger than a jumbo frame, and leaves it within TCP's initial window. So a link is up only if full-size
/// packets pass in both directions. Otherwise heartbeats would cross an MTU black hole, and values would not.
static PADDING: [u8; 9_216] = [0; 9_216];

fn build_greeting(identity: &Identity) -> Greeting {
    let (cluster, digest) = match &identity.cluster {
        Some((cluster, digest)) => (cluster.0.as_slice(), digest.0.as_slice()),
        None => ([].as_slice(), [].as_slice()),
    };
    Greeting {
        format_version: synod_proto::FORMAT_VERSION,
        member: identity.member.0,
        incarnation: identity.incarnation.0,
        name: identity.name.clone(),
        cluster_id: bytes::Bytes::copy_from_slice(cluster),
        genesis_digest: bytes::Bytes::copy_from_slice(digest),
        address: identity.address.clone(),
        namespace: identity.namespace.clone(),
        padding: bytes::Bytes::from_static(&PADDING),
        ..Greeting::default()
    }
}

/// Reasons why a peer's greeting is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GreetingError {
    /// The peer uses another wire format.
    #[error(
        "speaks wire format {found}, this member speaks {}: their versions cannot be in one cluster (docs/operate/upgrade.md)",
        synod_proto::FORMAT_VERSION
    )]
    Format {
        /// The peer's format.
        found: u32,
    },
    /// The peer belongs to another cluster.
    #[error(
        "is member {member} of cluster {found}, this member belongs to cluster {own}: check the addresses"
    )]
    Cluster {
        /// The peer's id.
        member: MemberId,
        /// The peer's cluster.
        found: ClusterId,
        /// This member's cluster.
        own: ClusterId,
    },
    /// The peer runs in another namespace.
    #[error(
        "runs in namespace {found}, this member in {own}: one of them is a restored copy (docs/operate/backup.md)"
    )]
    Namespace {
        /// The peer's namespace.
        found: String,
        /// This member's namespace.
        own: String,
    },
    /// The first frame is not a greeting, or not a valid one.
    #[error("sent an invalid handshake")]
    Malformed,
}

/// Checks the namespace that a peer names. A restored copy has the ids and certificates of the original, so this is all that
/// tells them apart. A member outside Kubernetes has none.
fn check_namespace(own: &Identity, found: &str) -> Result<(), GreetingError> {
    if own.namespace.is_empty() || found.is_empty() || found == own.namespace {
        return Ok(());
    }
    Err(GreetingError::Namespace { found: found.to_owned(), own: own.namespace.clone() })
}

/// Checks a greeting, and returns the peer's id.
fn check_greeting(own: &Identity, greeting: &Greeting) -> Result<MemberId, GreetingError> {
    if greeting.format_version != synod_proto::FORMAT_VERSION {
        return Err(GreetingError::Format { found: greeting.format_version });
    }
    let member = MemberId(greeting.member);
    if member == MemberId::NONE {
        return Err(GreetingError::Malformed);
    }
    check_namespace(own, &greeting.namespace)?;
    if let Some((own, _)) = own.cluster
        && !greeting.cluster_id.is_empty()
    {
        let found = wire::cluster_from_wire(&greeting.cluster_id).map_err(|_| GreetingError::Malformed)?;
        if found != own {
            return Err(GreetingError::Cluster { member, found, own });
        }
    }
    Ok(member)
}

/// A peer that has just dialled this member.
#[derive(Clone, Debug)]
struct Contact {
    member: MemberId,
    /// The address that it advertises, and the one that it came from.
    addresses: Vec<String>,
}

/// The process at the other end of an outgoing connection.
#[derive(Debug)]
struct LinkedPeer {
    address: String,
    /// What `address` has resolved to.
    remote: SocketAddr,
    /// Its process id; 0 if it sends none.
    process: u64,
    /// The timeouts of the control connection.
    keep_alive: KeepAlive,
    packets: timeouts::Packets,
}

/// State that dialling and accepting share.
#[derive(Clone)]
pub struct Context {
    /// The member's shared state.
    pub shared: Arc<Shared>,
    /// The certificates; `None` if peers use plaintext.
    pub tls: Option<Tls>,
    /// Local address for connections to peers; `None`: the system chooses.
    pub(crate) dial_from: Option<IpAddr>,
    /// In a dev cluster, the byte with which connections begin. It tells the proxy between the members who is dialling.
    dev_number: Option<u8>,
    /// Addresses at which members were reached: connections from there are preferred.
    pub known: KnownPeers,
    contacts: broadcast::Sender<Contact>,
    /// Members to which this one has an outgoing connection.
    linked: Arc<Mutex<BTreeMap<MemberId, LinkedPeer>>>,
    /// Signals that a member was removed from `linked`.
    unlinked: watch::Sender<()>,
    /// The member that each dialled address has last led to; `None` for this member itself.
    identified: watch::Sender<BTreeMap<String, Option<MemberId>>>,
    /// A random id of this process.
    process: u64,
    /// Statistics of the outgoing queues.
    pub outbox: Arc<Outbox>,
}

impl Context {
    /// A context for the running core.
    pub fn new(
        shared: Arc<Shared>,
        tls: Option<Tls>,
        dial_from: Option<IpAddr>,
        dev_number: Option<u8>,
    ) -> Context {
        let contacts = broadcast::Sender::new(64);
        let known = KnownPeers::default();
        // The core has drawn its seed in the same way, so this does not fail; 0 would only disable the check.
        let process = synod_net::runtime::clock::random_seed().unwrap_or(0);
        Context {
            shared,
            tls,
            dial_from,
            dev_number,
            known,
            contacts,
            linked: Arc::default(),
            unlinked: watch::Sender::default(),
            identified: watch::Sender::default(),
            process,
            outbox: Arc::default(),
        }
    }

    /// This process's greeting.
    fn greeting(&self, own: &Identity) -> Greeting {
        Greeting { process: self.process, quarantined: self.is_quarantined(), ..build_greeting(own) }
    }

    fn is_quarantined(&self) -> bool {
        matches!(self.handle().summary().state, MemberState::Quarantined(_))
    }

    /// Resolves once this member is quarantined.
    async fn wait_until_quarantined(&self) {
        let mut summary = self.handle().watch_summary();
        let is_quarantined = |summary: &crate::replica::driver::StatusSummary| {
            matches!(summary.state, MemberState::Quarantined(_))
        };
        if summary.wait_for(is_quarantined).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The members that are connected now.
    pub fn linked_members(&self) -> Vec<MemberId> {
        self.linked.lock().keys().copied().collect()
    }

    /// Opens another connection to a member, for transfers that would delay its streams.
    ///
    /// # Errors
    /// If the member is not connected, or the new connection fails.
    pub(crate) async fn channel(&self, member: MemberId) -> Result<Channel, Status> {
        let path = |peer: &LinkedPeer| (peer.address.clone(), peer.remote, peer.keep_alive, peer.packets);
        let linked = self.linked.lock().get(&member).map(path);
        let (address, remote, keep_alive, packets) =
            linked.ok_or_else(|| Status::unavailable(format!("{member} is not connected")))?;
        let opening = async {
            let stream = connection::connect_peer(self, remote, packets).await?;
            let securing = connection::open_channel(self, &address, stream, keep_alive.for_values());
            tokio::time::timeout(MAX_HANDSHAKE, securing).await?
        };
        Box::pin(opening).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn identity(&self) -> watch::Receiver<Identity> {
        self.shared.identity()
    }

    fn handle(&self) -> Handle {
        self.shared.handle()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::{Digest, Incarnation};

    fn identity(member: u64, cluster: Option<u8>) -> Identity {
        Identity {
            member: MemberId(member),
            incarnation: Incarnation(1),
            name: format!("m{member}"),
            address: String::new(),
            namespace: "prod".into(),
            cluster: cluster.map(|id| (ClusterId([id; 16]), Digest([id; 32]))),
        }
    }

    #[test]
    fn greeting_fills_a_jumbo_frame_within_the_initial_window() {
        let bytes = prost::Message::encoded_len(&build_greeting(&identity(2, Some(7))));
        assert!((9_216..10 * 1_200).contains(&bytes), "{bytes}");
    }

    #[test]
    fn other_namespaces_are_rejected() {
        let accepts = |own: &str, found: &str| {
            let greeting = Greeting { namespace: found.into(), ..build_greeting(&identity(2, Some(7))) };
            check_greeting(&Identity { namespace: own.into(), ..identity(1, Some(7)) }, &greeting).is_ok()
        };
        assert!(accepts("prod", "prod") && !accepts("prod", "drill"));
        assert!(accepts("prod", "") && accepts("", "prod"), "a member outside Kubernetes");
    }

    /// docs: reference/reliability.md, fault 44: a pod address that another cluster uses now.
    #[test]
    fn invalid_greetings_are_rejected() {
        let own = identity(1, Some(7));
        let check = |greeting: &Greeting| check_greeting(&own, greeting);
        assert_eq!(check(&build_greeting(&identity(2, Some(7)))), Ok(MemberId(2)));
        // A member without a cluster may be about to join this one.
        assert_eq!(check(&build_greeting(&identity(2, None))), Ok(MemberId(2)));
        assert!(matches!(check(&build_greeting(&identity(2, Some(8)))), Err(GreetingError::Cluster { .. })));
        assert_eq!(check(&build_greeting(&identity(0, Some(7)))), Err(GreetingError::Malformed));
        for found in [synod_proto::FORMAT_VERSION - 1, synod_proto::FORMAT_VERSION + 1] {
            let other = Greeting { format_version: found, ..build_greeting(&identity(2, Some(7))) };
            assert_eq!(check(&other), Err(GreetingError::Format { found }));
        }
        let garbled = Greeting { cluster_id: vec![7; 3].into(), ..build_greeting(&identity(2, None)) };
        assert_eq!(check(&garbled), Err(GreetingError::Malformed));
        assert_eq!(
            check_greeting(&identity(1, None), &build_greeting(&identity(2, Some(8)))),
            Ok(MemberId(2))
        );
    }
}
