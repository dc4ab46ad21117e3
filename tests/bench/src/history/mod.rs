//! History files, retention and erasure, as ratios to a baseline that keeps every entry in its Paxos log.

mod appends;
mod disk;
mod erasure;
mod expiry;
mod jobs;
mod reads;
pub(crate) mod subject;
pub(crate) mod tiering;

use crate::cluster::Setup;
use crate::figure::{self, Bound, Figure};
use clap::{Args, ValueEnum};
use std::path::PathBuf;

const MIB: f64 = 1_048_576.0;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// What to measure; everything by default.
    #[arg(value_enum)]
    parts: Vec<Part>,
    #[command(flatten)]
    setup: Setup,
    /// A `synod` without history files. Without it, there are no ratios.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// The Git repository whose history `disk` stores.
    #[arg(long, default_value = ".", value_name = "DIR")]
    repository: PathBuf,
    /// A file with a JSON event on each line, which `disk` stores too.
    #[arg(long, value_name = "PATH")]
    events: Option<PathBuf>,
    /// The length of each run of `appends`. In batches, the members write several GB a minute.
    #[arg(long, default_value_t = 300, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(3..))]
    seconds: u64,
    /// The length of its runs in batches, if that differs.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(3..))]
    batch_seconds: Option<u64>,
    /// Entries of `reads`.
    #[arg(long, default_value_t = 10_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(30_000..))]
    entries: u64,
    /// Jobs of `jobs`. There is an event for every 100.
    #[arg(long, default_value_t = 10_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1_000..))]
    jobs: u64,
    /// Jobs that are offered each second. Those of `--job-age` must fit the volume.
    #[arg(long, default_value_t = 8_000, value_name = "N", value_parser = clap::value_parser!(u32).range(100..))]
    job_rate: u32,
    /// How long jobs are kept.
    #[arg(long, default_value = "1m", value_name = "DURATION")]
    job_age: String,
    /// The size of each member's volume in `jobs`.
    #[arg(long, default_value_t = 512, value_name = "MIB")]
    volume_mib: u64,
    /// Streams of `erasure`, which erases every tenth.
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1_000..))]
    streams: u64,
    /// Rows of `expiry`.
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1_000..))]
    rows: u64,
    /// The time over which they are put, and so expire.
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(3..))]
    row_seconds: u64,
    /// Their `maxAge`.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    row_ttl: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The size of real JSON events.
    Disk,
    /// Sustained appends, and the unsealed backlog.
    Appends,
    /// Loads of streams, a full scan, a new member's catch-up, and memory.
    Reads,
    /// Jobs that expire beside events that do not, on small volumes. Needs root.
    Jobs,
    /// The erasure of many streams, and one purge.
    Erasure,
    /// How late the rows of a table with a TTL expire.
    Expiry,
}

/// The figures of one piece of work.
struct Rows {
    work: String,
    figures: Vec<Figure>,
}

impl Rows {
    fn new(work: String) -> Rows {
        Rows { work, figures: Vec::new() }
    }

    fn add(&mut self, metric: &str, target: Option<Bound>, value: impl Into<Option<f64>>) {
        self.figures.push(Figure::new(&self.work, metric, target, Vec::from_iter(value.into())));
    }

    /// Adds a value, and its ratio to the baseline's.
    fn compare(&mut self, metric: &str, target: Bound, value: f64, baseline: Option<f64>) {
        self.add(metric, None, value);
        self.add(&format!("{metric}, times the baseline's"), Some(target), baseline.map(|base| value / base));
    }

    fn compare_memory(&mut self, bytes: f64, baseline: Option<f64>) {
        self.add("peak memory, MiB", None, bytes / MIB);
        let more = baseline.map(|base| (bytes - base) / MIB);
        self.add("peak memory, MiB above the baseline's", Some(Bound::AtMost(64.0)), more);
    }

    /// Adds the peak of a series, and whether it levels off. Linear growth gives a ratio of 1.5.
    fn add_trend(&mut self, metric: &str, samples: &[f64]) {
        let third = |number: usize| {
            let part = &samples[samples.len() * number / 3..samples.len() * (number + 1) / 3];
            part.iter().copied().fold(0.0, f64::max)
        };
        self.add(&format!("{metric}, peak"), None, third(0).max(third(1)).max(third(2)));
        let metric = format!("{metric}, peak of the last third over that of the middle one");
        self.add(&metric, Some(Bound::AtMost(1.2)), third(2) / third(1));
    }
}

impl Options {
    async fn measure_baseline<T>(
        &self,
        measure: impl AsyncFnOnce(&Setup) -> anyhow::Result<T>,
    ) -> anyhow::Result<Option<T>> {
        let Some(program) = &self.baseline else { return Ok(None) };
        measure(&self.setup.with_program(program)).await.map(Some)
    }
}

/// Prints a table for each part.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    for part in if options.parts.is_empty() { Part::value_variants() } else { &options.parts } {
        let figures = match part {
            Part::Disk => disk::run(&options).await?,
            Part::Appends => appends::run(&options).await?,
            Part::Reads => reads::run(&options).await?,
            Part::Jobs => jobs::run(&options).await?,
            Part::Expiry => expiry::run(&options).await?,
            Part::Erasure => erasure::run(&options).await?,
        };
        println!("{}", figure::table(&figures));
    }
    Ok(())
}
