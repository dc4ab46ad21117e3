//! Measures the operator's cost for many stable PaxosClusters with a real API server. Their pods require a
//! node that does not exist.

use std::fs;
use std::time::{Duration, Instant};

use super::Measurement;
use crate::requests::Requests;
use crate::synod::SYSTEM;
use crate::{OrPanic, Test};

/// Time for which the stable operator is observed.
const WINDOW: Duration = Duration::from_secs(60);
/// Requests per second below which the operator has finished its work.
const IDLE_RATE: f64 = 20.0;
/// Time until the operator is idle: its reconcile interval has reached the maximum, and the progress deadline has passed.
const SETTLE_TIME: Duration = Duration::from_secs(720);
/// Clock ticks per second in which Linux counts the processor time of processes.
const CLOCK_TICKS_PER_SECOND: f64 = 100.0;

/// Processor time that a process has used, in seconds.
fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // After the name, which may contain spaces: user and system time are fields 12 and 13.
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let ticks = |at: usize| fields.get(at).and_then(|field| field.parse::<f64>().ok()).unwrap_or_default();
    (ticks(11) + ticks(12)) / CLOCK_TICKS_PER_SECOND
}

/// Resident memory of a process in MiB.
fn resident_mib(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.split_whitespace().next().and_then(|kib| kib.parse::<f64>().ok()).unwrap_or_default() / 1024.0
}

fn operator_pid(test: &Test) -> u32 {
    let pod = test.operator_pods().pop().unwrap_or_default();
    test.local().container(SYSTEM, &pod, "operator").or_panic().pid
}

fn manifest(number: usize, image: &str) -> String {
    format!(
        "---\n{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: log{number}}}, spec: {{replicas: 3, \
         storage: {{size: 64Mi}}, template: {{spec: {{nodeSelector: {{no: such-node}}, containers: [{{name: journal, \
         image: \"{image}\", args: [run]}}]}}}}}}}}\n"
    )
}

/// Measures with this number of PaxosClusters.
///
/// # Panics
/// If their StatefulSets are not created, or the operator does not become stable, within half an hour.
pub fn measure(clusters: usize) -> Vec<Measurement> {
    let test = Test::new("many");
    test.install_operator();
    let requests = Requests::all(&test);
    let image = test.image("journal");
    for first in (0..clusters).step_by(50) {
        let batch = first..clusters.min(first + 50);
        test.apply(&batch.map(|number| manifest(number, &image)).collect::<String>());
        eprintln!("{first} of {clusters} applied");
    }
    test.wait("every StatefulSet", 1_800, || {
        std::thread::sleep(Duration::from_secs(5));
        let sets = test.kubectl(&["get", "statefulsets", "-o", "name"]).lines().count();
        (sets == clusters).then_some(())
    });
    test.wait("the operator to finish", 1_800, || {
        let before = requests.total();
        std::thread::sleep(Duration::from_secs(20));
        let rate = (requests.total() - before) / 20.0;
        eprintln!("{rate:.1} requests a second");
        (rate < IDLE_RATE).then_some(())
    });
    eprintln!("measuring in {} minutes, when the operator is idle", SETTLE_TIME.as_secs() / 60);
    std::thread::sleep(SETTLE_TIME);
    let pid = operator_pid(&test);
    let (began, requested, used) = (Instant::now(), requests.total(), cpu_seconds(pid));
    std::thread::sleep(WINDOW);
    let seconds = began.elapsed().as_secs_f64();
    let one = |name: &str, unit, most, measured| Measurement {
        measured: vec![measured],
        ..Measurement::new(name, unit, most)
    };
    let name = |what: &str| format!("{clusters} idle: {what}");
    vec![
        one(&name("memory"), "MiB", 128.0, resident_mib(pid)),
        one(&name("CPU, of one core"), "%", 2.0, (cpu_seconds(pid) - used) / seconds * 100.0),
        one(&name("API requests a second"), "/s", 5.0, (requests.total() - requested) / seconds),
    ]
}
