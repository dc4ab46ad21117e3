//! The encoding of the system state, as it is stored and as a snapshot contains it.

use super::{CHAIN_POINTS, LEADERS, SnapshotPoint, SystemState};
use crate::codec::{DecodeError, Reader, Writer};
use crate::configuration::ConfigurationHistory;
use crate::limits;
use crate::settings::{self, nanos};
use crate::state_machine::sessions::Sessions;
use crate::types::{Ballot, Index, MemberId, Slot, Time};
use crate::value::Checkpoint;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Version of the encoding.
const VERSION: u8 = 1;

impl SystemState {
    /// Encodes the state, as it is stored and as a snapshot contains it.
    pub fn encode(&self) -> Bytes {
        let mut w = Writer::with_capacity(512 + self.leaders.len() * 24 + self.sessions.rows() * 96);
        w.u8(VERSION);
        w.u64(self.applied.0);
        w.u64(self.last_index.0);
        w.u64(self.payload_bytes);
        w.u64(crate::settings::nanos(self.log_time));
        settings::write(&self.settings, &mut w);
        w.u64(self.entry_time.0);
        w.array(&self.chain.to_le_bytes());
        w.length(self.chain_points.len());
        for (slot, chain) in &self.chain_points {
            w.u64(slot.0);
            w.array(&chain.to_le_bytes());
        }
        self.configurations.encode(&mut w);
        w.length(self.leaders.len());
        for (slot, ballot) in &self.leaders {
            w.u64(slot.0);
            w.u64(ballot.round);
            w.u64(ballot.member.0);
        }
        w.u32(self.recoveries);
        w.length(self.consumers.len());
        for (name, index) in &self.consumers {
            w.bytes(name.as_bytes());
            w.u64(index.0);
        }
        w.length(self.consumer_expiry.len());
        for (name, (expiry, heard)) in &self.consumer_expiry {
            w.bytes(name.as_bytes());
            w.u64(nanos(*expiry));
            w.u64(nanos(*heard));
        }
        w.length(self.checkpoints.len());
        self.checkpoints.iter().for_each(|checkpoint| checkpoint.write(&mut w));
        self.trim.write(&mut w);
        w.length(self.snapshot_points.len());
        self.snapshot_points.iter().for_each(|point| point.write(&mut w));
        self.sessions.write(&mut w);
        w.finish()
    }

    /// Decodes the output of [`SystemState::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not the one valid encoding of a system state, in a known version.
    pub fn decode(bytes: Bytes) -> Result<SystemState, DecodeError> {
        let mut r = Reader::new(bytes.clone());
        let version = r.u8()?;
        if version != VERSION {
            return Err(DecodeError::Unknown { what: "system state version", found: u64::from(version) });
        }
        let (applied, last_index) = (Slot(r.position("slot")?), Index(r.position("index")?));
        let (payload_bytes, log_time) = (r.position("payload")?, Duration::from_nanos(r.u64()?));
        let settings = settings::read(&mut r)?;
        let entry_time = Time(r.position("time")?);
        let chain = u128::from_le_bytes(r.array()?);
        let mut chain_points = Vec::new();
        for _ in 0..r.length("chain points", CHAIN_POINTS, 24)? {
            chain_points.push((Slot(r.u64()?), u128::from_le_bytes(r.array()?)));
        }
        let configurations = ConfigurationHistory::decode(&mut r)?;
        let mut leaders = Vec::new();
        for _ in 0..r.length("leaders", LEADERS, 24)? {
            let slot = Slot(r.u64()?);
            leaders.push((slot, Ballot { round: r.u64()?, member: MemberId(r.u64()?) }));
        }
        let recoveries = r.u32()?;
        let mut consumers = BTreeMap::new();
        for _ in 0..r.length("consumers", limits::CONSUMERS, 12)? {
            let name = r.text("consumer", limits::NAME_BYTES)?;
            consumers.insert(name, Index(r.u64()?));
        }
        let mut consumer_expiry = BTreeMap::new();
        for _ in 0..r.length("consumers that expire", limits::CONSUMERS, 20)? {
            let name = r.text("consumer", limits::NAME_BYTES)?;
            let (expiry, heard) = (Duration::from_nanos(r.u64()?), Duration::from_nanos(r.u64()?));
            consumer_expiry.insert(name, (expiry, heard));
        }
        let mut checkpoints = Vec::new();
        for _ in 0..r.length("checkpoints", limits::CHECKPOINTS, 48)? {
            checkpoints.push(Checkpoint::read(&mut r)?);
        }
        let trim = SnapshotPoint::read(&mut r)?;
        let mut snapshot_points = Vec::new();
        for _ in 0..r.length("marks", limits::SNAPSHOT_POINTS, 32)? {
            snapshot_points.push(SnapshotPoint::read(&mut r)?);
        }
        let sessions = Sessions::read(&mut r)?;
        r.end()?;
        let state = SystemState {
            applied,
            last_index,
            payload_bytes,
            log_time,
            entry_time,
            settings,
            configurations,
            highest_ballot: super::highest_ballot(&leaders),
            leaders,
            recoveries,
            sessions,
            consumers,
            consumer_expiry,
            checkpoints,
            snapshot_points,
            trim,
            chain,
            chain_points,
        };
        // Each state has only one valid encoding: a repeated session or key would make its tables
        // inconsistent.
        if state.encode() == bytes { Ok(state) } else { Err(DecodeError::OutOfOrder) }
    }
}

impl SnapshotPoint {
    fn write(&self, w: &mut Writer) {
        w.u64(self.slot.0);
        w.u64(self.index.0);
        w.u64(self.payload_bytes);
        w.u64(crate::settings::nanos(self.log_time));
    }

    fn read(r: &mut Reader) -> Result<SnapshotPoint, DecodeError> {
        Ok(SnapshotPoint {
            slot: Slot(r.u64()?),
            index: Index(r.u64()?),
            payload_bytes: r.u64()?,
            log_time: Duration::from_nanos(r.u64()?),
        })
    }
}
