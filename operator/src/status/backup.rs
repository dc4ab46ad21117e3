//! `status.backup`, `status.demotion`, and the condition `BackupReady`.

use super::condition_value::{ConditionValue, condition_value};
use crate::build::backup_version;
use crate::crd::{
    BackupStatus, Condition, ConditionType, Demotion, OperationType, PaxosClusterStatus, Reason,
};
use crate::model::backup::{ArchiveSummary, BackupState, TrimHold};
use crate::model::sites::PodRef;
use crate::plan::View;
use crate::validate::{BackupPolicy, Part};

/// Number of ranges that the status lists.
const MAX_RANGES: usize = 16;
/// Time for which a working backup may fail before it is reported, in milliseconds. Stores fail single requests routinely.
const TOLERATED_FAILURE_MS: u64 = 15_000;
/// Lag beyond the interval at which a store that reports no error counts as failing, in milliseconds.
const TOLERATED_LAG_MS: u64 = 30_000;

/// The pods and states of the members that have loaded the current backup file. A leader at another site has a file of its own
/// for the same archive.
fn current_states<'a>(view: &View<'a>, policy: &BackupPolicy) -> Vec<(PodRef, &'a BackupState)> {
    let version = backup_version(policy);
    let states = view
        .observed
        .backups
        .iter()
        .filter_map(|(o, report)| Some((PodRef::Own(*o), report.backup.as_ref()?)));
    let remote_leader = leader_state(view).filter(|(pod, _)| pod.own().is_none());
    states.filter(|(_, state)| state.version == version).chain(remote_leader).collect()
}

/// The leader's state, whichever file it has loaded.
pub(super) fn leader_state<'a>(view: &View<'a>) -> Option<(PodRef, &'a BackupState)> {
    let (pod, _) = view.leader?;
    Some((pod, view.observed.backup_at(pod)?.backup.as_ref()?))
}

/// The leader's report of a log that has taken over, while this one still accepts appends.
pub(super) fn known_successor(view: &View<'_>) -> Option<String> {
    let conflict = leader_state(view)?.1.conflict.as_ref()?;
    let is_demoted = view.leader.is_some_and(|(_, leader)| leader.demoted);
    (conflict.reason == Reason::SuccessorExists.as_str() && !is_demoted).then(|| conflict.message.clone())
}

/// Whether the leader has accepted the current backup file, and has archived this log there.
pub(super) fn is_leader_archiving(view: &View<'_>) -> bool {
    leader_state(view).zip(view.desired.backup.as_ref()).is_some_and(|((pod, state), policy)| {
        let archive = state.archive.as_ref().filter(|archive| Some(archive.cluster) == view.cluster);
        (state.version == backup_version(policy) || pod.own().is_none())
            && state.problem.is_none()
            && archive.is_some_and(|archive| !archive.ranges.is_empty())
    })
}

/// The newest view of this log's archive, and the pod of the member that has it.
fn newest_archive<'a>(view: &View<'a>, policy: &BackupPolicy) -> Option<(PodRef, &'a ArchiveSummary)> {
    let archives =
        current_states(view, policy).into_iter().filter_map(|(o, s)| Some((o, s.archive.as_ref()?)));
    let leads = |pod: PodRef| view.leader.is_some_and(|(leader, _)| leader == pod);
    archives
        .filter(|(_, archive)| Some(archive.cluster) == view.cluster)
        .max_by_key(|(pod, archive)| (archive.last_slot, leads(*pod)))
}

/// Without a report, the last known positions stay: a user needs them after the loss of all members.
pub(super) fn backup_status(view: &View<'_>) -> Option<BackupStatus> {
    let policy = view.desired.backup.as_ref()?;
    let url = format!("{}/{}", policy.location, view.cluster?);
    let known = view.observed.status.backup.clone().filter(|known| known.url == url);
    let mut status = known.unwrap_or(BackupStatus { url, ..BackupStatus::default() });
    if let Some((_, archive)) = newest_archive(view, policy) {
        status.ranges = archive.ranges[archive.ranges.len().saturating_sub(MAX_RANGES)..].to_vec();
        (status.last_index, status.objects, status.bytes) =
            (archive.last_index, archive.objects, archive.bytes);
    }
    status.lag_seconds = leader_state(view).and_then(|(_, state)| i64::try_from(state.lag_ms / 1_000).ok());
    let reported =
        current_states(view, policy).into_iter().filter_map(|(_, state)| state.verification.clone());
    status.verification = status.verification.into_iter().chain(reported).max_by_key(|v| v.time.clone());
    Some(status)
}

/// Whether entries reach an archive that can be restored; `None` without `spec.backup`.
pub(super) fn backup_condition(view: &View<'_>, status: &PaxosClusterStatus) -> Option<ConditionValue> {
    let (desired, policy) = (view.desired, view.desired.backup.as_ref()?);
    let fails = |reason, message: String| Some(condition_value(false, reason, message));
    if let Some(error) = desired.errors.iter().find(|error| error.part == Part::Backup) {
        return fails(Reason::InvalidSpec, error.why.to_string());
    }
    if let Some(conflict) = leader_state(view).and_then(|(_, state)| state.conflict.as_ref()) {
        let is_forked = conflict.reason == Reason::ArchiveForked.as_str();
        let reason = if is_forked { Reason::ArchiveForked } else { Reason::SuccessorExists };
        return fails(reason, conflict.message.clone());
    }
    if let Some(history) = status.history.as_ref().filter(|history| !history.damaged_ranges.is_empty()) {
        let why = format!(
            "the archive's copy of the entries {} is lost or damaged, and may be the only one: restore the objects that \
             `synod status` names from a version or a replica of the bucket",
            history.damaged_ranges.join(", ")
        );
        return fails(Reason::ArchiveDamaged, why);
    }
    if let Some(message) = describe_failure(view, policy) {
        return fails(Reason::BackupFailing, message);
    }
    let verification = status.backup.as_ref().and_then(|backup| backup.verification.as_ref());
    if let Some(failed) = verification.filter(|verification| !verification.error.is_empty()) {
        return fails(Reason::ArchiveDamaged, failed.error.clone());
    }
    let Some((leader, _)) = view.leader else {
        // An election is not worth a transition.
        let previous = previous_condition(view).filter(|c| c.status == "True" && desired.replicas > 0);
        return Some(match previous.filter(|_| view.connected.len() > view.voters().len() / 2) {
            Some(previous) => condition_value(true, Reason::AsDesired, previous.message.clone()),
            None if desired.replicas == 0 => {
                let why = "hibernated: status.backup lacks what the members uploaded as they stopped, which \
                           `kubectl synod admin archives` shows";
                condition_value(None, Reason::BackupPending, why)
            }
            None => condition_value(None, Reason::BackupPending, "no leader reports on the backup"),
        });
    };
    let name = desired.pod_name(leader);
    if !current_states(view, policy).iter().any(|(pod, _)| *pod == leader) {
        return fails(Reason::BackupPending, format!("{name} is not known to have loaded spec.backup yet"));
    }
    let ranges = newest_archive(view, policy).map_or(0, |(_, archive)| archive.ranges.len());
    if ranges == 0 {
        return fails(Reason::BackupPending, format!("nothing can be restored from {} yet", policy.location));
    }
    let gaps = if ranges > 1 { "; the archive has gaps, see status.backup.ranges" } else { "" };
    Some(condition_value(
        true,
        Reason::AsDesired,
        format!("entries are archived to {}{gaps}", policy.location),
    ))
}

fn previous_condition<'a>(view: &View<'a>) -> Option<&'a Condition> {
    view.observed.status.conditions.iter().find(|c| c.type_ == ConditionType::BackupReady.as_str())
}

/// Why the leader does not upload.
fn describe_failure(view: &View<'_>, policy: &BackupPolicy) -> Option<String> {
    let (leader, state) = leader_state(view)?;
    let pod = |pod| view.desired.pod_name(pod);
    let has_worked = previous_condition(view).is_some_and(|c| c.status == "True");
    let problem = state.problem.as_ref().filter(|_| !has_worked || state.failing_ms >= TOLERATED_FAILURE_MS);
    let why = match problem {
        Some(problem) => problem.describe("spec.backup"),
        None if state.lag_ms > policy.interval_ms + TOLERATED_LAG_MS => {
            format!(
                "the archive is {} s behind: the store is slow, or does not respond",
                state.lag_ms / 1_000
            )
        }
        None => return None,
    };
    let own_slot = state.archive.as_ref().map_or(0, |archive| archive.last_slot);
    let is_working = |pod: PodRef| {
        current_states(view, policy).iter().any(|(o, state)| *o == pod && state.problem.is_none())
    };
    let substitute = newest_archive(view, policy).filter(|(o, at)| at.last_slot > own_slot && is_working(*o));
    let substitute = substitute.map(|(o, _)| format!("; {} uploads instead, about 30 s later", pod(o)));
    Some(format!(
        "{} cannot archive to {}: {why}{}",
        pod(leader),
        policy.location,
        substitute.unwrap_or_default()
    ))
}

/// Advice for disks that fill up because trimming waits for the archive; `None` if it does not.
pub(super) fn hold_advice(view: &View<'_>) -> Option<String> {
    let policy = view.desired.backup.as_ref()?;
    let mut states = view.observed.backups.values().filter_map(|report| report.backup.as_ref());
    let is_held = states.any(|state| {
        state.hold == TrimHold::Behind
            && (state.problem.is_some() || state.lag_ms > policy.interval_ms + TOLERATED_LAG_MS)
    });
    let skip = match view.is_backup_pinned() {
        true => "",
        false => {
            "; or accept a gap in the archive, and set spec.backup.whenBehind to Skip or remove spec.backup"
        }
    };
    is_held.then(|| {
        format!(
            "the log is not trimmed, because the archive {} is behind: repair the backup (the condition BackupReady says \
             why it fails), or raise spec.storage.size{skip}",
            policy.location
        )
    })
}

/// The demotion that the leader reports, or else the last known one: a follower may not have applied its end.
pub(super) fn demotion(view: &View<'_>) -> Option<Demotion> {
    let report = view.leader.and_then(|(ordinal, _)| view.observed.backup_at(ordinal));
    report.map_or(&view.observed.status.demotion, |report| &report.demotion).clone()
}

/// Removes what changes with every upload. That includes a store's errors, which may have times and request ids.
pub(super) fn remove_positions(status: &mut PaxosClusterStatus) {
    if let Some(backup) = &mut status.backup {
        let ranges = vec![Default::default(); backup.ranges.len()];
        let (url, verification) = (std::mem::take(&mut backup.url), backup.verification.take());
        *backup = BackupStatus { url, ranges, verification, ..BackupStatus::default() };
    }
    if let Some(restore) = &mut status.restore {
        restore.progress = None;
        // That they become known or unknown is news.
        restore.lag_seconds = restore.lag_seconds.and(Some(0));
        restore.source_silence_seconds = restore.source_silence_seconds.and(Some(0));
    }
    let quoting = [
        Reason::BackupFailing,
        Reason::ArchiveForked,
        Reason::SuccessorExists,
        Reason::RestoreBlocked,
        Reason::StoreUnavailable,
        Reason::ArchiveExists,
    ];
    let mut is_quoted = false;
    for condition in status.conditions.iter_mut().filter(|c| quoting.iter().any(|r| r.as_str() == c.reason)) {
        condition.message.clear();
        is_quoted = true;
    }
    let creates_log = |kind| matches!(kind, OperationType::Bootstrap | OperationType::Restore);
    if let Some(operation) = status.operation.as_mut().filter(|o| is_quoted && creates_log(o.kind)) {
        operation.waiting_for.clear();
    }
}
