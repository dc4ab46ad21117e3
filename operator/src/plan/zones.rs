//! Returns leadership to the primary site and to a preferred zone. docs: design/operator-rules.md, "Zones".

use super::{Decision, Step, View};
use crate::crd::OperationType;
use crate::model::report::{DiskSpace, Report};
use crate::model::sites::PodRef;

impl<'a> View<'a> {
    /// The ordinal and the report of the best voter in a better place than the leader's, among those that could keep leading.
    pub(crate) fn preferred_leader(&self) -> Option<(u32, &'a Report)> {
        let (leader, _) = self.leader?;
        let candidates = self.observed.reports.iter().filter(|&(&ordinal, report)| {
            let is_better_placed = match leader {
                PodRef::Own(leader) => self.zone_rank(ordinal) < self.zone_rank(leader),
                PodRef::Remote(_) => self.is_primary() && !self.is_at_site_with_excess_votes(ordinal.into()),
            };
            // Such a member would hand the leadership on, and the two rules would move it back and forth.
            let would_give_up = report.disk_space == DiskSpace::Full
                || report.disk_hangs
                || self.gave_up_leadership(report.member);
            is_better_placed && self.can_lead(report.member) && !would_give_up
        });
        let (ordinal, report) = candidates.min_by_key(|(ordinal, _)| self.zone_rank(**ordinal))?;
        Some((*ordinal, report))
    }
}

/// This is the last phase, so it never undoes a transfer that a restart or a removal needs.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let is_due = view.observed.is_leader_return_due;
    inject!(LeadershipReturnedAtOnce, is_due = true);
    if !is_due {
        return Decision::Idle;
    }
    let (Some((from, _)), Some(cluster)) = (view.leader, view.cluster) else { return Decision::Idle };
    let Some((to, report)) = view.preferred_leader() else { return Decision::Idle };
    debug_assert_ne!(from, PodRef::Own(to), "the leader's own zone is not a better one");
    let step = Step::ReturnLeadership { from, to, member: report.member, cluster };
    Decision::step(step, OperationType::Configure, from.own())
}
