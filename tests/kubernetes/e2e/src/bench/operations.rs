//! Measures how long operations on one log take, and how long no append is acknowledged during them.

use std::time::{Duration, Instant};

use synod_cluster::Cluster;

use super::Measurement;
use crate::Test;
use crate::load::{Load, now_ms};
use crate::nodes::NodeGuard;

const FIVE_PODS: [&str; 5] = ["log-0", "log-1", "log-2", "log-3", "log-4"];
/// How long after a step a write gap is still attributed to it.
const GAP_WINDOW: Duration = Duration::from_secs(2);
/// Leadership transfers per round. One is so short that a single slow sync near it decides its gap.
const TRANSFERS: usize = 5;
/// `replaceLost.after`: how long the operator waits for a lost node before it replaces the member on it.
const LOST_AFTER: Duration = Duration::from_secs(20);

/// Measurements of a step under load: its duration, the longest gap, and the failed requests.
struct Step {
    seconds: Measurement,
    gap: Measurement,
}

impl Step {
    fn new(name: &str, seconds: f64, gap: f64) -> Step {
        Step {
            seconds: Measurement::new(name, "s", seconds),
            gap: Measurement::new(&format!("{name}: longest gap"), "ms", gap),
        }
    }

    fn measure(&mut self, load: &Load, step: impl FnOnce()) {
        let (began, began_ms) = (Instant::now(), now_ms());
        step();
        self.seconds.measured.push(began.elapsed().as_secs_f64());
        // A gap ends only with an acknowledgement.
        std::thread::sleep(GAP_WINDOW);
        #[allow(clippy::cast_precision_loss)]
        self.gap.measured.push(load.longest_gap(began_ms, now_ms()) as f64);
    }
}

/// Transfers leadership of the log `log` to another member.
pub(crate) fn transfer_leader(test: &Test) {
    let leader = test.leader("log");
    let other = FIVE_PODS[..3].iter().find(|pod| **pod != leader).copied().unwrap_or(FIVE_PODS[0]);
    let id = test.members("log").get(other).cloned().unwrap_or_default();
    let arguments = ["synod", "admin", "transfer-leader", "--data-dir", "/data", "--to", &id];
    test.exec(&leader, "synod", &arguments);
    test.wait("another leader", 60, || (test.leader("log") == other).then_some(()));
}

fn restart_all(test: &Test) {
    let before = test.pod_uids(&FIVE_PODS);
    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&FIVE_PODS, &before);
    test.wait_log("log", 5);
}

/// Measures how many seconds a deleted Service is missing.
fn measure_service_recreation(test: &Test) -> f64 {
    let began = Instant::now();
    test.delete_and_wait_recreated("service", "log-peers");
    began.elapsed().as_secs_f64()
}

/// Measures how long it takes to replace a member whose node is lost with its volume: from the end of `LOST_AFTER`, which is
/// counted from the loss, until the log has three voters again.
fn measure_node_replacement(test: &Test) -> f64 {
    let (node, old) = (test.node_of("log-2"), test.members("log").remove("log-2").unwrap_or_default());
    let gone = NodeGuard { test, node: node.clone(), start: Cluster::start_node };
    let began = Instant::now();
    if let Err(error) = test.local().stop_node(&node) {
        panic!("{node} does not stop: {error}");
    }
    test.kubectl(&["delete", "node", &node]);
    test.wait_member_replaced("log-2", &old, 300);
    test.wait_log("log", 3);
    let seconds = began.elapsed().saturating_sub(LOST_AFTER).as_secs_f64();
    gone.restore();
    test.wait_log("log", 3);
    seconds
}

/// Measures each step in `rounds` logs, one after the other, with writers in two of the pods.
///
/// # Panics
/// If a step does not complete, or an acknowledged entry is lost.
pub fn measure(rounds: usize) -> Vec<Measurement> {
    let mut ready = Measurement::new("apply to Ready, 3 members", "s", 20.0);
    let mut grow = Step::new("3 to 5", 30.0, 300.0);
    let mut shrink = Step::new("5 to 3", 20.0, 300.0);
    let mut transfer = Step::new("leadership transfer", 60.0, 50.0);
    let mut roll = Step::new("rolling restart of 5", 120.0, 300.0);
    let mut back = Measurement::new("recreate a deleted Service", "s", 5.0);
    let mut lost = Measurement::new("replace a lost node, after the delay", "s", 120.0);
    let mut failed = Measurement::new("failed requests", "", 0.0);
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        let test = Test::new(&format!("figures-{round}"));
        test.install_operator();
        let began = Instant::now();
        test.apply_journal("log", 3, &format!(", replaceLost: {{after: {}s}}", LOST_AFTER.as_secs()), "");
        test.wait_log("log", 3);
        ready.measured.push(began.elapsed().as_secs_f64());
        let load = Load::start(&test, &FIVE_PODS[..2]);
        (0..TRANSFERS).for_each(|_| transfer.measure(&load, || transfer_leader(&test)));
        grow.measure(&load, || test.scale(5));
        roll.measure(&load, || restart_all(&test));
        back.measured.push(measure_service_recreation(&test));
        shrink.measure(&load, || test.scale(3));
        lost.measured.push(measure_node_replacement(&test));
        let result = load.verify(&test, &FIVE_PODS[..3]);
        result.assert_no_loss();
        #[allow(clippy::cast_precision_loss)]
        failed.measured.push((result.rejected + result.unknown) as f64);
    }
    let steps = [grow, shrink, roll, transfer].into_iter().flat_map(|step| [step.seconds, step.gap]);
    std::iter::once(ready).chain(steps).chain([back, lost, failed]).collect()
}
