//! What streams and keys cost as their number grows. These logs have one member, so that two cores can fill them.

use super::nats::Nats;
use super::results::{Results, Stage, Target};
use super::{Options, PAYLOAD, PlainAppend, random, stream_tag};
use crate::cluster::bytes_on_disk;
use crate::figure::median;
use anyhow::{Context, ensure};
use futures::TryStreamExt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use synod_client::{AppendOptions, Client, Deduplication, IdempotencyKey, NewEntry, ReadOptions};

const MIB: f64 = (1 << 20) as f64;
/// The most memory that streams or keys may add, in MiB.
const MEMORY_TARGET: Target = Target::Plus(32.0);
/// The long streams of each stage, and their entries, which are spread evenly over what the stage appends.
const LONG_STREAMS: u64 = 100;
const LONG_STREAM_ENTRIES: u64 = 30;
/// Concurrent keyed appends.
const CLIENTS: u32 = 1_000;

/// The numbers of the entries that each stage appends: up to 10,000, and then up to each tenfold.
fn stages(entries: u64) -> Vec<Range<u64>> {
    let next = |stage: &Range<u64>| {
        let end = if stage.end * 20 > entries { entries } else { stage.end * 10 };
        (stage.end < entries).then_some(stage.end..end)
    };
    std::iter::successors(Some(0..if entries < 20_000 { entries } else { 10_000 }), next).collect()
}

/// The long stream of a stage that an entry belongs to.
fn long_stream(stage: &Range<u64>, number: u64) -> Option<u64> {
    let count = LONG_STREAMS * LONG_STREAM_ENTRIES;
    let (offset, distance) = (number - stage.start, (stage.end - stage.start) / count);
    (offset.is_multiple_of(distance) && offset / distance < count).then_some(offset / distance % LONG_STREAMS)
}

fn long_tag(stage: &Range<u64>, stream: u64) -> String {
    format!("long-{}-{stream}", stage.end)
}

/// The median time to load a stream, in milliseconds. Each must have `length` entries.
async fn load_time(client: &Client, tag: impl Fn(u64) -> String, length: u64) -> anyhow::Result<f64> {
    let mut millis = Vec::new();
    for tag in (0..LONG_STREAMS).map(tag) {
        let began = Instant::now();
        let (entries, _) = client.stream(&tag).load().await?;
        millis.push(began.elapsed().as_secs_f64() * 1e3);
        ensure!(entries.len() as u64 == length, "{tag} has {} entries, not {length}", entries.len());
    }
    Ok(median(millis))
}

/// The peak memory of a log without tags after each stage, in MiB. As many single entries are read as the loads read.
async fn plain_memory(options: &Options) -> anyhow::Result<Vec<f64>> {
    let (cluster, client) = options.start_cluster(1).await?;
    let mut memory = Vec::new();
    for stage in stages(options.entries) {
        options.fill(&client, stage.clone(), |_| NewEntry::new(PAYLOAD)).await?;
        for number in stage.clone().filter(|number| long_stream(&stage, *number).is_some()) {
            client
                .read(number + 1, ReadOptions { limit: Some(1), ..ReadOptions::default() })
                .try_next()
                .await?;
        }
        memory.push(cluster.members[0].usage().resident as f64 / MIB);
    }
    Ok(memory)
}

async fn measure_streams(options: &Options, plain_memory: &[f64]) -> anyhow::Result<Vec<Stage>> {
    let (cluster, client) = options.start_cluster(1).await?;
    let (member, mut measured) = (&cluster.members[0], Vec::new());
    for (stage, plain_memory) in stages(options.entries).into_iter().zip(plain_memory) {
        let entry = |number| {
            let mut entry = NewEntry::new(PAYLOAD).tag(stream_tag(number));
            entry.tags.extend(long_stream(&stage, number).map(|stream| long_tag(&stage, stream)));
            entry
        };
        options.fill(&client, stage.clone(), entry).await?;
        let load_ms = [
            load_time(&client, |number| format!("empty-{number}"), 0).await?,
            load_time(&client, |_| stream_tag(random(stage.end)), 1).await?,
            load_time(&client, |stream| long_tag(&stage, stream), LONG_STREAM_ENTRIES).await?,
            load_time(&client, |stream| long_tag(&stage, stream), LONG_STREAM_ENTRIES).await?,
        ];
        let memory_mib = [member.usage().resident as f64 / MIB, *plain_memory];
        let disk_mib =
            ["index", "log"].map(|part| bytes_on_disk(&member.dir.join(part)).unwrap_or(0) as f64 / MIB);
        let stage = Stage { streams: stage.end, load_ms, memory_mib, disk_mib };
        eprintln!("{stage:.2?}");
        measured.push(stage);
    }
    Ok(measured)
}

/// The median times of NATS to load an empty and a long stream, in milliseconds.
async fn nats_load_times(options: &Options) -> anyhow::Result<[f64; 2]> {
    let (nats, all) = (Nats::start(options).await?, 0..options.nats_entries);
    // A message has one subject.
    let subject = |number| long_stream(&all, number).unwrap_or(LONG_STREAMS + number);
    nats.set_entries(all.clone().map(|number| (subject(number), PAYLOAD)))?;
    nats.run("fill", &[]).await?;
    let unused = LONG_STREAMS + all.end;
    let empty =
        nats.run("load", &[("subjects", LONG_STREAMS), ("first-subject", unused), ("length", 0)]).await?;
    let long = nats.run("load", &[("subjects", LONG_STREAMS), ("length", LONG_STREAM_ENTRIES)]).await?;
    Ok([empty, long].map(|loads| loads.stats.millis(0.5)))
}

/// Appends with new keys while `left` is positive. Returns the number of failures.
async fn append_with_keys(client: Client, left: Arc<AtomicU64>, bar: indicatif::ProgressBar) -> u64 {
    let mut failures = 0;
    while let Ok(number) = left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)) {
        let deduplication = Deduplication::Key(IdempotencyKey::new(format!("request-{number}")));
        let appended =
            client.append_with(vec![PAYLOAD], AppendOptions { deduplication, ..Default::default() }).await;
        failures += u64::from(appended.is_err());
        if number.is_multiple_of(1_000) {
            bar.inc(1_000);
        }
    }
    failures
}

async fn measure_keys(options: &Options, results: &mut Results, plain_memory: f64) -> anyhow::Result<()> {
    let (cluster, client) = options.start_cluster(1).await?;
    let plain = options.measure(PlainAppend(client), CLIENTS).await?.rate();
    drop(cluster);
    let (cluster, client) = options.start_cluster(1).await?;
    let bar = crate::compare::bar(options.keys as usize)?.with_message("keyed appends");
    let (left, began) = (Arc::new(AtomicU64::new(options.keys)), Instant::now());
    let clients = (0..CLIENTS).map(|_| append_with_keys(client.clone(), left.clone(), bar.clone()));
    let failures: u64 = clients.collect::<tokio::task::JoinSet<_>>().join_all().await.into_iter().sum();
    let rate = options.keys as f64 / began.elapsed().as_secs_f64();
    bar.finish_and_clear();
    let what = |figure: &str| format!("{} keys: {figure}", options.keys);
    results.add(&what("appends a second"), rate, Some(("plain appends", plain)), Target::Times(0.7));
    results.add(&what("rejected"), failures as f64, None, Target::AtMost(0.0));
    let memory = cluster.members[0].usage().resident as f64 / MIB;
    results.add(&what("peak memory, MiB"), memory, Some(("without", plain_memory)), MEMORY_TARGET);
    Ok(())
}

pub(super) async fn run(options: &Options, results: &mut Results) -> anyhow::Result<()> {
    results.growth = measure_streams(options, &plain_memory(options).await?).await?;
    let &Stage { streams, load_ms: [empty, _, first, again], memory_mib: [memory, plain_memory], .. } =
        results.growth.last().context("no stage was measured")?;
    let [nats_empty, nats_long] = nats_load_times(options).await?;
    let nats = format!("NATS with {} entries", options.nats_entries);
    let what = |figure: &str| format!("{streams} streams: {figure}");
    results.add(&what("first load of 30 entries, p50 ms"), first, Some((&nats, nats_long)), Target::Less);
    results.add(&what("second load of 30 entries, p50 ms"), again, Some((&nats, nats_long)), Target::Less);
    results.add(&what("second load of 30 entries, p50 ms"), again, None, Target::AtMost(2.0));
    results.add(
        &what("load of an empty stream, p50 ms"),
        empty,
        Some((&nats, nats_empty)),
        Target::AtMost(2.0),
    );
    results.add(&what("peak memory, MiB"), memory, Some(("without", plain_memory)), MEMORY_TARGET);
    measure_keys(options, results, plain_memory).await
}
