//! The parts that messages share, in both directions. Numbers from a peer are checked to be in range.

use super::Malformed;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::messages::{ChainPoint, Counters};
use synod_paxos::{Ballot, ClusterId, Digest, Incarnation, MemberId, Row, Slot, WriteCounter};
use synod_proto::peer::v1 as peer;
use synod_proto::v1;

/// Bound for slots, rounds, starts and writes: they are incremented by one and never reach it, so the core
/// can safely add to a peer's numbers.
const MAX_COUNT: u64 = 1 << 62;

/// Checks that a counter is below the bound.
pub(super) fn count(number: u64) -> Result<u64, Malformed> {
    if number < MAX_COUNT { Ok(number) } else { Err(Malformed("number below 2^62")) }
}

pub(crate) fn slot(number: u64) -> Result<Slot, Malformed> {
    count(number).map(Slot)
}

pub(crate) fn ballot_out(ballot: Ballot) -> v1::Ballot {
    v1::Ballot { round: ballot.round, member: ballot.member.0 }
}

pub(crate) fn ballot(wire: Option<v1::Ballot>) -> Result<Ballot, Malformed> {
    maybe_ballot(wire)?.ok_or(Malformed("ballot"))
}

pub(super) fn maybe_ballot(wire: Option<v1::Ballot>) -> Result<Option<Ballot>, Malformed> {
    wire.map(|b| Ok(Ballot { round: count(b.round)?, member: MemberId(b.member) })).transpose()
}

pub(crate) fn cluster(bytes: &[u8]) -> Result<ClusterId, Malformed> {
    bytes.try_into().map(ClusterId).map_err(|_| Malformed("cluster id"))
}

pub(super) fn digest_out(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0)
}

pub(crate) fn digest(bytes: &[u8]) -> Result<Digest, Malformed> {
    bytes.try_into().map(Digest).map_err(|_| Malformed("genesis digest"))
}

pub(crate) fn row_out(row: &Row) -> peer::Row {
    peer::Row {
        slot: row.slot.0,
        ballot: Some(ballot_out(row.ballot)),
        chosen: row.chosen,
        value: row.value.clone(),
        checksum: row.checksum,
    }
}

fn row(wire: peer::Row) -> Result<Row, Malformed> {
    Ok(Row {
        slot: slot(wire.slot)?,
        ballot: ballot(wire.ballot)?,
        chosen: wire.chosen,
        value: wire.value,
        checksum: wire.checksum,
    })
}

pub(crate) fn rows(wire: Vec<peer::Row>) -> Result<Vec<Row>, Malformed> {
    wire.into_iter().map(row).collect()
}

pub(super) fn counters_out(member: MemberId, counters: Counters) -> peer::PeerCounter {
    peer::PeerCounter { member: member.0, incarnation: counters.incarnation.0, written: counters.written.0 }
}

pub(super) fn counters(wire: &peer::PeerCounter) -> Result<Counters, Malformed> {
    let (incarnation, written) = (count(wire.incarnation)?, count(wire.written)?);
    Ok(Counters { incarnation: Incarnation(incarnation), written: WriteCounter(written) })
}

pub(super) fn gossip(wire: &peer::PeerCounter) -> Result<(MemberId, Counters), Malformed> {
    Ok((MemberId(wire.member), counters(wire)?))
}

pub(super) fn hash_out(hash: u128) -> Bytes {
    Bytes::copy_from_slice(&hash.to_le_bytes())
}

pub(super) fn hash(bytes: &[u8]) -> Result<u128, Malformed> {
    bytes.try_into().map(u128::from_le_bytes).map_err(|_| Malformed("hash of 16 bytes"))
}

pub(super) fn chain_out(point: ChainPoint) -> peer::ChainPoint {
    peer::ChainPoint { slot: point.slot.0, chain: hash_out(point.chain) }
}

pub(super) fn chain(wire: &peer::ChainPoint) -> Result<ChainPoint, Malformed> {
    Ok(ChainPoint { slot: slot(wire.slot)?, chain: hash(&wire.chain)? })
}

pub(super) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
