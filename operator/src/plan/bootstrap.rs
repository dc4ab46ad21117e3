//! Phases 1 to 3: deletion and pause, the size of the StatefulSet, and the bootstrap.
//!
//! A cluster is bootstrapped once, from a member list that is recorded before any member is initialized. Disks that hold a
//! log are adopted and never initialized again. docs: design/operator-rules.md, rules 4, 5, 13 and 14.

use std::collections::BTreeSet;

use super::view::unreachable_reason;
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::report::{MemberState, Report};
use crate::validate::Part;

use super::{Blocker, BlockerKind, Decision, Step, View, majority, restore, sites, size};

/// The next step in bootstrapping the cluster.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let observed = view.observed;
    if observed.deleting {
        return Decision::Wait(
            Blocker::new(BlockerKind::Deleting, "the PaxosCluster is being deleted"),
            None,
        );
    }
    let is_paused = view.desired.spec.paused;
    inject!(PausedIgnored, is_paused = false);
    if is_paused {
        return Decision::Wait(
            Blocker::new(BlockerKind::Paused, "spec.paused is true: set it to false to resume"),
            None,
        );
    }
    // Without pods and volumes there is no log to adopt, so a site starts no pod until it has found its log.
    let is_empty = view.size() == 0 && observed.pods.is_empty() && observed.pvcs.is_empty();
    if must_join(view) && view.cluster.is_none() && is_empty {
        return sites::join(view);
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

/// Whether this is a site, which never creates a log: one with empty volumes would otherwise start a second one.
fn must_join(view: &View<'_>) -> bool {
    inject!(SiteCreatesLog, return false);
    view.desired.spec.sites.is_some() || view.desired.sites.is_some()
}

/// The logs that the PVCs' annotations or the members' reports name.
fn clusters_on_disks(view: &View<'_>) -> BTreeSet<ClusterId> {
    inject!(RetainedDisksNotAdopted, return BTreeSet::new());
    // Ignore disks that are being deleted with an earlier PaxosCluster of the same name.
    let stays = |ordinal: u32| {
        inject!(TerminatingPvcsAdopted, return true);
        !view.is_being_deleted(ordinal)
    };
    let mut clusters = BTreeSet::new();
    for (ordinal, pvc) in &view.observed.pvcs {
        if pvc.retired.is_none() && stays(*ordinal) {
            clusters.extend(pvc.cluster);
        }
    }
    for (ordinal, report) in &view.observed.reports {
        if stays(*ordinal) {
            clusters.extend(report.cluster);
        }
    }
    clusters
}

/// The status names no log: adopts the one on the disks, restores one, or records the bootstrap members of a new one.
fn adopt_or_record(view: &View<'_>) -> Decision {
    let observed = view.observed;
    debug_assert!(view.cluster.is_none());
    let clusters = clusters_on_disks(view);
    if clusters.len() > 1 {
        let list: Vec<String> = clusters.iter().map(ToString::to_string).collect();
        let why = format!(
            "the disks belong to several clusters ({}): delete or rename the PVCs of the other clusters",
            list.join(", ")
        );
        return wait(BlockerKind::ForeignDisks, why);
    }
    if let Some(&cluster) = clusters.first() {
        // A restore ends when its member reports the log whose id was recorded for it.
        if let Some(order) = &observed.status.restore
            && order.new_cluster_id == cluster.to_string()
        {
            return Decision::step(Step::CompleteRestore { cluster }, OperationType::Restore, None);
        }
        return act(Step::Adopt { cluster });
    }
    // A new pod may have bound an old PVC before Kubernetes deleted it. The PVC then stays until the pod is deleted.
    for (ordinal, pod) in &observed.pods {
        if !pod.deleting
            && let Some(pvc) = observed.pvcs.get(ordinal)
            && pvc.inherited
            && pvc.deleting
        {
            let step = Step::DeletePod { ordinal: *ordinal, uid: pod.uid.clone(), force: false };
            return Decision::step(step, OperationType::Bootstrap, *ordinal);
        }
    }
    if must_join(view) {
        return sites::join(view);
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
fn restart_outdated(view: &View<'_>, members: u32) -> Option<Decision> {
    let empty = || (0..members).filter(|ordinal| view.has_empty_disk(*ordinal));
    if !empty().any(|ordinal| view.is_outdated(ordinal) == Some(false)) {
        return None;
    }
    let ordinal = empty().find(|ordinal| view.is_outdated(*ordinal) == Some(true))?;
    let pod = view.observed.pods.get(&ordinal)?;
    if pod.deleting {
        return None;
    }
    let step = Step::DeletePod { ordinal, uid: pod.uid.clone(), force: false };
    Some(Decision::step(step, OperationType::Bootstrap, ordinal))
}

/// The status names a log: completes its bootstrap, if necessary.
fn complete_bootstrap(view: &View<'_>, cluster: ClusterId) -> Decision {
    let observed = view.observed;
    let Some(bootstrap) = &observed.status.bootstrap else { return resume_adopted(view, cluster) };
    if bootstrap.done {
        return Decision::Idle;
    }
    let mut members: Vec<(u32, MemberId)> = Vec::new();
    for listed in &bootstrap.members {
        if let Some(ordinal) = view.desired.name.ordinal_of_pod(&listed.pod)
            && let Ok(id) = listed.member_id.parse()
        {
            members.push((ordinal, id));
        }
    }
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
    // Initialize the reachable members at once, without waiting for a late pod.
    let (mut targets, mut waiting) = (Vec::new(), Vec::new());
    for (listed_ordinal, id) in &members {
        // A member is found by its id, because its volume may be at another ordinal by now.
        match observed.reports.iter().find(|(_, report)| report.member == *id) {
            Some((ordinal, report)) if report.state == MemberState::Uninitialized => targets.push(*ordinal),
            Some(_) => {}
            None => waiting.push(*listed_ordinal),
        }
    }
    // A PVC names its log before its disk has one, so that the log is adopted even if the status is lost.
    let annotated = |ordinal: &u32| observed.pvcs.get(ordinal).is_none_or(|pvc| pvc.cluster == Some(cluster));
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
/// among themselves, so the user has to decide. docs: design/operator-rules.md, rule 5.
fn abandon_if_member_lost(view: &View<'_>, members: &[(u32, MemberId)]) -> Decision {
    let observed = view.observed;
    let listed = |id: MemberId| members.iter().any(|(_, member)| *member == id);
    let gone = members.iter().filter(|(_, id)| !view.is_reachable(*id)).count();
    let has_stale_list = |report: &Report| {
        inject!(DelayedInitializeIgnored, return false);
        let has_other_cluster = report.cluster.is_some() && report.cluster != view.cluster;
        listed(report.member) && report.state == MemberState::Joining && has_other_cluster
    };
    let can_be_confirmed = gone == 0 && !observed.reports.values().any(has_stale_list);
    if can_be_confirmed {
        return Decision::Idle;
    }
    // Volumes may have been swapped, so every pod must be reachable, and there must be a new disk for each missing one.
    let are_all_reachable = members.iter().all(|(ordinal, _)| observed.reports.contains_key(ordinal));
    let is_new = |report: &&Report| report.state == MemberState::Uninitialized && !listed(report.member);
    let new_disks = observed.reports.values().filter(is_new).count();
    if !are_all_reachable || new_disks < gone {
        return Decision::Idle;
    }
    // This includes members that are not listed: they joined a log that was bootstrapped.
    let confirmed = |report: &Report| {
        let own = report.cluster == view.cluster || listed(report.member);
        own && !matches!(report.state, MemberState::Joining | MemberState::Uninitialized)
    };
    let may_have_entries = observed.reports.values().any(confirmed);
    inject!(ConfirmedBootstrapRestarted, may_have_entries = false);
    if may_have_entries {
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
    let cluster = ClusterId(observed.fresh_id.into_bytes());
    let step = Step::RecordBootstrap { cluster, members: Vec::new(), settings: None };
    act(step)
}

/// After a list was abandoned: resets the members that were initialized with it, then records a new list.
fn reset_members(view: &View<'_>) -> Decision {
    let initialized = view.observed.reports.iter().find(|(_, report)| report.state == MemberState::Joining);
    if let Some((ordinal, report)) = initialized {
        let step = Step::Renew { ordinal: *ordinal, member: report.member, left: None };
        return Decision::step(step, OperationType::Bootstrap, *ordinal);
    }
    record_new_list(view)
}

/// Records the bootstrap members under a new cluster id, once all of them run with empty disks.
fn record_new_list(view: &View<'_>) -> Decision {
    let observed = view.observed;
    let first = view.desired.voters().min(view.size());
    if let Some(restart) = restart_outdated(view, first) {
        return restart;
    }
    match view.empty_members() {
        Ok(members) => {
            let cluster = ClusterId(observed.fresh_id.into_bytes());
            let step = Step::RecordBootstrap { cluster, members, settings: None };
            act(step)
        }
        Err(missing) => wait(BlockerKind::PodsStarting, missing),
    }
}

/// The status names a log but has no member list, because the log was adopted from its disks. A bootstrapped log needs
/// nothing. If the bootstrap was interrupted, the list is taken from an initialized member. If there is none and all disks
/// are still empty and in place, it is taken from the PVCs' annotations. docs: design/operator-rules.md, rules 5 and 14.
fn resume_adopted(view: &View<'_>, cluster: ClusterId) -> Decision {
    let observed = view.observed;
    if view.leader.is_some() {
        return act(Step::ConfirmBootstrap);
    }
    if must_join(view) {
        return Decision::Idle;
    }
    if observed.reports.values().any(|report| report.cluster == Some(cluster)) {
        inject!(BootstrapListNotRecovered, return Decision::Idle);
        return match record_list_from_members(view, cluster) {
            Some(step) => act(step),
            None => Decision::Idle,
        };
    }
    if observed.reports.is_empty() {
        return Decision::Idle;
    }
    let mut annotated = Vec::new();
    for (ordinal, pvc) in &observed.pvcs {
        if pvc.cluster == Some(cluster)
            && let Some(member) = pvc.member
        {
            annotated.push((*ordinal, member));
        }
    }
    let is_empty_and_in_place = |(ordinal, id): &(u32, MemberId)| {
        observed
            .reports
            .get(ordinal)
            .is_some_and(|report| report.member == *id && report.state == MemberState::Uninitialized)
    };
    if !annotated.is_empty() && annotated.iter().all(is_empty_and_in_place) {
        return act(Step::RecordBootstrap { cluster, members: annotated, settings: None });
    }
    Decision::Idle
}

/// Records the list and the settings of an initialized bootstrap member, if all reachable members still wait for the others.
/// Without the list, the operator would wait forever for a lost bootstrap member.
fn record_list_from_members(view: &View<'_>, cluster: ClusterId) -> Option<Step> {
    let mut own = view.observed.reports.values().filter(|report| report.cluster == Some(cluster));
    if own.clone().any(|report| report.state != MemberState::Joining) {
        return None;
    }
    // A member that is to join a bootstrapped log knows no configuration yet.
    let (config, settings) = own.find_map(|report| Some((report.config.as_ref()?, report.settings?)))?;
    let mut members = Vec::new();
    for listed in &config.members {
        members.push((view.desired.name.ordinal_of_pod(&listed.name)?, listed.member));
    }
    Some(Step::RecordBootstrap { cluster, members, settings: Some(settings.values) })
}

fn act(step: Step) -> Decision {
    Decision::step(step, OperationType::Bootstrap, None)
}

fn wait(kind: BlockerKind, message: impl Into<String>) -> Decision {
    Decision::wait(kind, message, OperationType::Bootstrap, None)
}
