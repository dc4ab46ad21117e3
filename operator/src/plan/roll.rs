//! Phase 10: restarts pods with an older revision, one at a time, through the eviction API; the leader comes last, after it
//! has transferred leadership. docs: design/operator-rules.md, rule 9.

use std::cmp::Reverse;

use crate::crd::OperationType;
use crate::model::names::MemberId;
use crate::model::observation::{ObservedPod, Obstacle, Write};
use crate::model::sites::PodRef;
use crate::validate::Part;

use super::view::unreachable_reason;
use super::{BlockerKind, Decision, Operation, Step, View, scale_up, sites};

/// The next pod to restart.
pub(super) fn decide(view: &View<'_>) -> Decision {
    // The operator cannot write the template now, and someone else may have changed the
    // current one. docs: design/operator-rules.md, "Rollouts".
    let is_frozen = view.observed.awaits_rollout_slot
        || view.observed.template_rejected
        || view.desired.awaits_claims
        || view.desired.is_invalid(Part::Template);
    inject!(ManualTemplateRolledOut, is_frozen = false);
    if is_frozen {
        return Decision::Idle;
    }
    let Some(outdated) = pods_to_restart(view) else {
        let why = "the StatefulSet controller has not processed the new template yet";
        return Decision::wait(BlockerKind::RevisionUnknown, why, OperationType::Roll, None);
    };
    if outdated.is_empty() {
        return Decision::Idle;
    }
    if let Some(decision) = scale_up_first(view) {
        return decision;
    }
    if let Some(waiting) = sites::wait_for_other_sites(view) {
        return waiting;
    }
    if let Some(decision) = restart_for_claim(view) {
        return decision;
    }
    let (blocked, restartable): (Vec<_>, Vec<_>) =
        outdated.into_iter().partition(|(_, pod)| would_lose_its_node(pod));
    // A bad template may keep the operator from a voter that the leader reports as healthy, or keep a voter from catching up, so
    // that pod restarts first. It may also be hung, so no other pod may restart.
    let impaired_voter = restartable.iter().find(|(ordinal, pod)| {
        is_healthy_but_unreachable(view, *ordinal) || lags_with_abandoned_revision(view, *ordinal, pod)
    });
    if let Some(waiting) = wait_for_other_pods(view, impaired_voter.map(|(ordinal, _)| *ordinal)) {
        return waiting;
    }
    if let Some((ordinal, pod)) = impaired_voter {
        return restart(view, *ordinal, pod);
    }
    // Pods that are not ready come first, even the leader's: the budget counts such a pod as down, and would
    // not let any other go. Then come the followers, from the highest ordinal down as in a StatefulSet.
    let next = restartable.iter().min_by_key(|(ordinal, pod)| {
        let is_ready = pod.ready;
        inject!(UnreadyPodsRolledLast, is_ready = true);
        (is_ready, view.is_leader_at(*ordinal), Reverse(*ordinal))
    });
    // For the same reason, ready pods wait for a blocked one that is not ready.
    let are_blocked_pods_ready = blocked.iter().all(|(_, pod)| pod.ready);
    if let Some((ordinal, pod)) = next
        && (!pod.ready || are_blocked_pods_ready)
    {
        return restart(view, *ordinal, pod);
    }
    match blocked.iter().min_by_key(|(_, pod)| pod.ready) {
        Some((ordinal, ObservedPod { obstacle: Some(obstacle), .. })) => {
            wait_for_node(view, *ordinal, obstacle)
        }
        _ => Decision::Idle,
    }
}

/// The pods that need a restart, with their ordinals; `None` while the newest revision is not known.
fn pods_to_restart<'a>(view: &View<'a>) -> Option<Vec<(u32, &'a ObservedPod)>> {
    let mut pods = Vec::new();
    for (&ordinal, pod) in &view.observed.pods {
        // A terminating pod returns with the newest revision, if at all. An unreachable node may keep it terminating.
        if pod.deleting && !view.has_voter_at(ordinal) {
            continue;
        }
        if view.is_outdated(ordinal)? || view.needs_restart(ordinal) {
            pods.push((ordinal, pod));
        }
    }
    Some(pods)
}

/// Restarts the pods that lack a new claim from the lowest ordinal up, because each keeps Kubernetes from creating those above it.
fn restart_for_claim(view: &View<'_>) -> Option<Decision> {
    let ordinal = view.first_pod_without_claim()?;
    inject!(ClaimsRolledFromTheTop, return None);
    let pod = view.observed.pods.get(&ordinal)?;
    if let Some(obstacle) = pod.obstacle.as_ref().filter(|_| would_lose_its_node(pod)) {
        return Some(wait_for_node(view, ordinal, obstacle));
    }
    // A higher pod that is missing returns only after this restart, so there is nothing to wait for.
    let blocks_creation =
        view.is_pod_creation_failing() && (0..ordinal).all(|lower| view.staying_pod(lower).is_some());
    let waiting = if blocks_creation { None } else { wait_for_other_pods(view, None) };
    Some(waiting.unwrap_or_else(|| restart(view, ordinal, pod)))
}

/// With one or two voters, appends stop during a restart. So a pending scale-up comes first, unless it is stuck.
fn scale_up_first(view: &View<'_>) -> Option<Decision> {
    if view.voters().len() >= 3 || view.has_all_voters() {
        return None;
    }
    match view.wait_if_rejected(scale_up::decide(view)) {
        Decision::Idle => None,
        Decision::Wait(..) if view.is_rejected(Write::Size) => None,
        // The new pods cannot start. A roll that has begun for that reason continues.
        Decision::Wait(_, operation) if view.is_overdue(operation.as_ref()) || has_roll_started(view) => None,
        other => Some(other),
    }
}

/// Whether a pod has a node now, and would get none after a restart.
fn would_lose_its_node(pod: &ObservedPod) -> bool {
    inject!(CordonIgnored, return false);
    pod.node.is_some() && pod.obstacle.is_some()
}

/// Whether a restart would stop appends, although waiting could avoid that.
fn would_cost_quorum(view: &View<'_>, ordinal: u32) -> bool {
    inject!(RestartIgnoresQuorum, return false);
    // With one or two voters every restart does, so there is nothing to wait for.
    if view.voters().len() <= 2 {
        return false;
    }
    let member = match view.observed.reports.get(&ordinal) {
        Some(report) => Some(report.member),
        None => view.members_at(ordinal).first().copied(),
    };
    member.is_some_and(|member| view.is_voter(member) && !view.has_quorum_while_down(member))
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
    debug_assert!(view.needs_restart(ordinal));
    // Only the disk of a configured member is needed.
    let is_disk_needed = !view.members_at(ordinal).is_empty() || view.possible_member_at(ordinal).is_some();
    inject!(RestartWithTerminatingPvc, is_disk_needed = false);
    if view.is_pvc_terminating(ordinal) && is_disk_needed {
        let pvc = view.desired.name.pvc(ordinal);
        let why = format!("PVC {pvc} is being deleted: a restart would destroy its data");
        return Decision::wait(BlockerKind::PvcTerminating, why, kind, ordinal);
    }
    if would_cost_quorum(view, ordinal) {
        let why = format!(
            "while {} restarts the other voters would not be a quorum",
            view.desired.name.pod(ordinal)
        );
        return Decision::wait(BlockerKind::QuorumAtRisk, why, kind, ordinal);
    }
    let needs_transfer = view.is_leader_at(ordinal) && view.voters().len() > 1;
    inject!(LeaderEvictedWithoutTransfer, needs_transfer = false);
    if needs_transfer {
        let from = PodRef::Own(ordinal);
        return match (view.next_leader(from), view.cluster) {
            (Some((to, member)), Some(cluster)) => {
                Decision::step(Step::TransferLeader { from, to, member, cluster }, kind, ordinal)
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
    // A budget may never allow the eviction. docs: design/operator-rules.md, rule 12.
    let operation = Operation { kind, ordinal: Some(ordinal) };
    if view.is_overdue(Some(&operation))
        && let Decision::Do(step, _) = view.wait_if_rejected(scale_up::decide(view))
    {
        return Decision::Do(step, operation);
    }
    Decision::Do(Step::Evict { ordinal, uid }, operation)
}

fn has_roll_started(view: &View<'_>) -> bool {
    matches!(view.running_operation(), Some(Operation { kind: OperationType::Roll, ordinal: Some(_) }))
}

/// Whether a voter is unreachable for the operator, but healthy according to the leader.
fn is_healthy_but_unreachable(view: &View<'_>, ordinal: u32) -> bool {
    let members = view.members_at(ordinal);
    let works = |member: &MemberId| view.is_voter(*member) && view.is_healthy(*member);
    !view.observed.reports.contains_key(&ordinal) && !members.is_empty() && members.iter().all(works)
}

/// Whether an outdated pod has a revision that never proved to work, and a voter that is active but not caught up.
fn lags_with_abandoned_revision(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    let is_last_good = view.observed.set.as_ref().is_none_or(|set| set.current_revision == pod.revision);
    let lags = |member| view.is_voter(member) && view.is_participating(member) && !view.is_caught_up(member);
    !is_last_good
        && view.is_outdated(ordinal) == Some(true)
        && view.observed.reports.get(&ordinal).is_some_and(|report| lags(report.member))
}

/// Before the next pod is restarted, every voter must participate and be caught up, and every pod with the
/// new revision must have been ready for a while, so that a bad revision stops at its first pod. Members
/// without a vote do not delay this, and a pod that no node can run says nothing about its revision.
/// docs: design/operator-rules.md, rule 9.
fn wait_for_other_pods(view: &View<'_>, impaired_voter: Option<u32>) -> Option<Decision> {
    inject!(RestartIgnoresQuorum, return None);
    let kind = OperationType::Roll;
    let wait = |blocker, why: String, ordinal| Some(Decision::wait(blocker, why, kind, ordinal));
    for ordinal in 0..view.size() {
        let name = view.desired.name.pod(ordinal);
        let votes = view.has_voter_at(ordinal);
        let Some(pod) = view.staying_pod(ordinal) else {
            if votes {
                return wait(BlockerKind::PodsStarting, unreachable_reason(view, ordinal), ordinal);
            }
            continue;
        };
        match view.observed.reports.get(&ordinal) {
            _ if impaired_voter == Some(ordinal) => {}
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
            let why = match &pod.failure {
                Some(failure) => failure.message.as_str(),
                None => "it has not been ready for long enough",
            };
            let blocker = match view.has_failing_application(ordinal) {
                true => BlockerKind::ApplicationNotReady,
                false => BlockerKind::MembersNotReady,
            };
            return wait(blocker, format!("{name}: {why}"), ordinal);
        }
    }
    None
}
