//! Fetching chosen values and snapshots.

use super::common::{
    hash_from_wire, hash_to_wire, lineage_from_wire, lineage_to_wire, record_to_wire, records_from_wire,
    slot_from_wire,
};
use super::{Malformed, OnWire};
use synod_paxos::messages::{LearnRequest, Learned, SnapshotChunk, SnapshotRequest, Window};
use synod_proto::peer::v1 as peer;

fn window_to_wire(Window { bytes, acknowledges }: Window) -> Option<peer::Window> {
    Some(peer::Window { bytes: u32::try_from(bytes).unwrap_or(u32::MAX), acknowledges })
}

fn window_from_wire(wire: Option<peer::Window>) -> Window {
    let peer::Window { bytes, acknowledges } = wire.unwrap_or_default();
    Window { bytes: bytes as usize, acknowledges }
}

impl OnWire for LearnRequest {
    type Wire = peer::LearnRequest;

    fn to_wire(&self) -> peer::LearnRequest {
        peer::LearnRequest {
            from: self.from.0,
            through: self.through.0,
            retries: self.retries,
            window: window_to_wire(self.window),
        }
    }

    fn from_wire(m: peer::LearnRequest) -> Result<LearnRequest, Malformed> {
        Ok(LearnRequest {
            from: slot_from_wire(m.from)?,
            through: slot_from_wire(m.through)?,
            retries: m.retries,
            window: window_from_wire(m.window),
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
            records: self.records.iter().map(record_to_wire).collect(),
            lineage: self.lineage.as_deref().map(lineage_to_wire),
        }
    }

    fn from_wire(m: peer::Learned) -> Result<Learned, Malformed> {
        Ok(Learned {
            from: slot_from_wire(m.from)?,
            trim_through: slot_from_wire(m.trim_through)?,
            chosen_through: slot_from_wire(m.chosen_through)?,
            records: records_from_wire(m.records)?,
            lineage: m.lineage.map(lineage_from_wire).transpose()?,
        })
    }
}

impl OnWire for SnapshotRequest {
    type Wire = peer::SnapshotRequest;

    fn to_wire(&self) -> peer::SnapshotRequest {
        peer::SnapshotRequest { slot: self.slot.0, offset: self.offset, window: window_to_wire(self.window) }
    }

    fn from_wire(m: peer::SnapshotRequest) -> Result<SnapshotRequest, Malformed> {
        Ok(SnapshotRequest {
            slot: slot_from_wire(m.slot)?,
            offset: m.offset,
            window: window_from_wire(m.window),
        })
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
