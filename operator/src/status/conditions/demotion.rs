//! The conditions of a demoted log. It is reconciled like any other, since it may be resumed.

use super::{ConditionValue, condition_value};
use crate::crd::{ConditionType, Demotion, DemotionPhase, Reason};

/// Replaces the conditions that say that the log accepts appends. An outage or a hibernation keeps its own reason.
pub(super) fn override_conditions(
    name: &str,
    demotion: Option<&Demotion>,
    conditions: &mut [(ConditionType, ConditionValue)],
) {
    let Some(demotion) = demotion.filter(|_| !mutant!(DemotedLogReady)) else { return };
    if conditions.iter().any(|(kind, value)| *kind == ConditionType::Available && value.holds == Some(false))
    {
        return;
    }
    for (kind, value) in conditions {
        let holds = match kind {
            ConditionType::Ready | ConditionType::Available => false,
            // A switchover is planned, but after a forced takeover this log may have entries that its successor lacks.
            ConditionType::Stalled
                if demotion.phase == DemotionPhase::Forced && value.holds != Some(true) =>
            {
                true
            }
            _ => continue,
        };
        *value = condition_value(holds, Reason::Demoted, describe(name, demotion));
    }
}

fn describe(name: &str, Demotion { phase, successor, index }: &Demotion) -> String {
    let resume = format!("Only if that log is gone, run `kubectl synod admin resume {name}`");
    match phase {
        DemotionPhase::Prepared => format!(
            "writes have stopped at index {index} for a switchover to the log {successor}. If it was interrupted, run \
             `kubectl synod admin switchover {name} --to STANDBY` again, or add --abort to accept writes here"
        ),
        DemotionPhase::Committed => format!(
            "switched over to the log {successor} at index {index}: this one serves no entries. {resume}"
        ),
        DemotionPhase::Forced => format!(
            "the log {successor} has taken over by force: this one serves no entries, and any entries after index {index} \
             exist only here. {resume}"
        ),
    }
}
