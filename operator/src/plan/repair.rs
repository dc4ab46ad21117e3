//! Phase 6: restarts broken pods when that loses nothing, even without a quorum. docs: operator-rules.md, rules 8 and 9.

use std::collections::BTreeSet;

use crate::crd::OperationType;
use crate::model::observation::{MemberState, ObservedPod, Report};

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
        let is_active_member = is_participating(view, *ordinal) && !mutant!(ActiveMembersPodDeleted);
        // A pod may never start, for instance if a Secret in its template is missing.
        let old = |since| view.observed.now.duration_since(since).as_secs() > START_TIMEOUT_SECONDS;
        let never_started = pod.node.is_some() && !pod.has_started && pod.created.is_some_and(old);
        let broken = pod.failure.is_some() || never_started || view.observed.disk_full.contains(ordinal);
        // A partition may heal by itself, which is better than a pod that cannot be scheduled again.
        let is_cut_off = view.observed.partitioned.contains(&pod.uid) && pod.obstacle.is_none();
        let stuck = broken && !is_active_member || is_cut_off;
        // A roll would restart it too, but waits for this pod and for a quorum.
        let needs_newest = view.needs_restart(*ordinal) && !view.keeps_last_good_revision(pod);
        let needs_last_good = pod.created.is_some_and(old) && view.should_revert_canary(*ordinal);
        let due = stuck && !pod.deleting && (needs_newest || needs_last_good);
        let abandoned = should_force_delete(view, *ordinal, pod);
        if due || abandoned {
            let step = Step::DeletePod { ordinal: *ordinal, uid: pod.uid.clone(), force: abandoned };
            let decision = view.wait_if_rejected(Decision::step(step, OperationType::Repair, *ordinal));
            if !decision.is_rejected() {
                return decision;
            }
        }
    }
    Decision::Idle
}

/// UIDs of the pods whose members run but follow no leader, although there is one. Their template may have partitioned them,
/// for instance by a label that a NetworkPolicy selects. Without a leader, a restart would only delay the election; then
/// pods count only once all have finished recovery, since they may be partitioned from each other.
pub(crate) fn partitioned_pods(view: &View<'_>) -> BTreeSet<String> {
    let follows_no_leader = |ordinal: &u32| {
        let leads = view.leader.is_some();
        let connected = leads && view.members_at(*ordinal).iter().any(|m| view.connected.contains(m));
        !connected && view.observed.reports.get(ordinal).is_none_or(|report| report.leader.is_none())
    };
    let waits = |ordinal: u32| {
        let reads = |report: &Report| report.state == MemberState::Recovering;
        view.observed.pods.get(&ordinal).is_some_and(|pod| pod.sidecar_unready)
            && !view.observed.reports.get(&ordinal).is_some_and(reads)
    };
    let counts = view.leader.is_some() || (0..view.size()).all(waits);
    let sidecar_unready = view.observed.pods.iter().filter(|(_, pod)| pod.sidecar_unready && counts);
    sidecar_unready
        .filter(|(ordinal, _)| follows_no_leader(ordinal))
        .map(|(_, pod)| pod.uid.clone())
        .collect()
}

/// Whether the member at an ordinal is active according to itself, to the leader, or, if it is unreachable, to its kubelet.
/// Any of these is enough to keep its pod.
fn is_participating(view: &View<'_>, ordinal: u32) -> bool {
    let reports_active = match view.observed.reports.get(&ordinal) {
        Some(report) => report.state == MemberState::Active,
        None => {
            view.observed.pods.get(&ordinal).is_some_and(|pod| pod.sidecar_ready)
                && !mutant!(UnreachableConsideredBroken)
        }
    };
    reports_active || view.members_at(ordinal).iter().any(|m| view.live.contains(m))
}

/// Whether a pod should be force-deleted: it is unreachable, its node is gone or out of service, and other nodes can use its
/// volume.
fn should_force_delete(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    let (Some(nodes), Some(node)) = (&view.observed.nodes, &pod.node) else { return false };
    let gone = nodes.get(node).is_none_or(|n| n.out_of_service && pod.deleting)
        || mutant!(PodForceDeletedOnLiveNode);
    let connected = view.observed.reports.contains_key(&ordinal)
        || view.members_at(ordinal).iter().any(|m| view.live.contains(m));
    let usable = view.observed.pvcs.get(&ordinal).is_some_and(|c| !c.stranded);
    gone && !connected && usable
}
