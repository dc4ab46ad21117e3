//! Speeds up changes of the members' ConfigMap. A kubelet refreshes the volumes of a pod when the pod changes, and otherwise
//! about once a minute.

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::Patch;
use serde_json::json;

use super::api::{merge_params, require_fresh_spec};
use crate::build::{access_version, backup_version};
use crate::context::Context;
use crate::error::Error;
use crate::model::names::{ANNOTATION_ACCESS_VERSION, ANNOTATION_BACKUP_VERSION};
use crate::model::observation::Observed;
use crate::validate::Desired;

/// Annotates the pods whose members have loaded other grants or another backup file than the spec has.
pub(super) async fn trigger(ctx: &Context, desired: &Desired, observed: &Observed) -> Result<(), Error> {
    let version =
        desired.access.as_ref().map(|rules| access_version(&desired.name, rules)).unwrap_or_default();
    // A member without a version has no client port yet, and is restarted anyway.
    let is_outdated = |loaded: &str| !loaded.is_empty() && loaded != version;
    for (ordinal, _) in observed.reports.iter().filter(|(_, report)| is_outdated(&report.access_version)) {
        annotate(ctx, desired, *ordinal, ANNOTATION_ACCESS_VERSION, &version).await?;
    }
    if let Some(policy) = &desired.backup {
        let version = backup_version(policy);
        for (ordinal, report) in &observed.backups {
            if report.backup.as_ref().is_none_or(|state| state.version != version) {
                annotate(ctx, desired, *ordinal, ANNOTATION_BACKUP_VERSION, &version).await?;
            }
        }
    }
    Ok(())
}

/// Annotates a pod, once for each version.
async fn annotate(
    ctx: &Context,
    desired: &Desired,
    ordinal: u32,
    annotation: &str,
    version: &str,
) -> Result<(), Error> {
    let name = desired.name.pod(ordinal);
    let key = format!("{annotation}/{name}");
    if ctx.was_applied_within(&desired.name.uid, &key, version, i64::MAX) {
        return Ok(());
    }
    require_fresh_spec(desired)?;
    ctx.record_applied(&desired.name.uid, &key, version, None);
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let patch = json!({ "metadata": { "annotations": { annotation: version } } });
    if let Err(error) = pods.patch_metadata(&name, &merge_params(), &Patch::Merge(&patch)).await {
        tracing::debug!(pod = name, %error, "cannot annotate the pod; its kubelet refreshes the ConfigMap later");
    }
    Ok(())
}
