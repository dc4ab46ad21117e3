//! The finalizer of a PaxosCluster. It lets the spec at the time of deletion decide whether the volumes are deleted.
//! docs: design/operator-rules.md, "Deleting volumes".

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Api;
use kube::api::Patch;
use serde_json::json;

use crate::context::Context;
use crate::crd::PaxosCluster;
use crate::error::{Error, ignore_not_found};
use crate::model::names::FINALIZER;
use crate::model::rejection::Rejection;
use crate::plan::Plan;
use crate::validate::Desired;

use super::api::merge_params;
use super::{Applier, pvcs};

/// Adds or removes the finalizer, if the plan says so. Returns whether it was written: the PaxosCluster must be read again
/// then.
///
/// # Errors
/// If the API server does not respond, or the PaxosCluster has changed since it was read.
pub(crate) async fn update(
    ctx: &Context,
    desired: &Desired,
    cluster: &ObjectMeta,
    plan: &Plan,
    rejections: &mut Vec<Rejection>,
) -> Result<bool, Error> {
    let Some(has_finalizer) = plan.finalizer else { return Ok(false) };
    let mut applier = Applier { ctx, desired, rejections };
    // Ownership of the PVCs must be right first: without the finalizer, the garbage collector acts at once.
    if !has_finalizer && !pvcs::patch(&mut applier, plan).await? {
        return Ok(false);
    }
    applier
        .attempt(
            "Finalizer",
            if has_finalizer { "held" } else { "free" },
            patch_finalizer(ctx, cluster, has_finalizer),
        )
        .await
}

/// Removes the finalizer from a terminating PaxosCluster whose spec is unusable; its volumes are retained. Returns whether
/// it did.
///
/// # Errors
/// If the API server does not respond, or the PaxosCluster has changed since it was read.
pub(crate) async fn release(ctx: &Context, cluster: &ObjectMeta) -> Result<bool, Error> {
    let has_finalizer = cluster.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER);
    let goes = has_finalizer && cluster.deletion_timestamp.is_some();
    if goes {
        patch_finalizer(ctx, cluster, false).await?;
    }
    Ok(goes)
}

/// Adds or removes the finalizer, on the condition that the PaxosCluster has not changed since it was read.
async fn patch_finalizer(ctx: &Context, cluster: &ObjectMeta, has_finalizer: bool) -> Result<(), Error> {
    let others = cluster.finalizers.iter().flatten().filter(|finalizer| *finalizer != FINALIZER);
    let finalizers: Vec<&str> =
        others.map(String::as_str).chain(has_finalizer.then_some(FINALIZER)).collect();
    let patch =
        json!({ "metadata": { "finalizers": finalizers, "resourceVersion": cluster.resource_version } });
    let namespace = cluster.namespace.as_deref().unwrap_or_default();
    let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), namespace);
    // Patch the metadata only, which can be parsed even if the spec cannot.
    let name = cluster.name.as_deref().unwrap_or_default();
    let patched = api.patch_metadata(name, &merge_params(), &Patch::Merge(&patch)).await;
    ignore_not_found(patched).map_err(Error::api("changing the finalizer of the PaxosCluster"))?;
    Ok(())
}
