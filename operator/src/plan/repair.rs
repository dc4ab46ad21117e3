//! Class 6: pods that do not work and whose restart loses nothing, even without a quorum. docs:
//! operator-rules.md, rules 8 and 9.

use std::collections::BTreeSet;

use crate::crd::OperationType;
use crate::model::observed::{MemberState, PodFacts, Report};

use super::{Step, Verdict, View};

/// Seconds after which a container should have run in a new pod.
const STARTS: i64 = 60;

/// Deletes the first pod that has a problem and whose member takes no part, if it is outdated or its file system grows only
/// with a restart; or the first pod whose node is gone and whose volume other nodes can use: it returns elsewhere as the same
/// member.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    for (ordinal, pod) in &view.observed.pods {
        // The disk is deleted with the pod: the member is replaced, or a person has to act.
        if view.is_pvc_terminating(*ordinal) {
            continue;
        }
        let part = is_participating(view, *ordinal) && !mutant!(BrokenThoughVoting);
        // A pod may never begin, for instance since a Secret that its template names is missing.
        let old = |since| view.observed.now.duration_since(since).as_secs() > STARTS;
        let idle = pod.node.is_some() && !pod.began && pod.created.is_some_and(old);
        let broken = pod.trouble.is_some() || idle || view.observed.without_space.contains(ordinal);
        // A partition may heal by itself, which is better than a pod that cannot be scheduled again.
        let is_cut_off = view.observed.cut_off.contains(&pod.uid) && pod.obstacle.is_none();
        let stuck = broken && !part || is_cut_off;
        // A roll would do both, but it waits for this pod, and for a quorum.
        let due = stuck && !pod.deleting && view.needs_restart(*ordinal);
        let abandoned = abandoned(view, *ordinal, pod);
        if due || abandoned {
            let step = Step::DeletePod { ordinal: *ordinal, uid: pod.uid.clone(), force: abandoned };
            let verdict = view.unless_rejected(Verdict::step(step, OperationType::Repair, *ordinal));
            if !verdict.is_rejected() {
                return verdict;
            }
        }
    }
    Verdict::Idle
}

/// UIDs of the pods whose members run, and follow no leader although there is one. Their template may have cut them off, for
/// instance by a label that a NetworkPolicy selects. Without a leader no member can participate, and a restart would only delay
/// the next one, unless all have started and read their disks: then they may be cut off from each other.
pub(crate) fn cut_off(view: &View<'_>) -> BTreeSet<String> {
    let alone = |ordinal: &u32| {
        let leads = view.leader.is_some();
        let heard = leads && view.members_at(*ordinal).iter().any(|m| view.heard.contains(m));
        !heard && view.observed.reports.get(ordinal).is_none_or(|report| report.leader.is_none())
    };
    let waits = |ordinal: u32| {
        let reads = |report: &Report| report.state == MemberState::Recovering;
        view.observed.pods.get(&ordinal).is_some_and(|pod| pod.idle)
            && !view.observed.reports.get(&ordinal).is_some_and(reads)
    };
    let counts = view.leader.is_some() || (0..view.size()).all(waits);
    let idle = view.observed.pods.iter().filter(|(_, pod)| pod.idle && counts);
    idle.filter(|(ordinal, _)| alone(ordinal)).map(|(_, pod)| pod.uid.clone()).collect()
}

/// Whether the member at an ordinal participates, according to itself or to the leader, or, if the operator cannot reach
/// it, to its kubelet: each is enough to keep its pod.
fn is_participating(view: &View<'_>, ordinal: u32) -> bool {
    let says_so = match view.observed.reports.get(&ordinal) {
        Some(report) => report.state == MemberState::Active,
        None => view.observed.pods.get(&ordinal).is_some_and(|pod| pod.serving) && !mutant!(UnheardIsBroken),
    };
    says_so || view.members_at(ordinal).iter().any(|m| view.live.contains(m))
}

/// Whether the pod does not answer, its Node object is gone, or was declared out of service and Kubernetes deletes the
/// pod for it, and other nodes can use its volume.
fn abandoned(view: &View<'_>, ordinal: u32, pod: &PodFacts) -> bool {
    let (Some(nodes), Some(node)) = (&view.observed.nodes, &pod.node) else { return false };
    let gone =
        nodes.get(node).is_none_or(|n| n.out_of_service && pod.deleting) || mutant!(ForcedWhereNodesLive);
    let heard = view.observed.reports.contains_key(&ordinal)
        || view.members_at(ordinal).iter().any(|m| view.live.contains(m));
    let usable = view.observed.pvcs.get(&ordinal).is_some_and(|c| !c.stranded);
    gone && !heard && usable
}
