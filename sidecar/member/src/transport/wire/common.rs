//! The parts that messages share, in both directions. Numbers from a peer are checked to be in range.

use super::Malformed;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::messages::{ChainPoint, Counters, Lineage};
use synod_paxos::{Ballot, ClusterId, Digest, Incarnation, MemberId, Slot, SlotRecord, WriteCounter};
use synod_proto::peer::v1 as peer;
use synod_proto::v1;

/// Bound for slots, rounds, starts and writes: they are incremented by one and never reach it, so the core
/// can safely add to a peer's numbers.
const MAX_COUNT: u64 = 1 << 62;

/// Checks that a counter is below the bound.
pub(super) fn check_count(number: u64) -> Result<u64, Malformed> {
    if number < MAX_COUNT { Ok(number) } else { Err(Malformed("number below 2^62")) }
}

pub(crate) fn slot_from_wire(number: u64) -> Result<Slot, Malformed> {
    check_count(number).map(Slot)
}

/// Converts a ballot for a message.
pub fn ballot_to_wire(ballot: Ballot) -> v1::Ballot {
    v1::Ballot { round: ballot.round, member: ballot.member.0 }
}

pub(crate) fn ballot_from_wire(wire: Option<v1::Ballot>) -> Result<Ballot, Malformed> {
    optional_ballot_from_wire(wire)?.ok_or(Malformed("ballot"))
}

pub(super) fn optional_ballot_from_wire(wire: Option<v1::Ballot>) -> Result<Option<Ballot>, Malformed> {
    wire.map(|b| Ok(Ballot { round: check_count(b.round)?, member: MemberId(b.member) })).transpose()
}

/// Parses a cluster id, which must have 16 bytes.
pub fn cluster_from_wire(bytes: &[u8]) -> Result<ClusterId, Malformed> {
    bytes.try_into().map(ClusterId).map_err(|_| Malformed("cluster id"))
}

pub(super) fn digest_to_wire(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0)
}

/// Parses a SHA-256, which must have 32 bytes.
pub fn digest_from_wire(bytes: &[u8]) -> Result<Digest, Malformed> {
    bytes.try_into().map(Digest).map_err(|_| Malformed("genesis digest"))
}

pub(crate) fn record_to_wire(record: &SlotRecord) -> peer::SlotRecord {
    peer::SlotRecord {
        slot: record.slot.0,
        ballot: Some(ballot_to_wire(record.ballot)),
        chosen: record.chosen,
        value: record.value.clone(),
        checksum: record.checksum,
    }
}

fn record_from_wire(wire: peer::SlotRecord) -> Result<SlotRecord, Malformed> {
    Ok(SlotRecord {
        slot: slot_from_wire(wire.slot)?,
        ballot: ballot_from_wire(wire.ballot)?,
        chosen: wire.chosen,
        value: wire.value,
        checksum: wire.checksum,
    })
}

pub(crate) fn records_from_wire(wire: Vec<peer::SlotRecord>) -> Result<Vec<SlotRecord>, Malformed> {
    wire.into_iter().map(record_from_wire).collect()
}

pub(super) fn counters_to_wire(member: MemberId, counters: Counters) -> peer::PeerCounter {
    peer::PeerCounter { member: member.0, incarnation: counters.incarnation.0, written: counters.written.0 }
}

pub(super) fn counters_from_wire(wire: &peer::PeerCounter) -> Result<Counters, Malformed> {
    let (incarnation, written) = (check_count(wire.incarnation)?, check_count(wire.written)?);
    Ok(Counters { incarnation: Incarnation(incarnation), written: WriteCounter(written) })
}

pub(super) fn gossip_from_wire(wire: &peer::PeerCounter) -> Result<(MemberId, Counters), Malformed> {
    Ok((MemberId(wire.member), counters_from_wire(wire)?))
}

pub(super) fn hash_to_wire(hash: u128) -> Bytes {
    Bytes::copy_from_slice(&hash.to_le_bytes())
}

pub(super) fn hash_from_wire(bytes: &[u8]) -> Result<u128, Malformed> {
    bytes.try_into().map(u128::from_le_bytes).map_err(|_| Malformed("hash of 16 bytes"))
}

pub(super) fn chain_to_wire(point: ChainPoint) -> peer::ChainPoint {
    peer::ChainPoint { slot: point.slot.0, chain: hash_to_wire(point.chain) }
}

pub(super) fn chain_from_wire(wire: &peer::ChainPoint) -> Result<ChainPoint, Malformed> {
    Ok(ChainPoint { slot: slot_from_wire(wire.slot)?, chain: hash_from_wire(&wire.chain)? })
}

pub(super) fn lineage_to_wire(lineage: &Lineage) -> peer::Lineage {
    peer::Lineage {
        slot: lineage.slot.0,
        chain: lineage.chain.map(hash_to_wire).unwrap_or_default(),
        leader_start_slot: lineage.leader_start.map_or(0, |(slot, _)| slot.0),
        leader_start_ballot: lineage.leader_start.map(|(_, ballot)| ballot_to_wire(ballot)),
        configuration_slot: lineage.configuration.map_or(0, |(slot, _)| slot.0),
        configuration_version: lineage.configuration.map(|(_, version)| version),
    }
}

pub(super) fn lineage_from_wire(wire: peer::Lineage) -> Result<Box<Lineage>, Malformed> {
    let (leader_start, configuration) =
        (slot_from_wire(wire.leader_start_slot)?, slot_from_wire(wire.configuration_slot)?);
    Ok(Box::new(Lineage {
        slot: slot_from_wire(wire.slot)?,
        chain: if wire.chain.is_empty() { None } else { Some(hash_from_wire(&wire.chain)?) },
        leader_start: optional_ballot_from_wire(wire.leader_start_ballot)?
            .map(|ballot| (leader_start, ballot)),
        configuration: wire.configuration_version.map(|version| (configuration, version)),
    }))
}

pub(super) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
