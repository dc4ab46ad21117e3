//! The finalizer of a PaxosCluster, with which the spec at the moment of the deletion decides about its volumes.
//! docs: decisions/0098.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Api;
use kube::api::Patch;
use serde_json::json;

use crate::context::Context;
use crate::crd::PaxosCluster;
use crate::error::{Error, gone_is_fine};
use crate::model::names::FINALIZER;
use crate::model::rejection::Rejection;
use crate::plan::Plan;
use crate::validate::Desired;

use super::api::merging;
use super::{Applier, pvcs};

/// Adds or removes the finalizer, if the plan says so. Returns whether it was written: the PaxosCluster must be read
/// again then.
///
/// # Errors
/// If the API server does not answer, or the PaxosCluster has changed since it was read.
pub(crate) async fn update(
    ctx: &Context,
    desired: &Desired,
    cluster: &ObjectMeta,
    plan: &Plan,
    rejections: &mut Vec<Rejection>,
) -> Result<bool, Error> {
    let Some(held) = plan.finalizer else { return Ok(false) };
    let mut applier = Applier { ctx, desired, rejections };
    // Without the finalizer, the garbage collector deletes at once what the PaxosCluster owns.
    if !held && !pvcs::patch(&mut applier, plan).await? {
        return Ok(false);
    }
    applier.attempt("Finalizer", if held { "held" } else { "free" }, set(ctx, cluster, held)).await
}

/// Lets the deletion of a PaxosCluster end whose spec cannot be followed. Its volumes stay. Returns whether it did.
///
/// # Errors
/// If the API server does not answer, or the PaxosCluster has changed since it was read.
pub(crate) async fn let_go(ctx: &Context, cluster: &ObjectMeta) -> Result<bool, Error> {
    let held = cluster.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER);
    let goes = held && cluster.deletion_timestamp.is_some();
    if goes {
        set(ctx, cluster, false).await?;
    }
    Ok(goes)
}

/// Adds or removes the finalizer, on the condition that the PaxosCluster has not changed since it was read.
async fn set(ctx: &Context, cluster: &ObjectMeta, held: bool) -> Result<(), Error> {
    let others = cluster.finalizers.iter().flatten().filter(|finalizer| *finalizer != FINALIZER);
    let finalizers: Vec<&str> = others.map(String::as_str).chain(held.then_some(FINALIZER)).collect();
    let patch =
        json!({ "metadata": { "finalizers": finalizers, "resourceVersion": cluster.resource_version } });
    let namespace = cluster.namespace.as_deref().unwrap_or_default();
    let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), namespace);
    // Of an object that cannot be read, the metadata can.
    let name = cluster.name.as_deref().unwrap_or_default();
    let patched = api.patch_metadata(name, &merging(), &Patch::Merge(&patch)).await;
    gone_is_fine(patched).map_err(Error::api("changing the finalizer of the PaxosCluster"))?;
    Ok(())
}
