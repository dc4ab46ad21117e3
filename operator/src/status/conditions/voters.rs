//! What `Degraded` says about the number and the placement of the voters.

use std::collections::{BTreeMap, BTreeSet};

use super::{ConditionValue, condition_value};
use crate::crd::{Budget, Reason};
use crate::plan::View;

/// Several voters run on one node.
pub(super) fn shared_node_condition(view: &View<'_>) -> Option<ConditionValue> {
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
pub(super) fn blocked_drains_condition(view: &View<'_>) -> Option<ConditionValue> {
    let (voters, wanted) = (view.voters().len(), view.desired.voters());
    if !(1..=2).contains(&voters) || view.desired.spec.disruption.budget != Budget::Quorum {
        return None;
    }
    Some(if wanted >= 3 {
        let message = format!("{voters} of {wanted} members vote: drains are blocked until three do");
        condition_value(true, Reason::VotersMissing, message)
    } else {
        let message =
            format!("with {voters} voters drains are blocked; scale up, or set disruption.budget to None");
        condition_value(true, Reason::DrainsBlocked, message)
    })
}
