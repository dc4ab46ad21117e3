//! One accepted or learnt slot, as it is stored and sent.

use crate::types::{Ballot, ClusterId, Slot};
use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

/// The value that an acceptor holds for one slot.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotRecord {
    /// The slot.
    pub slot: Slot,
    /// The ballot it was accepted under; for a value learnt chosen, the ballot it was reported with.
    pub ballot: Ballot,
    /// Whether the value was learnt as chosen, not merely accepted. [`checksum`] does not cover this field;
    /// [`mask_checksum`] does where the record is stored.
    pub chosen: bool,
    /// The encoded [`synod_log::value::Value`].
    pub value: Bytes,
    /// The [`checksum`] of the fields above.
    pub checksum: u64,
}

impl SlotRecord {
    /// Whether the checksum matches the content in this cluster.
    pub fn is_intact(&self, cluster: ClusterId) -> bool {
        self.checksum == checksum(cluster, self.slot, self.ballot, &self.value)
    }
}

impl core::fmt::Debug for SlotRecord {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let flag = if self.chosen { "!" } else { "" };
        write!(f, "{:?}@{:?}{flag}({}B)", self.slot, self.ballot, self.value.len())
    }
}

/// Total size of the records' values.
pub(crate) fn value_bytes(records: &[SlotRecord]) -> usize {
    records.iter().map(|record| record.value.len()).sum()
}

/// Returns the xxh3-64 of cluster id, slot, ballot and value, so that a record read from the wrong location, or of
/// another cluster, does not pass for this one (docs: design/recovery.md, "Integrity"; reference/reliability.md, fault 6).
pub fn checksum(cluster: ClusterId, slot: Slot, ballot: Ballot, value: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&cluster.0);
    hash.update(&slot.0.to_le_bytes());
    hash.update(&ballot.round.to_le_bytes());
    hash.update(&ballot.member.0.to_le_bytes());
    hash.update(value);
    hash.digest()
}

/// Odd, so that different values of the byte change a checksum in different ways.
const CHOSEN_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the checksum to store with a record. It also covers the byte that says whether the record is chosen: a
/// flipped bit there must not turn a vote into a chosen value.
pub fn mask_checksum(checksum: u64, chosen: u8) -> u64 {
    inject!(FlagTrusted, return checksum);
    checksum ^ CHOSEN_FACTOR.wrapping_mul(u64::from(chosen))
}

/// Reverses [`mask_checksum`]: returns whether the record is chosen, and its [`checksum`]. The checksum does not match
/// if the byte was changed.
pub fn unmask_checksum(stored: u64, chosen: u8) -> (bool, u64) {
    (chosen != 0, mask_checksum(stored, chosen))
}
