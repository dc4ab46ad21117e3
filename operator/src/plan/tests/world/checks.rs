//! What must hold after every step.

use super::World;
use crate::names::MemberId;
use crate::observation::{MemberState, Report};
use crate::plan::majority;

impl World {
    /// Checks what must hold after every step, whatever came before. docs: operator-rules.md, rules 3 and 4.
    pub(super) fn check(&self) {
        let size = self.o.set.as_ref().map_or(0, |s| s.replicas);
        for member in &self.config.members {
            let home = self.desired.name.ordinal_of_pod(&member.name).unwrap();
            assert!(self.desired.replicas == 0 || home < size, "{member:?} has no pod: {:?}", self.taken);
        }
        // Only ordinals that stay count: a new disk beyond them is deleted with its pod.
        let begins = |(ordinal, r): &(&u32, &Report)| {
            let stays = **ordinal < self.desired.replicas;
            stays && r.state != MemberState::Removed && self.config.get(r.member).is_none()
        };
        let unstarted = self.o.reports.iter().filter(begins);
        let bootstrapped = !self.config.members.is_empty();
        assert!(!bootstrapped || unstarted.count() <= 1, "two unstarted members: {:?}", self.taken);
    }

    /// Checks the budget as the eviction API does.
    pub(super) fn check_budget(&self, evicted: u32) {
        let healthy = self.o.pods.iter().filter(|(o, p)| **o != evicted && p.ready && p.counted);
        let left = i32::try_from(healthy.count()).unwrap();
        assert!(
            self.o.budget.is_none_or(|b| left >= b),
            "refused: {left} < {:?}: {:?}",
            self.o.budget,
            self.taken
        );
    }

    /// Checks that appends continue when a voter is removed: the remaining ones need no member that hangs.
    /// docs: operator-rules.md, rule 3.
    pub(super) fn check_removal(&self, leaves: MemberId) {
        if self.config.get(leaves).is_some_and(|m| m.voter) {
            let rest: Vec<MemberId> =
                self.config.voters().map(|m| m.member).filter(|m| *m != leaves).collect();
            let working = rest.iter().filter(|m| self.works(**m)).count();
            assert!(working >= majority(rest.len()), "{working} of {}: {:?}", rest.len(), self.taken);
        }
    }
}
