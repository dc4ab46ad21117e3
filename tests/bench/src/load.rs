//! Generates load on Synod's sockets with a number of clients, each with one request at a time.

use crate::measure::{Call, LoadStats, Span, measure};
use anyhow::Context;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use serde::Serialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_client::{Client, Consistency, Deduplication, IdempotencyKey};
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{self, AppendRequest, ReadRequest};
use tonic::transport::Channel;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// A gRPC request for each append or read.
    Unary,
    /// One client of the SDK, which all clients share.
    Stream,
}

/// How the log deduplicates retried appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Identity {
    /// A session that all clients of a socket share: exactly once, the SDK's default.
    Session,
    /// A key for each append.
    Key,
    /// Nothing.
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReadConsistency {
    /// By the leader's lease, or a round of its own.
    Linearizable,
    /// What the member has applied.
    Sequential,
    /// At most a second old.
    StaleBounded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

fn parse_seconds(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// What every run needs.
#[derive(Clone, Debug, Args)]
pub(crate) struct Load {
    /// The sockets; clients are spread over them.
    #[arg(long, env = "SYNOD_SOCKET", required = true, value_delimiter = ',', value_name = "PATH")]
    pub(crate) socket: Vec<PathBuf>,
    /// Requests in flight at a time.
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) clients: u32,
    /// Connections to each socket; not for streams.
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) connections: u32,
    /// How long to measure, in seconds.
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub(crate) seconds: u64,
    /// How long to warm up before, in seconds.
    #[arg(long, default_value = "2", value_name = "SECONDS", value_parser = parse_seconds)]
    pub(crate) warm_up: Duration,
    /// Offered requests per second, whether or not earlier ones were completed; by default each client sends again
    /// at once.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<f64>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AppendOptions {
    #[command(flatten)]
    pub(crate) load: Load,
    /// How to append.
    #[arg(long, value_enum, default_value_t = Mode::Stream)]
    pub(crate) mode: Mode,
    /// How retries are deduplicated; stream only.
    #[arg(long, value_enum, default_value_t = Identity::Session)]
    pub(crate) identity: Identity,
    /// Bytes of an entry.
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    pub(crate) size: u32,
    /// Entries of one request.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4_096))]
    pub(crate) batch: u32,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ReadOptions {
    #[command(flatten)]
    pub(crate) load: Load,
    /// The read consistency.
    #[arg(long, value_enum, default_value_t = ReadConsistency::Linearizable)]
    pub(crate) consistency: ReadConsistency,
    /// How to read.
    #[arg(long, value_enum, default_value_t = Mode::Unary)]
    pub(crate) mode: Mode,
}

#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    pub(crate) what: String,
    pub(crate) clients: u32,
    pub(crate) entry_bytes: u32,
    pub(crate) batch: u32,
    pub(crate) seconds: f64,
    pub(crate) calls: u64,
    pub(crate) failed: u64,
    pub(crate) entries_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p90_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
    #[serde(skip)]
    pub(crate) stats: LoadStats,
}

/// The request that a client repeats.
#[derive(Clone)]
enum Request {
    Unary(LogClient<Channel>, Vec<Bytes>),
    Stream(Client, Vec<Bytes>, Identity, Arc<AtomicU64>),
    Read(LogClient<Channel>, ReadRequest),
    SdkRead(Client, u64, Consistency),
}

impl Call for Request {
    async fn once(&mut self) -> Result<(), String> {
        match self {
            Request::Unary(log, entries) => {
                let entries = entries.iter().cloned().map(Into::into).collect();
                let request = AppendRequest { entries, ..AppendRequest::default() };
                log.append(request).await.map(drop).map_err(|status| status.message().to_owned())
            }
            Request::Stream(client, entries, identity, next_key) => {
                let deduplication = match identity {
                    Identity::Session => Deduplication::Session,
                    Identity::None => Deduplication::None,
                    Identity::Key => {
                        let number = next_key.fetch_add(1, Ordering::Relaxed);
                        let key =
                            [std::process::id().to_be_bytes().as_slice(), &number.to_be_bytes()].concat();
                        Deduplication::Key(IdempotencyKey::new(key))
                    }
                };
                let how = synod_client::AppendOptions { deduplication, ..Default::default() };
                let outcome = client.append_with(entries.clone(), how).await;
                outcome.map(drop).map_err(|error| error.to_string())
            }
            Request::SdkRead(client, index, consistency) => {
                crate::probe::read_entry(client, *index, *consistency)
                    .await
                    .map_err(|error| error.to_string())
            }
            Request::Read(log, request) => {
                let message = |status: tonic::Status| status.message().to_owned();
                let entries = log.read(request.clone()).await.map_err(message)?.into_inner().entries.len();
                if entries == 1 { Ok(()) } else { Err(format!("{entries} entries came, not one")) }
            }
        }
    }
}

/// Opens as many connections to each socket as the options specify.
fn open_connections(load: &Load) -> anyhow::Result<Vec<LogClient<Channel>>> {
    let mut all = Vec::new();
    for _ in 0..load.connections.min(load.clients) {
        for socket in &load.socket {
            all.push(LogClient::new(synod_client::wire::channel(socket)?));
        }
    }
    Ok(all)
}

pub(crate) async fn append(options: &AppendOptions) -> anyhow::Result<Outcome> {
    let AppendOptions { load, mode, identity, size, batch } = options;
    // Random, like the values that NATS gets: it compresses large ones.
    let random = std::iter::repeat_with(|| uuid::Uuid::new_v4().into_bytes()).flatten();
    let entry: Bytes = random.take(*size as usize).collect();
    let entries = vec![entry; *batch as usize];
    let (what, all) = match mode {
        Mode::Unary => {
            let workloads =
                open_connections(load)?.into_iter().map(|log| Request::Unary(log, entries.clone()));
            ("append, unary".to_owned(), workloads.collect())
        }
        Mode::Stream => {
            let keys = Arc::new(AtomicU64::new(0));
            let mut all = Vec::new();
            for socket in &load.socket {
                let client = Client::connect(socket)?;
                all.push(Request::Stream(client, entries.clone(), *identity, keys.clone()));
            }
            (format!("append, stream, {identity:?}").to_lowercase(), all)
        }
    };
    run(load, all, Shape { what, entry_bytes: *size, batch: *batch }).await
}

pub(crate) async fn read(options: &ReadOptions) -> anyhow::Result<Outcome> {
    const ENTRY: [u8; 100] = [b'x'; 100];
    let ReadOptions { load, consistency, mode } = options;
    let first = load.socket.first().context("no socket")?;
    let from = Client::connect(first)?.append(ENTRY.as_slice()).await?.first_index;
    let max_age = Duration::from_secs(1);
    let (kind, sdk_consistency) = match consistency {
        ReadConsistency::Linearizable => (Kind::Linearizable(v1::Linearizable {}), Consistency::Linearizable),
        ReadConsistency::Sequential => {
            (Kind::Sequential(v1::Sequential { at_least: from }), Consistency::Sequential)
        }
        ReadConsistency::StaleBounded => {
            let max = Some(synod_proto::duration(max_age));
            (Kind::StaleBounded(v1::StaleBounded { max, at_least: 0 }), Consistency::StaleBounded(max_age))
        }
    };
    let consistency_wanted = Some(v1::Consistency { kind: Some(kind) });
    let request = ReadRequest { from, limit: 1, consistency: consistency_wanted, ..ReadRequest::default() };
    let mut all = Vec::new();
    match mode {
        Mode::Unary => {
            all.extend(open_connections(load)?.into_iter().map(|log| Request::Read(log, request.clone())))
        }
        Mode::Stream => {
            for socket in &load.socket {
                let client = Client::connect(socket)?;
                // A sequential read then waits for the entry.
                client.tail(Consistency::Linearizable).await?;
                all.push(Request::SdkRead(client, from, sdk_consistency));
            }
        }
    }
    let what = format!("read, {mode:?}, {consistency:?}").to_lowercase();
    run(load, all, Shape { what, entry_bytes: ENTRY.len() as u32, batch: 1 }).await
}

/// Description of the measurement, for the report.
struct Shape {
    what: String,
    entry_bytes: u32,
    batch: u32,
}

async fn run(load: &Load, all: Vec<Request>, shape: Shape) -> anyhow::Result<Outcome> {
    all.first().context("no socket")?.clone().once().await.map_err(anyhow::Error::msg)?;
    let span = Span { warm_up: load.warm_up, measured: Duration::from_secs(load.seconds), rate: load.rate };
    let stats = measure(all, load.clients, span).await?;
    Ok(Outcome {
        what: shape.what,
        clients: load.clients,
        entry_bytes: shape.entry_bytes,
        batch: shape.batch,
        seconds: stats.seconds,
        calls: stats.completed,
        failed: stats.failed,
        entries_per_second: stats.rate() * f64::from(shape.batch),
        p50_ms: stats.millis(0.5),
        p90_ms: stats.millis(0.9),
        p99_ms: stats.millis(0.99),
        max_ms: stats.millis(1.0),
        stats,
    })
}

impl Outcome {
    pub(crate) fn print(&self, format: Format) -> anyhow::Result<()> {
        if format == Format::Json {
            println!("{}", serde_json::to_string(self)?);
            return Ok(());
        }
        let Outcome { what, clients, entries_per_second, p50_ms, p90_ms, p99_ms, failed, .. } = self;
        println!(
            "{what}, {clients} clients: {entries_per_second:.0} entries/s, p50 {p50_ms:.2} ms, p90 {p90_ms:.2} ms, \
             p99 {p99_ms:.2} ms, {failed} failed"
        );
        Ok(())
    }
}
