//! The handshake.

use super::common::{
    counters_from_wire, counters_to_wire, digest_from_wire, digest_to_wire, gossip_from_wire,
    lineage_from_wire, lineage_to_wire, slot_from_wire,
};
use super::{Malformed, OnWire};
use synod_paxos::MemberId;
use synod_paxos::messages::{Hello, Welcome};
use synod_proto::peer::v1 as peer;

impl OnWire for Hello {
    type Wire = peer::Hello;

    fn to_wire(&self) -> peer::Hello {
        peer::Hello {
            nonce: self.nonce,
            genesis_digest: digest_to_wire(self.genesis),
            needs_genesis: self.needs_genesis,
            lineage: self.lineage.as_deref().map(lineage_to_wire),
        }
    }

    fn from_wire(m: peer::Hello) -> Result<Hello, Malformed> {
        Ok(Hello {
            nonce: m.nonce,
            genesis: digest_from_wire(&m.genesis_digest)?,
            needs_genesis: m.needs_genesis,
            lineage: m.lineage.map(lineage_from_wire).transpose()?,
        })
    }
}

impl OnWire for Welcome {
    type Wire = peer::Welcome;

    fn to_wire(&self) -> peer::Welcome {
        peer::Welcome {
            nonce: self.nonce,
            // Its member is the receiver, which `encode` fills in.
            remembered: Some(counters_to_wire(MemberId(0), self.remembered)),
            gossip: self
                .gossip
                .iter()
                .map(|(member, counters)| counters_to_wire(*member, *counters))
                .collect(),
            genesis_digest: digest_to_wire(self.genesis),
            genesis: self.full_genesis.clone().unwrap_or_default(),
            chosen_through: self.chosen_through.0,
            lineage: self.lineage.as_deref().map(lineage_to_wire),
        }
    }

    fn from_wire(m: peer::Welcome) -> Result<Welcome, Malformed> {
        Ok(Welcome {
            nonce: m.nonce,
            remembered: m.remembered.as_ref().map(counters_from_wire).transpose()?.unwrap_or_default(),
            gossip: m.gossip.iter().map(gossip_from_wire).collect::<Result<_, _>>()?,
            genesis: digest_from_wire(&m.genesis_digest)?,
            full_genesis: Some(m.genesis).filter(|genesis| !genesis.is_empty()),
            chosen_through: slot_from_wire(m.chosen_through)?,
            lineage: m.lineage.map(lineage_from_wire).transpose()?,
        })
    }
}
