//! Classes 1 to 3: states in which nothing is done, the number of pods, and the formation of a cluster.
//!
//! A cluster is formed once, from a list of members that is recorded before any of them is initialized. Used
//! disks are adopted and never initialized again. docs: operator-rules.md, rules 4, 5, 13 and 14.

use std::collections::BTreeSet;

use crate::crd::OperationType;
use crate::names::{ClusterId, MemberId};
use crate::observation::{MemberState, Report};
use crate::validate::Part;

use super::{Gate, GateKind, Step, Verdict, View, majority};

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
    match pods(view) {
        Verdict::Idle => {}
        other => return other,
    }
    match view.cluster {
        None => unformed(view),
        Some(cluster) => formed(view, cluster),
    }
}

/// Class 2, and waking and hibernation from class 3: the number of pods, by rule 4.
fn pods(view: &View<'_>) -> Verdict {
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
    .min(crate::names::MAX_MEMBERS)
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
            return Verdict::step(Step::Adopt { cluster: *cluster }, OperationType::Bootstrap, None);
        }
        (Some(_), Some(_)) => {
            let list: Vec<String> = named.iter().map(ToString::to_string).collect();
            return Verdict::wait(
                GateKind::ForeignDisks,
                format!(
                    "the disks belong to several clusters ({}): delete or rename the claims that are not of this one",
                    list.join(", ")
                ),
                OperationType::Bootstrap,
                None,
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
    let first = view.desired.voters().min(view.size());
    if let Some(restart) = of_one_version(view, first) {
        return restart;
    }
    let members = match first_members(view, first) {
        Ok(members) => members,
        Err(missing) => {
            return Verdict::wait(GateKind::PodsStarting, missing, OperationType::Bootstrap, None);
        }
    };
    Verdict::step(
        Step::RecordBootstrap { cluster: ClusterId(o.fresh_id.into_bytes()), members, settings: None },
        OperationType::Bootstrap,
        None,
    )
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

/// Why the member of a pod does not answer, as a message.
pub(super) fn absence(view: &View<'_>, ordinal: u32) -> String {
    let pod = view.desired.name.pod(ordinal);
    if let Some(cause) = view.cause(ordinal) {
        return format!("{pod}: {cause}");
    }
    match (view.observed.pods.get(&ordinal), view.observed.silent.get(&ordinal)) {
        (None, _) => format!("{pod} does not exist yet"),
        (Some(p), _) if p.deleting => format!("{pod} is stopping"),
        (Some(p), Some(why)) => format!("{pod}: {}", p.warning.as_ref().unwrap_or(why)),
        (Some(_), None) => format!("{pod} is starting"),
    }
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
        return Verdict::step(Step::ConfirmBootstrap, OperationType::Bootstrap, None);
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
        return Verdict::step(Step::Initialize { cluster, members, targets }, OperationType::Bootstrap, None);
    }
    if !targets.is_empty() {
        return Verdict::wait(
            GateKind::BootstrapAgreement,
            "the claims of the first members are marked",
            OperationType::Bootstrap,
            None,
        );
    }
    if !waiting.is_empty() {
        let missing: Vec<String> = waiting.iter().map(|ordinal| absence(view, *ordinal)).collect();
        return Verdict::wait(
            GateKind::PodsStarting,
            format!("first members: {}", missing.join("; ")),
            OperationType::Bootstrap,
            None,
        );
    }
    Verdict::wait(
        GateKind::BootstrapAgreement,
        "the first members agree on the genesis and elect a leader",
        OperationType::Bootstrap,
        None,
    )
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
        return Verdict::wait(GateKind::BootstrapAgreement, why, OperationType::Bootstrap, None);
    }
    let cluster = ClusterId(o.fresh_id.into_bytes());
    let step = Step::RecordBootstrap { cluster, members: Vec::new(), settings: None };
    Verdict::step(step, OperationType::Bootstrap, None)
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
    let first = view.desired.voters().min(view.size());
    if let Some(restart) = of_one_version(view, first) {
        return restart;
    }
    match first_members(view, first) {
        Ok(members) => {
            let cluster = ClusterId(o.fresh_id.into_bytes());
            let step = Step::RecordBootstrap { cluster, members, settings: None };
            Verdict::step(step, OperationType::Bootstrap, None)
        }
        Err(missing) => Verdict::wait(GateKind::PodsStarting, missing, OperationType::Bootstrap, None),
    }
}

/// The status names a log but contains no list, because the log was adopted from its disks. Members of a formed
/// log need nothing. If the formation was interrupted, the bootstrap members that were initialized have the list. If none
/// was, all disks are still empty, and each is the one for which its PVC was marked, the marks are the list.
/// docs: operator-rules.md, rules 5 and 14.
fn adopted(view: &View<'_>, cluster: ClusterId) -> Verdict {
    let o = view.observed;
    if view.leader.is_some() {
        return Verdict::step(Step::ConfirmBootstrap, OperationType::Bootstrap, None);
    }
    if o.reports.values().any(|r| r.cluster == Some(cluster)) {
        return match told(view, cluster).filter(|_| !mutant!(ToldListForgotten)) {
            Some(step) => Verdict::step(step, OperationType::Bootstrap, None),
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
        return Verdict::step(
            Step::RecordBootstrap { cluster, members: marked, settings: None },
            OperationType::Bootstrap,
            None,
        );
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
