//! Clients and parameters of the operator's writes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::Api;
use kube::api::{ApiResource, DynamicObject, PatchParams};
use kube::core::GroupVersionKind;

use crate::build::Kind;
use crate::context::Context;
use crate::error::Error;
use crate::model::names::FIELD_MANAGER;
use crate::validate::Desired;

/// Fails with [`Error::Changed`] if the spec is cached: the user may have paused or deleted the cluster since. Call it once
/// a write is known to be due, so that an idle cluster costs no request.
pub(super) fn require_fresh_spec(desired: &Desired) -> Result<(), Error> {
    if desired.is_cached && !mutant!(ObjectsWrittenFromCachedSpec) {
        return Err(Error::Changed { object: format!("PaxosCluster {}", desired.name.name) });
    }
    Ok(())
}

/// Parameters of every apply: one field manager, whose values win for the fields that it names.
pub(super) fn apply_params() -> PatchParams {
    PatchParams::apply(FIELD_MANAGER).force()
}

/// Parameters of every merge patch.
pub(super) fn merge_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() }
}

/// An untyped API for a kind, because the applied objects are raw JSON.
pub(super) fn api(ctx: &Context, desired: &Desired, kind: Kind) -> Api<DynamicObject> {
    let (group, version, name, plural) = match kind {
        Kind::Service => ("", "v1", "Service", "services"),
        Kind::ConfigMap => ("", "v1", "ConfigMap", "configmaps"),
        Kind::Secret => ("", "v1", "Secret", "secrets"),
        Kind::NetworkPolicy => ("networking.k8s.io", "v1", "NetworkPolicy", "networkpolicies"),
        Kind::StatefulSet => ("apps", "v1", "StatefulSet", "statefulsets"),
        Kind::PodDisruptionBudget => ("policy", "v1", "PodDisruptionBudget", "poddisruptionbudgets"),
    };
    let resource = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, name), plural);
    Api::namespaced_with(ctx.client.clone(), &desired.name.namespace, &resource)
}

/// Whether a field manager has set fields of a pod template.
pub(super) fn owns_template(entry: &ManagedFieldsEntry) -> bool {
    entry.fields_v1.as_ref().is_some_and(|fields| fields.0["f:spec"]["f:template"].is_object())
}
