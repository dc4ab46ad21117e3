//! Phase 2: the number of pods when the StatefulSet is missing, hibernated or scaled by someone else.
//! docs: design/operator-rules.md, rule 4.

use std::collections::BTreeSet;

use super::{Blocker, BlockerKind, Decision, Step, View, majority};
use crate::crd::OperationType;
use crate::model::names::MAX_MEMBERS;
use crate::model::observation::ObservedPvc;
use crate::model::report::MemberState;
use crate::model::sites::PodRef;
use crate::validate::Invalid;

/// Longest time for which hibernation waits for an upload, in seconds: twice the default interval.
const UPLOAD_WAIT_SECONDS: i64 = 10;

/// Creates, hibernates, wakes or restores the StatefulSet.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let current = view.size();
    if view.desired.replicas == 0 {
        return hibernate(view);
    }
    match &view.observed.set {
        Some(set) if set.deleting => Decision::wait(
            BlockerKind::PodsStopping,
            "the old StatefulSet is being deleted",
            OperationType::Wake,
            None,
        ),
        Some(_) if current > 0 => match floor(view).max(search_size(view)) {
            // Someone scaled the StatefulSet itself: a configured member would lose its pod.
            floor if floor > current => {
                Decision::step(Step::Scale { from: current, to: floor }, OperationType::Wake, None)
            }
            _ => Decision::Idle,
        },
        // Do not create pods from an invalid template or a log with invalid settings. An existing StatefulSet that is
        // hibernated has a template already, and its log has settings, so it can wake with those.
        set if has_errors(view) && (set.is_none() || view.cluster.is_none()) => {
            let why: Vec<String> = view.desired.errors.iter().map(|error| error.why.to_string()).collect();
            Decision::Wait(Blocker::new(BlockerKind::InvalidSpec, why.join("; ")), None)
        }
        _ if is_standby_on_used_disks(view) => {
            let why = "the PVCs of this name have a log, which would accept appends beside the standby's source: delete them; \
                       or, to run that log, set spec.restoreFrom.standby to false";
            Decision::wait(BlockerKind::RestoreBlocked, why, OperationType::Bootstrap, None)
        }
        _ => {
            let to = recreated_size(view);
            let kind = if view.cluster.is_some() { OperationType::Wake } else { OperationType::Bootstrap };
            Decision::step(Step::Scale { from: current, to }, kind, None)
        }
    }
}

/// Stops all pods, and keeps every disk. The configuration does not change.
fn hibernate(view: &View<'_>) -> Decision {
    let kind = OperationType::Hibernate;
    if view.size() == 0 {
        let running = view.observed.pods.len();
        if running > 0 {
            let why = format!("{running} pods are stopping; every disk is kept");
            return Decision::wait(BlockerKind::PodsStopping, why, kind, None);
        }
        return Decision::Wait(
            Blocker::new(BlockerKind::Hibernated, "replicas is 0: every disk is kept"),
            None,
        );
    }
    // Only its pod keeps a deleted PVC in existence.
    let mut terminating = Vec::new();
    for ordinal in view.observed.pods.keys() {
        if view.is_pvc_terminating(*ordinal) {
            terminating.push(view.desired.name.pvc(*ordinal));
        }
    }
    inject!(HibernationWithTerminatingPvc, terminating.clear());
    if !terminating.is_empty() {
        let why = format!(
            "{}: being deleted, so stopping the pods would destroy their data; raise spec.replicas to have them replaced",
            terminating.join(", ")
        );
        return Decision::wait(BlockerKind::PvcTerminating, why, kind, None);
    }
    if is_upload_awaited(view) {
        let why = "the pods stop after the next upload to the archive";
        return Decision::wait(BlockerKind::PodsStopping, why, kind, None);
    }
    Decision::step(Step::Scale { from: view.size(), to: 0 }, kind, None)
}

/// A pinned backup is no reason to stay down: only running members can end it.
pub(super) fn has_errors(view: &View<'_>) -> bool {
    view.desired.errors.iter().any(|error| !matches!(error.why, Invalid::BackupPinned { .. }))
}

/// Whether a working backup lacks entries, and hibernation has just begun. The members also upload when they stop, but then
/// none is left to report that for `status.backup`.
fn is_upload_awaited(view: &View<'_>) -> bool {
    let Some((PodRef::Own(ordinal), leader)) = view.leader else { return false };
    let Some(report) = view.observed.backups.get(&ordinal) else { return false };
    let Some(backup) = &report.backup else { return false };
    let archived = backup.archive.as_ref().map_or(0, |archive| archive.last_index.unsigned_abs());
    if backup.problem.is_some() || archived >= leader.last_index {
        return false;
    }
    // The archive of a busy log is always a little behind, so the wait is bounded.
    match &view.observed.status.operation {
        Some(operation) if operation.kind == OperationType::Hibernate => {
            view.observed.now.duration_since(operation.started_at.0).as_secs() < UPLOAD_WAIT_SECONDS
        }
        _ => true,
    }
}

/// Whether a new standby has the retained volumes of an earlier log. Their members would serve it as soon as they start.
fn is_standby_on_used_disks(view: &View<'_>) -> bool {
    let has_log =
        |(ordinal, pvc): (&u32, &ObservedPvc)| pvc.cluster.is_some() && !view.is_being_deleted(*ordinal);
    view.desired.restore.as_ref().is_some_and(|source| source.standby)
        && view.observed.status.cluster_id.is_none()
        && view.observed.pvcs.iter().any(has_log)
}

/// 1 + the highest ordinal that hosts a configured member which needs a pod; 0 if no member responds. docs: design/operator-rules.md, rule 4.
pub(super) fn floor(view: &View<'_>) -> u32 {
    let ordinal_of = |member| {
        view.member_ordinals.get(&member).filter(|ordinal| !view.has_left_with_pod(member, **ordinal))
    };
    view.configured_members().filter_map(ordinal_of).max().map_or(0, |highest| highest + 1)
}

/// The size needed to search for missing voters; 0 if there is no need to. If all pods are reachable and still hold no
/// quorum, the other voters may be on retained disks, since volumes can be swapped. docs: design/operator-rules.md, rule 4.
fn search_size(view: &View<'_>) -> u32 {
    inject!(RetainedDisksNotSearched, return 0);
    let (observed, size) = (view.observed, view.size());
    let are_all_reachable = (0..size).all(|ordinal| observed.reports.contains_key(&ordinal));
    if !are_all_reachable || !is_quorum_missing(view) {
        return 0;
    }
    // One more disk at a time, until the quorum is found.
    let next_retained = observed.pvcs.range(size..).find(|(_, pvc)| pvc.volume.is_some() && !pvc.deleting);
    next_retained.map_or(0, |(ordinal, _)| ordinal + 1)
}

/// Whether the voters that the operator or the leader can reach are no quorum.
fn is_quorum_missing(view: &View<'_>) -> bool {
    let voters = view.voters();
    if voters.is_empty() {
        inject!(NoSearchWithoutConfiguration, return false);
        // If all disks are empty, nobody reports the voters of a log that was bootstrapped.
        let are_all_empty =
            view.observed.reports.values().all(|report| report.state == MemberState::Uninitialized);
        return view.is_bootstrapped() && are_all_empty;
    }
    let found = voters.iter().filter(|member| !view.is_missing(**member)).count();
    found < majority(voters.len())
}

/// The size of a StatefulSet that is missing or empty: one pod for each used disk, or, if there are none, one for each
/// bootstrap member, or the one that restores. docs: design/operator-rules.md, rule 4.
fn recreated_size(view: &View<'_>) -> u32 {
    let observed = view.observed;
    let mut used: BTreeSet<u32> = observed.pods.keys().copied().collect();
    for (ordinal, pvc) in &observed.pvcs {
        if pvc.retired.is_none() && !pvc.deleting && view.is_own_pvc(*ordinal, pvc) {
            used.insert(*ordinal);
        }
    }
    // An unconfirmed list is binding; a confirmed one may name members that were removed long ago.
    if let Some(bootstrap) = &observed.status.bootstrap
        && !bootstrap.done
    {
        for listed in &bootstrap.members {
            used.extend(view.desired.name.ordinal_of_pod(&listed.pod));
        }
    }
    // A site adds its members one at a time, as a restored log does.
    let starts_alone = view.desired.restore.is_some() || view.desired.has_other_sites();
    let for_new_log = if starts_alone { 1 } else { view.desired.voters() };
    let has_log = view.cluster.is_some() || observed.pvcs.values().any(|pvc| pvc.cluster.is_some());
    let size = match used.last() {
        None => for_new_log,
        // An existing log comes back as it was, and then scales to the spec one member at a time.
        Some(highest) if has_log => highest + 1,
        Some(highest) => for_new_log.max(highest + 1),
    };
    size.min(MAX_MEMBERS)
}
