//! The condition `ChangesPending`.

use super::condition_value::{ConditionValue, condition_value};
use crate::crd::{BlockedScaleDown, PaxosClusterStatus, PendingChange, Prerequisite, Reason};
use crate::model::names::{ANNOTATION_CONFIRM, ANNOTATION_MIN_REPLICAS};

/// The number of changes that the condition describes.
const MAX_DESCRIBED: usize = 4;
/// The longest description of what is at stake, in bytes. An Event has 1 kB, and must have room for the advice.
const MAX_MESSAGE_BYTES: usize = 600;

/// Says what is at stake in a change, when it applies, and what a user can do.
pub fn describe_change(
    PendingChange { field, message, applies_at, confirmation, .. }: &PendingChange,
) -> String {
    let stake = format!("spec.{field}: {}", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)]);
    let Some(id) = confirmation else { return stake };
    let annotation = format!("the annotation {ANNOTATION_CONFIRM}={id}");
    match applies_at {
        Some(time) => {
            format!("{stake}. It applies at {}, unless you revert it; {annotation} applies it now", time.0)
        }
        None => format!("{stake}. Correct the spec, or confirm the change with {annotation}"),
    }
}

/// The changes of the spec that wait: those of the log's settings and jobs, and an autoscaler's scale-down.
pub fn pending_changes(status: &PaxosClusterStatus) -> Vec<PendingChange> {
    let mut pending = status.changes.as_ref().map(|changes| changes.pending.clone()).unwrap_or_default();
    if let Some(BlockedScaleDown { autoscaler, replicas }) = &status.blocked_scale_down {
        let message = format!(
            "the HorizontalPodAutoscaler {autoscaler} has asked for {replicas}, with which the log would not survive the loss \
             of a volume, so its members stay. Set its minReplicas to 3, or delete it and scale to 3; or confirm with the \
             annotation {ANNOTATION_MIN_REPLICAS}={replicas}"
        );
        let waits_for = Prerequisite::Confirmation;
        pending.push(PendingChange {
            field: "replicas".into(),
            waits_for,
            message,
            applies_at: None,
            confirmation: None,
        });
    }
    pending
}

/// `None` if nothing waits.
pub(super) fn condition(status: &PaxosClusterStatus) -> Option<ConditionValue> {
    let mut pending = pending_changes(status);
    // What applies by itself is the most urgent.
    pending.sort_by_key(|change| change.waits_for != Prerequisite::GracePeriod);
    let reason = if pending.first()?.waits_for == Prerequisite::GracePeriod {
        Reason::GracePeriod
    } else {
        Reason::ChangeBlocked
    };
    let mut parts: Vec<String> = pending.iter().take(MAX_DESCRIBED).map(describe_change).collect();
    if pending.len() > MAX_DESCRIBED {
        parts.push("status.changes lists more".to_owned());
    }
    Some(condition_value(true, reason, parts.join(". ")))
}

/// The condition `Ready` of a cluster whose members are as desired.
pub(super) fn ready_condition(status: &PaxosClusterStatus) -> ConditionValue {
    if let Some(error) = status.changes.as_ref().and_then(|changes| changes.error.as_ref()) {
        return condition_value(false, Reason::Configuring, format!("the spec is not applied yet: {error}"));
    }
    match condition(status) {
        Some(pending) => condition_value(
            true,
            pending.reason,
            "the log serves, but a change waits: see the condition ChangesPending",
        ),
        None => condition_value(true, Reason::AsDesired, "all members are as desired and have caught up"),
    }
}
