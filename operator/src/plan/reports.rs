//! Combines the reports of the members, which may contradict each other, into the facts of the planner's view.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::Observed;
use crate::model::report::{Config, MemberState, Report};
use crate::model::sites::PodRef;
use crate::validate::Desired;

/// The number of members that form a quorum of `voters`.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

pub(super) fn is_reachable(observed: &Observed, member: MemberId) -> bool {
    observed.report_of(member).is_some()
}

/// The reports of the members of `cluster`, with their pods. A pod may also have an empty disk, or that of another log.
pub(super) fn reports_of(
    observed: &Observed,
    cluster: Option<ClusterId>,
) -> impl Iterator<Item = (PodRef, &Report)> {
    observed.all_reports().filter(move |(_, report)| cluster.is_some() && report.cluster == cluster)
}

pub(super) fn find_leader(observed: &Observed, cluster: Option<ClusterId>) -> Option<(PodRef, &Report)> {
    let leaders = reports_of(observed, cluster)
        .filter(|(_, report)| report.leads && report.state == MemberState::Active);
    // A replaced leader may not know it yet.
    leaders.max_by_key(|(_, report)| report.ballot)
}

pub(super) fn newest_config(observed: &Observed, cluster: Option<ClusterId>) -> Option<&Config> {
    let known = reports_of(observed, cluster).filter_map(|(_, report)| report.config.as_ref());
    known.max_by_key(|config| config.version)
}

/// A leader, and the peers that it is connected to.
pub(super) fn connected_to(leader: &Report) -> BTreeSet<MemberId> {
    let mut members = BTreeSet::from([leader.member]);
    for peer in &leader.peers {
        if peer.connected {
            members.insert(peer.member);
        }
    }
    members
}

/// The members that report themselves as active, and the unreachable leader that they follow.
pub(super) fn active_members(
    observed: &Observed,
    cluster: Option<ClusterId>,
    unreachable_leader: Option<MemberId>,
) -> BTreeSet<MemberId> {
    let mut members = BTreeSet::from_iter(unreachable_leader);
    for (_, report) in reports_of(observed, cluster) {
        // One that does not follow the others' leader may be cut off from them.
        let may_be_cut_off = unreachable_leader.is_some() && report.leader != unreachable_leader;
        if report.state == MemberState::Active && !may_be_cut_off {
            members.insert(report.member);
        }
    }
    members
}

/// The unreachable leader that members follow, if they form a quorum with it.
pub(super) fn find_unreachable_leader(
    observed: &Observed,
    cluster: Option<ClusterId>,
    config: Option<&Config>,
) -> Option<MemberId> {
    let voters: BTreeSet<MemberId> = config?.voters().map(|voter| voter.member).collect();
    let is_active_voter = |report: &&Report| {
        report.cluster == cluster && report.state == MemberState::Active && voters.contains(&report.member)
    };
    let active_voters = observed.all_reports().map(|(_, report)| report).filter(is_active_voter);
    // One that is partitioned from the others knows no leader, whatever its ballot is.
    let newest = active_voters.clone().max_by_key(|report| (report.leader.is_some(), report.ballot))?;
    let leader = newest.leader?;
    // A reachable member speaks for itself, and has said that it does not lead.
    if !voters.contains(&leader) || is_reachable(observed, leader) {
        return None;
    }
    let followers = active_voters.filter(|report| report.leader == Some(leader)).count();
    (followers + 1 >= majority(voters.len())).then_some(leader)
}

/// The ordinals of members: from the reports first, then from the identity annotations on PVCs, then from the names in the
/// configuration.
pub(super) fn member_ordinals(
    desired: &Desired,
    observed: &Observed,
    config: Option<&Config>,
) -> BTreeMap<MemberId, u32> {
    let mut member_ordinals = BTreeMap::new();
    // The weakest evidence goes first, and is overwritten by better evidence.
    for member in config.map(|config| config.members.as_slice()).unwrap_or_default() {
        if let Some(ordinal) = desired.name.ordinal_of_pod(&member.name) {
            member_ordinals.insert(member.member, ordinal);
        }
    }
    for (ordinal, pvc) in &observed.pvcs {
        if let Some(member) = pvc.member
            && pvc.retired.is_none()
        {
            member_ordinals.insert(member, *ordinal);
        }
    }
    for (ordinal, report) in &observed.reports {
        member_ordinals.insert(report.member, *ordinal);
    }
    member_ordinals
}
