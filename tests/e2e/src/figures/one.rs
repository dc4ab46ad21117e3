//! Measures how long operations on one log take, and how long no append is acknowledged during them.

use std::time::{Duration, Instant};

use synod_cluster::Cluster;

use super::Figure;
use crate::Test;
use crate::load::{Load, now_ms};
use crate::nodes::Gone;

const FIVE: [&str; 5] = ["log-0", "log-1", "log-2", "log-3", "log-4"];
/// Time after a short step in which its gap is looked for.
const AFTERWARDS: Duration = Duration::from_secs(2);
/// Hand-overs in each round. One is so short that a single slow sync near it decides its gap.
const HAND_OVERS: usize = 5;
/// `replaceLost.after`: how long the operator waits for a lost node before it replaces the member on it.
const LOST_AFTER: Duration = Duration::from_secs(20);

/// Measurements of a step under load: its duration, the longest gap, and the failed calls.
struct Step {
    seconds: Figure,
    gap: Figure,
}

impl Step {
    fn new(name: &str, seconds: f64, gap: f64) -> Step {
        Step {
            seconds: Figure::new(name, "s", seconds),
            gap: Figure::new(&format!("{name}: longest gap"), "ms", gap),
        }
    }

    fn take(&mut self, load: &Load, step: impl FnOnce()) {
        let (began, began_ms) = (Instant::now(), now_ms());
        step();
        self.seconds.measured.push(began.elapsed().as_secs_f64());
        // A gap ends only with an acknowledgement.
        std::thread::sleep(AFTERWARDS);
        #[allow(clippy::cast_precision_loss)]
        self.gap.measured.push(load.longest_gap(began_ms, now_ms()) as f64);
    }
}

fn scale(test: &Test, voters: u64) {
    test.kubectl(&["scale", "paxos/log", &format!("--replicas={voters}")]);
    test.wait_log("log", voters);
}

/// Lets another member lead the log `log`.
pub(crate) fn hand_over(test: &Test) {
    let leader = test.leader("log");
    let other = FIVE[..3].iter().find(|pod| **pod != leader).copied().unwrap_or(FIVE[0]);
    let id = test.members("log").get(other).cloned().unwrap_or_default();
    let arguments = ["synod-sidecar", "admin", "transfer-leader", "--data-dir", "/data", "--to", &id];
    test.exec(&leader, "synod", &arguments);
    test.wait("another leader", 60, || (test.leader("log") == other).then_some(()));
}

fn restart_all(test: &Test) {
    let before = test.pod_uids(&FIVE);
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&FIVE, &before);
    test.wait_log("log", 5);
}

/// Measures how many seconds a deleted Service is missing.
fn lose_a_service(test: &Test) -> f64 {
    let began = Instant::now();
    test.delete_for_another("service", "log-peers");
    began.elapsed().as_secs_f64()
}

/// Measures how long it takes to replace a member whose node is lost with its volume: from the end of `LOST_AFTER`, which is
/// counted from the loss, until the log has three voters again.
fn lose_a_node(test: &Test) -> f64 {
    let (node, old) = (test.node_of("log-2"), test.members("log").remove("log-2").unwrap_or_default());
    let gone = Gone { test, node: node.clone(), start: Cluster::node_start };
    let began = Instant::now();
    if let Err(error) = test.cluster.node_stop(&node) {
        panic!("{node} does not stop: {error}");
    }
    test.kubectl(&["delete", "node", &node]);
    test.wait_another_member("log-2", &old, 300);
    test.wait_log("log", 3);
    let seconds = began.elapsed().saturating_sub(LOST_AFTER).as_secs_f64();
    gone.comes_back();
    test.wait_log("log", 3);
    seconds
}

/// Measures each step in `rounds` logs, one after the other, with writers in two of the pods.
///
/// # Panics
/// If a step does not complete, or an acknowledged entry is lost.
pub fn measure(rounds: usize) -> Vec<Figure> {
    let mut ready = Figure::new("apply of three to Ready", "s", 20.0);
    let mut grow = Step::new("3 to 5", 30.0, 300.0);
    let mut shrink = Step::new("5 to 3", 20.0, 300.0);
    let mut hand = Step::new("planned hand-over", 60.0, 50.0);
    let mut roll = Step::new("rolling restart of 5", 120.0, 300.0);
    let mut back = Figure::new("a deleted Service is back", "s", 5.0);
    let mut lost = Figure::new("a lost node is replaced, once it may be", "s", 120.0);
    let mut failed = Figure::new("calls that failed", "", 0.0);
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        let test = Test::new(&format!("figures-{round}"));
        test.install_operator();
        let began = Instant::now();
        test.apply_journal("log", 3, &format!(", replaceLost: {{after: {}s}}", LOST_AFTER.as_secs()), "");
        test.wait_log("log", 3);
        ready.measured.push(began.elapsed().as_secs_f64());
        let load = Load::start(&test, &FIVE[..2]);
        (0..HAND_OVERS).for_each(|_| hand.take(&load, || hand_over(&test)));
        grow.take(&load, || scale(&test, 5));
        roll.take(&load, || restart_all(&test));
        back.measured.push(lose_a_service(&test));
        shrink.take(&load, || scale(&test, 3));
        lost.measured.push(lose_a_node(&test));
        let judged = load.judge(&test, &FIVE[..3]);
        judged.nothing_was_lost();
        #[allow(clippy::cast_precision_loss)]
        failed.measured.push((judged.refused + judged.unknown) as f64);
    }
    let steps = [grow, shrink, roll, hand].into_iter().flat_map(|step| [step.seconds, step.gap]);
    std::iter::once(ready).chain(steps).chain([back, lost, failed]).collect()
}
