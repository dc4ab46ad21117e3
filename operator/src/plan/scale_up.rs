//! Phase 11: adds one pod, and makes its empty disk a member.
//!
//! StatefulSet + 1 -> the pod runs with an empty disk and a new member id -> Join -> AddLearner -> caught up -> Promote.
//! docs: design/operator-rules.md, rule 6.

use crate::model::report::{MemberState, Report};

use super::view::unreachable_reason;
use super::{BlockerKind, Change, Decision, Standing, Step, View, operation_id};

/// The next step of a scale-up: admits the members of existing pods first, then adds one pod.
pub(super) fn decide(view: &View<'_>) -> Decision {
    if !may_add_members(view) {
        return Decision::Idle;
    }
    let mut starting = None;
    for ordinal in view.staying_ordinals() {
        match view.wait_if_rejected(admit(view, ordinal)) {
            Decision::Idle => {}
            // The pod does not start or its PVC is rejected, so its member cannot be admitted. That must not
            // block the members of other pods.
            Decision::Wait(blocker, operation)
                if matches!(blocker.kind, BlockerKind::PodsStarting | BlockerKind::Rejected) =>
            {
                starting.get_or_insert(Decision::Wait(blocker, operation));
            }
            other => return other,
        }
    }
    if let Some(starting) = starting {
        return starting;
    }
    let (from, to) = (view.size(), view.size() + 1);
    if from >= view.desired.replicas {
        return Decision::Idle;
    }
    let kind = view.add_operation_type(from);
    // A new pod would bind the old PVC, and keep it from ever being deleted.
    if view.is_pvc_terminating(from) {
        let why = format!("the old PVC {} is still being deleted", view.desired.name.pvc(from));
        return Decision::wait(BlockerKind::PvcTerminating, why, kind, from);
    }
    if view.observed.pods.contains_key(&from) {
        let why = format!("the old pod {} is still stopping", view.desired.name.pod(from));
        return Decision::wait(BlockerKind::PodsStopping, why, kind, from);
    }
    Decision::step(Step::Scale { from, to }, kind, from)
}

/// A site that was dropped must not come back by itself.
fn may_add_members(view: &View<'_>) -> bool {
    inject!(DroppedSiteAddsMembers, return true);
    matches!(view.standing(), Standing::Primary | Standing::Listed)
}

/// Adds the member of one ordinal to the configuration.
pub(super) fn admit(view: &View<'_>, ordinal: u32) -> Decision {
    if !may_add_members(view) {
        return Decision::Idle;
    }
    let kind = view.add_operation_type(ordinal);
    let Some(report) = view.observed.reports.get(&ordinal) else {
        // A configured member that is unreachable is handled elsewhere, not by a scale-up.
        if !view.members_at(ordinal).is_empty() {
            return Decision::Idle;
        }
        return Decision::wait(BlockerKind::PodsStarting, unreachable_reason(view, ordinal), kind, ordinal);
    };
    let (Some(cluster), Some(config), Some((via, leader))) = (view.cluster, view.config, view.leader) else {
        return Decision::Idle;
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
        if member.voter || !needs_another_voter(view) || view.is_departing_learner(report.member, ordinal) {
            return Decision::Idle;
        }
        if !view.is_caught_up(report.member) {
            let why = format!("{} catches up with the log", view.desired.name.pod(ordinal));
            return Decision::wait(BlockerKind::CatchingUp, why, kind, ordinal);
        }
        if let Some(why) = view.why_learner_cannot_vote(ordinal, report) {
            return Decision::wait(BlockerKind::CatchingUp, why, kind, ordinal);
        }
        return Decision::step(Step::Promote(change("promote")), kind, ordinal);
    }
    if report.cluster.is_some_and(|other| other != cluster) {
        return handle_foreign_disk(view, ordinal, report);
    }
    inject!(
        RemovedMemberAddedAgain,
        if report.state == MemberState::Removed {
            return Decision::step(Step::AddLearner(change("add")), kind, ordinal);
        }
    );
    match report.state {
        MemberState::Uninitialized => {
            let digest = leader.genesis_digest.clone();
            Decision::step(Step::Join { ordinal, cluster, digest }, kind, ordinal)
        }

        // It makes no difference whether the member still waits for the log or already follows it.
        MemberState::Joining | MemberState::Recovering | MemberState::Active
            if !view.was_removed(report.member) && !is_pvc_retired(view, ordinal) =>
        {
            Decision::step(Step::AddLearner(change("add")), kind, ordinal)
        }
        // The id of a removed member is never used again, so the disk gets a new one.
        // A member that was still joining at a scale-down was never added, so it has no removal to learn of.
        MemberState::Removed | MemberState::Joining => {
            Decision::step(Step::Renew { ordinal, member: report.member, left: None }, kind, ordinal)
        }
        MemberState::Halted(_) => {
            let why = format!("{} halted: its log says why", view.desired.name.pod(ordinal));
            Decision::wait(BlockerKind::MembersNotReady, why, kind, ordinal)
        }
        MemberState::Recovering | MemberState::Active | MemberState::Quarantined(_) => {
            let pod = view.desired.name.pod(ordinal);
            let why = format!("{pod} has yet to learn that its member {} was removed", report.member);
            Decision::wait(BlockerKind::MembersNotReady, why, kind, ordinal)
        }
    }
}

/// Whether the PVC is labelled as belonging to a removed member, whose disk must not be added
/// again under that id.
fn is_pvc_retired(view: &View<'_>, ordinal: u32) -> bool {
    view.observed.pvcs.get(&ordinal).is_some_and(|pvc| pvc.retired.is_some())
}

/// Whether fewer voters stay than the spec requests.
fn needs_another_voter(view: &View<'_>) -> bool {
    inject!(MaxVotersExceeded, return true);
    // Do not count members that are about to leave: the last of them may hold the only copy.
    let mut staying = view.own_voters();
    staying.retain(|voter| {
        view.member_ordinals.get(voter).is_none_or(|ordinal| *ordinal < view.desired.replicas)
    });
    staying.len() < view.desired.voters() as usize
}

/// Handles a disk of another log: one that a recovery has replaced is reused, and any other is left to the user.
fn handle_foreign_disk(view: &View<'_>, ordinal: u32, report: &Report) -> Decision {
    let kind = view.add_operation_type(ordinal);
    if let Some(left) = view.former_log(ordinal) {
        if view.observed.reports.values().any(|other| other.cluster == Some(left) && other.leads) {
            let why = format!(
                "members that were declared destroyed have formed a quorum of the former log {left} again: decide which \
                 log is right, and delete the PVCs of the other one"
            );
            return Decision::wait(BlockerKind::ForeignDisks, why, kind, ordinal);
        }
        // This disk's entries are in the recovered log, or the user has accepted their loss.
        let step = Step::Renew { ordinal, member: report.member, left: Some(left) };
        return Decision::step(step, kind, ordinal);
    }

    let why = format!(
        "the disk of {} belongs to another cluster: delete its PVC {} if its data is not needed",
        view.desired.name.pod(ordinal),
        view.desired.name.pvc(ordinal)
    );
    Decision::wait(BlockerKind::ForeignDisks, why, kind, ordinal)
}
