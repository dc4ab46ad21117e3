//! The run of one part: start, warm up, tune, and then take turns.

use super::data::DataSet;
use super::deployment::Deployment;
use super::loader::Loader;
use super::plan::{Part, System, Turn, Workload};
use super::results::{Measurement, Probe, Results, Row};
use super::{Options, fill, kafka};
use crate::cluster::{free_address, temp_dir};
use crate::profile::{CLOUD_DELAY, Profile};
use crate::report::Run;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const KAFKA_TRIAL_SECONDS: f64 = 3.0;

struct Rounds<'a> {
    part: &'a Part,
    options: &'a Options,
    workloads: Vec<&'static Workload>,
    profile: Profile,
    began: Instant,
    deployments: BTreeMap<(System, DataSet), Deployment<'a>>,
    /// The fastest client setting, by workload and system.
    tunings: BTreeMap<(&'static str, System), &'static str>,
    failures: Vec<String>,
}

/// Measures the selected workloads of a part, and saves each result at once. Returns what has failed: neither a system nor a
/// measurement stops the others.
pub(super) async fn run(
    part: &Part,
    options: &Options,
    results: &mut Results,
) -> anyhow::Result<Vec<String>> {
    let profile =
        if part.is_cloud { Profile::cloud(options.programs.join("slow-sync"))? } else { Profile::Local };
    let mut rounds = Rounds {
        part,
        options,
        workloads: options.workloads(part),
        profile,
        began: Instant::now(),
        deployments: BTreeMap::new(),
        tunings: BTreeMap::new(),
        failures: Vec::new(),
    };
    rounds.start().await;
    let warm_up = Instant::now();
    let is_kafka_warm = rounds.warm_up_kafka().await;
    let kafka_warm_up_seconds = warm_up.elapsed().as_secs();
    rounds.tune().await;
    let empty = Row {
        run: Run::current(&options.setup),
        sizes: options.sizes,
        versions: rounds.deployments.values().map(|deployment| deployment.version.clone()).collect(),
        is_kafka_warm,
        kafka_warm_up_seconds,
        has_autogroups: super::has_autogroups(),
        ..Row::default()
    };
    for work in &rounds.workloads {
        results.rows.insert(work.id.to_owned(), empty.clone());
    }
    // Short turns come first, while all systems still have the same data.
    for turn in [Turn::Short, Turn::Full, Turn::Long] {
        for round in 0..turn.rounds(&options.sizes) {
            rounds.measure_round(turn, round, results).await?;
        }
    }
    rounds.measure_stages(results).await?;
    Ok(rounds.failures)
}

impl<'a> Rounds<'a> {
    fn log(&self, line: &str) {
        eprintln!("{:4} s  {line}", self.began.elapsed().as_secs());
    }

    fn fail(&mut self, failure: String) {
        self.log(&format!("FAILED: {failure}"));
        self.failures.push(failure);
    }

    /// Each selected workload with each of its systems.
    fn pairs(&self) -> Vec<(&'static Workload, System)> {
        let mut pairs = Vec::new();
        for work in &self.workloads {
            pairs.extend(self.options.systems(work).into_iter().map(|system| (*work, system)));
        }
        pairs
    }

    /// Starts and fills the servers of a system, and leaves them suspended.
    async fn deploy(&self, system: System, data: DataSet) -> anyhow::Result<Deployment<'a>> {
        let mut deployment = Deployment::start(self.options, system, data, &self.profile).await?;
        fill::fill(data, &mut deployment, &self.workloads).await.inspect_err(|_| deployment.print_logs())?;
        deployment.settle(Duration::from_secs(30)).await;
        deployment.suspend();
        Ok(deployment)
    }

    /// Starts and fills all deployments at once: much of that is waiting, and none of it is measured.
    async fn start(&mut self) {
        self.log(&format!("== {}: starting and filling", self.part.name));
        let needed: BTreeSet<_> =
            self.pairs().iter().map(|(work, system)| (system.host(), work.data)).collect();
        let starts = needed.iter().map(|(system, data)| self.deploy(*system, *data));
        let started = futures::future::join_all(starts).await;
        for ((system, data), result) in needed.into_iter().zip(started) {
            match result {
                Ok(deployment) => drop(self.deployments.insert((system, data), deployment)),
                Err(error) => self.fail(format!("{}, {}: {error:#}", self.part.name, system.name())),
            }
        }
        self.log("== warming up and tuning");
    }

    /// `None` after a failure, which is recorded.
    async fn measure(
        &mut self,
        work: &Workload,
        system: System,
        tuning: &str,
        seconds: f64,
    ) -> Option<Measurement> {
        let deployment = self.deployments.get_mut(&(system.host(), work.data))?;
        match deployment.measure(system, work, tuning, seconds).await {
            Ok(measurement) => {
                self.log(&format!("{:22} {measurement}", work.id));
                Some(measurement)
            }
            Err(error) => {
                self.fail(format!("{}, {}: {error:#}", work.id, system.name()));
                None
            }
        }
    }

    /// Runs every workload once, so that the JIT compilers see all paths. Then repeats the first one, normally lone appends,
    /// which are the most requests a second. Returns whether its rate became level in time.
    async fn warm_up_kafka(&mut self) -> bool {
        let deadline = Instant::now() + Duration::from_secs(self.options.jvm_warm_up);
        let mut pairs = self.pairs();
        pairs.retain(|(_, system)| system.host() == System::Kafka);
        let Some((first, first_system)) = pairs.first().copied() else { return true };
        for (work, system) in pairs {
            self.measure(work, system, "", self.options.trial_seconds).await;
        }
        let mut runs = Vec::new();
        while !kafka::is_warm(&runs) && Instant::now() < deadline {
            let Some(run) = self.measure(first, first_system, "", KAFKA_TRIAL_SECONDS).await else { break };
            runs.push(run);
        }
        kafka::is_warm(&runs)
    }

    async fn tune(&mut self) {
        for (work, system) in self.pairs() {
            let mut best_rate = 0.0;
            for tuning in work.tunings(system, self.part.is_cloud) {
                if let Some(trial) = self.measure(work, system, tuning, self.options.trial_seconds).await
                    && trial.rate() > best_rate
                {
                    best_rate = trial.rate();
                    self.tunings.insert((work.id, system), tuning);
                }
            }
        }
    }

    /// Lets the systems take turns at each workload. Each round begins with another system.
    async fn measure_round(&mut self, turn: Turn, round: usize, results: &mut Results) -> anyhow::Result<()> {
        let sizes = self.options.sizes;
        let workloads = Vec::from_iter(self.workloads.iter().copied().filter(|work| work.turn == turn));
        if workloads.is_empty() {
            return Ok(());
        }
        let (rounds, seconds) = (turn.rounds(&sizes), turn.seconds(&sizes));
        self.log(&format!(
            "== {}: round {} of {rounds}, with turns of {seconds} s",
            self.part.name,
            round + 1
        ));
        let probe = self.probe().await;
        let probe = probe.map_err(|error| self.fail(format!("{}, probe: {error:#}", self.part.name))).ok();
        for work in workloads {
            results.row_mut(work.id).probes.extend(probe);
            let systems = self.options.systems(work);
            for system in systems.iter().copied().cycle().skip(round).take(systems.len()) {
                let tuning = self.tunings.get(&(work.id, system)).copied().unwrap_or_default();
                let Some(measurement) = self.measure(work, system, tuning, seconds).await else { continue };
                if self.part.is_cloud && work.clients == 1 && !was_delayed(&measurement) {
                    self.fail(format!(
                        "{}: the cloud profile has not taken effect: {measurement:?}",
                        work.id
                    ));
                    continue;
                }
                results.row_mut(work.id).measurements.push(Measurement { round, ..measurement });
                results.save()?;
            }
        }
        Ok(())
    }

    /// Sampling slows the members down, so it has turns of its own, whose rates are not reported.
    async fn measure_stages(&mut self, results: &mut Results) -> anyhow::Result<()> {
        for (work, system) in self.pairs() {
            let is_wanted = self.options.stages || work.turn == Turn::Sampled;
            if !is_wanted || !matches!(system, System::Synod | System::Baseline) {
                continue;
            }
            let Some(deployment) = self.deployments.get_mut(&(system, work.data)) else { continue };
            match deployment.measure_stages(work, work.turn.seconds(&self.options.sizes)).await {
                Ok(sampled) => {
                    self.log(&format!("{:22} {}", work.id, sampled.turn));
                    results.row_mut(work.id).sampled.push(sampled);
                }
                Err(error) => self.fail(format!("{}, stages of {}: {error:#}", work.id, system.name())),
            }
            results.save()?;
        }
        Ok(())
    }

    /// Measures a sync and a round trip by the means that the servers have.
    async fn probe(&self) -> anyhow::Result<Probe> {
        let mut loader = Loader::start(self.profile.command(self.options.programs.join("load")))?;
        let mut median = async |work: &str, endpoints: String| {
            let flags =
                format!("-system=probe -warm-up=20ms -duration=150ms -work={work} -endpoints={endpoints}");
            loader.run(&flags, Duration::from_secs(30)).await.map(|result| result.p50_ms)
        };
        let (dir, listen) = (temp_dir(self.options.setup.dir())?, free_address()?);
        Ok(Probe {
            sync_ms: median("sync", format!("{}/probe", dir.path().display())).await?,
            round_trip_ms: median("round-trip", format!("{listen},{}", self.profile.route(listen)?)).await?,
        })
    }
}

/// Whether the writes of a lone client have passed through the cloud profile. Each needs a message to another server and back,
/// and a sync on both.
fn was_delayed(measurement: &Measurement) -> bool {
    let (syncs, latency) = match measurement.system {
        System::Kafka => (0.0, CLOUD_DELAY),
        _ => (2.0, 2 * CLOUD_DELAY),
    };
    measurement.delayed_syncs >= syncs
        && measurement.delayed_messages >= 2.0
        && measurement.p50() >= latency.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kafka_without_syncs_may_bypass_the_slow_disk() {
        for system in System::COMPARED {
            let mut measurement = Measurement { system, delayed_messages: 4.0, ..Measurement::default() };
            measurement.load.p50_ms = 3.0;
            assert_eq!(was_delayed(&measurement), system == System::Kafka, "{system:?}");
        }
    }
}
