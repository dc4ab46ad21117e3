//! Clients that request a lot, with windows for all of it, and never read from their sockets.

use super::local::{Raw, grpc_frame, length_prefix, well_behaved_client};
use super::{assert_stops_promptly, long_timeout, with_log_file};
use crate::common::{Member, until};
use crate::read_stream::batch_of;
use bytes::Bytes;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use synod_client::ReadOptions;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{ReadRequest, SubscribeRequest};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::UnixStream;
use tonic::codegen::tokio_stream::StreamExt;

/// Window of every stream and connection: the bytes that may be sent before the reader confirms any.
const WINDOW_BYTES: u32 = 1 << 30;
/// Calls on each connection.
const REQUESTS: usize = 256;
/// Connections of each kind.
const CONNECTIONS: usize = 8;

/// A stream that is written to but never read.
struct NonReader(UnixStream);

impl AsyncRead for NonReader {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for NonReader {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// A connection with wide windows from which nothing is ever read.
async fn non_reader(path: &Path) -> Raw {
    let stream = NonReader(UnixStream::connect(path).await.unwrap());
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size((1 << 24) - 1)
        .initial_max_send_streams(REQUESTS);
    let (calls, connection) = builder.handshake(stream).await.unwrap();
    Raw::new(calls, connection)
}

/// Appends entries so that many pages and parts of pages are smaller than what the transport
/// buffers for a stream.
async fn fill(member: &Member) {
    let client = member.client();
    for number in 0..32_u8 {
        let entries = (0..4).map(|_| Bytes::from(vec![number; 250 << 10])).collect();
        client.append_with(entries, long_timeout()).await.unwrap();
    }
}

fn read_request(max_bytes: u32) -> Bytes {
    grpc_frame(&ReadRequest { from: 1, max_bytes, ..ReadRequest::default() })
}

fn subscriptions() -> Bytes {
    grpc_frame(&SubscribeRequest {
        start: Some(Start::From(1)),
        query: None,
        end: None,
        ..Default::default()
    })
}

/// Opens calls on connections that are never read, and waits until the member has answered each request
/// or closed its connection.
async fn send_unread_requests(member: &Member, held: &mut Vec<Box<dyn std::any::Any + Send>>) {
    let mut sent = 0;
    for _ in 0..CONNECTIONS {
        for (method, message) in [("Read", read_request(300 << 10)), ("Subscribe", subscriptions())] {
            let mut raw = non_reader(&member.socket).await;
            for _ in 0..REQUESTS {
                let Some((response, mut body)) = raw.call(method, false).await else { break };
                drop(body.send_data(message.clone(), true));
                held.push(Box::new((response, body)));
            }
            sent += REQUESTS;
            held.push(Box::new(raw));
        }
    }
    until("each call is answered, or its connection closed", || async {
        let begun: u64 = ["Log.Read", "Log.Subscribe"].iter().map(|call| response_count(member, call)).sum();
        let closed = metric_or_zero(member, "synod_socket_connections_stalled_total ");
        let seen = begun + closed * REQUESTS as u64;
        if seen >= sent as u64 { Ok(()) } else { Err((begun, closed, sent)) }
    })
    .await;
}

fn response_count(member: &Member, call: &str) -> u64 {
    metric_or_zero(member, &format!("synod_request_seconds_count{{method=\"{call}\"}} "))
}

/// 0 if the metric does not exist yet.
fn metric_or_zero(member: &Member, name: &str) -> u64 {
    let text = member.metrics();
    text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn responses_to_stalled_clients_stay_bounded() {
    let (mut cluster, output) = with_log_file().await;
    let member = &mut cluster.members[0];
    fill(member).await;
    let mut held = Vec::new();
    well_behaved_client(member, send_unread_requests(member, &mut held)).await;
    assert_stops_promptly(member, &output);
}

/// A read stream has several responses ready before the transport takes them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn unread_batches_stay_bounded() {
    const STREAMS: usize = 8;
    const BATCHES: usize = 64;
    /// With a megabyte each, this many do not fit into the member's memory.
    const MIN_BATCHES: u64 = 100;
    let (mut cluster, output) = with_log_file().await;
    let member = &mut cluster.members[0];
    fill(member).await;
    let reads = (1..=4).map(|from| ReadRequest { from, limit: 1, ..ReadRequest::default() });
    let batches = Bytes::from(grpc_frame(&batch_of(reads)).repeat(BATCHES));
    let mut held: Vec<Box<dyn std::any::Any + Send>> = Vec::new();
    let flood = async {
        for _ in 0..CONNECTIONS {
            let mut raw = non_reader(&member.socket).await;
            for _ in 0..STREAMS {
                let Some((response, mut body)) = raw.call("ReadStream", false).await else { break };
                drop(body.send_data(batches.clone(), false));
                held.push(Box::new((response, body)));
            }
            held.push(Box::new(raw));
        }
        until("many batches are done", || async {
            let done = response_count(member, "Log.ReadStream (one batch)");
            if done >= MIN_BATCHES { Ok(()) } else { Err(done) }
        })
        .await;
    };
    well_behaved_client(member, flood).await;
    assert_stops_promptly(member, &output);
}

/// Few calls, so that there is memory for all of them. Their clients read nothing, or read everything but
/// open no window, or never finish their requests.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn stalled_clients_do_not_delay_shutdown() {
    let (mut cluster, output) = with_log_file().await;
    let member = &mut cluster.members[0];
    fill(member).await;
    until("the calls that filled the log have ended", || async {
        let open = member.metric("synod_requests_in_flight");
        if open == 0 { Ok(()) } else { Err(open) }
    })
    .await;
    let mut held: Vec<Box<dyn std::any::Any + Send>> = Vec::new();
    for mut raw in [non_reader(&member.socket).await, Raw::connect(&member.socket).await] {
        // A smaller response could fit into the socket's buffers: its request would end, and then its connection.
        for (method, message) in [("Read", read_request(4 << 20)), ("Subscribe", subscriptions())] {
            let (response, mut body) = raw.call(method, false).await.unwrap();
            body.send_data(message, true).unwrap();
            held.push(Box::new((response, body)));
        }
        let (response, mut body) = raw.call("Append", false).await.unwrap();
        body.send_data(length_prefix(1 << 10).freeze(), false).unwrap();
        held.push(Box::new((response, body)));
        held.push(Box::new(raw));
    }
    for request in [
        "GET /v1/entries/stream HTTP/1.1\r\nhost: s\r\n\r\n",
        "GET /v1/entries?from=1 HTTP/1.1\r\nhost: s\r\n\r\n",
        "POST /v1/entries HTTP/1.1\r\nhost: s\r\ncontent-length: 10\r\n\r\nhalf",
    ] {
        let mut stream = UnixStream::connect(&member.socket).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        held.push(Box::new(stream));
    }
    until("all calls are open", || async {
        // A page is handed to the transport as a whole, which ends its request.
        let ended = metric_or_zero(member, "synod_requests_total{method=\"GET /v1/entries\",reason=\"OK\"} ");
        let open = member.metric("synod_requests_in_flight") + ended;
        if open >= 9 { Ok(()) } else { Err((open, ended)) }
    })
    .await;
    // Other clients are still served.
    let client = member.client();
    let appended = client.append_with(vec![Bytes::from_static(b"on")], long_timeout()).await.unwrap();
    let read: Vec<_> = client.read(appended.first_index, ReadOptions::default()).collect().await;
    assert!(read.iter().all(Result::is_ok) && !read.is_empty(), "{:?}", read.last());
    drop(client);
    assert_stops_promptly(member, &output);
}
