//! `make chaos`: faults and changes by chance, under load, on the local Kubernetes (docs: operator.md, "How it is
//! tested").
//!
//! A round is one log of its own: formed, written to by two writers, hit by one fault after the other, often by two at
//! a time, and compared with what was acknowledged. After each fault the log must be Ready within the fault's bound.

mod faults;
mod history;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

pub use faults::{Fault, Ongoing, Wanted};

use crate::Test;
use crate::load::{Load, now_ms};
use crate::synod::condition;

/// Length of a round: the log remembers the writers' keys for as long.
const ROUND: Duration = Duration::from_secs(600);
/// Permille of faults during which another one begins.
const PAIRS: u64 = 300;
/// Longest time that a fault lasts, in milliseconds.
const LASTS: u64 = 20_000;

/// Numbers that follow from a seed.
#[derive(Debug)]
pub struct Dice {
    seed: u64,
    thrown: u64,
}

impl Dice {
    /// The numbers of this seed.
    pub fn new(seed: u64) -> Dice {
        Dice { seed, thrown: 0 }
    }

    /// A number below `bound`, which is not 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.thrown += 1;
        let mut hasher = DefaultHasher::new();
        (self.seed, self.thrown).hash(&mut hasher);
        hasher.finish() % bound
    }
}

/// What one kind of fault has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// How many times it happened.
    pub times: u64,
    /// The longest time until the log was Ready again.
    pub slowest: Duration,
    /// The longest time without an acknowledgement, in milliseconds.
    pub longest_gap_ms: u64,
}

/// The results of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// By fault.
    pub faults: BTreeMap<Fault, Tally>,
    /// Number of acknowledged entries.
    pub acknowledged: usize,
    /// Number of rounds.
    pub rounds: u64,
}

/// Runs rounds for a time.
///
/// # Panics
/// If the log is not Ready in time after a fault, or an acknowledged entry is lost, appended twice or out of order,
/// or a round's history is not linearizable.
pub fn run(span: Duration, seed: u64) -> Report {
    let (began, mut report) = (Instant::now(), Report::default());
    let mut dice = Dice::new(seed);
    while began.elapsed() < span {
        report.rounds += 1;
        println!("round {}", report.rounds);
        let test = Test::new("chaos");
        let load = Load::on_three(&test, "");
        let recorder = history::Recorder::start(&test);
        let mut round = Round { test: &test, load: &load, wanted: Wanted::at_first(&test), began };
        let until = span.min(began.elapsed() + ROUND);
        while began.elapsed() < until {
            round.trouble(&mut dice, &mut report);
        }
        load.goes_on(&test);
        report.acknowledged += recorder.finish(&test, load, report.rounds);
    }
    report
}

struct Round<'a> {
    test: &'a Test,
    load: &'a Load,
    wanted: Wanted,
    began: Instant,
}

impl Round<'_> {
    /// Causes one fault, or two at a time, and waits until the log is Ready again.
    fn trouble(&mut self, dice: &mut Dice, report: &mut Report) {
        let from = now_ms();
        let mut under_way: Vec<(Fault, Ongoing)> = Vec::new();
        for _ in 0..=u64::from(dice.below(1_000) < PAIRS) {
            let fault = Fault::ALL[usize::try_from(dice.below(Fault::ALL.len() as u64)).unwrap_or(0)];
            // Two of three disks at once are a quorum, and nothing can bring that back.
            if fault == Fault::DiskEmptied && under_way.iter().any(|(other, _)| *other == fault) {
                continue;
            }
            // One fault may have made the other impossible: there is no kubectl without an API server.
            match fault.begin(self.test, dice, &mut self.wanted) {
                Ok(ongoing) => {
                    self.say(&format!("{} {}", fault.says(), ongoing.victim));
                    under_way.push((fault, ongoing));
                }
                Err(error) => self.say(&format!("could not {}: {error}", fault.says())),
            }
        }
        if under_way.iter().any(|(_, ongoing)| ongoing.lasts()) {
            std::thread::sleep(Duration::from_millis(1_000 + dice.below(LASTS)));
        }
        let faults: Vec<Fault> = under_way.iter().map(|(fault, _)| *fault).collect();
        let mut reactions = Vec::new();
        // In the opposite order, so that each finds what it began with.
        for (fault, mut ongoing) in under_way.into_iter().rev() {
            reactions.extend(ongoing.reaction.take());
            if let Err(error) = ongoing.end() {
                panic!("{fault:?} cannot be ended: {error}");
            }
        }
        let (ended, bound) = (Instant::now(), faults.iter().map(|fault| fault.bound()).sum::<u64>().max(30));
        for reaction in reactions {
            let what = format!("a reaction: {reaction:?}");
            self.wait(&what, bound, || reaction.is_seen(self.test, &self.wanted));
        }
        self.wait("the log to be Ready again", bound, || self.is_ready());
        self.load.goes_on(self.test);
        let (took, gap) = (ended.elapsed(), self.load.longest_gap(from, now_ms()));
        self.say(&format!("  Ready after {:.1} s; at most {gap} ms without an append", took.as_secs_f64()));
        for fault in faults {
            let tally = report.faults.entry(fault).or_default();
            tally.times += 1;
            tally.slowest = tally.slowest.max(took);
            tally.longest_gap_ms = tally.longest_gap_ms.max(gap);
        }
    }

    /// Waits, and restarts processes of the control plane that exit meanwhile, as a kubelet would.
    fn wait(&self, what: &str, bound: u64, mut is_so: impl FnMut() -> bool) {
        self.test.wait(what, bound, || {
            if let Err(error) = self.test.cluster.restart_ended() {
                panic!("the control plane does not start: {error}");
            }
            is_so().then_some(())
        });
    }

    fn is_ready(&self) -> bool {
        let Ok(text) = self.test.try_kubectl(&["get", "paxos", "log", "-o", "json"]) else { return false };
        let Ok(log) = serde_json::from_str::<serde_json::Value>(&text) else { return false };
        let current = log["status"]["observedGeneration"] == log["metadata"]["generation"];
        let is_ready = condition(&log, "Ready").is_some_and(|c| c["status"] == "True");
        current && is_ready && log["status"]["voters"] == self.wanted.replicas
    }

    fn say(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        println!("{:>3}:{:02}  {text}", seconds / 60, seconds % 60);
    }
}

/// The table of a report.
pub fn table(report: &Report) -> String {
    let mut text = String::from("fault                    times   Ready after   without an append\n");
    for (fault, tally) in &report.faults {
        let name = format!("{fault:?}");
        let (seconds, gap) = (tally.slowest.as_secs_f64(), tally.longest_gap_ms);
        text.push_str(&format!("{name:<24} {:>5} {seconds:>11.1} s {gap:>16} ms\n", tally.times));
    }
    let Report { acknowledged, rounds, .. } = report;
    text.push_str(&format!("{acknowledged} entries acknowledged in {rounds} rounds: 0 lost, 0 twice\n"));
    text
}
