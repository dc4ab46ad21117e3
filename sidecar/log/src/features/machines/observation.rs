//! What a replica reports in a round of comparison.

use super::roster::ReplicaName;
use crate::types::{Digest, Index};
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Stands for a replica's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fingerprint {
    /// True if it is made from the machine's digest. Otherwise it is made from a snapshot, and equal states may differ in it.
    #[n(0)]
    pub is_digest: bool,
    /// The SHA-256.
    #[n(1)]
    pub hash: Digest,
}

/// What a replica has answered in a round.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Observation {
    /// Which replica.
    #[n(0)]
    pub replica: ReplicaName,
    /// It has executed the input after this index itself.
    #[n(1)]
    pub after: Index,
    /// It has got this far.
    #[n(2)]
    pub through: Index,
    /// The entries between those two that it has skipped as invalid, ascending.
    #[n(3)]
    pub skipped: Vec<Index>,
    /// Of its state at the round's index.
    #[n(4)]
    pub fingerprint: Option<Fingerprint>,
    /// The time that the fingerprint took.
    #[n(5)]
    pub took: Duration,
}

impl Observation {
    /// Whether it has the fingerprint of a state from before this index.
    pub(super) fn precedes(&self, index: Index) -> bool {
        self.fingerprint.is_some() && self.through < index
    }

    pub(super) fn has_applied(&self, index: Index) -> bool {
        self.after < index && index <= self.through && self.skipped.binary_search(&index).is_err()
    }
}
