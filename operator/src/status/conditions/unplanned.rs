//! The conditions of a cluster for which nothing is planned: its spec is invalid, its objects cannot be read, or it belongs to
//! another operator.

use k8s_openapi::jiff::Timestamp;

use super::{ConditionValue, Rejection, condition, condition_value};
use crate::crd::{ConditionType, PaxosClusterStatus, Reason};

/// The status of a cluster that this operator leaves to another one.
pub fn contested_status(
    old: &PaxosClusterStatus,
    generation: i64,
    now: Timestamp,
    message: &str,
) -> PaxosClusterStatus {
    let mut status = old.clone();
    set_condition(
        &mut status,
        ConditionType::Contested,
        condition_value(true, Reason::TwoOperators, message),
        generation,
        now,
    );
    status
}

/// The status for an invalid spec. The members are not asked, so nothing confirms the backup or a lag any more.
pub fn invalid_spec_status(
    old: &PaxosClusterStatus,
    generation: i64,
    now: Timestamp,
    reason: Reason,
    message: &str,
) -> PaxosClusterStatus {
    let mut status = old.clone();
    status.observed_generation = Some(generation);
    if let Some(backup) = &mut status.backup {
        backup.lag_seconds = None;
        set_condition(
            &mut status,
            ConditionType::BackupReady,
            condition_value(None, reason, message),
            generation,
            now,
        );
    }
    if let Some(restore) = &mut status.restore {
        (restore.lag_seconds, restore.source_silence_seconds) = (None, None);
    }
    for (kind, holds) in
        [(ConditionType::Ready, false), (ConditionType::Reconciling, false), (ConditionType::Stalled, true)]
    {
        set_condition(&mut status, kind, condition_value(holds, reason, message), generation, now);
    }
    status
}

/// The status of a cluster whose objects were restored from another namespace.
pub fn restored_status(
    old: &PaxosClusterStatus,
    generation: i64,
    now: Timestamp,
    message: &str,
) -> PaxosClusterStatus {
    let mut status = invalid_spec_status(old, generation, now, Reason::RestoredCopy, message);
    for (kind, holds) in [(ConditionType::Available, false), (ConditionType::Degraded, true)] {
        set_condition(
            &mut status,
            kind,
            condition_value(holds, Reason::RestoredCopy, message),
            generation,
            now,
        );
    }
    status
}

/// The status of a cluster whose objects the operator is forbidden to read: its availability is unknown.
pub fn unreadable_status(
    old: &PaxosClusterStatus,
    generation: i64,
    now: Timestamp,
    rejection: &Rejection,
) -> PaxosClusterStatus {
    let mut status = invalid_spec_status(old, generation, now, rejection.reason, &rejection.message);
    let unknown = condition_value(None, rejection.reason, rejection.message.clone());
    set_condition(&mut status, ConditionType::Available, unknown, generation, now);
    status
}

/// Sets one condition, and leaves the others.
fn set_condition(
    status: &mut PaxosClusterStatus,
    kind: ConditionType,
    value: ConditionValue,
    generation: i64,
    now: Timestamp,
) {
    let new = condition(status, kind, value, generation, now);
    match status.conditions.iter_mut().find(|c| c.type_ == kind.as_str()) {
        Some(slot) => *slot = new,
        None => status.conditions.push(new),
    }
}
