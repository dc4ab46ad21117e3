//! A log that is larger than its volume, and members that are far apart. All parts but `distance` share one log.

mod distance;
mod isolation;
mod log;
mod members;
mod reads;
mod store;

use super::{MIB, Rows};
use crate::cluster::Setup;
use crate::figure::{self, Bound};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use log::TieredLog;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// What to measure; everything by default.
    #[arg(value_enum)]
    parts: Vec<Part>,
    #[command(flatten)]
    setup: Setup,
    /// The S3 server, as `tests/tools/s3 seaweedfs` prints it. It stores about 250 bytes for each entry.
    #[arg(long, env = "SYNOD_BENCH_S3", value_name = "PATH")]
    s3: PathBuf,
    /// Entries of the log, rounded up to 10,000. There is a stream for every 100.
    #[arg(long, default_value_t = 100_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(10_000..))]
    entries: u64,
    /// The size of the member's volume.
    #[arg(long, default_value_t = 3_072, value_name = "MIB")]
    volume_mib: u64,
    /// Bytes after which the log seals. A run with fewer than 10 million entries needs a lower value, such as their number.
    #[arg(long, default_value_t = 64 << 20, value_name = "BYTES")]
    seal_bytes: u64,
    /// The length of each run of `isolation` and `distance`.
    #[arg(long, default_value_t = 2, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The time and the downloads of a new voter and of a restart, at a tenth of the entries and at all.
    Members,
    /// Cold loads of 30 scattered entries.
    Load,
    /// A scan of the same entries when they are local, and when they are evicted.
    Scan,
    /// Reads all entries, and compares them with what was appended.
    Verify,
    /// Appends and recent reads, beside cold readers and a hanging store.
    Isolation,
    /// Appends with round trips of 2, 30 and 80 ms between three members.
    Distance,
}

/// Prints tables as they arrive. A part that fails does not end the run, because the log takes minutes to fill.
#[derive(Default)]
struct Output {
    failures: usize,
}

impl Output {
    fn print(&mut self, rows: anyhow::Result<Rows>) {
        match rows {
            Ok(rows) => println!("{}", figure::table(&rows.figures)),
            Err(error) => {
                println!("**Failed:** {error:#}\n");
                self.failures += 1;
            }
        }
    }
}

async fn measure_log(options: &Options, parts: &[Part], output: &mut Output) -> anyhow::Result<()> {
    let setup = options.setup.with_volumes(options.volume_mib);
    let mut log = TieredLog::start(&setup, &options.s3, options.entries, options.seal_bytes).await?;
    log.fill(1).await?;
    let local = if parts.contains(&Part::Scan) { Some(reads::scan_local(&log).await?) } else { None };
    if parts.contains(&Part::Members) {
        output.print(members::run(&mut log).await);
    }
    log.fill(9).await?;
    output.print(log.capacity().await);
    output.print(log.cost().await);
    log.evict_all().await?;
    if parts.contains(&Part::Load) {
        output.print(reads::load(&log).await);
    }
    if let Some(local) = local {
        output.print(reads::scan_cold(&log, local).await);
    }
    if parts.contains(&Part::Verify) {
        output.print(reads::verify(&log).await);
    }
    if parts.contains(&Part::Members) {
        output.print(members::run(&mut log).await);
    }
    if parts.contains(&Part::Isolation) {
        output.print(isolation::run(&log, Duration::from_secs(options.seconds)).await);
    }
    let mut rows = Rows::new("all of the above".to_owned());
    rows.add("peak memory, MiB", Some(Bound::AtMost(256.0)), log.peak_memory() / MIB);
    output.print(Ok(rows));
    Ok(())
}

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let parts = if options.parts.is_empty() { Part::value_variants() } else { &options.parts };
    let mut output = Output::default();
    // First, while the disk has nothing to write back.
    if parts.contains(&Part::Distance) {
        output.print(distance::run(&options.setup, Duration::from_secs(options.seconds)).await);
    }
    if parts != [Part::Distance] {
        measure_log(&options, parts, &mut output).await?;
    }
    ensure!(output.failures == 0, "{} parts have failed", output.failures);
    Ok(())
}
