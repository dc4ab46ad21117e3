//! The invariants of the schedules.

use super::Schedules;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Index;
use alloc::collections::BTreeSet;

impl Schedules {
    pub(crate) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "schedules";
        ensure_le!(PART, self.by_name.len(), limits::SCHEDULES);
        let mut revisions = BTreeSet::new();
        for (name, schedule) in &self.by_name {
            // With a revision that comes again, a repeated proposal would append its entry twice.
            ensure_le!(PART, schedule.revision, self.last_revision);
            ensure!(PART, revisions.insert(schedule.revision), "{name} has the revision of another");
            ensure_le!(PART, schedule.last_index, last_index);
        }
        Ok(())
    }
}
