//! Patches PVCs one by one, so that a rejected patch does not prevent the others.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::build;
use crate::context::Context;
use crate::error::{Error, ignore_not_found};
use crate::plan::{Plan, PvcChange};
use crate::validate::Desired;

use super::Applier;
use super::api::merge_params;

/// Executes the plan's patches. Returns whether no change of an owner was rejected.
pub(super) async fn patch(applier: &mut Applier<'_>, plan: &Plan) -> Result<bool, Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    let mut owners_patched = true;
    for patch in &plan.pvcs {
        let pvc = desired.name.pvc(patch.ordinal);
        let (key, hash) = match &patch.change {
            PvcChange::Own(owned) => (format!("claim/{pvc}/owner"), owned.to_string()),
            PvcChange::Resize(size) => (format!("claim/{pvc}/size"), size.clone()),
            PvcChange::Metadata(metadata) => (format!("claim/{pvc}/metadata"), metadata.to_string()),
        };
        match &patch.change {
            PvcChange::Own(owned) => {
                let work = set_owner_reference(ctx, desired, patch.ordinal, &patch.uid, *owned);
                owners_patched &= applier.attempt(&key, &hash, work).await?;
            }
            PvcChange::Metadata(metadata) => {
                let operation = format!("labelling PVC {pvc}");
                let work = write(
                    ctx,
                    desired,
                    patch.ordinal,
                    &patch.uid,
                    json!({ "metadata": metadata }),
                    operation,
                );
                applier.attempt(&key, &hash, work).await?;
            }
            PvcChange::Resize(size) => {
                let request = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
                let operation = format!("expanding PVC {pvc} to {size}");
                let work = write(ctx, desired, patch.ordinal, &patch.uid, request, operation);
                applier.attempt(&key, &hash, work).await?;
            }
        }
    }
    Ok(owners_patched)
}

/// Applies a merge patch on the condition that the PVC is still the same object.
pub(super) async fn write(
    ctx: &Context,
    desired: &Desired,
    ordinal: u32,
    uid: &str,
    mut patch: Value,
    operation: String,
) -> Result<(), Error> {
    let pvc = desired.name.pvc(ordinal);
    patch["metadata"]["uid"] = uid.into();
    let patched = api(ctx, desired).patch(&pvc, &merge_params(), &Patch::Merge(&patch)).await;
    ignore_not_found(patched).map_err(Error::api(operation))?;
    Ok(())
}

async fn set_owner_reference(
    ctx: &Context,
    desired: &Desired,
    ordinal: u32,
    uid: &str,
    owned: bool,
) -> Result<(), Error> {
    let name = desired.name.pvc(ordinal);
    let operation = format!("reading PVC {name}");
    let pvc = api(ctx, desired).get_opt(&name).await.map_err(Error::api(operation))?;
    let Some(pvc) = pvc else { return Ok(()) };
    let ours = &desired.name.uid;
    let others = pvc.owner_references().iter().filter(|o| o.uid != *ours);
    let mut owners = Vec::from_iter(others.cloned());
    if owned {
        owners.push(build::owner_reference(&desired.name));
    }
    let version = pvc.resource_version();
    let patch = json!({ "metadata": { "ownerReferences": owners, "resourceVersion": version } });
    let does = if owned { "setting" } else { "removing" };
    write(ctx, desired, ordinal, uid, patch, format!("{does} the owner of PVC {name}")).await
}

fn api(ctx: &Context, desired: &Desired) -> Api<PersistentVolumeClaim> {
    Api::namespaced(ctx.client.clone(), &desired.name.namespace)
}
