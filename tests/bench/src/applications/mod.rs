//! Compares Synod with PostgreSQL, Kafka, etcd and NATS on the work that applications have: commands, appends and scans.
//! docs/reference/benchmarks/README.md describes the method.
//!
//! The programs of tests/bench/applications and tests/bench/peers generate and time all load, so the results are valid without a
//! release build of this program.

mod data;
mod deployment;
mod fill;
mod kafka;
mod loader;
pub(crate) mod plan;
pub(crate) mod results;
mod rounds;
pub(crate) mod stages;
pub(crate) mod tables;
pub(crate) mod targets;
pub(crate) mod timeline;

use crate::cluster::Setup;
use crate::compare::postgres;
use anyhow::{Context, bail, ensure};
use clap::Args;
use plan::{PARTS, Part, System, Workload};
use results::Results;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// What to measure, such as `commands` or `appends/plain`; everything by default. The report keeps its other rows.
    #[arg(value_name = "PART[/ROW]")]
    selected: Vec<String>,
    /// Leave out these parts or rows.
    #[arg(long, value_delimiter = ',', value_name = "PART[/ROW]")]
    skip: Vec<String>,
    /// Leave out these systems.
    #[arg(long, value_delimiter = ',', value_enum)]
    without: Vec<System>,
    /// Only list the rows.
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    setup: Setup,
    /// The folder that tests/bench/applications/build prints.
    #[arg(long, default_value = "target/bench/applications", value_name = "DIR")]
    programs: PathBuf,
    /// An older sidecar executable, to measure in the same rounds.
    #[arg(long, requires = "baseline_programs", value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// The folder that `tests/bench/applications/build TREE` prints for the baseline's checkout.
    #[arg(long, value_name = "DIR")]
    baseline_programs: Option<PathBuf>,
    /// The folder that tests/bench/peers/build prints: etcd, NATS, and their load program.
    #[arg(long, env = "SYNOD_BENCH_PEERS", value_name = "DIR")]
    peers: Option<PathBuf>,
    /// The folder with PostgreSQL's programs; by default that of Debian's package.
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    /// Stop warming up Kafka after this time.
    #[arg(long, default_value_t = 150, value_name = "SECONDS")]
    jvm_warm_up: u64,
    /// The measured time of each load that warms up, or that tries a setting of a client.
    #[arg(long, default_value_t = 1.0, value_name = "SECONDS")]
    trial_seconds: f64,
    /// After the rounds, sample Synod and the baseline for one more turn of each row, and print its CPU time by stage. Needs perf.
    #[arg(long)]
    stages: bool,
    #[command(flatten)]
    sizes: Sizes,
    /// Whether to measure only what the page of results has.
    #[arg(skip)]
    is_for_page: bool,
}

/// The options that are published with the results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
pub(crate) struct Sizes {
    /// Measurements of each row and system.
    #[arg(long, default_value_t = 1, value_name = "N")]
    rounds: usize,
    /// The measured time of each. A few seconds give a first impression, but miss the seals.
    #[arg(long, default_value_t = 60.0)]
    seconds: f64,
    /// The rounds of the rows with short turns: one client, one stream, reading, Python, and the part `comparison`.
    #[arg(long, default_value_t = 3, value_name = "N")]
    short_rounds: usize,
    /// The measured time of a short turn.
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS")]
    short_seconds: f64,
    /// The measured time of the part `timeline`.
    #[arg(long, default_value_t = 600.0, value_name = "SECONDS")]
    long_seconds: f64,
    /// Streams of commands and appends.
    #[arg(long, default_value_t = 100_000, value_name = "N", value_parser = clap::value_parser!(u64).range(256..))]
    streams: u64,
    /// Entries of a scan in the part `appends`.
    #[arg(long, default_value_t = 5_000_000, value_name = "N")]
    scan_entries: u64,
    /// A member's memory budget, and PostgreSQL's shared buffers; by default that of `synod run`.
    #[arg(long, default_value_t = 64, value_name = "MIB")]
    budget: u64,
    /// The same in the parts `cold` and `files`.
    #[arg(long, default_value_t = 8, value_name = "MIB")]
    small_budget: u64,
    /// The payloads, types and tags of the part `cold` are this many times the small budget.
    #[arg(long, default_value_t = 10, value_name = "N")]
    cold_factor: u64,
    /// The distance between seals in the parts with commands; by default that of a new log. Short rounds need less for a seal.
    #[arg(long, default_value_t = 64, value_name = "MIB")]
    seal: u64,
    /// The history files that the part `files` compares with two.
    #[arg(long, default_value_t = 500, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=700))]
    files: u64,
}

impl Options {
    fn workloads(&self, part: &Part) -> Vec<&'static Workload> {
        let is_wanted = |work: &&Workload| {
            let is_named = |names: &[String]| names.iter().any(|name| work.has_name(name));
            let is_selected = self.selected.is_empty() || is_named(&self.selected);
            is_selected && !is_named(&self.skip) && !self.systems(work).is_empty()
        };
        part.workloads.iter().filter(is_wanted).collect()
    }

    fn systems(&self, work: &Workload) -> Vec<System> {
        let mut systems = if self.is_for_page { work.published_systems() } else { work.systems }.to_vec();
        systems.retain(|system| !self.without.contains(system));
        systems.retain(|system| *system != System::Baseline || self.baseline.is_some());
        systems
    }

    fn programs_of(&self, system: System) -> &Path {
        match (system, &self.baseline_programs) {
            (System::Baseline, Some(programs)) => programs,
            _ => &self.programs,
        }
    }

    fn postgres(&self) -> anyhow::Result<PathBuf> {
        self.postgres.clone().or_else(postgres::programs).context("install PostgreSQL, or pass --postgres")
    }
}

/// Whether the scheduler divides the CPU among sessions. It does so only outside CPU cgroups.
fn has_autogroups() -> bool {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    read("/proc/sys/kernel/sched_autogroup_enabled").trim() == "1"
        && is_in_root_cgroup(&read("/proc/self/cgroup"))
}

/// `cgroups` has lines of the form `ID:CONTROLLERS:PATH`. That of version 2 names no controllers.
fn is_in_root_cgroup(cgroups: &str) -> bool {
    let path_of = |controller| {
        let mut groups = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        groups.find(|(names, _)| names.split(',').any(|name| name == controller)).map(|(_, path)| path)
    };
    path_of("cpu").or(path_of("")).is_none_or(|path| path == "/")
}

/// Measures the rows of the page of results.
pub(crate) async fn run_for_page(options: Options) -> anyhow::Result<()> {
    let has_baseline = options.baseline.is_some() || options.without.contains(&System::Baseline);
    ensure!(has_baseline || options.list, "the targets need --baseline; or pass --without baseline");
    run(&Options { is_for_page: true, ..options }).await
}

pub(crate) async fn run(options: &Options) -> anyhow::Result<()> {
    if options.list {
        for work in PARTS.iter().flat_map(|part| options.workloads(part)) {
            println!("{:28} {}", work.id, work.title);
        }
        return Ok(());
    }
    for name in options.selected.iter().chain(&options.skip) {
        ensure!(
            plan::workloads().any(|work| work.has_name(name)),
            "there is no part or row {name}: see --list"
        );
    }
    if has_autogroups() {
        eprintln!(
            "WARNING: autogroups favour PostgreSQL. Use a CPU cgroup, or kernel.sched_autogroup_enabled=0"
        );
    }
    let mut results = Results::load()?;
    let mut failures = Vec::new();
    for part in PARTS.iter().filter(|part| !options.workloads(part).is_empty()) {
        tokio::select! {
            failed = rounds::run(part, options, &mut results) => failures.extend(failed?),
            // Suspended servers cannot react to the signal. Dropping them ends them.
            _ = tokio::signal::ctrl_c() => bail!("interrupted; the report has the results so far"),
        }
    }
    println!("{}{}\n{}", tables::details(&results), stages::tables(&results), targets::measured(&results));
    ensure!(failures.is_empty(), "name these rows to measure them again:\n{}", failures.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cgroup_of_the_cpu_controller_counts() {
        assert!(is_in_root_cgroup("4:memory:/job\n3:cpuset:/job\n1:cpu:/\n0::/job\n"));
        assert!(!is_in_root_cgroup("1:cpu,cpuacct:/job\n0::/\n"));
        assert!(!is_in_root_cgroup("0::/job\n"));
    }
}
