//! Phase 9: removes members beyond the desired number, highest ordinal first, then their pods and disks.
//!
//! Transfer leadership -> RemoveMember -> retired -> StatefulSet - 1 -> the pod is gone -> delete its PVC by UID, or label
//! it under `whenScaled: Retain`. docs: design/operator-rules.md, rule 7.

use crate::crd::{OperationType, WhenScaled};
use crate::model::names::{MIN_REDUNDANT_VOTERS, MemberId};
use crate::model::observation::Write;
use crate::validate::Desired;

use super::{BlockerKind, Change, Decision, Step, View, majority, operation_id};

/// Seconds after its grace period within which a pod should terminate. After that, its node is assumed to be unreachable.
const TERMINATION_SLACK_SECONDS: i64 = 60;

/// What is at stake if a log with this many voters shrinks to fewer than three.
pub fn redundancy_warning(voters: u32, desired: &Desired) -> Option<String> {
    let remaining = desired.voters();
    if !(1..voters.min(MIN_REDUNDANT_VOTERS)).contains(&remaining) {
        return None;
    }
    let stake = if remaining == 1 {
        "the loss of one volume loses the log"
    } else {
        "the loss of one member stops the log"
    };
    let volumes =
        if desired.spec.storage.when_scaled == WhenScaled::Delete { "deleted" } else { "no longer updated" };
    Some(format!(
        "spec.replicas: with {remaining} of {voters} voters left, {stake}; the other volumes are {volumes}"
    ))
}

/// The next step of a scale-down.
pub(super) fn decide(view: &View<'_>) -> Decision {
    match clean_up_leftover_pvcs(view) {
        Decision::Idle => {}
        other => return other,
    }
    let size = view.size();
    if size <= view.desired.replicas {
        return remove_excess_voter(view);
    }
    // A StatefulSet can lose only its highest ordinal.
    let ordinal = size - 1;
    let remove_pod = Decision::step(Step::Scale { from: size, to: ordinal }, OperationType::Shrink, ordinal);
    // The member leaves first. A voter without a pod would count against the quorum.
    if let Some(member) = view.members_at(ordinal).first() {
        inject!(ScaledDownBeforeRemoval, return remove_pod);
        return remove(view, *member, ordinal, OperationType::Shrink);
    }
    inject!(UnidentifiedDiskScaledDown, return remove_pod);
    wait_for_missing_member(view, ordinal).unwrap_or(remove_pod)
}

/// Removes a voter beyond `maxVoters`, which then rejoins as a learner. A learner gets such a vote during a storage migration.
fn remove_excess_voter(view: &View<'_>) -> Decision {
    let voters = view.voters();
    let has_excess = voters.len() > view.desired.max_voters as usize;
    if !has_excess || view.count_healthy(&voters) < voters.len() {
        return Decision::Idle;
    }
    match view.observed.reports.iter().rfind(|(_, report)| voters.contains(&report.member) && !report.leads) {
        Some((ordinal, report)) => remove(view, report.member, *ordinal, OperationType::Replace),
        None => Decision::Idle,
    }
}

/// Whether a quorum of the other voters has the files of the member at `leaving`, as far as they report it. The log itself
/// waits for history files before it retires a member, but not for checkpoints.
fn has_quorum_with_files(view: &View<'_>, member: MemberId, leaving: u32) -> bool {
    let mut rest = view.voters();
    rest.remove(&member);
    let ordinals = rest.iter().filter_map(|voter| view.member_ordinals.get(voter));
    let lacking = ordinals.filter(|ordinal| view.has_files_of(**ordinal, leaving) == Some(false)).count();
    rest.len() - lacking >= majority(rest.len())
}

/// Waits if this pod and a configured member are both unreachable, because the member's disk may be this pod's.
fn wait_for_missing_member(view: &View<'_>, ordinal: u32) -> Option<Decision> {
    let member = view.possible_member_at(ordinal)?;
    let pod = view.desired.name.pod(ordinal);
    let why =
        format!("{pod} is unreachable, and may have the disk of member {member}, which is also unreachable");
    Some(Decision::wait(BlockerKind::MembersNotReady, why, OperationType::Shrink, ordinal))
}

/// Removes a member, after transferring leadership away from it, and never if that would cost the quorum.
pub(super) fn remove(view: &View<'_>, member: MemberId, ordinal: u32, kind: OperationType) -> Decision {
    let pod = view.desired.name.pod(ordinal);
    let (Some((via, leader)), Some(cluster), Some(config)) = (view.leader, view.cluster, view.config) else {
        return Decision::wait(BlockerKind::NoLeader, "a leader is being elected", kind, ordinal);
    };
    debug_assert!(view.is_configured(member), "only a configured member can be removed");
    if view.is_voter(member) && !view.has_quorum_without(member) {
        let hint = match config.voters().count() {
            3.. => "",
            // More voters are requested already.
            _ if view.desired.voters() >= 3 => "",
            _ if view.desired.max_voters < 3 => ": raise spec.maxVoters and spec.replicas",
            _ => ": raise spec.replicas",
        };
        let why = format!("without {pod} the remaining voters would have no live quorum{hint}");
        return Decision::wait(BlockerKind::QuorumAtRisk, why, kind, ordinal);
    }
    if view.is_healthy(member) && !has_quorum_with_files(view, member, ordinal) {
        let why = format!("the other voters are fetching history files or checkpoints that {pod} has");
        return Decision::wait(BlockerKind::CatchingUp, why, kind, ordinal);
    }
    let needs_transfer = leader.member == member;
    inject!(LeaderRemovedWithoutTransfer, needs_transfer = false);
    if needs_transfer {
        return match view.next_leader(ordinal) {
            Some((to, member)) => {
                Decision::step(Step::TransferLeader { from: ordinal, to, member, cluster }, kind, ordinal)
            }
            None => Decision::wait(
                BlockerKind::NoSuccessor,
                format!("{pod} leads and no other voter has caught up"),
                kind,
                ordinal,
            ),
        };
    }
    let operation = operation_id(cluster, config.version, "remove", member);
    let change = Change { via, cluster, version: config.version, operation, member, ordinal };
    Decision::step(Step::RemoveMember(change), kind, ordinal)
}

/// Cleans up PVCs beyond the StatefulSet's size whose pods are gone and whose members are removed.
fn clean_up_leftover_pvcs(view: &View<'_>) -> Decision {
    inject!(LeftoverPvcsIgnored, return Decision::Idle);
    let Some(config) = view.config else { return Decision::Idle };
    for (ordinal, pvc) in view.observed.pvcs.range(view.size()..) {
        if let Some(pod) = view.observed.pods.get(ordinal) {
            // Kubernetes keeps the pod of an unreachable node until the node returns or is deleted. Its member is already
            // removed, so nothing has to wait for it.
            let late = |end| view.observed.now.duration_since(end).as_secs() > TERMINATION_SLACK_SECONDS;
            if pod.grace_period_end.is_some_and(late) && !view.observed.reports.contains_key(ordinal) {
                continue;
            }
            let pod = view.desired.name.pod(*ordinal);
            return Decision::wait(
                BlockerKind::PodsStopping,
                format!("{pod} is stopping"),
                OperationType::Shrink,
                *ordinal,
            );
        }
        // A PVC without identity annotations never had a reachable pod. Its content is unknown, so it stays.
        let Some(member) = pvc.member else { continue };
        if pvc.deleting || pvc.retired.is_some() || config.get(member).is_some() {
            continue;
        }
        if view.possible_member_at(*ordinal).is_some() || view.is_rejected(Write::Pvc(*ordinal)) {
            continue;
        }
        let (ordinal, uid, version) = (*ordinal, pvc.uid.clone(), pvc.version.clone());
        // After a recovery, the survivors' volumes hold the old log, and the new one may still have only one copy.
        let is_former = pvc.cluster.is_some_and(|cluster| Some(cluster) != view.cluster);
        let should_retain = view.desired.spec.storage.when_scaled == WhenScaled::Retain;
        inject!(RetainIgnored, should_retain = false);
        let step = if should_retain || is_former {
            Step::RetirePvc { ordinal, uid, version, member }
        } else {
            Step::DeletePvc { ordinal, uid, version }
        };
        return Decision::step(step, OperationType::Shrink, ordinal);
    }
    Decision::Idle
}
