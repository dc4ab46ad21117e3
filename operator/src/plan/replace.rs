//! Class 8: members whose disks are lost, empty or rolled back are removed from the configuration, and their
//! ordinals start again with new ids. The removal acts as the fence: a PVC or a pod is deleted only
//! afterwards. docs: operator-rules.md, rule 8.

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;

use crate::crd::{OperationType, ReplacePolicy};
use crate::model::names::MemberId;
use crate::model::observed::{MemberState, PvcFacts, Report, TroubleKind};

use super::{GateKind, Step, Verdict, View, scale_down, scale_up};

const KIND: OperationType = OperationType::Replace;

/// Promotes any caught-up learner while the log has fewer voters than the spec requests. This comes before all other changes:
/// the ordinal that lost its voter may take long to get a new disk.
pub(super) fn restore_voters(view: &View<'_>) -> Verdict {
    if has_all_voters(view) || mutant!(SpareLearnerIgnored) {
        return Verdict::Idle;
    }
    let mut promotions =
        spare_learners(view).map(|ordinal| view.unless_rejected(scale_up::admit(view, ordinal)));
    match promotions.find(|verdict| matches!(verdict, Verdict::Do(..))) {
        // An operation in progress keeps its record, and so its deadline.
        Some(Verdict::Do(step, own)) => Verdict::Do(step, view.running_operation().unwrap_or(own)),
        _ => Verdict::Idle,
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
            is_learner && !leaves && view.serves(report.member)
        })
    })
}

/// Continues a replacement that has begun: at an ordinal that stays, cleans up after the removed member, then
/// admits the new disk until it votes. No other member is removed before that.
pub(super) fn under_way(view: &View<'_>) -> Verdict {
    let leftovers = (0..view.size().min(view.desired.replicas)).map(|ordinal| leftover(view, ordinal));
    view.first_of(leftovers.chain([admit_new_disk(view)]))
}

/// Admits the new disk of the recorded replacement.
fn admit_new_disk(view: &View<'_>) -> Verdict {
    let ordinal = view.running_operation().filter(|op| op.kind == KIND).and_then(|op| op.ordinal);
    // There is no new disk to wait for while the old one may not go.
    match ordinal.filter(|ordinal| !view.unless_rejected(leftover(view, *ordinal)).is_rejected()) {
        // Wait until the old member is removed: two members at one ordinal would be one too many for its pod.
        Some(ordinal)
            if ordinal < view.size().min(view.desired.replicas) && !awaits_removal(view, ordinal) =>
        {
            match scale_up::admit(view, ordinal) {
                Verdict::Wait(gate, operation) if finds_no_place(view, ordinal) => {
                    make_room(view).unwrap_or(Verdict::Wait(gate, operation))
                }
                // A learner has taken the vote, so the next lost member need not wait for this disk.
                Verdict::Wait(..) if has_all_voters(view) && !lost(view).is_empty() => Verdict::Idle,
                other => other,
            }
        }
        _ => Verdict::Idle,
    }
}

fn finds_no_place(view: &View<'_>, ordinal: u32) -> bool {
    let trouble = view.observed.pods.get(&ordinal).and_then(|pod| pod.trouble.as_ref());
    trouble.is_some_and(|trouble| trouble.kind == TroubleKind::Unschedulable)
}

/// The next step in removing the last member, if it is to go anyway: the new pod may need its place. As many voters as are
/// wanted stay and take appends, since the new one does not vote yet.
fn make_room(view: &View<'_>) -> Option<Verdict> {
    let last = view.members_at(view.size().checked_sub(1)?);
    let rest = view.voters().into_iter().filter(|m| !last.contains(m) && view.serves(*m)).count();
    let spares = u32::try_from(rest).is_ok_and(|rest| rest >= view.desired.voters());
    match scale_down::verdict(view) {
        Verdict::Do(Step::RemoveMember(_) | Step::TransferLeader { .. }, _) if !spares => None,
        Verdict::Do(step, _) => Some(Verdict::Do(step, view.running_operation()?)),
        _ => None,
    }
}

fn awaits_removal(view: &View<'_>, ordinal: u32) -> bool {
    view.members_at(ordinal).into_iter().any(|m| cause(view, m, ordinal).is_some())
}

/// Removes the next lost member.
pub(super) fn begin(view: &View<'_>) -> Verdict {
    let removals =
        lost(view).into_iter().map(|(cause, member, ordinal)| remove(view, cause, member, ordinal));
    // A member that lets other classes go first does so for the members after it, too.
    view.first_of(removals.take_while(|verdict| *verdict != Verdict::Idle))
}

/// Removes a lost member, unless other steps must come first.
fn remove(view: &View<'_>, cause: Cause, member: MemberId, ordinal: u32) -> Verdict {
    // If the member takes no part, whoever reported it as lost, its removal need not wait
    // for any other member.
    if cause != Cause::Gone && view.live.contains(&member) {
        // It still participates. So first remove an empty disk that is to go anyway,
        let size = view.size();
        if size > view.desired.replicas && view.members_at(size - 1).is_empty() {
            return Verdict::Idle;
        }
        // and admit the members that are on their way to a vote.
        for other in 0..view.size().min(view.desired.replicas) {
            match scale_up::admit(view, other) {
                Verdict::Idle => {}
                other => return other,
            }
        }
    }
    // If it cannot be spared, and more pods are wanted, these come first.
    let is_needed = view.voters().contains(&member) && !view.quorum_without(member);
    if is_needed && view.size() < view.desired.replicas {
        return Verdict::Idle;
    }
    scale_down::remove(view, member, ordinal, KIND)
}

/// Cleans up after a removed member: deletes its disk, then its pod, both by UID. If the member answers and
/// its disk works, the disk is used again instead (`grow`).
fn leftover(view: &View<'_>, ordinal: u32) -> Verdict {
    let o = view.observed;
    let Some(pvc) = o.pvcs.get(&ordinal) else { return Verdict::Idle };
    let report = o.reports.get(&ordinal);
    let member = report.map(|r| r.member).or(pvc.member);
    // A disk of the log before a recovery is kept beside the one that its pod gets.
    if member.is_some_and(|m| view.configured(m)) || view.former_log(ordinal).is_some() {
        return Verdict::Idle;
    }
    let declared = member.is_some_and(|member| o.replace.contains(&member));
    let fenced = report.is_some_and(|r| matches!(r.state, MemberState::Fenced(_)));
    // A retained disk that no node can use any more would keep its ordinal from ever having a member again.
    let kept = pvc.retired.is_some() && !declared && !given_up(view, ordinal, member);
    let silent = report.is_none() && view.may_hold(ordinal).is_none();
    // A person has deleted the PVC of a disk that belongs to another log. It goes once no pod uses it.
    let foreign = pvc.deleting && report.is_some_and(|r| r.cluster.is_some() && r.cluster != view.cluster);
    let goes = match member.filter(|m| view.was_removed(*m)) {
        Some(member) => {
            view.retired(member) && (fenced || silent || (report.is_some() && (declared || pvc.deleting)))
        }
        // The disk never belonged to a member. It is deleted only if no member can use it.
        None if mutant!(StillbornKept) => false,
        None => fenced || (silent && (declared || pvc.deleting || given_up(view, ordinal, member))),
    };
    if !foreign && (kept || !goes) {
        return Verdict::Idle;
    }
    if !pvc.deleting {
        let (uid, version) = (pvc.uid.clone(), pvc.version.clone());
        return Verdict::step(Step::DeleteClaim { ordinal, uid, version }, KIND, ordinal);
    }
    match o.pods.get(&ordinal) {
        // A pod that is not scheduled to a node does not use its PVC.
        Some(pod) if pod.node.is_some() && (!pod.deleting || report.is_none()) => {
            // Force the deletion only if its end could not be observed: its member is already removed.
            let force = report.is_none();
            Verdict::step(Step::DeletePod { ordinal, uid: pod.uid.clone(), force }, KIND, ordinal)
        }
        _ => {
            let why = format!("the old claim {} goes", view.desired.name.pvc(ordinal));
            Verdict::wait(GateKind::ClaimTerminating, why, KIND, ordinal)
        }
    }
}

/// Why a member must be replaced. Members that no longer participate are replaced first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// Its disk is empty or rolled back, or no node can use it any more.
    Gone,
    /// A person declared it lost.
    Declared,
    /// Its PVC is being deleted, so that the disk is lost with the pod.
    Going,
}

/// The configured members that will not recover by themselves, each with the reason and its ordinal.
/// The leader comes last.
fn lost(view: &View<'_>) -> Vec<(Cause, MemberId, u32)> {
    let leader = view.leader.map(|(_, r)| r.member);
    let members = view.config.map(|c| c.members.as_slice()).unwrap_or_default();
    let found = members.iter().filter_map(|m| {
        let ordinal = *view.member_ordinals.get(&m.member)?;
        let cause = cause(view, m.member, ordinal)?;
        Some((cause, leader == Some(m.member), ordinal, m.member))
    });
    let ordered: BTreeSet<_> = found.collect();
    ordered.into_iter().map(|(cause, _, ordinal, member)| (cause, member, ordinal)).collect()
}

fn cause(view: &View<'_>, member: MemberId, ordinal: u32) -> Option<Cause> {
    let o = view.observed;
    let report = o.reports.get(&ordinal);
    let answers = report.is_some_and(|r| r.member == member);
    let fenced = report.is_some_and(|r| r.member == member && matches!(r.state, MemberState::Fenced(_)))
        && !mutant!(FencedKept);
    // The ordinal reports another disk, either unused or of another member: the old one is gone.
    let other = |r: &Report| {
        matches!(r.state, MemberState::Uninitialized | MemberState::Joining) || view.configured(r.member)
    };
    let emptied = !answers && report.is_some_and(other) && is_nowhere(view, member);
    // The PVC is gone, and its successor may never get a volume. Removing a voter helps only if a learner takes its vote.
    let has_no_volume = ordinal < view.size()
        && o.pvcs.get(&ordinal).is_none_or(|c| c.volume.is_none() && c.member.is_none());
    let is_replaceable = || {
        let is_elsewhere = o.pvcs.keys().any(|other| view.may_be_at(member, *other));
        view.voters().contains(&member)
            && view.silent(member)
            && !is_elsewhere
            && spare_learners(view).next().is_some()
    };
    if fenced || emptied || stranded(view, member, ordinal) || (has_no_volume && is_replaceable()) {
        return Some(Cause::Gone);
    }
    if o.replace.contains(&member) && !mutant!(DeclaredForgotten) {
        return Some(Cause::Declared);
    }
    // A member that is about to leave needs no new disk; until it does, it may hold the last complete copy.
    let stays = ordinal < view.desired.replicas;
    // The PVC may be that of the previous member, or its volume may belong to another ordinal.
    let own = |c: &&PvcFacts| c.member == Some(member) && !c.has_old_marks || mutant!(GoingTakenByItsPod);
    let pvc = o.pvcs.get(&ordinal).filter(own)?;
    (stays && pvc.deleting && pvc.retired.is_none()).then_some(Cause::Going)
}

/// Whether no pod can run the member: none reports its id, and no silent pod can have its disk.
fn is_nowhere(view: &View<'_>, member: MemberId) -> bool {
    let elsewhere = |ordinal| view.may_be_at(member, ordinal) && !given_up(view, ordinal, None);
    mutant!(SwapTakenForLoss) || (view.silent(member) && !(0..view.size()).any(elsewhere))
}

/// Whether no node has been able to use the member's volume for longer than `replaceLost.after`.
fn stranded(view: &View<'_>, member: MemberId, ordinal: u32) -> bool {
    view.silent(member) && given_up(view, ordinal, Some(member))
}

/// The same for the volume of a silent pod.
fn given_up(view: &View<'_>, ordinal: u32, member: Option<MemberId>) -> bool {
    if view.desired.spec.storage.replace_lost.policy != ReplacePolicy::NodeGone
        || !view.stranded(ordinal, member)
    {
        return false;
    }
    let after = if mutant!(GivenUpAtOnce) { 0 } else { i128::from(view.desired.replace_after_ms) };
    // While no operator ran, the node may have come back, and have gone again.
    let seen = |since: Timestamp| since.max(view.observed.watched_since);
    view.stranded_since(ordinal, member)
        .is_some_and(|since| view.observed.now.duration_since(seen(since)).as_millis() >= after)
}
