//! A log whose pods are only starting has lost nothing: it wakes from hibernation, or was applied again over its volumes.

use super::{ConditionValue, condition_value};
use crate::crd::{ConditionType, Reason};
use crate::plan::View;

/// Seconds after its creation within which a pod is only starting.
const START_SECONDS: i64 = 60;

/// Replaces `QuorumLost`, whose advice is about a disaster.
pub(super) fn override_conditions(view: &View<'_>, conditions: &mut [(ConditionType, ConditionValue)]) {
    if !is_waking(view) {
        return;
    }
    let is_alarming = |reason| matches!(reason, Reason::QuorumLost | Reason::VoterDown);
    for (kind, condition) in conditions.iter_mut().filter(|(_, condition)| is_alarming(condition.reason)) {
        let message = format!("the members are starting on their volumes: {}", condition.message);
        let holds = if *kind == ConditionType::Degraded { None } else { condition.holds };
        *condition = condition_value(holds, Reason::Waking, message);
    }
}

fn is_waking(view: &View<'_>) -> bool {
    let observed = view.observed;
    let available = observed.status.conditions.iter().find(|c| c.type_ == ConditionType::Available.as_str());
    let before_start = [Reason::NotBootstrapped, Reason::Adopted, Reason::Hibernated, Reason::Waking];
    let has_not_run = available.is_none_or(|c| before_start.iter().any(|reason| c.reason == reason.as_str()));
    let is_starting = |ordinal: u32| match observed.pods.get(&ordinal) {
        Some(pod) => {
            let is_new =
                pod.created.is_some_and(|at| observed.now.duration_since(at).as_secs() < START_SECONDS);
            // A kubelet often fails once to mount a ConfigMap that was just created.
            is_new && view.cause(ordinal).is_none_or(|cause| cause.reason == Reason::MountFailed)
        }
        None => !view.is_pod_creation_failing(),
    };
    has_not_run && (0..view.size()).all(is_starting)
}
