//! Keeps the conflict window from being overrun between a command's check and its slot (docs: design/appends.md, "Conditions and
//! keys"). An overrun is safe, but a command that is checked again waits in the queue again, and could starve.

use crate::log::SystemState;
use crate::types::Slot;
use alloc::collections::VecDeque;

/// A batch has terms for at most one part in this many of the window, unless it has only one command. No batch is formed
/// while that many are in flight.
const BATCH_DIVISOR: usize = 4;
/// The checks of waiting commands are refreshed whenever one part in this many of the window was replaced.
const REFRESH_DIVISOR: usize = 8;

/// The terms that a leader has proposed.
#[derive(Debug, Default)]
pub(crate) struct WindowBudget {
    /// Slots with terms that are not applied, and their numbers of terms.
    in_flight: VecDeque<(Slot, usize)>,
    applied_since_refresh: usize,
}

impl WindowBudget {
    /// Maximum number of terms in a batch of several commands.
    pub(crate) fn per_batch(system: &SystemState) -> usize {
        (system.settings().conflict_window as usize).div_ceil(BATCH_DIVISOR)
    }

    pub(crate) fn note_proposed(&mut self, slot: Slot, terms: usize) {
        debug_assert!(
            self.in_flight.back().is_none_or(|(last, _)| *last < slot),
            "slots are proposed in order"
        );
        if terms > 0 {
            self.in_flight.push_back((slot, terms));
        }
    }

    /// Whether another batch may be formed.
    pub(crate) fn has_capacity(&mut self, system: &SystemState) -> bool {
        while let Some((_, terms)) = self.in_flight.pop_front_if(|(slot, _)| *slot <= system.applied()) {
            self.applied_since_refresh += terms;
        }
        let terms_in_flight: usize = self.in_flight.iter().map(|(_, terms)| terms).sum();
        terms_in_flight < WindowBudget::per_batch(system)
    }

    /// Whether the checks of waiting commands must be refreshed now.
    pub(crate) fn take_refresh(&mut self, system: &SystemState) -> bool {
        let is_due =
            self.applied_since_refresh * REFRESH_DIVISOR >= system.settings().conflict_window as usize;
        if is_due {
            self.applied_since_refresh = 0;
        }
        is_due
    }
}
