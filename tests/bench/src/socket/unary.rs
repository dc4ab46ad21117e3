//! Measures single requests in a closed loop: each client has one request at a time.

use super::http::Http;
use super::{LatencyStats, Options, cluster, elapsed_micros, print_results};
use anyhow::bail;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::{AppendRequest, ReadRequest, SubscribeRequest};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::Channel;

/// Size of an entry in bytes.
const SIZE: usize = 100;
/// Number of gRPC clients that share a connection.
const CLIENTS_PER_CONNECTION: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Operation {
    Append,
    Read,
    Subscribe,
}

/// One client.
enum Client {
    Grpc(Operation, LogClient<Channel>),
    Http(Operation, Http, PathBuf),
}

impl Client {
    fn once(&mut self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            match self {
                Client::Grpc(Operation::Append, log) => {
                    let entries = vec![Bytes::from_static(&[b'x'; SIZE])];
                    log.append(AppendRequest { entries, ..AppendRequest::default() }).await?;
                }
                Client::Grpc(Operation::Read, log) => {
                    let request = ReadRequest { from: 1, limit: 1, ..ReadRequest::default() };
                    if log.read(request).await?.into_inner().entries.len() != 1 {
                        bail!("not one entry came");
                    }
                }
                Client::Grpc(Operation::Subscribe, log) => {
                    let (start, end) = (Some(Start::From(1)), Some(End::Until(1)));
                    let mut messages = log.subscribe(SubscribeRequest { start, end }).await?.into_inner();
                    while messages.message().await?.is_some_and(|message| message.entries.is_empty()) {}
                }
                Client::Http(Operation::Append, http, _) => {
                    http.call("POST", "/v1/entries", &[b'x'; SIZE]).await?;
                }
                Client::Http(Operation::Read, http, _) => {
                    http.call("GET", "/v1/entries?from=1&limit=1", b"").await?;
                }
                Client::Http(Operation::Subscribe, _, socket) => {
                    Http::connect(socket).await?.first_event("/v1/entries/stream?from=1").await?;
                }
            }
            Ok(())
        })
    }
}

async fn run_client(mut client: Client, (begin, end): (Instant, Instant)) -> (Vec<u32>, u64) {
    let (mut latencies, mut failed) = (Vec::new(), 0);
    loop {
        let sent = Instant::now();
        if sent >= end {
            return (latencies, failed);
        }
        match client.once().await {
            Ok(()) if sent >= begin => latencies.push(elapsed_micros(sent)),
            Ok(()) => {}
            Err(error) => {
                failed += 1;
                if failed == 1 {
                    eprintln!("a request failed: {error}");
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

async fn measure(all: Vec<Client>, span: Duration) -> LatencyStats {
    let begin = Instant::now() + Duration::from_millis(500);
    let window = (begin, begin + span);
    let mut clients: JoinSet<_> = all.into_iter().map(|one| run_client(one, window)).collect();
    let (mut latencies, mut failed) = (Vec::new(), 0);
    while let Some(done) = clients.join_next().await {
        let (more, failures) = done.unwrap_or_default();
        latencies.extend(more);
        failed += failures;
    }
    LatencyStats::from_latencies(latencies, failed, span)
}

fn grpc_clients(operation: Operation, socket: &Path, count: usize) -> anyhow::Result<Vec<Client>> {
    let channels: Result<Vec<_>, _> =
        (0..count.div_ceil(CLIENTS_PER_CONNECTION)).map(|_| synod_client::wire::channel(socket)).collect();
    let channels = channels?;
    Ok((0..count)
        .map(|n| Client::Grpc(operation, LogClient::new(channels[n / CLIENTS_PER_CONNECTION].clone())))
        .collect())
}

async fn http_clients(operation: Operation, socket: &Path, count: usize) -> anyhow::Result<Vec<Client>> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::Http(operation, Http::connect(socket).await?, socket.to_owned()));
    }
    Ok(clients)
}

/// The 99th percentile of appends by a few clients, in milliseconds.
pub(super) async fn measure_appends(socket: &Path, span: Duration) -> anyhow::Result<LatencyStats> {
    Ok(measure(grpc_clients(Operation::Append, socket, CLIENTS_PER_CONNECTION)?, span).await)
}

pub(super) async fn run(options: &Options) -> anyhow::Result<()> {
    let cluster = cluster(options).await?;
    let socket = &cluster.members[cluster.leader().await?].socket;
    synod_client::Client::connect(socket)?.append("the first entry").await?;
    for operation in [Operation::Append, Operation::Read, Operation::Subscribe] {
        for count in &options.clients {
            let name = |protocol: &str| format!("{operation:?}, {protocol}, {count} clients").to_lowercase();
            print_results(
                &name("gRPC"),
                &measure(grpc_clients(operation, socket, *count)?, options.span()).await,
            )?;
            print_results(
                &name("HTTP"),
                &measure(http_clients(operation, socket, *count).await?, options.span()).await,
            )?;
        }
    }
    Ok(())
}
