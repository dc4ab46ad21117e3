//! The planner's view of the observations: where each member runs, which ones are live, and which one leads.
//!
//! A member is at the ordinal where it responds. An unreachable member is where its PVC says, or else where the
//! configuration says that it was added. Addresses and ordinals are never identities.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use k8s_openapi::jiff::Timestamp;

use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::{
    Config, DiskSpace, MemberState, Observed, ObservedPvc, Peer, Removed, Report,
};
use crate::validate::Desired;

use super::{Blocker, BlockerKind, Operation, Step};

/// Seconds within which the StatefulSet controller creates a missing pod, if it can.
const POD_CREATION_SECONDS: i64 = 15;

/// The combined observations of one reconcile.
pub struct View<'a> {
    /// The desired state.
    pub desired: &'a Desired,
    /// The observed state.
    pub observed: &'a Observed,
    /// The cluster's id; `None` until the status names it.
    pub cluster: Option<ClusterId>,
    /// Ordinal and report of the leader.
    pub leader: Option<(u32, &'a Report)>,
    /// The leader that a quorum follows, itself included, if the operator cannot reach it.
    pub unreachable_leader: Option<MemberId>,
    /// The newest configuration that any member of this cluster has applied.
    pub config: Option<&'a Config>,
    /// The ordinals of configured and reporting members.
    pub member_ordinals: BTreeMap<MemberId, u32>,
    /// Members that are connected to the leader. Without a reachable leader, those that report themselves as active, and the
    /// one that they follow.
    pub connected: BTreeSet<MemberId>,
    /// The connected members whose pods are not terminating. Decisions can rely on these.
    pub live: BTreeSet<MemberId>,
}

impl<'a> View<'a> {
    /// Combines the observations.
    pub fn new(desired: &'a Desired, observed: &'a Observed) -> View<'a> {
        let cluster = observed.status.cluster_id.as_deref().and_then(|id| ClusterId::from_str(id).ok());
        let of_cluster = |r: &&Report| cluster.is_some() && r.cluster == cluster;
        let leader = observed
            .reports
            .iter()
            .filter(|(_, r)| of_cluster(r) && r.leads && r.state == MemberState::Active)
            .max_by_key(|(_, r)| r.ballot)
            .map(|(o, r)| (*o, r));
        // The leader has the newest configuration. Without a leader, the newest known one is used.
        let config = leader.and_then(|(_, r)| r.config.as_ref()).or_else(|| {
            let known = observed.reports.values().filter(of_cluster).filter_map(|r| r.config.as_ref());
            known.max_by_key(|c| c.version)
        });
        let unreachable_leader = match leader {
            Some(_) => None,
            None => find_unreachable_leader(observed, cluster, config),
        };
        let member_ordinals = member_ordinals(desired, observed, config);
        let terminating = |member: &MemberId| {
            let pod = member_ordinals.get(member).and_then(|ordinal| observed.pods.get(ordinal));
            pod.is_some_and(|p| p.deleting)
        };
        let connected: BTreeSet<MemberId> = match leader {
            // The leader's connections count, because a member that the operator reaches may be partitioned from the leader.
            Some((_, r)) if !mutant!(ReachableCountsAsLive) => {
                let peers = r.peers.iter().filter(|p| p.connected).map(|p| p.member);
                std::iter::once(r.member).chain(peers).collect()
            }
            _ => observed
                .reports
                .values()
                .filter(|r| of_cluster(r) && r.state == MemberState::Active)
                // One that does not follow the others' leader may be cut off from them.
                .filter(|r| unreachable_leader.is_none() || r.leader == unreachable_leader)
                .map(|r| r.member)
                .chain(unreachable_leader)
                .collect(),
        };
        let live = connected.iter().copied().filter(|m| !terminating(m)).collect();
        View {
            desired,
            observed,
            cluster,
            leader,
            unreachable_leader,
            config,
            member_ordinals,
            connected,
            live,
        }
    }

    /// Replicas of the StatefulSet as the operator last wrote them; 0 if there is none. If someone else
    /// changes them, they are restored, never followed.
    pub fn size(&self) -> u32 {
        let own = |_: &u32| !mutant!(ManualSizeFollowed);
        self.observed.set.as_ref().map_or(0, |s| s.applied_size.filter(own).unwrap_or(s.replicas))
    }

    /// The number of ordinals of the StatefulSet that have no pod.
    pub(crate) fn missing_pods(&self) -> usize {
        (0..self.size()).filter(|ordinal| !self.observed.pods.contains_key(ordinal)).count()
    }

    /// Whether a pod cannot be created. Events do not show that reliably: Kubernetes drops them when an object has many.
    pub(super) fn is_pod_creation_failing(&self) -> bool {
        self.observed.missing_pod_seconds >= POD_CREATION_SECONDS
    }

    /// Ids of the voters.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.config.map(|c| c.voters().map(|m| m.member).collect()).unwrap_or_default()
    }

    /// Whether the member is in the newest configuration.
    pub fn is_configured(&self, member: MemberId) -> bool {
        self.config.is_some_and(|c| c.get(member).is_some())
    }

    /// The configured members at an ordinal. There are several if a lost one was there before.
    pub fn members_at(&self, ordinal: u32) -> Vec<MemberId> {
        let all = self.config.map(|c| c.members.as_slice()).unwrap_or_default();
        all.iter().map(|m| m.member).filter(|m| self.member_ordinals.get(m) == Some(&ordinal)).collect()
    }

    /// Whether a live quorum of the voters would remain if `without` left the configuration.
    /// docs: operator-rules.md, rule 3.
    pub fn has_quorum_without(&self, without: MemberId) -> bool {
        let mut rest = self.voters();
        rest.remove(&without);
        if mutant!(RemovalIgnoresQuorum) {
            return !rest.is_empty();
        }
        !rest.is_empty() && rest.iter().filter(|m| self.is_healthy(**m)).count() >= majority(rest.len())
    }

    /// Whether a live quorum of the voters would remain while `down` restarts.
    pub fn has_quorum_while_down(&self, down: MemberId) -> bool {
        let voters = self.voters();
        let up = voters.iter().filter(|m| **m != down && self.is_healthy(**m)).count();
        up >= majority(voters.len())
    }

    /// Whether the leader reports the member as connected and caught up, which includes the leader itself.
    pub fn is_caught_up(&self, member: MemberId) -> bool {
        let is_caught_up = |p: &Peer| p.member == member && p.connected && p.caught_up;
        self.leader.is_some_and(|(_, r)| r.member == member || r.peers.iter().any(is_caught_up))
    }

    /// Whether appends can rely on the member: it is live, active and caught up. Being connected is not enough, since its
    /// disk may hang.
    pub fn is_healthy(&self, member: MemberId) -> bool {
        self.is_participating(member) && self.is_caught_up(member)
    }

    /// Whether the member is live and, if it is reachable, reports itself as active.
    pub fn is_participating(&self, member: MemberId) -> bool {
        self.live.contains(&member) && self.is_active(member)
    }

    /// Whether the member is connected and, if it is reachable, reports itself as active. One that has just started is
    /// connected before it votes.
    pub fn is_active(&self, member: MemberId) -> bool {
        let mut own = self.observed.reports.values().filter(|r| r.member == member);
        self.connected.contains(&member) && own.all(|r| r.state == MemberState::Active)
    }

    /// Whether each pod is ready with the newest revision, and its member has caught up.
    pub fn is_rolled_out(&self) -> bool {
        (0..self.size()).all(|ordinal| self.is_ready(ordinal) && self.is_outdated(ordinal) == Some(false))
    }

    /// Whether the pod at an ordinal is ready, and its member has caught up.
    pub fn is_ready(&self, ordinal: u32) -> bool {
        let report = self.observed.reports.get(&ordinal);
        report.is_some_and(|r| r.ready && self.is_caught_up(r.member))
            && self.observed.pods.get(&ordinal).is_some_and(|p| p.ready && !p.deleting)
    }

    /// The log on the disk of an ordinal, if a recovery has replaced that log.
    pub fn former_log(&self, ordinal: u32) -> Option<ClusterId> {
        let found =
            self.observed.reports.get(&ordinal)?.cluster.filter(|found| Some(*found) != self.cluster)?;
        self.observed.status.former_cluster_ids.contains(&found.to_string()).then_some(found)
    }

    /// Whether the disk of an ordinal is deleted with its pod, because its PVC is being deleted.
    pub fn is_pvc_terminating(&self, ordinal: u32) -> bool {
        self.observed.pvcs.get(&ordinal).is_some_and(|c| c.deleting)
    }

    /// Whether the member at `ordinal` lacks no more history files and checkpoints than the one at `leaving`; `None` if either
    /// has not reported. A file that every member has lost is no reason to wait.
    pub(super) fn has_files_of(&self, ordinal: u32, leaving: u32) -> Option<bool> {
        let missing = |ordinal| self.observed.volumes.get(&ordinal).map(|volume| volume.missing_files);
        Some(missing(ordinal)? <= missing(leaving)? || mutant!(MissingFilesIgnored))
    }

    /// Whether neither the operator nor the leader can reach a member.
    pub fn is_missing(&self, member: MemberId) -> bool {
        !self.live.contains(&member) && !self.is_reachable(member)
    }

    /// Whether the unreachable pod at `ordinal` may have the disk of `member`, which the operator cannot reach either; the
    /// leader may. Only the annotation on the PVC names the disk's member. Without it, the disk can be any member's, since
    /// volumes can be swapped.
    pub fn may_have_disk_at(&self, member: MemberId, ordinal: u32) -> bool {
        let o = self.observed;
        if o.reports.contains_key(&ordinal) || o.reports.values().any(|r| r.member == member) {
            return false;
        }
        let Some(pvc) = o.pvcs.get(&ordinal) else { return o.pods.contains_key(&ordinal) };
        let annotated = |c: &ObservedPvc| c.member.filter(|_| !c.identity_lacks_volume);
        match annotated(pvc) {
            _ if pvc.volume.is_none() => false,
            Some(annotated) => annotated == member,
            None => !o
                .pvcs
                .iter()
                .any(|(other, c)| !o.reports.contains_key(other) && annotated(c) == Some(member)),
        }
    }

    /// A configured member whose disk may be that of an unreachable pod.
    pub fn possible_member_at(&self, ordinal: u32) -> Option<MemberId> {
        let o = self.observed;
        if o.pvcs.get(&ordinal).is_none_or(|c| c.stranded) {
            return None;
        }
        let at_home = |m: MemberId| {
            let home_ordinal = self.member_ordinals.get(&m).filter(|home_ordinal| **home_ordinal != ordinal);
            home_ordinal.and_then(|home_ordinal| o.pvcs.get(home_ordinal)).is_some_and(|c| c.stranded)
        };
        let mut members = self.config?.members.iter().map(|m| m.member);
        members.find(|m| self.may_have_disk_at(*m, ordinal) && !at_home(*m))
    }

    /// Whether a volume is bound to nodes that do not exist, and its member, if known, is unreachable.
    pub fn is_stranded(&self, ordinal: u32, member: Option<MemberId>) -> bool {
        member.is_none_or(|m| self.is_missing(m))
            && self.observed.pvcs.get(&ordinal).is_some_and(|c| c.stranded && !c.deleting)
    }

    /// Time since which the volume has been stranded, as recorded in the status.
    pub fn stranded_since(&self, ordinal: u32, member: Option<MemberId>) -> Option<Timestamp> {
        let (pod, id) = (self.desired.name.pod(ordinal), member.map(|m| m.to_string()));
        let mut members = self.observed.status.members.iter();
        let known = members.find(|m| m.pod == pod && m.member_id == id)?;
        known.lost_since.as_ref().map(|t| t.0)
    }

    /// Whether the operator reaches no member, although the kubelets report enough of them as ready. The problem is then the
    /// network, not the log.
    fn are_all_unreachable(&self) -> bool {
        let sidecar_ready =
            self.observed.pods.values().filter(|pod| pod.sidecar_ready && !pod.deleting).count();
        self.observed.reports.is_empty() && sidecar_ready >= majority(self.max_possible_voters())
    }

    /// The most voters that the current pods can hold, for when no member reports the configuration. The spec may already
    /// want another number.
    pub(crate) fn max_possible_voters(&self) -> usize {
        usize::try_from(self.size().min(self.desired.max_voters)).unwrap_or(usize::MAX)
    }

    /// Why the membership cannot be changed now: too few voters respond, or there is no leader.
    pub fn quorum_blocker(&self) -> Option<Blocker> {
        if self.are_all_unreachable() {
            let first = self.observed.unreachable.iter().next();
            let why = first.map(|(o, why)| format!(" ({}: {why})", self.desired.name.pod(*o)));
            let why = format!(
                "the operator reaches no member, but their kubelets report them as ready: appends probably continue{}",
                why.unwrap_or_default()
            );
            return Some(Blocker::new(BlockerKind::Unreachable, why));
        }
        let voters = self.voters();
        let live = voters.intersection(&self.connected).count();
        let needed = majority(voters.len());
        if voters.is_empty() {
            let why = "no member that knows the configuration is reachable";
            let advice = self
                .archive_advice()
                .map(|advice| format!("; if all volumes are lost, {advice}"))
                .unwrap_or_default();
            let cause = (0..self.size()).find(|ordinal| self.cause(*ordinal).is_some());
            let detail =
                cause.map(|ordinal| format!(" ({})", unreachable_reason(self, ordinal))).unwrap_or_default();
            return Some(Blocker::new(BlockerKind::QuorumLost, format!("{why}{detail}{advice}")));
        }
        let is_active = |r: &&Report| r.state == MemberState::Active && voters.contains(&r.member);
        let active = self.observed.reports.values().filter(is_active).count();
        if let Some((leader, _)) = self.leader.filter(|_| live < needed && active >= needed) {
            let why = format!(
                "a quorum is reachable, but {} leads and is not connected to it",
                self.desired.name.pod(leader)
            );
            return Some(Blocker::new(BlockerKind::NoLeader, why));
        }
        if live < needed {
            let unreachable = (0..self.size()).filter(|ordinal| !self.observed.reports.contains_key(ordinal));
            let unreachable: Vec<String> =
                unreachable.map(|ordinal| unreachable_reason(self, ordinal)).collect();
            let detail =
                if unreachable.is_empty() { String::new() } else { format!(" ({})", unreachable.join("; ")) };
            return Some(Blocker::new(
                BlockerKind::QuorumLost,
                format!("{live} of {} voters are reachable, {needed} are needed{detail}", voters.len()),
            ));
        }
        if self.leader.is_none() {
            let why = match self.unreachable_leader {
                Some(leader) => {
                    let pod = self
                        .member_ordinals
                        .get(&leader)
                        .map(|o| format!(" of {}", self.desired.name.pod(*o)));
                    let pod = pod.unwrap_or_default();
                    format!("member {leader}{pod} leads, but the operator cannot reach it")
                }
                None => "a quorum is reachable and is electing a leader".to_owned(),
            };
            return Some(Blocker::new(BlockerKind::NoLeader, why));
        }
        None
    }

    /// Why the next change must wait for the previous one.
    pub fn pending_change_blocker(&self) -> Option<Blocker> {
        let (_, leader) = self.leader?;
        if !leader.in_force {
            let version = leader.config.as_ref().map_or(0, |c| c.version);
            return Some(Blocker::new(
                BlockerKind::ChangePending,
                format!("configuration {version} is not in force yet"),
            ));
        }
        let waits = |r: &&Removed| {
            !r.retired && !mutant!(PvcDeletedBeforeRetirement) && self.must_await_retirement(r)
        };
        let removed = leader.removed.iter().find(waits)?;
        let who = self
            .member_ordinals
            .get(&removed.member)
            .map_or(String::new(), |o| format!(" on {}", self.desired.name.pod(*o)));
        Some(Blocker::new(
            BlockerKind::Retiring,
            format!(
                "member {}{who} is still needed until a quorum without it holds its older slots",
                removed.member
            ),
        ))
    }

    /// Whether to wait for a removed member that is not retired yet: the newest change removed it, or it has a disk that
    /// must not be deleted yet. The label on a retained PVC shows that its member was retired, which is permanent.
    fn must_await_retirement(&self, removed: &Removed) -> bool {
        let o = self.observed;
        let retained = |ordinal: &u32| o.pvcs.get(ordinal).is_some_and(|c| c.retired.is_some());
        self.config.is_some_and(|c| c.version == removed.version)
            || o.reports.iter().any(|(ordinal, r)| r.member == removed.member && !retained(ordinal))
            || o.pvcs.values().any(|c| c.member == Some(removed.member) && c.retired.is_none())
    }

    /// Whether the log records this member as removed.
    pub fn was_removed(&self, member: MemberId) -> bool {
        self.leader.is_some_and(|(_, r)| r.removed.iter().any(|gone| gone.member == member))
    }

    /// Whether the log records this member as removed and retired.
    pub fn is_retired(&self, member: MemberId) -> bool {
        self.leader.is_some_and(|(_, r)| {
            let done = |gone: &&Removed| gone.retired || mutant!(PvcDeletedBeforeRetirement);
            r.removed.iter().filter(done).any(|gone| gone.member == member)
        })
    }

    /// The operation in the status, in the form in which a plan names it.
    pub fn running_operation(&self) -> Option<Operation> {
        let recorded = self.observed.status.operation.as_ref()?;
        let ordinal = recorded.member.as_deref().and_then(|pod| self.desired.name.ordinal_of_pod(pod));
        Some(Operation { kind: recorded.kind, ordinal })
    }

    /// Whether this is the recorded operation, and it has exceeded the deadline.
    pub fn is_overdue(&self, operation: Option<&Operation>) -> bool {
        operation.is_some_and(|operation| self.has_run_for(operation, self.desired.deadline_seconds))
    }

    /// Whether this is the recorded operation, and it began more than `seconds` ago.
    pub(super) fn has_run_for(&self, operation: &Operation, seconds: i64) -> bool {
        let Some(recorded) = self.observed.status.operation.as_ref() else { return false };
        let same = self.running_operation().as_ref() == Some(operation);
        same && self.observed.now.duration_since(recorded.started_at.0).as_secs() > seconds
    }

    /// Whether the operator can reach the member.
    pub fn is_reachable(&self, member: MemberId) -> bool {
        is_reachable(self.observed, member)
    }

    /// Whether leadership can be transferred to a member: it is a healthy voter, and the operator can reach it.
    pub(super) fn can_lead(&self, member: MemberId) -> bool {
        self.voters().contains(&member) && self.is_healthy(member) && self.is_reachable(member)
    }

    /// Whether the leader reports that a member recently gave up leadership. It would probably give it up again.
    pub(super) fn gave_up_leadership(&self, member: MemberId) -> bool {
        self.leader.is_some_and(|(_, r)| r.peers.iter().any(|p| p.member == member && p.gave_up_leadership))
    }

    /// Whether the member at an ordinal is about to leave, or to restart: others are preferred as leaders, in this order.
    pub(super) fn is_leaving_or_restarting(&self, ordinal: u32) -> (bool, bool) {
        (ordinal >= self.desired.replicas, self.is_outdated(ordinal) == Some(true))
    }

    /// The voter that should take over leadership from the member at `from`: one that appends can rely on,
    /// preferably with space on its disk, one that did not give up leadership, with the newest revision and one that stays; then by
    /// zone and ordinal.
    pub fn next_leader(&self, from: u32) -> Option<(u32, MemberId)> {
        let fit = self.voters().into_iter().filter(|m| self.can_lead(*m));
        let candidates =
            fit.filter_map(|m| self.member_ordinals.get(&m).map(|o| (*o, m))).filter(|(o, _)| *o != from);
        let is_full = |o| self.observed.reports.get(&o).is_some_and(|r| r.disk_space == DiskSpace::Full);
        candidates.min_by_key(|&(o, m)| {
            (
                is_full(o),
                self.gave_up_leadership(m),
                self.is_leaving_or_restarting(o),
                self.zone_rank(o),
                o,
                m,
            )
        })
    }

    /// The zone of an ordinal. While its pod has no node, that is where its volume was last used.
    pub(crate) fn zone(&self, ordinal: u32) -> Option<&'a str> {
        let o = self.observed;
        if let Some(pod) = o.pods.get(&ordinal).filter(|pod| pod.node.is_some()) {
            return pod.zone.as_deref();
        }
        let pvc = &o.pvcs.get(&ordinal)?.uid;
        o.status.members.iter().find(|member| member.pvc_uid.as_ref() == Some(pvc))?.zone.as_deref()
    }

    /// The position of an ordinal's zone in `spec.leader.preferredZones`. All other zones come last.
    pub(super) fn zone_rank(&self, ordinal: u32) -> usize {
        let mut preferred = self.desired.preferred_zones().iter();
        preferred.position(|zone| Some(zone.as_str()) == self.zone(ordinal)).unwrap_or(usize::MAX)
    }

    /// The number of voters in the zone of an ordinal; `None` if that is not known.
    pub(crate) fn voters_in_zone_of(&self, ordinal: u32) -> Option<usize> {
        let zone = self.zone(ordinal)?;
        let ordinals = self.voters().into_iter().filter_map(|member| self.member_ordinals.get(&member));
        Some(ordinals.filter(|other| self.zone(**other) == Some(zone)).count())
    }

    /// Whether the pod has an older revision; `None` if that cannot be known yet.
    /// docs: operator-rules.md, rule 9.
    pub fn is_outdated(&self, ordinal: u32) -> Option<bool> {
        let set = self.observed.set.as_ref()?;
        let seen = set.observed_generation == set.generation || mutant!(StaleRevisionTrusted);
        if !seen || set.update_revision.is_empty() {
            return None;
        }
        self.observed.pods.get(&ordinal).map(|p| p.revision != set.update_revision)
    }

    /// Whether a pod must restart, for a new revision or for its file system to grow.
    pub(crate) fn needs_restart(&self, ordinal: u32) -> bool {
        self.is_outdated(ordinal) == Some(true) || self.resize_needs_restart(ordinal)
    }

    /// Whether the step may cost a healthy voter. Removing a learner, or a voter that is down, does not.
    pub(super) fn can_reduce_healthy_voters(&self, step: &Step) -> bool {
        match step {
            Step::RemoveMember(change) => self.is_live_voter(change.member),
            Step::Evict { ordinal, .. } | Step::DeletePod { ordinal, .. } => {
                self.members_at(*ordinal).into_iter().any(|m| self.is_live_voter(m))
            }
            Step::TransferLeader { .. } | Step::TakeLeadership { .. } | Step::ReturnLeadership { .. } => true,
            _ => false,
        }
    }

    fn is_live_voter(&self, member: MemberId) -> bool {
        self.live.contains(&member) && self.voters().contains(&member)
    }

    /// The operation under which a new member at an ordinal is added.
    pub fn add_operation_type(&self, ordinal: u32) -> OperationType {
        match self.observed.status.operation.as_ref() {
            Some(op)
                if op.kind == OperationType::Replace
                    && op.member.as_deref() == Some(&self.desired.name.pod(ordinal)) =>
            {
                OperationType::Replace
            }
            _ => OperationType::Grow,
        }
    }
}

/// The number of members that form a quorum of `voters`.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

fn is_reachable(observed: &Observed, member: MemberId) -> bool {
    observed.reports.values().any(|r| r.member == member)
}

/// The unreachable leader that members follow, if they form a quorum with it.
fn find_unreachable_leader(
    observed: &Observed,
    cluster: Option<ClusterId>,
    config: Option<&Config>,
) -> Option<MemberId> {
    let voters: BTreeSet<MemberId> = config?.voters().map(|m| m.member).collect();
    let following = observed
        .reports
        .values()
        .filter(|r| r.cluster == cluster && r.state == MemberState::Active && voters.contains(&r.member));
    // One that is partitioned from the others knows no leader, whatever its ballot is.
    let newest = following.clone().max_by_key(|r| (r.leader.is_some(), r.ballot))?;
    let leader = newest.leader.filter(|m| voters.contains(m) && !is_reachable(observed, *m))?;
    let count = following.filter(|r| r.leader == Some(leader)).count() + 1;
    (count >= majority(voters.len())).then_some(leader)
}

/// The ordinals of members: from the reports first, then from the identity annotations on PVCs, then from the names in the
/// configuration.
fn member_ordinals(
    desired: &Desired,
    observed: &Observed,
    config: Option<&Config>,
) -> BTreeMap<MemberId, u32> {
    let mut member_ordinals = BTreeMap::new();
    for member in config.map(|c| c.members.as_slice()).unwrap_or_default() {
        if let Some(ordinal) = desired.name.ordinal_of_pod(&member.name) {
            member_ordinals.insert(member.member, ordinal);
        }
    }
    for (ordinal, pvc) in &observed.pvcs {
        if let Some(member) = pvc.member.filter(|_| pvc.retired.is_none()) {
            member_ordinals.insert(member, *ordinal);
        }
    }
    for (ordinal, report) in &observed.reports {
        member_ordinals.insert(report.member, *ordinal);
    }
    member_ordinals
}

/// Why the member at an ordinal is unreachable, as a message.
pub(super) fn unreachable_reason(view: &View<'_>, ordinal: u32) -> String {
    let pod = view.desired.name.pod(ordinal);
    if let Some(cause) = view.cause(ordinal) {
        return format!("{pod}: {cause}");
    }
    match (view.observed.pods.get(&ordinal), view.observed.unreachable.get(&ordinal)) {
        (None, _) if view.is_pod_creation_failing() => {
            format!(
                "{pod} is not being created; see `kubectl describe statefulset {}`",
                view.desired.name.name
            )
        }
        (None, _) => format!("{pod} does not exist yet"),
        (Some(p), _) if p.deleting => format!("{pod} is stopping"),
        (Some(p), Some(why)) => format!("{pod}: {}", p.warning.as_ref().unwrap_or(why)),
        (Some(_), None) => format!("{pod} is starting"),
    }
}
