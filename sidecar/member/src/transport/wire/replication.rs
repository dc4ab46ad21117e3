//! Phase 2, and the heartbeats of a leader.

use super::common::{
    ballot_from_wire, ballot_to_wire, chain_from_wire, chain_to_wire, check_count, counters_to_wire,
    gossip_from_wire, nanos, slot_from_wire,
};
use super::{Malformed, OnWire};
use std::time::Duration;
use synod_paxos::messages::{
    Accept, Accepted, AlreadyChosen, Diverged, ForwardsTaken, Heartbeat, HeartbeatReply, Watermark,
};
use synod_paxos::{Incarnation, MemberId};
use synod_proto::peer::v1 as peer;

impl OnWire for Accept {
    type Wire = peer::Accept;

    fn to_wire(&self) -> peer::Accept {
        peer::Accept {
            ballot: Some(ballot_to_wire(self.ballot)),
            slot: self.slot.0,
            value: self.value.clone(),
            checksum: self.checksum,
            chosen_through: self.chosen_through.0,
            has_quorum: self.has_quorum,
        }
    }

    fn from_wire(m: peer::Accept) -> Result<Accept, Malformed> {
        Ok(Accept {
            ballot: ballot_from_wire(m.ballot)?,
            slot: slot_from_wire(m.slot)?,
            value: m.value,
            checksum: m.checksum,
            chosen_through: slot_from_wire(m.chosen_through)?,
            has_quorum: m.has_quorum,
        })
    }
}

impl OnWire for Accepted {
    type Wire = peer::Accepted;

    fn to_wire(&self) -> peer::Accepted {
        peer::Accepted {
            ballot: Some(ballot_to_wire(self.ballot)),
            slots: self.slots.iter().map(|slot| slot.0).collect(),
            wants_watermark: self.wants_watermark,
        }
    }

    fn from_wire(m: peer::Accepted) -> Result<Accepted, Malformed> {
        Ok(Accepted {
            ballot: ballot_from_wire(m.ballot)?,
            slots: m.slots.into_iter().map(slot_from_wire).collect::<Result<_, _>>()?,
            wants_watermark: m.wants_watermark,
        })
    }
}

impl OnWire for Watermark {
    type Wire = peer::Watermark;

    fn to_wire(&self) -> peer::Watermark {
        peer::Watermark {
            ballot: Some(ballot_to_wire(self.ballot)),
            chosen_through: self.chosen_through.0,
            voted_through: self.voted_through.map(|slot| slot.0),
        }
    }

    fn from_wire(m: peer::Watermark) -> Result<Watermark, Malformed> {
        Ok(Watermark {
            ballot: ballot_from_wire(m.ballot)?,
            chosen_through: slot_from_wire(m.chosen_through)?,
            voted_through: m.voted_through.map(slot_from_wire).transpose()?,
        })
    }
}

impl OnWire for AlreadyChosen {
    type Wire = peer::AlreadyChosen;

    fn to_wire(&self) -> peer::AlreadyChosen {
        peer::AlreadyChosen { ballot: Some(ballot_to_wire(self.ballot)), trim_through: self.trim_through.0 }
    }

    fn from_wire(m: peer::AlreadyChosen) -> Result<AlreadyChosen, Malformed> {
        Ok(AlreadyChosen {
            ballot: ballot_from_wire(m.ballot)?,
            trim_through: slot_from_wire(m.trim_through)?,
        })
    }
}

impl OnWire for Heartbeat {
    type Wire = peer::Heartbeat;

    fn to_wire(&self) -> peer::Heartbeat {
        peer::Heartbeat {
            ballot: Some(ballot_to_wire(self.ballot)),
            sequence: self.sequence,
            chosen_through: self.chosen_through.0,
            has_quorum: self.has_quorum,
            lease_nanos: nanos(self.lease),
            chain: self.chain.map(chain_to_wire),
            source: self.source.map(|member| member.0),
            taken: self.taken.map(last_forward_to_wire),
            counters: self
                .counters
                .iter()
                .map(|(member, counters)| counters_to_wire(*member, *counters))
                .collect(),
            quorum_full: self.quorum_full,
            last_proposed: self.last_proposed.map(|slot| slot.0),
            last_in_flight: self.last_in_flight.map(|slot| slot.0),
        }
    }

    fn from_wire(m: peer::Heartbeat) -> Result<Heartbeat, Malformed> {
        Ok(Heartbeat {
            ballot: ballot_from_wire(m.ballot)?,
            sequence: m.sequence,
            chosen_through: slot_from_wire(m.chosen_through)?,
            has_quorum: m.has_quorum,
            lease: Duration::from_nanos(m.lease_nanos),
            chain: m.chain.as_ref().map(chain_from_wire).transpose()?,
            source: m.source.map(MemberId),
            taken: m.taken.map(last_forward_from_wire).transpose()?,
            counters: m.counters.iter().map(gossip_from_wire).collect::<Result<_, _>>()?,
            quorum_full: m.quorum_full,
            last_proposed: m.last_proposed.map(slot_from_wire).transpose()?,
            last_in_flight: m.last_in_flight.map(slot_from_wire).transpose()?,
        })
    }
}

impl OnWire for HeartbeatReply {
    type Wire = peer::HeartbeatReply;

    fn to_wire(&self) -> peer::HeartbeatReply {
        peer::HeartbeatReply {
            ballot: Some(ballot_to_wire(self.ballot)),
            sequence: self.sequence,
            chosen_through: self.chosen_through.0,
            durable_through: self.durable_through.0,
            granted: self.granted,
            snapshot_through: self.snapshot_through.0,
            chain: self.chain.map(chain_to_wire),
            format_level: self.format_level,
            load: self.load,
            wall_micros: self.wall.0,
            write_time_nanos: nanos(self.write_time),
            write_pending_nanos: nanos(self.write_pending),
            window_full: self.is_window_full,
            gave_up_leadership: self.gave_up_leadership,
            stopping: self.is_stopping,
        }
    }

    fn from_wire(m: peer::HeartbeatReply) -> Result<HeartbeatReply, Malformed> {
        Ok(HeartbeatReply {
            ballot: ballot_from_wire(m.ballot)?,
            sequence: m.sequence,
            chosen_through: slot_from_wire(m.chosen_through)?,
            durable_through: slot_from_wire(m.durable_through)?,
            granted: m.granted,
            snapshot_through: slot_from_wire(m.snapshot_through)?,
            chain: m.chain.as_ref().map(chain_from_wire).transpose()?,
            format_level: m.format_level,
            load: m.load,
            wall: synod_log::Time(m.wall_micros),
            write_time: Duration::from_nanos(m.write_time_nanos),
            write_pending: Duration::from_nanos(m.write_pending_nanos),
            is_window_full: m.window_full,
            gave_up_leadership: m.gave_up_leadership,
            is_stopping: m.stopping,
        })
    }
}

impl OnWire for Diverged {
    type Wire = peer::Diverged;

    fn to_wire(&self) -> peer::Diverged {
        peer::Diverged {
            at: Some(chain_to_wire(self.at)),
            agreed: self.agreed.iter().map(|member| member.0).collect(),
            earlier_points: self.earlier_points.iter().copied().map(chain_to_wire).collect(),
        }
    }

    fn from_wire(m: peer::Diverged) -> Result<Diverged, Malformed> {
        Ok(Diverged {
            at: chain_from_wire(&m.at.ok_or(Malformed("chain point"))?)?,
            agreed: m.agreed.into_iter().map(MemberId).collect(),
            earlier_points: m.earlier_points.iter().map(chain_from_wire).collect::<Result<_, _>>()?,
        })
    }
}

fn last_forward_to_wire(ForwardsTaken { incarnation, through }: ForwardsTaken) -> peer::ForwardsTaken {
    peer::ForwardsTaken { incarnation: incarnation.0, through }
}

fn last_forward_from_wire(wire: peer::ForwardsTaken) -> Result<ForwardsTaken, Malformed> {
    Ok(ForwardsTaken { incarnation: Incarnation(check_count(wire.incarnation)?), through: wire.through })
}
