//! What is needed only for the data of version 0.2.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hash of names in the index and the history files of such a log. Anyone can compute collisions of it.
pub(crate) fn hash_name(domain: u8, name: &[u8]) -> u64 {
    xxh3_64_with_seed(name, domain.into())
}

/// The version of its encoded state, which lacks the last fields. A state in which those are unused is still encoded so, since
/// a replay of old slots must give the bytes of the old snapshots.
pub(crate) const STATE_VERSION: u8 = 6;
