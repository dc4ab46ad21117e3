//! The steps of an append. Each is a function that is never inlined, so that callgrind counts what is done in it.

use super::members::Member;
use bytes::Bytes;
use prost::Message as _;
use synod_log::value::{Append, Operation};
use synod_member::transport::wire;
use synod_paxos::{Completed, Incoming, Input, Outgoing, RequestId, WriteBatch, storage};
use synod_proto::peer::v1::{PeerFrame, peer_frame::Frame};

/// The functions by name, in the order of the table.
pub(crate) const ALL: [&str; 7] = ["propose", "encode", "decode", "accept", "record", "vote", "choose"];

/// The leader takes calls into a slot.
#[inline(never)]
pub(crate) fn propose(leader: &mut Member, calls: Vec<(RequestId, Bytes)>) {
    let append = |(request, entry)| (request, Operation::Append(Append::plain(vec![entry])));
    leader.handle(Input::Group(calls.into_iter().map(append).collect()));
    leader.settle();
}

/// A message becomes bytes.
#[inline(never)]
pub(crate) fn encode(message: &Outgoing) -> Bytes {
    PeerFrame { frame: Some(Frame::Envelope(wire::encode(message))) }.encode_to_vec().into()
}

/// Bytes become a message.
#[inline(never)]
pub(crate) fn decode(bytes: Bytes) -> Incoming {
    match PeerFrame::decode(bytes).unwrap().frame {
        Some(Frame::Envelope(envelope)) => wire::decode(envelope).unwrap(),
        other => panic!("no message: {other:?}"),
    }
}

/// A follower accepts a slot. It also learns that the slot before it is chosen, and applies that.
#[inline(never)]
pub(crate) fn accept(follower: &mut Member, message: Incoming) {
    follower.handle(Input::Message(message));
    follower.settle();
}

/// A member writes a record of its WAL.
#[inline(never)]
pub(crate) fn record(member: &mut Member, writes: Vec<WriteBatch>) -> Option<Completed> {
    storage::commit(writes, &mut member.storage).unwrap()
}

/// A member votes, since its write is durable.
#[inline(never)]
pub(crate) fn vote(member: &mut Member, completed: Completed) {
    member.handle(Input::Persisted(completed));
    member.settle();
}

/// The leader counts a vote. With the second one it applies the slot and answers the calls.
#[inline(never)]
pub(crate) fn choose(leader: &mut Member, message: Incoming) {
    leader.handle(Input::Message(message));
    leader.settle();
}
