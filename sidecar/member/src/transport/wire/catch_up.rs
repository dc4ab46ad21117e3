//! Fetching chosen values and snapshots.

use super::common::{hash_from_wire, hash_to_wire, row_to_wire, rows_from_wire, slot_from_wire};
use super::{Malformed, OnWire};
use synod_paxos::messages::{LearnRequest, Learned, SnapshotChunk, SnapshotRequest};
use synod_proto::peer::v1 as peer;

impl OnWire for LearnRequest {
    type Wire = peer::LearnRequest;

    fn to_wire(&self) -> peer::LearnRequest {
        peer::LearnRequest { from: self.from.0, through: self.through.0, retries: self.retries }
    }

    fn from_wire(m: peer::LearnRequest) -> Result<LearnRequest, Malformed> {
        Ok(LearnRequest {
            from: slot_from_wire(m.from)?,
            through: slot_from_wire(m.through)?,
            retries: m.retries,
        })
    }
}

impl OnWire for Learned {
    type Wire = peer::Learned;

    fn to_wire(&self) -> peer::Learned {
        peer::Learned {
            from: self.from.0,
            trim_through: self.trim_through.0,
            chosen_through: self.chosen_through.0,
            rows: self.rows.iter().map(row_to_wire).collect(),
        }
    }

    fn from_wire(m: peer::Learned) -> Result<Learned, Malformed> {
        Ok(Learned {
            from: slot_from_wire(m.from)?,
            trim_through: slot_from_wire(m.trim_through)?,
            chosen_through: slot_from_wire(m.chosen_through)?,
            rows: rows_from_wire(m.rows)?,
        })
    }
}

impl OnWire for SnapshotRequest {
    type Wire = peer::SnapshotRequest;

    fn to_wire(&self) -> peer::SnapshotRequest {
        peer::SnapshotRequest { slot: self.slot.0, offset: self.offset }
    }

    fn from_wire(m: peer::SnapshotRequest) -> Result<SnapshotRequest, Malformed> {
        Ok(SnapshotRequest { slot: slot_from_wire(m.slot)?, offset: m.offset })
    }
}

impl OnWire for SnapshotChunk {
    type Wire = peer::SnapshotChunk;

    fn to_wire(&self) -> peer::SnapshotChunk {
        peer::SnapshotChunk {
            slot: self.slot.0,
            total: self.total,
            digest: hash_to_wire(self.digest),
            offset: self.offset,
            bytes: self.bytes.clone(),
        }
    }

    fn from_wire(m: peer::SnapshotChunk) -> Result<SnapshotChunk, Malformed> {
        Ok(SnapshotChunk {
            slot: slot_from_wire(m.slot)?,
            total: m.total,
            digest: hash_from_wire(&m.digest)?,
            offset: m.offset,
            bytes: m.bytes,
        })
    }
}
