//! Phase 8: members whose disks are lost, empty or rolled back are removed from the configuration, and their ordinals start
//! again with new ids. The removal acts as the fence: a PVC or a pod is deleted only afterwards.
//! docs: operator-rules.md, rule 8.

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;

use crate::crd::{OperationType, ReplacePolicy};
use crate::model::names::MemberId;
use crate::model::observation::{FailureKind, MemberState, ObservedPvc, Report};

use super::{BlockerKind, Decision, Step, View, scale_down, scale_up};

const KIND: OperationType = OperationType::Replace;

/// Promotes any caught-up learner while the log has fewer voters than the spec requests. This comes before all other changes:
/// the ordinal that lost its voter may take long to get a new disk. The zone with the fewest voters comes first.
pub(super) fn restore_voters(view: &View<'_>) -> Decision {
    if has_all_voters(view) || mutant!(SpareLearnerIgnored) {
        return Decision::Idle;
    }
    let mut learners: Vec<u32> = spare_learners(view).collect();
    if !mutant!(PromotionIgnoresZones) {
        learners.sort_by_key(|o| (view.voters_in_zone_of(*o).unwrap_or(usize::MAX), view.zone_rank(*o)));
    }
    let mut promotions =
        learners.into_iter().map(|ordinal| view.wait_if_rejected(scale_up::admit(view, ordinal)));
    match promotions.find(|decision| matches!(decision, Decision::Do(..))) {
        // An operation in progress keeps its record, and so its deadline.
        Some(Decision::Do(step, own)) => Decision::Do(step, view.running_operation().unwrap_or(own)),
        _ => Decision::Idle,
    }
}

fn has_all_voters(view: &View<'_>) -> bool {
    u32::try_from(view.voters().len()).is_ok_and(|voters| voters >= view.desired.voters())
}

/// The ordinals of the learners that could vote at once, and are not about to leave.
fn spare_learners(view: &View<'_>) -> impl Iterator<Item = u32> {
    (0..view.size().min(view.desired.replicas)).filter(|ordinal| {
        view.observed.reports.get(ordinal).is_some_and(|report| {
            let is_learner =
                view.config.and_then(|config| config.get(report.member)).is_some_and(|m| !m.voter);
            let leaves = view.observed.replace.contains(&report.member) || view.is_pvc_terminating(*ordinal);
            is_learner && !leaves && view.is_healthy(report.member)
        })
    })
}

/// Continues a replacement in progress: cleans up after the removed member, then admits the new disk until it votes. No
/// other member is removed before that.
pub(super) fn resume(view: &View<'_>) -> Decision {
    let leftovers =
        (0..view.size().min(view.desired.replicas)).map(|ordinal| clean_up_removed_member(view, ordinal));
    view.first_actionable(leftovers.chain([admit_new_disk(view)]))
}

/// Admits the new disk of the recorded replacement.
fn admit_new_disk(view: &View<'_>) -> Decision {
    let ordinal = view.running_operation().filter(|op| op.kind == KIND).and_then(|op| op.ordinal);
    // There is no new disk to wait for while the deletion of the old one is rejected.
    match ordinal
        .filter(|ordinal| !view.wait_if_rejected(clean_up_removed_member(view, *ordinal)).is_rejected())
    {
        // Wait until the old member is removed: two members at one ordinal would be one too many for its pod.
        Some(ordinal)
            if ordinal < view.size().min(view.desired.replicas) && !awaits_removal(view, ordinal) =>
        {
            match scale_up::admit(view, ordinal) {
                Decision::Wait(blocker, operation) if is_unschedulable(view, ordinal) => {
                    scale_down_for_capacity(view).unwrap_or(Decision::Wait(blocker, operation))
                }
                // A learner has taken the vote, so the next lost member need not wait for this disk.
                Decision::Wait(..) if has_all_voters(view) && !lost_members(view).is_empty() => {
                    Decision::Idle
                }
                other => other,
            }
        }
        _ => Decision::Idle,
    }
}

fn is_unschedulable(view: &View<'_>, ordinal: u32) -> bool {
    let failure = view.observed.pods.get(&ordinal).and_then(|pod| pod.failure.as_ref());
    failure.is_some_and(|failure| failure.kind == FailureKind::Unschedulable)
}

/// The next step of a pending scale-down, which may free a node for the replacement pod. The desired number of healthy
/// voters must remain, since the new member does not vote yet.
fn scale_down_for_capacity(view: &View<'_>) -> Option<Decision> {
    let last = view.members_at(view.size().checked_sub(1)?);
    let rest = view.voters().into_iter().filter(|m| !last.contains(m) && view.is_healthy(*m)).count();
    let has_enough_voters = u32::try_from(rest).is_ok_and(|rest| rest >= view.desired.voters());
    match scale_down::decide(view) {
        Decision::Do(Step::RemoveMember(_) | Step::TransferLeader { .. }, _) if !has_enough_voters => None,
        Decision::Do(step, _) => Some(Decision::Do(step, view.running_operation()?)),
        _ => None,
    }
}

fn awaits_removal(view: &View<'_>, ordinal: u32) -> bool {
    view.members_at(ordinal).into_iter().any(|m| loss_cause(view, m, ordinal).is_some())
}

/// Removes the next lost member.
pub(super) fn begin(view: &View<'_>) -> Decision {
    let removals =
        lost_members(view).into_iter().map(|(cause, member, ordinal)| remove(view, cause, member, ordinal));
    // If one removal yields to later phases, so do the ones after it.
    view.first_actionable(removals.take_while(|decision| *decision != Decision::Idle))
}

/// Removes a lost member, unless other steps must come first.
fn remove(view: &View<'_>, cause: Cause, member: MemberId, ordinal: u32) -> Decision {
    // The removal of a member that is not live need not wait for any other member.
    if cause != Cause::Gone && view.live.contains(&member) {
        // It is still live. So first let a pending scale-down remove an empty disk,
        let size = view.size();
        if size > view.desired.replicas && view.members_at(size - 1).is_empty() {
            return Decision::Idle;
        }
        // and admit the members that are about to become voters. A spare may never find a node.
        for other in 0..view.size().min(view.desired.permanent_replicas()) {
            match scale_up::admit(view, other) {
                Decision::Idle => {}
                other => return other,
            }
        }
    }
    // If the quorum needs it and a scale-up is pending, the scale-up comes first.
    let is_needed = view.voters().contains(&member) && !view.has_quorum_without(member);
    if is_needed && view.size() < view.desired.replicas {
        return Decision::Idle;
    }
    scale_down::remove(view, member, ordinal, KIND)
}

/// Cleans up after a removed member: deletes its PVC, then its pod, both by UID. If the member is reachable and its disk
/// works, the disk is reused instead (`scale_up`).
fn clean_up_removed_member(view: &View<'_>, ordinal: u32) -> Decision {
    let o = view.observed;
    let Some(pvc) = o.pvcs.get(&ordinal) else { return Decision::Idle };
    let report = o.reports.get(&ordinal);
    let member = report.map(|r| r.member).or(pvc.member);
    // A disk of the log before a recovery is reused by `scale_up`, which preserves the old data.
    if member.is_some_and(|m| view.is_configured(m)) || view.former_log(ordinal).is_some() {
        return Decision::Idle;
    }
    let declared = member.is_some_and(|member| o.replace.contains(&member));
    let quarantined = report.is_some_and(|r| matches!(r.state, MemberState::Quarantined(_)));
    // A retained disk that no node can use any more would keep its ordinal from ever having a member again.
    let retained =
        pvc.retired.is_some() && !declared && !is_volume_stranded_past_timeout(view, ordinal, member);
    let unreachable = report.is_none() && view.possible_member_at(ordinal).is_none();
    // The user has deleted the PVC of a disk of another log. It disappears once no pod uses it.
    let foreign = pvc.deleting && report.is_some_and(|r| r.cluster.is_some() && r.cluster != view.cluster);
    let is_obsolete = match member.filter(|m| view.was_removed(*m)) {
        Some(member) => {
            let is_migrated = view.desired.has_spare && pvc.storage_change.is_some();
            view.is_retired(member)
                && (quarantined
                    || unreachable
                    || (report.is_some() && (declared || pvc.deleting || is_migrated)))
        }
        // The disk never belonged to a member. It is deleted only if no member can use it.
        None if mutant!(LostDiskWithoutMemberRetained) => false,
        None => {
            quarantined
                || (unreachable
                    && (declared || pvc.deleting || is_volume_stranded_past_timeout(view, ordinal, member)))
        }
    };
    if !foreign && (retained || !is_obsolete) {
        return Decision::Idle;
    }
    if !pvc.deleting {
        let (uid, version) = (pvc.uid.clone(), pvc.version.clone());
        return Decision::step(Step::DeletePvc { ordinal, uid, version }, KIND, ordinal);
    }
    match o.pods.get(&ordinal) {
        // A pod that is not scheduled to a node does not use its PVC.
        Some(pod) if pod.node.is_some() && (!pod.deleting || report.is_none()) => {
            // Force the deletion only if the pod is unreachable. That is safe, since its member is already removed.
            let force = report.is_none();
            Decision::step(Step::DeletePod { ordinal, uid: pod.uid.clone(), force }, KIND, ordinal)
        }
        _ => {
            let why = format!("the old PVC {} is still being deleted", view.desired.name.pvc(ordinal));
            Decision::wait(BlockerKind::PvcTerminating, why, KIND, ordinal)
        }
    }
}

/// Why a member must be replaced. Members that no longer participate are replaced first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// Its disk is empty or rolled back, or no node can use it any more.
    Gone,
    /// A user declared it lost.
    Declared,
    /// Its PVC is being deleted, so that the disk is lost with the pod.
    PvcTerminating,
}

/// The configured members that will not recover by themselves, each with the reason and its ordinal.
/// The leader comes last.
fn lost_members(view: &View<'_>) -> Vec<(Cause, MemberId, u32)> {
    let leader = view.leader.map(|(_, r)| r.member);
    let members = view.config.map(|c| c.members.as_slice()).unwrap_or_default();
    let found = members.iter().filter_map(|m| {
        let ordinal = *view.member_ordinals.get(&m.member)?;
        let cause = loss_cause(view, m.member, ordinal)?;
        Some((cause, leader == Some(m.member), ordinal, m.member))
    });
    let ordered: BTreeSet<_> = found.collect();
    ordered.into_iter().map(|(cause, _, ordinal, member)| (cause, member, ordinal)).collect()
}

fn loss_cause(view: &View<'_>, member: MemberId, ordinal: u32) -> Option<Cause> {
    let o = view.observed;
    let report = o.reports.get(&ordinal);
    let answers = report.is_some_and(|r| r.member == member);
    let quarantined = report
        .is_some_and(|r| r.member == member && matches!(r.state, MemberState::Quarantined(_)))
        && !mutant!(QuarantinedMemberNotReplaced);
    // The ordinal reports another disk, either unused or of another member: the old one is gone.
    let other = |r: &Report| {
        matches!(r.state, MemberState::Uninitialized | MemberState::Joining) || view.is_configured(r.member)
    };
    let emptied = !answers && report.is_some_and(other) && has_no_possible_pod(view, member);
    // The PVC is gone, and its successor may never get a volume. Removing a voter helps only if a learner takes its vote.
    let has_no_volume = ordinal < view.size()
        && o.pvcs.get(&ordinal).is_none_or(|c| c.volume.is_none() && c.member.is_none());
    let is_replaceable = || {
        let is_elsewhere = o.pvcs.keys().any(|other| view.may_have_disk_at(member, *other));
        view.voters().contains(&member)
            && view.is_missing(member)
            && !is_elsewhere
            && spare_learners(view).next().is_some()
    };
    if quarantined
        || emptied
        || is_stranded_past_timeout(view, member, ordinal)
        || (has_no_volume && is_replaceable())
    {
        return Some(Cause::Gone);
    }
    if o.replace.contains(&member) && !mutant!(DeclaredLossIgnored) {
        return Some(Cause::Declared);
    }
    // A member that is about to leave needs no new disk; until it does, it may hold the last complete copy.
    let stays = ordinal < view.desired.replicas;
    // The PVC may be that of the previous member, or its volume may belong to another ordinal.
    let own = |c: &&ObservedPvc| {
        c.member == Some(member) && !c.identity_lacks_volume || mutant!(TerminatingPvcIdentityAssumed)
    };
    let pvc = o.pvcs.get(&ordinal).filter(own)?;
    (stays && pvc.deleting && pvc.retired.is_none()).then_some(Cause::PvcTerminating)
}

/// Whether no pod can run the member: none reports its id, and no unreachable pod can have its disk.
fn has_no_possible_pod(view: &View<'_>, member: MemberId) -> bool {
    let elsewhere = |ordinal| {
        view.may_have_disk_at(member, ordinal) && !is_volume_stranded_past_timeout(view, ordinal, None)
    };
    mutant!(SwappedDiskConsideredLost) || (view.is_missing(member) && !(0..view.size()).any(elsewhere))
}

/// Whether no node has been able to use the member's volume for longer than `replaceLost.after`.
fn is_stranded_past_timeout(view: &View<'_>, member: MemberId, ordinal: u32) -> bool {
    view.is_missing(member) && is_volume_stranded_past_timeout(view, ordinal, Some(member))
}

/// Whether the volume of an unreachable pod has been stranded for longer than `replaceLost.after`.
fn is_volume_stranded_past_timeout(view: &View<'_>, ordinal: u32, member: Option<MemberId>) -> bool {
    if view.desired.spec.storage.replace_lost.policy != ReplacePolicy::NodeGone
        || !view.is_stranded(ordinal, member)
    {
        return false;
    }
    let after =
        if mutant!(StrandedVolumeReplacedAtOnce) { 0 } else { i128::from(view.desired.replace_after_ms) };
    // While no operator ran, the node may have come back, and have gone again.
    let seen = |since: Timestamp| since.max(view.observed.observed_since);
    view.stranded_since(ordinal, member)
        .is_some_and(|since| view.observed.now.duration_since(seen(since)).as_millis() >= after)
}
