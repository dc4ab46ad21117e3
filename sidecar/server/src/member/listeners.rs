//! Opens the ports for peers and the operator, and the two sockets.

use super::offload::Offload;
use super::{Member, Services};
use crate::error::StartError;
use crate::grpc::{serve, server};
use std::path::PathBuf;
use synod_api::admin::Access;
use synod_api::admin::backup::ExportService;
use synod_api::grpc::standard_services;
use synod_api::listen::{self};
use synod_api::metric_labels::observer;
use synod_member::maintenance::peer_files::PeerFilesService;
use synod_member::maintenance::recovery::PeerDiskService;
use synod_member::transport::{self, Context, PeerService};
use synod_net::connections::{self, Budgets, Incoming, KnownPeers, Limits, ServeOptions};
use synod_net::runtime::task::spawn;
use tokio::net::TcpListener;
use tonic::service::Routes;
use tracing::Instrument;

/// Name of the admin socket in the data directory.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// File mode of the admin socket: only the sidecar's own user may open it.
const ADMIN_MODE: u32 = 0o600;
/// Largest HTTP/2 frame from a peer, in bytes. Each frame takes a system call, and the default is 16 KiB.
const PEER_FRAME_BYTES: u32 = 128 << 10;

impl Member {
    pub(super) async fn listen(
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
        let applications = synod_api::grpc::routes(service, requests).add_service(health);
        let applications = applications.add_service(ExportService::server(checkpoints.clone()));
        // No check by user id: only the sidecar's own user can open the file.
        let own = admin.server(Access::Listener);
        let router = applications.clone().add_service(own).add_service(admin.local_server());
        let router = router.add_service(backup.server(Access::Listener));
        let path = self.config.data_dir.join(ADMIN_SOCKET);
        let budgets =
            Budgets::new(synod_api::failure::rejection_status, socket_metrics, self.config.max_subscriptions);
        let options = |allowed: &[u32], http_api| {
            let (budgets, allowed) = (budgets.clone(), allowed.to_vec());
            ServeOptions { budgets, allowed, http_api, observer: observer(requests), gates: None }
        };
        self.serve_unix(router, path, ADMIN_MODE, listener_limits.admin_socket, options(&[], None)).await?;
        let http_api = synod_api::http::http_api(service);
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
}
