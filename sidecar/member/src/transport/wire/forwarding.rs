//! Clients' calls and reads on their way to the leader, leadership transfer and retirement.

use super::common::{
    ballot_from_wire, ballot_to_wire, chain_from_wire, chain_to_wire, check_count, slot_from_wire,
};
use super::{Malformed, OnWire};
use synod_paxos::messages::{
    Forward, ForwardOutcome, ForwardReply, LeaderTransfer, ReadPoint, ReadPointRequest, Retire,
};
use synod_paxos::{Incarnation, Index, RequestId, SessionId};
use synod_proto::peer::v1 as peer;
use synod_proto::peer::v1::forward_reply::Outcome;

/// The text of `rejected` that stands for [`ForwardOutcome::Returned`]. It is part of the protocol: every version sends it.
const RETURNED: &str = "leadership moved";

impl OnWire for Forward {
    type Wire = peer::Forward;

    fn to_wire(&self) -> peer::Forward {
        peer::Forward {
            request: self.request.0,
            ballot: Some(ballot_to_wire(self.ballot)),
            sequence: self.sequence,
            call: self.command.clone(),
        }
    }

    fn from_wire(m: peer::Forward) -> Result<Forward, Malformed> {
        Ok(Forward {
            request: RequestId(m.request),
            ballot: ballot_from_wire(m.ballot)?,
            sequence: m.sequence,
            command: m.call,
        })
    }
}

impl OnWire for ForwardReply {
    type Wire = peer::ForwardReply;

    fn to_wire(&self) -> peer::ForwardReply {
        peer::ForwardReply {
            request: self.request.0,
            incarnation: self.incarnation.0,
            ballot: Some(ballot_to_wire(self.ballot)),
            outcome: Some(outcome_to_wire(&self.outcome)),
        }
    }

    fn from_wire(m: peer::ForwardReply) -> Result<ForwardReply, Malformed> {
        Ok(ForwardReply {
            request: RequestId(m.request),
            incarnation: Incarnation(check_count(m.incarnation)?),
            ballot: ballot_from_wire(m.ballot)?,
            outcome: outcome_from_wire(m.outcome.ok_or(Malformed("outcome"))?)?,
        })
    }
}

impl OnWire for ReadPointRequest {
    type Wire = peer::ReadPointRequest;

    fn to_wire(&self) -> peer::ReadPointRequest {
        let ballot = Some(ballot_to_wire(self.ballot));
        peer::ReadPointRequest { request: self.request.0, ballot, confirms: self.confirms }
    }

    fn from_wire(m: peer::ReadPointRequest) -> Result<ReadPointRequest, Malformed> {
        let ballot = ballot_from_wire(m.ballot)?;
        Ok(ReadPointRequest { request: RequestId(m.request), ballot, confirms: m.confirms })
    }
}

impl OnWire for ReadPoint {
    type Wire = peer::ReadPoint;

    fn to_wire(&self) -> peer::ReadPoint {
        peer::ReadPoint {
            request: self.request.0,
            slot: self.slot.map(|slot| slot.0),
            chain: self.chain.map(chain_to_wire),
            voted_through: self.voted_through.map(|slot| slot.0),
        }
    }

    fn from_wire(m: peer::ReadPoint) -> Result<ReadPoint, Malformed> {
        Ok(ReadPoint {
            request: RequestId(m.request),
            slot: m.slot.map(slot_from_wire).transpose()?,
            chain: m.chain.as_ref().map(chain_from_wire).transpose()?,
            voted_through: m.voted_through.map(slot_from_wire).transpose()?,
        })
    }
}

impl OnWire for LeaderTransfer {
    type Wire = peer::LeaderTransfer;

    fn to_wire(&self) -> peer::LeaderTransfer {
        peer::LeaderTransfer { ballot: Some(ballot_to_wire(self.ballot)) }
    }

    fn from_wire(m: peer::LeaderTransfer) -> Result<LeaderTransfer, Malformed> {
        Ok(LeaderTransfer { ballot: ballot_from_wire(m.ballot)? })
    }
}

impl OnWire for Retire {
    type Wire = peer::Retire;

    fn to_wire(&self) -> peer::Retire {
        peer::Retire { version: self.version, slot: self.slot.0 }
    }

    fn from_wire(m: peer::Retire) -> Result<Retire, Malformed> {
        Ok(Retire { version: check_count(m.version)?, slot: slot_from_wire(m.slot)? })
    }
}

fn outcome_to_wire(outcome: &ForwardOutcome) -> Outcome {
    match outcome {
        ForwardOutcome::Appended { first, last, duplicate: repeat } => {
            Outcome::Appended(peer::Appended { first_index: first.0, last_index: last.0, repeat: *repeat })
        }
        ForwardOutcome::SessionOpened(session) => Outcome::SessionOpened(session.0),
        ForwardOutcome::Rejected(why) => Outcome::Rejected(why.clone()),
        ForwardOutcome::Returned => Outcome::Rejected(RETURNED.to_owned()),
    }
}

fn outcome_from_wire(wire: Outcome) -> Result<ForwardOutcome, Malformed> {
    Ok(match wire {
        Outcome::Appended(m) => ForwardOutcome::Appended {
            first: Index(check_count(m.first_index)?),
            last: Index(check_count(m.last_index)?),
            duplicate: m.repeat,
        },
        Outcome::SessionOpened(session) => ForwardOutcome::SessionOpened(SessionId(session)),
        Outcome::Rejected(why) if why == RETURNED => ForwardOutcome::Returned,
        Outcome::Rejected(why) => ForwardOutcome::Rejected(why),
    })
}
