//! What the driver shares with the transport: who this member is to its peers, and the connections to them.

use std::fmt;
use synod_paxos::messages::Outgoing;
use synod_paxos::{ClusterId, Digest, Incarnation, MemberId};

/// This process as its peers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The member id in the data directory.
    pub member: MemberId,
    /// The incarnation of this start.
    pub incarnation: Incarnation,
    /// The pod's name, for people to read.
    pub name: String,
    /// Address at which peers can dial it, as host:port.
    pub address: String,
    /// The Kubernetes namespace in which it runs; empty if it was given none.
    pub namespace: String,
    /// The cluster that the disk belongs to, if known.
    pub cluster: Option<(ClusterId, Digest)>,
}

/// An established connection to a peer.
pub(crate) trait Link: fmt::Debug + Send {
    /// The connection's number, unique in this process.
    fn id(&self) -> u64;

    /// Queues a message, or drops it: the core sends it again.
    fn send(&self, message: &Outgoing);
}
