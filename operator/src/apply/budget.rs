//! Labels the pods that the disruption budget counts, and makes Kubernetes recalculate it.
//!
//! Kubernetes recalculates a budget when a selected pod changes, but not when a pod stops being selected, so it would allow
//! one disruption too many. An annotation on the budget lists the counted pods, and writing it triggers the calculation.
//!
//! Kubernetes watches pods and budgets separately, so it may see the annotation before the label, and count the pod again. The
//! annotation is therefore written again for as long as the budget's status has more pods than the budget selects.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::context::Context;
use crate::error::{Error, ignore_not_found};
use crate::model::names::{ANNOTATION_COUNTED, ANNOTATION_COUNTED_AT, LABEL_COUNTED, LABEL_ROLE};
use crate::model::observation::Observed;
use crate::observe::ownership::is_owned_by;
use crate::plan::RoleLabel;
use crate::validate::Desired;

use super::Applier;
use super::api::{merge_params, require_fresh_spec};

/// Key of the annotation in the operator's memory.
const COUNTED_CACHE_KEY: &str = "Counted";
/// Seconds that Kubernetes gets for the calculation. Each write triggers a reconcile, so without a pause the writes would loop.
const RECOUNT_SECONDS: i64 = 1;

/// Brings the annotation up to date; `written` are the labels that have changed since the reads. Every reconcile calls this,
/// since the one that wrote a label may have ended right after it.
pub(super) async fn update_counted_pods(
    applier: &mut Applier<'_>,
    observed: &Observed,
    written: &[RoleLabel],
) -> Result<(), Error> {
    let counted = observed.pods.iter().filter(|(ordinal, pod)| {
        written.iter().find(|label| label.ordinal == **ordinal).map_or(pod.counted, |label| label.counted)
    });
    let counted: Vec<u32> = counted.map(|(ordinal, _)| *ordinal).collect();
    let is_stale = observed.budget_pods > counted.len();
    match observed.budget {
        Some(_) => annotate(applier, counted, is_stale).await,
        None => Ok(()),
    }
}

/// Removes pods from the budget. `labels` has every pod that it counts now; those not marked `counted` are removed. This can
/// only forbid evictions of the others, so it needs no fresh reads. The next reconcile reports any rejection.
pub(crate) async fn remove_from_budget(
    ctx: &Context,
    desired: &Desired,
    labels: &[RoleLabel],
) -> Result<(), Error> {
    let mut applier = Applier { ctx, desired, rejections: &mut Vec::new() };
    let (counted, lost): (Vec<_>, Vec<_>) = labels.iter().partition(|label| label.counted);
    for label in lost {
        match label_pod(ctx, desired, label).await {
            Err(error) if error.rejection().is_some() => return Ok(()),
            result => result?,
        }
    }
    annotate(&mut applier, counted.into_iter().map(|label| label.ordinal).collect(), false).await
}

/// Writes the annotation if it differs, or if `is_stale`: the budget's status counts a pod too many.
async fn annotate(applier: &mut Applier<'_>, counted: Vec<u32>, is_stale: bool) -> Result<(), Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    let name = &desired.name;
    let pods = counted.into_iter().map(|ordinal| name.pod(ordinal)).collect::<Vec<_>>().join(",");
    let seconds = if is_stale { RECOUNT_SECONDS } else { i64::MAX };
    if ctx.was_applied_within(&name.uid, COUNTED_CACHE_KEY, &pods, seconds) || mutant!(BudgetNotRecounted) {
        return Ok(());
    }
    let work = async {
        require_fresh_spec(desired)?;
        let budgets: Api<PodDisruptionBudget> = Api::namespaced(ctx.client.clone(), &name.namespace);
        let failed = || Error::api(format!("annotating the disruption budget {}", name.name));
        let live = budgets.get_opt(&name.name).await.map_err(failed())?;
        if let Some(live) = live.filter(|live| is_owned_by(&live.metadata, &name.uid))
            && (is_stale || live.annotations().get(ANNOTATION_COUNTED).map_or("", String::as_str) != pods)
        {
            let annotations =
                json!({ ANNOTATION_COUNTED: pods, ANNOTATION_COUNTED_AT: ctx.now().to_string() });
            let patch = json!({ "metadata": { "uid": live.uid(), "annotations": annotations } });
            ignore_not_found(budgets.patch(&name.name, &merge_params(), &Patch::Merge(&patch)).await)
                .map_err(failed())?;
        }
        ctx.record_applied(&name.uid, COUNTED_CACHE_KEY, &pods, None);
        Ok(())
    };
    applier.attempt(COUNTED_CACHE_KEY, &pods, work).await.map(drop)
}

pub(super) async fn label_pod(ctx: &Context, desired: &Desired, label: &RoleLabel) -> Result<(), Error> {
    let pod = desired.name.pod(label.ordinal);
    let counted = (label.role == "voter" && !label.counted).then_some("false");
    let labels = json!({ LABEL_ROLE: label.role, LABEL_COUNTED: counted });
    let patch = json!({ "metadata": { "uid": label.uid, "labels": labels } });
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let patched = pods.patch(&pod, &merge_params(), &Patch::Merge(&patch)).await;
    ignore_not_found(patched).map_err(Error::api(format!("labelling pod {pod}")))?;
    Ok(())
}
