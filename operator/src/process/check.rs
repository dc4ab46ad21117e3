//! `synod-operator check`: verifies an installation. `helm test` runs it in a pod, with the operator's permissions.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::crd::PaxosCluster;
use crate::process::election::PERIOD;

/// Time for a new operator to start and take the lease.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks that the API server serves PaxosClusters in the watched namespaces (none: all), and waits until an
/// operator renews the lease. Returns what it found.
///
/// # Errors
/// What does not work, and what to do.
pub async fn run(
    client: Client,
    namespaces: &[String],
    lease_namespace: &str,
    lease_name: &str,
) -> Result<String, String> {
    let scopes: Vec<Api<PaxosCluster>> = match namespaces {
        [] => vec![Api::all(client.clone())],
        some => some.iter().map(|name| Api::namespaced(client.clone(), name)).collect(),
    };
    for api in scopes {
        let listed = api.list(&ListParams::default().limit(1)).await;
        listed.map_err(|error| {
            format!("PaxosClusters cannot be listed: {error}: install the CRDs and the RBAC roles")
        })?;
    }
    let leases: Api<Lease> = Api::namespaced(client, lease_namespace);
    let renewed = async {
        let mut first = None;
        loop {
            let held = leases
                .get_opt(lease_name)
                .await
                .map_err(|error| format!("the lease cannot be read: {error}"))?;
            let spec = held.and_then(|lease| lease.spec).unwrap_or_default();
            let holder = spec.holder_identity.filter(|holder| !holder.is_empty());
            if let (Some(holder), Some(at)) = (holder, spec.renew_time) {
                // A dead operator leaves its lease behind; a live one renews it.
                if *first.get_or_insert_with(|| at.clone()) != at {
                    return Ok(format!("{holder} holds the lease, and the API server serves PaxosClusters"));
                }
            }
            tokio::time::sleep(PERIOD / 4).await;
        }
    };
    tokio::time::timeout(CHECK_TIMEOUT, renewed).await.unwrap_or_else(|_| {
        Err(format!(
            "no operator has renewed the lease {lease_namespace}/{lease_name} for {} s: see its log",
            CHECK_TIMEOUT.as_secs()
        ))
    })
}
