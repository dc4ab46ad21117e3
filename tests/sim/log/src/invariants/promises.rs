//! The promised ballot on a disk never decreases.

use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use synod_paxos::{Ballot, MemberId};

/// The highest durable promise of each disk.
#[derive(Debug, Default)]
pub struct Promises(BTreeMap<MemberId, Ballot>);

impl Promises {
    /// Starts over for a disk that has lost acknowledged data.
    pub fn forget(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    /// Compares a disk's promise with earlier ones.
    ///
    /// # Errors
    /// Returns a violation if the promise was lowered.
    pub fn check(&mut self, member: MemberId, promised: Ballot) -> Result<(), Violation> {
        let held = self.0.entry(member).or_insert(promised);
        if promised < *held {
            return violation("promises hold", format!("{member:?} promised {held:?}, now {promised:?}"));
        }
        *held = promised;
        Ok(())
    }
}
