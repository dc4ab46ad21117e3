//! Reads of a long log at its only voter: scattered streams, everything, and the catch-up of a new member.

use super::subject::{Subject, event, stream_tag};
use super::{Options, Rows};
use crate::cluster::{POLL_INTERVAL, Setup};
use crate::figure::{Bound, Figure, median};
use anyhow::{Context, ensure};
use futures::TryStreamExt;
use std::time::{Duration, Instant};
use synod_client::{Client, Consistency, ReadOptions};

const STREAM_ENTRIES: u64 = 30;
const LOADS: u64 = 300;

#[derive(Clone, Copy)]
struct Run {
    load_millis: f64,
    scan_rate: f64,
    catch_up_seconds: f64,
    memory: f64,
}

async fn load(client: &Client, stream: u64) -> anyhow::Result<()> {
    let (entries, _) = client.stream(stream_tag(stream)).load().await?;
    ensure!(entries.len() as u64 == STREAM_ENTRIES, "stream {stream} has {} entries", entries.len());
    Ok(())
}

/// Seconds until a new learner can load a stream, which needs the whole log and its index.
async fn catch_up(subject: &mut Subject, entries: u64) -> anyhow::Result<f64> {
    let new = subject.cluster.add().await?;
    let (began, client) = (Instant::now(), subject.cluster.members[new].client()?);
    subject.cluster.add_learner(new).await?;
    let wait = async {
        while !client.tail(Consistency::Sequential).await.is_ok_and(|last| last >= entries)
            || load(&client, 0).await.is_err()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(10), wait).await.context("the new member does not catch up")?;
    Ok(began.elapsed().as_secs_f64())
}

async fn measure(setup: &Setup, streams: u64) -> anyhow::Result<Run> {
    let (mut subject, entries) = (Subject::start(setup, 1).await?, streams * STREAM_ENTRIES);
    subject.fill(entries, |number| event(number % streams, number)).await?;
    subject.seal().await?;
    let mut millis = Vec::new();
    // Far apart, so that a load does not find the blocks of the previous one in a cache.
    for stream in (0..LOADS).map(|number| number * 2_654_435_761 % streams) {
        let began = Instant::now();
        load(&subject.client, stream).await?;
        millis.push(began.elapsed().as_secs_f64() * 1e3);
    }
    let began = Instant::now();
    let all = subject.client.read(1, ReadOptions::default());
    let count = all.try_fold(0, async |count, _| Ok(count + 1)).await?;
    ensure!(entries == count, "the scan has {count} of {entries} entries");
    let scan_rate = entries as f64 / began.elapsed().as_secs_f64();
    let catch_up_seconds = catch_up(&mut subject, entries).await?;
    Ok(Run { load_millis: median(millis), scan_rate, catch_up_seconds, memory: subject.peak_memory() })
}

pub(super) async fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let streams = options.entries / STREAM_ENTRIES;
    let run = measure(&options.setup, streams).await?;
    let base = options.measure_baseline(async |setup| measure(setup, streams).await).await?;
    let mut rows = Rows::new(format!("{streams} streams of {STREAM_ENTRIES} scattered entries"));
    rows.compare(
        "load a stream, p50 ms",
        Bound::AtMost(3.0),
        run.load_millis,
        base.map(|run| run.load_millis),
    );
    rows.compare(
        "full scan, entries a second",
        Bound::AtLeast(1.0),
        run.scan_rate,
        base.map(|run| run.scan_rate),
    );
    rows.compare(
        "catch-up, s",
        Bound::AtMost(1.0),
        run.catch_up_seconds,
        base.map(|run| run.catch_up_seconds),
    );
    rows.compare_memory(run.memory, base.map(|run| run.memory));
    Ok(rows.figures)
}
