//! Labels the pods whose members are ready, for the Service of external clients.
//!
//! Kubernetes takes a pod out of a Service when any of its containers is not ready. An application whose database is down would
//! thus close a healthy log. So that Service ignores the pods' readiness, and selects this label instead. New pods have the label
//! from their template, so that the Service keeps its members while no operator runs.

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::Patch;
use serde_json::json;

use super::Applier;
use super::api::{merge_params, require_fresh_spec};
use crate::error::{Error, ignore_not_found};
use crate::model::names::LABEL_SERVING;
use crate::model::observation::Observed;

pub(super) async fn update_labels(applier: &mut Applier<'_>, observed: &Observed) -> Result<(), Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    if !desired.has_application() || desired.access.as_ref().is_none_or(|rules| rules.external.is_none()) {
        return Ok(());
    }
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    for (ordinal, pod) in &observed.pods {
        // On a node that is lost, a pod that was unready already looks as it did before. Only its silence shows the loss.
        let is_silent = !observed.reports.is_empty() && !observed.reports.contains_key(ordinal);
        let wanted = (pod.sidecar_ready && !pod.deleting && !is_silent).to_string();
        if pod.serving.as_ref() == Some(&wanted) {
            continue;
        }
        let name = desired.name.pod(*ordinal);
        let label = async {
            require_fresh_spec(desired)?;
            let patch = json!({ "metadata": { "uid": pod.uid, "labels": { LABEL_SERVING: wanted } } });
            let patched = pods.patch_metadata(&name, &merge_params(), &Patch::Merge(&patch)).await;
            ignore_not_found(patched).map(drop).map_err(Error::api(format!("labelling pod {name}")))
        };
        applier.attempt(&format!("Serving/{name}"), &pod.uid, label).await?;
    }
    Ok(())
}
