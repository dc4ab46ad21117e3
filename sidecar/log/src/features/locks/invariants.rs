//! The invariants of the locks.

use super::Locks;
use crate::model::grants::Owner;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use alloc::collections::{BTreeMap, BTreeSet};

impl Locks {
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        const PART: &str = "locks";
        let mut expiries = BTreeSet::new();
        let mut records = BTreeMap::<Owner, usize>::new();
        for (name, lock) in &self.by_name {
            // The next holder must get a higher fencing token.
            ensure_le!(PART, lock.token, self.last_token);
            ensure!(PART, lock.token > 0 && !lock.contenders.is_empty(), "{name} has no holder");
            ensure_le!(PART, lock.contenders.len(), 1 + limits::LOCK_WAITERS);
            let mut holders = BTreeSet::new();
            for contender in &lock.contenders {
                ensure!(
                    PART,
                    holders.insert(&contender.request.holder),
                    "{name} has the same contender twice"
                );
                *records.entry(contender.owner.clone()).or_default() += 1;
            }
            expiries.extend(lock.next_expiry().map(|expiry| (expiry, name.clone())));
        }
        ensure!(
            PART,
            expiries == self.expiries && records == self.records,
            "their indexes differ from their records"
        );
        ensure_le!(PART, records.values().sum::<usize>(), limits::LOCK_RECORDS);
        Ok(())
    }
}
