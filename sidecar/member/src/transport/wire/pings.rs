//! Pings.

use super::common::{ballot_to_wire, nanos, optional_ballot_from_wire};
use super::{Malformed, OnWire};
use std::time::Duration;
use synod_paxos::messages::{Ping, Pong};
use synod_paxos::{Index, Instant};
use synod_proto::peer::v1 as peer;

impl OnWire for Ping {
    type Wire = peer::Ping;

    fn to_wire(&self) -> peer::Ping {
        peer::Ping {
            sent_nanos: self.sent.0,
            last_index: self.last_index.0,
            leader: self.leader.map(ballot_to_wire),
            commit_time_nanos: self.commit_time.map(nanos),
        }
    }

    fn from_wire(m: peer::Ping) -> Result<Ping, Malformed> {
        Ok(Ping {
            sent: Instant(m.sent_nanos),
            last_index: Index(m.last_index),
            leader: optional_ballot_from_wire(m.leader)?,
            commit_time: m.commit_time_nanos.map(Duration::from_nanos),
        })
    }
}

impl OnWire for Pong {
    type Wire = peer::Pong;

    fn to_wire(&self) -> peer::Pong {
        peer::Pong { sent_nanos: self.sent.0 }
    }

    fn from_wire(m: peer::Pong) -> Result<Pong, Malformed> {
        Ok(Pong { sent: Instant(m.sent_nanos) })
    }
}
