//! Phase 5: updates role labels, the disruption budget and the identity annotations of PVCs, before the step that relies on
//! them. docs: design/operator-rules.md, "Budget".

use crate::crd::Budget;
use crate::model::names::MemberId;
use crate::model::observation::{ObservedPod, Write};
use crate::model::report::{MemberState, Report};

use super::view::majority;
use super::{PvcIdentity, RoleLabel, Step, View, sites};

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
    let protected = match view.desired.has_other_sites() {
        true => sites::min_available(view, leaving, rolling),
        false => protected_voters(view, leaving, rolling),
    };
    let wanted = u32::try_from(protected + miscounted_pods(view, leaving)).ok();
    // Never lower the budget without a leader: only a leader can report that a voter is back.
    if view.leader.is_none() {
        return wanted.max(current_budget(view));
    }
    wanted
}

/// Number of voters that must stay available in a log without other sites.
fn protected_voters(view: &View<'_>, leaving: Option<MemberId>, rolling: bool) -> usize {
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
    inject!(BudgetTooLow, quorum = quorum.saturating_sub(1));
    if is_budget_locked(view) { quorum.max(voters.len()) } else { quorum }
}

fn current_budget(view: &View<'_>) -> Option<u32> {
    u32::try_from(view.observed.budget?).ok()
}

/// Whether the budget must cover every voter and allow no eviction, because no leader reports a healthy quorum. A partitioned
/// leader takes all others for lost, and any voter may be the one with which a quorum returns.
/// docs: design/operator-rules.md, "Budget".
fn is_budget_locked(view: &View<'_>) -> bool {
    inject!(BudgetOpenWithoutQuorum, return false);
    // A leader that only the operator cannot reach still has its quorum.
    if !view.is_bootstrapped() || view.unreachable_leader.is_some() {
        return false;
    }
    let voters = view.voters();
    view.count_healthy(&voters) < majority(voters.len())
}

/// The number of pods that the budget counts only because their new labels are rejected. `minAvailable` is raised by as
/// many.
fn miscounted_pods(view: &View<'_>, leaving: Option<MemberId>) -> usize {
    inject!(BudgetIgnoresRejectedLabel, return 0);
    let is_miscounted = |wanted: &&RoleLabel| {
        let is_counted = view.observed.pods.get(&wanted.ordinal).is_some_and(|pod| pod.counted);
        is_counted && !wanted.counted && view.is_rejected(Write::Label(wanted.ordinal))
    };
    changed_labels(view, leaving).iter().filter(is_miscounted).count()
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
    let differs = current_budget(view) != budget || view.observed.budget_outdated;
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
    for (ordinal, pod) in &view.observed.pods {
        if pod.deleting {
            continue;
        }
        let role = match (role(view, *ordinal, leaving), &pod.role) {
            (Some(role), _) => role,
            (None, None) => "none",
            (None, Some(_)) => continue,
        };
        let counted = role == "voter" && counts_as_available(view, *ordinal, pod);
        if pod.role.as_deref() != Some(role) || pod.counted != counted {
            labels.push(RoleLabel { ordinal: *ordinal, uid: pod.uid.clone(), role, counted });
        }
    }
    labels
}

/// Whether the budget counts a voter's pod.
fn counts_as_available(view: &View<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    inject!(BudgetCountsPartitionedVoters, return true);
    if is_budget_locked(view) {
        return true;
    }
    if view.leader.is_some() {
        // A voter that is Ready but cut off must not count: otherwise a drain could cost the quorum.
        return view.members_at(ordinal).into_iter().any(|member| view.is_healthy(member));
    }
    // Only a leader can report that a voter is cut off, so no pod loses its label now.
    pod.counted || (view.unreachable_leader.is_some() && view.has_live_member_at(ordinal))
}

/// The role of an ordinal's member in the configuration; `None` if no configuration is known.
fn role(view: &View<'_>, ordinal: u32, leaving: Option<MemberId>) -> Option<&'static str> {
    let config = view.config?;
    // While a pod's member is unreachable, the pod keeps the role of the member that was there.
    let members = match view.observed.reports.get(&ordinal) {
        Some(report) => vec![report.member],
        None => view.members_at(ordinal),
    };
    let mut role = "none";
    for member in members {
        if Some(member) == leaving {
            continue;
        }
        match config.get(member) {
            Some(configured) if configured.voter => return Some("voter"),
            Some(_) => role = "learner",
            None => {}
        }
    }
    Some(role)
}

/// PVCs whose identity annotations differ from what is on the disk. A PVC is annotated before its member joins a cluster, so
/// it shows whose disk it is even without a pod.
fn changed_pvc_identities(view: &View<'_>) -> Vec<PvcIdentity> {
    let mut identities = Vec::new();
    for (ordinal, report) in &view.observed.reports {
        let Some(pvc) = view.observed.pvcs.get(ordinal) else { continue };
        // A removed member keeps its annotation, which names the same member as the label `retired`. Without any annotation,
        // its PVC would never be cleaned up.
        let has_left = matches!(report.state, MemberState::Removed | MemberState::Quarantined(_));
        let is_annotated = pvc.member.is_some();
        inject!(QuarantinedDiskNotAnnotated, is_annotated = true);
        if has_left && is_annotated {
            continue;
        }
        let is_same_disk = pvc.member == Some(report.member);
        let cluster = match (report.cluster, view.cluster) {
            (Some(reported), _) => Some(reported),
            (None, Some(planned)) if is_bootstrap_member(view, report.member) => Some(planned),
            // The cluster id stays as long as the disk is the same: it may be the only trace of an interrupted bootstrap.
            (None, _) if is_same_disk => pvc.cluster,
            (None, _) => None,
        };
        let stays = *ordinal < view.desired.replicas;
        let returns = pvc.retired.is_some() && stays && was_never_added(view, report);
        if !is_same_disk || pvc.cluster != cluster || pvc.identity_lacks_volume || returns {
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
    inject!(UnaddedMemberConsideredRemoved, return false);
    let member = report.member;
    let follows = view.leader.is_some() && report.cluster == view.cluster;
    let unknown = report.config.as_ref().is_some_and(|config| config.get(member).is_none());
    let removed = view.was_removed(member) || report.removed.iter().any(|removed| removed.member == member);
    follows && unknown && !removed
}

/// Whether an empty disk is about to become a member, because it is listed for the bootstrap.
fn is_bootstrap_member(view: &View<'_>, member: MemberId) -> bool {
    let Some(bootstrap) = &view.observed.status.bootstrap else { return false };
    bootstrap.members.iter().any(|listed| listed.member_id.parse().ok() == Some(member))
}
