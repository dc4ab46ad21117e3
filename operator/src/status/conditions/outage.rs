//! Outages that do not end by themselves. They are reported as `Stalled` at once, not after the progress deadline, and never
//! with the advice to wait.

use super::{ConditionValue, append_unreadable_wal_reasons, condition_value};
use crate::crd::{ConditionType, Reason};
use crate::model::report::{MemberState, Report};
use crate::plan::{BlockerKind, Plan, View, majority};

/// An election is stuck after this many election timeouts, but not before [`MIN_ELECTION_SECONDS`].
const ELECTION_TIMEOUTS: i64 = 10;
const MIN_ELECTION_SECONDS: i64 = 30;

/// Replaces the conditions that a permanent outage contradicts.
pub(super) fn override_conditions(
    view: &View<'_>,
    plan: &Plan,
    conditions: &mut [(ConditionType, ConditionValue)],
) {
    let blocker = plan.blocker.as_ref().map(|blocker| blocker.kind);
    let has_leader = view.leader.is_some() || view.unreachable_leader.is_some();
    if has_leader || view.desired.replicas == 0 || blocker == Some(BlockerKind::Deleting) {
        return;
    }
    let found = restored_copy(view)
        .or_else(|| lost_volumes(view))
        .or_else(|| stopped_majority(view))
        .or_else(|| stuck_election(view));
    let Some((reason, message)) = found else { return };
    for (kind, condition) in conditions {
        let holds = match kind {
            ConditionType::Ready | ConditionType::Available => false,
            ConditionType::Reconciling if blocker != Some(BlockerKind::Paused) && plan.step.is_none() => {
                false
            }
            // These keep a cause that they already name.
            ConditionType::Stalled | ConditionType::Degraded
                if condition.holds != Some(true) || reason == Reason::RestoredCopy =>
            {
                true
            }
            _ => continue,
        };
        *condition = condition_value(holds, reason, message.clone());
    }
}

/// The pods whose members of this log match, separated by commas, and their number.
fn matching_pods(view: &View<'_>, matches: impl Fn(&Report) -> bool) -> (String, usize) {
    let of_log = |report: &Report| view.cluster.is_none() || report.cluster == view.cluster;
    let found = view.observed.reports.iter().filter(|(_, report)| of_log(report) && matches(report));
    let names: Vec<String> = found.map(|(ordinal, _)| view.desired.name.pod(*ordinal)).collect();
    (names.join(", "), names.len())
}

fn restored_copy(view: &View<'_>) -> Option<(Reason, String)> {
    let (names, count) = matching_pods(view, |report| report.cause == synod_types::Cause::RestoredCopy);
    let name = &view.desired.name;
    let message = format!(
        "the volumes of {names} were restored from another namespace: run `kubectl synod admin fork {} --namespace {}` to turn \
         the copy into an independent log",
        name.name, name.namespace
    );
    (count > 0).then_some((Reason::RestoredCopy, message))
}

fn lost_volumes(view: &View<'_>) -> Option<(Reason, String)> {
    let advice = view.archive_advice().unwrap_or_else(|| {
        "delete the PaxosCluster and its PVCs to start again, since it has no spec.backup".to_owned()
    });
    let message =
        format!("every volume is empty, so no member has the log: bring the old volumes back, or {advice}");
    view.are_all_volumes_lost().then_some((Reason::QuorumLost, message))
}

/// So many voters are quarantined or halted that the others are not a quorum.
fn stopped_majority(view: &View<'_>) -> Option<(Reason, String)> {
    let voters = view.voters();
    let (names, count) = matching_pods(view, |report| {
        voters.contains(&report.member)
            && matches!(report.state, MemberState::Quarantined(_) | MemberState::Halted(_))
    });
    let message = format!(
        "{names}: quarantined or halted, and the other voters are not a quorum. This needs your action: keep all volumes, and \
         read the members' reasons with `kubectl synod why {}`",
        view.desired.name.name
    );
    (count > 0 && voters.len().saturating_sub(count) < majority(voters.len()))
        .then_some((Reason::QuorumLost, message))
}

fn stuck_election(view: &View<'_>) -> Option<(Reason, String)> {
    let in_force = view.observed.reports.values().filter_map(|report| report.settings.as_ref());
    let timeout_ms = in_force.map(|settings| settings.values.election_timeout_ms).max().unwrap_or(0);
    let limit = (i64::from(timeout_ms) * ELECTION_TIMEOUTS / 1_000).max(MIN_ELECTION_SECONDS);
    let message = format!(
        "a quorum is reachable, but has elected no leader for over {limit} s: the members do not reach or do not \
         accept each other, or their disks are very slow"
    );
    let message = append_unreadable_wal_reasons(view, message);
    (view.observed.leaderless_seconds > limit).then_some((Reason::ElectionStuck, message))
}
