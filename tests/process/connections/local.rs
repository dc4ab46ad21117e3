//! Hostile and broken processes beside an application: they cost a bounded amount of memory, and do not
//! affect other clients' calls.

use super::{
    PREFACE, assert_stops_promptly, long_timeout, raise_descriptor_limit, wait_until_closed, with_log_file,
};
use crate::common::{Cluster, Member, until};
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use prost::Message;
use std::path::Path;
use synod_client::{Client, ReadOptions};
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{AppendRequest, ReadRequest, SubscribeRequest};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::codegen::http::Request;
use tonic::codegen::tokio_stream::StreamExt;

/// Largest amount of memory that a hostile client may cost a member, in bytes.
const MAX_MEMORY: u64 = 64 << 20;
/// Streams on each connection.
const STREAMS: usize = 1_280;

/// A connection below the level of gRPC: data that the test does not read stays unread.
pub(super) struct Raw {
    calls: SendRequest<Bytes>,
    serving: JoinHandle<()>,
}

impl Raw {
    pub(super) async fn connect(path: &Path) -> Raw {
        let stream = UnixStream::connect(path).await.unwrap();
        let (calls, connection) = h2::client::handshake(stream).await.unwrap();
        Raw::new(calls, connection)
    }

    pub(super) fn new<S>(calls: SendRequest<Bytes>, connection: h2::client::Connection<S>) -> Raw
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        // It ends with the test or with the member.
        let serving = tokio::spawn(async move { drop(connection.await) });
        Raw { calls, serving }
    }

    /// Begins a request; `None` if the connection accepts no more.
    pub(super) async fn call(
        &mut self,
        method: &str,
        ends: bool,
    ) -> Option<(ResponseFuture, SendStream<Bytes>)> {
        let request = Request::post(format!("http://localhost/synod.v1.Log/{method}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        self.calls = self.calls.clone().ready().await.ok()?;
        self.calls.send_request(request.body(()).unwrap(), ends).ok()
    }
}

/// A message with gRPC's length prefix.
pub(super) fn grpc_frame(message: &impl Message) -> Bytes {
    let mut bytes = length_prefix(message.encoded_len());
    message.encode(&mut bytes).unwrap();
    bytes.freeze()
}

pub(super) fn length_prefix(length: usize) -> BytesMut {
    let mut bytes = BytesMut::new();
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).unwrap());
    bytes
}

/// The status code and message with which a request ended.
async fn outcome(response: ResponseFuture) -> Result<(Code, String), h2::Error> {
    let mut response = response.await?;
    let mut headers = response.headers().clone();
    if !headers.contains_key("grpc-status") {
        let body: &mut RecvStream = response.body_mut();
        while let Some(bytes) = body.data().await {
            body.flow_control().release_capacity(bytes?.len())?;
        }
        headers = body.trailers().await?.unwrap_or_default();
    }
    let status = tonic::Status::from_header_map(&headers).unwrap();
    Ok((status.code(), status.message().to_owned()))
}

/// Runs `hurt` beside a client that appends and reads, and checks the member's memory.
pub(super) async fn well_behaved_client<F: Future>(member: &Member, inject: F) -> F::Output {
    let client = member.client();
    let large = || vec![Bytes::from(vec![7; 1 << 20])];
    // Let the member first allocate what it needs for itself.
    for _ in 0..8 {
        client.append_with(large(), long_timeout()).await.unwrap();
    }
    let before = member.peak_memory();
    let outcome = inject.await;
    for _ in 0..4 {
        let appended = client.append_with(large(), long_timeout()).await.unwrap();
        let read = client.read(appended.first_index, ReadOptions::default());
        let read: Vec<_> = read.collect().await;
        assert!(read.iter().all(Result::is_ok) && !read.is_empty(), "{:?}", read.last());
    }
    let more = member.peak_memory() - before;
    println!("{} MiB more", more >> 20);
    assert!(more <= MAX_MEMORY, "{} MiB more", more >> 20);
    outcome
}

/// Calls whose messages begin but do not continue.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn stalled_request_bodies() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let inject = async {
        let mut held = Vec::new();
        for _ in 0..4 {
            let mut raw = Raw::connect(&member.socket).await;
            for _ in 0..STREAMS {
                let Some((response, mut body)) = raw.call("Append", false).await else { break };
                let mut bytes = length_prefix(4 << 20);
                bytes.resize(16 << 10, 7);
                // The member may already have rejected the request.
                drop(body.send_data(bytes.freeze(), false));
                held.push((tokio::spawn(outcome(response)), body));
            }
            held.shrink_to_fit();
            drop(raw.calls);
        }
        held
    };
    let held = well_behaved_client(member, inject).await;
    assert!(held.len() > STREAMS, "{}", held.len());
    let (mut late, mut busy) = (0, 0);
    for (outcome, _body) in held {
        match outcome.await.unwrap() {
            Ok((Code::DeadlineExceeded, _)) => late += 1,
            Ok((Code::ResourceExhausted, output)) if output.contains("BACKPRESSURE") => busy += 1,
            // The request was ended before a status could be sent.
            Err(error) => assert!(error.is_remote() || error.is_io() || error.is_reset(), "{error}"),
            other => panic!("{other:?}"),
        }
    }
    assert!(late > 0 && busy > 0, "{late} {busy}");
    for name in ["messages_aborted", "messages_rejected"] {
        assert!(member.metric(&format!("synod_socket_{name}_total")) > 0, "{name}");
    }
}

/// Unread responses of more requests than one connection may have.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn unread_responses() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let inject = async {
        let mut held = Vec::new();
        for _ in 0..2 {
            for (method, message) in [
                ("Read", grpc_frame(&ReadRequest { from: 1, ..ReadRequest::default() })),
                (
                    "Subscribe",
                    grpc_frame(&SubscribeRequest {
                        start: Some(Start::From(1)),
                        query: None,
                        end: None,
                        ..Default::default()
                    }),
                ),
            ] {
                let mut raw = Raw::connect(&member.socket).await;
                for _ in 0..STREAMS {
                    let Some((response, mut body)) = raw.call(method, false).await else { break };
                    drop(body.send_data(message.clone(), true));
                    held.push(response);
                }
                drop(raw.calls);
            }
        }
        assert!(held.len() > STREAMS, "{}", held.len());
        // Each request was answered, and the response is not read; or it was rejected.
        let mut status = Vec::new();
        for response in held {
            status.extend(response.await);
        }
        status
    };
    let status = well_behaved_client(member, inject).await;
    assert!(status.len() > 8, "{}", status.len());
    assert!(member.metric("synod_socket_responses_rejected_total") > 0);
}

/// Entries that take almost nothing on the wire but much in memory.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn empty_entries_are_counted_before_they_are_decoded() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let message =
        grpc_frame(&AppendRequest { entries: vec!["".into(); 2_000_000], ..AppendRequest::default() });
    let inject = async {
        let mut raw = Raw::connect(&member.socket).await;
        let mut outcomes = Vec::new();
        for _ in 0..32 {
            let (response, mut body) = raw.call("Append", false).await.unwrap();
            drop(body.send_data(message.clone(), true));
            outcomes.push(outcome(response).await.unwrap());
        }
        outcomes
    };
    for (code, output) in well_behaved_client(member, inject).await {
        assert_eq!((code, output.contains("TOO_LARGE/REQUEST")), (Code::ResourceExhausted, true), "{output}");
    }
    let (client, connection) = (member.client(), tonic_channel(&member.socket).await);
    let mut log = LogClient::new(connection);
    let entries = vec!["".into(); 4_096];
    log.append(AppendRequest { entries, ..AppendRequest::default() }).await.unwrap();
    client.append("goes on").await.unwrap();
}

async fn tonic_channel(path: &Path) -> tonic::transport::Channel {
    synod_client::wire::channel(path).unwrap()
}

/// A thousand connections without any request, and others that no longer respond, must not delay a stop.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn silent_connections_do_not_delay_shutdown() {
    raise_descriptor_limit();
    let (mut cluster, output) = with_log_file().await;
    let member = &mut cluster.members[0];
    let mut held = tokio::task::JoinSet::new();
    let silent = async {
        for number in 0..1_000 {
            let mut stream = UnixStream::connect(&member.socket).await.unwrap();
            if number % 2 == 0 {
                drop(stream.write_all(PREFACE).await);
            }
            held.spawn(wait_until_closed(stream));
        }
    };
    well_behaved_client(member, silent).await;
    let mut raw = Raw::connect(&member.socket).await;
    let (response, mut body) = raw.call("Tail", false).await.unwrap();
    body.send_data(length_prefix(0).freeze(), true).unwrap();
    assert_eq!(outcome(response).await.unwrap().0, Code::Ok);
    // From here on its pings are not answered, and the connection is not closed.
    raw.serving.abort();
    assert_stops_promptly(member, &output);
    held.join_all().await;
}

/// Idle connections make room for others. If none is idle, the next one is rejected at once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn idle_connections_are_evicted() {
    raise_descriptor_limit();
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let mut idle = Vec::new();
    for _ in 0..1_100 {
        let client = Client::connect(&member.socket).unwrap();
        client.status().await.unwrap();
        idle.push(client);
    }
    let mut busy = Vec::new();
    let rejected = loop {
        let mut log = LogClient::new(tonic_channel(&member.socket).await);
        match log
            .subscribe(SubscribeRequest {
                start: Some(Start::From(1)),
                query: None,
                end: None,
                ..Default::default()
            })
            .await
        {
            Ok(pages) => busy.push((log, pages)),
            Err(status) => break status,
        }
        assert!(busy.len() < 1_000);
    };
    assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
    assert!(rejected.message().contains("connections"), "{rejected}");
    assert!(member.metric("synod_socket_connections_evicted_total") > 0);
    assert!(member.metric("synod_socket_connections_rejected_total") > 0);
    drop(busy.pop());
    until("there is room again", || async { member.client().status().await }).await;
}

/// Users that are not allowed are rejected, and their connections do not stay open.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn foreign_certificates_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::new(dir.path(), "n0");
    let stranger = rustix::process::getuid().as_raw() + 1;
    std::fs::write(dir.path().join("peers"), "").unwrap();
    member.extra = vec![format!("--allowed-uids={stranger}")];
    member.start();
    let status = until("the stranger is refused", || async {
        let mut log = LogClient::new(tonic_channel(&member.socket).await);
        match log.append(AppendRequest { entries: vec!["".into()], ..AppendRequest::default() }).await {
            Err(status) if status.code() == Code::PermissionDenied => Ok(status),
            other => Err(other),
        }
    })
    .await;
    assert!(status.message().contains("add it to the allowed ones"), "{status}");
    let mut raw = Raw::connect(&member.socket).await;
    let (response, _body) = raw.call("Append", false).await.unwrap();
    assert_eq!(outcome(response).await.unwrap().0, Code::PermissionDenied);
    // The connection ends although this side does not close it.
    raw.serving.await.unwrap();
    assert!(raw.calls.ready().await.is_err());
    assert!(member.metric("synod_socket_connections_rejected_total") > 0);
}
