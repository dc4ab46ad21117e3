//! Runs every measurement of the benchmark page, one after the other.

use crate::cluster::Setup;
use crate::report::{Report, Step};
use anyhow::{anyhow, ensure};
use clap::Args;
use std::path::PathBuf;
use std::time::{Duration, Instant};

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Run only these steps again, and keep the other results: closed, latency, large, languages, fan-out, open, deaths,
    /// fail-over, proxy, streams, kills or scale. Without any, the report starts empty.
    #[arg(value_name = "STEP")]
    steps: Vec<String>,
    #[command(flatten)]
    setup: Setup,
    /// The folder that tests/bench/peers/build prints.
    #[arg(long, env = "SYNOD_BENCH_PEERS", value_name = "DIR")]
    peers: PathBuf,
    /// Measure only Synod and etcd in the main workloads, within four minutes: for comparing two builds.
    #[arg(long)]
    short: bool,
    /// An older sidecar executable, with which the cost of subscribers is compared in pairs.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
}

/// The name of a step, the seconds that it takes on two cores, and its command.
type Plan = (&'static str, u64, &'static str);

const FULL: &[Plan] = &[
    ("closed", 250, "compare closed --rounds 3 --seconds 1"),
    ("latency", 55, "compare latency --rounds 3 --seconds 1"),
    ("large", 70, "compare large --rounds 3 --seconds 2"),
    ("languages", 130, "compare languages --rounds 3 --seconds 1"),
    ("fan-out", 30, "fan-out --rounds 3 --seconds 2"),
    ("open", 95, "compare open --rounds 3 --seconds 1 --rates 1000,4000,16000,32000,64000"),
    ("deaths", 100, "compare deaths --rounds 3"),
    ("fail-over", 90, "fail-over --kills 100"),
    ("proxy", 60, "remote --rounds 3 --seconds 1"),
    ("streams", 110, "streams conditions queue --rounds 3 --seconds 1 --streams 100000 --jobs 50000"),
    ("kills", 25, "streams history kills --seconds 1 --jobs-with-kills 100000"),
    ("scale", 130, "scale --seconds 1 --max-keys 100000"),
];

const SHORT: &[Plan] = &[
    (
        "closed",
        115,
        "compare closed --rounds 3 --seconds 1 --without NATS,PostgreSQL,Go,leases,entries,local",
    ),
    ("latency", 45, "compare latency --rounds 3 --seconds 1 --without NATS"),
    ("large", 20, "compare large --rounds 3 --seconds 1 --without NATS"),
    ("fan-out", 15, "fan-out --rounds 3 --seconds 1"),
    ("languages", 25, "compare languages --rounds 1 --seconds 1 --without NATS"),
];

/// A step is abandoned after this many times its usual duration, and the time to build its load programs.
const TIME_LIMIT_FACTOR: u64 = 3;
const BUILD_SECONDS: u64 = 120;

impl Options {
    /// The whole command line of a step.
    fn arguments(&self, command: &str) -> Vec<String> {
        let path = |flag: &str, path: &std::path::Path| format!("--{flag}={}", path.display());
        let mut arguments: Vec<String> = command.split(' ').map(str::to_owned).collect();
        arguments.push(path("sidecar", self.setup.program()));
        arguments.extend(self.setup.dir().map(|dir| path("dir", dir)));
        match arguments[0].as_str() {
            "compare" | "remote" | "streams" => arguments.push(path("peers", &self.peers)),
            "fan-out" => arguments.extend(self.baseline.as_deref().map(|old| path("baseline", old))),
            _ => {}
        }
        arguments
    }

    /// The time for repeats of disturbed measurements, unless the user sets it.
    pub(crate) fn repeat_budget(&self) -> Duration {
        if self.short { Duration::from_secs(10) } else { crate::disturbance::DEFAULT_BUDGET }
    }
}

/// Runs the steps with `execute`, which takes a command line. A step that fails or hangs does not stop the others.
pub(crate) async fn run(
    options: Options,
    execute: impl AsyncFn(Vec<String>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut plan = if options.short { SHORT } else { FULL }.to_vec();
    let names: Vec<&str> = plan.iter().map(|step| step.0).collect();
    for step in &options.steps {
        ensure!(names.contains(&step.as_str()), "there is no step {step}; use {}", names.join(", "));
    }
    if options.steps.is_empty() {
        Report::start_empty()?;
    } else {
        plan.retain(|(name, ..)| options.steps.iter().any(|step| step == name));
    }
    let (start, mut failed) = (Instant::now(), Vec::new());
    for (number, (name, usual, command)) in plan.iter().enumerate() {
        let (spent, left) =
            (start.elapsed().as_secs(), plan[number..].iter().map(|step| step.1).sum::<u64>());
        eprintln!("== step {} of {}, {name}: {spent} s spent, about {left} s left", number + 1, plan.len());
        let (began, limit) = (Instant::now(), Duration::from_secs(usual * TIME_LIMIT_FACTOR + BUILD_SECONDS));
        let result = tokio::time::timeout(limit, execute(options.arguments(command))).await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("it has not ended within {} s", limit.as_secs())));
        if let Err(error) = &result {
            eprintln!("== {name} FAILED: {error:#}");
            failed.push(*name);
        }
        let mut report = Report::load()?;
        report.steps.retain(|step| step.name != *name);
        report.steps.push(Step {
            name: (*name).to_owned(),
            command: (*command).to_owned(),
            seconds: began.elapsed().as_secs(),
            is_complete: result.is_ok(),
        });
        report.save()?;
    }
    println!("{}", crate::page::measured_targets(&Report::load()?)?);
    eprintln!("== done after {} s", start.elapsed().as_secs());
    ensure!(failed.is_empty(), "steps have failed; `synod-bench all {}` runs them again", failed.join(" "));
    Ok(())
}
