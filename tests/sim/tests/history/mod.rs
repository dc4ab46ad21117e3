//! A simulation of history (docs: history.md, "Tests"). It runs the real state machine, worker, tasks and resolver at members
//! that lag, restart, build wrong files and are replaced, and compares each slot with a plain list of entries.
//!
//! Consensus is one sequence of chosen values here, to which proposals are added late and in any order.

mod clients;
pub(crate) mod member;
mod model;
mod world;

use std::collections::BTreeMap;
use world::World;

/// What the seeds of every run must reach.
const COVERAGE: [&str; 13] = [
    "seal",
    "rewrite",
    "merge",
    "abandoned task",
    "purge",
    "idle marker",
    "redacted entry",
    "key without its entry",
    "deleted job",
    "replaced member",
    "removal between search and apply",
    "tombstone between search and apply",
    "rules between search and apply",
];

fn simulate(seeds: u64) {
    crate::mutant_switch::enable();
    let mut reached = BTreeMap::<&str, u64>::new();
    for seed in 1..=seeds {
        let Ok(coverage) = std::panic::catch_unwind(|| World::new(seed).run()) else {
            panic!("seed {seed} fails")
        };
        coverage.into_iter().for_each(|what| *reached.entry(what).or_default() += 1);
    }
    println!("seeds that reach each case: {reached:?}");
    assert_eq!(COVERAGE.iter().find(|what| !reached.contains_key(*what)), None);
}

#[test]
fn history_agrees_with_a_list_of_entries() {
    simulate(100);
}

#[test]
#[ignore = "suite: simulation"]
fn history_agrees_over_many_seeds() {
    simulate(5_000);
}
