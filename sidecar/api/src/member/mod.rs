//! One member: assembles the disk, the core's driver, the transport and the servers.

mod client_port;
mod consensus_thread;
mod disk_opener;
mod offload;
mod origin;
mod supervisor;

use crate::admin::backup::{BackupService, ExportService};
use crate::admin::{Access, AdminService};
use crate::grpc::standard_services;
use crate::health::{self, Health};
use crate::listen::{self, ListenError, SocketFile};
use crate::metric_labels::observer;
use crate::service::Service;
use consensus_thread::ConsensusThread;
use disk_opener::DiskOpener;
use futures::future::LocalBoxFuture;
use offload::Offload;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use supervisor::Supervisor;
use synod_descriptors as descriptors;
use synod_member::maintenance::backup::{self, Backup};
use synod_member::maintenance::checkpoints::{CheckpointWorker, Checkpoints};
use synod_member::maintenance::peer_files::PeerFilesService;
use synod_member::maintenance::recovery::{PeerDiskService, Recovery};
use synod_member::maintenance::scrub::{self, Scrubber};
use synod_member::maintenance::{sealing, space};
use synod_member::replica::driver::{Driver, Fatal, Handle, Identity};
use synod_member::replica::indexer;
use synod_member::replica::shared::Shared;
use synod_member::replica::telemetry::Metrics;
use synod_member::space::Space;
use synod_member::storage::{self, Opened, StorageError};
use synod_member::transport::{self, Context, Dialer, PeerService, PeerSource};
use synod_net::connections::{
    self, Accept, Budgets, Incoming, KnownPeers, Limits, ListenerLimits, RequestMetrics, ServeOptions,
    SocketMetrics,
};
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::task::spawn;
use synod_net::tls::{Tls, TlsError};
use synod_paxos::{AdminCommand, ClusterId};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tracing::Instrument;

pub use client_port::ClientPort;
pub use synod_member::replica::memory_budget::MemoryBudget;

/// Name of the admin socket in the data directory.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// File mode of the admin socket: only the sidecar's own user may open it.
const ADMIN_MODE: u32 = 0o600;
/// Longest time that a leadership transfer may take before a stop. It is constant, like the pod's grace period.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Grace period for open requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Largest HTTP/2 frame from a peer, in bytes. Each frame takes a system call, and the default is 16 KiB.
const PEER_FRAME_BYTES: u32 = 128 << 10;
/// Timeout of a ping to an administrator. It is long because the response may queue behind data on a slow link.
const PING_TIMEOUT: Duration = Duration::from_secs(30);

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
    fn start_driver(
        &self,
        disk: Opened,
        identity: watch::Sender<Identity>,
        metrics: Arc<Metrics>,
    ) -> Result<(Driver, Handle), Fatal> {
        Driver::start(disk, identity, metrics, self.readable_level, self.memory_budget)
    }
}

/// Reasons why a member fails to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The disk cannot be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The core failed.
    #[error(transparent)]
    Fatal(#[from] Fatal),
    /// An address or socket cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The member joined a cluster while a log was restored for it.
    #[error("this member joined a cluster during a restore: the restored log is discarded")]
    Joined,
    /// The member voted while it was recovered from the loss of its quorum.
    #[error(
        "this member voted while its log was being recovered, so there is a quorum: the log stays as it was"
    )]
    Voted,
    /// The client port would accept anyone.
    #[error(
        "anyone who reaches {0} could use the log: give --access-file, listen on 127.0.0.1, or pass --insecure"
    )]
    AnonymousClients(SocketAddr),
    /// A port would be open to everyone.
    #[error(
        "the {port} port would be open to everybody on {address}: give --tls-dir, listen on 127.0.0.1, \
         or pass --insecure if the network is protected by other means"
    )]
    OpenPort {
        /// `admin`, `peer` or `client`.
        port: &'static str,
        /// Address of the port.
        address: SocketAddr,
    },
}

/// A running member.
#[derive(Debug)]
pub struct Member {
    shared: Arc<Shared>,
    supervisor: JoinHandle<Result<(), StartError>>,
    tasks: Vec<JoinHandle<()>>,
    backup: Backup,
    /// Listeners on Unix sockets: at a stop, their open requests get time to finish.
    servers: Vec<JoinHandle<()>>,
    /// Socket files that this member created.
    bound: Vec<SocketFile>,
    config: Config,
    peer_address: SocketAddr,
    consensus: ConsensusThread,
}

/// The services behind the listeners.
struct Services {
    clients: Arc<Service>,
    admin: AdminService,
    backup: BackupService,
    checkpoints: Checkpoints,
    listener_limits: ListenerLimits,
    socket_metrics: SocketMetrics,
    requests: RequestMetrics,
}

impl Services {
    /// Starts the supervisor of the core, and the services that ask it for another log. Returns its task, too.
    fn start(
        supervisor: Supervisor,
        driver: Driver,
        consensus: &ConsensusThread,
        context: &Context,
        checkpoints: Checkpoints,
        backup: &Backup,
        listener_limits: ListenerLimits,
    ) -> (Services, JoinHandle<Result<(), StartError>>) {
        let (renewals, renewal_queue) = mpsc::channel(1);
        let (replacements, replacement_queue) = mpsc::channel(1);
        let (data_dir, name) = (supervisor.config.data_dir.clone(), supervisor.config.name.clone());
        let restorer = backup.restorer(data_dir.clone(), name.clone(), replacements.clone());
        let recovery =
            Recovery::new(context.clone(), checkpoints.clone(), backup.clone(), data_dir, name, replacements);
        let clients =
            Arc::new(Service::new(checkpoints.clone(), supervisor.config.max_subscriptions as usize));
        let services = Services {
            admin: AdminService::new(context.clone(), renewals, recovery, clients.clone()),
            clients,
            backup: BackupService::new(backup.clone(), restorer),
            checkpoints,
            listener_limits,
            socket_metrics: supervisor.metrics.sockets.clone(),
            requests: supervisor.metrics.requests.clone(),
        };
        (services, consensus.spawn(supervisor.run(driver, renewal_queue, replacement_queue)))
    }
}

/// Rejects ports that anyone on the network could use to read the log or change the cluster.
fn check_exposure(config: &Config) -> Result<(), StartError> {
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

async fn open_disk(config: &Config) -> Result<Opened, StorageError> {
    let (dir, cluster) = (config.data_dir.clone(), config.cluster);
    let options =
        storage::Options { cache_bytes: config.memory_budget.database_pages(), ..Default::default() };
    let opening = tokio::task::spawn_blocking(move || storage::open_member(&dir, cluster, options));
    opening.await.map_err(|e| StorageError::Damaged { what: "the data directory", why: e.to_string() })?
}

/// Finishes a recovery that was decided when the last process ended.
async fn finish_recovery(config: &Config) -> Result<(), StorageError> {
    let dir = config.data_dir.clone();
    run_blocking(move || storage::finish_replacement(&dir)).await
}

/// Why the member must halt, if its volume was restored from another namespace.
async fn check_origin(config: &Config, disk: &Opened) -> Option<String> {
    let (dir, namespace) = (config.data_dir.clone(), config.namespace.clone());
    let (member, has_log) = (disk.state.member, disk.state.genesis.is_some());
    let why = run_blocking(move || origin::check(&dir, &namespace, member, has_log)).await?;
    tracing::warn!("{why}");
    Some(why)
}

fn identity(config: &Config, disk: &Opened, peer_address: SocketAddr) -> Identity {
    let genesis = disk.state.genesis.as_ref().map(|genesis| (genesis.cluster, genesis.digest()));
    let advertise = &config.advertise;
    let identity = Identity {
        member: disk.state.member,
        incarnation: disk.state.incarnation,
        name: config.name.clone(),
        namespace: config.namespace.clone(),
        address: if advertise.is_empty() { peer_address.to_string() } else { advertise.clone() },
        cluster: genesis.or(disk.state.joined),
    };
    tracing::info!(
        member = %identity.member,
        incarnation = identity.incarnation.0,
        cluster = identity.cluster.map(|(cluster, _)| cluster.to_string()),
        dir = %config.data_dir.display(),
        "the disk is open"
    );
    identity
}

impl Member {
    /// Opens the disk, starts the core, then opens the listeners. If the disk is full, it first waits for space.
    ///
    /// # Errors
    /// See [`StartError`]; everything that was opened is closed again.
    #[inline(never)]
    pub fn start(config: Config) -> LocalBoxFuture<'static, Result<Member, StartError>> {
        let span = tracing::info_span!("member", name = config.name);
        // An `async fn` would be compiled in the crate that awaits it, with most of the member (docs: design/tools.md,
        // "Build profiles").
        Box::pin(Self::assemble(config).instrument(span))
    }

    async fn assemble(config: Config) -> Result<Member, StartError> {
        let tls = config.tls_dir.as_deref().map(|dir| Tls::load(dir, &config.name)).transpose()?;
        check_exposure(&config)?;
        let listener_limits = ListenerLimits::of(
            descriptors::connection_budget(descriptors::raise()),
            config.client_port.is_some(),
        );
        let mut tasks = Vec::new();
        let health = Health::default();
        if let Some(address) = config.health_listen {
            let (listener, limits) = (listen::listen_tcp(address).await?, listener_limits.health);
            let incoming = Incoming::new(listener, limits, None, KnownPeers::default());
            tasks.push(spawn(health::serve(incoming, health.clone())));
        }
        let peer_listener = listen::listen_tcp(config.peer_listen).await?;
        let peer_address = peer_listener
            .local_addr()
            .map_err(|source| ListenError::System { address: config.peer_listen.to_string(), source })?;
        let space = Space::new(&config.data_dir, config.disk_reserve);
        let opener = DiskOpener {
            config: &config,
            space: &space,
            health: &health,
            tls: tls.as_ref(),
            limits: listener_limits.admin,
        };
        let disk = opener.open().await?;
        synod_member::maintenance::checkpoints::sync_existing(&config.data_dir)?;
        let identity = watch::Sender::new(identity(&config, &disk, peer_address));
        let metrics = Arc::new(Metrics::default());
        let restored = check_origin(&config, &disk).await;
        let consensus = ConsensusThread::start().map_err(Fatal::Start)?;
        let (mut driver, handle) = config.start_driver(disk, identity.clone(), metrics.clone())?;
        restored.into_iter().for_each(|why| driver.halt(why));
        let shared = Arc::new(Shared::new(
            handle,
            identity,
            space.clone(),
            synod_net::access::Access::new(metrics.access.clone()),
        ));
        let context = Context::new(shared.clone(), tls.clone(), config.dial_from, config.dev_number);
        let checkpoints =
            Checkpoints::open(context.clone(), metrics.clone(), &config.data_dir, config.disk_reserve);
        let supervisor = Supervisor {
            config: config.clone(),
            shared: shared.clone(),
            metrics: metrics.clone(),
            peer_address,
        };
        let backup = Backup::start(checkpoints.clone(), config.backup.clone()).await;
        let (services, supervisor) =
            Services::start(supervisor, driver, &consensus, &context, checkpoints, &backup, listener_limits);
        let (servers, bound) = (Vec::new(), Vec::new());
        let mut member =
            Member { shared, supervisor, tasks, backup, servers, bound, config, peer_address, consensus };
        if let Err(error) = member.listen(&context, peer_listener, &services).await {
            member.stop().await;
            return Err(error);
        }
        member.tasks.extend(crate::maintenance::start(
            &services.clients,
            &context,
            health.queue_stats.clone(),
        ));
        member.start_background_tasks(&context, services.checkpoints, metrics.clone());
        health.mark_started(&context, &metrics, member.backup.clone());
        Ok(member)
    }

    async fn listen(
        &mut self,
        context: &Context,
        peer_listener: TcpListener,
        services: &Services,
    ) -> Result<(), StartError> {
        let Services {
            clients: service,
            admin,
            backup,
            checkpoints,
            listener_limits,
            socket_metrics,
            requests,
        } = services;
        let secured =
            |listener, limits| Incoming::new(listener, limits, context.tls.clone(), context.known.clone());
        let streams = PeerService::server(context.clone());
        let transfers = PeerFilesService::server(context.clone(), checkpoints.clone());
        let peer = server()
            .max_frame_size(PEER_FRAME_BYTES)
            .initial_stream_window_size(transport::WINDOW_BYTES)
            .initial_connection_window_size(transport::WINDOW_BYTES)
            .http2_keepalive_timeout(Some(transport::BULK_PING_TIMEOUT))
            .add_service(streams)
            .add_service(Offload::new(transfers))
            .add_service(Offload::new(PeerDiskService::server(context.clone())));
        let shared = self.shared.clone();
        // The dialling side knows the round trip, and closes a stalled connection sooner. This frees the other end.
        if let Err(error) = transport::set_stall_timeout(&peer_listener, transport::MAX_STALL) {
            tracing::warn!(%error, "the peer port has no TCP user timeout");
        }
        let incoming = secured(peer_listener, listener_limits.peer);
        self.tasks.push(self.consensus.spawn(serve(peer, incoming, async move { shared.closed().await })));
        if let Some(address) = self.config.admin_listen {
            let access = Access::for_port(context.tls.as_ref());
            let router =
                server().add_service(admin.server(access.clone())).add_service(backup.server(access));
            let shared = self.shared.clone();
            let stopped = async move { shared.stopped().await };
            let incoming = secured(listen::listen_tcp(address).await?, listener_limits.admin);
            self.servers.push(spawn(serve(router, incoming, stopped)));
        }
        let (reporter, health) = tonic_health::server::health_reporter();
        self.tasks
            .push(spawn(standard_services::report_health(reporter, self.shared.clone()).in_current_span()));
        let applications = crate::grpc::routes(service, requests).add_service(health);
        let applications = applications.add_service(ExportService::server(checkpoints.clone()));
        // No check by user id: only the sidecar's own user can open the file.
        let own = admin.server(Access::Listener);
        let router = applications.clone().add_service(own).add_service(admin.local_server());
        let router = router.add_service(backup.server(Access::Listener));
        let path = self.config.data_dir.join(ADMIN_SOCKET);
        let budgets =
            Budgets::new(crate::failure::rejection_status, socket_metrics, self.config.max_subscriptions);
        let options = |allowed: &[u32], http_api| {
            let (budgets, allowed) = (budgets.clone(), allowed.to_vec());
            ServeOptions { budgets, allowed, http_api, observer: observer(requests), gates: None }
        };
        self.serve_unix(router, path, ADMIN_MODE, listener_limits.admin_socket, options(&[], None)).await?;
        let http_api = crate::http::http_api(service);
        self.serve_client_port(applications.clone(), http_api.clone(), context.tls.clone(), services).await?;
        // The application socket opens last, so that an application that can connect is also served.
        let (path, mode) = (self.config.socket.clone(), self.config.socket_mode);
        let options = options(&self.config.allowed_uids, Some(http_api));
        self.serve_unix(applications, path, mode, listener_limits.socket, options).await
    }

    async fn serve_unix(
        &mut self,
        routes: Routes,
        path: PathBuf,
        mode: u32,
        limits: Limits,
        options: ServeOptions,
    ) -> Result<(), StartError> {
        let (listener, bound) = listen::listen_unix(&path, mode).await?;
        self.bound.push(bound);
        let shared = self.shared.clone();
        let incoming = Incoming::new(listener, limits, None, KnownPeers::default());
        self.servers.push(spawn(async move {
            connections::serve(routes, incoming, options, shared.stopped()).await;
        }));
        Ok(())
    }

    fn start_background_tasks(&mut self, context: &Context, checkpoints: Checkpoints, metrics: Arc<Metrics>) {
        let worker = CheckpointWorker::new(checkpoints.clone());
        self.tasks.push(spawn(worker.run().in_current_span()));
        self.tasks.push(spawn(indexer::run(self.shared.clone()).in_current_span()));
        let sealer = sealing::run(context.clone(), checkpoints.clone(), self.backup.start_tier());
        self.tasks.push(spawn(sealer.in_current_span()));
        let scrubber = Scrubber {
            checkpoints,
            shared: self.shared.clone(),
            metrics,
            data_dir: self.config.data_dir.clone(),
            options: self.config.scrub,
        };
        self.tasks.push(spawn(scrubber.run().in_current_span()));
        if let Some(tls) = context.tls.clone() {
            let shared = self.shared.clone();
            let end = async move { shared.closed().await };
            self.tasks.push(spawn(tls.watch_files(end).in_current_span()));
        }
        let dialer = Dialer::new(context.clone(), self.config.peers.clone(), self.consensus.runtime());
        self.tasks.push(spawn(dialer.run().in_current_span()));
        self.shared.space().refresh();
        self.tasks.push(spawn(space::watch(self.shared.clone()).in_current_span()));
        let drafts = space::remove_obsolete_drafts(self.shared.clone(), self.config.data_dir.clone());
        self.tasks.push(spawn(drafts.in_current_span()));
    }

    /// The running core.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Where peers can dial this member.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// Resolves when the member fails, and never otherwise.
    ///
    /// # Errors
    /// The reason of the failure.
    pub async fn failed(&mut self) -> Result<(), StartError> {
        match (&mut self.supervisor).await {
            Ok(result) => result,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    /// Transfers leadership if this member leads, and does not stand in the next election: an
    /// announced stop then costs writers no election timeout. Takes an election timeout at most,
    /// and never more than [`LEADER_TRANSFER_TIMEOUT`].
    pub async fn leader_transfer(&self) {
        let deadline = tokio::time::Instant::now() + LEADER_TRANSFER_TIMEOUT;
        match self.shared.handle().admin(AdminCommand::PrepareStop, deadline).await {
            Ok(_) => tracing::info!("this member does not lead"),
            Err(error) => {
                tracing::warn!(%error, "leadership was not transferred: other voters, if any, will elect a leader")
            }
        }
    }

    /// Rejects new requests, gives open ones a few seconds to finish, uploads what the archive lacks, stops the core and
    /// closes the disk.
    pub async fn stop(mut self) {
        // Remove the socket files while the listeners are open: no other process can have created its own in
        // their place yet.
        self.bound.iter().for_each(SocketFile::remove);
        self.shared.stop();
        let draining = async {
            for server in &mut self.servers {
                // A server that failed has already logged why.
                drop(server.await);
            }
        };
        if tokio::time::timeout(DRAIN_TIMEOUT, draining).await.is_err() {
            tracing::warn!("some requests did not finish in time");
        }
        // After the last response to a client, and while the core can still make its records durable.
        self.backup.stop().await;
        self.shared.close();
        self.shared.handle().stop();
        if !self.supervisor.is_finished() {
            // The outcome no longer matters.
            drop((&mut self.supervisor).await);
        }
        self.consensus.stop().await;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.shared.close();
        self.shared.handle().stop();
        self.tasks.iter().chain(&self.servers).for_each(JoinHandle::abort);
    }
}

async fn serve<L: Accept>(
    router: Router,
    incoming: Incoming<L>,
    end: impl Future<Output = ()> + Send + 'static,
) {
    if let Err(error) = router.serve_with_incoming_shutdown(incoming.stream(), end).await {
        tracing::error!(%error, "a listener ended");
    }
}

fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .initial_stream_window_size(2 << 20)
        .initial_connection_window_size(4 << 20)
        .max_concurrent_streams(4_096)
}
