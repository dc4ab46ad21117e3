//! Adopts objects that have lost their owner, as after `kubectl delete --cascade=orphan` or a restore into the same
//! namespace. docs: design/operator-rules.md, "Adoption".

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::api::{api, merge_params, owns_template, require_fresh_spec};
use crate::build::{self, Kind};
use crate::context::Context;
use crate::crd::PaxosCluster;
use crate::error::Error;
use crate::model::names::{ANNOTATION_NAMESPACE, FIELD_MANAGER};
use crate::observe::ownership::{Ownership, check_owner};
use crate::validate::Desired;

/// Fails unless the operator may write an object, and adopts it if it is an orphan. Returns whether it did.
pub(super) async fn check_owner_or_adopt(
    ctx: &Context,
    desired: &Desired,
    kind: Kind,
    meta: &ObjectMeta,
) -> Result<bool, Error> {
    if check_owner(meta, desired, kind)? == Ownership::Owned {
        return Ok(false);
    }
    check_not_deleted(ctx, desired).await?;
    let mut owners = meta.owner_references.clone().unwrap_or_default();
    owners.push(build::owner_reference(&desired.name));
    let mut patch = json!({ "metadata": {
        "resourceVersion": meta.resource_version,
        "ownerReferences": owners,
        "annotations": { ANNOTATION_NAMESPACE: desired.name.namespace },
    } });
    if let Some(fields) = managed_fields_after_restore(meta) {
        patch["metadata"]["managedFields"] = json!(fields);
    }
    let name = meta.name.as_deref().unwrap_or_default();
    let patched = api(ctx, desired, kind).patch(name, &merge_params(), &Patch::Merge(&patch)).await;
    patched.map_err(Error::api(format!("adopting {kind:?} {name}")))?;
    tracing::info!(?kind, name, "adopted an object without an owner");
    Ok(true)
}

/// Adopts an orphaned StatefulSet and the objects around it. The StatefulSet comes last, because the others may rely on its
/// record of the namespace.
pub(super) async fn adopt_all(ctx: &Context, desired: &Desired) -> Result<(), Error> {
    let names = &desired.name;
    require_fresh_spec(desired)?;
    let secrets = [names.ca_secret(), names.tls_secret()].map(|name| (Kind::Secret, name));
    let workload = [Kind::PodDisruptionBudget, Kind::StatefulSet].map(|kind| (kind, names.name.clone()));
    for (kind, name) in secrets.into_iter().chain(build::supporting_names(desired)).chain(workload) {
        let live = api(ctx, desired, kind).get_metadata_opt(&name).await;
        let live = live.map_err(Error::api(format!("reading {kind:?} {name}")))?;
        if let Some(live) = live.filter(|live| check_owner(&live.metadata, desired, kind).is_ok()) {
            check_owner_or_adopt(ctx, desired, kind, &live.metadata).await?;
        }
    }
    Ok(())
}

/// Fails if the PaxosCluster was deleted since it was read. That deletion may be what orphaned the object, and with the
/// old owner back the garbage collector would delete it. Kubernetes' own controllers check the same.
pub(super) async fn check_not_deleted(ctx: &Context, desired: &Desired) -> Result<(), Error> {
    let name = &desired.name;
    let clusters: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let live = clusters.get_metadata_opt(&name.name).await.map_err(Error::api("reading the PaxosCluster"))?;
    match live {
        Some(live)
            if live.uid().as_ref() == Some(&name.uid) && live.metadata.deletion_timestamp.is_none() =>
        {
            Ok(())
        }
        _ => Err(Error::Changed { object: format!("PaxosCluster {}", name.name) }),
    }
}

/// The managed fields of a StatefulSet that a restore tool has created, with the operator as the creator; `None` for any
/// other object. Otherwise no apply could remove a field from the template. docs: design/operator-rules.md,
/// "Writing the StatefulSet".
fn managed_fields_after_restore(meta: &ObjectMeta) -> Option<Vec<ManagedFieldsEntry>> {
    let mut fields = meta.managed_fields.clone()?;
    if fields.iter().any(|entry| entry.manager.as_deref() == Some(FIELD_MANAGER)) {
        return None;
    }
    fields.iter_mut().find(|entry| owns_template(entry))?.manager = Some(FIELD_MANAGER.into());
    Some(fields)
}
