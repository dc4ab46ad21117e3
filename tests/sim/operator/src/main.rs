//! Command line of the operator's simulator: run many seeds, or trace one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use synod_operator::mutants::{self, Mutant};
use synod_opsim::run::run;
use synod_opsim::sweep::{Seeds, sweep};
use synod_sim::sweep::parse_time;

/// Number of seeds between two lines of progress: about half a minute on two cores.
const PROGRESS_EVERY: u64 = 200;

/// Runs Synod's operator against a simulated Kubernetes, members and users. Each run is determined by a seed.
#[derive(Parser, Debug)]
#[command(version, about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Activate this mutant of the operator.
    #[arg(long, global = true)]
    mutant: Option<String>,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run seeds until one violates an invariant.
    Sweep(Sweep),
    /// Run one seed and print its trace.
    Explain {
        /// The seed.
        seed: u64,
    },
    /// Run seeds of edits, reverts and old manifests, until one does harm.
    Manifests {
        /// Run this many seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
    },
    /// Run seeds of a log with several sites, until one violates an invariant.
    Sites {
        /// Run this many seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
    },
    /// Activate each mutant in turn, and print a seed that kills it.
    Mutants {
        /// Try this many seeds with each.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// Only these mutants.
        names: Vec<String>,
    },
}

#[derive(clap::Args, Debug)]
struct Sweep {
    /// Run this many seeds.
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run for this long instead of a number of seeds: 90s, 10m, 1h.
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
    for_time: Option<Duration>,
    /// Number of threads; by default one per core.
    #[arg(long)]
    threads: Option<usize>,
    /// Continue after a seed that violates an invariant.
    #[arg(long)]
    all: bool,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let mutant = arguments.mutant.as_deref().map(parse_mutant).transpose()?;
    match arguments.command {
        Command::Sweep(sweep) => sweep_seeds(&sweep, mutant),
        Command::Manifests { seeds, first } => run_manifests(first, seeds, mutant),
        Command::Sites { seeds, first } => run_sites(first, seeds, mutant),
        Command::Explain { seed } => explain_seed(seed, mutant),
        Command::Mutants { seeds, names } => print_mutant_kills(seeds, &names),
    }
}

fn parse_mutant(name: &str) -> anyhow::Result<Mutant> {
    Mutant::from_name(name).with_context(|| format!("no mutant is named {name}"))
}

/// Prints one line per mutant: the first seed that kills it, the violated invariant, and the number of seeds tried.
fn print_mutant_kills(count: u64, names: &[String]) -> anyhow::Result<()> {
    std::panic::set_hook(Box::new(|_| {}));
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let seeds = Seeds { first: 1, count, end: None, threads: cores, stop: true };
    let mut missed = 0;
    for mutant in
        Mutant::ALL.iter().filter(|mutant| names.is_empty() || names.iter().any(|n| n == mutant.name()))
    {
        let totals = sweep(seeds, &|| mutants::activate(Some(*mutant)), &|_| {});
        let first = totals.failed.first_key_value();
        let result =
            first.map_or_else(|| "- no seed".to_owned(), |(seed, v)| format!("{seed:>4} {}", v.invariant));
        missed += u32::from(first.is_none());
        println!("{:<39} {result} (1 of {})", mutant.name(), totals.seeds);
    }
    if missed > 0 {
        bail!("{missed} mutants were killed by no seed")
    }
    Ok(())
}

fn sweep_seeds(arguments: &Sweep, mutant: Option<Mutant>) -> anyhow::Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let seeds = Seeds {
        first: arguments.first,
        count: if arguments.for_time.is_some() { u64::MAX / 2 } else { arguments.seeds },
        end: arguments.for_time.map(|time| Instant::now() + time),
        threads: arguments.threads.unwrap_or(cores),
        stop: !arguments.all,
    };
    let (began, done) = (Instant::now(), AtomicU64::new(0));
    let totals = sweep(seeds, &|| mutants::activate(mutant), &|outcome| {
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        if done.is_multiple_of(PROGRESS_EVERY) {
            eprintln!("{:>5} s  {done} seeds", began.elapsed().as_secs());
        }
        if let Some(violation) = &outcome.violation {
            println!("seed {}: {}: {}", outcome.seed, violation.invariant, violation.evidence);
        }
    });
    println!(
        "{} seeds, {:.1} simulated hours, {} reconciles, {} calls, {} with a destroyed quorum, {} violations",
        totals.seeds,
        totals.seconds as f64 / 3_600.0,
        totals.reconciles,
        totals.requests,
        totals.destroyed,
        totals.failed.len()
    );
    let unreached = totals.faults.unreached_kinds();
    if !unreached.is_empty() {
        println!("never reached: {}", unreached.join(", "));
    }
    match totals.failed.keys().next() {
        Some(seed) => bail!("see it with: make opsim SEED={seed}"),
        None => Ok(()),
    }
}

fn explain_seed(seed: u64, mutant: Option<Mutant>) -> anyhow::Result<()> {
    mutants::activate(mutant);
    let outcome = run(seed, true);
    outcome.lines.iter().for_each(|line| println!("{line}"));
    match outcome.violation {
        Some(violation) => bail!("seed {seed}: {}: {}", violation.invariant, violation.evidence),
        None => {
            println!("seed {seed} violates no invariant: {} s, {} calls", outcome.seconds, outcome.requests);
            Ok(())
        }
    }
}

fn run_manifests(first: u64, count: u64, mutant: Option<Mutant>) -> anyhow::Result<()> {
    mutants::activate(mutant);
    for seed in first..first.saturating_add(count) {
        if let Err(violation) =
            synod_opsim::manifests::run(seed).and_then(|_| synod_opsim::releases::run(seed))
        {
            bail!("seed {seed}: {violation}");
        }
    }
    println!("{count} seeds, no violation");
    Ok(())
}

/// Prints the trace of the first seed that violates an invariant.
fn run_sites(first: u64, count: u64, mutant: Option<Mutant>) -> anyhow::Result<()> {
    mutants::activate(mutant);
    for (done, seed) in (first..first.saturating_add(count)).enumerate() {
        let outcome = synod_opsim::sites::run_seed(seed, true);
        if let Some(violation) = outcome.violation {
            outcome.lines.iter().for_each(|line| println!("{line}"));
            bail!("seed {seed}: {}: {}", violation.invariant, violation.evidence);
        }
        if done % 10 == 9 {
            eprintln!("{} of {count} seeds", done + 1);
        }
    }
    println!("{count} seeds, no violation");
    Ok(())
}
