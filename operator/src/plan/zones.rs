//! Returns leadership to a preferred zone. docs: operator-rules.md, "Zones".

use super::{Decision, Step, View};
use crate::crd::OperationType;
use crate::model::observation::{DiskSpace, Report};

impl<'a> View<'a> {
    /// The ordinal and the report of the best voter in a better zone than the leader's, among those that could keep leading.
    pub(crate) fn preferred_leader(&self) -> Option<(u32, &'a Report)> {
        let (leader, _) = self.leader?;
        let candidates = self.observed.reports.iter().filter(|&(&ordinal, report)| {
            self.zone_rank(ordinal) < self.zone_rank(leader)
                && self.can_lead(report.member)
                && report.disk_space != DiskSpace::Full
                && !report.disk_hangs
                && !self.gave_up_leadership(report.member)
        });
        let best = candidates.min_by_key(|(ordinal, _)| self.zone_rank(**ordinal));
        best.map(|(ordinal, report)| (*ordinal, report))
    }
}

/// This is the last phase, so it never undoes a transfer that a restart or a removal needs.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let is_due = view.observed.is_leader_return_due || mutant!(LeadershipReturnedAtOnce);
    match (view.leader, view.cluster, view.preferred_leader().filter(|_| is_due)) {
        (Some((from, _)), Some(cluster), Some((to, report))) => {
            let step = Step::ReturnLeadership { from, to, member: report.member, cluster };
            Decision::step(step, OperationType::Configure, from)
        }
        _ => Decision::Idle,
    }
}
