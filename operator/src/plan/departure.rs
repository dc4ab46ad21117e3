//! Takes a member out of the log without cutting off the application beside it. docs: design/operator-rules.md, rule 7.
//!
//! A removed member learns nothing more, so its socket stops working. An application must be able to append and to acknowledge
//! until it exits, which is some seconds after its pod gets SIGTERM. So the member of a running application leaves last:
//!
//! ```text
//! transfer leadership -> demote the voter -> its vote is released -> stop the pod -> the application exits -> remove the learner
//! ```
//!
//! A learner serves its socket and counts for no quorum, so stopping it costs no fault tolerance. Below the format level that
//! has demotions, the voter's pod stops as in a rolling restart, if all others are up and a quorum. A member without a running
//! application is removed at once.

use synod_types::Settings;

use super::{BlockerKind, Change, Decision, Operation, Step, View, majority, operation_id};
use crate::crd::OperationType;
use crate::model::names::MemberId;
use crate::model::observation::ObservedPod;
use crate::model::sites::PodRef;

/// Seconds without a leader after which a member that has left with its pod may be what the others lack.
const LEADERLESS_SECONDS: i64 = 30;

/// The next step by which a member leaves. It never costs the quorum.
pub(super) fn remove(view: &View<'_>, member: MemberId, ordinal: u32, kind: OperationType) -> Decision {
    let application = view.pod_with_application(member, ordinal);
    if application.is_some_and(|pod| pod.deleting || ordinal >= view.size()) {
        let why = format!("the application in {} is shutting down", view.desired.name.pod(ordinal));
        return Decision::wait(BlockerKind::PodsStopping, why, kind, ordinal);
    }
    // One voter is down at a time, so a scale-down that has stopped one must remove it first.
    if application.is_some()
        && let Some((stopped, at)) =
            view.voter_stopped_by_scale_down().filter(|(stopped, _)| *stopped != member)
    {
        return remove(view, stopped, at, OperationType::Shrink);
    }
    if let Some(first) = prepare(view, member, ordinal, kind) {
        return first;
    }
    let Some(pod) = application else {
        return propose(view, "remove", Step::RemoveMember, member, ordinal, kind);
    };
    if view.is_voter(member) && view.can_demote() {
        return propose(view, "demote", Step::DemoteVoter, member, ordinal, kind);
    }
    match stop_application(view, member, ordinal, pod, kind) {
        Some(step) => Decision::step(step, kind, ordinal),
        None => propose(view, "remove", Step::RemoveMember, member, ordinal, kind),
    }
}

/// Takes the vote of a member that stays. Below the format level for that, it is removed, and rejoins as a learner.
pub(super) fn take_vote(view: &View<'_>, member: MemberId, ordinal: u32) -> Decision {
    let kind = if view.desired.has_other_sites() { OperationType::Shrink } else { OperationType::Replace };
    prepare(view, member, ordinal, kind).unwrap_or_else(|| match view.can_demote() {
        true => propose(view, "demote", Step::DemoteVoter, member, ordinal, kind),
        false => propose(view, "remove", Step::RemoveMember, member, ordinal, kind),
    })
}

fn propose(
    view: &View<'_>,
    verb: &str,
    step: fn(Change) -> Step,
    member: MemberId,
    ordinal: u32,
    kind: OperationType,
) -> Decision {
    let (Some((via, _)), Some(cluster), Some(config)) = (view.leader, view.cluster, view.config) else {
        return Decision::wait(BlockerKind::NoLeader, "a leader is being elected", kind, ordinal);
    };
    let operation = operation_id(cluster, config.version, verb, member);
    Decision::step(
        step(Change { via, cluster, version: config.version, operation, member, ordinal }),
        kind,
        ordinal,
    )
}

/// What must happen before the log can do without a member: the others have a quorum, its files and the leadership.
fn prepare(view: &View<'_>, member: MemberId, ordinal: u32, kind: OperationType) -> Option<Decision> {
    let pod = view.desired.name.pod(ordinal);
    let wait = |blocker, why: String| Some(Decision::wait(blocker, why, kind, ordinal));
    let (Some((_, leader)), Some(cluster)) = (view.leader, view.cluster) else {
        return wait(BlockerKind::NoLeader, "a leader is being elected".into());
    };
    debug_assert!(view.is_configured(member), "only a configured member can leave");
    // A voter that is down may only be restarting, so a drain during a move must not hasten its end. A lost one is replaced.
    let is_vote_moving =
        kind == OperationType::Shrink && view.is_voter(member) && view.desired.has_other_sites();
    if is_vote_moving && let Some(blocker) = view.missing_voters_blocker(&view.desired.name.name) {
        return wait(blocker.kind, blocker.message);
    }
    if view.is_voter(member) && !view.has_quorum_without(member) {
        let hint = match view.voters().len() {
            3.. => "",
            _ if view.desired.has_other_sites() => ": raise the voters in spec.sites",
            // More voters are requested already.
            _ if view.desired.voters() >= 3 => "",
            _ if view.desired.max_voters < 3 => ": raise spec.maxVoters and spec.replicas",
            _ => ": raise spec.replicas",
        };
        let why = format!("without {pod} the remaining voters would have no live quorum{hint}");
        return wait(BlockerKind::QuorumAtRisk, why);
    }
    if (view.is_healthy(member) || is_vote_moving) && !has_quorum_with_files(view, member, ordinal) {
        let why = format!("the other voters are fetching history files or checkpoints that {pod} has");
        return wait(BlockerKind::CatchingUp, why);
    }
    let needs_transfer = leader.member == member;
    inject!(LeaderRemovedWithoutTransfer, needs_transfer = false);
    if !needs_transfer {
        return None;
    }
    let from = PodRef::Own(ordinal);
    match view.next_leader(from) {
        Some((to, member)) => {
            Some(Decision::step(Step::TransferLeader { from, to, member, cluster }, kind, ordinal))
        }
        None => wait(BlockerKind::NoSuccessor, format!("{pod} leads and no other voter has caught up")),
    }
}

/// Whether a quorum of the other voters has the files of the member at `leaving`, as far as they report it. The log itself
/// waits for history files before it retires a member, but not for checkpoints.
fn has_quorum_with_files(view: &View<'_>, member: MemberId, leaving: u32) -> bool {
    if view.desired.has_other_sites() {
        return !view.is_voter(member) || view.do_other_voters_have_files(member);
    }
    let mut rest = view.voters();
    rest.remove(&member);
    let ordinals = rest.iter().filter_map(|voter| view.member_ordinals.get(voter));
    let lacking = ordinals.filter(|ordinal| view.has_files_of(**ordinal, leaving) == Some(false)).count();
    rest.len() - lacking >= majority(rest.len())
}

/// The step that stops the pod of a member that is still configured; `None` if the member must be removed first after all.
fn stop_application(
    view: &View<'_>,
    member: MemberId,
    ordinal: u32,
    pod: &ObservedPod,
    kind: OperationType,
) -> Option<Step> {
    let is_voter = view.is_voter(member);
    // The disk of a voter must outlive its vote, and a PVC that is being deleted goes with the pod.
    if is_voter && (!view.can_restart(member) || view.is_pvc_terminating(ordinal)) {
        return None;
    }
    if kind == OperationType::Shrink {
        return Some(Step::Scale { from: ordinal + 1, to: ordinal });
    }
    let stop = Step::StopPod { ordinal, uid: pod.uid.clone() };
    if is_voter {
        // Its pod returns with the same disk. If the operator has missed the time in between, once must be enough.
        return (!has_restarted(view, pod, Operation { kind, ordinal: Some(ordinal) })).then_some(stop);
    }
    // The PVC goes first, so that the next pod gets a new one.
    let pvc = view.observed.pvcs.get(&ordinal).filter(|pvc| pvc.member == Some(member))?;
    Some(match pvc.deleting {
        true => stop,
        false => Step::DeletePvc { ordinal, uid: pvc.uid.clone(), version: pvc.version.clone() },
    })
}

/// Whether a pod was created after the operation began.
fn has_restarted(view: &View<'_>, pod: &ObservedPod, operation: Operation) -> bool {
    let began = view.observed.status.operation.as_ref().map(|recorded| recorded.started_at.0);
    view.running_operation() == Some(operation) && pod.created >= began
}

impl<'a> View<'a> {
    fn can_demote(&self) -> bool {
        self.leader.is_some_and(|(_, leader)| leader.format_level >= Settings::DEMOTE_VOTER_LEVEL)
    }

    /// Whether a voter can be down for a while without being the second one, or costing the quorum.
    fn can_restart(&self, voter: MemberId) -> bool {
        self.has_quorum_while_down(voter) && self.voters().iter().all(|other| self.is_participating(*other))
    }

    /// A voter that is still configured although its ordinal has been scaled away, with that ordinal.
    fn voter_stopped_by_scale_down(&self) -> Option<(MemberId, u32)> {
        self.voters().into_iter().find_map(|voter| {
            let ordinal = *self.member_ordinals.get(&voter)?;
            self.has_left_with_pod(voter, ordinal).then_some((voter, ordinal))
        })
    }

    /// The pod of a member whose socket works, if an application runs in it.
    fn pod_with_application(&self, member: MemberId, ordinal: u32) -> Option<&'a ObservedPod> {
        inject!(MemberRemovedBeforeApplication, return None);
        self.observed.pods.get(&ordinal).filter(|pod| pod.has_application && self.is_active(member))
    }

    /// Whether a learner is on its way out, and so must not get a vote. One that only has an old volume gets it if the log is
    /// short of more than its spare voter.
    pub(super) fn is_departing_learner(&self, member: MemberId, ordinal: u32) -> bool {
        let has_application = self.observed.pods.get(&ordinal).is_some_and(|pod| pod.has_application);
        let is_given_up = self.observed.replace.contains(&member) || self.is_pvc_terminating(ordinal);
        let is_migrating = self.desired.has_spare
            && self.ordinals_to_migrate().contains(&ordinal)
            && self.own_voters().len() + 1 >= self.desired.voters() as usize;
        has_application
            && self.is_configured(member)
            && !self.is_voter(member)
            && (is_given_up || is_migrating)
    }

    /// Whether a scale-down has stopped the pod of a member before its removal, and the other voters can complete that.
    pub(super) fn has_left_with_pod(&self, member: MemberId, ordinal: u32) -> bool {
        let voters = self.voters();
        let others = voters.iter().filter(|voter| **voter != member && !self.is_missing(**voter));
        let is_below_level = |level: u32| (1..Settings::DEMOTE_VOTER_LEVEL).contains(&level);
        let stops_first = !voters.contains(&member)
            || self.observed.reports.values().any(|report| is_below_level(report.format_level));
        ordinal >= self.size().max(self.desired.replicas)
            && stops_first
            && others.count() >= majority(voters.len())
            && self.observed.leaderless_seconds < LEADERLESS_SECONDS
    }
}
