//! Phase 10: restarts pods with an older revision, one at a time, through the eviction API; the leader comes last, after it
//! has transferred leadership. docs: operator-rules.md, rule 9.

use crate::crd::OperationType;
use crate::model::names::MemberId;
use crate::model::observation::{ObservedPod, Obstacle, Write};
use crate::validate::Part;

use super::view::unreachable_reason;
use super::{BlockerKind, Decision, Operation, Step, View, scale_up};

/// The next pod to restart.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let kind = OperationType::Roll;
    // The operator cannot write the template now, and someone else may have changed the
    // current one. docs: decisions/0045.
    let rejected = view.observed.template_rejected;
    let is_frozen = view.observed.awaits_rollout_slot || rejected || view.desired.is_invalid(Part::Template);
    if is_frozen && !mutant!(ManualTemplateRolledOut) {
        return Decision::Idle;
    }
    let mut outdated = Vec::new();
    for (ordinal, pod) in &view.observed.pods {
        // A terminating pod returns with the newest revision, if at all. An unreachable node may keep it terminating.
        if pod.deleting && !view.members_at(*ordinal).iter().any(|m| view.voters().contains(m)) {
            continue;
        }
        match view.is_outdated(*ordinal) {
            None => {
                let why = "the StatefulSet controller has not processed the new template yet";
                return Decision::wait(BlockerKind::RevisionUnknown, why, kind, None);
            }
            Some(true) => outdated.push((*ordinal, pod)),
            Some(false) if view.resize_needs_restart(*ordinal) => outdated.push((*ordinal, pod)),
            Some(false) => {}
        }
    }
    if outdated.is_empty() {
        return Decision::Idle;
    }
    // With one or two voters, appends stop during a restart. So a pending scale-up comes first.
    let voters = view.voters().len();
    if voters < 3 && usize::try_from(view.desired.voters()).is_ok_and(|wanted| wanted > voters) {
        match view.wait_if_rejected(scale_up::decide(view)) {
            Decision::Idle => {}
            Decision::Wait(..) if view.is_rejected(Write::Size) => {}
            // The new pods cannot start. A roll that has begun for that reason continues.
            Decision::Wait(_, operation) if view.is_overdue(operation.as_ref()) || has_roll_started(view) => {
            }
            other => return other,
        }
    }
    let (blocked, outdated): (Vec<_>, Vec<_>) = outdated
        .into_iter()
        .partition(|(_, pod)| pod.obstacle.is_some() && pod.node.is_some() && !mutant!(CordonIgnored));
    // A bad template may keep the operator from a voter that the leader reports as healthy, so that pod restarts first. It
    // may also be hung, so no other pod may restart.
    let unreachable_voter = outdated.iter().find(|(ordinal, _)| is_healthy_but_unreachable(view, *ordinal));
    if let Some(blocker) = wait_for_other_pods(view, unreachable_voter.map(|(ordinal, _)| *ordinal))
        .filter(|_| !mutant!(RestartIgnoresQuorum))
    {
        return blocker;
    }
    if let Some((ordinal, pod)) = unreachable_voter {
        return restart(view, *ordinal, pod);
    }
    let leader = view.leader.map(|(ordinal, _)| ordinal);
    // Pods that are not ready come first, even the leader's: the budget counts such a pod as down, and would
    // not let any other go. Then comes the highest ordinal, as in a StatefulSet, and the leader last.
    let follows = |(o, _): &&(u32, &ObservedPod)| Some(*o) != leader;
    let unready = || outdated.iter().rev().filter(|(_, p)| !p.ready && !mutant!(UnreadyPodsRolledLast));
    let next = unready().find(follows).or(unready().next());
    let next = next.or(outdated.iter().rev().find(follows)).or(outdated.last());
    // For the same reason, ready pods wait for a skipped one that is not ready.
    let next = next.filter(|(_, pod)| !pod.ready || blocked.iter().all(|(_, skipped)| skipped.ready));
    match (next, blocked.iter().min_by_key(|(_, pod)| pod.ready)) {
        (Some((ordinal, pod)), _) => restart(view, *ordinal, pod),
        (None, Some((ordinal, ObservedPod { obstacle: Some(obstacle), .. }))) => {
            wait_for_node(view, *ordinal, obstacle)
        }
        (None, _) => Decision::Idle,
    }
}

/// Waits with a restart after which the pod could not be scheduled.
fn wait_for_node(view: &View<'_>, ordinal: u32, obstacle: &Obstacle) -> Decision {
    let why = format!(
        "{} would not come back from a restart: {obstacle}, and no other can use its volume; {}",
        view.desired.name.pod(ordinal),
        obstacle.advice()
    );
    Decision::wait(BlockerKind::RestartBlocked, why, OperationType::Roll, ordinal)
}

/// Restarts a pod, after transferring leadership away from it, unless that would cost the quorum or the disk.
fn restart(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> Decision {
    let kind = OperationType::Roll;
    let leader = view.leader.map(|(ordinal, _)| ordinal);
    let voters = view.voters().len();
    // Only the disk of a configured member is needed.
    let needed = !view.members_at(ordinal).is_empty() || view.possible_member_at(ordinal).is_some();
    if view.is_pvc_terminating(ordinal) && needed && !mutant!(RestartWithTerminatingPvc) {
        let pvc = view.desired.name.pvc(ordinal);
        let why = format!("PVC {pvc} is being deleted: a restart would destroy its data");
        return Decision::wait(BlockerKind::PvcTerminating, why, kind, ordinal);
    }
    let member = view.observed.reports.get(&ordinal).map(|r| r.member);
    let member = member.or_else(|| view.members_at(ordinal).first().copied());
    let votes = member.is_some_and(|m| view.voters().contains(&m));
    if let (Some(member), true) = (member, votes && voters > 2)
        && !view.has_quorum_while_down(member)
        && !mutant!(RestartIgnoresQuorum)
    {
        let why = format!(
            "while {} restarts the other voters would not be a quorum",
            view.desired.name.pod(ordinal)
        );
        return Decision::wait(BlockerKind::QuorumAtRisk, why, kind, ordinal);
    }
    if Some(ordinal) == leader && voters > 1 && !mutant!(LeaderEvictedWithoutTransfer) {
        return match (view.next_leader(ordinal), view.cluster) {
            (Some((to, member)), Some(cluster)) => {
                Decision::step(Step::TransferLeader { from: ordinal, to, member, cluster }, kind, ordinal)
            }
            _ => Decision::wait(
                BlockerKind::NoSuccessor,
                format!("{} leads and no other voter has caught up", view.desired.name.pod(ordinal)),
                kind,
                ordinal,
            ),
        };
    }
    let uid = pod.uid.clone();
    if !pod.ready {
        // The member participates, but its application does not run. If every pod has the same problem, the
        // budget would reject each eviction, and a corrected template could never be rolled out. The budget
        // already counts this pod as down, and the quorum was checked above.
        return Decision::step(Step::DeletePod { ordinal, uid, force: false }, kind, ordinal);
    }
    // A budget may never allow the eviction. docs: operator-rules.md, rule 12.
    let operation = Operation { kind, ordinal: Some(ordinal) };
    if view.is_overdue(Some(&operation))
        && let Decision::Do(step, _) = view.wait_if_rejected(scale_up::decide(view))
    {
        return Decision::Do(step, operation);
    }
    Decision::Do(Step::Evict { ordinal, uid }, operation)
}

fn has_roll_started(view: &View<'_>) -> bool {
    let running = view.running_operation();
    running.is_some_and(|running| running.kind == OperationType::Roll && running.ordinal.is_some())
}

/// Whether a voter is unreachable for the operator, but healthy according to the leader.
fn is_healthy_but_unreachable(view: &View<'_>, ordinal: u32) -> bool {
    let members = view.members_at(ordinal);
    let works = |member: &MemberId| view.voters().contains(member) && view.is_healthy(*member);
    !view.observed.reports.contains_key(&ordinal) && !members.is_empty() && members.iter().all(works)
}

/// Before the next pod is restarted, every voter must participate and be caught up, and every pod with the
/// new revision must have been ready for a while, so that a bad revision stops at its first pod. Members
/// without a vote do not delay this, and a pod that no node can run says nothing about its revision.
/// docs: operator-rules.md, rule 9.
fn wait_for_other_pods(view: &View<'_>, unreachable_voter: Option<u32>) -> Option<Decision> {
    let kind = OperationType::Roll;
    let wait = |blocker, why: String, ordinal| Some(Decision::wait(blocker, why, kind, ordinal));
    for ordinal in 0..view.size() {
        let name = view.desired.name.pod(ordinal);
        let votes = view.members_at(ordinal).iter().any(|m| view.voters().contains(m));
        let Some(pod) = view.observed.pods.get(&ordinal).filter(|p| !p.deleting) else {
            if votes {
                return wait(BlockerKind::PodsStarting, unreachable_reason(view, ordinal), ordinal);
            }
            continue;
        };
        match view.observed.reports.get(&ordinal) {
            None if unreachable_voter == Some(ordinal) => {}
            None if votes => {
                return wait(BlockerKind::MembersNotReady, unreachable_reason(view, ordinal), ordinal);
            }
            Some(report) if votes && !(report.ready && view.is_caught_up(report.member)) => {
                let why = if report.reason.is_empty() { "it is catching up" } else { &report.reason };
                return wait(BlockerKind::MembersNotReady, format!("{name}: {why}"), ordinal);
            }
            _ => {}
        }
        if view.is_canary(ordinal) {
            let why = pod.failure.as_ref().map_or("it has not been ready for long enough", |t| &t.message);
            let blocker = match view.has_failing_application(ordinal) {
                true => BlockerKind::ApplicationNotReady,
                false => BlockerKind::MembersNotReady,
            };
            return wait(blocker, format!("{name}: {why}"), ordinal);
        }
    }
    None
}
