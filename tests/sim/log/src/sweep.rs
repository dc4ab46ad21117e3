//! Runs many seeds on several threads, and sums up the results.

use crate::coverage::Coverage;
use crate::director::REAL_STORAGE_ONE_IN;
use crate::mix::Workload;
use crate::operation_kinds::EXEMPT;
use crate::panics::SilentPanics;
use crate::run::{Effort, Keep, Outcome, draw_swarm, run};
use crate::violation::Violation;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use synod_input::parse_duration;

/// An unfiltered sweep of this many seeds must reach every kind of value, operation, outcome, entry and case.
pub const SEEDS_FOR_ALL_OPERATIONS: u64 = 1_000;
/// One of this many must also reach every kind of fault, message and rule, of which some are far rarer.
pub const SEEDS_FOR_ALL_KINDS: u64 = 4_000;

/// Selects seeds by the kind of their runs. It changes no run, so a seed that fails also does so without the filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct Filter {
    /// Run only seeds whose members use the real storage engine: one of twenty.
    #[arg(long)]
    pub files: bool,
    /// Run only the other seeds, each of which takes a tenth of the time.
    #[arg(long, conflicts_with = "files")]
    pub no_files: bool,
    /// Run only seeds whose volumes may fill: one of seven.
    #[arg(long)]
    pub small_volumes: bool,
    /// Run only seeds that compare conditions and queues with a full scan, in a log without history.
    #[arg(long, conflicts_with_all = ["files", "small_volumes", "workloads"])]
    pub streams: bool,
    /// Run only seeds that select all of these workloads, such as history,jobs.
    #[arg(long, value_delimiter = ',', value_parser = parse_workload)]
    pub workloads: Vec<Workload>,
    /// Run only seeds without workloads.
    #[arg(long, conflicts_with = "workloads")]
    pub no_workloads: bool,
    /// Run only seeds that require progress on slow disks and networks: one of sixteen.
    #[arg(long, conflicts_with_all = ["files", "small_volumes", "streams", "workloads"])]
    pub lasting: bool,
}

impl Filter {
    fn accepts(&self, seed: u64) -> bool {
        let ((swarm, _), has_files) = (draw_swarm(seed), seed.is_multiple_of(REAL_STORAGE_ONE_IN));
        let demands = [
            (self.files, has_files),
            (self.no_files, !has_files),
            (self.small_volumes, swarm.space.is_some()),
            (self.streams, swarm.streams.is_some()),
            (self.no_workloads, swarm.mix.is_none()),
            (self.lasting, swarm.lasting_conditions.is_some()),
        ];
        let is_selected = |workload: &Workload| swarm.mix.as_ref().is_some_and(|mix| mix.has(*workload));
        demands.iter().all(|(is_demanded, holds)| !is_demanded || *holds)
            && self.workloads.iter().all(is_selected)
    }
}

fn parse_workload(name: &str) -> Result<Workload, String> {
    let names = || Vec::from_iter(Workload::ALL.iter().map(|workload| workload.name())).join(", ");
    Workload::ALL
        .iter()
        .copied()
        .find(|workload| workload.name() == name)
        .ok_or_else(|| format!("give one of {}", names()))
}

/// The seeds to run.
#[derive(Clone, Debug)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// Maximum number of seeds.
    pub count: u64,
    /// Other seeds are skipped, and do not count.
    pub filter: Filter,
    /// No new run starts after this time.
    pub end: Option<Instant>,
    /// Number of threads.
    pub threads: usize,
    /// Whether the sweep continues after a violation.
    pub keep_going: bool,
}

/// The combined results of several runs.
#[derive(Debug, Default)]
pub struct Totals {
    /// Number of runs.
    pub seeds: u64,
    /// Total simulated time.
    pub simulated: Duration,
    /// Number of checked client operations.
    pub operations: u64,
    /// Number of these with an unknown outcome.
    pub unknown: u64,
    /// Counts of faults, messages and rules.
    pub coverage: Coverage,
    /// Seeds with a violation.
    pub failed: BTreeMap<u64, Violation>,
}

/// The results of a sweep, as they are written to a file.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Number of runs.
    pub seeds: u64,
    /// Total simulated time, in hours.
    pub simulated_hours: f64,
    /// Number of checked client operations.
    pub operations_checked: u64,
    /// Number of operations that the oracle could not check. It is always 0, since the oracle checks each
    /// response against a single log: an append that timed out is unknown to its client, but is still checked
    /// against the log.
    pub inconclusive: u64,
    /// Number of runs with a violation.
    pub violations: u64,
    /// How often each kind of fault, message, rule, operation and outcome occurred.
    pub coverage: BTreeMap<String, u64>,
    /// Kinds that never occurred, without those that are [`EXEMPT`].
    pub unreached: Vec<String>,
}

/// Whether a kind counts what the log contains, as opposed to a fault, a message or a rule of the protocol.
pub fn is_feature_kind(name: &str) -> bool {
    !["fault.", "disk.", "message.", "rule."].iter().any(|prefix| name.starts_with(prefix))
}

impl Report {
    /// The unreached kinds that an unfiltered sweep of this length must reach.
    pub fn missing(&self) -> Vec<&str> {
        let needed =
            |name: &str| if is_feature_kind(name) { SEEDS_FOR_ALL_OPERATIONS } else { SEEDS_FOR_ALL_KINDS };
        self.unreached.iter().map(String::as_str).filter(|name| self.seeds >= needed(name)).collect()
    }
}

impl Totals {
    fn add(&mut self, outcome: Outcome) {
        self.seeds += 1;
        self.simulated += outcome.simulated;
        self.operations += outcome.operations;
        self.unknown += outcome.unknown;
        self.coverage.merge(&outcome.coverage);
        if let Some(violation) = outcome.violation {
            self.failed.insert(outcome.seed, violation);
        }
    }

    fn merge(&mut self, other: Totals) {
        self.seeds += other.seeds;
        self.simulated += other.simulated;
        self.operations += other.operations;
        self.unknown += other.unknown;
        self.coverage.merge(&other.coverage);
        self.failed.extend(other.failed);
    }

    /// Returns the results as they are written to a file.
    pub fn report(&self) -> Report {
        let coverage = self.coverage.counts_by_name();
        let unreached = coverage.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name.clone());
        Report {
            seeds: self.seeds,
            simulated_hours: self.simulated.as_secs_f64() / 3_600.0,
            operations_checked: self.operations,
            inconclusive: 0,
            violations: self.failed.len() as u64,
            unreached: unreached.filter(|name| EXEMPT.iter().all(|(exempt, _)| exempt != name)).collect(),
            coverage,
        }
    }
}

/// Runs seeds until all are finished or one fails. The result does not depend on which thread ran which seed.
/// Assertions of the core are caught and reported as violations.
pub fn sweep(seeds: Seeds, effort: Effort, progress: &(dyn Fn(&Outcome) + Sync)) -> Totals {
    let selected = (seeds.first..).filter(|seed| seeds.filter.accepts(*seed));
    let (remaining, has_failed) = (Mutex::new(selected.take(seeds.count as usize)), AtomicBool::new(false));
    let work = || {
        let _silent = SilentPanics::begin();
        let mut totals = Totals::default();
        while !has_failed.load(Ordering::Relaxed) && seeds.end.is_none_or(|end| Instant::now() < end) {
            let Some(seed) = remaining.lock().next() else { break };
            let outcome = run_and_sample(seed, effort);
            progress(&outcome);
            if outcome.violation.is_some() && !seeds.keep_going {
                has_failed.store(true, Ordering::Relaxed);
            }
            totals.add(outcome);
        }
        totals
    };
    std::thread::scope(|scope| {
        let others: Vec<_> = (1..seeds.threads).map(|_| scope.spawn(work)).collect();
        let mut totals = work();
        for other in others {
            totals.merge(other.join().expect("a run catches its own panics"));
        }
        totals
    })
}

/// One seed in this many is run twice, to check that a run depends only on its seed.
const DETERMINISM_CHECK_ONE_IN: u64 = 64;

fn run_and_sample(seed: u64, effort: Effort) -> Outcome {
    let mut outcome = run(seed, effort, Keep::default());
    if seed.is_multiple_of(DETERMINISM_CHECK_ONE_IN) && outcome.violation.is_none() {
        let again = run(seed, effort, Keep::default());
        if again.hash != outcome.hash {
            let evidence = format!("hashes {:016x} and {:016x}", outcome.hash, again.hash);
            outcome.violation = Some(Violation { property: "a run is a function of its seed", evidence });
        }
    }
    outcome
}

/// Parses a time, as in 90s, 10m or 1h. A plain number is seconds.
///
/// # Errors
/// Returns an error message for the user.
pub fn parse_time(text: &str) -> Result<Duration, String> {
    let seconds = || text.parse().ok().map(Duration::from_secs);
    let time = parse_duration(text).ok().or_else(seconds);
    time.ok_or_else(|| format!("{text} is not a duration: write it like 90s, 10m or 1h"))
}
