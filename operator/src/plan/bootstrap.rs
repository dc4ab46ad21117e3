//! Phases 1 to 3: deletion and pause, the size of the StatefulSet, and the bootstrap.
//!
//! A cluster is bootstrapped once, from a member list that is recorded before any member is initialized. Disks that hold a
//! log are adopted and never initialized again. docs: operator-rules.md, rules 4, 5, 13 and 14.

use std::collections::BTreeSet;

use super::view::unreachable_reason;
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::{MemberState, Report};
use crate::validate::Part;

use super::{Blocker, BlockerKind, Decision, Step, View, majority, restore, size};

/// The next step in bootstrapping the cluster.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let o = view.observed;
    if o.deleting {
        return Decision::Wait(
            Blocker::new(BlockerKind::Deleting, "the PaxosCluster is being deleted"),
            None,
        );
    }
    if view.desired.spec.paused && !mutant!(PausedIgnored) {
        return Decision::Wait(
            Blocker::new(BlockerKind::Paused, "spec.paused is true: set it to false to resume"),
            None,
        );
    }
    match size::decide(view) {
        Decision::Idle => {}
        other => return other,
    }
    match view.cluster {
        None => adopt_or_record(view),
        Some(cluster) => complete_bootstrap(view, cluster),
    }
}

/// The status names no log: adopts the one on the disks, restores one, or records the bootstrap members of a new one.
fn adopt_or_record(view: &View<'_>) -> Decision {
    let o = view.observed;
    // Ignore disks that are being deleted with an earlier PaxosCluster of the same name.
    let stays = |ordinal: &u32| !view.is_being_deleted(*ordinal) || mutant!(TerminatingPvcsAdopted);
    let pvcs = o.pvcs.iter().filter(|(ordinal, c)| c.retired.is_none() && stays(ordinal));
    let reports = o.reports.iter().filter(|(ordinal, _)| stays(ordinal));
    let clusters: BTreeSet<ClusterId> = (pvcs.filter_map(|(_, c)| c.cluster))
        .chain(reports.filter_map(|(_, r)| r.cluster))
        .filter(|_| !mutant!(RetainedDisksNotAdopted))
        .collect();
    let mut ids = clusters.iter();
    match (ids.next(), ids.next()) {
        (Some(cluster), None) => {
            if o.status.restore.as_ref().is_some_and(|order| order.new_cluster_id == cluster.to_string()) {
                let step = Step::CompleteRestore { cluster: *cluster };
                return Decision::step(step, OperationType::Restore, None);
            }
            return act(Step::Adopt { cluster: *cluster });
        }
        (Some(_), Some(_)) => {
            let list: Vec<String> = clusters.iter().map(ToString::to_string).collect();
            return wait(
                BlockerKind::ForeignDisks,
                format!(
                    "the disks belong to several clusters ({}): delete or rename the PVCs of the other clusters",
                    list.join(", ")
                ),
            );
        }
        (None, _) => {}
    }
    // A new pod may have bound an old PVC before Kubernetes deleted it. The PVC then stays until the pod is deleted.
    let stuck = o.pods.iter().find(|(ordinal, pod)| {
        !pod.deleting && o.pvcs.get(ordinal).is_some_and(|c| c.inherited && c.deleting)
    });
    if let Some((ordinal, pod)) = stuck {
        let step = Step::DeletePod { ordinal: *ordinal, uid: pod.uid.clone(), force: false };
        return Decision::step(step, OperationType::Bootstrap, *ordinal);
    }
    if view.desired.is_invalid(Part::Settings) {
        return Decision::Wait(
            Blocker::new(BlockerKind::InvalidSpec, "the log's settings are invalid"),
            None,
        );
    }
    match restore::decide(view) {
        Decision::Idle => record_new_list(view),
        other => other,
    }
}

/// Restarts an outdated bootstrap member if another one already runs the newest revision: sidecars of two versions may
/// bootstrap with different settings, and would never agree. There is no log yet that a restart could disturb.
fn restart_outdated(view: &View<'_>, n: u32) -> Option<Decision> {
    let o = view.observed;
    let is_empty = |ordinal: &u32| {
        o.reports.get(ordinal).is_some_and(|report| report.state == MemberState::Uninitialized)
    };
    if !(0..n).filter(is_empty).any(|ordinal| view.is_outdated(ordinal) == Some(false)) {
        return None;
    }
    let old = |ordinal: &u32| is_empty(ordinal) && view.is_outdated(*ordinal) == Some(true);
    let (ordinal, pod) = (0..n).filter(old).find_map(|ordinal| Some((ordinal, o.pods.get(&ordinal)?)))?;
    if pod.deleting {
        return None;
    }
    let step = Step::DeletePod { ordinal, uid: pod.uid.clone(), force: false };
    Some(Decision::step(step, OperationType::Bootstrap, ordinal))
}

/// The status names a log: completes its bootstrap, if necessary.
fn complete_bootstrap(view: &View<'_>, cluster: ClusterId) -> Decision {
    let o = view.observed;
    let Some(bootstrap) = &o.status.bootstrap else { return resume_adopted(view, cluster) };
    if bootstrap.done {
        return Decision::Idle;
    }
    let members: Vec<(u32, MemberId)> = bootstrap
        .members
        .iter()
        .filter_map(|m| Some((view.desired.name.ordinal_of_pod(&m.pod)?, m.member_id.parse().ok()?)))
        .collect();
    // A leader exists only after all bootstrap members have confirmed the list. One that is lost since is replaced like any
    // other member.
    if view.leader.is_some() {
        return act(Step::ConfirmBootstrap);
    }
    if bootstrap.members.is_empty() {
        return reset_members(view);
    }
    match abandon_if_member_lost(view, &members) {
        Decision::Idle => {}
        other => return other,
    }
    let report = |id: MemberId| o.reports.iter().find(|(_, r)| r.member == id);
    let waiting: Vec<u32> = members.iter().filter(|(_, id)| report(*id).is_none()).map(|(o, _)| *o).collect();
    // Initialize the reachable members at once, without waiting for a late pod.
    let targets: Vec<u32> = members
        .iter()
        .filter_map(|(_, id)| report(*id))
        .filter(|(_, r)| r.state == MemberState::Uninitialized)
        .map(|(ordinal, _)| *ordinal)
        .collect();
    let annotated = |ordinal: &u32| o.pvcs.get(ordinal).is_none_or(|c| c.cluster == Some(cluster));
    if !targets.is_empty() && targets.iter().all(annotated) {
        return act(Step::Initialize { cluster, members, targets });
    }
    if !targets.is_empty() {
        return wait(
            BlockerKind::BootstrapAgreement,
            "the PVCs of the bootstrap members are being annotated",
        );
    }
    if !waiting.is_empty() {
        let missing: Vec<String> = waiting.iter().map(|ordinal| unreachable_reason(view, *ordinal)).collect();
        return wait(BlockerKind::PodsStarting, format!("bootstrap members: {}", missing.join("; ")));
    }
    wait(
        BlockerKind::BootstrapAgreement,
        "the bootstrap members are confirming the member list and electing a leader",
    )
}

/// Handles the loss of a bootstrap member before all have agreed, after which the list can never be confirmed. A member
/// is also lost to the list if a delayed `Initialize` gave it one that was abandoned earlier.
///
/// If no member has confirmed the list, nothing can have been chosen, since a member promises nothing before that. So the
/// list is abandoned: an empty one is recorded, and the members are reset. A lost majority, however, may have chosen entries
/// among themselves, so the user has to decide. docs: operator-rules.md, rule 5.
fn abandon_if_member_lost(view: &View<'_>, members: &[(u32, MemberId)]) -> Decision {
    let o = view.observed;
    let listed = |id: MemberId| members.iter().any(|(_, m)| *m == id);
    let is_reachable = |id: MemberId| o.reports.values().any(|r| r.member == id);
    let is_new = |r: &&Report| r.state == MemberState::Uninitialized && !listed(r.member);
    let gone = members.iter().filter(|(_, id)| !is_reachable(*id)).count();
    // Volumes may have been swapped, so every pod must be reachable, and there must be a new disk for each missing one.
    let all_answer = members.iter().all(|(ordinal, _)| o.reports.contains_key(ordinal));
    let has_stale_list = |r: &Report| {
        listed(r.member)
            && r.state == MemberState::Joining
            && r.cluster.is_some_and(|c| Some(c) != view.cluster)
            && !mutant!(DelayedInitializeIgnored)
    };
    let can_be_confirmed = gone == 0 && !o.reports.values().any(has_stale_list);
    if can_be_confirmed || !all_answer || o.reports.values().filter(is_new).count() < gone {
        return Decision::Idle;
    }
    // This includes members that are not listed: they joined a log that was bootstrapped.
    let confirmed = |r: &Report| {
        let own = r.cluster == view.cluster || listed(r.member);
        own && !matches!(r.state, MemberState::Joining | MemberState::Uninitialized)
    };
    if o.reports.values().any(confirmed) && !mutant!(ConfirmedBootstrapRestarted) {
        return Decision::Idle;
    }
    if gone >= majority(members.len()) {
        let why = format!(
            "{} of {} bootstrap members have new disks, and no member knows whether they held entries: \
             bring their volumes back; if nothing was appended, delete the PaxosCluster and its PVCs, and create it again",
            gone,
            members.len()
        );
        return wait(BlockerKind::BootstrapAgreement, why);
    }
    let cluster = ClusterId(o.fresh_id.into_bytes());
    let step = Step::RecordBootstrap { cluster, members: Vec::new(), settings: None };
    act(step)
}

/// After a list was abandoned: resets the members that were initialized with it, then records a new list.
fn reset_members(view: &View<'_>) -> Decision {
    let o = view.observed;
    let mut reported = o.reports.iter().filter(|(_, r)| r.state == MemberState::Joining);
    if let Some((ordinal, r)) = reported.next() {
        let step = Step::Renew { ordinal: *ordinal, member: r.member, left: None };
        return Decision::step(step, OperationType::Bootstrap, *ordinal);
    }
    record_new_list(view)
}

/// Records the bootstrap members under a new cluster id, once all of them run with empty disks.
fn record_new_list(view: &View<'_>) -> Decision {
    let o = view.observed;
    let first = view.desired.voters().min(view.size());
    if let Some(restart) = restart_outdated(view, first) {
        return restart;
    }
    match view.empty_members() {
        Ok(members) => {
            let cluster = ClusterId(o.fresh_id.into_bytes());
            let step = Step::RecordBootstrap { cluster, members, settings: None };
            act(step)
        }
        Err(missing) => wait(BlockerKind::PodsStarting, missing),
    }
}

/// The status names a log but has no member list, because the log was adopted from its disks. A bootstrapped log needs
/// nothing. If the bootstrap was interrupted, the list is taken from an initialized member. If there is none and all disks
/// are still empty and in place, it is taken from the PVCs' annotations. docs: operator-rules.md, rules 5 and 14.
fn resume_adopted(view: &View<'_>, cluster: ClusterId) -> Decision {
    let o = view.observed;
    if view.leader.is_some() {
        return act(Step::ConfirmBootstrap);
    }
    if o.reports.values().any(|r| r.cluster == Some(cluster)) {
        return match record_list_from_members(view, cluster).filter(|_| !mutant!(BootstrapListNotRecovered)) {
            Some(step) => act(step),
            None => Decision::Idle,
        };
    }
    if o.reports.is_empty() {
        return Decision::Idle;
    }
    let annotated: Vec<(u32, MemberId)> = o
        .pvcs
        .iter()
        .filter(|(_, c)| c.cluster == Some(cluster))
        .filter_map(|(o, c)| Some((*o, c.member?)))
        .collect();
    let is_empty_and_in_place = |(ordinal, id): &(u32, MemberId)| {
        o.reports.get(ordinal).is_some_and(|r| r.member == *id && r.state == MemberState::Uninitialized)
    };
    if !annotated.is_empty() && annotated.iter().all(is_empty_and_in_place) {
        return act(Step::RecordBootstrap { cluster, members: annotated, settings: None });
    }
    Decision::Idle
}

/// Records the list and the settings of an initialized bootstrap member, if all reachable members still wait for the others.
/// Without the list, the operator would wait forever for a lost bootstrap member.
fn record_list_from_members(view: &View<'_>, cluster: ClusterId) -> Option<Step> {
    let mut own = view.observed.reports.values().filter(|r| r.cluster == Some(cluster));
    if own.clone().any(|r| r.state != MemberState::Joining) {
        return None;
    }
    // A member that is to join a bootstrapped log knows no configuration yet.
    let (config, settings) = own.find_map(|r| Some((r.config.as_ref()?, r.settings?)))?;
    let ordinal = |name: &str| view.desired.name.ordinal_of_pod(name);
    let members =
        config.members.iter().map(|m| Some((ordinal(&m.name)?, m.member))).collect::<Option<_>>()?;
    Some(Step::RecordBootstrap { cluster, members, settings: Some(settings.values) })
}

fn act(step: Step) -> Decision {
    Decision::step(step, OperationType::Bootstrap, None)
}

fn wait(kind: BlockerKind, message: impl Into<String>) -> Decision {
    Decision::wait(kind, message, OperationType::Bootstrap, None)
}
