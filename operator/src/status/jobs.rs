//! The condition `JobsReady`.

use super::condition_value::{ConditionValue, condition_value};
use crate::crd::{DeclarationState, JobsStatus, Reason};

pub(super) fn condition(jobs: &JobsStatus, generation: i64) -> ConditionValue {
    let first = |state| {
        let queues = jobs.queues.iter().map(|queue| ("queue", queue));
        let mut all = queues.chain(jobs.schedules.iter().map(|schedule| ("schedule", schedule)));
        let (kind, found) = all.find(|(_, declaration)| declaration.state == state)?;
        Some(format!("{kind} {}: {}", found.name, found.message.as_deref().unwrap_or("not applied yet")))
    };
    if jobs.observed_generation != generation {
        condition_value(false, Reason::JobsPending, "the spec has not been compared with the log yet")
    } else if let Some(message) = first(DeclarationState::Pending) {
        condition_value(false, Reason::JobsPending, message)
    } else if let Some(message) = first(DeclarationState::Rejected) {
        condition_value(false, Reason::Rejected, message)
    } else if let Some(message) = first(DeclarationState::Blocked) {
        condition_value(false, Reason::ChangeBlocked, message)
    } else {
        let retained = first(DeclarationState::Retained);
        condition_value(
            true,
            Reason::AsDesired,
            retained.as_deref().unwrap_or("all queues and schedules are as declared"),
        )
    }
}
