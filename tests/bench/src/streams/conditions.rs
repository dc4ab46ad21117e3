//! Conditional appends: their rate, and how often they conflict.

use super::nats::Nats;
use super::results::{Results, Target};
use super::{Options, PAYLOAD, PlainAppend, random, stream_tag};
use crate::measure::Call;
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use synod_client::{AppendError, Client, EventStream, NewEntry, ReadOptions};

const CLIENTS: u32 = 256;
/// Writers of the measurement of conflicts.
const CONTENDING_WRITERS: u32 = 16;
/// Streams of the measurement of conflicts.
const CONTENDED_STREAMS: u64 = 10_000;

/// Appends to a random stream at the version that all clients together have seen.
#[derive(Clone)]
struct KnownVersion {
    client: Client,
    versions: Arc<[AtomicU64]>,
    conflicts: Arc<AtomicU64>,
}

impl Call for KnownVersion {
    async fn once(&mut self) -> Result<(), String> {
        let number = random(self.versions.len() as u64);
        let version = &self.versions[number as usize];
        match self.client.stream(stream_tag(number)).append(PAYLOAD, version.load(Relaxed)).await {
            Ok(appended) => drop(version.fetch_max(appended.last_index, Relaxed)),
            Err(AppendError::ConditionFailed { .. }) => drop(self.conflicts.fetch_add(1, Relaxed)),
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }
}

/// Reads the version of a random stream, and appends at it.
#[derive(Clone)]
struct ReadThenAppend {
    client: Client,
    conflicts: Arc<AtomicU64>,
    /// Conflicts although the stream had not changed.
    false_conflicts: Arc<AtomicU64>,
}

async fn version(stream: &EventStream) -> Result<u64, String> {
    let mut newest =
        stream.read(None, ReadOptions { reverse: true, limit: Some(1), ..ReadOptions::default() });
    Ok(newest.try_next().await.map_err(|error| error.to_string())?.map_or(0, |entry| entry.index))
}

impl Call for ReadThenAppend {
    async fn once(&mut self) -> Result<(), String> {
        let stream = self.client.stream(stream_tag(random(CONTENDED_STREAMS)));
        let expected = version(&stream).await?;
        match stream.append(PAYLOAD, expected).await {
            Ok(_) => {}
            Err(AppendError::ConditionFailed { .. }) => {
                self.conflicts.fetch_add(1, Relaxed);
                self.false_conflicts.fetch_add(u64::from(version(&stream).await? == expected), Relaxed);
            }
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }
}

/// The rate of successful appends, where `all` requests had `conflicts`.
fn success_rate(stats: &crate::measure::LoadStats, conflicts: u64) -> f64 {
    stats.rate() * (1.0 - conflicts as f64 / stats.all as f64)
}

/// Every stream of Synod has an entry at the start, so each condition is looked up in the index. NATS starts empty.
async fn measure_rate(options: &Options, results: &mut Results) -> anyhow::Result<()> {
    let (cluster, client) = options.start_cluster(3).await?;
    let plain = options.measure(PlainAppend(client), CLIENTS).await?.rate();
    drop(cluster);
    let (cluster, client) = options.start_cluster(3).await?;
    options
        .fill(&client, 0..options.streams, |number| NewEntry::new(PAYLOAD).tag(stream_tag(number)))
        .await?;
    let versions = (1..=options.streams).map(AtomicU64::new).collect();
    let call = KnownVersion { client, versions, conflicts: Arc::default() };
    let rate = success_rate(&options.measure(call.clone(), CLIENTS).await?, call.conflicts.load(Relaxed));
    drop(cluster);
    let flags = [("clients", CLIENTS.into()), ("subjects", options.streams)];
    let nats = Nats::start(options).await?.run("known", &flags).await?;
    let what = format!("conditional appends a second, {CLIENTS} clients, {} streams", options.streams);
    results.add(&what, rate, Some(("plain appends", plain)), Target::Times(0.7));
    results.add(&what, rate, Some(("NATS", success_rate(&nats.stats, nats.conflicts))), Target::Times(2.0));
    Ok(())
}

async fn measure_conflicts(options: &Options, results: &mut Results) -> anyhow::Result<()> {
    let (writers, streams) = (CONTENDING_WRITERS, CONTENDED_STREAMS);
    let (cluster, client) = options.start_cluster(3).await?;
    let call = ReadThenAppend { client, conflicts: Arc::default(), false_conflicts: Arc::default() };
    let stats = options.measure(call.clone(), writers).await?;
    drop(cluster);
    let flags = [("clients", writers.into()), ("subjects", streams)];
    let nats = Nats::start(options).await?.run("read-then-append", &flags).await?;
    let what = |figure: &str| format!("{writers} writers over {streams} streams: {figure}");
    let percent = |conflicts: u64, all: u64| 100.0 * conflicts as f64 / all as f64;
    results.add(
        &what("reads and appends a second"),
        stats.rate(),
        Some(("NATS", nats.stats.rate())),
        Target::None,
    );
    let (ours, theirs) =
        (percent(call.conflicts.load(Relaxed), stats.all), percent(nats.conflicts, nats.stats.all));
    results.add(&what("% conflicts"), ours, Some(("NATS", theirs)), Target::None);
    results.add(
        &what("false conflicts"),
        call.false_conflicts.load(Relaxed) as f64,
        None,
        Target::AtMost(0.0),
    );
    Ok(())
}

pub(super) async fn run(options: &Options, results: &mut Results) -> anyhow::Result<()> {
    measure_rate(options, results).await?;
    measure_conflicts(options, results).await
}
