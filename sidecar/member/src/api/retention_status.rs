//! The retention rules, the history files and the purge, as the status reports them.

use super::failure;
use crate::replica::shared::Shared;
use std::time::Duration;
use synod_log::history::{Policy, PolicyError};
use synod_log::state_machine::SystemState;
use synod_log::state_machine::history::PurgeDelay;
use synod_log::types::retention::RuleFields;
use synod_proto::v1;

/// Maximum number of delays that a status names.
const MAX_DELAYS: usize = 16;

/// The policy in a message.
///
/// # Errors
/// Returns the first invalid field.
pub fn policy_from_proto(policy: v1::RetentionPolicy) -> Result<Policy, PolicyError> {
    let rules = policy.rules.into_iter().map(|rule| {
        let v1::RetentionRule { types, category, max_age_ms, max_idle_ms, keep_last, forever } = rule;
        RuleFields { types, category, max_age_ms, max_idle_ms, keep_last, forever }
    });
    Policy::from_fields(rules, policy.grace_period_ms, policy.purge_within_ms)
}

pub(super) fn policy_to_proto(policy: &Policy) -> v1::RetentionPolicy {
    let rules = policy.rules.iter().map(|rule| {
        let RuleFields { types, category, max_age_ms, max_idle_ms, keep_last, forever } = rule.into();
        v1::RetentionRule { types, category, max_age_ms, max_idle_ms, keep_last, forever }
    });
    v1::RetentionPolicy {
        rules: rules.collect(),
        grace_period_ms: policy.grace_period.as_millis().try_into().ok(),
        purge_within_ms: policy.purge_within.as_millis().try_into().ok(),
    }
}

/// Returns `None` if this member has no log yet.
pub(super) async fn status(shared: &Shared) -> failure::Result<Option<v1::HistoryStatus>> {
    let handle = shared.handle();
    let state = handle.inspect(|state| (state.history.clone(), state.log_time, purge_status(state))).await?;
    let Some((history, now, purge)) = state else { return Ok(None) };
    let manifest = &history.manifest;
    let missing = manifest.files.iter().filter(|file| !handle.history_store().has(file));
    let missing = missing.map(|file| v1::MissingFile {
        name: hex::encode(file.digest.0),
        first_index: file.after.next().0,
        last_index: file.through.0,
    });
    let grace_left = history.rules.grace_ends_at().map(|end| end.saturating_sub(now));
    Ok(Some(v1::HistoryStatus {
        files: manifest.files.len() as u64,
        bytes: manifest.bytes(),
        sealed_through: manifest.sealed.0,
        compacted_through: manifest.compacted.0,
        removed_through: manifest.removed.0,
        policy: Some(policy_to_proto(&history.rules.policy)),
        grace_left_ms: grace_left.and_then(|left| left.as_millis().try_into().ok()),
        purge: Some(purge),
        missing_files: missing.collect(),
    }))
}

fn purge_status(state: &SystemState) -> v1::PurgeStatus {
    let status = state.purge_status();
    let describe = |delay: &PurgeDelay| match delay {
        PurgeDelay::Schedule(wait) => format!("its start in {}", format_wait(*wait)),
        PurgeDelay::Consumer(name) => format!("consumer {name} to pass the last tombstone"),
        PurgeDelay::Checkpoint(name) => format!("a checkpoint named {name} after the last tombstone"),
        PurgeDelay::Archive => "the backup to catch up".to_owned(),
        PurgeDelay::Files(count) => format!("the rewrite of history files ({count} left)"),
        PurgeDelay::Trim => "the log to be sealed and trimmed".to_owned(),
        PurgeDelay::Member(id) => {
            let name = state.configurations.latest().members.get(id).map_or("", |member| &member.name);
            format!("member {id} ({name}) to clear its volume")
        }
    };
    v1::PurgeStatus {
        deleted_through: status.last_deletion.0,
        purged_through: status.through.0,
        archive_purged_through: status.archive_through.map(|index| index.0),
        waits_for: status.delays.iter().take(MAX_DELAYS).map(describe).collect(),
        overdue: status.age > Some(state.history.rules.policy.purge_within),
    }
}

/// Formats a remaining time, rounded up so coarsely that a status which is stored elsewhere changes rarely.
pub fn format_wait(wait: Duration) -> String {
    match wait.as_secs().max(1) {
        seconds @ ..=120 => format!("{seconds}s"),
        seconds @ 121..=7_200 => format!("{}m", seconds.div_ceil(60)),
        seconds => format!("{}h", seconds.div_ceil(3_600)),
    }
}
