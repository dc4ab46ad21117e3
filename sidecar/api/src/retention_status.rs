//! The retention rules, the history files and the purge, as the status reports them.

use super::copy_status;
use crate::failure;
use std::time::Duration;
use synod_log::deletion::PurgeDelay;
use synod_log::history::{History, HistoryFile, LocalCopy, RemoteCopy};
use synod_log::retention::{Policy, PolicyError};
use synod_log::state_machine::SystemState;
use synod_log::types::retention::RuleFields;
use synod_member::replica::shared::Shared;
use synod_proto::v1;

/// Maximum number of delays that a status names.
const MAX_DELAYS: usize = 16;

/// The policy in a message.
///
/// # Errors
/// Returns the first invalid field.
pub fn policy_from_proto(policy: v1::RetentionPolicy) -> Result<Policy, PolicyError> {
    let rules = policy.rules.into_iter().map(|rule| {
        let v1::RetentionRule { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate } =
            rule;
        RuleFields { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate }
    });
    Policy::from_fields(rules, policy.grace_period_ms, policy.purge_within_ms)
}

pub(crate) fn policy_to_proto(policy: &Policy) -> v1::RetentionPolicy {
    let rules = policy.rules.iter().map(|rule| {
        let RuleFields { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate } =
            rule.into();
        v1::RetentionRule { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate }
    });
    v1::RetentionPolicy {
        rules: rules.collect(),
        grace_period_ms: policy.grace_period.as_millis().try_into().ok(),
        purge_within_ms: policy.purge_within.as_millis().try_into().ok(),
    }
}

/// Returns `None` if this member has no log yet.
pub(crate) async fn status(shared: &Shared) -> failure::Result<Option<v1::HistoryStatus>> {
    let handle = shared.handle();
    let state = handle
        .inspect(|state| {
            (
                state.history().clone(),
                state.log_time(),
                purge_status(state),
                state.do_streams_exceed_retention(),
            )
        })
        .await?;
    let Some((history, now, purge, streams_exceed_retention)) = state else { return Ok(None) };
    let manifest = &history.manifest;
    let copy_of = |file: &HistoryFile| handle.history_store().local_copy(file);
    let missing = manifest.files.iter().filter(|file| copy_of(file) < file.minimum()).map(missing_file);
    let grace_left = history.rules.grace_ends_at().map(|end| end.saturating_sub(now));
    Ok(Some(v1::HistoryStatus {
        files: manifest.files.len() as u64,
        bytes: manifest.bytes(),
        sealed_through: manifest.sealed_through.0,
        compacted_through: manifest.last_expired_by_default.0,
        removed_through: manifest.last_changed.0,
        policy: Some(policy_to_proto(&history.rules.configured_policy())),
        grace_left_ms: grace_left.and_then(|left| left.as_millis().try_into().ok()),
        purge: Some(purge),
        streams_exceed_retention,
        missing_files: missing.collect(),
        tiering: Some(tiering_status(&history, copy_of)),
    }))
}

fn missing_file(file: &HistoryFile) -> v1::MissingFile {
    v1::MissingFile {
        name: hex::encode(file.digest.0),
        first_index: file.after.next().0,
        last_index: file.through.0,
    }
}

fn tiering_status(history: &History, copy_of: impl Fn(&HistoryFile) -> LocalCopy) -> v1::TieringStatus {
    let mut status = v1::TieringStatus {
        enabled: history.tiering.is_enabled,
        local_bytes_limit: history.tiering.local_bytes,
        recalling: history.is_recalling(),
        depends_on_archive: history.has_remote_files(),
        ..v1::TieringStatus::default()
    };
    for file in &history.manifest.files {
        let table_bytes = file.length.saturating_sub(file.layout.data_bytes);
        status.table_bytes += table_bytes;
        match copy_of(file) {
            LocalCopy::Missing => {}
            LocalCopy::Tables => {
                status.local_bytes += table_bytes;
                status.evicted_bytes += file.layout.data_bytes;
            }
            LocalCopy::Whole => {
                status.local_files += 1;
                status.local_bytes += file.length;
            }
        }
        if file.is_remote() {
            status.remote_files += 1;
            status.remote_bytes += file.length;
        }
        match file.remote {
            RemoteCopy::None | RemoteCopy::Inherited if status.enabled => {
                status.unverified_bytes += file.length
            }
            RemoteCopy::Damaged => status.damaged_files.push(missing_file(file)),
            _ => {}
        }
    }
    status
}

fn purge_status(state: &SystemState) -> v1::PurgeStatus {
    let status = state.purge_status();
    let describe = |delay: &PurgeDelay| match delay {
        PurgeDelay::Schedule(wait) => format!("its start in {}", format_wait(*wait)),
        PurgeDelay::FollowUp => {
            "the leader to cancel deleted jobs and to append redaction markers".to_owned()
        }
        PurgeDelay::Checkpoint(name) => {
            format!("a checkpoint named {name} after the last tombstone (its application must run)")
        }
        PurgeDelay::Archive => "the backup to catch up".to_owned(),
        PurgeDelay::Files(count) => format!("the rewrite of history files ({count} left)"),
        PurgeDelay::Trim => "the log to be sealed and trimmed".to_owned(),
        PurgeDelay::Member(id) => {
            let name = state.configurations().latest().members.get(id).map_or("", |member| &member.name);
            format!("member {id} ({name}) to clear its volume")
        }
    };
    let waits_for: Vec<String> = status.delays.iter().take(MAX_DELAYS).map(describe).collect();
    v1::PurgeStatus {
        copies: copy_status::copies(state, &waits_for.join("; ")),
        deleted_through: status.last_deletion.0,
        purged_through: status.through.0,
        archive_purged_through: status.archive_through.map(|index| index.0),
        waits_for,
        overdue: status.age > Some(state.history().rules.policy.purge_within),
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
