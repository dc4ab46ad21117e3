//! Keeps the sites from stopping voters together. Their operators wake at the same events, such as a release.

use crate::crd::OperationType;
use crate::model::names::MemberId;
use crate::plan::{BlockerKind, Decision, Step, StopPermit, View, majority};

/// The permit that a step needs, because it stops a working voter or takes its vote.
pub(in crate::plan) fn permit_for(
    view: &View<'_>,
    step: &Step,
    kind: Option<OperationType>,
) -> Option<StopPermit> {
    inject!(RestartWithoutPermit, return None);
    if !view.desired.has_other_sites() {
        return None;
    }
    let (candidates, requires_all) = match step {
        // The pod may not come back with its new revision, so it must be the only one that is down.
        Step::Evict { ordinal, .. } | Step::DeletePod { ordinal, .. } => (view.members_at(*ordinal), true),
        // Otherwise two sites that each want to restart the leader would pass leadership back and forth forever.
        Step::TransferLeader { .. }
            if kind == Some(OperationType::Roll) && !mutant!(HandoverWithoutPermit) =>
        {
            (vec![view.leader?.1.member], true)
        }
        Step::DemoteVoter(change)
        | Step::RemoveMember(change)
        | Step::DemoteDroppedVoter(change, _)
        | Step::RemoveDroppedMember(change, _) => (vec![change.member], false),
        _ => return None,
    };
    let member = candidates.into_iter().find(|member| view.is_voter(*member) && view.is_healthy(*member))?;
    Some(StopPermit { via: view.leader?.0, cluster: view.cluster?, member, requires_all })
}

/// What a rollout waits for beyond this site.
pub(in crate::plan) fn wait_for_other_sites(view: &View<'_>) -> Option<Decision> {
    if !view.desired.has_other_sites() {
        return None;
    }
    let wait = |kind, why: String| Some(Decision::wait(kind, why, OperationType::Roll, None));
    let record = view.observed.sites.record.as_ref()?;
    // The new pods may append jobs, and a queue that is created later would skip them.
    if !view.is_primary() && !record.differing_queues.is_empty() && !mutant!(RolloutBeforeQueues) {
        let queues = record.differing_queues.join(", ");
        return wait(
            BlockerKind::SpecDiffers,
            format!("the pods restart once the primary site has applied the queues {queues}"),
        );
    }
    if let Some(why) = view.missing_link() {
        return wait(BlockerKind::VotersMissing, why);
    }
    let failing = view.remote_members().find(|member| member.voter && !view.is_healthy(member.member))?;
    wait(BlockerKind::VotersMissing, format!("the pods restart once the voter {} works", failing.name))
}

/// `minAvailable` of a site's budget, which allows one eviction while the whole log can spare a voter.
pub(in crate::plan) fn min_available(view: &View<'_>, leaving: Option<MemberId>, rolling: bool) -> usize {
    let (mut all, mut own) = (view.voters(), view.own_voters());
    if let Some(leaving) = leaving {
        all.remove(&leaving);
        own.remove(&leaving);
    }
    let working = view.count_healthy(&all);
    if working < majority(all.len()) || view.missing_link().is_some() {
        return own.len();
    }
    // With one or two voters, no new revision could reach the pods otherwise.
    let can_spare_one = working > majority(all.len()) || (rolling && all.len() <= 2);
    view.count_healthy(&own).saturating_sub(usize::from(can_spare_one))
}

impl View<'_> {
    /// Whether the other sites may need the volumes of this one. Only a leader can show that they do not.
    pub(in crate::plan) fn may_other_sites_need_volumes(&self) -> bool {
        inject!(NeededSiteVolumesDeleted, return false);
        let has_record = self.desired.sites.as_ref().is_some_and(|sites| sites.recorded.is_some());
        let is_released =
            self.leader.is_some() && self.pending_change_blocker().is_none() && self.own_voters().is_empty();
        has_record && self.desired.has_other_sites() && !is_released
    }
}
