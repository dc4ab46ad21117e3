//! Classes 1 to 3: states in which nothing is done, the number of pods, and the formation of a cluster.
//!
//! A cluster is formed once, from a list of members that is recorded before any of them is initialized. Used
//! disks are adopted and never initialized again. docs: operator-rules.md, rules 4, 5, 13 and 14.

use std::collections::BTreeSet;

use super::view::absence;
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observed::{MemberState, Report};
use crate::validate::Part;

use super::{Gate, GateKind, Step, Verdict, View, majority, size};

/// The next step in forming the cluster.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    let o = view.observed;
    if o.deleting {
        return Verdict::Wait(Gate::new(GateKind::Deleting, "the PaxosCluster is being deleted"), None);
    }
    if view.desired.spec.paused && !mutant!(PausedIgnored) {
        return Verdict::Wait(
            Gate::new(GateKind::Paused, "spec.paused is true: set it to false to go on"),
            None,
        );
    }
    match size::verdict(view) {
        Verdict::Idle => {}
        other => return other,
    }
    match view.cluster {
        None => unformed(view),
        Some(cluster) => formed(view, cluster),
    }
}

/// The status names no log: adopt the one that the disks name, or record the members that will form one.
fn unformed(view: &View<'_>) -> Verdict {
    let o = view.observed;
    // The disks of a PaxosCluster of the same name that has just been deleted still go: their log is no longer there to
    // be adopted.
    let stays = |ordinal: &u32| !goes(view, *ordinal) || mutant!(GoingLogAdopted);
    let pvcs = o.pvcs.iter().filter(|(ordinal, c)| c.retired.is_none() && stays(ordinal));
    let reports = o.reports.iter().filter(|(ordinal, _)| stays(ordinal));
    let named: BTreeSet<ClusterId> = (pvcs.filter_map(|(_, c)| c.cluster))
        .chain(reports.filter_map(|(_, r)| r.cluster))
        .filter(|_| !mutant!(KeptDisksIgnored))
        .collect();
    let mut ids = named.iter();
    match (ids.next(), ids.next()) {
        (Some(cluster), None) => {
            return act(Step::Adopt { cluster: *cluster });
        }
        (Some(_), Some(_)) => {
            let list: Vec<String> = named.iter().map(ToString::to_string).collect();
            return wait(
                GateKind::ForeignDisks,
                format!(
                    "the disks belong to several clusters ({}): delete or rename the claims that are not of this one",
                    list.join(", ")
                ),
            );
        }
        (None, _) => {}
    }
    // A new pod may have got an old PVC before Kubernetes deleted that one: it goes only with the pod.
    let stuck = o.pods.iter().find(|(ordinal, pod)| {
        !pod.deleting && o.pvcs.get(ordinal).is_some_and(|c| c.inherited && c.deleting)
    });
    if let Some((ordinal, pod)) = stuck {
        let step = Step::DeletePod { ordinal: *ordinal, uid: pod.uid.clone(), force: false };
        return Verdict::step(step, OperationType::Bootstrap, *ordinal);
    }
    if view.desired.is_at_fault(Part::Settings) {
        return Verdict::Wait(Gate::new(GateKind::InvalidSpec, "the log's settings are at fault"), None);
    }
    record_new_list(view)
}

/// Whether the disk of an ordinal, and the pod on it, are about to be removed, whatever the operator does.
fn goes(view: &View<'_>, ordinal: u32) -> bool {
    let stops = || view.observed.pods.get(&ordinal).is_none_or(|pod| pod.deleting);
    view.observed.pvcs.get(&ordinal).is_some_and(|c| c.inherited || (c.deleting && stops()))
}

/// Restarts a first member of an earlier template where another one already runs the newest: sidecars of two versions may begin
/// a log with other settings, and would never agree. They have no log yet that a restart could disturb.
fn of_one_version(view: &View<'_>, n: u32) -> Option<Verdict> {
    let o = view.observed;
    let is_empty = |ordinal: &u32| {
        o.reports.get(ordinal).is_some_and(|report| report.state == MemberState::Uninitialized)
    };
    if !(0..n).filter(is_empty).any(|ordinal| view.outdated(ordinal) == Some(false)) {
        return None;
    }
    let old = |ordinal: &u32| is_empty(ordinal) && view.outdated(*ordinal) == Some(true);
    let (ordinal, pod) = (0..n).filter(old).find_map(|ordinal| Some((ordinal, o.pods.get(&ordinal)?)))?;
    if pod.deleting {
        return None;
    }
    let step = Step::DeletePod { ordinal, uid: pod.uid.clone(), force: false };
    Some(Verdict::step(step, OperationType::Bootstrap, ordinal))
}

/// The ids of the first `n` members, if all of them report an empty disk.
fn first_members(view: &View<'_>, n: u32) -> Result<Vec<(u32, MemberId)>, String> {
    let mut members = Vec::new();
    let mut missing = Vec::new();
    for ordinal in 0..n {
        match view.observed.reports.get(&ordinal) {
            Some(r) if r.state == MemberState::Uninitialized => members.push((ordinal, r.member)),
            _ if goes(view, ordinal) => {
                let (pod, pvc) = (view.desired.name.pod(ordinal), view.desired.name.pvc(ordinal));
                missing.push(format!("{pod} waits until the old claim {pvc} is deleted"));
            }
            Some(r) => missing.push(format!("{} is {:?}", view.desired.name.pod(ordinal), r.state)),
            None => missing.push(absence(view, ordinal)),
        }
    }
    if missing.is_empty() && n > 0 { Ok(members) } else { Err(format!("first pods: {}", missing.join("; "))) }
}

/// The status names a log: make sure that its first members know each other.
fn formed(view: &View<'_>, cluster: ClusterId) -> Verdict {
    let o = view.observed;
    let Some(bootstrap) = &o.status.bootstrap else { return adopted(view, cluster) };
    if bootstrap.done {
        return Verdict::Idle;
    }
    let members: Vec<(u32, MemberId)> = bootstrap
        .members
        .iter()
        .filter_map(|m| Some((view.desired.name.ordinal_of_pod(&m.pod)?, m.member_id.parse().ok()?)))
        .collect();
    // A leader had to be confirmed by all bootstrap members. One that is lost by now is replaced
    // like any other member.
    if view.leader.is_some() {
        return act(Step::ConfirmBootstrap);
    }
    if bootstrap.members.is_empty() {
        return anew(view);
    }
    match start_over(view, &members) {
        Verdict::Idle => {}
        other => return other,
    }
    let report = |id: MemberId| o.reports.iter().find(|(_, r)| r.member == id);
    let waiting: Vec<u32> = members.iter().filter(|(_, id)| report(*id).is_none()).map(|(o, _)| *o).collect();
    // Bootstrap members that do not answer cannot be initialized. The others are initialized at once, so that one late
    // pod does not cost a round.
    let targets: Vec<u32> = members
        .iter()
        .filter_map(|(_, id)| report(*id))
        .filter(|(_, r)| r.state == MemberState::Uninitialized)
        .map(|(ordinal, _)| *ordinal)
        .collect();
    let marked = |ordinal: &u32| o.pvcs.get(ordinal).is_none_or(|c| c.cluster == Some(cluster));
    if !targets.is_empty() && targets.iter().all(marked) {
        return act(Step::Initialize { cluster, members, targets });
    }
    if !targets.is_empty() {
        return wait(GateKind::BootstrapAgreement, "the claims of the first members are marked");
    }
    if !waiting.is_empty() {
        let missing: Vec<String> = waiting.iter().map(|ordinal| absence(view, *ordinal)).collect();
        return wait(GateKind::PodsStarting, format!("first members: {}", missing.join("; ")));
    }
    wait(GateKind::BootstrapAgreement, "the first members agree on the genesis and elect a leader")
}

/// Handles a bootstrap member that is lost before all bootstrap members agreed: a new disk is there instead of its own, so the
/// list can never be confirmed. If no listed member has confirmed it, nothing can have been chosen (a member promises
/// nothing before), so the list is given up: first an empty list is recorded, then the bootstrap members start over. A
/// lost majority may have chosen entries among themselves, and no one is left to report it, so a person has
/// to decide. docs: operator-rules.md, rule 5.
fn start_over(view: &View<'_>, members: &[(u32, MemberId)]) -> Verdict {
    let o = view.observed;
    let listed = |id: MemberId| members.iter().any(|(_, m)| *m == id);
    let answers = |id: MemberId| o.reports.values().any(|r| r.member == id);
    let is_new = |r: &&Report| r.state == MemberState::Uninitialized && !listed(r.member);
    let gone = members.iter().filter(|(_, id)| !answers(*id)).count();
    // Volumes can have changed places: every pod is asked, and there is a new disk for each that is missing.
    let all_answer = members.iter().all(|(ordinal, _)| o.reports.contains_key(ordinal));
    if gone == 0 || !all_answer || o.reports.values().filter(is_new).count() < gone {
        return Verdict::Idle;
    }
    // This includes members that are not listed: they joined a log that was formed.
    let confirmed = |r: &Report| {
        let own = r.cluster == view.cluster || listed(r.member);
        own && !matches!(r.state, MemberState::Joining | MemberState::Uninitialized)
    };
    if o.reports.values().any(confirmed) && !mutant!(StartedOver) {
        return Verdict::Idle;
    }
    if gone >= majority(members.len()) {
        let why = format!(
            "{} of {} first members answer with new disks, and nobody is left who knows whether they held entries: \
             bring their volumes back; if nothing was appended, delete the PaxosCluster and its claims, and make it again",
            gone,
            members.len()
        );
        return wait(GateKind::BootstrapAgreement, why);
    }
    let cluster = ClusterId(o.fresh_id.into_bytes());
    let step = Step::RecordBootstrap { cluster, members: Vec::new(), settings: None };
    act(step)
}

/// A list was given up: members that were initialized with it start over with a new id, then a
/// new list is recorded.
fn anew(view: &View<'_>) -> Verdict {
    let o = view.observed;
    let mut told = o.reports.iter().filter(|(_, r)| r.state == MemberState::Joining);
    if let Some((ordinal, r)) = told.next() {
        let step = Step::Renew { ordinal: *ordinal, member: r.member, left: None };
        return Verdict::step(step, OperationType::Bootstrap, *ordinal);
    }
    record_new_list(view)
}

/// Records the bootstrap members under a new cluster id, once all of them run with empty disks.
fn record_new_list(view: &View<'_>) -> Verdict {
    let o = view.observed;
    let first = view.desired.voters().min(view.size());
    if let Some(restart) = of_one_version(view, first) {
        return restart;
    }
    match first_members(view, first) {
        Ok(members) => {
            let cluster = ClusterId(o.fresh_id.into_bytes());
            let step = Step::RecordBootstrap { cluster, members, settings: None };
            act(step)
        }
        Err(missing) => wait(GateKind::PodsStarting, missing),
    }
}

/// The status names a log but contains no list, because the log was adopted from its disks. Members of a formed
/// log need nothing. If the formation was interrupted, the bootstrap members that were initialized have the list. If none
/// was, all disks are still empty, and each is the one for which its PVC was marked, the marks are the list.
/// docs: operator-rules.md, rules 5 and 14.
fn adopted(view: &View<'_>, cluster: ClusterId) -> Verdict {
    let o = view.observed;
    if view.leader.is_some() {
        return act(Step::ConfirmBootstrap);
    }
    if o.reports.values().any(|r| r.cluster == Some(cluster)) {
        return match told(view, cluster).filter(|_| !mutant!(ToldListForgotten)) {
            Some(step) => act(step),
            None => Verdict::Idle,
        };
    }
    if o.reports.is_empty() {
        return Verdict::Idle;
    }
    let marked: Vec<(u32, MemberId)> = o
        .pvcs
        .iter()
        .filter(|(_, c)| c.cluster == Some(cluster))
        .filter_map(|(o, c)| Some((*o, c.member?)))
        .collect();
    let untouched = |(ordinal, id): &(u32, MemberId)| {
        o.reports.get(ordinal).is_some_and(|r| r.member == *id && r.state == MemberState::Uninitialized)
    };
    if !marked.is_empty() && marked.iter().all(untouched) {
        return act(Step::RecordBootstrap { cluster, members: marked, settings: None });
    }
    Verdict::Idle
}

/// Records the list and the settings with which a bootstrap member was initialized, if every member of the log that answers
/// still waits for the others. Without the list, a bootstrap member that is lost would be awaited forever.
fn told(view: &View<'_>, cluster: ClusterId) -> Option<Step> {
    let mut own = view.observed.reports.values().filter(|r| r.cluster == Some(cluster));
    if own.clone().any(|r| r.state != MemberState::Joining) {
        return None;
    }
    // A member that is to join a formed log knows no configuration yet.
    let (config, settings) = own.find_map(|r| Some((r.config.as_ref()?, r.settings?)))?;
    let ordinal = |name: &str| view.desired.name.ordinal_of_pod(name);
    let members =
        config.members.iter().map(|m| Some((ordinal(&m.name)?, m.member))).collect::<Option<_>>()?;
    Some(Step::RecordBootstrap { cluster, members, settings: Some(settings.values) })
}

fn act(step: Step) -> Verdict {
    Verdict::step(step, OperationType::Bootstrap, None)
}

fn wait(kind: GateKind, message: impl Into<String>) -> Verdict {
    Verdict::wait(kind, message, OperationType::Bootstrap, None)
}
