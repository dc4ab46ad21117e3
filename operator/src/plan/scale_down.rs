//! Phase 9: removes members beyond the desired number, highest ordinal first, then their pods and disks.
//!
//! The member and its pod leave (`departure`) -> the member is retired, and the pod is gone -> delete its PVC by UID, or label
//! it under `whenScaled: Retain`. docs: design/operator-rules.md, rule 7.

use std::cmp::Reverse;

use crate::crd::{OperationType, WhenScaled};
use crate::model::names::MIN_REDUNDANT_VOTERS;
use crate::model::observation::Write;
use crate::validate::Desired;

use super::{BlockerKind, Decision, Step, View, departure};

/// Seconds after its grace period within which a pod should terminate. After that, its node is assumed to be unreachable.
const TERMINATION_SLACK_SECONDS: i64 = 60;

/// What is at stake if a log with this many voters shrinks to fewer than three.
pub fn redundancy_warning(voters: u32, desired: &Desired) -> Option<String> {
    let remaining = desired.voters();
    if desired.has_other_sites() || !(1..voters.min(MIN_REDUNDANT_VOTERS)).contains(&remaining) {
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
    for member in view.configured_members() {
        if let Some(&ordinal) = view.member_ordinals.get(&member)
            && ordinal >= size
        {
            return departure::remove(view, member, ordinal, OperationType::Shrink);
        }
    }
    if size <= view.desired.replicas {
        return demote_excess_voter(view);
    }
    // A StatefulSet can lose only its highest ordinal.
    let ordinal = size - 1;
    let remove_pod = Decision::step(Step::Scale { from: size, to: ordinal }, OperationType::Shrink, ordinal);
    // A voter without a pod would count against the quorum.
    if let Some(member) = view.members_at(ordinal).first() {
        inject!(ScaledDownBeforeRemoval, return remove_pod);
        return departure::remove(view, *member, ordinal, OperationType::Shrink);
    }
    inject!(UnidentifiedDiskScaledDown, return remove_pod);
    wait_for_missing_member(view, ordinal).unwrap_or(remove_pod)
}

/// Makes a voter beyond `maxVoters` a learner. A learner gets such a vote during a storage migration, and a site has them when
/// the list lowers its voters.
fn demote_excess_voter(view: &View<'_>) -> Decision {
    let voters = view.own_voters();
    if voters.len() <= view.desired.max_voters as usize {
        return Decision::Idle;
    }
    if view.desired.has_other_sites() {
        // A voter that does not work is the cheapest to lose, and the leader the dearest.
        let at_ordinals = voters.iter().filter_map(|voter| Some((*voter, *view.member_ordinals.get(voter)?)));
        let next = at_ordinals.min_by_key(|&(voter, ordinal)| {
            (view.is_healthy(voter), view.is_leader_at(ordinal), Reverse(ordinal))
        });
        return next.map_or(Decision::Idle, |(voter, ordinal)| departure::take_vote(view, voter, ordinal));
    }
    if view.count_healthy(&voters) < voters.len() {
        return Decision::Idle;
    }
    match view.observed.reports.iter().rfind(|(_, report)| voters.contains(&report.member) && !report.leads) {
        Some((ordinal, report)) => departure::take_vote(view, report.member, *ordinal),
        None => Decision::Idle,
    }
}

/// Waits if this pod and a configured member are both unreachable, because the member's disk may be this pod's.
fn wait_for_missing_member(view: &View<'_>, ordinal: u32) -> Option<Decision> {
    let member = view.possible_member_at(ordinal)?;
    let pod = view.desired.name.pod(ordinal);
    let why =
        format!("{pod} is unreachable, and may have the disk of member {member}, which is also unreachable");
    Some(Decision::wait(BlockerKind::MembersNotReady, why, OperationType::Shrink, ordinal))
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
