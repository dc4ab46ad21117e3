//! Makes Kubernetes recalculate the disruption budget.
//!
//! It does so when a pod that the budget selects changes, but not when a pod stops being selected: until then it would allow one
//! disruption too many. An annotation on the budget names the pods that count, and writing it triggers the calculation.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::dereference::owned;
use crate::error::{Error, gone_is_fine};
use crate::names::ANNOTATION_COUNTED;
use crate::observed::Observed;
use crate::plan::RoleLabel;

use super::Desk;
use super::steps::merging;

/// Key of the annotation in the operator's memory.
const KEY: &str = "Counted";

/// Brings the annotation up to date; `written` are the labels that have changed since the reads. Every reconcile calls this, since
/// the one that wrote a label may have ended right after it.
pub(super) async fn recount(
    desk: &mut Desk<'_>,
    observed: &Observed,
    written: &[RoleLabel],
) -> Result<(), Error> {
    let (ctx, name) = (desk.ctx, &desk.desired.name);
    let counted = observed.pods.iter().filter(|(ordinal, pod)| {
        written.iter().find(|label| label.ordinal == **ordinal).map_or(pod.counted, |label| label.counted)
    });
    let pods = counted.map(|(ordinal, _)| name.pod(*ordinal)).collect::<Vec<_>>().join(",");
    if observed.budget.is_none()
        || ctx.applied_within(&name.uid, KEY, &pods, i64::MAX)
        || planted!(BudgetNotRecounted)
    {
        return Ok(());
    }
    let work = async {
        let budgets: Api<PodDisruptionBudget> = Api::namespaced(ctx.client.clone(), &name.namespace);
        let failed = || Error::api(format!("having the disruption budget {} counted again", name.name));
        let live = budgets.get_opt(&name.name).await.map_err(failed())?;
        if let Some(live) = live.filter(|live| owned(&live.metadata, &name.uid))
            && live.annotations().get(ANNOTATION_COUNTED).map_or("", String::as_str) != pods
        {
            let patch =
                json!({ "metadata": { "uid": live.uid(), "annotations": { ANNOTATION_COUNTED: pods } } });
            gone_is_fine(budgets.patch(&name.name, &merging(), &Patch::Merge(&patch)).await)
                .map_err(failed())?;
        }
        ctx.applied(&name.uid, KEY, &pods, None);
        Ok(())
    };
    desk.attempt(KEY, &pods, work).await.map(drop)
}
