//! A running member: the order in which its parts start and stop.

mod client_port;
mod listeners;
mod offload;

pub use listeners::ADMIN_SOCKET;

use crate::config::Config;
use crate::config::check_exposure;
use crate::consensus_thread::ConsensusThread;
use crate::disk_opener::DiskOpener;
use crate::error::StartError;
use crate::origin::check_origin;
use crate::supervisor::Supervisor;
use futures::future::LocalBoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use synod_api::admin::AdminService;
use synod_api::admin::backup::BackupService;
use synod_api::health::{self, Health};
use synod_api::listen::{self, ListenError, SocketFile};
use synod_api::service::Service;
use synod_descriptors as descriptors;
use synod_member::maintenance::backup::Backup;
use synod_member::maintenance::checkpoints::{CheckpointWorker, Checkpoints};
use synod_member::maintenance::recovery::Recovery;
use synod_member::maintenance::scrub::Scrubber;
use synod_member::maintenance::{sealing, space};
use synod_member::replica::driver::{Driver, Fatal};
use synod_member::replica::indexer;
use synod_member::replica::shared::Shared;
use synod_member::replica::telemetry::Metrics;
use synod_member::space::Space;
use synod_member::transport::{Context, Dialer};
use synod_net::connections::{Incoming, KnownPeers, ListenerLimits, RequestMetrics, SocketMetrics};
use synod_net::runtime::task::spawn;
use synod_net::tls::Tls;
use synod_paxos::AdminCommand;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tracing::Instrument;

/// Longest time that a leadership transfer may take before a stop. It is constant, like the pod's grace period.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Grace period for open requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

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
        let identity = watch::Sender::new(config.identity(&disk, peer_address));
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
        member.tasks.extend(synod_api::maintenance::start(
            &services.clients,
            &context,
            health.queue_stats.clone(),
        ));
        member.start_background_tasks(&context, services.checkpoints, metrics.clone());
        health.mark_started(&context, &metrics, member.backup.clone());
        Ok(member)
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
