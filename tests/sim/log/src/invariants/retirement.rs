//! A removed voter stops answering only when it is no longer needed: every slot in which it may have voted is
//! chosen, and a quorum of a configuration without it has durably had that prefix and known it to be chosen.

use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::membership::{Configuration, Configurations};
use synod_log::{MemberId, Slot};

/// The highest chosen prefix that each disk ever had.
#[derive(Debug, Default)]
pub struct Retirement(BTreeMap<MemberId, Slot>);

impl Retirement {
    /// Records that a disk has the prefix up to `through` and knows it to be chosen.
    pub fn record_prefix(&mut self, member: MemberId, through: Slot) {
        let held = self.0.entry(member).or_default();
        *held = through.max(*held);
    }

    /// Checks that `member` may stop now; `configurations` are the newest of any member.
    ///
    /// # Errors
    /// Returns a violation if its vote may still be needed.
    pub fn check(&self, member: MemberId, configurations: &Configurations) -> Result<(), Violation> {
        let gone = |c: &&Configuration| c.removed.as_ref().is_some_and(|(removed, _)| *removed == member);
        let Some(without) = configurations.all().iter().find(gone) else {
            // Either the removal is older than the configurations, or it never happened.
            return match configurations.removal_slot(member) {
                Some(_) => Ok(()),
                None => violation("only removed members retire", format!("{member:?} was never removed")),
            };
        };
        self.check_prefix(without, configurations)
    }

    /// Checks that the voter which the newest configuration has demoted, if it has, may stop now.
    ///
    /// # Errors
    /// Returns a violation if its vote may still be needed.
    pub fn check_demotion(&self, configurations: &Configurations) -> Result<(), Violation> {
        if !configurations.is_demotion(configurations.latest()) {
            return Ok(());
        }
        self.check_prefix(configurations.latest(), configurations)
    }

    fn check_prefix(
        &self,
        without: &Configuration,
        configurations: &Configurations,
    ) -> Result<(), Violation> {
        let needed = without.effective_from.previous();
        let holding: BTreeSet<MemberId> =
            self.0.iter().filter(|(_, held)| **held >= needed).map(|(member, _)| *member).collect();
        let mut later = configurations.all().iter().filter(|c| c.version >= without.version);
        match later.any(|c| c.has_quorum(&holding)) {
            true => Ok(()),
            false => violation(
                "removed members respond until a quorum holds their prefix",
                format!("a voter stops; only {holding:?} have {needed:?} on disk"),
            ),
        }
    }
}
