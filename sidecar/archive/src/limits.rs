//! Sizes of blocks and objects, and other bounds.

use bytes::Bytes;
use std::time::Duration;
use synod_paxos::bounds::ITEM_BYTES;

/// A block ends with the first value that takes it to this size, in bytes.
pub(crate) const BLOCK_BYTES: usize = 1 << 20;
/// An object ends with the slot that takes its values to this size, in bytes before compression.
pub const OBJECT_BYTES: usize = 16 << 20;
/// Largest number of branches of an archive that are told apart.
pub(crate) const MAX_BRANCHES: usize = 64;
/// Higher recovery counts of other logs are ignored: they are read from names, which anybody may have written.
pub(crate) const MAX_RECOVERIES: u32 = 4_096;
/// A takeover waits until it has observed its source's silence for this long: three missed heartbeats.
pub const SOURCE_TIMEOUT: Duration = Duration::from_mins(3);

/// The size of values in memory, in bytes.
pub(crate) fn memory_bytes(values: &[Bytes]) -> usize {
    values.iter().map(|value| value.len() + ITEM_BYTES).sum()
}
/// Number of other logs that a restore warns about, for each reason.
pub(crate) const MAX_NAMED_LOGS: usize = 3;
