//! Fixed ranges of seeds, and replay.

use synod_opsim::run::run;
use synod_opsim::sweep::{Seeds, Totals, sweep};

/// Runs the seeds from 1 to `count`, none of which may violate an invariant.
fn run_range(count: u64) -> Totals {
    let seeds = Seeds { first: 1, count, end: None, threads: 2, stop: true };
    let totals = sweep(seeds, &|| {}, &|_| {});
    if let Some((seed, violation)) = totals.failed.first_key_value() {
        panic!(
            "seed {seed}: {}: {}\nsee it with: make opsim SEED={seed}",
            violation.invariant, violation.evidence
        );
    }
    assert_eq!(totals.seeds, count);
    totals
}

/// Properties: those of `synod_opsim::invariants` (docs: design/testing.md, "The operator's simulator").
#[test]
fn small_fixed_range_of_seeds_violates_no_invariant() {
    run_range(12);
}

/// The same properties over enough seeds that every kind of fault takes effect.
#[test]
#[ignore = "suite: simulation"]
fn fixed_range_of_seeds_reaches_every_fault_and_violates_no_invariant() {
    let faults = run_range(200).faults;
    for (name, count) in faults.counts_by_name() {
        println!("{name:<30} {count:>7}");
    }
    assert_eq!(faults.unreached_kinds(), [""; 0], "faults that never took effect");
}

/// Seeds that once violated an invariant. A change of the operator's requests may lead them elsewhere.
#[test]
#[ignore = "suite: simulation"]
fn regression_seeds_violate_no_invariant() {
    for seed in [
        928_742_942,
        1_025_237_111,
        1_148_195_935,
        1_583_474_692,
        2_522_348_528,
        2_522_348_666,
        2_854_053_809,
        3_932_857_757,
    ] {
        assert_eq!(run(seed, false).violation, None, "make opsim SEED={seed}");
    }
}

/// Property: a run is a function of its seed.
#[test]
#[ignore = "suite: simulation"]
fn seed_replays_to_the_same_trace() {
    let hashes = [1, 2, 3, 4, 5, 6].map(|seed| {
        let (first, second) = (run(seed, false), run(seed, true));
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!((first.requests, first.seconds), (second.requests, second.seconds), "seed {seed}");
        first.hash
    });
    assert_ne!(hashes[0], hashes[1], "the hash sees differences");
}

fn run_site_seeds(seeds: std::ops::RangeInclusive<u64>) {
    for seed in seeds {
        let violation = synod_opsim::sites::run_seed(seed, false).violation;
        assert_eq!(violation, None, "see it with: synod-opsim sites --first {seed}");
    }
}

/// Properties: those of a log with several sites (docs: design/sites.md, "Tests").
#[test]
fn few_seeds_with_sites_violate_no_invariant() {
    run_site_seeds(1..=3);
}

#[test]
#[ignore = "suite: simulation"]
fn seeds_with_sites_violate_no_invariant() {
    run_site_seeds(4..=60);
}
