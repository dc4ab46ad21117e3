//! Timers, blocked groups, locks and tables. Each measurement has three fresh servers, and the machine to itself.

mod coordination;
mod queues;
mod subject;

use crate::cluster::Setup;
use crate::compare::peers::Peers;
use crate::figure::{self, Bound, Figure};
use crate::measure::{LoadStats, Span};
use crate::report::System;
use anyhow::ensure;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

const WARM_UP: Duration = Duration::from_secs(2);
const PAYLOAD: &[u8] = &[b'x'; 100];

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// What to measure; everything by default.
    #[arg(value_enum)]
    parts: Vec<Part>,
    #[command(flatten)]
    setup: Setup,
    /// The folder that `tests/bench/peers/build` prints.
    #[arg(long, env = "SYNOD_BENCH_PEERS", value_name = "DIR")]
    peers: PathBuf,
    /// Rounds of each comparison.
    #[arg(long, default_value_t = 3, value_name = "N")]
    rounds: u32,
    /// The length of each run.
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Waiting timers, and jobs of the blocked group.
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    waiting: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Memory and the rate of other jobs, beside waiting timers and beside a blocked group.
    Waiting,
    /// The rate of a queue with default options, to compare two builds of the sidecar.
    Plain,
    /// How late timers are, also during a rolling restart.
    Lateness,
    /// Jobs a second, beside River on PostgreSQL with a synchronous standby.
    River,
    /// Handovers of a contended lock, beside etcd.
    Locks,
    /// Puts and linearizable gets, beside etcd.
    Tables,
}

impl Options {
    fn span(&self) -> Span {
        Span { warm_up: WARM_UP, measured: Duration::from_secs(self.seconds), rate: None }
    }

    /// Starts a peer, and returns its rate for these arguments of the load program.
    async fn peer_rate(&self, system: System, arguments: &str) -> anyhow::Result<f64> {
        let peers = Peers::start(&self.peers, self.setup.dir(), &[system]).await?;
        let (name, servers) = peers.of(system)?;
        ensure!(!servers.addresses.is_empty(), "{name} is not installed");
        let arguments = format!("{arguments} --warm-up {} --seconds {}", WARM_UP.as_secs(), self.seconds);
        let output = peers.load(name, &servers.addresses, &Vec::from_iter(arguments.split(' '))).await?;
        checked_rate(&serde_json::from_str(&output)?)
    }
}

fn checked_rate(stats: &LoadStats) -> anyhow::Result<f64> {
    ensure!(stats.failed == 0, "{} requests failed", stats.failed);
    Ok(stats.rate())
}

/// Two rates, and their ratio with its target.
fn ratio(work: &str, ours: f64, other: &str, theirs: f64, target: f64) -> [Figure; 3] {
    [
        Figure::new(work, "a second", None, vec![ours]),
        Figure::new(work, &format!("a second, {other}"), None, vec![theirs]),
        Figure::new(work, "ratio", Some(Bound::AtLeast(target)), vec![ours / theirs]),
    ]
}

/// Prints a table for each part.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    for part in if options.parts.is_empty() { Part::value_variants() } else { &options.parts } {
        let mut figures = Vec::new();
        for number in 1..=options.rounds {
            eprintln!("{part:?}: round {number} of {}", options.rounds);
            let round = match part {
                Part::Waiting => queues::waiting(&options).await?,
                Part::Plain => queues::plain(&options).await?,
                Part::Lateness => queues::lateness(&options).await?,
                Part::River => queues::beside_river(&options).await?,
                Part::Locks => coordination::locks(&options).await?,
                Part::Tables => coordination::tables(&options).await?,
            };
            figure::add_round(&mut figures, round);
        }
        println!("{}", figure::table(&figures));
    }
    Ok(())
}
