//! A simulation of delayed jobs, blocked groups and the operations on jobs (docs: protocol.md, "Delayed jobs"). It runs the
//! real state machine, lookahead, timing wheel and retention, and compares them with a plain list of jobs.
//!
//! Consensus is one sequence of chosen values here, to which proposals are added late and in any order. One of the three
//! voters has a wrong clock that jumps.

mod model;
mod store;
mod world;

use std::collections::BTreeSet;
use world::World;

/// What the seeds of every run must reach.
const COVERAGE: [&str; 7] = [
    "backlog",
    "timer in a backlog",
    "expedited timer",
    "cancelled while running",
    "marker without its entry",
    "recheck",
    "second query",
];

fn simulate(seeds: u64) {
    crate::mutant_switch::enable();
    let mut reached = BTreeSet::new();
    for seed in 1..=seeds {
        let Ok(coverage) = std::panic::catch_unwind(|| World::new(seed).run()) else {
            panic!("seed {seed} fails")
        };
        reached.extend(coverage);
    }
    assert_eq!(COVERAGE.iter().find(|what| !reached.contains(*what)), None);
}

#[test]
fn jobs_agree_with_a_list_of_jobs() {
    simulate(60);
}

#[test]
#[ignore = "suite: simulation"]
fn jobs_agree_over_many_seeds() {
    simulate(2_000);
}
