//! A soak test: memory, open files and throughput must stay constant under full load.

use crate::cluster::{Cluster, Member, Setup, bytes_on_disk};
use clap::Args;
use serde::{Deserialize, Serialize};
use std::fs;

/// Number of entries that the log retains. With a limit, the size of its files can stay constant.
const RETAINED_ENTRIES: &str = "1000000";

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    setup: Setup,
    /// How long.
    #[arg(long, default_value_t = 60, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: u64,
    /// Clients at a time.
    #[arg(long, default_value_t = 256, value_name = "N")]
    clients: u32,
}

/// One minute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SoakSample {
    pub(crate) minute: u64,
    pub(crate) per_second: f64,
    pub(crate) p99_ms: f64,
    pub(crate) failed: u64,
    /// Of the member with the most of each.
    pub(crate) resident_mib: f64,
    pub(crate) disk_mib: f64,
    pub(crate) open_files: usize,
}

fn open_files(member: &Member) -> usize {
    fs::read_dir(format!("/proc/{}/fd", member.process())).map_or(0, Iterator::count)
}

/// Appends at full speed, and prints a line a minute.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let cluster = Cluster::start(&options.setup).await?;
    cluster.admin(cluster.leader().await?, &["settings", "--retain-entries", RETAINED_ENTRIES])?;
    let mut all = Vec::new();
    for minute in 1..=options.minutes {
        let leader = cluster.leader().await?;
        let outcome =
            super::run_appends(&cluster, leader, options.clients, 100, std::time::Duration::ZERO, 60).await?;
        let most = |of: &dyn Fn(&Member) -> f64| cluster.members.iter().map(of).fold(0.0, f64::max);
        let endured = SoakSample {
            minute,
            per_second: outcome.entries_per_second,
            p99_ms: outcome.p99_ms,
            failed: outcome.failed,
            resident_mib: most(&|member| member.usage().resident_now as f64 / 1_048_576.0),
            disk_mib: most(&|member| bytes_on_disk(&member.dir).unwrap_or(0) as f64 / 1_048_576.0),
            open_files: cluster.members.iter().map(open_files).max().unwrap_or(0),
        };
        let SoakSample { per_second, p99_ms, failed, resident_mib, disk_mib, open_files, .. } = &endured;
        println!(
            "{minute:>3}: {per_second:>6.0}/s, p99 {p99_ms:.1} ms, {failed} failed, {resident_mib:.0} MiB resident, \
             {disk_mib:.0} MiB on disk, {open_files} files"
        );
        all.push(endured);
        // Written after each minute, so that an interrupted run keeps its results.
        crate::report::record("soak", &options.setup, &all)?;
    }
    Ok(())
}
