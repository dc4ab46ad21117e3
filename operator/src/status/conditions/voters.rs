//! What `Degraded` says about the number, the placement and the pods of the voters.

use std::collections::{BTreeMap, BTreeSet};

use super::{ConditionValue, condition_value};
use crate::crd::{Budget, Reason};
use crate::plan::View;

/// The most serious problem of voters that are all healthy.
pub(super) fn condition(view: &View<'_>) -> Option<ConditionValue> {
    failing_applications_condition(view)
        .or_else(|| second_budget_condition(view))
        .or_else(|| shared_node_condition(view))
        .or_else(|| blocked_drains_condition(view))
}

/// A disruption budget counts ready pods, not healthy sidecars. It cannot be lowered to compensate: Kubernetes would then let
/// the unready pod go as well. docs: design/operator-rules.md, "Budget".
fn failing_applications_condition(view: &View<'_>) -> Option<ConditionValue> {
    let ordinals = (0..view.size()).filter(|ordinal| view.has_failing_application(*ordinal));
    let pods: Vec<String> = ordinals.map(|ordinal| view.desired.name.pod(ordinal)).collect();
    if pods.is_empty() {
        return None;
    }
    let mut message = format!("the application is not ready in {}; the members are healthy", pods.join(", "));
    if view.desired.spec.disruption.budget == Budget::Quorum {
        message.push_str(", but the disruption budget counts such a pod as down, which can block drains");
    }
    Some(condition_value(true, Reason::ApplicationNotReady, message))
}

/// Kubernetes evicts no pod that several disruption budgets select.
fn second_budget_condition(view: &View<'_>) -> Option<ConditionValue> {
    let (ordinal, pod) =
        view.observed.pods.iter().find(|(ordinal, _)| view.observed.has_several_budgets(**ordinal))?;
    let (pod, budgets) = (view.desired.name.pod(*ordinal), pod.other_budgets.join(" "));
    let message = format!(
        "more than one disruption budget selects {pod}, so Kubernetes refuses to evict it and drains are blocked: run \
         `kubectl delete pdb {budgets}`, or exclude the pods with the label synod.dev/cluster from its selector"
    );
    Some(condition_value(true, Reason::DrainsBlocked, message))
}

/// Several voters run on one node.
fn shared_node_condition(view: &View<'_>) -> Option<ConditionValue> {
    // A set, because a lost voter may still be listed at the pod of another one.
    let ordinals: BTreeSet<&u32> =
        view.voters().iter().filter_map(|member| view.member_ordinals.get(member)).collect();
    let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for ordinal in ordinals {
        if let Some(node) = view.observed.pods.get(ordinal).and_then(|pod| pod.node.as_deref()) {
            nodes.entry(node).or_default().push(view.desired.name.pod(*ordinal));
        }
    }
    let (node, pods) = nodes.iter().find(|(_, pods)| pods.len() > 1)?;
    let message = format!("voters share node {node}: {}; they would fail together", pods.join(", "));
    Some(condition_value(true, Reason::VotersShareNode, message))
}

/// With one or two voters the disruption budget allows no eviction.
fn blocked_drains_condition(view: &View<'_>) -> Option<ConditionValue> {
    let (voters, wanted) = match view.site_record().filter(|_| view.desired.has_other_sites()) {
        Some(record) => (view.voters().len(), record.list.iter().map(|site| site.voters).sum()),
        None => (view.voters().len(), view.desired.voters().saturating_sub(view.desired.has_spare.into())),
    };
    if !(1..=2).contains(&voters) || view.desired.spec.disruption.budget != Budget::Quorum {
        return None;
    }
    Some(if wanted >= 3 {
        let message = format!("{voters} of {wanted} members vote: drains are blocked until three do");
        condition_value(true, Reason::VotersMissing, message)
    } else {
        let message =
            "with fewer than three voters drains are blocked; scale up, or set disruption.budget to None"
                .to_owned();
        condition_value(true, Reason::DrainsBlocked, message)
    })
}
