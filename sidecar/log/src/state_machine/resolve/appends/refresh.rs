//! Brings the result of a member's search up to date from the conflict window, so that the tag index need not be searched again.

use crate::model::conditions::IndexCheck;
use crate::state_machine::SystemState;
use crate::state_machine::appends::Append;
use alloc::vec::Vec;

impl SystemState {
    /// Extends the append's check to the end of the log, if the conflict window allows it. Returns false if the tag index
    /// must be searched.
    pub fn refresh_check(&self, append: &mut Append) -> bool {
        if !append.needs_check() {
            return true;
        }
        if self.find_lost_job(append).is_err() {
            return false;
        }
        // A receipt that is not valid here may be so at a later slot, and the check of its job must not be extended unseen.
        if self.checker().find_deleted_job(append).is_err()
            && let Some(preconditions) = &mut append.preconditions
        {
            preconditions.jobs = None;
        }
        if self.checker().check_key_unused(append).is_err() {
            return false;
        }
        // Also those after a condition that fails here, since that one may hold when the append is applied.
        let (conflict, further) = {
            let mut conflicts =
                append.checked_conditions().map(|checked| self.checker().current_conflict(checked));
            (conflicts.next().unwrap_or(Ok(None)), conflicts.collect::<Result<Vec<_>, _>>())
        };
        let (Ok(conflict), Ok(further)) = (conflict, further) else { return false };
        append.set_check(IndexCheck {
            change_count: self.history().change_count(),
            through: self.last_index,
            conflict,
        });
        append.set_further_conflicts(&further);
        true
    }

    /// Whether the cached state of this append is still that of its version; `None` if the member must search the stream.
    pub fn is_remembered_state_current(&self, append: &Append) -> Option<bool> {
        self.checker()
            .is_remembered_state_outdated(append.checked_conditions().next()?)
            .ok()
            .map(|is_outdated| !is_outdated)
    }
}
