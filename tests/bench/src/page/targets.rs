//! The performance targets, compared with the results.

use crate::compare::table::ratios;
use crate::compare::workloads::WORKLOADS;
use crate::figure::Bound::{self, AtLeast, AtMost};
use crate::figure::Figure;
use crate::report::{ClientMode, Measurement, Part, Report, System};
use crate::scale::{Dimension, Point, measurement_name};
use serde_json::Value;

type By = (System, ClientMode);
type Metric = fn(&Measurement) -> f64;

const ETCD: By = (System::Etcd, ClientMode::Calls);
const NATS: By = (System::Nats, ClientMode::Calls);
const NATS_ASYNC: By = (System::Nats, ClientMode::Shared);
const POSTGRES: By = (System::Postgres, ClientMode::Calls);
const CALLS: By = (System::Synod, ClientMode::Calls);
const SDK: By = (System::Synod, ClientMode::Shared);
const LEASES: By = (System::Synod, ClientMode::Leases);

const RATE: Metric = |measurement| measurement.per_second;
const P50: Metric = |measurement| measurement.latency(0.5);
const P99: Metric = |measurement| measurement.latency(0.99);

const ONE: &str = "append, 1 client";
const MANY: &str = "append, 256 clients";
const MOST: &str = "append, 1000 clients";
const FOLLOWER: &str = "append at a follower, 1 client";

struct Targets<'a> {
    report: &'a Report,
    figures: Vec<Figure>,
}

impl Targets<'_> {
    fn add(&mut self, work: &str, name: &str, bound: Bound, values: Vec<f64>) {
        self.figures.push(Figure::new(work, name, Some(bound), values));
    }

    /// Adds the ratio of two results of the same round.
    fn ratio(&mut self, work: &str, name: &str, bound: Bound, ours: By, theirs: By, metric: Metric) {
        let [ours, theirs] = [ours, theirs].map(|by| self.report.of(work, by.0, by.1));
        self.add(work, name, bound, ratios(&ours, &theirs, metric));
    }

    fn value(&mut self, work: &str, name: &str, bound: Bound, by: By, metric: Metric) {
        self.add(work, name, bound, self.report.of(work, by.0, by.1).into_iter().map(metric).collect());
    }

    fn appends(&mut self) {
        self.ratio(ONE, "calls, times etcd", AtLeast(2.0), CALLS, ETCD, RATE);
        self.ratio(ONE, "SDK, times etcd", AtLeast(2.3), SDK, ETCD, RATE);
        self.ratio(ONE, "SDK, times PostgreSQL", AtLeast(1.0), SDK, POSTGRES, RATE);
        self.ratio(FOLLOWER, "calls, times etcd", AtLeast(1.9), CALLS, ETCD, RATE);
        for work in [MANY, MOST] {
            self.ratio(work, "calls, times etcd", AtLeast(3.3), CALLS, ETCD, RATE);
            self.ratio(work, "SDK, times etcd", AtLeast(10.0), SDK, ETCD, RATE);
            self.ratio(work, "SDK, p99 in times of etcd's", AtMost(0.2), SDK, ETCD, P99);
        }
        for (work, by, most) in [(ONE, CALLS, 50.0), (FOLLOWER, CALLS, 50.0), (MANY, SDK, 3.0)] {
            self.value(work, "bytes written per payload byte", AtMost(most), by, |one| one.written);
        }
    }

    fn reads(&mut self) {
        self.ratio("linearizable read, 1 client", "SDK, times etcd", AtLeast(2.0), SDK, ETCD, RATE);
        self.ratio("linearizable read, 256 clients", "SDK, times etcd", AtLeast(5.0), SDK, ETCD, RATE);
        self.ratio("local read, 256 clients", "SDK, times etcd", AtLeast(3.0), SDK, ETCD, RATE);
        let name = "p50 with leases, in times of that without";
        self.ratio("read after a write, at a follower", name, AtMost(1.0), LEASES, SDK, P50);
        for work in ["delivery at the leader", "delivery at a follower"] {
            self.value(work, "p50 in times of the append's", AtMost(1.5), SDK, Measurement::p50_in_appends);
            self.ratio(work, "p50 in times of an etcd watch's", AtMost(1.0), SDK, ETCD, P50);
            self.ratio(work, "p50 in times of a JetStream consumer's", AtMost(1.0), SDK, NATS, P50);
        }
    }

    fn beside_nats(&mut self) {
        for work in WORKLOADS.iter().filter(|work| work.part == Part::Large) {
            let [ours, sync, pipelined] =
                [SDK, NATS, NATS_ASYNC].map(|by| self.report.of(work.name, by.0, by.1));
            let both = ratios(&ours, &sync, RATE).into_iter().zip(ratios(&ours, &pipelined, RATE));
            let values = both.map(|(one, other)| one.min(other)).collect();
            self.add(work.name, "SDK, times the faster way of NATS", AtLeast(1.5), values);
        }
        for work in WORKLOADS.iter().filter(|work| work.part == Part::Languages) {
            self.ratio(work.name, "times the NATS client", AtLeast(1.0), SDK, NATS, RATE);
        }
    }

    fn others(&mut self) -> anyhow::Result<()> {
        let fan_out: Vec<Figure> = self.report.other("fan-out")?;
        self.figures.extend(fan_out.into_iter().filter(|figure| figure.target.is_some()));
        let gaps: Value = self.report.other("fail-over")?;
        for (name, field, most) in [("median", "median_ms", 150.0), ("p99", "p99_ms", 300.0)] {
            let name = format!("{name} ms without a response");
            self.add("leader killed", &name, AtMost(most), gaps[field].as_f64().into_iter().collect());
        }
        let lengths: Vec<Point> = self.report.other(&measurement_name(Dimension::Entries))?;
        let starts = lengths.iter().filter(|point| point.at >= 1e7).filter_map(|point| point.cluster_start_s);
        self.add(
            "start with 10,000,000 entries",
            "seconds to the first append",
            AtMost(2.0),
            starts.collect(),
        );
        Ok(())
    }
}

/// All targets, with the values that the report has.
pub(super) fn all(report: &Report) -> anyhow::Result<Vec<Figure>> {
    let mut targets = Targets { report, figures: Vec::new() };
    targets.appends();
    targets.reads();
    targets.beside_nats();
    targets.others()?;
    Ok(targets.figures)
}
