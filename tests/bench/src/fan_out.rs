//! Measures one writer with many readers.

use crate::cluster::{Cluster, Setup};
use crate::disturbance::undisturbed;
use crate::figure::Bound::AtMost;
use crate::figure::{self, Figure};
use anyhow::ensure;
use bytes::Bytes;
use clap::Args;
use futures::StreamExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_client::{Client, Until};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Number of parallel appends.
const IN_FLIGHT: usize = 1_024;

/// Number of subscribers whose cost is measured.
const SUBSCRIBERS: usize = 100;
/// A quarter of the 450 ns that a delivered entry cost when each page was encoded for each subscriber.
const TARGET_NS: f64 = 112.0;

/// The most subscriptions that share a client's connection.
const SUBSCRIPTIONS_PER_CONNECTION: usize = 8;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    setup: Setup,
    /// How long each figure is measured, in seconds.
    #[arg(long, default_value_t = 5, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of rounds.
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// An older sidecar executable, with which each round is compared.
    #[arg(long, value_name = "PATH")]
    baseline: Option<std::path::PathBuf>,
}

/// What a writer and its readers did.
#[derive(Debug)]
pub(crate) struct FanOutResult {
    pub(crate) appended: u64,
    pub(crate) appended_per_second: f64,
    pub(crate) given_per_second: f64,
    last_reader_behind_s: f64,
    /// CPU time of all members for each appended entry, in microseconds.
    members_us: f64,
}

/// Gets every entry up to the end, and counts them. Returns whether they came in order, without a gap.
async fn read(client: Client, given: Arc<AtomicU64>, end: Arc<AtomicU64>) -> bool {
    let Ok(mut entries) = client.subscribe_until(1, Until::Never).await else { return false };
    let mut next = 1;
    while let Some(Ok(entry)) = entries.next().await {
        if entry.index != next {
            return false;
        }
        given.fetch_add(1, Ordering::Relaxed);
        if next >= end.load(Ordering::Relaxed) {
            return true;
        }
        next += 1;
    }
    false
}

/// Appends at full rate at the leader for `span`, while `readers` subscribers receive every entry.
pub(crate) async fn measure(
    cluster: &Cluster,
    readers: usize,
    span: Duration,
) -> anyhow::Result<FanOutResult> {
    let writer = cluster.members[cluster.leader().await?].client()?;
    let (given, end) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(u64::MAX)));
    let mut all = JoinSet::new();
    // The readers are distributed over the members, each with a connection of its own as far as members take them.
    let clients = readers.min(100).max(readers / SUBSCRIPTIONS_PER_CONNECTION);
    let clients: Result<Vec<Client>, _> =
        (0..clients).map(|n| Client::connect(&cluster.members[n % cluster.members.len()].socket)).collect();
    for client in clients?.iter().cycle().take(readers) {
        all.spawn(read(client.clone(), given.clone(), end.clone()));
    }
    let cpu = || cluster.members.iter().map(|member| member.usage().cpu).sum::<f64>();
    let (began, cpu_before) = (Instant::now(), cpu());
    let appends = futures::stream::repeat_with(|| writer.append(Bytes::from_static(&[b'x'; 100])))
        .take_while(|_| std::future::ready(began.elapsed() < span))
        .buffered(IN_FLIGHT)
        .fold((0_u64, 0_u64), |(done, failed), outcome| {
            std::future::ready(if outcome.is_ok() { (done + 1, failed) } else { (done, failed + 1) })
        });
    let (appended, failed) = appends.await;
    let writing = began.elapsed().as_secs_f64();
    // A reader that is already past the end notices it with one more entry.
    end.store(writer.append("the last").await?.last_index, Ordering::Relaxed);
    writer.append("one more").await?;
    let in_order = all.join_all().await.into_iter().all(|in_order| in_order);
    let reading = began.elapsed().as_secs_f64();
    ensure!(failed == 0, "{failed} appends failed");
    ensure!(in_order, "a subscriber failed, or did not get every entry in order");
    Ok(FanOutResult {
        appended,
        appended_per_second: appended as f64 / writing,
        given_per_second: given.load(Ordering::Relaxed) as f64 / reading,
        last_reader_behind_s: reading - writing,
        members_us: (cpu() - cpu_before) * 1e6 / appended as f64,
    })
}

/// Measures without and with subscribers. Returns the latter, and the members' CPU time that a delivered entry adds,
/// in nanoseconds.
async fn measure_delivery_cost(setup: &Setup, span: Duration) -> anyhow::Result<(FanOutResult, f64)> {
    let with = async |readers| {
        undisturbed("fan-out", async || measure(&Cluster::start(setup).await?, readers, span).await).await
    };
    let (alone, shared) = (with(0).await?, with(SUBSCRIBERS).await?);
    let added_ns = (shared.members_us - alone.members_us) * 1e3 / SUBSCRIBERS as f64;
    Ok((shared, added_ns))
}

pub(crate) async fn run(options: &Options) -> anyhow::Result<()> {
    let span = Duration::from_secs(options.seconds);
    let (work, mut figures) = (format!("{SUBSCRIBERS} subscribers"), Vec::new());
    let figure = |metric, target, value| Figure::new(&work, metric, target, vec![value]);
    for _ in 0..options.rounds {
        let (fan, added_ns) = measure_delivery_cost(&options.setup, span).await?;
        let mut round = vec![
            figure("entries appended a second", None, fan.appended_per_second),
            figure("entries delivered a second", None, fan.given_per_second),
            figure("seconds that the last is behind", Some(AtMost(1.0)), fan.last_reader_behind_s),
        ];
        // A ratio to a baseline holds on any machine, so it replaces the absolute target.
        let absolute = options.baseline.is_none().then_some(AtMost(TARGET_NS));
        round.push(figure("members' CPU per delivered entry, ns", absolute, added_ns));
        if let Some(baseline) = &options.baseline {
            let (_, old_ns) = measure_delivery_cost(&options.setup.with_program(baseline), span).await?;
            round.push(figure("the baseline's CPU per delivered entry, ns", None, old_ns));
            let metric = "members' CPU per delivered entry, in times of the baseline's";
            round.push(figure(metric, Some(AtMost(0.25)), added_ns / old_ns));
        }
        figure::add_round(&mut figures, round);
        crate::report::record("fan-out", &options.setup, &figures)?;
    }
    println!("{}", figure::table(&figures));
    Ok(())
}
