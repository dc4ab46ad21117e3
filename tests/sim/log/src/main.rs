//! Runs the simulator: many seeds, one seed, an event file, or a kind of partition.

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use indicatif::ProgressBar;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use synod_sim::action::Step;
use synod_sim::explain;
use synod_sim::operation_kinds::EXEMPT;
use synod_sim::progress::Progress;
use synod_sim::replay::{read_events, replay, write_events};
use synod_sim::replicas;
use synod_sim::run::{Effort, Keep, Outcome, run};
use synod_sim::setup::Setup;
use synod_sim::shrink::{Failure, find_shorter_run, shrink};
use synod_sim::sweep::{
    Filter, Report, SEEDS_FOR_ALL_KINDS, SEEDS_FOR_ALL_OPERATIONS, Seeds, is_feature_kind, parse_time, sweep,
};
use synod_sim::topologies::{Distribution, Topology, measure};
use synod_sim::violation::Violation;

/// Runs Synod's consensus core against faulty networks, disks, clocks and processes.
///
/// Every step of a run follows from its seed. If a seed violates a property, `explain` shrinks its steps to a
/// few, and shows them as a time line and a trace.
#[derive(Parser, Debug)]
#[command(version, about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Enable this mutant in the core first (only in a build made for that).
    #[arg(long, global = true)]
    mutant: Option<String>,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run many seeds, on all cores, until one violates a property.
    Sweep(Sweep),
    /// Run one seed.
    Seed {
        /// The seed to run.
        seed: u64,
        /// Print every step.
        #[arg(long)]
        trace: bool,
        /// Write every step here, as JSON lines that `replay` reads.
        #[arg(long)]
        events: Option<PathBuf>,
        /// Write every client operation here, as JSON lines: client, op, input, output, outcome, invoke_ns,
        /// return_ns.
        #[arg(long)]
        operations: Option<PathBuf>,
    },
    /// Shrink the failure of a seed to a few steps, and show them.
    Explain {
        /// The seed to explain.
        seed: u64,
        /// Maximum time for shrinking: 90s, 10m.
        #[arg(long, default_value = "60s", value_parser = parse_time)]
        timeout: Duration,
        /// Write the remaining steps here, as JSON lines.
        #[arg(long)]
        events: Option<PathBuf>,
    },
    /// Replay the steps of an event file, and show them.
    Replay {
        /// An event file from --events.
        file: PathBuf,
        /// Shrink the failure first.
        #[arg(long)]
        shrink: bool,
    },
    /// Measure how long clusters with partial partitions (hub, constrained, chained) have no serving leader.
    Topologies {
        /// Number of seeds for each topology.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
    },
    /// Run the replicas of an application through releases, rollbacks, purges and restores.
    Replicas {
        /// Run this many seeds.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        /// Run only this seed, and print every event.
        #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "first"])]
        trace: Option<u64>,
    },
}

#[derive(clap::Args, Debug)]
struct Sweep {
    /// Run this many seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run for this time instead of a number of seeds: 90s, 10m, 1h.
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
    for_time: Option<Duration>,
    #[command(flatten)]
    filter: Filter,
    /// Continue after a violation, to see how many seeds have one.
    #[arg(long)]
    keep_going: bool,
    /// Minimum number of client operations per seed.
    #[arg(long, default_value_t = Effort::default().operations)]
    operations: u64,
    /// Number of threads; default: all cores.
    #[arg(long)]
    threads: Option<usize>,
    /// Write the report here, as JSON.
    #[arg(long)]
    report: Option<PathBuf>,
}

pub(crate) fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    enable_mutant(arguments.mutant.as_deref())?;
    match arguments.command {
        Command::Sweep(sweep) => sweep_seeds(&sweep),
        Command::Seed { seed, trace, events, operations } => run_one_seed(seed, trace, events, operations),
        Command::Explain { seed, timeout, events } => explain_seed(seed, timeout, events.as_deref()),
        Command::Replay { file, shrink } => replay_file(&file, shrink),
        Command::Topologies { seeds } => measure_topologies(seeds),
        Command::Replicas { trace: Some(seed), .. } => trace_replicas(seed),
        Command::Replicas { seeds, first, trace: None } => sweep_replicas(first, seeds),
    }
}

fn sweep_seeds(arguments: &Sweep) -> anyhow::Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let seeds = Seeds {
        first: arguments.first,
        filter: arguments.filter.clone(),
        keep_going: arguments.keep_going,
        count: if arguments.for_time.is_some() { u64::MAX / 4 } else { arguments.seeds },
        end: arguments.for_time.map(|time| Instant::now() + time),
        threads: arguments.threads.unwrap_or(cores),
    };
    let effort = Effort { operations: arguments.operations, ..Effort::default() };
    let progress = Progress::new(arguments.seeds, arguments.for_time);
    let totals = sweep(seeds, effort, &|outcome| progress.note(outcome));
    progress.finish();
    let report = totals.report();
    print_counts(&report);
    for (seed, violation) in &totals.failed {
        println!("seed {seed}: {}: {}", violation.property, violation.evidence);
    }
    println!(
        "{} seeds, {:.2} simulated hours, {} operations checked\n({} of them unknown to their clients), {} violations",
        report.seeds, report.simulated_hours, report.operations_checked, totals.unknown, report.violations
    );
    if !report.unreached.is_empty() {
        println!("never reached: {}", report.unreached.join(", "));
        println!(
            "(an operation or outcome is required from {SEEDS_FOR_ALL_OPERATIONS} unfiltered seeds on, a fault or rule from {SEEDS_FOR_ALL_KINDS})"
        );
    }
    if let Some(path) = &arguments.report {
        write_report(path, &report)?;
    }
    match totals.failed.first_key_value() {
        Some((seed, _)) => bail!("seed {seed} failed; see it with: make sim SEED={seed}"),
        None if arguments.filter == Filter::default() && !report.missing().is_empty() => bail!(
            "no seed has reached {}: add a request that does to tests/sim/log/src/workloads",
            report.missing().join(", ")
        ),
        None => Ok(()),
    }
}

fn print_counts(report: &Report) {
    for (name, count) in report.coverage.iter().filter(|(name, _)| is_feature_kind(name)) {
        match EXEMPT.iter().find(|(exempt, _)| exempt == name) {
            Some((_, reason)) => println!("{name:<40} {count:>10}  exempt: {reason}"),
            None => println!("{name:<40} {count:>10}"),
        }
    }
}

fn write_report(path: &Path, report: &Report) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot make the folder {}", folder.display()))?;
    }
    write(path, &(serde_json::to_string_pretty(report)? + "\n"))
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Silences the panic hook: assertions of the core are reported as violations, with their message.
fn silence_panics() {
    std::panic::set_hook(Box::new(|_| {}));
}

fn run_one_seed(
    seed: u64,
    trace: bool,
    events: Option<PathBuf>,
    operations: Option<PathBuf>,
) -> anyhow::Result<()> {
    silence_panics();
    let keep = Keep { trace, steps: events.is_some(), operations: operations.is_some(), log: false };
    let outcome = run(seed, Effort::default(), keep);
    if trace {
        println!("{:?}", outcome.setup);
    }
    outcome.trace.iter().for_each(|line| println!("{line}"));
    if let (Some(path), Some(setup)) = (events, &outcome.setup) {
        write(&path, &write_events(setup, &outcome.steps)?)?;
    }
    if let Some(path) = operations {
        let lines: Result<Vec<String>, _> =
            outcome.client_operations.iter().map(serde_json::to_string).collect();
        write(&path, &(lines?.join("\n") + "\n"))?;
    }
    report_outcome(&outcome)
}

fn report_outcome(outcome: &Outcome) -> anyhow::Result<()> {
    println!(
        "seed {}: {} operations, {} faults, {:.1} s simulated, {} entries, hash {:016x}",
        outcome.seed,
        outcome.operations,
        outcome.coverage.total_faults(),
        outcome.simulated.as_secs_f64(),
        outcome.entries,
        outcome.hash
    );
    match &outcome.violation {
        Some(violation) => bail!("{}: {}", violation.property, violation.evidence),
        None => Ok(()),
    }
}

fn explain_seed(seed: u64, timeout: Duration, events: Option<&Path>) -> anyhow::Result<()> {
    silence_panics();
    let outcome = run(seed, Effort::default(), Keep { steps: true, ..Keep::default() });
    let Some(violation) = &outcome.violation else {
        println!("seed {seed} passes: {} operations", outcome.operations);
        return Ok(());
    };
    println!("seed {seed}: {}: {}", violation.property, violation.evidence);
    let first = outcome.steps.len();
    let setup = outcome.setup.clone().context("it failed before its members had started")?;
    let mut failure = Failure { setup, steps: outcome.steps, violation: violation.clone() };
    let bar = ProgressBar::new_spinner();
    let found = find_shorter_run(seed, failure.violation.property, Instant::now() + timeout / 3, &|events| {
        bar.set_message(format!("it fails within {events} events"));
    });
    bar.finish_and_clear();
    if let Some(found) = found.filter(|found| found.steps.len() < first) {
        println!("a similar run has the same violation in {} steps instead of {first}", found.steps.len());
        failure = found;
    }
    shrink_and_show(failure, timeout * 2 / 3, events)
}

fn replay_file(file: &Path, shrinks: bool) -> anyhow::Result<()> {
    silence_panics();
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let (setup, steps) = read_events(&text)
        .map_err(|(line, error)| anyhow::anyhow!("{} line {line}: {error}", file.display()))?;
    match replay(&setup, &steps, false).violation {
        Some(violation) if shrinks => {
            shrink_and_show(Failure { setup, steps, violation }, Duration::from_secs(60), None)
        }
        violation => show(&setup, &steps, violation.as_ref()),
    }
}

fn shrink_and_show(failure: Failure, timeout: Duration, events: Option<&Path>) -> anyhow::Result<()> {
    let before = failure.steps.len();
    let bar = ProgressBar::new_spinner();
    let Failure { setup, steps, violation } = shrink(failure, Instant::now() + timeout, &|left| {
        bar.set_message(format!("{left} of {before} steps are left"));
    });
    bar.finish_and_clear();
    println!("{before} steps, shrunk to {}", steps.len());
    if let Some(path) = events {
        write(path, &write_events(&setup, &steps)?)?;
    }
    show(&setup, &steps, Some(&violation))
}

fn show(setup: &Setup, steps: &[Step], violation: Option<&Violation>) -> anyhow::Result<()> {
    println!();
    explain::trace(setup, steps).iter().for_each(|line| println!("{line}"));
    println!();
    explain::timeline(setup, steps).iter().for_each(|line| println!("{line}"));
    match violation {
        Some(violation) => bail!("{}: {}", violation.property, violation.evidence),
        None => {
            println!("these steps violate nothing");
            Ok(())
        }
    }
}

fn measure_topologies(seeds: u64) -> anyhow::Result<()> {
    println!("simulated milliseconds from the cut to an append that is served again");
    println!("{:<12} {:>6} {:>7} {:>6} {:>6}", "topology", "seeds", "median", "p99", "max");
    for topology in Topology::ALL {
        let found = measure(topology, 1..=seeds);
        let Distribution { topology, seeds, median_ms, p99_ms, max_ms, .. } =
            found.map_err(|(seed, v)| {
                anyhow::anyhow!("{} seed {seed}: {}: {}", topology.name(), v.property, v.evidence)
            })?;
        println!("{topology:<12} {seeds:>6} {median_ms:>7} {p99_ms:>6} {max_ms:>6}");
    }
    Ok(())
}

fn sweep_replicas(first: u64, seeds: u64) -> anyhow::Result<()> {
    let totals = replicas::Totals::of((first..).take(seeds as usize));
    for situation in replicas::Situation::ALL {
        println!("{:<40} {:>10}", situation.name(), totals.situations.get(situation).unwrap_or(&0));
    }
    for (seed, violation) in &totals.failed {
        println!("seed {seed}: {}: {}", violation.property, violation.evidence);
    }
    println!("{seeds} seeds, {} violations", totals.failed.len());
    match totals.failed.first_key_value() {
        Some((seed, _)) => bail!("seed {seed} failed; see it with: synod-sim replicas --trace {seed}"),
        None => Ok(()),
    }
}

fn trace_replicas(seed: u64) -> anyhow::Result<()> {
    let plan = replicas::Plan::of(seed);
    println!("{plan:?}");
    let outcome = replicas::run(&plan, true);
    outcome.trace.iter().for_each(|line| println!("{line}"));
    match outcome.violations.first() {
        Some(violation) => bail!("{}: {}", violation.property, violation.evidence),
        None => Ok(()),
    }
}

#[cfg(feature = "mutants")]
fn enable_mutant(bug: Option<&str>) -> anyhow::Result<()> {
    let Some(name) = bug else { return Ok(()) };
    let bug = synod_log::mutants::Mutant::ALL.iter().find(|bug| bug.name() == name);
    let bug = bug.with_context(|| format!("no mutant is named {name}"))?;
    synod_log::mutants::enable(*bug);
    Ok(())
}

#[cfg(not(feature = "mutants"))]
fn enable_mutant(bug: Option<&str>) -> anyhow::Result<()> {
    match bug {
        Some(_) => bail!("this program has no mutants: `synod-sim-mutants` has them"),
        None => Ok(()),
    }
}
