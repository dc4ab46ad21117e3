//! Jobs that are appended while workers finish them.

use super::subject::Subject;
use super::{Options, PAYLOAD, checked_rate, ratio};
use crate::cluster::Cluster;
use crate::figure::{Bound, Figure};
use crate::measure::{Call, measure};
use crate::report::System;
use anyhow::{Context, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};
use synod_client::{AppendOptions, Client, NewEntry, Query, Queue, QueueOptions};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Each worker claims up to 100 jobs, so 800 run at once, as in peers/jobs.go.
const WORKERS: usize = 8;
/// Producers wait at this many unfinished jobs, as in peers/jobs.go.
const MAX_BACKLOG: u64 = 20_000;
const DAY: Duration = Duration::from_hours(24);
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn job() -> NewEntry {
    NewEntry::new(PAYLOAD).event_type("job")
}

#[derive(Clone)]
struct Producer {
    client: Client,
    batch: u64,
    appended: Arc<AtomicU64>,
    done: Arc<AtomicU64>,
}

impl Call for Producer {
    async fn once(&mut self) -> Result<(), String> {
        while self.appended.load(Relaxed) > self.done.load(Relaxed) + MAX_BACKLOG {
            sleep(Duration::from_millis(5)).await;
        }
        let first = self.appended.fetch_add(self.batch, Relaxed);
        let jobs =
            (first..first + self.batch).map(|number| job().tag(format!("customer:{number}"))).collect();
        self.client
            .append_entries(jobs, AppendOptions::default())
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

async fn work(queue: Queue, done: Arc<AtomicU64>) -> anyhow::Result<()> {
    loop {
        let jobs = queue.claim(100, SECOND).await?;
        done.fetch_add((jobs.len() - queue.ack(&jobs).await?.len()) as u64, Relaxed);
    }
}

/// Returns the jobs that are acknowledged each second.
pub(super) async fn job_rate(
    options: &Options,
    client: &Client,
    producers: u32,
    batch: u64,
) -> anyhow::Result<f64> {
    let (span, done) = (options.span(), Arc::<AtomicU64>::default());
    let mut workers: JoinSet<_> = (0..WORKERS).map(|_| work(client.queue("jobs"), done.clone())).collect();
    let producer = Producer { client: client.clone(), batch, appended: Arc::default(), done: done.clone() };
    let count = async {
        sleep(span.warm_up).await;
        let (before, began) = (done.load(Relaxed), Instant::now());
        sleep(span.measured).await;
        (done.load(Relaxed) - before) as f64 / began.elapsed().as_secs_f64()
    };
    tokio::select! {
        Some(result) = workers.join_next() => anyhow::bail!("a worker has ended: {result:?}"),
        (stats, rate) = async { tokio::join!(measure(vec![producer], producers, span), count) } => checked_rate(&stats?).and(Ok(rate)),
    }
}

pub(super) async fn start(options: &Options, settings: QueueOptions) -> anyhow::Result<(Subject, Queue)> {
    let subject = Subject::start(&options.setup, 3).await?;
    let queue = subject.client.queue("jobs");
    queue.create_with(Query::types(["job"]), settings).await?;
    Ok((subject, queue))
}

pub(super) async fn plain(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let (subject, _) = start(options, QueueOptions::default()).await?;
    let rate = job_rate(options, &subject.client, 4, 100).await?;
    Ok(vec![Figure::new("plain jobs", "a second", None, vec![rate])])
}

pub(super) async fn beside_river(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (producers, batch) in [(64, 1), (4, 100)] {
        let (subject, _) = start(options, QueueOptions::default()).await?;
        let ours = job_rate(options, &subject.client, producers, batch).await?;
        drop(subject);
        let theirs = options
            .peer_rate(System::Postgres, &format!("--work jobs --clients {producers} --batch {batch}"))
            .await?;
        figures.extend(ratio(
            &format!("jobs, {producers} producers, {batch} a request"),
            ours,
            "River",
            theirs,
            2.0,
        ));
    }
    Ok(figures)
}

struct Run {
    /// Seconds until the first job after the waiting entries is delivered.
    first_job: f64,
    rate: f64,
    mebibytes: f64,
}

/// Measures an ordered queue whose group `customer:down` is blocked, in a log with many of these entries.
async fn run_beside(options: &Options, entry: impl Fn(u64) -> NewEntry) -> anyhow::Result<Run> {
    let (subject, queue) =
        start(options, QueueOptions { order_by: Some("customer:".into()), ..QueueOptions::default() })
            .await?;
    subject.fill(1, |_| job().tag("customer:down")).await?;
    queue.fail(&queue.claim(1, DAY).await?, Some(DAY), "unreachable").await?;
    subject.fill(options.waiting, |number| entry(number).tag("customer:down")).await?;
    subject.fill(1, |_| job()).await?;
    let (began, jobs) = (Instant::now(), queue.claim(100, 120 * SECOND).await?);
    let first_job = began.elapsed().as_secs_f64();
    ensure!(jobs.len() == 1, "{} jobs were available, not one", jobs.len());
    queue.ack(&jobs).await?;
    // Otherwise a seal would fall into some runs and not into others.
    subject.seal().await?;
    let rate = job_rate(options, &subject.client, 4, 100).await?;
    Ok(Run { first_job, rate, mebibytes: subject.peak_memory() / 1_048_576.0 })
}

/// The baseline has as many entries that are no jobs.
pub(super) async fn waiting(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let timers =
        run_beside(options, |number| job().delay(DAY + Duration::from_secs(number * 7_919 % 1_000_003)))
            .await?;
    let baseline = run_beside(options, |_| job().event_type("log")).await?;
    let blocked = run_beside(options, |_| job()).await?;
    let mut figures = Vec::new();
    for (name, run, memory) in
        [("timers", timers, Some(Bound::AtMost(16.0))), ("blocked jobs", blocked, None)]
    {
        let work = format!("jobs beside {} {name}", options.waiting);
        figures.extend(ratio(&work, run.rate, "without them", baseline.rate, 0.9));
        figures.push(Figure::new(
            &work,
            "more peak memory, MiB",
            memory,
            vec![run.mebibytes - baseline.mebibytes],
        ));
        figures.push(Figure::new(&work, "first job after them, s", None, vec![run.first_job]));
    }
    Ok(figures)
}

/// Restarts each member after a leadership transfer, as the operator does.
async fn roll(cluster: &mut Cluster) -> anyhow::Result<()> {
    for member in 0..cluster.members.len() {
        sleep(SECOND).await;
        if cluster.leader().await? == member {
            cluster.admin(member, &["transfer-leader"])?;
        }
        cluster.restart(member..member + 1)?;
        cluster.wait_until_connected().await?;
    }
    Ok(())
}

/// Reports the index and the lateness of each job.
async fn time_jobs(
    queue: Queue,
    results: tokio::sync::mpsc::UnboundedSender<(u64, Duration)>,
) -> anyhow::Result<()> {
    loop {
        let jobs = queue.claim(100, SECOND).await?;
        for job in &jobs {
            let late = job.entry.due_time.context("no due time")?.elapsed().context("a timer was early")?;
            results.send((job.entry.index, late))?;
        }
        queue.ack(&jobs).await?;
    }
}

pub(super) async fn lateness(options: &Options) -> anyhow::Result<Vec<Figure>> {
    const TIMERS: usize = 800;
    const INTERVAL: Duration = Duration::from_millis(10);
    let mut figures = Vec::new();
    for (work, restarts) in [("100 timers a second", false), ("the same in a rolling restart", true)] {
        let (mut subject, _) =
            start(options, QueueOptions { lease: Some(3 * SECOND), ..QueueOptions::default() }).await?;
        let first = SystemTime::now() + SECOND;
        subject.fill(TIMERS as u64, |number| job().due_time(first + INTERVAL * number as u32)).await?;
        let ((sender, mut results), mut workers) = (tokio::sync::mpsc::unbounded_channel(), JoinSet::new());
        for member in &subject.cluster.members {
            workers.spawn(time_jobs(member.client()?.queue("jobs"), sender.clone()));
        }
        if restarts {
            roll(&mut subject.cluster).await?;
            ensure!(first.elapsed()? < INTERVAL * TIMERS as u32, "the restart has outlasted the timers");
        }
        let mut millis = BTreeMap::new();
        while millis.len() < TIMERS {
            tokio::select! {
                Some(result) = workers.join_next() => result??,
                Some((index, late)) = results.recv() => { millis.entry(index).or_insert(late.as_millis()); }
            }
        }
        let mut millis = Vec::from_iter(millis.into_values());
        millis.sort_unstable();
        figures.push(Figure::new(
            work,
            "lateness, p99 ms",
            Some(Bound::AtMost(1_000.0)),
            vec![millis[TIMERS * 99 / 100] as f64],
        ));
    }
    Ok(figures)
}
