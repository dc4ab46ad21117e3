//! Class 11: adds one more pod, and makes its empty disk a member.
//!
//! StatefulSet + 1 -> the pod runs with an empty disk and its own member id -> Join -> AddLearner ->
//! caught up -> Promote -> the next. docs: operator-rules.md, rule 6.

use crate::model::names::MemberId;
use crate::model::observed::{ConfigMember, MemberState, Report};

use super::view::absence;
use super::{Change, GateKind, Step, Verdict, View, operation_id};

/// The next step in growing: admits the members of existing pods first, then adds one more pod.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    let mut starting = None;
    for ordinal in 0..view.size().min(view.desired.replicas) {
        match view.unless_rejected(admit(view, ordinal)) {
            Verdict::Idle => {}
            // The pod does not start or its PVC is rejected, so its member cannot be admitted. That must not
            // block the members of other pods.
            Verdict::Wait(gate, operation)
                if matches!(gate.kind, GateKind::PodsStarting | GateKind::Refused) =>
            {
                starting.get_or_insert(Verdict::Wait(gate, operation));
            }
            other => return other,
        }
    }
    if let Some(starting) = starting {
        return starting;
    }
    let (from, to) = (view.size(), view.size() + 1);
    if from >= view.desired.replicas {
        return Verdict::Idle;
    }
    let kind = view.grow_kind(from);
    if view.observed.pvcs.get(&from).is_some_and(|c| c.deleting) {
        let why = format!("the old claim {} is deleted first", view.desired.name.pvc(from));
        return Verdict::wait(GateKind::ClaimTerminating, why, kind, from);
    }
    if view.observed.pods.contains_key(&from) {
        let why = format!("the old {} stops first", view.desired.name.pod(from));
        return Verdict::wait(GateKind::PodsStopping, why, kind, from);
    }
    Verdict::step(Step::Scale { from, to }, kind, from)
}

/// Adds the member of one ordinal to the configuration.
pub(super) fn admit(view: &View<'_>, ordinal: u32) -> Verdict {
    let kind = view.grow_kind(ordinal);
    let Some(report) = view.observed.reports.get(&ordinal) else {
        // A configured member that does not answer is handled elsewhere, not by growing.
        if view.members_at(ordinal).is_empty() {
            return Verdict::wait(GateKind::PodsStarting, absence(view, ordinal), kind, ordinal);
        }
        return Verdict::Idle;
    };
    let (Some(cluster), Some(config), Some((via, leader))) = (view.cluster, view.config, view.leader) else {
        return Verdict::Idle;
    };
    let change = |verb: &str| Change {
        via,
        cluster,
        version: config.version,
        operation: operation_id(cluster, config.version, verb, report.member),
        member: report.member,
        ordinal,
    };
    if let Some(member) = config.get(report.member) {
        if member.voter {
            return Verdict::Idle;
        }
        // Do not count members that are about to leave: the last of them may hold the only copy.
        let stays = |m: &&ConfigMember| {
            view.member_ordinals.get(&m.member).is_none_or(|o| *o < view.desired.replicas)
        };
        let voters = u32::try_from(config.voters().filter(stays).count()).unwrap_or(u32::MAX);
        if voters >= view.desired.voters() && !mutant!(PromotedPastTheMost) {
            return Verdict::Idle;
        }
        if !view.caught_up(report.member) {
            let why = format!("{} catches up with the log", view.desired.name.pod(ordinal));
            return Verdict::wait(GateKind::CatchingUp, why, kind, ordinal);
        }
        return Verdict::step(Step::Promote(change("promote")), kind, ordinal);
    }
    if report.cluster.is_some_and(|c| c != cluster) {
        return foreign_disk(view, ordinal, report);
    }
    match report.state {
        MemberState::Uninitialized => {
            let digest = leader.genesis_digest.clone();
            Verdict::step(Step::Join { ordinal, cluster, digest }, kind, ordinal)
        }
        MemberState::Removed if mutant!(RemovedAddedAgain) => {
            Verdict::step(Step::AddLearner(change("add")), kind, ordinal)
        }
        MemberState::Removed => {
            let step = Step::Renew { ordinal, member: report.member, left: None };
            Verdict::step(step, kind, ordinal)
        }
        // It makes no difference whether the member still waits for the log or already follows it.
        MemberState::Joining | MemberState::Recovering | MemberState::Active
            if !was_removed(leader, report.member) && !retired(view, ordinal) =>
        {
            Verdict::step(Step::AddLearner(change("add")), kind, ordinal)
        }
        // It was to join when the log was made smaller, and never got a part: there is nothing to learn for it.
        MemberState::Joining => {
            let step = Step::Renew { ordinal, member: report.member, left: None };
            Verdict::step(step, kind, ordinal)
        }
        MemberState::Halted(_) => {
            let why = format!("{} halted: its log says why", view.desired.name.pod(ordinal));
            Verdict::wait(GateKind::MembersNotReady, why, kind, ordinal)
        }
        MemberState::Recovering | MemberState::Active | MemberState::Fenced(_) => {
            let pod = view.desired.name.pod(ordinal);
            let why = format!("{pod} learns that its member {} was removed", report.member);
            Verdict::wait(GateKind::MembersNotReady, why, kind, ordinal)
        }
    }
}

/// Whether the PVC is marked as belonging to a removed member, whose disk must not be added
/// again under that id.
fn retired(view: &View<'_>, ordinal: u32) -> bool {
    view.observed.pvcs.get(&ordinal).is_some_and(|c| c.retired.is_some())
}

fn was_removed(leader: &Report, member: MemberId) -> bool {
    leader.removed.iter().any(|r| r.member == member)
}

/// Handles a disk of another log: one that a recovery has replaced is reused, and any other is left to the user.
fn foreign_disk(view: &View<'_>, ordinal: u32, report: &Report) -> Verdict {
    let kind = view.grow_kind(ordinal);
    if let Some(left) = view.former_log(ordinal) {
        if view.observed.reports.values().any(|r| r.cluster == Some(left) && r.leads) {
            let why = format!(
                "members that were said to be destroyed have formed a quorum of the former log {left} again: decide which \
                 log is right, and delete the claims of the other one"
            );
            return Verdict::wait(GateKind::ForeignDisks, why, kind, ordinal);
        }
        // What this disk had is in the recovered log, or was given up by the person who recovered it.
        let step = Step::Renew { ordinal, member: report.member, left: Some(left) };
        return Verdict::step(step, kind, ordinal);
    }

    let why = format!(
        "the disk of {} belongs to another cluster: delete its claim {} if it may go",
        view.desired.name.pod(ordinal),
        view.desired.name.pvc(ordinal)
    );
    Verdict::wait(GateKind::ForeignDisks, why, kind, ordinal)
}
