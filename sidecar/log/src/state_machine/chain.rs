//! The hash chain over the applied slots, by which members detect divergence (docs: design/recovery.md, "Integrity").

use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{Index, Slot};
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed, xxh3_128};

/// Number of chain points that are retained for comparison.
const MAX_CHAIN_POINTS: usize = 8;

/// The chain's newest value, and its recent values at regular slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Chain {
    /// The chain at the last applied slot.
    #[n(0)]
    pub head: u128,
    /// The chain at the newest slots at which members compare it, ascending.
    #[n(1)]
    pub points: Vec<(Slot, u128)>,
    /// The log digest: the wrapping sum of [`Chain::summand`] over the applied slots (incremental hashing, after Bellare
    /// and Micciancio). Unlike `head`, its value at another slot follows from the values in between, without a replay.
    #[n(2)]
    pub digest: u64,
}

impl Chain {
    /// What the value of a slot adds to [`Chain::digest`].
    pub fn summand(slot: Slot, value: &[u8]) -> u64 {
        Chain::summand_of_digest(slot, xxh3_128(value))
    }

    fn summand_of_digest(slot: Slot, digest: u128) -> u64 {
        xxh3_64_with_seed(&digest.to_le_bytes(), slot.0)
    }

    /// The chain at `slot`, if that point is still retained.
    pub fn at(&self, slot: Slot) -> Option<u128> {
        self.points.iter().find(|(point, _)| *point == slot).map(|(_, chain)| *chain)
    }

    /// Hashes an applied slot into the chain: its value, the indexes that it added, and the outcomes of its commands.
    pub(crate) fn extend(&mut self, slot: Slot, value: &[u8], first: Index, last: Index, outcomes: &[u8]) {
        let (mut hash, digest) = (Xxh3::new(), xxh3_128(value));
        hash.update(&self.head.to_le_bytes());
        hash.update(&slot.0.to_le_bytes());
        hash.update(&digest.to_le_bytes());
        hash.update(&first.0.to_le_bytes());
        hash.update(&last.0.to_le_bytes());
        hash.update(outcomes);
        self.head = hash.digest128();
        self.digest = self.digest.wrapping_add(Chain::summand_of_digest(slot, digest));
    }

    /// Retains the head as the point of `slot`.
    pub(crate) fn add_point(&mut self, slot: Slot) {
        self.points.push((slot, self.head));
        if self.points.len() > MAX_CHAIN_POINTS {
            self.points.remove(0);
        }
    }

    pub(crate) fn check_invariants(&self, applied: Slot) -> Result<(), Violation> {
        const PART: &str = "hash chain";
        ensure_le!(PART, self.points.len(), MAX_CHAIN_POINTS);
        let slots = self.points.iter().map(|(slot, _)| *slot);
        ensure!(
            PART,
            slots.chain([applied]).is_sorted(),
            "its points are out of order, or after slot {applied}"
        );
        Ok(())
    }
}
