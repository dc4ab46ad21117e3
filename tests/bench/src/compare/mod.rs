//! Compares Synod with etcd, NATS JetStream and, where it is installed, PostgreSQL: three servers each on one machine
//! and one disk, the same workload in the same round, each system through its own client library, every append synced
//! by a quorum.
//!
//! All servers run during a whole round. In a round, the systems run each workload one after the other,
//! so that other activity on the machine affects all of them alike; ratios are calculated within a round.
//! Each round begins with another system, and is in the report as soon as it is over.

mod disk;
mod languages;
mod leader_kill;
pub(crate) mod peers;
pub(crate) mod postgres;
pub(crate) mod remote;
pub(crate) mod server;
mod systems;
pub(crate) mod table;
pub(crate) mod workloads;

use crate::cluster::Setup;
use crate::report::{ClientMode, Part, Report, Run, System};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use std::path::PathBuf;
use systems::{LoadShape, Round, Systems};
use workloads::{OPEN_LOOP, Workload};

/// A system is offered the next rate only if it completes this fraction of the current one.
const MIN_COMPLETED: f64 = 0.9;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// What to compare; everything by default.
    #[arg(value_enum)]
    parts: Vec<Part>,
    #[command(flatten)]
    setup: Setup,
    /// The folder that tests/bench/peers/build prints: etcd, NATS, and their client.
    #[arg(long, env = "SYNOD_BENCH_PEERS", value_name = "DIR")]
    peers: PathBuf,
    /// Rounds; the table has the medians.
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// How long each workload is measured in each round, in seconds.
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Bytes of a value.
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=65_536))]
    size: u32,
    /// Connections that the clients share.
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    connections: u32,
    /// Offered requests per second, for `open`.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1000,2000,4000,8000,16000,32000,64000",
        value_name = "N,N"
    )]
    rates: Vec<u32>,
    /// Only workloads whose name contains one of these.
    #[arg(long, value_delimiter = ';', value_name = "TEXT;TEXT")]
    only: Vec<String>,
    /// Leave out the workloads and the systems whose name contains one of these.
    #[arg(long, value_delimiter = ',', value_name = "TEXT,TEXT")]
    without: Vec<String>,
}

impl Options {
    fn workloads(&self, part: Part) -> Vec<&'static Workload> {
        let matches =
            |texts: &[String], work: &Workload| texts.iter().any(|text| work.name.contains(text.as_str()));
        let mut all = workloads::of(part);
        all.retain(|work| {
            (self.only.is_empty() || matches(&self.only, work)) && !matches(&self.without, work)
        });
        all
    }

    /// The systems of a workload that are not left out, and are installed.
    fn systems(&self, work: &Workload) -> Vec<(System, ClientMode)> {
        let mut all = work.by.to_vec();
        all.retain(|by| !self.without.iter().any(|text| table::name(by.0, by.1).contains(text.as_str())));
        all.retain(|by| by.0 != System::Postgres || postgres::programs().is_some());
        all
    }

    /// The systems in the order of a round.
    fn order(&self, work: &Workload, round: u32) -> Vec<(System, ClientMode)> {
        let mut all = self.systems(work);
        let first = round as usize % all.len().max(1);
        all.rotate_left(first);
        all
    }
}

pub(crate) fn bar(steps: usize) -> anyhow::Result<ProgressBar> {
    let style = ProgressStyle::with_template("{bar:20} {pos} of {len}, {eta} left  {wide_msg}")?;
    Ok(ProgressBar::new(steps as u64).with_style(style))
}

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let parts = if options.parts.is_empty() { Part::value_variants() } else { &options.parts };
    let mut report = Report::load()?;
    for part in parts {
        let (workloads, run) = (options.workloads(*part), Run::current(&options.setup));
        if workloads.is_empty() {
            continue;
        }
        for work in &workloads {
            report.results.retain(|measurement| measurement.work != work.name);
            report.runs.insert(work.name.to_owned(), run.clone());
        }
        match part {
            Part::Open => open(&options, &mut report).await?,
            Part::Deaths => leader_kill::run(&options, &mut report).await?,
            _ => closed(*part, &workloads, &options, &mut report).await?,
        }
    }
    Ok(())
}

/// Measures the workloads of a part. A measurement that fails does not stop the others.
async fn closed(
    part: Part,
    workloads: &[&Workload],
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut systems = Systems::start(options, workloads).await?;
    let (shape, mut failed) = (LoadShape { seconds: options.seconds, rate: None, times: false }, 0);
    for round in 1..=options.rounds {
        if matches!(part, Part::Closed | Part::Large) && round > 1 {
            // A round writes gigabytes, and leaves large folios in the page cache: see `WORKLOADS`.
            drop(systems);
            systems = Systems::start(options, workloads).await?;
        }
        let disk = disk::durable_write(options.setup.dir())?;
        for work in workloads {
            eprintln!("round {round} of {}: {}", options.rounds, work.name);
            for by in options.order(work, round) {
                let round = Round { number: round, durable_write_ms: disk, shape };
                match systems.measure(by, work, options, round).await {
                    Ok(measurement) => report.results.push(measurement),
                    Err(error) => {
                        eprintln!("{}, {} FAILED: {error:#}", work.name, table::name(by.0, by.1));
                        failed += 1;
                    }
                }
            }
            report.save()?;
        }
    }
    println!("{}", table::of_part(report, part, workloads, table::Medium::Terminal));
    println!("{}", table::footnote(report, workloads));
    ensure!(failed == 0, "{failed} measurements have failed");
    Ok(())
}

async fn open(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let systems = Systems::start(options, &[&OPEN_LOOP]).await?;
    for round in 1..=options.rounds {
        let disk = disk::durable_write(options.setup.dir())?;
        for by in options.order(&OPEN_LOOP, round) {
            eprintln!("round {round} of {}: {}, {}", options.rounds, OPEN_LOOP.name, table::name(by.0, by.1));
            for rate in options.rates.iter().copied().map(f64::from) {
                let shape = LoadShape { seconds: options.seconds, rate: Some(rate), times: false };
                let round = Round { number: round, durable_write_ms: disk, shape };
                let measurement = systems.measure(by, &OPEN_LOOP, options, round).await?;
                let keeps_up = measurement.per_second >= MIN_COMPLETED * rate;
                report.results.push(measurement);
                if !keeps_up {
                    break;
                }
            }
            report.save()?;
        }
    }
    println!("{}", table::open(report, table::Medium::Terminal));
    Ok(())
}
