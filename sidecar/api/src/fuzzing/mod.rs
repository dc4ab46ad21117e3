//! Every decoder of bytes from outside: from peers, from the disk, from the socket. Only the fuzz targets in
//! `tests/fuzz/` and the test over their corpus call these functions (docs: reference/reliability.md, fault 53).
//!
//! Each accepts any bytes. It must neither panic nor use more memory than a small multiple of their length,
//! and encoding what it accepted must give the same bytes again.

mod requests;
mod streams;

use bytes::Bytes;
use prost::Message as _;
use synod_log::state_machine::SystemState;
use synod_log::value::{Command, Value};
use synod_log::{Genesis, value};
use synod_member::transport::wire;
use synod_paxos::messages::{Accept, Forward, Learned, Promise, SnapshotChunk, Welcome};
use synod_paxos::{Message, Slot};
use synod_proto::peer::v1 as peer;

/// Decodes any bytes; panics if the decoder breaks one of the rules above.
pub type Decoder = fn(&[u8]);

/// The decoders by name; fuzz targets and their corpora have the same names.
pub const DECODERS: &[(&str, Decoder)] = &[
    ("peer_message", peer_message),
    ("stored_record", stored_record),
    ("value", value),
    ("call", call),
    ("snapshot", snapshot),
    ("genesis", genesis),
    ("socket_request", socket_request),
    ("accepted", accepted),
    ("token", token),
    ("connect", connect),
    ("archive", archive),
    ("history", history),
];

/// A block of a history file, or its footer.
///
/// # Panics
/// If a decoder panics, or entries are not read back unchanged.
pub fn history(bytes: &[u8]) {
    synod_files::history::check_decoders(bytes);
}

/// An object of an archive, its name, or one of the records in it.
///
/// # Panics
/// If a decoder panics, or a block is not read back unchanged.
pub fn archive(bytes: &[u8]) {
    synod_archive::check_decoders(bytes);
}

/// A frame from a peer: a greeting or a message, and the values encoded within.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn peer_message(bytes: &[u8]) {
    let Ok(frame) = peer::PeerFrame::decode(bytes) else { return };
    assert_eq!(peer::PeerFrame::decode(frame.encode_to_vec().as_slice()).as_ref(), Ok(&frame));
    let Some(peer::peer_frame::Frame::Envelope(envelope)) = frame.frame else { return };
    let Ok(incoming) = wire::decode(envelope) else { return };
    match incoming.message {
        Message::Welcome(Welcome { full_genesis: Some(bytes), .. }) => genesis(&bytes),
        Message::Promise(Promise { records, .. }) | Message::Learned(Learned { records, .. }) => {
            records.iter().for_each(|record| value(&record.value));
        }
        Message::Accept(Accept { value: bytes, .. }) => value(&bytes),
        Message::Forward(Forward { command: bytes, .. }) => call(&bytes),
        Message::SnapshotChunk(SnapshotChunk { bytes, .. }) => snapshot(&bytes),
        _ => {}
    }
}

/// A stored record of any kind other than values and states.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn stored_record(bytes: &[u8]) {
    synod_member::storage::check_stored(bytes);
}

/// The value that a slot decides.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn value(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(value) = Value::decode(bytes.clone()) else { return };
    assert_eq!(value.encode(), bytes, "{value:?}");
    // The entries that a value adds can be counted whatever set of requests is listed as rejected.
    let count = |skipped: &[u32]| value::entries_added(bytes.clone(), skipped).map(|entries| entries.len());
    assert!(count(&[0, 3, u32::MAX]).is_ok_and(|fewer| count(&[]).is_ok_and(|all| fewer <= all)));
}

/// A forwarded group of commands.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn call(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(group) = Command::decode_group(bytes.clone()) else { return };
    assert_eq!(Command::encode_group(&group), bytes, "{group:?}");
}

/// Requests that were accepted from a caller: they must encode, decode to the same
/// on every member, and apply.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn accepted(bytes: &[u8]) {
    let Some(mut generator) = requests::RequestGenerator::read(bytes) else { return };
    let genesis = generator.genesis();
    if genesis.validate().is_err() {
        return;
    }
    assert_eq!(Genesis::decode(genesis.encode()).as_ref(), Ok(&genesis));
    let mut state = SystemState::new(&genesis);
    for value in generator.values(&state) {
        let Some(bytes) = value.encode_checked() else { panic!("accepted, and not read back: {value:?}") };
        let next = state.applied().next();
        assert!(state.apply(next, &bytes).is_ok(), "{value:?}");
        assert_eq!(state.check_invariants(), Ok(()), "{value:?}");
        assert_eq!(SystemState::decode(state.encode()).as_ref(), Ok(&state), "{value:?}");
    }
}

/// The system state, which is stored beside the records and is the content of a snapshot.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn snapshot(bytes: &[u8]) {
    let Ok(state) = SystemState::decode(Bytes::copy_from_slice(bytes)) else { return };
    let again = state.encode();
    assert_eq!(SystemState::decode(again.clone()).as_ref(), Ok(&state));
    // Arbitrary bytes may violate an invariant, which `fsck` must be able to report without a panic.
    drop(state.check_invariants());
    // A no-op can be applied to any state that has a next slot.
    if state.applied() < Slot(u64::MAX) {
        let mut state = state;
        let next = state.applied().next();
        assert!(state.apply(next, &Value::NoOp.encode()).is_ok());
    }
}

/// The first configuration, as a peer sends it or the disk holds it.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn genesis(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(genesis) = Genesis::decode(bytes) else { return };
    assert_eq!(Genesis::decode(genesis.encode()).as_ref(), Ok(&genesis));
}

/// A request from a client or an administrator.
///
/// # Panics
/// If a decoder breaks a rule.
pub fn socket_request(bytes: &[u8]) {
    crate::validation::check_request(bytes);
}

/// A remote client's bearer token.
///
/// # Panics
/// If it is accepted, although the key has signed nothing.
pub fn token(bytes: &[u8]) {
    synod_net::access::fuzz_token(bytes);
}

/// The head of a `CONNECT` request on the client port.
pub fn connect(bytes: &[u8]) {
    drop(synod_net::connections::tunnel::parse_request(bytes));
}
