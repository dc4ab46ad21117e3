//! Pre-vote and phase 1.

use super::common::{
    ballot_from_wire, ballot_to_wire, nanos, optional_ballot_from_wire, record_to_wire, records_from_wire,
    slot_from_wire,
};
use super::{Malformed, OnWire};
use std::time::Duration;
use synod_paxos::messages::{Busy, Nack, PreVote, PreVoteReply, Prepare, Promise, PromiseMore, ViewId};
use synod_proto::peer::v1 as peer;

impl OnWire for PreVote {
    type Wire = peer::PreVote;

    fn to_wire(&self) -> peer::PreVote {
        peer::PreVote {
            id: self.id,
            ballot: Some(ballot_to_wire(self.ballot)),
            from: self.from.0,
            leader_transfer: self.leader_transfer.map(ballot_to_wire),
        }
    }

    fn from_wire(m: peer::PreVote) -> Result<PreVote, Malformed> {
        Ok(PreVote {
            id: m.id,
            ballot: ballot_from_wire(m.ballot)?,
            from: slot_from_wire(m.from)?,
            leader_transfer: optional_ballot_from_wire(m.leader_transfer)?,
        })
    }
}

impl OnWire for PreVoteReply {
    type Wire = peer::PreVoteReply;

    fn to_wire(&self) -> peer::PreVoteReply {
        peer::PreVoteReply {
            id: self.id,
            willing: self.willing,
            promised: Some(ballot_to_wire(self.promised)),
            chosen_through: self.chosen_through.0,
        }
    }

    fn from_wire(m: peer::PreVoteReply) -> Result<PreVoteReply, Malformed> {
        Ok(PreVoteReply {
            id: m.id,
            willing: m.willing,
            promised: ballot_from_wire(m.promised)?,
            chosen_through: slot_from_wire(m.chosen_through)?,
        })
    }
}

impl OnWire for Prepare {
    type Wire = peer::Prepare;

    fn to_wire(&self) -> peer::Prepare {
        peer::Prepare {
            ballot: Some(ballot_to_wire(self.ballot)),
            from: self.from.0,
            leader_transfer: self.leader_transfer.map(ballot_to_wire),
        }
    }

    fn from_wire(m: peer::Prepare) -> Result<Prepare, Malformed> {
        Ok(Prepare {
            ballot: ballot_from_wire(m.ballot)?,
            from: slot_from_wire(m.from)?,
            leader_transfer: optional_ballot_from_wire(m.leader_transfer)?,
        })
    }
}

impl OnWire for Promise {
    type Wire = peer::Promise;

    fn to_wire(&self) -> peer::Promise {
        peer::Promise {
            ballot: Some(ballot_to_wire(self.ballot)),
            from: self.from.0,
            view: self.view.0,
            chunk: self.chunk,
            last: self.last,
            trim_through: self.trim_through.0,
            chosen_through: self.chosen_through.0,
            records: self.records.iter().map(record_to_wire).collect(),
            undecided: self.undecided,
        }
    }

    fn from_wire(m: peer::Promise) -> Result<Promise, Malformed> {
        Ok(Promise {
            ballot: ballot_from_wire(m.ballot)?,
            from: slot_from_wire(m.from)?,
            view: ViewId(m.view),
            chunk: m.chunk,
            last: m.last,
            undecided: m.undecided,
            trim_through: slot_from_wire(m.trim_through)?,
            chosen_through: slot_from_wire(m.chosen_through)?,
            records: records_from_wire(m.records)?,
        })
    }
}

impl OnWire for PromiseMore {
    type Wire = peer::PromiseMore;

    fn to_wire(&self) -> peer::PromiseMore {
        peer::PromiseMore { ballot: Some(ballot_to_wire(self.ballot)), view: self.view.0, chunk: self.chunk }
    }

    fn from_wire(m: peer::PromiseMore) -> Result<PromiseMore, Malformed> {
        Ok(PromiseMore { ballot: ballot_from_wire(m.ballot)?, view: ViewId(m.view), chunk: m.chunk })
    }
}

impl OnWire for Nack {
    type Wire = peer::Nack;

    fn to_wire(&self) -> peer::Nack {
        peer::Nack {
            ballot: Some(ballot_to_wire(self.ballot)),
            promised: Some(ballot_to_wire(self.promised)),
        }
    }

    fn from_wire(m: peer::Nack) -> Result<Nack, Malformed> {
        Ok(Nack { ballot: ballot_from_wire(m.ballot)?, promised: ballot_from_wire(m.promised)? })
    }
}

impl OnWire for Busy {
    type Wire = peer::Busy;

    fn to_wire(&self) -> peer::Busy {
        peer::Busy { ballot: Some(ballot_to_wire(self.ballot)), wait_nanos: nanos(self.wait) }
    }

    fn from_wire(m: peer::Busy) -> Result<Busy, Malformed> {
        Ok(Busy { ballot: ballot_from_wire(m.ballot)?, wait: Duration::from_nanos(m.wait_nanos) })
    }
}
