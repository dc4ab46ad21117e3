//! Opens the port for remote clients.

use super::{Member, Services};
use crate::config::ClientPort;
use crate::error::StartError;
use synod_api::client_port::{enforce, gate_factory};
use synod_api::failure;
use synod_api::listen;
use synod_api::metric_labels::observer;
use synod_net::access::AccessSource;
use synod_net::connections::{self, Budgets, HttpApi, Incoming, ServeOptions};
use synod_net::runtime::task::spawn;
use synod_net::tls::Tls;
use tonic::service::Routes;
use tracing::Instrument;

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
