//! Finds the disruption budgets of others that select a log's pods, such as the one that its application had as a Deployment.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt};
use kube::{Api, ResourceExt};

use crate::error::Error;
use crate::model::names::{ClusterName, LABEL_CLUSTER};
use crate::model::observation::ObservedPod;

/// Lists the budgets that belong to no log. That of another log selects only its own pods.
pub(super) async fn list_others(api: &Api<PodDisruptionBudget>) -> Result<Vec<PodDisruptionBudget>, Error> {
    let others = api.list(&ListParams::default().labels(&format!("!{LABEL_CLUSTER}"))).await;
    Ok(others.map_err(Error::api("listing the disruption budgets"))?.items)
}

/// Sets [`ObservedPod::other_budgets`].
pub(super) fn add_to_pods(
    name: &ClusterName,
    budgets: &[PodDisruptionBudget],
    pods: &[Pod],
    observed: &mut BTreeMap<u32, ObservedPod>,
) {
    for budget in budgets {
        // A budget without a selector selects no pod.
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.clone());
        let Some(Ok(selector)) = selector.map(Selector::try_from) else { continue };
        for pod in pods.iter().filter(|pod| selector.matches(pod.labels())) {
            if let Some(pod) =
                name.ordinal_of_pod(&pod.name_any()).and_then(|ordinal| observed.get_mut(&ordinal))
            {
                pod.other_budgets.push(budget.name_any());
            }
        }
    }
}
