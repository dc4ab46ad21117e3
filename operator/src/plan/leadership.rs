//! Transfers leadership on request, and away from a leader that the operator cannot reach.

use std::cmp::Reverse;

use crate::crd::OperationType;
use crate::model::names::MemberId;
use crate::model::report::{DiskSpace, MemberState};
use crate::model::sites::PodRef;

use super::{Blocker, BlockerKind, Decision, Operation, Step, View};

/// Seconds for which a leader may be unreachable while its pod has an address: its node or the network may be busy.
const LEADER_TIMEOUT_SECONDS: i64 = 30;

/// Transfers leadership if the request names the current ballot. A request that cannot be executed now blocks nothing else,
/// and stays valid until the ballot changes.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let request = view.observed.transfer.as_ref();
    let (Some((from, leader)), Some(cluster), Some(request)) = (view.leader, view.cluster, request) else {
        return Decision::Idle;
    };
    if leader.ballot != request.ballot {
        return Decision::Idle;
    }
    let successor = match &request.to {
        None => view.next_leader(from),
        Some(pod) => named_successor(view, pod, from),
    };
    let Some((to, member)) = successor else { return Decision::Idle };
    debug_assert_ne!(from, to);
    Decision::step(Step::TransferLeader { from, to, member, cluster }, OperationType::Configure, from.own())
}

/// The pod of this name and its member, if that can take over from the leader in `from`.
fn named_successor(view: &View<'_>, name: &str, from: PodRef) -> Option<(PodRef, MemberId)> {
    let named = view.desired.find_pod(name).filter(|pod| *pod != from)?;
    let (_, report) = view.observed.all_reports().find(|(pod, _)| *pod == named)?;
    view.can_lead(report.member).then_some((named, report.member))
}

/// Handles a cluster in which no reachable member leads. All changes go through the leader, so one that only its followers
/// can reach would block them forever, for instance on a node that was given up but still runs. A reachable follower then
/// requests the leadership.
pub(super) fn decide_without_leader(view: &View<'_>, blocker: Blocker) -> Decision {
    let (Some(leader), BlockerKind::NoLeader) = (view.unreachable_leader, blocker.kind) else {
        return Decision::Wait(blocker, None);
    };
    let home_ordinal = view.member_ordinals.get(&leader).copied();
    let is_remote = home_ordinal.is_none() && view.desired.has_other_sites();
    // If every site did this, those that cannot reach each other would take the leadership in turns.
    if is_remote && !view.is_primary() && !mutant!(SitesTakeLeadership) {
        return Decision::Wait(blocker, None);
    }
    let operation = Operation { kind: OperationType::Repair, ordinal: home_ordinal };
    let pod = home_ordinal.and_then(|home_ordinal| view.observed.pods.get(&home_ordinal));
    let may_answer = is_remote || pod.is_some_and(|pod| pod.ip.is_some() && !pod.deleting);
    if may_answer && !view.has_run_for(&operation, LEADER_TIMEOUT_SECONDS) {
        return Decision::Wait(blocker, Some(operation));
    }
    match (view.cluster, best_follower(view, leader)) {
        (Some(cluster), Some((ordinal, member))) => {
            Decision::Do(Step::TakeLeadership { ordinal, member, cluster, from: leader }, operation)
        }
        _ => Decision::Wait(blocker, Some(operation)),
    }
}

/// The voter that should take over: reachable, active and with disk space. Prefers one that stays and has the newest
/// revision, and then the most up to date.
fn best_follower(view: &View<'_>, leader: MemberId) -> Option<(u32, MemberId)> {
    let candidates = view.observed.reports.iter().filter(|(_, report)| {
        let follows = report.leader == Some(leader) && report.state == MemberState::Active && report.ready;
        follows && view.is_live_voter(report.member) && report.disk_space != DiskSpace::Full
    });
    let (ordinal, report) = candidates.min_by_key(|&(&ordinal, report)| {
        (view.is_leaving_or_restarting(ordinal), Reverse(report.chosen_through), ordinal)
    })?;
    Some((*ordinal, report.member))
}
