//! The planner's view of the observations: where each member runs, which ones are live, and which one leads.
//!
//! A member is at the ordinal where it responds. An unreachable member is where its PVC says, or else where the
//! configuration says that it was added. Addresses and ordinals are never identities.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::str::FromStr;

use k8s_openapi::jiff::Timestamp;

use crate::build::claims;
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::{Observed, ObservedPod, ObservedPvc, ObservedSet};
use crate::model::report::{Config, DiskSpace, MemberState, Peer, Removed, Report};
use crate::model::sites::PodRef;
use crate::validate::Desired;

pub(crate) use super::reports::majority;
use super::reports::{
    active_members, connected_to, find_leader, find_unreachable_leader, is_reachable, member_ordinals,
    newest_config,
};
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
    /// Pod and report of the leader.
    pub leader: Option<(PodRef, &'a Report)>,
    /// The leader that a quorum follows, itself included, if the operator cannot reach it.
    pub unreachable_leader: Option<MemberId>,
    /// The newest configuration that any member of this cluster has applied.
    pub config: Option<&'a Config>,
    /// The ordinals of the configured and the reporting members of this site.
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
        View::of_log(desired, observed, cluster)
    }

    /// As [`View::new`], but a site that has no log yet gets the view of the one that it is to join.
    pub(crate) fn of_site(desired: &'a Desired, observed: &'a Observed) -> View<'a> {
        match &desired.sites {
            Some(sites) => View::of_log(desired, observed, Some(sites.log)),
            None => View::new(desired, observed),
        }
    }

    fn of_log(desired: &'a Desired, observed: &'a Observed, cluster: Option<ClusterId>) -> View<'a> {
        let leader = find_leader(observed, cluster);
        // The leader has the newest configuration. Without a leader, the newest known one is used.
        let config = match leader {
            Some((_, Report { config: Some(config), .. })) => Some(config),
            _ => newest_config(observed, cluster),
        };
        let unreachable_leader = match leader {
            Some(_) => None,
            None => find_unreachable_leader(observed, cluster, config),
        };
        let member_ordinals = member_ordinals(desired, observed, config);
        let connected = match leader {
            // The leader's connections count, because a member that the operator reaches may be partitioned from the leader.
            Some((_, report)) => connected_to(report),
            None => active_members(observed, cluster, unreachable_leader),
        };
        inject!(ReachableCountsAsLive, connected = active_members(observed, cluster, unreachable_leader));
        let is_terminating = |member: &MemberId| {
            let Some(ordinal) = member_ordinals.get(member) else { return false };
            observed.pods.get(ordinal).is_some_and(|pod| pod.deleting)
        };
        let mut live = connected.clone();
        live.retain(|member| !is_terminating(member));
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
        let Some(set) = &self.observed.set else { return 0 };
        inject!(ManualSizeFollowed, return set.replicas);
        set.applied_size.unwrap_or(set.replicas)
    }

    /// The ordinals of the StatefulSet that no pending scale-down removes.
    pub(super) fn staying_ordinals(&self) -> Range<u32> {
        0..self.size().min(self.desired.replicas)
    }

    /// The StatefulSet, unless it is being deleted.
    pub(super) fn staying_set(&self) -> Option<&'a ObservedSet> {
        self.observed.set.as_ref().filter(|set| !set.deleting)
    }

    /// The pod at an ordinal, unless it is terminating.
    pub(super) fn staying_pod(&self, ordinal: u32) -> Option<&'a ObservedPod> {
        self.observed.pods.get(&ordinal).filter(|pod| !pod.deleting)
    }

    /// Whether the status records that the log has had a leader.
    pub(super) fn is_bootstrapped(&self) -> bool {
        self.observed.status.bootstrap.as_ref().is_some_and(|bootstrap| bootstrap.done)
    }

    /// The number of ordinals of the StatefulSet that have no pod.
    pub(crate) fn missing_pods(&self) -> usize {
        (0..self.size()).filter(|ordinal| !self.observed.pods.contains_key(ordinal)).count()
    }

    /// Whether a pod cannot be created. Events do not show that reliably: Kubernetes drops them when an object has many.
    pub(crate) fn is_pod_creation_failing(&self) -> bool {
        self.observed.missing_pod_seconds >= POD_CREATION_SECONDS
    }

    /// Ids of the voters at all sites.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        let Some(config) = self.config else { return BTreeSet::new() };
        config.voters().map(|voter| voter.member).collect()
    }

    /// Ids of the voters and learners.
    pub(super) fn configured_members(&self) -> impl Iterator<Item = MemberId> {
        let members = self.config.map_or(&[][..], |config| &config.members);
        members.iter().map(|configured| configured.member)
    }

    pub(super) fn is_voter(&self, member: MemberId) -> bool {
        let Some(config) = self.config else { return false };
        config.voters().any(|voter| voter.member == member)
    }

    /// Whether this site has at least as many voters as the spec requests.
    pub(super) fn has_all_voters(&self) -> bool {
        self.own_voters().len() >= self.desired.voters() as usize
    }

    pub(super) fn has_voter_at(&self, ordinal: u32) -> bool {
        self.members_at(ordinal).into_iter().any(|member| self.is_voter(member))
    }

    pub(super) fn has_live_member_at(&self, ordinal: u32) -> bool {
        self.members_at(ordinal).iter().any(|member| self.live.contains(member))
    }

    pub(super) fn is_leader_at(&self, ordinal: u32) -> bool {
        self.leader.is_some_and(|(leader, _)| leader == PodRef::Own(ordinal))
    }

    pub(crate) fn count_healthy(&self, members: &BTreeSet<MemberId>) -> usize {
        members.iter().filter(|member| self.is_healthy(**member)).count()
    }

    /// Whether the member is in the newest configuration.
    pub fn is_configured(&self, member: MemberId) -> bool {
        self.config.is_some_and(|config| config.get(member).is_some())
    }

    /// The configured members at an ordinal. There are several if a lost one was there before.
    pub fn members_at(&self, ordinal: u32) -> Vec<MemberId> {
        self.configured_members()
            .filter(|member| self.member_ordinals.get(member) == Some(&ordinal))
            .collect()
    }

    /// Whether a live quorum of the voters would remain if `without` left the configuration.
    /// docs: design/operator-rules.md, rule 3.
    pub fn has_quorum_without(&self, without: MemberId) -> bool {
        let mut rest = self.voters();
        rest.remove(&without);
        inject!(RemovalIgnoresQuorum, return !rest.is_empty());
        // A majority is at least one, so the last voter is never removed.
        self.count_healthy(&rest) >= majority(rest.len())
    }

    /// Whether a live quorum of the voters would remain while `down` restarts.
    pub fn has_quorum_while_down(&self, down: MemberId) -> bool {
        let mut voters = self.voters();
        // Unlike a removal, a restart does not make the quorum smaller.
        let quorum = majority(voters.len());
        voters.remove(&down);
        self.count_healthy(&voters) >= quorum
    }

    /// Whether the leader reports the member as connected and caught up, which includes the leader itself.
    pub fn is_caught_up(&self, member: MemberId) -> bool {
        let Some((_, leader)) = self.leader else { return false };
        let is_caught_up = |peer: &Peer| peer.member == member && peer.connected && peer.caught_up;
        leader.member == member || leader.peers.iter().any(is_caught_up)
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
        let mut own = self.observed.all_reports().filter(|(_, report)| report.member == member);
        self.connected.contains(&member) && own.all(|(_, report)| report.state == MemberState::Active)
    }

    /// Whether each pod is ready with the newest revision, and its member has caught up.
    pub fn is_rolled_out(&self) -> bool {
        (0..self.size()).all(|ordinal| self.is_ready(ordinal) && self.is_outdated(ordinal) == Some(false))
    }

    /// Whether the pod at an ordinal is ready, and its member has caught up.
    pub fn is_ready(&self, ordinal: u32) -> bool {
        let (Some(report), Some(pod)) = (self.observed.reports.get(&ordinal), self.staying_pod(ordinal))
        else {
            return false;
        };
        pod.ready && report.ready && self.is_caught_up(report.member)
    }

    /// The log on the disk of an ordinal, if a recovery has replaced that log.
    pub fn former_log(&self, ordinal: u32) -> Option<ClusterId> {
        let found = self.observed.reports.get(&ordinal)?.cluster?;
        let is_former = self.observed.status.former_cluster_ids.contains(&found.to_string());
        (is_former && Some(found) != self.cluster).then_some(found)
    }

    /// Whether the disk of an ordinal is deleted with its pod, because its PVC is being deleted.
    pub fn is_pvc_terminating(&self, ordinal: u32) -> bool {
        self.observed.pvcs.get(&ordinal).is_some_and(|pvc| pvc.deleting)
    }

    /// Whether the member at `ordinal` lacks no more history files and checkpoints than the one at `leaving`; `None` if either
    /// has not reported. A file that every member has lost is no reason to wait.
    pub(super) fn has_files_of(&self, ordinal: u32, leaving: u32) -> Option<bool> {
        let missing_here = self.observed.volumes.get(&ordinal)?.missing_files;
        let missing_at_leaving = self.observed.volumes.get(&leaving)?.missing_files;
        inject!(MissingFilesIgnored, return Some(true));
        Some(missing_here <= missing_at_leaving)
    }

    /// Whether neither the operator nor the leader can reach a member.
    pub fn is_missing(&self, member: MemberId) -> bool {
        !self.live.contains(&member) && !self.is_reachable(member)
    }

    /// Whether the unreachable pod at `ordinal` may have the disk of `member`, which the operator cannot reach either; the
    /// leader may. Only the annotation on the PVC names the disk's member. Without it, the disk can be any member's, since
    /// volumes can be swapped.
    pub fn may_have_disk_at(&self, member: MemberId, ordinal: u32) -> bool {
        let observed = self.observed;
        if observed.reports.contains_key(&ordinal) || self.is_reachable(member) {
            return false;
        }
        let Some(pvc) = observed.pvcs.get(&ordinal) else { return observed.pods.contains_key(&ordinal) };
        if pvc.volume.is_none() {
            return false;
        }
        // An annotation that does not name its volume may have been copied from another PVC.
        let annotated_member = |pvc: &ObservedPvc| if pvc.identity_lacks_volume { None } else { pvc.member };
        if let Some(annotated) = annotated_member(pvc) {
            return annotated == member;
        }
        // The disk is unidentified, so it may be the member's unless another unreachable pod is known to have that.
        let is_elsewhere = observed.pvcs.iter().any(|(other, pvc)| {
            !observed.reports.contains_key(other) && annotated_member(pvc) == Some(member)
        });
        !is_elsewhere
    }

    /// A configured member whose disk may be that of an unreachable pod.
    pub fn possible_member_at(&self, ordinal: u32) -> Option<MemberId> {
        let pvcs = &self.observed.pvcs;
        // No node can use a stranded volume, whichever member's it is.
        if pvcs.get(&ordinal)?.stranded {
            return None;
        }
        // A stranded volume at the member's own ordinal explains why it is unreachable.
        let is_stranded_at_home = |member: &MemberId| {
            let Some(home) = self.member_ordinals.get(member) else { return false };
            pvcs.get(home).is_some_and(|pvc| pvc.stranded)
        };
        self.configured_members()
            .find(|member| self.may_have_disk_at(*member, ordinal) && !is_stranded_at_home(member))
    }

    /// Whether a volume is bound to nodes that do not exist, and its member, if known, is unreachable.
    pub fn is_stranded(&self, ordinal: u32, member: Option<MemberId>) -> bool {
        let Some(pvc) = self.observed.pvcs.get(&ordinal) else { return false };
        pvc.stranded && !pvc.deleting && member.is_none_or(|member| self.is_missing(member))
    }

    /// Time since which the volume has been stranded, as recorded in the status.
    pub fn stranded_since(&self, ordinal: u32, member: Option<MemberId>) -> Option<Timestamp> {
        let (pod, id) = (self.desired.name.pod(ordinal), member.map(|member| member.to_string()));
        let mut members = self.observed.status.members.iter();
        let recorded = members.find(|status| status.pod == pod && status.member_id == id)?;
        Some(recorded.lost_since.as_ref()?.0)
    }

    /// The most voters that the current pods can hold, for when no member reports the configuration. The spec may already
    /// want another number.
    pub(crate) fn max_possible_voters(&self) -> usize {
        usize::try_from(self.size().min(self.desired.max_voters)).unwrap_or(usize::MAX)
    }

    /// Why the next change must wait for the previous one.
    pub fn pending_change_blocker(&self) -> Option<Blocker> {
        let (_, leader) = self.leader?;
        if !leader.in_force {
            let version = leader.config.as_ref().map_or(0, |config| config.version);
            return Some(Blocker::new(
                BlockerKind::ChangePending,
                format!("configuration {version} is not in force yet"),
            ));
        }
        inject!(PvcDeletedBeforeRetirement, return None);
        let removed =
            leader.removed.iter().find(|removed| !removed.retired && self.must_await_retirement(removed))?;
        let who = match self.member_ordinals.get(&removed.member) {
            Some(ordinal) => format!(" on {}", self.desired.name.pod(*ordinal)),
            None => String::new(),
        };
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
        let observed = self.observed;
        let is_retained = |ordinal: &u32| observed.pvcs.get(ordinal).is_some_and(|pvc| pvc.retired.is_some());
        let is_newest_change = self.config.is_some_and(|config| config.version == removed.version);
        let is_running = observed
            .reports
            .iter()
            .any(|(ordinal, report)| report.member == removed.member && !is_retained(ordinal));
        let has_pvc =
            observed.pvcs.values().any(|pvc| pvc.member == Some(removed.member) && pvc.retired.is_none());
        is_newest_change || is_running || has_pvc
    }

    /// Whether the log records this member as removed.
    pub fn was_removed(&self, member: MemberId) -> bool {
        let Some((_, leader)) = self.leader else { return false };
        leader.removed.iter().any(|removed| removed.member == member)
    }

    /// Whether the log records this member as removed and retired.
    pub fn is_retired(&self, member: MemberId) -> bool {
        inject!(PvcDeletedBeforeRetirement, return self.was_removed(member));
        let Some((_, leader)) = self.leader else { return false };
        leader.removed.iter().any(|removed| removed.member == member && removed.retired)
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
        self.is_voter(member) && self.is_healthy(member) && self.is_reachable(member)
    }

    /// Whether the leader reports that a member recently gave up leadership. It would probably give it up again.
    pub(super) fn gave_up_leadership(&self, member: MemberId) -> bool {
        let Some((_, leader)) = self.leader else { return false };
        leader.peers.iter().any(|peer| peer.member == member && peer.gave_up_leadership)
    }

    /// Whether the member at an ordinal is about to leave, or to restart: others are preferred as leaders, in this order.
    pub(super) fn is_leaving_or_restarting(&self, ordinal: u32) -> (bool, bool) {
        (ordinal >= self.desired.replicas, self.is_outdated(ordinal) == Some(true))
    }

    /// The voter that should take over leadership from the member in `from`: one that appends can rely on, preferably with space
    /// on its disk, one that did not give up leadership, with the newest revision and one that stays; then by site, zone and ordinal.
    pub fn next_leader(&self, from: PodRef) -> Option<(PodRef, MemberId)> {
        let reports = self.observed.all_reports();
        let candidates = reports.filter(|(pod, report)| *pod != from && self.can_lead(report.member));
        let (pod, report) = candidates.min_by_key(|&(pod, report)| {
            let (is_leaving, is_restarting, rank) = match pod {
                PodRef::Own(ordinal) => {
                    let (is_leaving, is_restarting) = self.is_leaving_or_restarting(ordinal);
                    (is_leaving, is_restarting, self.zone_rank(ordinal))
                }
                // Its revision is not known here, and the primary site would draw the leadership from any other.
                PodRef::Remote(_) => (false, true, usize::from(!self.is_at_primary(pod))),
            };
            // Each of these would soon cause another transfer.
            let drawbacks = (
                report.disk_space == DiskSpace::Full,
                self.gave_up_leadership(report.member),
                is_leaving || self.is_at_site_with_excess_votes(pod),
                is_restarting,
            );
            (drawbacks, pod.own().is_none(), rank, pod, report.member)
        })?;
        Some((pod, report.member))
    }

    /// The zone of an ordinal. While its pod has no node, that is where its volume was last used.
    pub(crate) fn zone(&self, ordinal: u32) -> Option<&'a str> {
        let observed = self.observed;
        if let Some(pod) = observed.pods.get(&ordinal)
            && pod.node.is_some()
        {
            return pod.zone.as_deref();
        }
        let pvc = &observed.pvcs.get(&ordinal)?.uid;
        observed.status.members.iter().find(|member| member.pvc_uid.as_ref() == Some(pvc))?.zone.as_deref()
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
    /// docs: design/operator-rules.md, rule 9.
    pub fn is_outdated(&self, ordinal: u32) -> Option<bool> {
        let set = self.observed.set.as_ref()?;
        // Until the StatefulSet controller has seen the last write, its revision is that of an earlier template.
        let is_revision_current = set.observed_generation == set.generation;
        inject!(StaleRevisionTrusted, is_revision_current = true);
        if !is_revision_current || set.update_revision.is_empty() {
            return None;
        }
        let pod = self.observed.pods.get(&ordinal)?;
        Some(pod.revision != set.update_revision)
    }

    /// Whether a pod must restart, for a new revision, for a new claim or for its file system to grow.
    pub(crate) fn needs_restart(&self, ordinal: u32) -> bool {
        self.is_outdated(ordinal) == Some(true)
            || self.resize_needs_restart(ordinal)
            || self.lacks_claim(ordinal)
    }

    /// Whether the pod at an ordinal was created before the StatefulSet had one of its claims.
    fn lacks_claim(&self, ordinal: u32) -> bool {
        let live = self.observed.set.as_ref().and_then(|set| set.pvc_template.as_ref());
        live.zip(self.staying_pod(ordinal))
            .is_some_and(|(live, pod)| !claims::live_names(live).is_subset(&pod.claims))
    }

    /// The lowest ordinal whose pod lacks a claim.
    pub(super) fn first_pod_without_claim(&self) -> Option<u32> {
        (0..self.size()).find(|ordinal| self.lacks_claim(*ordinal))
    }

    /// Whether the step may cost a healthy voter. Removing a learner, or a voter that is down, does not.
    pub(super) fn can_reduce_healthy_voters(&self, step: &Step) -> bool {
        match step {
            Step::RemoveMember(change) | Step::DemoteVoter(change) => self.is_live_voter(change.member),
            Step::RemoveDroppedMember(change, _) | Step::DemoteDroppedVoter(change, _) => {
                self.is_live_voter(change.member)
            }
            Step::Scale { from, to } if to >= from => false,
            Step::Scale { to: ordinal, .. }
            | Step::Evict { ordinal, .. }
            | Step::DeletePod { ordinal, .. }
            | Step::StopPod { ordinal, .. } => {
                self.members_at(*ordinal).into_iter().any(|member| self.is_live_voter(member))
            }
            Step::TransferLeader { .. } | Step::TakeLeadership { .. } | Step::ReturnLeadership { .. } => true,
            _ => false,
        }
    }

    pub(super) fn is_live_voter(&self, member: MemberId) -> bool {
        self.live.contains(&member) && self.is_voter(member)
    }

    /// The operation under which a new member at an ordinal is added.
    pub fn add_operation_type(&self, ordinal: u32) -> OperationType {
        // The second half of a replacement stays part of it, and keeps its deadline.
        if let Some(recorded) = &self.observed.status.operation
            && recorded.kind == OperationType::Replace
            && recorded.member == Some(self.desired.name.pod(ordinal))
        {
            return OperationType::Replace;
        }
        OperationType::Grow
    }
}

/// Why the member at an ordinal is unreachable, as a message.
pub(super) fn unreachable_reason(view: &View<'_>, ordinal: u32) -> String {
    let pod = view.desired.name.pod(ordinal);
    if let Some(cause) = view.cause(ordinal) {
        return format!("{pod}: {cause}");
    }
    match (view.observed.pods.get(&ordinal), view.observed.unreachable.get(&ordinal)) {
        (None, _) if let Some(old) = view.first_pod_without_claim().filter(|old| *old < ordinal) => {
            let old = view.desired.name.pod(old);
            format!(
                "{pod} may not be created until {old} has the new claim: if this lasts, delete {old}, or remove the claim"
            )
        }
        (None, _) if view.is_pod_creation_failing() => {
            format!(
                "{pod} is not being created; see `kubectl describe statefulset {}`",
                view.desired.name.name
            )
        }
        (None, _) => format!("{pod} does not exist yet"),
        (Some(found), _) if found.deleting => format!("{pod} is stopping"),
        (Some(found), Some(why)) => {
            format!("{pod}: {}", found.warning.as_ref().map_or_else(|| why.clone(), ToString::to_string))
        }
        (Some(_), None) => format!("{pod} is starting"),
    }
}
