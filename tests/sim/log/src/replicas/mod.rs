//! The replicas of an application's state machine, through releases, rollbacks, purges and restores (docs: design/testing.md,
//! "Replicas of an application").
//!
//! The real state machine, history worker and [`synod_log::machines::hosting`] make every decision. Around them are models of the
//! member's service, of both generations of the SDKs, and of an application. A rollout takes minutes, and a run of the consensus
//! core only seconds, so these runs have one chosen log in place of that core.
//!
//! | file | content |
//! |---|---|
//! | `plan`, `episodes` | what a seed selects, and what administrators do |
//! | `world`, `environment`, `log` | the clock, faults, proposals, and the chosen log |
//! | `member` | the service that executes a host's steps |
//! | `replica` | a process, with the present SDK or that of 0.5.0 |
//! | `application` | releases, commands and the state |
//! | `checks`, `evidence`, `situation` | what must hold, and what must have occurred |

mod application;
pub mod checks;
mod environment;
mod episodes;
mod evidence;
mod log;
mod member;
mod plan;
mod replica;
mod situation;
mod world;

pub use plan::{Commands, Episode, Plan, Sdk};
pub use situation::Situation;

use crate::panics::SilentPanics;
use crate::violation::{Violation, from_failed_assertion};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The first violation of each property, in the order of their occurrence.
    pub violations: Vec<Violation>,
    /// How often each situation occurred.
    pub situations: BTreeMap<Situation, u64>,
    /// A line for each event, if that was asked for.
    pub trace: Vec<String>,
}

/// Runs a plan. A failed assertion is reported as a violation.
pub fn run(plan: &Plan, keeps_trace: bool) -> Outcome {
    let _silent = SilentPanics::begin();
    let mut world = world::World::new(plan, keeps_trace);
    let panic = catch_unwind(AssertUnwindSafe(|| episodes::Director::play(&mut world))).err();
    let evidence::Evidence { mut violations, situations, .. } = world.env.evidence;
    violations.extend(panic.map(|panic| from_failed_assertion(&*panic)));
    Outcome { violations, situations, trace: world.env.trace.unwrap_or_default() }
}

/// The combined results of several runs.
#[derive(Debug, Default)]
pub struct Totals {
    /// The first violation of each seed that has one.
    pub failed: BTreeMap<u64, Violation>,
    /// How often each situation occurred.
    pub situations: BTreeMap<Situation, u64>,
}

impl Totals {
    /// Runs the plans of these seeds.
    pub fn of(seeds: impl IntoIterator<Item = u64>) -> Totals {
        let mut totals = Totals::default();
        for seed in seeds {
            let Outcome { violations, situations, .. } = run(&Plan::of(seed), false);
            totals.failed.extend(violations.into_iter().next().map(|violation| (seed, violation)));
            for (situation, count) in situations {
                *totals.situations.entry(situation).or_default() += count;
            }
        }
        totals
    }

    /// The names of the situations that no run has reached, without those in which a difference goes unnoticed.
    pub fn unreached(&self) -> Vec<&'static str> {
        let unwanted = [Situation::SkipWithoutWitness, Situation::NeverComparable];
        let wanted = Situation::ALL.iter().filter(|situation| !unwanted.contains(situation));
        let unreached = wanted.filter(|situation| !self.situations.contains_key(situation));
        unreached.map(|situation| situation.name()).collect()
    }
}
