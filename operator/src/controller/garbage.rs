//! Deletes the connection ConfigMaps of logs that no longer exist. Kubernetes cannot, because an owner must be in the same
//! namespace, and a finalizer would make the deletion of a PaxosCluster wait for the operator. docs:
//! design/clients.md,
//! "The proxy".

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::Api;
use tokio::sync::watch;

use super::runtime::wait_for_stop;
use crate::apply::access::{delete_connection_config_map, list_connection_config_maps, log_of};
use crate::context::Context;
use crate::crd::PaxosCluster;
use crate::error::Error;
use crate::model::names::{ClusterName, LABEL_LOG, LogRef};

/// Time between two collections.
const INTERVAL: Duration = Duration::from_secs(120);

pub(super) async fn run(ctx: Arc<Context>, stop: watch::Receiver<bool>) {
    let collections = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = collect(&ctx).await {
                tracing::warn!(%error, "cannot delete the connection ConfigMaps of deleted logs");
            }
        }
    };
    tokio::select! {
        () = collections => {}
        () = wait_for_stop(stop) => {}
    }
}

/// Runs one collection.
///
/// # Errors
/// The last failed request. One ConfigMap that cannot be deleted does not keep the others.
pub async fn collect(ctx: &Context) -> Result<(), Error> {
    let mut maps = list_connection_config_maps(ctx, LABEL_LOG).await?;
    maps.sort_by_key(log_of);
    let mut result = Ok(());
    for copies in maps.chunk_by(|one, other| log_of(one) == log_of(other)) {
        if let Some(log) = log_of(&copies[0])
            && is_gone(ctx, &log).await
        {
            for map in copies {
                result = delete_connection_config_map(ctx, map).await.and(result);
            }
        }
    }
    result
}

/// Whether both the PaxosCluster and its headless Service are known to be gone. Orphaned members still serve clients.
async fn is_gone(ctx: &Context, log: &LogRef) -> bool {
    let clusters: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), &log.namespace);
    let services: Api<Service> = Api::namespaced(ctx.client.clone(), &log.namespace);
    let service = ClusterName::new(&log.namespace, &log.name, "", "").peer_service();
    matches!(clusters.get_metadata_opt(&log.name).await, Ok(None))
        && matches!(services.get_metadata_opt(&service).await, Ok(None))
}
