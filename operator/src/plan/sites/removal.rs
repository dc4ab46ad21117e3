//! The primary site removes the members of sites that were dropped from the list, whose operators may be gone.
//!
//! A member that still runs may have an application beside it. So it only loses its vote, and is removed when its pod has ended.

use crate::crd::OperationType;
use crate::model::names::site_of_pod;
use crate::model::report::ConfigMember;
use crate::model::sites::PodRef;
use crate::plan::{BlockerKind, Change, Decision, Step, View, operation_id};

const KIND: OperationType = OperationType::Shrink;

/// The next step for a member of a dropped site: first those that are gone, then the followers, and last the leader.
pub(in crate::plan) fn remove_dropped(view: &View<'_>) -> Decision {
    let (Some((via, leader)), Some(cluster), Some(config)) = (view.leader, view.cluster, view.config) else {
        return Decision::Idle;
    };
    if !view.is_primary() {
        return Decision::Idle;
    }
    let is_running = |member: &ConfigMember| {
        inject!(DroppedMemberRemovedAtOnce, return member.member == leader.member);
        view.is_active(member.member)
    };
    let due = view.dropped_members().filter(|member| member.voter || !is_running(member));
    let Some(member) = due.min_by_key(|member| (is_running(member), member.member == leader.member)) else {
        return Decision::Idle;
    };
    let (id, pod) = (member.member, member.name.clone());
    let ordinal = view.desired.name.of_site(site_of_pod(&pod)).ordinal_of_pod(&pod).unwrap_or(0);
    let change = |verb: &str| Change {
        via,
        cluster,
        version: config.version,
        operation: operation_id(cluster, config.version, verb, id),
        member: id,
        ordinal,
    };
    if member.voter && !view.has_quorum_without(id) {
        let why = format!("without {pod} of a dropped site the remaining voters would have no live quorum");
        return Decision::wait(BlockerKind::VotersMissing, why, KIND, None);
    }
    if !is_running(member) {
        return Decision::step(Step::RemoveDroppedMember(change("remove"), pod), KIND, None);
    }
    wait_or_transfer(view, member, via)
        .unwrap_or_else(|| Decision::step(Step::DemoteDroppedVoter(change("demote"), pod), KIND, None))
}

/// What must happen before a running voter loses its vote. `via` is the leader's pod.
fn wait_or_transfer(view: &View<'_>, voter: &ConfigMember, via: PodRef) -> Option<Decision> {
    let wait = |why: String| Some(Decision::wait(BlockerKind::VotersMissing, why, KIND, None));
    if let Some(blocker) = view.missing_voters_blocker(site_of_pod(&voter.name)) {
        return wait(blocker.message);
    }
    if !view.do_other_voters_have_files(voter.member) {
        return wait(format!(
            "the other voters are fetching history files or checkpoints that {} has",
            voter.name
        ));
    }
    let (_, leader) = view.leader?;
    if leader.member != voter.member {
        return None;
    }
    let Some((to, member)) = view.next_leader(via) else {
        return wait(format!("{} leads and no other voter has caught up", voter.name));
    };
    Some(Decision::step(Step::TransferLeader { from: via, to, member, cluster: view.cluster? }, KIND, None))
}

impl<'a> View<'a> {
    /// The members whose sites are not in the list. Only a record that was read after the configuration can show that.
    pub(crate) fn dropped_members(&self) -> impl Iterator<Item = &'a ConfigMember> {
        let sites = self.observed.sites.record.as_ref().and_then(|record| record.sites.as_ref());
        let is_dropped = move |member: &&ConfigMember| {
            sites.is_some_and(|sites| sites.listed(site_of_pod(&member.name)).is_none())
        };
        self.remote_members().filter(is_dropped)
    }
}
