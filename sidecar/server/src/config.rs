//! The settings of a member.

use crate::error::StartError;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use synod_member::maintenance::backup::{self};
use synod_member::maintenance::scrub::{self};
use synod_member::replica::driver::{Driver, Fatal, Handle, Identity};
use synod_member::replica::memory_budget::MemoryBudget;
use synod_member::replica::telemetry::Metrics;
use synod_member::storage::Opened;
use synod_member::transport::PeerSource;
use synod_paxos::ClusterId;
use tokio::sync::watch;

/// Settings of a member.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory that holds the log.
    pub data_dir: PathBuf,
    /// Path of the socket for applications.
    pub socket: PathBuf,
    /// File mode of that socket.
    pub socket_mode: u32,
    /// User ids that may use the socket; empty: everyone who can open it.
    pub allowed_uids: Vec<u32>,
    /// Address for connections from peers.
    pub peer_listen: SocketAddr,
    /// Address for the operator's connections; `None`: only the socket in the data directory.
    pub admin_listen: Option<SocketAddr>,
    /// Address for health checks and metrics; `None`: neither is served.
    pub health_listen: Option<SocketAddr>,
    /// The port for remote clients; `None`: only the socket serves clients.
    pub client_port: Option<ClientPort>,
    /// Name of the pod.
    pub name: String,
    /// Kubernetes namespace of the pod; empty: none. Peers in other namespaces are rejected, and a volume from another one
    /// halts the member.
    pub namespace: String,
    /// Address at which peers dial this member, as host:port; empty: the address it listens on.
    pub advertise: String,
    /// Local address for connections to peers; `None`: the system chooses.
    pub dial_from: Option<IpAddr>,
    /// In a dev cluster, the byte with which connections to peers begin.
    pub dev_number: Option<u8>,
    /// Source of the peers' addresses.
    pub peers: PeerSource,
    /// Directory of the certificates; `None`: plaintext.
    pub tls_dir: Option<PathBuf>,
    /// Allows the admin and peer ports on other addresses than loopback without certificates.
    pub insecure: bool,
    /// The cluster that the disk must belong to; a disk of another cluster is rejected.
    pub cluster: Option<ClusterId>,
    /// Free bytes below which appends are rejected.
    pub disk_reserve: u64,
    /// Largest number of subscriptions and role watches on the sockets, and again on the client port.
    pub max_subscriptions: u32,
    /// The memory of the caches.
    pub memory_budget: MemoryBudget,
    /// The newest format level that the member reads: `Settings::FORMAT_LEVEL`, except in tests of upgrades.
    pub readable_level: u32,
    /// Settings of the scrubber, which rereads the log in the background.
    pub scrub: scrub::Options,
    /// Where the settings of the backup come from.
    pub backup: backup::ConfigSource,
}

impl Config {
    pub(crate) fn start_driver(
        &self,
        disk: Opened,
        identity: watch::Sender<Identity>,
        metrics: Arc<Metrics>,
    ) -> Result<(Driver, Handle), Fatal> {
        Driver::start(disk, identity, metrics, self.readable_level, self.memory_budget)
    }

    pub(crate) fn identity(&self, disk: &Opened, peer_address: SocketAddr) -> Identity {
        let genesis = disk.state.genesis.as_ref().map(|genesis| (genesis.cluster, genesis.digest()));
        let advertise = &self.advertise;
        let identity = Identity {
            member: disk.state.member,
            incarnation: disk.state.incarnation,
            name: self.name.clone(),
            namespace: self.namespace.clone(),
            address: if advertise.is_empty() { peer_address.to_string() } else { advertise.clone() },
            cluster: genesis.or(disk.state.joined),
        };
        tracing::info!(
            member = %identity.member,
            incarnation = identity.incarnation.0,
            cluster = identity.cluster.map(|(cluster, _)| cluster.to_string()),
            dir = %self.data_dir.display(),
            "the disk is open"
        );
        identity
    }
}

/// Settings of the port for remote clients. It uses TLS if the member has certificates.
#[derive(Clone, Debug)]
pub struct ClientPort {
    /// The listen address.
    pub address: SocketAddr,
    /// The file with issuers and grants; `None`: every client has all permissions, without a token.
    pub access_file: Option<PathBuf>,
    /// The member's zone. Proxies in another one use it only if no member in theirs accepts them.
    pub zone: Option<String>,
}

/// Rejects ports that anyone on the network could use to read the log or change the cluster.
pub(crate) fn check_exposure(config: &Config) -> Result<(), StartError> {
    let client = config.client_port.as_ref();
    if let Some(client) =
        client.filter(|client| client.access_file.is_none() && !client.address.ip().is_loopback())
        && !config.insecure
    {
        return Err(StartError::AnonymousClients(client.address));
    }
    if config.tls_dir.is_some() || config.insecure {
        return Ok(());
    }
    let client = client.map(|client| client.address);
    for (port, address) in
        [("admin", config.admin_listen), ("peer", Some(config.peer_listen)), ("client", client)]
    {
        if let Some(address) = address.filter(|address| !address.ip().is_loopback()) {
            return Err(StartError::OpenPort { port, address });
        }
    }
    Ok(())
}
