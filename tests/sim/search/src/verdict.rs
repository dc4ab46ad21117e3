//! Which properties hold in a state.

/// The result of checking a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// No slot has two chosen values.
    pub agreement: bool,
    /// No vote under a higher ballot is for another value than the chosen one.
    pub chosen_stays: bool,
    /// Every member's applied log consists of the chosen values in order.
    pub applied_is_chosen: bool,
    /// Every vote is for a value that was proposed.
    pub validity: bool,
    /// No assertion of the core failed, and no member's disk lowered a promise.
    pub unbroken: bool,
    /// The last slot within the bound is chosen; a search that never reaches this proves little.
    pub last_slot_chosen: bool,
}

impl Verdict {
    /// The verdict on a state that was not checked yet.
    pub const HOLDS: Verdict = Verdict {
        agreement: true,
        chosen_stays: true,
        applied_is_chosen: true,
        validity: true,
        unbroken: true,
        last_slot_chosen: true,
    };

    /// Combines two verdicts: violations of either one, and otherwise those of the later one, `other`.
    pub fn and(self, other: Verdict) -> Verdict {
        Verdict {
            agreement: self.agreement && other.agreement,
            chosen_stays: self.chosen_stays && other.chosen_stays,
            applied_is_chosen: self.applied_is_chosen && other.applied_is_chosen,
            validity: self.validity && other.validity,
            unbroken: self.unbroken && other.unbroken,
            last_slot_chosen: other.last_slot_chosen,
        }
    }

    /// Whether no property is violated.
    pub fn is_success(self) -> bool {
        self.agreement && self.chosen_stays && self.applied_is_chosen && self.validity && self.unbroken
    }
}
