//! Decides which operator runs a PaxosCluster if several are installed for its namespace
//! (docs: design/operator-rules.md,
//! "One operator for each cluster").
//!
//! Two installations would undo each other's changes endlessly. So the first one that reconciles a cluster writes the name
//! of its lease to `status.operator`. While that lease is in use, another installation only sets the condition `Contested`.

use k8s_openapi::api::coordination::v1::Lease;

use kube::Api;

use crate::context::Context;
use crate::crd::PaxosClusterStatus;
use crate::error::{Error, http_status};

/// The name of the other operator that runs this cluster; `None` if this one runs it, or may begin to.
///
/// # Errors
/// If the API server does not respond.
pub async fn other_operator(ctx: &Context, status: &PaxosClusterStatus) -> Result<Option<String>, Error> {
    let Some(other) = status.operator.as_ref().filter(|name| **name != ctx.settings.lease) else {
        return Ok(None);
    };
    let Some((namespace, name)) = other.split_once('/') else { return Ok(None) };
    let api: Api<Lease> = Api::namespaced(ctx.client.clone(), namespace);
    let in_use = match api.get_opt(name).await {
        Ok(Some(lease)) => ctx.leases.is_in_use(other, lease.spec, ctx.now()),
        Ok(None) => false,
        // Without permission to read the lease, only a user can tell that the other operator is gone.
        Err(error) if http_status(&error) == Some(403) => true,
        Err(error) => return Err(Error::api("reading the lease of another operator")(error)),
    };
    Ok(in_use.then(|| other.clone()))
}
