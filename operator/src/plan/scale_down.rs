//! Class 9: removes members beyond the desired number, highest ordinal first, then their pods and disks.
//!
//! Leadership away (confirmed) -> RemoveMember -> retired -> StatefulSet - 1 -> the pod gone -> its PVC
//! deleted by UID, or labelled under `whenScaled: Retain`. docs: operator-rules.md, rule 7.

use crate::crd::{OperationType, WhenScaled};
use crate::model::names::MemberId;
use crate::model::observed::Write;

use super::{Change, GateKind, Step, Verdict, View, operation_id};

/// Seconds after its grace period for which a pod is still expected to end. Later, its node is silent.
const LINGERS: i64 = 60;

/// The next step in shrinking.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    match leftovers(view) {
        Verdict::Idle => {}
        other => return other,
    }
    let size = view.size();
    if size <= view.desired.replicas {
        return Verdict::Idle;
    }
    let ordinal = size - 1;
    match view.members_at(ordinal).first() {
        Some(_) if mutant!(SizeFirst) => {
            Verdict::step(Step::Scale { from: size, to: ordinal }, OperationType::Shrink, ordinal)
        }
        Some(member) => remove(view, *member, ordinal, OperationType::Shrink),
        None => match missing(view, ordinal).filter(|_| !mutant!(UnknownDiskShrunk)) {
            Some(gate) => gate,
            None => Verdict::step(Step::Scale { from: size, to: ordinal }, OperationType::Shrink, ordinal),
        },
    }
}

/// Waits if this pod and a configured member are both silent, because the member's disk may be this pod's.
fn missing(view: &View<'_>, ordinal: u32) -> Option<Verdict> {
    let member = view.may_hold(ordinal)?;
    let pod = view.desired.name.pod(ordinal);
    let why = format!(
        "{pod} does not answer, and its disk may be that of member {member}, which does not answer, either"
    );
    Some(Verdict::wait(GateKind::MembersNotReady, why, OperationType::Shrink, ordinal))
}

/// Removes a member, after transferring leadership away from it, and never if that would cost the quorum.
pub(super) fn remove(view: &View<'_>, member: MemberId, ordinal: u32, kind: OperationType) -> Verdict {
    let pod = view.desired.name.pod(ordinal);
    let (Some((via, leader)), Some(cluster), Some(config)) = (view.leader, view.cluster, view.config) else {
        return Verdict::wait(GateKind::NoLeader, "a leader is elected", kind, ordinal);
    };
    if config.get(member).is_some_and(|m| m.voter) && !view.quorum_without(member) {
        let hint = match config.voters().count() {
            3.. => "",
            // More voters are requested already.
            _ if view.desired.voters() >= 3 => "",
            _ if view.desired.max_voters < 3 => ": raise spec.maxVoters and spec.replicas",
            _ => ": raise spec.replicas",
        };
        let why = format!("without {pod} the remaining voters would have no live quorum{hint}");
        return Verdict::wait(GateKind::QuorumAtRisk, why, kind, ordinal);
    }
    if leader.member == member && !mutant!(LeaderRemoved) {
        return match view.successor(ordinal) {
            Some((to, member)) => {
                Verdict::step(Step::TransferLeader { from: ordinal, to, member, cluster }, kind, ordinal)
            }
            None => Verdict::wait(
                GateKind::NoSuccessor,
                format!("{pod} leads and no other voter has caught up"),
                kind,
                ordinal,
            ),
        };
    }
    let operation = operation_id(cluster, config.version, "remove", member);
    let change = Change { via, cluster, version: config.version, operation, member, ordinal };
    Verdict::step(Step::RemoveMember(change), kind, ordinal)
}

/// Cleans up PVCs beyond the set whose pods are gone and whose members are removed.
fn leftovers(view: &View<'_>) -> Verdict {
    let Some(config) = view.config.filter(|_| !mutant!(ClaimsLeft)) else { return Verdict::Idle };
    for (ordinal, pvc) in view.observed.pvcs.iter().filter(|(o, _)| **o >= view.size()) {
        if let Some(pod) = view.observed.pods.get(ordinal) {
            // Kubernetes keeps the pod of a silent node until that returns or is given up. Its member is removed already,
            // so that nothing else has to wait for it.
            let late = |end| view.observed.now.duration_since(end).as_secs() > LINGERS;
            if pod.stops_by.is_some_and(late) && !view.observed.reports.contains_key(ordinal) {
                continue;
            }
            let pod = view.desired.name.pod(*ordinal);
            return Verdict::wait(
                GateKind::PodsStopping,
                format!("{pod} stops"),
                OperationType::Shrink,
                *ordinal,
            );
        }
        // A PVC without a mark never had a pod that answered. Its owner is unknown, so it stays.
        let Some(member) = pvc.member else { continue };
        if pvc.deleting || pvc.retired.is_some() || config.get(member).is_some() {
            continue;
        }
        if view.may_hold(*ordinal).is_some() || view.is_rejected(Write::Pvc(*ordinal)) {
            continue;
        }
        let (ordinal, uid, version) = (*ordinal, pvc.uid.clone(), pvc.version.clone());
        // After a recovery, the survivors' volumes have what the old log had: the new one may be in one copy yet.
        let is_former = pvc.cluster.is_some_and(|cluster| Some(cluster) != view.cluster);
        let retains = view.desired.spec.storage.when_scaled == WhenScaled::Retain && !mutant!(RetainIgnored);
        let keeps = is_former || retains;
        let step = match keeps {
            true => Step::RetireClaim { ordinal, uid, version, member },
            false => Step::DeleteClaim { ordinal, uid, version },
        };
        return Verdict::step(step, OperationType::Shrink, ordinal);
    }
    Verdict::Idle
}
