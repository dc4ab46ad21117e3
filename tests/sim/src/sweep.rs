//! Runs many seeds on several threads, and sums up the results.

use crate::coverage::Coverage;
use crate::panics::SilentPanics;
use crate::run::{Effort, Keep, Outcome, run};
use crate::violation::Violation;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_paxos::types::parse_duration;

/// The seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// Maximum number of seeds.
    pub count: u64,
    /// Difference between consecutive seeds.
    pub step: u64,
    /// No new run starts after this time.
    pub end: Option<Instant>,
    /// Number of threads.
    pub threads: usize,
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
    /// How often each kind of fault, message and rule occurred.
    pub coverage: BTreeMap<String, u64>,
    /// Kinds that never occurred.
    pub unreached: Vec<String>,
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
            unreached: unreached.collect(),
            coverage,
        }
    }
}

/// Runs seeds until all are finished or one fails. The result does not depend on which thread ran which seed.
/// Assertions of the core are caught and reported as violations.
pub fn sweep(seeds: Seeds, effort: Effort, progress: &(dyn Fn(&Outcome) + Sync)) -> Totals {
    let next = AtomicU64::new(seeds.first);
    let last = seeds.first.saturating_add(seeds.count.saturating_mul(seeds.step));
    let work = || {
        let _silent = SilentPanics::begin();
        let mut totals = Totals::default();
        while seeds.end.is_none_or(|end| Instant::now() < end) {
            let seed = next.fetch_add(seeds.step, Ordering::Relaxed);
            if seed >= last {
                break;
            }
            let outcome = run_and_sample(seed, effort);
            progress(&outcome);
            if outcome.violation.is_some() {
                next.store(last, Ordering::Relaxed);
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
    let time = parse_duration(text).or_else(seconds);
    time.ok_or_else(|| format!("{text} is not a duration: write it like 90s, 10m or 1h"))
}
