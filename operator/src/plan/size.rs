//! Phase 2: the number of pods when the StatefulSet is missing, hibernated or scaled by someone else.
//! docs: operator-rules.md, rule 4.

use super::{Gate, GateKind, Step, Verdict, View, majority};
use crate::crd::OperationType;

/// Class 2, and waking and hibernation from class 3: the number of pods, by rule 4.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    let current = view.size();
    if view.desired.replicas == 0 {
        let running = view.observed.pods.len();
        let going: Vec<String> = (view.observed.pvcs.iter())
            .filter(|(ordinal, c)| c.deleting && view.observed.pods.contains_key(ordinal))
            .map(|(ordinal, _)| view.desired.name.pvc(*ordinal))
            .collect();
        if current > 0 && !going.is_empty() && !mutant!(GoingDiskHibernated) {
            let why = format!(
                "{}: being deleted, their disks would go with the pods; raise spec.replicas to have them replaced",
                going.join(", ")
            );
            return Verdict::wait(GateKind::ClaimTerminating, why, OperationType::Hibernate, None);
        }
        return match (current, running) {
            (0, 0) => {
                Verdict::Wait(Gate::new(GateKind::Hibernated, "replicas is 0: every disk is kept"), None)
            }
            (0, n) => Verdict::wait(
                GateKind::PodsStopping,
                format!("{n} pods are stopping; every disk is kept"),
                OperationType::Hibernate,
                None,
            ),
            (from, _) => Verdict::step(Step::Scale { from, to: 0 }, OperationType::Hibernate, None),
        };
    }
    match &view.observed.set {
        Some(set) if set.deleting => Verdict::wait(
            GateKind::PodsStopping,
            "the old StatefulSet is being deleted",
            OperationType::Wake,
            None,
        ),
        Some(_) if current > 0 => match floor(view).max(sought(view)) {
            // Someone scaled the StatefulSet itself: a configured member would lose its pod.
            floor if floor > current => {
                Verdict::step(Step::Scale { from: current, to: floor }, OperationType::Wake, None)
            }
            _ => Verdict::Idle,
        },
        // Do not create pods from an invalid template or a log with invalid settings. An existing set that is
        // hibernated has a template already, and its log has settings, so it can wake with those.
        set if !view.desired.faults.is_empty() && (set.is_none() || view.cluster.is_none()) => {
            let why: Vec<String> = view.desired.faults.iter().map(|f| f.why.to_string()).collect();
            Verdict::Wait(Gate::new(GateKind::InvalidSpec, why.join("; ")), None)
        }
        _ => {
            let to = recreated_size(view);
            let kind = if view.cluster.is_some() { OperationType::Wake } else { OperationType::Bootstrap };
            Verdict::step(Step::Scale { from: current, to }, kind, None)
        }
    }
}

/// 1 + the highest ordinal that hosts a configured member; 0 if no member answers.
/// docs: operator-rules.md, rule 4.
pub(super) fn floor(view: &View<'_>) -> u32 {
    let members = view.config.map(|c| c.members.as_slice()).unwrap_or_default();
    members.iter().filter_map(|m| view.member_ordinals.get(&m.member)).map(|o| o + 1).max().unwrap_or(0)
}

/// The number of pods that it takes to look for missing voters; 0 if there is no need to. If all pods answer and still
/// run no quorum, the others may be on kept disks, since volumes can have been swapped.
/// docs: operator-rules.md, rule 4.
fn sought(view: &View<'_>) -> u32 {
    let (o, size) = (view.observed, view.size());
    let answer = (0..size).all(|ordinal| o.reports.contains_key(&ordinal));
    let voters = view.voters();
    let here = voters.iter().filter(|member| !view.silent(**member)).count();
    let enough = voters.is_empty() || here >= majority(voters.len());
    if !answer || enough || mutant!(KeptDisksNotSearched) {
        return 0;
    }
    let kept = o.pvcs.iter().filter(|(ordinal, c)| **ordinal >= size && c.volume.is_some() && !c.deleting);
    kept.map(|(ordinal, _)| ordinal + 1).min().unwrap_or(0)
}

/// The size of a set that does not exist or has no pods: one pod for each used disk, or, if there are none,
/// as many as will form the cluster. docs: operator-rules.md, rule 4.
fn recreated_size(view: &View<'_>) -> u32 {
    let o = view.observed;
    let pods = o.pods.keys().map(|ordinal| ordinal + 1);
    let pvcs = o.pvcs.iter().filter(|(o, c)| c.retired.is_none() && !c.deleting && view.is_own_pvc(**o, c));
    let pvcs = pvcs.map(|(o, _)| o + 1);
    let listed = o.status.bootstrap.iter().flat_map(|b| &b.members);
    let listed = listed.filter_map(|m| view.desired.name.ordinal_of_pod(&m.pod)).map(|o| o + 1);
    // An unconfirmed list is binding; a confirmed one may name members that were removed long ago.
    let open = o.status.bootstrap.as_ref().is_some_and(|b| !b.done);
    let listed = listed.filter(|_| open);
    let life = pods.chain(pvcs).chain(listed).max();
    let fresh = view.desired.voters();
    match life {
        None => fresh,
        Some(n) if view.cluster.is_none() && o.pvcs.values().all(|c| c.cluster.is_none()) => n.max(fresh),
        Some(n) => n,
    }
    .min(crate::model::names::MAX_MEMBERS)
}
