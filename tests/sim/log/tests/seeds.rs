//! Fixed ranges of seeds, every kind of fault, and replay.

use synod_sim::replay::{read_events, replay, write_events};
use synod_sim::run::{Effort, Keep, run};
use synod_sim::sweep::{Filter, Report, SEEDS_FOR_ALL_OPERATIONS, Seeds, Totals, sweep};

/// Properties: those of `synod_sim::invariants` and of the oracle (docs: design/testing.md, "Layers of testing", 2).
#[test]
fn first_64_seeds_pass() {
    let coverage = sweep_from_first_seed(64).coverage;
    for case in
        ["seal", "rewrite", "purge", "backlog", "tick", "lock_handover", "row_swapped", "archived_trim"]
    {
        assert!(coverage[&format!("case.{case}")] > 0, "the workloads never reached {case}");
    }
    for rule in
        ["resubmitted_after_recheck", "stale_claim", "expensive_search", "key_found", "version_unknown"]
    {
        assert!(coverage[&format!("rule.{rule}")] > 0, "the resolver never reached {rule}");
    }
}

/// Property: a majority that can sync and exchange messages makes progress, however slowly it does (docs: design/protocol.md, "Slow
/// disks and networks"). The long sweep has 250 such seeds.
#[test]
fn first_32_seeds_with_lasting_conditions_pass() {
    let coverage = sweep_with(32, Filter { lasting: true, ..Filter::default() }).coverage;
    for rule in ["replication_stalled", "slow_leader_leaves"] {
        assert!(coverage[&format!("rule.{rule}")] > 0, "no run reached {rule}");
    }
}

#[test]
fn a_long_sweep_must_reach_every_operation_that_is_not_exempt() {
    let report = |seeds| Totals { seeds, ..Totals::default() }.report();
    assert!(report(SEEDS_FOR_ALL_OPERATIONS - 1).missing().is_empty());
    let long = report(SEEDS_FOR_ALL_OPERATIONS);
    assert!(
        long.missing().contains(&"operation.lock.renew") && long.missing().contains(&"outcome.stale_tick")
    );
    assert!(!long.missing().contains(&"operation.test_only"));
}

/// Enough seeds to reach every kind of fault, operation and outcome.
#[test]
#[ignore = "suite: simulation"]
fn first_4000_seeds_pass() {
    let unreached = sweep_from_first_seed(4_000).unreached;
    assert!(unreached.is_empty(), "never reached: {unreached:?}");
}

/// Runs `count` seeds on two threads. Every 64th seed is run twice, with equal hashes.
fn sweep_from_first_seed(count: u64) -> Report {
    sweep_with(count, Filter::default())
}

fn sweep_with(count: u64, filter: Filter) -> Report {
    let effort = Effort::default();
    let checksums =
        sweep(Seeds { first: 1, count, filter, keep_going: false, end: None, threads: 2 }, effort, &|_| {});
    let report = checksums.report();
    println!("{}", serde_json::to_string_pretty(&report).unwrap());
    if let Some((seed, violation)) = checksums.failed.first_key_value() {
        panic!(
            "seed {seed}: {}: {}\nsee it with: make sim SEED={seed}",
            violation.property, violation.evidence
        );
    }
    assert_eq!(report.seeds, count);
    report
}

/// Property: a run is a function of its seed (docs: design/testing.md, "Layers of testing", 2).
#[test]
#[ignore = "suite: simulation"]
fn a_seed_replays_to_the_same_trace() {
    for seed in [1, 2, 5, 6, 7, 77, 439, 3_542, 4_272] {
        let (first, second) =
            (run(seed, Effort::default(), Keep::default()), run(seed, Effort::default(), Keep::default()));
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.entries, second.entries, "seed {seed}");
    }
}

/// The hash detects differences: other seeds have other traces.
#[test]
fn seeds_differ() {
    let effort = Effort { operations: 50, faults: 1, ..Effort::default() };
    assert_ne!(run(1, effort, Keep::default()).hash, run(2, effort, Keep::default()).hash);
}

/// Property: a run is also a function of its recorded events: repeated from an event file, they have exactly
/// the same trace (docs: design/testing.md, "Layers of testing", 2).
#[test]
#[ignore = "suite: simulation"]
fn an_event_file_replays_to_the_same_trace() {
    for seed in 1..=40 {
        let outcome = run(seed, Effort::default(), Keep { steps: true, ..Keep::default() });
        let setup = outcome.setup.expect("the run has a setup");
        let file = write_events(&setup, &outcome.steps).unwrap();
        let (read_setup, steps) = read_events(&file).unwrap();
        assert_eq!((&read_setup, &steps), (&setup, &outcome.steps), "seed {seed}");
        let again = replay(&setup, &steps, false);
        assert_eq!(again.violation, outcome.violation, "seed {seed}");
        assert_eq!(again.world.trace.digest(), outcome.hash, "seed {seed}");
        assert_eq!(again.world.oracle.checked, outcome.operations, "seed {seed}");
    }
}
