//! Fetching a snapshot.

use super::Window;
use crate::types::Slot;
use bytes::Bytes;

/// Asks for a snapshot, because the log begins after the sender's last slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotRequest {
    /// The snapshot that is being fetched; 0 for the one that the receiver's log begins with.
    pub slot: Slot,
    /// The first byte to send.
    pub offset: u64,
    /// How much of the snapshot may be in flight.
    pub window: Window,
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The snapshot's slot.
    pub slot: Slot,
    /// The length of the whole snapshot, in bytes.
    pub total: u64,
    /// The xxh3-128 checksum of the whole snapshot.
    pub digest: u128,
    /// The offset of `bytes` in the snapshot.
    pub offset: u64,
    /// The bytes of this chunk.
    pub bytes: Bytes,
}

impl SnapshotChunk {
    /// The offset of the first byte after this part.
    pub fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// Whether both parts belong to the same snapshot.
    pub fn is_same_snapshot(&self, other: &SnapshotChunk) -> bool {
        (self.slot, self.total, self.digest) == (other.slot, other.total, other.digest)
    }

    /// Whether this part directly follows `last`.
    pub fn directly_follows(&self, last: &SnapshotChunk) -> bool {
        self.is_same_snapshot(last) && self.offset == last.end()
    }
}
