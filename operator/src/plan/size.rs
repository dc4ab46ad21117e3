//! Phase 2: the number of pods when the StatefulSet is missing, hibernated or scaled by someone else.
//! docs: operator-rules.md, rule 4.

use super::{Blocker, BlockerKind, Decision, Step, View, majority};
use crate::crd::OperationType;
use crate::model::observation::{MemberState, ObservedPvc};
use crate::validate::Invalid;

/// Longest time for which hibernation waits for an upload, in seconds: twice the default interval.
const UPLOAD_WAIT_SECONDS: i64 = 10;

/// Creates, hibernates, wakes or restores the StatefulSet.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let current = view.size();
    if view.desired.replicas == 0 {
        let running = view.observed.pods.len();
        let terminating: Vec<String> = (view.observed.pvcs.iter())
            .filter(|(ordinal, c)| c.deleting && view.observed.pods.contains_key(ordinal))
            .map(|(ordinal, _)| view.desired.name.pvc(*ordinal))
            .collect();
        if current > 0 && !terminating.is_empty() && !mutant!(HibernationWithTerminatingPvc) {
            let why = format!(
                "{}: being deleted, so stopping the pods would destroy their data; raise spec.replicas to have them replaced",
                terminating.join(", ")
            );
            return Decision::wait(BlockerKind::PvcTerminating, why, OperationType::Hibernate, None);
        }
        if current > 0 && is_upload_awaited(view) {
            let why = "the pods stop after the next upload to the archive";
            return Decision::wait(BlockerKind::PodsStopping, why, OperationType::Hibernate, None);
        }
        return match (current, running) {
            (0, 0) => Decision::Wait(
                Blocker::new(BlockerKind::Hibernated, "replicas is 0: every disk is kept"),
                None,
            ),
            (0, n) => Decision::wait(
                BlockerKind::PodsStopping,
                format!("{n} pods are stopping; every disk is kept"),
                OperationType::Hibernate,
                None,
            ),
            (from, _) => Decision::step(Step::Scale { from, to: 0 }, OperationType::Hibernate, None),
        };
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
            let why: Vec<String> = view.desired.errors.iter().map(|f| f.why.to_string()).collect();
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

/// A pinned backup is no reason to stay down: only running members can end it. A log that awaits its migration wakes with its old template.
pub(super) fn has_errors(view: &View<'_>) -> bool {
    view.desired
        .errors
        .iter()
        .any(|error| !matches!(error.why, Invalid::BackupPinned { .. } | Invalid::MigrationRequired))
}

/// Whether a working backup lacks entries, and hibernation has just begun. The members also upload when they stop, but then
/// none is left to report that for `status.backup`.
fn is_upload_awaited(view: &View<'_>) -> bool {
    let Some((ordinal, leader)) = view.leader else { return false };
    let backup = view.observed.backups.get(&ordinal).and_then(|report| report.backup.as_ref());
    let Some(backup) = backup.filter(|backup| backup.problem.is_none()) else { return false };
    let archived = backup.archive.as_ref().map_or(0, |archive| archive.last_index.unsigned_abs());
    let operation = view.observed.status.operation.as_ref().filter(|o| o.kind == OperationType::Hibernate);
    archived < leader.last_index
        && operation
            .is_none_or(|o| view.observed.now.duration_since(o.started_at.0).as_secs() < UPLOAD_WAIT_SECONDS)
}

/// Whether a new standby has the retained volumes of an earlier log. Their members would serve it as soon as they start.
fn is_standby_on_used_disks(view: &View<'_>) -> bool {
    let has_log =
        |(ordinal, pvc): (&u32, &ObservedPvc)| pvc.cluster.is_some() && !view.is_being_deleted(*ordinal);
    view.desired.restore.as_ref().is_some_and(|source| source.standby)
        && view.observed.status.cluster_id.is_none()
        && view.observed.pvcs.iter().any(has_log)
}

/// 1 + the highest ordinal that hosts a configured member; 0 if no member responds. docs: operator-rules.md, rule 4.
pub(super) fn floor(view: &View<'_>) -> u32 {
    let members = view.config.map(|c| c.members.as_slice()).unwrap_or_default();
    members.iter().filter_map(|m| view.member_ordinals.get(&m.member)).map(|o| o + 1).max().unwrap_or(0)
}

/// The size needed to search for missing voters; 0 if there is no need to. If all pods are reachable and still hold no
/// quorum, the other voters may be on retained disks, since volumes can be swapped. docs: operator-rules.md, rule 4.
fn search_size(view: &View<'_>) -> u32 {
    let (o, size) = (view.observed, view.size());
    let all_reachable = (0..size).all(|ordinal| o.reports.contains_key(&ordinal));
    let voters = view.voters();
    let found = voters.iter().filter(|member| !view.is_missing(**member)).count();
    // If all disks are empty, nobody reports the voters of a log that was bootstrapped.
    let are_all_missing = o.status.bootstrap.as_ref().is_some_and(|b| b.done)
        && o.reports.values().all(|r| r.state == MemberState::Uninitialized)
        && !mutant!(NoSearchWithoutConfiguration);
    let enough = if voters.is_empty() { !are_all_missing } else { found >= majority(voters.len()) };
    if !all_reachable || enough || mutant!(RetainedDisksNotSearched) {
        return 0;
    }
    let retained =
        o.pvcs.iter().filter(|(ordinal, c)| **ordinal >= size && c.volume.is_some() && !c.deleting);
    retained.map(|(ordinal, _)| ordinal + 1).min().unwrap_or(0)
}

/// The size of a StatefulSet that is missing or empty: one pod for each used disk, or, if there are none, one for each
/// bootstrap member, or the one that restores. docs: operator-rules.md, rule 4.
fn recreated_size(view: &View<'_>) -> u32 {
    let o = view.observed;
    let pods = o.pods.keys().map(|ordinal| ordinal + 1);
    let pvcs = o.pvcs.iter().filter(|(o, c)| c.retired.is_none() && !c.deleting && view.is_own_pvc(**o, c));
    let pvcs = pvcs.map(|(o, _)| o + 1);
    let listed = o.status.bootstrap.iter().flat_map(|b| &b.members);
    let listed = listed.filter_map(|m| view.desired.name.ordinal_of_pod(&m.pod)).map(|o| o + 1);
    // An unconfirmed list is binding; a confirmed one may name members that were removed long ago.
    let is_unconfirmed = o.status.bootstrap.as_ref().is_some_and(|b| !b.done);
    let listed = listed.filter(|_| is_unconfirmed);
    let used = pods.chain(pvcs).chain(listed).max();
    let fresh = if view.desired.restore.is_some() { 1 } else { view.desired.voters() };
    match used {
        None => fresh,
        Some(n) if view.cluster.is_none() && o.pvcs.values().all(|c| c.cluster.is_none()) => n.max(fresh),
        Some(n) => n,
    }
    .min(crate::model::names::MAX_MEMBERS)
}
