//! Phase 6: restarts broken pods when that loses nothing, even without a quorum. docs: design/operator-rules.md, rules 8 and 9.

use std::collections::BTreeSet;

use crate::crd::OperationType;
use crate::model::observation::ObservedPod;
use crate::model::report::MemberState;

use super::{Decision, Step, View};

/// Seconds after which a container should have run in a new pod.
const START_TIMEOUT_SECONDS: i64 = 60;

/// Deletes the first pod that is broken, has no active member, and is due for a restart; or the first pod whose node is gone
/// and whose volume other nodes can use, so that it returns elsewhere as the same member.
pub(super) fn decide(view: &View<'_>) -> Decision {
    for (ordinal, pod) in &view.observed.pods {
        // The disk is deleted with the pod: the member is replaced, or a user has to act.
        if view.is_pvc_terminating(*ordinal) {
            continue;
        }
        let force = should_force_delete(view, *ordinal, pod);
        let should_restart =
            !pod.deleting && is_stuck(view, *ordinal, pod) && may_restart_help(view, *ordinal, pod);
        if !should_restart && !force {
            continue;
        }
        let step = Step::DeletePod { ordinal: *ordinal, uid: pod.uid.clone(), force };
        let decision = view.wait_if_rejected(Decision::step(step, OperationType::Repair, *ordinal));
        if !decision.is_rejected() {
            return decision;
        }
    }
    Decision::Idle
}

fn is_past_start_timeout(view: &View<'_>, pod: &ObservedPod) -> bool {
    let Some(created) = pod.created else { return false };
    view.observed.now.duration_since(created).as_secs() > START_TIMEOUT_SECONDS
}

/// Whether a pod contributes nothing to the log, so that its restart cannot cost the quorum.
fn is_stuck(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    // A partition may heal by itself, which is better than a pod that cannot be scheduled again.
    if view.observed.partitioned.contains(&pod.uid) && pod.obstacle.is_none() {
        return true;
    }
    // A pod may never start, for instance if a Secret in its template is missing.
    let has_never_started = pod.node.is_some() && !pod.has_started && is_past_start_timeout(view, pod);
    let is_broken = pod.failure.is_some() || has_never_started || view.observed.disk_full.contains(&ordinal);
    inject!(ActiveMembersPodDeleted, return is_broken);
    // The failure may be that of the application, beside a member that votes.
    is_broken && !is_participating(view, ordinal)
}

/// Whether a pod would come back with another revision, or with a larger file system.
fn may_restart_help(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    // A roll would restart it too, but waits for this pod and for a quorum.
    let needs_newest = view.needs_restart(ordinal) && !view.keeps_last_good_revision(pod);
    let needs_last_good = is_past_start_timeout(view, pod) && view.should_revert_canary(ordinal);
    needs_newest || needs_last_good
}

/// UIDs of the pods whose members run but follow no leader, although there is one. Their template may have partitioned them,
/// for instance by a label that a NetworkPolicy selects. Without a leader, a restart would only delay the election; then
/// pods count only once all have finished recovery, since they may be partitioned from each other.
pub(crate) fn partitioned_pods(view: &View<'_>) -> BTreeSet<String> {
    let observed = view.observed;
    let has_leader = view.leader.is_some();
    let awaits_leader = |ordinal: u32| {
        let is_recovering =
            observed.reports.get(&ordinal).is_some_and(|report| report.state == MemberState::Recovering);
        !is_recovering && observed.pods.get(&ordinal).is_some_and(|pod| pod.sidecar_unready)
    };
    if !has_leader && !(0..view.size()).all(awaits_leader) {
        return BTreeSet::new();
    }
    let mut partitioned = BTreeSet::new();
    for (ordinal, pod) in &observed.pods {
        // Either side's word is enough to show that the link works.
        let is_seen_by_leader =
            has_leader && view.members_at(*ordinal).iter().any(|member| view.connected.contains(member));
        let sees_leader = observed.reports.get(ordinal).is_some_and(|report| report.leader.is_some());
        if pod.sidecar_unready && !is_seen_by_leader && !sees_leader {
            partitioned.insert(pod.uid.clone());
        }
    }
    partitioned
}

/// Whether the member at an ordinal is active according to itself, to the leader, or, if it is unreachable, to its kubelet.
/// Any of these is enough to keep its pod.
fn is_participating(view: &View<'_>, ordinal: u32) -> bool {
    if view.has_live_member_at(ordinal) {
        return true;
    }
    if let Some(report) = view.observed.reports.get(&ordinal) {
        return report.state == MemberState::Active;
    }
    inject!(UnreachableConsideredBroken, return false);
    view.observed.pods.get(&ordinal).is_some_and(|pod| pod.sidecar_ready)
}

/// Whether a pod should be force-deleted: it is unreachable, its node is gone or out of service, and other nodes can use its
/// volume.
fn should_force_delete(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    let (Some(nodes), Some(node)) = (&view.observed.nodes, &pod.node) else { return false };
    // A forced deletion does not stop the process. On a node that still runs, two processes would be the same member.
    let is_node_gone = nodes.get(node).is_none_or(|node| node.out_of_service && pod.deleting);
    inject!(PodForceDeletedOnLiveNode, is_node_gone = true);
    let is_running = view.observed.reports.contains_key(&ordinal) || view.has_live_member_at(ordinal);
    let can_volume_move = view.observed.pvcs.get(&ordinal).is_some_and(|pvc| !pvc.stranded);
    is_node_gone && !is_running && can_volume_move
}
