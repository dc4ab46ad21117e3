//! Phase 8: members whose disks are lost, empty or rolled back are removed from the configuration, and their ordinals start
//! again with new ids. The removal acts as the fence: the PVC of a voter is deleted, or a pod force-deleted, only afterwards.
//! docs: design/operator-rules.md, rule 8.

use std::collections::BTreeSet;

use crate::crd::{OperationType, ReplacePolicy};
use crate::model::names::MemberId;
use crate::model::observation::{FailureKind, ObservedPvc};
use crate::model::report::MemberState;

use super::{BlockerKind, Decision, Operation, Step, View, departure, scale_down, scale_up};

const KIND: OperationType = OperationType::Replace;

/// Promotes any caught-up learner while the log has fewer voters than the spec requests. This comes before all other changes:
/// the ordinal that lost its voter may take long to get a new disk. The zone with the fewest voters comes first.
pub(super) fn restore_voters(view: &View<'_>) -> Decision {
    inject!(SpareLearnerIgnored, return Decision::Idle);
    if view.has_all_voters() {
        return Decision::Idle;
    }
    let mut learners: Vec<u32> = spare_learners(view).collect();
    learners.sort_by_key(|&ordinal| {
        (view.voters_in_zone_of(ordinal).unwrap_or(usize::MAX), view.zone_rank(ordinal))
    });
    inject!(PromotionIgnoresZones, learners.sort_unstable());
    for ordinal in learners {
        if let Decision::Do(step, own) = view.wait_if_rejected(scale_up::admit(view, ordinal)) {
            // An operation in progress keeps its record, and so its deadline.
            return Decision::Do(step, view.running_operation().unwrap_or(own));
        }
    }
    Decision::Idle
}

/// The ordinals of the learners that could vote at once, and are not about to leave.
fn spare_learners(view: &View<'_>) -> impl Iterator<Item = u32> {
    view.staying_ordinals().filter(|ordinal| {
        let Some(report) = view.observed.reports.get(ordinal) else { return false };
        let is_learner = view.is_configured(report.member) && !view.is_voter(report.member);
        let leaves = view.observed.replace.contains(&report.member) || view.is_pvc_terminating(*ordinal);
        is_learner && !leaves && view.is_healthy(report.member)
    })
}

/// Continues a replacement in progress: cleans up after the removed member, then admits the new disk until it votes. No
/// other member is removed before that.
pub(super) fn resume(view: &View<'_>) -> Decision {
    let leftovers = view.staying_ordinals().map(|ordinal| clean_up_removed_member(view, ordinal));
    view.first_actionable(leftovers.chain([admit_new_disk(view)]))
}

/// Admits the new disk of the recorded replacement.
fn admit_new_disk(view: &View<'_>) -> Decision {
    let Some(Operation { kind: OperationType::Replace, ordinal: Some(ordinal) }) = view.running_operation()
    else {
        return Decision::Idle;
    };
    // There is no new disk to wait for while the deletion of the old one is rejected.
    if view.wait_if_rejected(clean_up_removed_member(view, ordinal)).is_rejected() {
        return Decision::Idle;
    }
    // Wait until the old member is removed: two members at one ordinal would be one too many for its pod.
    if !view.staying_ordinals().contains(&ordinal) || awaits_removal(view, ordinal) {
        return Decision::Idle;
    }
    match scale_up::admit(view, ordinal) {
        waiting @ Decision::Wait(..) if is_unschedulable(view, ordinal) => {
            scale_down_for_capacity(view).unwrap_or(waiting)
        }
        // A learner has taken the vote, so the next lost member need not wait for this disk.
        Decision::Wait(..) if view.has_all_voters() && has_lost_members(view) => Decision::Idle,
        other => other,
    }
}

fn is_unschedulable(view: &View<'_>, ordinal: u32) -> bool {
    let failure = view.observed.pods.get(&ordinal).and_then(|pod| pod.failure.as_ref());
    failure.is_some_and(|failure| failure.kind == FailureKind::Unschedulable)
}

/// The next step of a pending scale-down, which may free a node for the replacement pod. The desired number of healthy
/// voters must remain, since the new member does not vote yet.
fn scale_down_for_capacity(view: &View<'_>) -> Option<Decision> {
    let leaving = view.members_at(view.size().checked_sub(1)?);
    let mut remaining = view.own_voters();
    remaining.retain(|member| !leaving.contains(member));
    let has_enough_voters = view.count_healthy(&remaining) >= view.desired.voters() as usize;
    match scale_down::decide(view) {
        Decision::Do(step, _)
            if !has_enough_voters
                && (matches!(step, Step::RemoveMember(_)) || view.can_reduce_healthy_voters(&step)) =>
        {
            None
        }
        Decision::Do(step, _) => Some(Decision::Do(step, view.running_operation()?)),
        _ => None,
    }
}

fn awaits_removal(view: &View<'_>, ordinal: u32) -> bool {
    view.members_at(ordinal).into_iter().any(|member| loss_cause(view, member, ordinal).is_some())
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
    let is_needed = view.is_voter(member) && !view.has_quorum_without(member);
    if is_needed && view.size() < view.desired.replicas {
        return Decision::Idle;
    }
    departure::remove(view, member, ordinal, KIND)
}

/// Cleans up after a removed member: deletes its PVC, then its pod, both by UID. If the member is reachable and its disk
/// works, the disk is reused instead (`scale_up`).
fn clean_up_removed_member(view: &View<'_>, ordinal: u32) -> Decision {
    let observed = view.observed;
    let Some(pvc) = observed.pvcs.get(&ordinal) else { return Decision::Idle };
    let report = observed.reports.get(&ordinal);
    if !is_disk_obsolete(view, ordinal, pvc) {
        return Decision::Idle;
    }
    if !pvc.deleting {
        let (uid, version) = (pvc.uid.clone(), pvc.version.clone());
        return Decision::step(Step::DeletePvc { ordinal, uid, version }, KIND, ordinal);
    }
    match observed.pods.get(&ordinal) {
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

/// Whether the disk at an ordinal must be deleted before that ordinal can have a member again.
fn is_disk_obsolete(view: &View<'_>, ordinal: u32, pvc: &ObservedPvc) -> bool {
    let report = view.observed.reports.get(&ordinal);
    let member = report.map(|report| report.member).or(pvc.member);
    if member.is_some_and(|member| view.is_configured(member)) {
        return false;
    }
    // A disk of the log before a recovery is reused by `scale_up`, which preserves the old data.
    if view.former_log(ordinal).is_some() {
        return false;
    }
    // The user has deleted the PVC of a disk of another log. It disappears once no pod uses it.
    let is_foreign = report.is_some_and(|report| report.cluster.is_some() && report.cluster != view.cluster);
    if is_foreign && pvc.deleting {
        return true;
    }
    let is_declared_lost = member.is_some_and(|member| view.observed.replace.contains(&member));
    let is_stranded = is_volume_stranded_past_timeout(view, ordinal, member);
    // A retained disk stays, unless it is lost: then it would keep its ordinal from ever having a member again.
    if pvc.retired.is_some() && !is_declared_lost && !is_stranded {
        return false;
    }
    // Volumes can be swapped, so an unreachable pod may have the disk of a configured member.
    if report.is_none() && view.possible_member_at(ordinal).is_some() {
        return false;
    }
    let is_quarantined = report.is_some_and(|report| matches!(report.state, MemberState::Quarantined(_)));
    let is_given_up = is_declared_lost || pvc.deleting;
    if let Some(member) = member
        && view.was_removed(member)
    {
        let is_migrated = view.desired.has_spare && pvc.storage_change.is_some();
        let can_be_reused = report.is_some() && !is_quarantined && !is_given_up && !is_migrated;
        // Until the member is retired, its disk may have slots that the remaining voters need.
        return view.is_retired(member) && !can_be_reused;
    }
    inject!(LostDiskWithoutMemberRetained, return false);
    // The disk never belonged to a member. It is deleted only if no member can use it.
    is_quarantined || (report.is_none() && (is_given_up || is_stranded))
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

impl View<'_> {
    /// Whether the next plan may take a vote in a log with several sites, by a replacement or for any other reason.
    pub(crate) fn may_give_up_a_vote(&self) -> bool {
        if !self.desired.has_other_sites() {
            return false;
        }
        let is_beyond_last_pod = |voter: &MemberId| {
            self.member_ordinals.get(voter).is_some_and(|ordinal| !self.staying_ordinals().contains(ordinal))
        };
        let own = self.own_voters();
        own.len() > self.desired.max_voters as usize
            || own.iter().any(is_beyond_last_pod)
            || has_lost_members(self)
            || (self.is_primary() && self.dropped_members().any(|member| member.voter))
    }
}

fn has_lost_members(view: &View<'_>) -> bool {
    !lost_members(view).is_empty()
}

/// The configured members that will not recover by themselves, each with the reason and its ordinal.
/// The leader comes last.
fn lost_members(view: &View<'_>) -> Vec<(Cause, MemberId, u32)> {
    let leader = view.leader.map(|(_, report)| report.member);
    let mut ordered = BTreeSet::new();
    for member in view.configured_members() {
        if let Some(&ordinal) = view.member_ordinals.get(&member)
            && let Some(cause) = loss_cause(view, member, ordinal)
        {
            ordered.insert((cause, leader == Some(member), ordinal, member));
        }
    }
    ordered.into_iter().map(|(cause, _, ordinal, member)| (cause, member, ordinal)).collect()
}

fn loss_cause(view: &View<'_>, member: MemberId, ordinal: u32) -> Option<Cause> {
    if is_loss_reported(view, member, ordinal)
        || is_stranded_past_timeout(view, member, ordinal)
        || is_without_volume(view, member, ordinal)
    {
        return Some(Cause::Gone);
    }
    let is_declared_lost = view.observed.replace.contains(&member);
    inject!(DeclaredLossIgnored, is_declared_lost = false);
    if is_declared_lost {
        return Some(Cause::Declared);
    }
    // A member that is about to leave needs no new disk; until it does, it may hold the last complete copy.
    let stays = ordinal < view.desired.replicas;
    let pvc = view.observed.pvcs.get(&ordinal)?;
    // The PVC may be that of the previous member, or its volume may belong to another ordinal.
    let is_own_pvc = pvc.member == Some(member) && !pvc.identity_lacks_volume;
    inject!(TerminatingPvcIdentityAssumed, is_own_pvc = true);
    (stays && is_own_pvc && pvc.deleting && pvc.retired.is_none()).then_some(Cause::PvcTerminating)
}

/// Whether the report from a member's ordinal shows that its disk is quarantined or gone.
fn is_loss_reported(view: &View<'_>, member: MemberId, ordinal: u32) -> bool {
    let Some(report) = view.observed.reports.get(&ordinal) else { return false };
    if report.member == member {
        inject!(QuarantinedMemberNotReplaced, return false);
        return matches!(report.state, MemberState::Quarantined(_));
    }
    // The ordinal has another disk, either unused or of another member. The old one is gone, unless another pod has it.
    let is_unused = matches!(report.state, MemberState::Uninitialized | MemberState::Joining);
    (is_unused || view.is_configured(report.member)) && has_no_possible_pod(view, member)
}

/// Whether a member's PVC is gone, so that the member should be replaced without waiting for a new volume, which may never come.
fn is_without_volume(view: &View<'_>, member: MemberId, ordinal: u32) -> bool {
    let pvcs = &view.observed.pvcs;
    let may_have_volume = pvcs.get(&ordinal).is_some_and(|pvc| pvc.volume.is_some() || pvc.member.is_some());
    if ordinal >= view.size() || may_have_volume {
        return false;
    }
    let may_be_elsewhere = pvcs.keys().any(|other| view.may_have_disk_at(member, *other));
    if may_be_elsewhere || !view.is_missing(member) {
        return false;
    }
    // Removing a voter helps only if a learner takes its vote.
    !view.is_voter(member) || spare_learners(view).next().is_some()
}

/// Whether no pod can run the member: none reports its id, and no unreachable pod can have its disk.
fn has_no_possible_pod(view: &View<'_>, member: MemberId) -> bool {
    inject!(SwappedDiskConsideredLost, return true);
    let elsewhere = |ordinal| {
        view.may_have_disk_at(member, ordinal) && !is_volume_stranded_past_timeout(view, ordinal, None)
    };
    view.is_missing(member) && !(0..view.size()).any(elsewhere)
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
    let Some(recorded) = view.stranded_since(ordinal, member) else { return false };
    // While no operator ran, the node may have come back, and have gone again.
    let since = recorded.max(view.observed.observed_since);
    let timeout_ms = i128::from(view.desired.replace_after_ms);
    inject!(StrandedVolumeReplacedAtOnce, timeout_ms = 0);
    view.observed.now.duration_since(since).as_millis() >= timeout_ms
}
