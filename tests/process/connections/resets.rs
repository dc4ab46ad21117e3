//! Requests that end early, by their client or by the member: they end no other request of the same connection.

use super::PREFACE;
use crate::common::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// A frame of HTTP/2 (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// `POST http://a/`, by the indexes of the static table (RFC 7541, appendix A).
const HEADERS: [u8; 6] = [0x83, 0x86, 0x84, 0x01, 0x01, b'a'];

/// Sends the frames of a request for each id, waits for a response to a ping after each hundred, and fails if the member
/// ends the connection.
async fn assert_stays_open(calls: u32, frames: impl Fn(u32, &mut Vec<u8>)) {
    let cluster = Cluster::start_formed(1).await;
    let mut stream = UnixStream::connect(&cluster.members[0].socket).await.unwrap();
    stream.write_all(PREFACE).await.unwrap();
    for first in (0..calls).step_by(100) {
        let mut bytes = Vec::new();
        (first..first + 100).for_each(|call| frames(2 * call + 1, &mut bytes));
        bytes.extend(frame(6, 0, 0, &u64::from(first).to_be_bytes()));
        stream.write_all(&bytes).await.unwrap();
        wait_for_ping_ack(&mut stream, first).await;
    }
}

/// Reads frames until the response to a ping.
async fn wait_for_ping_ack(stream: &mut UnixStream, ping: u32) {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        stream.read_exact(&mut payload).await.unwrap();
        match (head[3], head[4]) {
            (6, 1) => break assert_eq!(payload, u64::from(ping).to_be_bytes()),
            (7, _) => panic!("the connection is ended: {}", String::from_utf8_lossy(&payload)),
            _ => {}
        }
    }
}

/// The library ended the connection of a client that had cancelled 20 calls before they were accepted, and with it
/// all its other requests.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn cancelled_requests_do_not_affect_others() {
    assert_stays_open(500, |id, bytes| {
        bytes.extend(frame(1, 4, id, &HEADERS));
        bytes.extend(frame(3, 0, id, &8_u32.to_be_bytes()));
    })
    .await;
}

/// By default the library ends a connection with the 1,024th call that the member resets, however long it has
/// been open. The member resets a request if the client still sends after the response, or requests more than a
/// window can hold.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn reset_requests_do_not_affect_others() {
    assert_stays_open(3_000, |id, bytes| {
        bytes.extend(frame(1, 4, id, &HEADERS));
        bytes.extend(frame(8, 0, id, &(u32::MAX >> 1).to_be_bytes()));
    })
    .await;
}
