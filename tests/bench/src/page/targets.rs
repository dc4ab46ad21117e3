//! The performance targets, compared with the results.

use crate::compare::table::{median, ratios, spread};
use crate::report::{ClientMode, Measurement, Report, System};
use serde_json::Value;

/// A target's bound.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// One figure with its target.
struct Target {
    work: &'static str,
    metric: &'static str,
    target_bound: Bound,
    /// One value for each round; none where it was not measured.
    values: Vec<f64>,
}

type By = (System, ClientMode);

const ETCD: By = (System::Etcd, ClientMode::Calls);
const NATS: By = (System::Nats, ClientMode::Calls);
const CALLS: By = (System::Synod, ClientMode::Calls);
const SDK: By = (System::Synod, ClientMode::Shared);
const LEASES: By = (System::Synod, ClientMode::Leases);

fn rate(measurement: &Measurement) -> f64 {
    measurement.per_second
}

fn p99(measurement: &Measurement) -> f64 {
    measurement.latency(0.99)
}

struct Measured<'a>(&'a Report);

impl Measured<'_> {
    fn ratios(&self, work: &str, ours: By, theirs: By, value: fn(&Measurement) -> f64) -> Vec<f64> {
        ratios(&self.0.of(work, ours.0, ours.1), &self.0.of(work, theirs.0, theirs.1), value)
    }

    fn per_round(&self, work: &str, by: By, value: impl Fn(&Measurement) -> f64) -> Vec<f64> {
        self.0.of(work, by.0, by.1).into_iter().map(value).collect()
    }

    /// Results of another command, selected by JSON pointers.
    fn other_results(&self, name: &str, pointers: &[&str]) -> Vec<f64> {
        let results = self.0.others.get(name);
        pointers.iter().filter_map(|pointer| results?.pointer(pointer).and_then(Value::as_f64)).collect()
    }

    /// Entries a second of the batched appends, as a multiple of etcd's fastest workload.
    fn batched_speedup(&self, work: &str) -> Vec<f64> {
        let etcd = self.0.results.iter().filter(|measurement| measurement.system == System::Etcd);
        let appends =
            etcd.filter(|measurement| measurement.work.starts_with("append") && measurement.rate.is_none());
        let best = appends.map(rate).fold(0.0, f64::max);
        self.per_round(work, SDK, rate).into_iter().map(|ours| ours / best).collect()
    }

    /// The part of its rate that a writer loses to 100 subscribers, in percent.
    fn rate_loss_percent(&self) -> Vec<f64> {
        let rates = self.other_results("fan-out", &["/0/appended_per_second", "/2/appended_per_second"]);
        rates.windows(2).map(|pair| (1.0 - pair[1] / pair[0]) * 100.0).collect()
    }
}

fn append_targets(measured: &Measured<'_>) -> Vec<Target> {
    use Bound::{AtLeast, AtMost};
    let times = |work: &'static str, metric, target_bound, ours, theirs, value| {
        let values = measured.ratios(work, ours, theirs, value);
        Target { work, metric, target_bound, values }
    };
    let [one, some, many, most] =
        ["append, 1 client", "append, 64 clients", "append, 256 clients", "append, 1000 clients"];
    let batched = "append, 16 clients, 100 entries a call";
    vec![
        times(one, "calls, times etcd", AtLeast(2.0), CALLS, ETCD, rate),
        times(one, "calls, times NATS", AtLeast(1.8), CALLS, NATS, rate),
        Target {
            work: one,
            metric: "p50 in durable writes of the disk",
            target_bound: AtMost(2.5),
            values: measured
                .per_round(one, CALLS, |measurement| measurement.latency(0.5) / measurement.durable_write_ms),
        },
        times(some, "calls, times etcd", AtLeast(3.0), CALLS, ETCD, rate),
        times(many, "calls, times etcd", AtLeast(4.0), CALLS, ETCD, rate),
        times(most, "calls, times etcd", AtLeast(3.0), CALLS, ETCD, rate),
        times(many, "calls, p99 in times of etcd's", AtMost(0.33), CALLS, ETCD, p99),
        times(many, "SDK, times etcd", AtLeast(9.0), SDK, ETCD, rate),
        times(most, "SDK, times etcd", AtLeast(10.0), SDK, ETCD, rate),
        times(many, "SDK, p99 in times of etcd's", AtMost(0.2), SDK, ETCD, p99),
        times(most, "SDK, p99 in times of etcd's", AtMost(0.2), SDK, ETCD, p99),
        Target {
            work: batched,
            metric: "entries a second",
            target_bound: AtLeast(500_000.0),
            values: measured.per_round(batched, SDK, rate),
        },
        Target {
            work: batched,
            metric: "times etcd's best workload",
            target_bound: AtLeast(10.0),
            values: measured.batched_speedup(batched),
        },
    ]
}

fn all_targets(report: &Report) -> Vec<Target> {
    use Bound::{AtLeast, AtMost};
    let measured = Measured(report);
    let times = |work: &'static str, metric, target_bound, ours| {
        let values = measured.ratios(work, ours, ETCD, rate);
        Target { work, metric, target_bound, values }
    };
    let other = |work, metric, target_bound, name, pointers: &[&str]| {
        let values = measured.other_results(name, pointers);
        Target { work, metric, target_bound, values }
    };
    let written = |work, by, target_bound| {
        let values = measured.per_round(work, by, |measurement| measurement.written);
        Target { work, metric: "bytes written for each of payload", target_bound, values }
    };
    let [read, reads, local] =
        ["linearizable read, 1 client", "linearizable read, 256 clients", "local read, 256 clients"];
    let at = "append at a follower, 1 client";
    let followers = report.of(at, CALLS.0, CALLS.1);
    // Results of two runs cannot be compared: the machine may have been busy in one of them.
    let is_one_run = report.runs.get(at) == report.runs.get("append, 1 client");
    let leaders = if is_one_run { report.of("append, 1 client", CALLS.0, CALLS.1) } else { Vec::new() };
    let mut targets = append_targets(&measured);
    targets.extend([
        times(read, "times etcd", AtLeast(2.0), CALLS),
        times(reads, "times etcd", AtLeast(3.5), CALLS),
        times(reads, "leases, times etcd", AtLeast(4.5), LEASES),
        times(local, "times etcd", AtLeast(3.0), CALLS),
        written("append, 1 client", CALLS, AtMost(50.0)),
        written("append, 256 clients", SDK, AtMost(2.5)),
        other("leader killed", "times", AtLeast(100.0), "fail-over", &["/kills"]),
        other("leader killed", "median ms without a response", AtMost(150.0), "fail-over", &["/median_ms"]),
        other("leader killed", "p99 ms without a response", AtMost(300.0), "fail-over", &["/p99_ms"]),
        Target {
            work: at,
            metric: "p50 in times of the leader's",
            target_bound: AtMost(1.25),
            values: ratios(&followers, &leaders, |measurement| measurement.latency(0.5)),
        },
        Target {
            work: "100 subscribers",
            metric: "percent of its rate that the writer loses",
            target_bound: AtMost(10.0),
            values: measured.rate_loss_percent(),
        },
        other(
            "100 subscribers",
            "seconds that the last is behind",
            AtMost(1.0),
            "fan-out",
            &["/2/last_reader_behind_s"],
        ),
        other("start of a long log", "entries", AtLeast(10_000_000.0), "start", &["/memory/entries"]),
        other(
            "start of a long log",
            "seconds to the first append",
            AtMost(2.0),
            "start",
            &[
                "/rounds/0/cluster_seconds",
                "/rounds/1/cluster_seconds",
                "/rounds/2/cluster_seconds",
                "/rounds/3/cluster_seconds",
                "/rounds/4/cluster_seconds",
            ],
        ),
    ]);
    targets
}

/// The table of all targets, in Markdown.
pub(super) fn table(report: &Report) -> String {
    let mut rows = "| work | figure | target | measured | |\n|---|---|---|---|---|\n".to_owned();
    for Target { work, metric, target_bound, values } in all_targets(report) {
        let middle = median(values.clone());
        let digits = if middle >= 100.0 { 0 } else { 2 };
        let (bound, met) = match target_bound {
            Bound::AtLeast(least) => (format!("≥ {least}"), middle >= least),
            Bound::AtMost(most) => (format!("≤ {most}"), middle <= most),
        };
        let (measured, verdict) = match (values.len(), met) {
            (0, _) => (super::merge::NOT_MEASURED.to_owned(), ""),
            (1, met) => (format!("{middle:.digits$}"), if met { "met" } else { "**missed**" }),
            (_, met) => (spread(&values, digits), if met { "met" } else { "**missed**" }),
        };
        rows.push_str(&format!("| {work} | {metric} | {bound} | {measured} | {verdict} |\n"));
    }
    rows
}
