//! Phase 5: updates role labels, the disruption budget and the identity annotations of PVCs, before the step that relies on
//! them. docs: operator-rules.md, "Budget".

use crate::crd::Budget;
use crate::model::names::MemberId;
use crate::model::observation::{MemberState, Report, Write};

use super::view::majority;
use super::{PvcIdentity, RoleLabel, Step, View};

/// `minAvailable`: a quorum of max(voters, target), not counting the member that leaves. While a pod
/// is being restarted on purpose, it is a quorum of the current voters, since a target that is not
/// reached yet would forbid every roll; with one or two voters it is one less, since no new revision
/// could reach them otherwise.
pub(super) fn min_available(view: &View<'_>, leaving: Option<MemberId>, rolling: bool) -> Option<u32> {
    if view.desired.spec.disruption.budget == Budget::None || view.desired.replicas == 0 {
        return None;
    }
    if view.config.is_none()
        && let Some(current) = view.observed.budget
    {
        // No member is reachable: keep the budget that was calculated when more was known.
        return u32::try_from(current).ok();
    }
    let mut voters = view.voters();
    if let Some(leaving) = leaving {
        voters.remove(&leaving);
    }
    let quorum = if rolling && voters.len() <= 2 {
        voters.len().saturating_sub(1)
    } else if rolling {
        majority(voters.len())
    } else {
        let target = usize::try_from(view.desired.voters()).unwrap_or(usize::MAX);
        majority(voters.len().max(target))
    };
    let quorum = if mutant!(BudgetTooLow) { quorum.saturating_sub(1) } else { quorum };
    // Never lower the budget without a leader: only a leader can report that a voter is back.
    let floor = view.observed.budget.filter(|_| view.leader.is_none()).and_then(|b| u32::try_from(b).ok());
    let quorum = if is_budget_locked(view) { quorum.max(voters.len()) } else { quorum };
    u32::try_from(quorum + miscounted_pods(view, leaving)).ok().max(floor)
}

/// Whether the budget must cover every voter and allow no eviction, because no leader reports a healthy quorum. A partitioned
/// leader takes all others for lost, and any voter may be the one with which a quorum returns. docs: decisions/0122.
fn is_budget_locked(view: &View<'_>) -> bool {
    let is_formed = view.observed.status.bootstrap.as_ref().is_some_and(|bootstrap| bootstrap.done);
    let voters = view.voters();
    let healthy = voters.iter().filter(|member| view.is_healthy(**member)).count();
    is_formed
        && view.unreachable_leader.is_none()
        && healthy < majority(voters.len())
        && !mutant!(BudgetOpenWithoutQuorum)
}

/// The number of pods that the budget counts only because their new labels are rejected. `minAvailable` is raised by as
/// many.
fn miscounted_pods(view: &View<'_>, leaving: Option<MemberId>) -> usize {
    let counts = |label: &&RoleLabel| {
        let counted = view.observed.pods.get(&label.ordinal).is_some_and(|pod| pod.counted);
        counted
            && !label.counted
            && view.is_rejected(Write::Label(label.ordinal))
            && !mutant!(BudgetIgnoresRejectedLabel)
    };
    changed_labels(view, leaving).iter().filter(counts).count()
}

/// The labels, annotations and budget to write before the plan's step; `None` if all are up to date or rejected.
pub(super) fn pending_update(
    view: &View<'_>,
    leaving: Option<MemberId>,
    budget: Option<u32>,
) -> Option<Step> {
    let (mut labels, mut identities) = (changed_labels(view, leaving), changed_pvc_identities(view));
    labels.retain(|label| !view.is_rejected(Write::Label(label.ordinal)));
    identities.retain(|identity| !view.is_rejected(Write::Pvc(identity.ordinal)));
    let current = view.observed.budget.and_then(|b| u32::try_from(b).ok());
    let differs = current != budget || view.observed.budget_outdated;
    let budget_due = view.observed.set.is_some() && differs && !view.observed.budget_rejected;
    if labels.is_empty() && identities.is_empty() && !budget_due {
        return None;
    }
    Some(Step::SyncMetadata { labels, identities, budget: budget_due })
}

/// Labels that differ. Roles stay unchanged if no configuration is known, and a locked budget counts every voter. With an
/// unreachable leader, its followers are counted: one too many only blocks a drain, but one too few could cost the quorum.
fn changed_labels(view: &View<'_>, leaving: Option<MemberId>) -> Vec<RoleLabel> {
    let mut labels = Vec::new();
    for (ordinal, pod) in view.observed.pods.iter().filter(|(_, p)| !p.deleting) {
        let role = match (role(view, *ordinal, leaving), &pod.role) {
            (Some(role), _) => role,
            (None, None) => "none",
            (None, Some(_)) => continue,
        };
        let mut members = view.members_at(*ordinal).into_iter();
        let connected = match view.leader {
            _ if mutant!(BudgetCountsPartitionedVoters) || is_budget_locked(view) => true,
            Some(_) => members.any(|m| view.is_healthy(m)),
            None => {
                pod.counted || (view.unreachable_leader.is_some() && members.any(|m| view.live.contains(&m)))
            }
        };
        // A voter that is Ready but cut off must not count: otherwise a drain could cost the quorum.
        let counted = connected && role == "voter";
        if pod.role.as_deref() != Some(role) || pod.counted != counted {
            labels.push(RoleLabel { ordinal: *ordinal, uid: pod.uid.clone(), role, counted });
        }
    }
    labels
}

/// The role of an ordinal's member in the configuration; `None` if no configuration is known.
fn role(view: &View<'_>, ordinal: u32, leaving: Option<MemberId>) -> Option<&'static str> {
    let config = view.config?;
    // While a pod's member is unreachable, the pod keeps the role of the member that was there.
    let members = match view.observed.reports.get(&ordinal) {
        Some(r) => vec![r.member],
        None => view.members_at(ordinal),
    };
    let stays = members.iter().filter(|m| Some(**m) != leaving);
    Some(match stays.filter_map(|m| config.get(*m)).map(|m| m.voter).max() {
        Some(true) => "voter",
        Some(false) => "learner",
        None => "none",
    })
}

/// PVCs whose identity annotations differ from what is on the disk. A PVC is annotated before its member joins a cluster, so
/// it shows whose disk it is even without a pod.
fn changed_pvc_identities(view: &View<'_>) -> Vec<PvcIdentity> {
    let mut identities = Vec::new();
    for (ordinal, report) in &view.observed.reports {
        let Some(pvc) = view.observed.pvcs.get(ordinal) else { continue };
        // A removed member keeps its annotation, which names the same member as the label `retired`. Without any annotation,
        // its PVC would never be cleaned up.
        let out = matches!(report.state, MemberState::Removed | MemberState::Quarantined(_));
        if out && (pvc.member.is_some() || mutant!(QuarantinedDiskNotAnnotated)) {
            continue;
        }
        // The cluster id stays as long as the disk is the same: it may be the only trace of an interrupted bootstrap.
        let retained = pvc.cluster.filter(|_| pvc.member == Some(report.member));
        let listed = view.cluster.filter(|_| is_bootstrap_member(view, report.member));
        let cluster = report.cluster.or(listed).or(retained);
        let stays = *ordinal < view.desired.replicas;
        let returns = pvc.retired.is_some() && stays && was_never_added(view, report);
        if pvc.member != Some(report.member) || pvc.cluster != cluster || pvc.identity_lacks_volume || returns
        {
            identities.push(PvcIdentity {
                ordinal: *ordinal,
                uid: pvc.uid.clone(),
                member: report.member,
                cluster,
            });
        }
    }
    identities
}

/// Whether the member follows the log, but was never in a configuration. A scale-down may have retained its PVC before the
/// member was added; it is not that of a removed member.
fn was_never_added(view: &View<'_>, report: &Report) -> bool {
    let member = report.member;
    let follows = view.leader.is_some() && report.cluster == view.cluster;
    let unknown = report.config.as_ref().is_some_and(|c| c.get(member).is_none());
    let removed = view.was_removed(member) || report.removed.iter().any(|r| r.member == member);
    follows && unknown && !removed && !mutant!(UnaddedMemberConsideredRemoved)
}

/// Whether an empty disk is about to become a member, because it is listed for the bootstrap.
fn is_bootstrap_member(view: &View<'_>, member: MemberId) -> bool {
    let listed = view.observed.status.bootstrap.iter().flat_map(|b| &b.members);
    listed.filter_map(|m| m.member_id.parse::<MemberId>().ok()).any(|id| id == member)
}
