//! Measures how the cost of an append grows with the log, its entries, its members and its clients.

mod restart;
mod soak;
mod sweeps;

use crate::cluster::{Cluster, Setup, Usage};
use crate::disturbance::undisturbed;
use crate::load::{self, AppendOptions, Identity, Load, Mode, Outcome};
use crate::measure::WARM_UP;
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
pub(crate) use soak::{Options as SoakOptions, SoakSample, run as soak};
use std::time::Duration;

/// The dimension of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Dimension {
    /// Clients that append at the same time: 1 to 4,000.
    Clients,
    /// Bytes of an entry: 16 to 1 MiB.
    Sizes,
    /// Voters: 1 to 7.
    Members,
    /// Entries that the log has: 10,000 to 10,000,000.
    Entries,
    /// Subscribers that get every entry: 1 to 1,000.
    Subscribers,
    /// Keys that the log remembers: 0 to 1,000,000.
    Keys,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    setup: Setup,
    /// The dimensions to sweep; all by default.
    #[arg(value_enum)]
    dimension: Vec<Dimension>,
    /// How long each point is measured, in seconds.
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The longest log.
    #[arg(long, default_value_t = 10_000_000, value_name = "N")]
    max_entries: u64,
    /// The most keys.
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    max_keys: u64,
}

/// What was measured at one size.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Point {
    /// The size: clients, bytes, members, entries, subscribers or keys.
    pub(crate) at: f64,
    /// Entries that were appended each second.
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// Microseconds of CPU time per entry.
    pub(crate) client_us: f64,
    pub(crate) leader_us: f64,
    pub(crate) follower_us: f64,
    /// Bytes that the leader wrote to its disk for an entry.
    pub(crate) written: f64,
    /// Resident memory of the leader, in MiB.
    pub(crate) resident_mib: f64,
    /// Seconds from the start of a follower that was killed until clients could read the whole log from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) start_s: Option<f64>,
    /// Seconds from the start of all members, which were killed, until an append was acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_start_s: Option<f64>,
    /// Entries that all subscribers together got each second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) given_per_second: Option<f64>,
}

impl Point {
    fn print(&self, dimension: Dimension) {
        let Point { at, per_second, p50_ms, p99_ms, leader_us, resident_mib, .. } = self;
        let dimension = format!("{dimension:?}").to_lowercase();
        print!(
            "{dimension:<11} {at:>8}: {per_second:>7.0}/s, p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, leader {leader_us:.0} us, \
             {resident_mib:.0} MiB"
        );
        if let Some(seconds) = self.start_s {
            print!(", start {seconds:.2} s");
        }
        if let Some(given) = self.given_per_second {
            print!(", {given:.0}/s given");
        }
        println!();
    }
}

/// The name of a measurement in the report.
pub(crate) fn measurement_name(dimension: Dimension) -> String {
    format!("scale, {}", format!("{dimension:?}").to_lowercase())
}

/// Measures, prints each point as soon as it is there, and adds them to the report.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let all = if options.dimension.is_empty() { Dimension::value_variants() } else { &options.dimension };
    for dimension in all {
        let points = match dimension {
            Dimension::Clients => sweeps::sweep_clients(&options).await?,
            Dimension::Sizes => sweeps::sweep_sizes(&options).await?,
            Dimension::Members => sweeps::sweep_members(&options).await?,
            Dimension::Entries => sweeps::sweep_entries(&options).await?,
            Dimension::Subscribers => sweeps::sweep_subscribers(&options).await?,
            Dimension::Keys => sweeps::sweep_keys(&options).await?,
        };
        crate::report::record(&measurement_name(*dimension), &options.setup, &points)?;
    }
    Ok(())
}

/// Microseconds and bytes for an entry in each process, between two readings of what the members used.
struct Costs {
    leader: usize,
    before: Vec<Usage>,
}

impl Costs {
    async fn begin(cluster: &Cluster) -> anyhow::Result<Costs> {
        let leader = cluster.leader().await?;
        Ok(Costs { leader, before: cluster.members.iter().map(|member| member.usage()).collect() })
    }

    /// Fills in the costs of so many entries.
    fn end(self, cluster: &Cluster, entries: f64, point: &mut Point) {
        let used = |member: usize| {
            let (now, before) = (cluster.members[member].usage(), self.before[member]);
            ((now.cpu - before.cpu) * 1e6 / entries, (now.written - before.written) as f64 / entries)
        };
        (point.leader_us, point.written) = used(self.leader);
        let followers = (0..cluster.members.len()).filter(|member| *member != self.leader);
        let others = (cluster.members.len() - 1).max(1) as f64;
        point.follower_us = followers.map(|member| used(member).0).fold(0.0, |all, one| all + one) / others;
        point.resident_mib = cluster.members[self.leader].usage().resident_now as f64 / 1_048_576.0;
    }
}

/// Appends through the SDK at a member, with so many clients and bytes, for so many seconds of warm-up and of measurement.
async fn run_appends(
    cluster: &Cluster,
    member: usize,
    clients: u32,
    size: u32,
    warm_up: Duration,
    seconds: u64,
) -> anyhow::Result<Outcome> {
    let load = Load {
        socket: vec![cluster.members[member].socket.clone()],
        clients,
        connections: 1,
        seconds,
        warm_up,
        rate: None,
        output: load::Format::Json,
    };
    load::append(&AppendOptions { load, mode: Mode::Stream, identity: Identity::Session, size, batch: 1 })
        .await
}

/// Appends through the SDK at the leader for a while, and returns what it cost.
async fn measure_appends(
    cluster: &Cluster,
    options: &Options,
    dimension: Dimension,
    at: f64,
    clients: u32,
    size: u32,
) -> anyhow::Result<Point> {
    undisturbed(&measurement_name(dimension), async || {
        let costs = Costs::begin(cluster).await?;
        let outcome = run_appends(cluster, costs.leader, clients, size, WARM_UP, options.seconds).await?;
        let entries = outcome.stats.all as f64;
        let mut point = Point {
            at,
            per_second: outcome.entries_per_second,
            p50_ms: outcome.p50_ms,
            p99_ms: outcome.p99_ms,
            client_us: outcome.stats.cpu_us as f64 / entries,
            ..Point::default()
        };
        costs.end(cluster, entries, &mut point);
        Ok(point)
    })
    .await
}
