//! Many seeds on several threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use crate::faults::FaultCounts;
use crate::invariants::Violation;
use crate::run::{Outcome, run};

/// One in this many seeds is run twice, because a run must be a function of its seed.
const SAMPLE: u64 = 32;

/// Which seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// Largest number of seeds.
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
pub struct Sums {
    /// Number of runs.
    pub seeds: u64,
    /// Number of calls by the operators.
    pub calls: u64,
    /// Number of reconciles.
    pub looks: u64,
    /// Simulated time in seconds.
    pub seconds: i64,
    /// Number of runs whose faults destroyed a quorum of disks.
    pub destroyed: u64,
    /// How often each kind of fault took effect.
    pub faults: FaultCounts,
    /// Seeds that broke a rule.
    pub failed: BTreeMap<u64, Violation>,
}

/// Runs seeds, and calls `tell` for each result. `plant` is called on each thread before its first seed.
pub fn sweep(seeds: Seeds, plant: &(dyn Fn() + Sync), tell: &(dyn Fn(&Outcome) + Sync)) -> Sums {
    let next = AtomicU64::new(seeds.first);
    let last = seeds.first.saturating_add(seeds.count);
    let sums = Mutex::new(Sums::default());
    let work = || {
        plant();
        while seeds.end.is_none_or(|end| Instant::now() < end) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= last {
                break;
            }
            let outcome = sampled(seed);
            tell(&outcome);
            let mut sums = sums.lock();
            sums.seeds += 1;
            sums.calls += outcome.calls;
            sums.looks += outcome.looks;
            sums.seconds += outcome.seconds;
            sums.destroyed += u64::from(outcome.destroyed);
            sums.faults.add(&outcome.faults);
            if let Some(violation) = outcome.violation {
                sums.failed.insert(seed, violation);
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
    sums.into_inner()
}

fn sampled(seed: u64) -> Outcome {
    let mut outcome = guarded(seed);
    if seed.is_multiple_of(SAMPLE) && outcome.violation.is_none() {
        let again = run(seed, false);
        if again.hash != outcome.hash {
            let evidence = format!("hashes {:016x} and {:016x}", outcome.hash, again.hash);
            outcome.violation = Some(Violation { rule: "a run is a function of its seed", evidence });
        }
    }
    outcome
}

/// Runs a seed. A panic of the operator counts as a broken rule.
pub fn guarded(seed: u64) -> Outcome {
    std::panic::catch_unwind(|| run(seed, false)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|t| (*t).to_owned()));
        Outcome {
            seed,
            violation: Some(Violation {
                rule: "the operator does not panic",
                evidence: text.unwrap_or_default(),
            }),
            hash: 0,
            calls: 0,
            looks: 0,
            seconds: 0,
            destroyed: false,
            faults: FaultCounts::default(),
            lines: Vec::new(),
        }
    })
}
