//! A simulation of locks and schedules. It runs the real state machine and the leader's decisions on ticks, beside a plain
//! model, with one wall clock of three that is wrong and jumps.
//!
//! Consensus is one sequence of chosen values here, to which proposals are added late, in any order, twice or never.

mod locks;
mod ticks;

use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::due::{self, ClockReading};
use synod_log::state_machine::Effect;
use synod_log::value::{Command, Entry, Fields, Operation, Origin, Value};
use synod_log::{
    ApplyError, Ballot, ClusterId, Genesis, Incarnation, MemberId, Reply, RequestId, SystemState, Time,
};
use synod_sim::random::Random;

const SECOND: u64 = 1_000_000;
const STEPS: usize = 600;
const VOTERS: usize = 3;

type Coverage = BTreeSet<&'static str>;

struct Log {
    random: Random,
    state: SystemState,
    /// The true time, in microseconds.
    now: u64,
    last_batch: u64,
    /// The error of the first voter's wall clock.
    skew: i64,
    leader: usize,
    coverage: Coverage,
}

impl Log {
    fn new(seed: u64) -> Log {
        let genesis = Genesis::new(ClusterId([1; 16]), [(MemberId(1), "log-0".to_owned())].into());
        let (random, state, now) = (Random::new(seed), SystemState::new(&genesis), 1_800_000_000 * SECOND);
        Log { random, state, now, last_batch: now, skew: 0, leader: 0, coverage: Coverage::new() }
    }

    fn wall(&self, voter: usize) -> Time {
        Time(self.now.saturating_add_signed(if voter == 0 { self.skew } else { 0 }))
    }

    fn pick(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    /// Lets up to `longest` microseconds pass, in which the clock may jump, or a leader start from a snapshot.
    fn pass_time(&mut self, longest: u64) {
        self.now += self.random.below(longest);
        if self.random.chance(20) {
            self.skew = self.random.below(7_200 * SECOND).cast_signed() - (3_600 * SECOND).cast_signed();
        }
        if self.random.chance(20) {
            self.leader = self.pick(VOTERS);
            assert_eq!(SystemState::decode(self.state.encode()).unwrap(), self.state);
        }
    }

    /// Takes any of the proposals in flight, unless it is lost. It may stay in flight, too.
    fn deliver<T: Clone>(&mut self, in_flight: &mut Vec<T>) -> Option<T> {
        let position = self.pick(in_flight.len());
        let proposal = in_flight.get(position)?.clone();
        if self.random.chance(900) {
            in_flight.remove(position);
        }
        self.random.chance(950).then_some(proposal)
    }

    fn apply(&mut self, mut operation: Operation) -> (Result<Reply, ApplyError>, Vec<Entry>) {
        let reports = || Vec::from_iter((0..VOTERS).map(|voter| self.wall(voter)));
        if operation.needs_clock() {
            let reached = due::majority_time(reports(), VOTERS).unwrap();
            operation.resolve_times(ClockReading {
                reached,
                delay_start: due::delay_start(reports(), VOTERS).unwrap(),
            });
        }
        let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
        let value = Value::Batch {
            ballot: Ballot { round: 1, member: MemberId(1) },
            advance: Duration::from_micros(self.now - std::mem::replace(&mut self.last_batch, self.now)),
            fields: Fields::with_time(Some(self.wall(self.leader))),
            commands: vec![Command { origin, operation }],
        };
        match self.state.apply(self.state.applied().next(), &value.encode()).unwrap() {
            Effect::Batch { entries, mut commands, .. } => (commands.remove(0).result, entries),
            other => panic!("{other:?}"),
        }
    }
}

/// Runs the seeds, which must reach each of `cases` together.
fn simulate(seeds: u64, run: fn(Log) -> Coverage, cases: &[&str]) {
    crate::mutant_switch::enable();
    let run = |seed| {
        std::panic::catch_unwind(|| run(Log::new(seed))).unwrap_or_else(|_| panic!("seed {seed} fails"))
    };
    let reached: Coverage = (1..=seeds).flat_map(run).collect();
    assert_eq!(cases.iter().find(|case| !reached.contains(*case)), None);
}
