//! Many seeds on several threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use crate::faults::FaultCounts;
use crate::invariants::Violation;
use crate::run::{Outcome, run};

/// One in this many seeds is run twice, because a run must be a function of its seed.
const DETERMINISM_CHECK_INTERVAL: u64 = 32;

/// Which seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// Maximum number of seeds.
    pub count: u64,
    /// Time after which no new seed starts.
    pub end: Option<Instant>,
    /// Number of threads.
    pub threads: usize,
    /// Whether to stop at the first failed seed.
    pub stop: bool,
}

/// The combined results of several seeds.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Number of runs.
    pub seeds: u64,
    /// Number of requests by the operators.
    pub requests: u64,
    /// Number of reconciles.
    pub reconciles: u64,
    /// Simulated time in seconds.
    pub seconds: i64,
    /// Number of runs whose faults destroyed a quorum of disks.
    pub destroyed: u64,
    /// How often each kind of fault took effect.
    pub faults: FaultCounts,
    /// Seeds that violated an invariant.
    pub failed: BTreeMap<u64, Violation>,
}

/// Runs seeds, and calls `on_outcome` for each result. `init_thread` is called on each thread before its first seed.
pub fn sweep(
    seeds: Seeds,
    init_thread: &(dyn Fn() + Sync),
    on_outcome: &(dyn Fn(&Outcome) + Sync),
) -> Totals {
    let next = AtomicU64::new(seeds.first);
    let last = seeds.first.saturating_add(seeds.count);
    let totals = Mutex::new(Totals::default());
    let work = || {
        init_thread();
        while seeds.end.is_none_or(|end| Instant::now() < end) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= last {
                break;
            }
            let outcome = run_with_determinism_check(seed);
            on_outcome(&outcome);
            let mut totals = totals.lock();
            totals.seeds += 1;
            totals.requests += outcome.requests;
            totals.reconciles += outcome.reconciles;
            totals.seconds += outcome.seconds;
            totals.destroyed += u64::from(outcome.destroyed);
            totals.faults.add(&outcome.faults);
            if let Some(violation) = outcome.violation {
                totals.failed.insert(seed, violation);
                if seeds.stop {
                    next.store(last, Ordering::Relaxed);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..seeds.threads.max(1) {
            scope.spawn(work);
        }
    });
    totals.into_inner()
}

fn run_with_determinism_check(seed: u64) -> Outcome {
    let mut outcome = run_catching_panics(seed);
    if seed.is_multiple_of(DETERMINISM_CHECK_INTERVAL) && outcome.violation.is_none() {
        let again = run(seed, false);
        if again.hash != outcome.hash {
            let evidence = format!("hashes {:016x} and {:016x}", outcome.hash, again.hash);
            outcome.violation = Some(Violation { invariant: "a run is a function of its seed", evidence });
        }
    }
    outcome
}

/// Runs a seed. A panic of the operator counts as a violation.
pub fn run_catching_panics(seed: u64) -> Outcome {
    std::panic::catch_unwind(|| run(seed, false)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|t| (*t).to_owned()));
        Outcome {
            seed,
            violation: Some(Violation {
                invariant: "the operator does not panic",
                evidence: text.unwrap_or_default(),
            }),
            hash: 0,
            requests: 0,
            reconciles: 0,
            seconds: 0,
            destroyed: false,
            faults: FaultCounts::default(),
            lines: Vec::new(),
        }
    })
}
