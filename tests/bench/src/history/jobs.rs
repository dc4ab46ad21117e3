//! Jobs that expire beside events that are kept, on volumes that hold only a small part of the jobs.

use super::subject::{BATCH, Subject, event, random_bytes, stream_tag, with_samples};
use super::{MIB, Options, Rows};
use crate::figure::{Bound, Figure};
use anyhow::ensure;
use futures::{StreamExt, TryStreamExt};
use serde_json::json;
use std::cell::Cell;
use std::time::Duration;
use synod_client::{AppendOptions, Client, NewEntry, Query, Queue};
use tokio::time::Instant;

const JOB_BYTES: usize = 200;
const STREAM_EVENTS: u64 = 10;
const WORKERS: usize = 4;

/// Appends batches of jobs at `rate` jobs a second, each with one event.
async fn produce(client: &Client, streams: u64, rate: u32) -> anyhow::Result<()> {
    let began = Instant::now();
    let appends = (0..streams * STREAM_EVENTS).map(async |number| {
        tokio::time::sleep_until(began + Duration::from_secs(number * BATCH) / rate).await;
        let jobs = (0..BATCH).map(|_| NewEntry::new(random_bytes(JOB_BYTES)).event_type("job"));
        client
            .append_entries(jobs.chain([event(number % streams, number)]).collect(), AppendOptions::default())
            .await
    });
    Ok(futures::stream::iter(appends).buffered(4).map_ok(drop).try_collect().await?)
}

async fn work(queue: &Queue, left: &Cell<u64>) -> anyhow::Result<()> {
    while left.get() > 0 {
        let jobs = queue.claim(BATCH as u32, Duration::from_millis(200)).await?;
        if !jobs.is_empty() {
            let done = jobs.len() - queue.ack(&jobs).await?.len();
            left.update(|left| left - done as u64);
        }
    }
    Ok(())
}

pub(super) async fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let Options { job_age, job_rate, volume_mib, .. } = options;
    let subject = Subject::start(&options.setup.with_volumes(*volume_mib), 3).await?;
    let rules = tempfile::NamedTempFile::new()?;
    std::fs::write(&rules, json!({"rules": [{"types": ["job"], "maxAge": job_age}]}).to_string())?;
    subject.command(&["retention", "set", &rules.path().to_string_lossy()]).await?;
    let (client, streams) = (&subject.client, options.jobs / BATCH / STREAM_EVENTS);
    let (queue, jobs) = (client.queue("jobs"), streams * STREAM_EVENTS * BATCH);
    queue.create(Query::types(["job"])).await?;

    let (began, left) = (Instant::now(), Cell::new(jobs));
    let workers = futures::future::try_join_all((0..WORKERS).map(|_| work(&queue, &left)));
    let load = futures::future::try_join(produce(client, streams, *job_rate), workers);
    let usage = async || {
        let disk = subject.leader().status().await?.disk.unwrap_or_default();
        let memory = subject.leader().usage().resident_now;
        Ok(((disk.total_bytes - disk.free_bytes) as f64 / MIB, memory as f64 / MIB))
    };
    let (_, samples) = with_samples(load, Duration::from_secs(1), usage).await?;
    let rate = jobs as f64 / began.elapsed().as_secs_f64();
    for stream in 0..streams {
        let (events, _) = client.stream(stream_tag(stream)).load().await?;
        ensure!(events.len() as u64 == STREAM_EVENTS, "stream {stream} has {} events", events.len());
    }

    let (disk, memory): (Vec<f64>, Vec<f64>) = samples.into_iter().unzip();
    let mut rows = Rows::new(format!("{jobs} jobs kept for {job_age}, on {volume_mib} MiB"));
    rows.add(&format!("jobs done a second, of {job_rate} offered"), Some(Bound::AtLeast(5_000.0)), rate);
    rows.add("streams, all of which load completely", None, streams as f64);
    rows.add_trend("disk, MiB", &disk);
    rows.add_trend("memory, MiB", &memory);
    Ok(rows.figures)
}
