//! `make suite NAME=chaos`: random faults and changes, under load, on the local Kubernetes
//! (docs: design/testing.md, "The operator's simulator").
//!
//! Each round creates a log with two writers, a remote subscriber and a remote worker. It
//! injects faults one or two at a time, and finally checks the log against
//! the acknowledgements. After each fault the log must be Ready within the fault's deadline.

mod faults;
mod history;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

pub use faults::{ActiveFault, DesiredState, Fault};

use crate::Test;
use crate::load::{Load, now_ms};
use crate::remote_clients::RemoteClients;
use crate::synod::{PODS, is_ready};

/// Length of a round: the log remembers the writers' keys for as long.
const ROUND: Duration = Duration::from_secs(600);
/// Permille of faults during which another one begins.
const DOUBLE_FAULT_PERMILLE: u64 = 300;
/// Longest time that a fault lasts, in milliseconds.
const MAX_FAULT_MS: u64 = 20_000;

/// A seeded random number generator.
#[derive(Debug)]
pub struct Rng {
    seed: u64,
    draws: u64,
}

impl Rng {
    /// Creates a generator.
    pub fn new(seed: u64) -> Rng {
        Rng { seed, draws: 0 }
    }

    /// A number below `bound`, which is not 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draws += 1;
        let mut hasher = DefaultHasher::new();
        (self.seed, self.draws).hash(&mut hasher);
        hasher.finish() % bound
    }
}

/// Statistics for one kind of fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct FaultStats {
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
    pub faults: BTreeMap<Fault, FaultStats>,
    /// Number of acknowledged entries.
    pub acknowledged: usize,
    /// Number of rounds.
    pub rounds: u64,
}

/// Runs rounds for a time.
///
/// # Panics
/// If the log is not Ready in time after a fault, or an acknowledged entry is lost, appended twice or out of order,
/// or a remote client ends, or a round's history is not linearizable.
pub fn run(span: Duration, seed: u64) -> Report {
    let (began, mut report) = (Instant::now(), Report::default());
    let mut rng = Rng::new(seed);
    while began.elapsed() < span {
        report.rounds += 1;
        println!("round {}", report.rounds);
        let test = Test::new("chaos");
        test.install_operator();
        test.apply_journal("log", 3, "", &format!(", access: {{grants: [{}]}}", RemoteClients::grant()));
        test.wait_log("log", 3);
        let (clients, load) = (RemoteClients::start(&test), Load::start(&test, &PODS[..2]));
        let recorder = history::Recorder::start(&test);
        let mut round =
            Round { test: &test, load: &load, clients, wanted: DesiredState::initial(&test), began };
        let until = span.min(began.elapsed() + ROUND);
        while began.elapsed() < until {
            round.inject_faults(&mut rng, &mut report);
        }
        load.wait_for_progress(&test);
        recorder.record_probes(&round.clients.probes);
        report.acknowledged += recorder.finish(&test, load, report.rounds);
    }
    report
}

struct Round<'a> {
    test: &'a Test,
    load: &'a Load,
    clients: RemoteClients<'a>,
    wanted: DesiredState,
    began: Instant,
}

impl Round<'_> {
    /// Causes one fault, or two at a time, and waits until the log is Ready again.
    fn inject_faults(&mut self, rng: &mut Rng, report: &mut Report) {
        let from = now_ms();
        let mut active: Vec<(Fault, ActiveFault)> = Vec::new();
        for _ in 0..=u64::from(rng.below(1_000) < DOUBLE_FAULT_PERMILLE) {
            let fault = Fault::ALL[usize::try_from(rng.below(Fault::ALL.len() as u64)).unwrap_or(0)];
            // Wiping two of three disks would lose the quorum permanently.
            if fault == Fault::DiskEmptied && active.iter().any(|(other, _)| *other == fault) {
                continue;
            }
            // One fault may have made the other impossible: there is no kubectl without an API server.
            match fault.begin(self.test, rng, &mut self.wanted) {
                Ok(active_fault) => {
                    self.print_progress(&format!("{} {}", fault.description(), active_fault.victim));
                    active.push((fault, active_fault));
                }
                Err(error) => self.print_progress(&format!("could not {}: {error}", fault.description())),
            }
        }
        if active.iter().any(|(_, active_fault)| active_fault.needs_explicit_end()) {
            std::thread::sleep(Duration::from_millis(1_000 + rng.below(MAX_FAULT_MS)));
        }
        let faults: Vec<Fault> = active.iter().map(|(fault, _)| *fault).collect();
        let stopped = active.iter().filter(|(fault, _)| *fault == Fault::NodeStopped);
        let stopped_nodes: Vec<String> =
            stopped.map(|(_, active_fault)| active_fault.victim.clone()).collect();
        let mut reactions = Vec::new();
        // Undo in reverse order, so that each undo sees the state that its fault left.
        for (fault, mut active_fault) in active.into_iter().rev() {
            reactions.extend(active_fault.reaction.take());
            if let Err(error) = active_fault.end() {
                panic!("{fault:?} cannot be ended: {error}");
            }
        }
        let (ended, bound) =
            (Instant::now(), faults.iter().map(|fault| fault.deadline_seconds()).sum::<u64>().max(30));
        for reaction in reactions {
            let what = format!("a reaction: {reaction:?}");
            self.wait(&what, bound, || reaction.has_happened(self.test, &self.wanted));
        }
        self.wait("the log to be Ready again", bound, || self.is_ready());
        self.load.wait_for_progress(self.test);
        let (took, gap) = (ended.elapsed(), self.load.longest_gap(from, now_ms()));
        self.print_progress(&format!(
            "  Ready after {:.1} s; at most {gap} ms without an append",
            took.as_secs_f64()
        ));
        self.clients.replace_pods_on(&stopped_nodes);
        self.clients.probe();
        for fault in faults {
            let stats = report.faults.entry(fault).or_default();
            stats.times += 1;
            stats.slowest = stats.slowest.max(took);
            stats.longest_gap_ms = stats.longest_gap_ms.max(gap);
        }
    }

    /// Waits, and restarts processes of the control plane that exit meanwhile, as a kubelet would.
    fn wait(&self, what: &str, bound: u64, mut is_done: impl FnMut() -> bool) {
        self.test.wait(what, bound, || {
            if let Err(error) = self.test.local().restart_exited() {
                panic!("the control plane does not start: {error}");
            }
            is_done().then_some(())
        });
    }

    fn is_ready(&self) -> bool {
        self.test.find("paxos", "log").is_some_and(|log| is_ready(&log, self.wanted.replicas))
    }

    fn print_progress(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        println!("{:>3}:{:02}  {text}", seconds / 60, seconds % 60);
    }
}

/// The table of a report.
pub fn table(report: &Report) -> String {
    let mut text = String::from("fault                    times   Ready after   without an append\n");
    for (fault, stats) in &report.faults {
        let name = format!("{fault:?}");
        let (seconds, gap) = (stats.slowest.as_secs_f64(), stats.longest_gap_ms);
        text.push_str(&format!("{name:<24} {:>5} {seconds:>11.1} s {gap:>16} ms\n", stats.times));
    }
    let Report { acknowledged, rounds, .. } = report;
    text.push_str(&format!("{acknowledged} entries acknowledged in {rounds} rounds: 0 lost, 0 twice\n"));
    text
}
