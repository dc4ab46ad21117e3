//! The results, as the report stores them.

use super::Sizes;
use super::plan::System;
use super::timeline::Timeline;
use crate::report::{Report, Run};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The name of these results in the report.
const NAME: &str = "applications";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Results {
    /// By the id of the workload.
    pub(crate) rows: BTreeMap<String, Row>,
}

/// All rounds of one workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) run: Run,
    pub(crate) sizes: Sizes,
    /// The systems, with their versions.
    pub(crate) versions: Vec<String>,
    /// False if Kafka's warm-up ended at its time limit.
    pub(crate) is_kafka_warm: bool,
    pub(crate) kafka_warm_up_seconds: u64,
    /// Whether the kernel divided the CPU among sessions, which favours PostgreSQL.
    pub(crate) has_autogroups: bool,
    pub(crate) probes: Vec<Probe>,
    pub(crate) measurements: Vec<Measurement>,
    /// The turns that were sampled, after the rounds.
    pub(crate) sampled: Vec<SampledTurn>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SampledTurn {
    pub(crate) turn: Measurement,
    pub(crate) stages: Vec<StageTime>,
}

/// The CPU time of a stage for one operation, in microseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StageTime {
    pub(super) stage: String,
    pub(super) leader_us: f64,
    pub(super) follower_us: f64,
}

/// The disk and the network at the start of a round.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) sync_ms: f64,
    pub(crate) round_trip_ms: f64,
}

/// What a load program prints.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LoadResult {
    /// Commands, loads or entries.
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// Includes those of the warm-up.
    pub(crate) operations: u64,
    /// The mean number of entries that a load returned.
    #[serde(default)]
    pub(crate) stream_length: f64,
    #[serde(default)]
    pub(crate) timeline: Timeline,
}

/// One turn of one system.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) system: System,
    pub(crate) round: usize,
    pub(crate) tuning: String,
    /// The measured time, unless the load is a scan.
    pub(crate) seconds: f64,
    pub(crate) load: LoadResult,
    /// CPU time for an operation, including the load program's preparations.
    pub(crate) client_us: f64,
    pub(crate) servers_us: f64,
    /// The same for each server. Synod's leader and PostgreSQL's primary are the first.
    #[serde(default)]
    pub(crate) each_server_us: Vec<f64>,
    /// The largest resident memory of a server: before any load, and until now.
    pub(crate) idle_mib: f64,
    pub(crate) peak_mib: f64,
    /// The seals that ended during the turn.
    pub(crate) seals: u32,
    /// The history files after the turn.
    pub(crate) files: u64,
    /// The size of the leader's data directory after the turn.
    pub(crate) disk_bytes: u64,
    /// The fraction of the machine that other processes and the hypervisor took.
    pub(crate) foreign_load: f64,
    /// The fraction that JIT compilers took.
    pub(crate) compiler_load: f64,
    /// What the cloud profile has delayed, for each operation.
    pub(crate) delayed_syncs: f64,
    pub(crate) delayed_messages: f64,
}

/// Selects a figure of a measurement.
pub(crate) type Field = fn(&Measurement) -> f64;

impl Measurement {
    pub(crate) fn rate(&self) -> f64 {
        self.load.per_second
    }

    pub(crate) fn p50(&self) -> f64 {
        self.load.p50_ms
    }

    pub(crate) fn leader_us(&self) -> f64 {
        self.each_server_us.first().copied().unwrap_or_default()
    }

    /// The mean of the two followers.
    pub(crate) fn follower_us(&self) -> f64 {
        (self.servers_us - self.leader_us()) / 2.0
    }

    /// On separate machines, this would limit the rate.
    pub(crate) fn busiest_server_us(&self) -> f64 {
        self.each_server_us.iter().copied().fold(0.0, f64::max)
    }

    #[cfg(test)]
    pub(crate) fn with_rate(per_second: f64) -> Measurement {
        Measurement {
            load: LoadResult { per_second, p50_ms: 1.0, ..LoadResult::default() },
            ..Measurement::default()
        }
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:16} {:8.0}/s  p50 {:6.2} ms  ", self.system.name(), self.rate(), self.p50())?;
        write!(
            out,
            "p99 {:7.2} ms  {:6.1} + {:6.1} us  ",
            self.load.p99_ms, self.client_us, self.servers_us
        )?;
        write!(out, "busiest {:6.1} us  {:4.0} MiB  ", self.busiest_server_us(), self.peak_mib)?;
        write!(out, "{} seals  other load {:.0}%  {}", self.seals, self.foreign_load * 100.0, self.tuning)
    }
}

impl Results {
    pub(crate) fn load() -> anyhow::Result<Results> {
        Report::load()?.other(NAME)
    }

    pub(super) fn save(&self) -> anyhow::Result<()> {
        let mut report = Report::load()?;
        report.others.insert(NAME.to_owned(), serde_json::to_value(self)?);
        report.save()
    }

    pub(crate) fn row_mut(&mut self, id: &str) -> &mut Row {
        self.rows.entry(id.to_owned()).or_default()
    }

    /// The turns of a system, in the order of the rounds.
    pub(crate) fn turns(&self, id: &str, system: System) -> Vec<&Measurement> {
        let Some(row) = self.rows.get(id) else { return Vec::new() };
        row.measurements.iter().filter(|measurement| measurement.system == system).collect()
    }

    pub(crate) fn values(&self, id: &str, system: System, field: Field) -> Vec<f64> {
        self.turns(id, system).into_iter().map(field).collect()
    }

    /// Divides round by round, and leaves out the rounds that either side lacks.
    pub(super) fn ratios(&self, ours: (&str, System), theirs: (&str, System), field: Field) -> Vec<f64> {
        let divisors = self.turns(theirs.0, theirs.1);
        let ratio = |our: &Measurement| {
            let their = divisors.iter().find(|their| their.round == our.round)?;
            // A stall of the divisor must not meet a target.
            (field(their) > 0.0).then(|| field(our) / field(their))
        };
        self.turns(ours.0, ours.1).into_iter().filter_map(ratio).collect()
    }

    /// The mark on the figures of a Kafka that was not warm.
    pub(crate) fn mark(&self, id: &str, system: System) -> &'static str {
        let is_cold = self.rows.get(id).is_some_and(|row| !row.is_kafka_warm);
        if is_cold && system.host() == System::Kafka { " †" } else { "" }
    }
}
