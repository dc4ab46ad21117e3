//! The results of all measurements on this machine, kept in one file. A measurement replaces its own results
//! and leaves the others, so that a comparison can be made in several runs.

use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

/// Where the report is, from the top of the repository.
pub(crate) const PATH: &str = "target/bench/report.json";

/// A compared system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum System {
    Etcd,
    Nats,
    Postgres,
    Synod,
}

/// How clients use a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientMode {
    /// One request at a time: etcd's client, NATS' `Publish`, a unary request on Synod's socket.
    Calls,
    /// Pipelined requests: NATS' `PublishAsync`, the stream of Synod's SDK.
    Shared,
    /// A unary request on Synod's socket through the gRPC library of etcd's client.
    Go,
    /// A read that Synod's leader serves under a lease.
    Leases,
}

/// The result of one system in one round.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) work: String,
    pub(crate) system: System,
    #[serde(rename = "way")]
    pub(crate) client_mode: ClientMode,
    pub(crate) round: u32,
    /// Offered requests per second; none in a closed loop.
    pub(crate) rate: Option<f64>,
    /// Entries a second, or reads.
    pub(crate) per_second: f64,
    /// At each of [`crate::measure::QUANTILES`].
    pub(crate) latencies_ms: Vec<f64>,
    pub(crate) failed: u64,
    /// Microseconds of CPU time per entry, in each process.
    pub(crate) client_us: f64,
    pub(crate) leader_us: f64,
    pub(crate) follower_us: f64,
    /// Bytes that a server wrote to its disk for each byte of payload: the mean of all three.
    pub(crate) written: f64,
    /// The part of the machine's CPU time that neither the clients nor the system's servers used.
    pub(crate) elsewhere: f64,
    /// The median duration of a small durable write on the same disk, just before this round.
    pub(crate) durable_write_ms: f64,
}

impl Measurement {
    /// Microseconds of CPU time per entry, in all processes together.
    pub(crate) fn total_cpu_us(&self) -> f64 {
        self.client_us + self.leader_us + 2.0 * self.follower_us
    }

    pub(crate) fn latency(&self, quantile: f64) -> f64 {
        let index = crate::measure::QUANTILES.iter().position(|one| *one >= quantile);
        index.and_then(|index| self.latencies_ms.get(index)).copied().unwrap_or_default()
    }
}

/// Appends at a surviving server while a leader is killed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeaderKill {
    pub(crate) system: System,
    pub(crate) round: u32,
    /// The longest time without a response after the kill.
    pub(crate) gap_ms: f64,
    pub(crate) failed: u64,
    /// The start of the first bucket, in milliseconds from the kill.
    pub(crate) from_ms: f64,
    pub(crate) each_ms: f64,
    /// The number of responses in each bucket of `each_ms`.
    #[serde(rename = "answers")]
    pub(crate) responses: Vec<u32>,
}

/// The origin of results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) commit: String,
    pub(crate) command: String,
    pub(crate) date: String,
    pub(crate) machine: String,
}

/// The whole report.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// By the name of a workload or of another measurement.
    pub(crate) runs: BTreeMap<String, Run>,
    #[serde(rename = "figures")]
    pub(crate) results: Vec<Measurement>,
    #[serde(rename = "deaths")]
    pub(crate) leader_kills: Vec<LeaderKill>,
    /// The results of other commands, by name.
    pub(crate) others: BTreeMap<String, serde_json::Value>,
}

/// What a program prints, without the end of the line; empty if there is no such program.
fn stdout_of(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}

fn describe_machine() -> String {
    let line = |file: &str, name: &str| {
        let text = fs::read_to_string(file).unwrap_or_default();
        let value = text.lines().find(|line| line.starts_with(name)).and_then(|line| line.split_once(':'));
        value.map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    };
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let memory = line("/proc/meminfo", "MemTotal");
    let memory: f64 = memory.split(' ').next().and_then(|kib| kib.parse().ok()).unwrap_or_default();
    format!(
        "{cores} cores ({}), {:.0} GiB, Linux {}",
        line("/proc/cpuinfo", "model name"),
        memory / 1_048_576.0,
        stdout_of("uname", &["-r"])
    )
}

impl Run {
    /// The run of this process. The first call must come before the measurement: commits may follow while it runs.
    pub(crate) fn current() -> Run {
        static THIS: OnceLock<Run> = OnceLock::new();
        THIS.get_or_init(Run::new).clone()
    }

    fn new() -> Run {
        let quoted = |one: String| if one.contains([' ', ';']) { format!("\"{one}\"") } else { one };
        let arguments: Vec<String> = std::env::args().skip(1).map(quoted).collect();
        Run {
            commit: stdout_of("git", &["describe", "--always", "--dirty", "--exclude=*"]),
            command: format!("make bench BENCH_ARGS='{}'", arguments.join(" ")),
            date: stdout_of("date", &["-u", "+%Y-%m-%d"]),
            machine: describe_machine(),
        }
    }
}

impl Report {
    /// Reads the report; it is empty before the first measurement.
    pub(crate) fn load() -> anyhow::Result<Report> {
        if !Path::new(PATH).exists() {
            return Ok(Report::default());
        }
        let text = fs::read_to_string(PATH).with_context(|| format!("{PATH} cannot be read"))?;
        serde_json::from_str(&text).with_context(|| format!("{PATH} is of another version: remove it"))
    }

    pub(crate) fn save(&self) -> anyhow::Result<()> {
        if let Some(folder) = Path::new(PATH).parent() {
            fs::create_dir_all(folder)?;
        }
        let text = serde_json::to_string(self)? + "\n";
        fs::write(PATH, text).with_context(|| format!("{PATH} cannot be written"))
    }

    /// The results of a system for a workload, in the order of their rounds.
    pub(crate) fn of(&self, work: &str, system: System, client_mode: ClientMode) -> Vec<&Measurement> {
        let is = |measurement: &&Measurement| {
            measurement.work == work && measurement.system == system && measurement.client_mode == client_mode
        };
        self.results.iter().filter(is).collect()
    }
}

/// Adds the results of another command to the report.
pub(crate) fn record(name: &str, results: &impl Serialize) -> anyhow::Result<()> {
    let mut report = Report::load()?;
    report.runs.insert(name.to_owned(), Run::current());
    report.others.insert(name.to_owned(), serde_json::to_value(results)?);
    report.save()
}
