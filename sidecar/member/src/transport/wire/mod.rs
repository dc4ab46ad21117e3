//! Maps the core's messages to those on the wire and back: for each, both directions are side by side, in a file
//! for each topic. The mappings are exhaustive: a new message or field does not compile until it is handled here.

mod catch_up;
mod common;
mod election;
mod forwarding;
mod handshake;
mod pings;
mod replication;

pub(crate) use common::{ballot_from_wire, record_to_wire, records_from_wire, slot_from_wire};
pub use common::{ballot_to_wire, cluster_from_wire, digest_from_wire};

use common::check_count;
use synod_paxos::messages::{Counters, Incoming, Message, Outgoing};
use synod_paxos::{Incarnation, MemberId, WriteCounter};
use synod_proto::peer::v1 as peer;
use synod_proto::peer::v1::envelope::Message as Wire;

/// A peer's message is invalid; names the wrong part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a peer sent a message without a valid {0}")]
pub struct Malformed(pub &'static str);

/// The message is of a kind that this version does not know.
pub(crate) const UNKNOWN: Malformed = Malformed("kind");

/// A message of the core that has a form on the wire. (Both types are of other crates, so `From` and `TryFrom`
/// cannot be implemented here.)
trait OnWire: Sized {
    type Wire;

    fn to_wire(&self) -> Self::Wire;

    /// Fails if a part is missing or has the wrong length, or if a number is out of range.
    fn from_wire(wire: Self::Wire) -> Result<Self, Malformed>;
}

/// Implements [`OnWire`] for [`Message`], whose variants have the same names on the wire.
macro_rules! kinds {
    ($($kind:ident),+ $(,)?) => {
        impl OnWire for Message {
            type Wire = Wire;

            fn to_wire(&self) -> Wire {
                match self {
                    $(Message::$kind(message) => Wire::$kind(message.to_wire()),)+
                }
            }

            fn from_wire(wire: Wire) -> Result<Message, Malformed> {
                match wire {
                    $(Wire::$kind(message) => OnWire::from_wire(message).map(Message::$kind),)+
                }
            }
        }
    };
}

kinds! {
    Hello, Welcome, PreVote, PreVoteReply, Prepare, Promise, PromiseMore, Nack, Busy, Accept, Accepted,
    AlreadyChosen, Heartbeat, HeartbeatReply, Diverged, LearnRequest, Learned, SnapshotRequest, SnapshotChunk,
    Forward, ForwardReply, ReadPointRequest, ReadPoint, LeaderTransfer, Retire, Watermark, Ping, Pong,
}

/// Encodes a message that may be sent.
pub fn encode(outgoing: &Outgoing) -> peer::Envelope {
    let mut message = outgoing.message().to_wire();
    if let Wire::Welcome(peer::Welcome { remembered: Some(remembered), .. }) = &mut message {
        remembered.member = outgoing.to().0;
    }
    peer::Envelope {
        cluster_id: bytes::Bytes::copy_from_slice(&outgoing.cluster().0),
        from: outgoing.from().0,
        incarnation: outgoing.counters().incarnation.0,
        to: outgoing.to().0,
        written: outgoing.counters().written.0,
        disk_full: false,
        message: Some(message),
    }
}

/// Decodes a message.
///
/// # Errors
/// If a part is missing or has the wrong length, a number is out of range, or the kind is unknown.
pub fn decode(envelope: peer::Envelope) -> Result<Incoming, Malformed> {
    Ok(Incoming {
        cluster: cluster_from_wire(&envelope.cluster_id)?,
        from: MemberId(envelope.from),
        counters: Counters {
            incarnation: Incarnation(check_count(envelope.incarnation)?),
            written: WriteCounter(check_count(envelope.written)?),
        },
        to: MemberId(envelope.to),
        message: Message::from_wire(envelope.message.ok_or(UNKNOWN)?)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use synod_paxos::messages::{Heartbeat, Retire};
    use synod_paxos::{Ballot, ClusterId, Slot};
    use synod_proto::v1;

    fn envelope(message: Option<Wire>) -> peer::Envelope {
        peer::Envelope {
            cluster_id: vec![7; 16].into(),
            from: 1,
            incarnation: 2,
            to: 3,
            written: 4,
            disk_full: false,
            message,
        }
    }

    /// docs: reference/reliability.md, fault 53: what a peer leaves out or garbles is rejected before the core.
    #[test]
    fn malformed_messages_are_rejected() {
        let nack = peer::Nack { ballot: None, promised: Some(v1::Ballot::default()) };
        assert_eq!(decode(envelope(Some(Wire::Nack(nack)))), Err(Malformed("ballot")));
        assert_eq!(decode(envelope(None)), Err(Malformed("kind")));
        let hello = peer::Hello { nonce: 1, genesis_digest: vec![1; 31].into(), ..Default::default() };
        assert_eq!(decode(envelope(Some(Wire::Hello(hello)))), Err(Malformed("genesis digest")));
        let reply = peer::ForwardReply { ballot: Some(v1::Ballot::default()), ..Default::default() };
        assert_eq!(decode(envelope(Some(Wire::ForwardReply(reply)))), Err(Malformed("outcome")));
        let elsewhere = peer::Envelope { cluster_id: vec![7; 15].into(), ..envelope(None) };
        assert_eq!(decode(elsewhere), Err(Malformed("cluster id")));
    }

    /// The core adds one to these numbers, so the largest possible one is rejected; no real count gets so far.
    #[test]
    fn counters_near_overflow_are_rejected() {
        let ballot = |round| Some(v1::Ballot { round, member: 1 });
        let messages = |number| {
            [
                Wire::Prepare(peer::Prepare { ballot: ballot(number), ..Default::default() }),
                Wire::Accept(peer::Accept { ballot: ballot(1), slot: number, ..Default::default() }),
                Wire::Accepted(peer::Accepted {
                    ballot: ballot(1),
                    slots: vec![1, number],
                    wants_watermark: true,
                }),
                Wire::Watermark(peer::Watermark {
                    ballot: ballot(1),
                    chosen_through: number,
                    voted_through: None,
                }),
                Wire::Watermark(peer::Watermark {
                    ballot: ballot(1),
                    chosen_through: 1,
                    voted_through: Some(number),
                }),
                Wire::Heartbeat(peer::Heartbeat {
                    ballot: ballot(1),
                    chosen_through: number,
                    ..Default::default()
                }),
                Wire::LearnRequest(peer::LearnRequest { from: number, ..Default::default() }),
                Wire::ReadPoint(peer::ReadPoint { request: 1, slot: Some(number), ..Default::default() }),
                Wire::ReadPoint(peer::ReadPoint { voted_through: Some(number), ..Default::default() }),
                Wire::Retire(peer::Retire { version: number, slot: 4 }),
            ]
        };
        for (number, taken) in [((1 << 62) - 1, true), (1 << 62, false), (u64::MAX, false)] {
            for message in messages(number) {
                let description = format!("{message:?}");
                assert_eq!(decode(envelope(Some(message))).is_ok(), taken, "{description}");
            }
            let starts = peer::Envelope { incarnation: number, ..envelope(Some(messages(1)[0].clone())) };
            assert_eq!(decode(starts).is_ok(), taken, "{number}");
        }
    }

    /// Fields of a newer version are ignored, and its messages are of an unknown kind; neither
    /// makes the frame invalid.
    #[test]
    fn unknown_fields_and_messages_are_ignored() {
        use prost::Message as _;
        let frame = |envelope: peer::Envelope| peer::PeerFrame {
            frame: Some(peer::peer_frame::Frame::Envelope(envelope)),
        };
        let decoded = |bytes: &[u8]| match peer::PeerFrame::decode(bytes).unwrap().frame {
            Some(peer::peer_frame::Frame::Envelope(envelope)) => decode(envelope),
            other => panic!("{other:?}"),
        };
        // Field 900 of the envelope, with two bytes in it, stands for a message that a later version added.
        let unknown = [0xa2, 0x38, 2, 8, 7];
        let nested = |mut envelope: Vec<u8>| {
            envelope.extend(unknown);
            let mut frame = vec![frame(peer::Envelope::default()).encode_to_vec()[0]];
            prost::encoding::encode_varint(envelope.len() as u64, &mut frame);
            frame.extend(envelope);
            frame
        };
        assert_eq!(decoded(&nested(envelope(None).encode_to_vec())), Err(UNKNOWN));
        let retire = envelope(Some(Wire::Retire(peer::Retire { version: 3, slot: 4 })));
        let known = decoded(&nested(retire.encode_to_vec())).unwrap();
        assert_eq!(known.message, Message::Retire(Retire { version: 3, slot: Slot(4) }));
    }

    #[test]
    fn a_message_keeps_its_envelope() {
        let beat = peer::Heartbeat {
            ballot: Some(v1::Ballot { round: 5, member: 1 }),
            sequence: 6,
            chosen_through: 7,
            has_quorum: true,
            taken: Some(peer::ForwardsTaken { incarnation: 3, through: 8 }),
            quorum_full: true,
            last_proposed: Some(12),
            ..Default::default()
        };
        let incoming = decode(envelope(Some(Wire::Heartbeat(beat)))).unwrap();
        assert_eq!(
            (incoming.cluster, incoming.from, incoming.to),
            (ClusterId([7; 16]), MemberId(1), MemberId(3))
        );
        assert_eq!(incoming.counters.written, WriteCounter(4));
        let ballot = Ballot { round: 5, member: MemberId(1) };
        let expected = Heartbeat {
            ballot,
            sequence: 6,
            chosen_through: Slot(7),
            has_quorum: true,
            lease: Duration::ZERO,
            chain: None,
            source: None,
            taken: Some(synod_paxos::messages::ForwardsTaken { incarnation: Incarnation(3), through: 8 }),
            counters: Vec::new(),
            quorum_full: true,
            last_proposed: Some(Slot(12)),
            last_in_flight: None,
        };
        assert_eq!(incoming.message, Message::Heartbeat(expected));
    }
}
