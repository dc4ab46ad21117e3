//! An automatic purge surprises nobody: it spares the deletions that a reader which keeps up may not have seen.
//!
//! A purge stops a feed only by taking an entry or a tombstone ahead of it, which the model of projections checks. So a consumer that
//! passes each entry within half of `purgeWithin` never gets `COMPACTED` if no younger deletion ahead of it is taken.

use super::removal::RemovalModel;
use super::transition::Transition;
use crate::violation::{Violation, ensure};
use synod_log::value::HistoryOperation;
use synod_log::{Index, Settings, SystemState};

#[derive(Debug, Default)]
pub(super) struct PurgeModel {
    /// The deletions up to this index may have been grouped under another `purgeWithin`, or at a format level that groups none.
    irregular_through: Index,
}

/// The last deletion that a purge has taken.
fn taken_through(state: &SystemState) -> Index {
    let history = state.history();
    history.deletions.purge.map_or(history.manifest.purged_through, |purge| purge.target)
}

impl PurgeModel {
    pub(super) fn check(&mut self, step: &Transition<'_>, model: &RemovalModel) -> Result<(), Violation> {
        let [before, purge_within] =
            [step.before, step.after].map(|state| state.history().rules.policy.purge_within);
        if before != purge_within || step.before.settings().format_level < Settings::PARTIAL_PURGE_LEVEL {
            self.irregular_through = step.after.history().deletions.last;
        }
        let (former, target) = (taken_through(step.before), taken_through(step.after));
        let is_requested = matches!(step.history_operation(), Some(HistoryOperation::Purge));
        if target == former || is_requested || former < self.irregular_through {
            return Ok(());
        }
        let age = model.age(target);
        ensure!(age >= purge_within / 4, "a purge leaves every reader time", "{target:?} after {age:?}");
        for (name, position) in step.after.consumers().positions() {
            // A grant's hold limit may end sooner.
            let is_local = step.after.holdings().values().all(|holdings| !holdings.consumers.contains(name));
            ensure!(
                *position >= target || age >= purge_within / 2 || !is_local,
                "a purge ends at the slowest consumer",
                "{name} at {position:?}: {target:?} after {age:?}"
            );
        }
        Ok(())
    }
}
