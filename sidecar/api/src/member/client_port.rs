//! Opens the port for remote clients.

use super::{Member, Services, StartError};
use crate::client_port::{enforce, gate_factory};
use crate::failure;
use crate::listen;
use crate::metric_labels::observer;
use std::net::SocketAddr;
use std::path::PathBuf;
use synod_net::access::AccessSource;
use synod_net::connections::{self, Budgets, HttpApi, Incoming, ServeOptions};
use synod_net::runtime::task::spawn;
use synod_net::tls::Tls;
use tonic::service::Routes;
use tracing::Instrument;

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

impl Member {
    /// Serves the client API, and nothing else, on the client port if there is one.
    pub(super) async fn serve_client_port(
        &mut self,
        routes: Routes,
        http_api: HttpApi,
        tls: Option<Tls>,
        services: &Services,
    ) -> Result<(), StartError> {
        let Some(ClientPort { address, access_file, zone }) = &self.config.client_port else { return Ok(()) };
        let (shared, access) = (self.shared.clone(), self.shared.access().clone());
        if let Some(file) = access_file {
            let mut source = AccessSource::new(file, &self.config.data_dir);
            access.reload(&mut source).await;
            self.tasks.push(spawn(access.watch(source).in_current_span()));
        } else {
            access.allow_anonymous();
        }
        let incoming =
            Incoming::for_clients(listen::listen_tcp(*address).await?, services.listener_limits.client, tls);
        let options = ServeOptions {
            // Not the sockets' budgets, so that remote clients cannot starve the member's own pod.
            budgets: Budgets::new(
                failure::rejection_status,
                &services.socket_metrics,
                self.config.max_subscriptions,
            ),
            allowed: Vec::new(),
            http_api: Some(HttpApi { routes: enforce(http_api.routes, true), ..http_api }),
            observer: observer(&services.requests),
            gates: Some(gate_factory(shared.clone(), zone.clone())),
        };
        self.servers.push(spawn(async move {
            connections::serve(enforce(routes, false), incoming, options, shared.stopped()).await;
        }));
        Ok(())
    }
}
