//! Hands leadership over when a person asks for it, and takes it from a member that the operator cannot reach.

use std::cmp::Reverse;

use crate::crd::OperationType;
use crate::model::names::MemberId;
use crate::model::observed::{DiskSpace, MemberState};

use super::{Gate, GateKind, Operation, Step, Verdict, View};

/// Seconds for which a leader may be silent while its pod has an address: its node or the network may be busy.
const SILENCE: i64 = 30;

/// Transfers leadership if the current one is the one that the request names. A request that cannot be carried
/// out now delays nothing else: it stays until another leadership begins.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    let asked = view.observed.transfer.as_ref();
    let (Some((from, leader)), Some(cluster), Some(asked)) = (view.leader, view.cluster, asked) else {
        return Verdict::Idle;
    };
    if leader.ballot != asked.ballot {
        return Verdict::Idle;
    }
    let to = match &asked.to {
        None => view.successor(from),
        Some(pod) => {
            let named = view.desired.name.ordinal_of_pod(pod).filter(|ordinal| *ordinal != from);
            let fit = |ordinal| {
                let mut members = view.members_at(ordinal).into_iter();
                members.find(|m| view.can_lead(*m)).map(|m| (ordinal, m))
            };
            named.and_then(fit)
        }
    };
    let kind = OperationType::Configure;
    let step = to.map(|(to, member)| Step::TransferLeader { from, to, member, cluster });
    step.map_or(Verdict::Idle, |step| Verdict::step(step, kind, from))
}

/// What to do where no member that answers leads. All changes go through the leader, so one that answers its
/// followers but not the operator would hold them up forever: for instance on a node that was given up and still
/// runs. Then a follower that answers asks for the leadership.
pub(super) fn without_a_leader(view: &View<'_>, gate: Gate) -> Verdict {
    let Some(leader) = view.hidden_leader.filter(|_| gate.kind == GateKind::NoLeader) else {
        return Verdict::Wait(gate, None);
    };
    let home = view.member_ordinals.get(&leader).copied();
    let operation = Operation { kind: OperationType::Repair, ordinal: home };
    let pod = home.and_then(|home| view.observed.pods.get(&home));
    let may_answer = pod.is_some_and(|pod| pod.ip.is_some() && !pod.deleting);
    let waits = may_answer && !view.has_run_for(&operation, SILENCE);
    match (view.cluster, heir(view, leader).filter(|_| !waits)) {
        (Some(cluster), Some((ordinal, member))) => {
            Verdict::Do(Step::TakeLeadership { ordinal, member, cluster, from: leader }, operation)
        }
        _ => Verdict::Wait(gate, Some(operation)),
    }
}

/// The voter that should lead instead: it answers, is active and has space; preferably one that stays, with the newest
/// revision, and then the one that knows the most.
fn heir(view: &View<'_>, leader: MemberId) -> Option<(u32, MemberId)> {
    let voters = view.voters();
    let fit = view.observed.reports.iter().filter(|(_, r)| {
        let follows = r.leader == Some(leader) && r.state == MemberState::Active && r.ready;
        follows && voters.contains(&r.member) && view.live.contains(&r.member) && r.room != DiskSpace::Full
    });
    let best = fit.min_by_key(|(o, r)| (view.is_leaving_or_restarting(**o), Reverse(r.chosen_through), **o));
    best.map(|(o, r)| (*o, r.member))
}
