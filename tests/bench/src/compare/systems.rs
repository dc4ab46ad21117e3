//! The servers of all three systems, and one load on one of them.

use super::Options;
use super::peers::Peers;
use super::workloads::{Kind, Workload};
use crate::cluster::{Cluster, Usage, usage_with_children};
use crate::load::{self, AppendOptions, Format, Identity, Load, Mode, ReadConsistency, ReadOptions};
use crate::measure::{LoadStats, QUANTILES};
use crate::report::{ClientMode, Measurement, System};
use anyhow::Context;
use std::time::Duration;
use tokio::time::sleep;

/// Time for a system's background work, so that it does not slow down the next system.
const SETTLE: Duration = Duration::from_millis(300);

/// Duration and rate of a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadShape {
    pub(super) seconds: u64,
    pub(super) rate: Option<f64>,
    /// Record the time of each response.
    pub(super) times: bool,
}

/// CPU seconds since boot: busy, and total.
fn cpu_times() -> (f64, f64) {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = text.lines().next().unwrap_or_default();
    // In ticks of 10 ms: user, nice, system, idle, iowait, irq, softirq, steal.
    let ticks: Vec<f64> =
        first.split_whitespace().skip(1).take(8).filter_map(|ticks| ticks.parse().ok()).collect();
    let all = ticks.iter().sum::<f64>() / 100.0;
    (all - ticks.iter().skip(3).take(2).sum::<f64>() / 100.0, all)
}

pub(super) struct Systems {
    peers: Peers,
    synod: Cluster,
}

impl Systems {
    pub(super) async fn start(options: &Options) -> anyhow::Result<Systems> {
        let peers = Peers::start(&options.peers, options.setup.dir()).await?;
        Ok(Systems { peers, synod: Cluster::start(&options.setup).await? })
    }

    /// The index of the leader.
    pub(super) async fn leader(&self, system: System) -> anyhow::Result<usize> {
        match system {
            System::Synod => self.synod.leader().await,
            system => self.peers.leader(system).await,
        }
    }

    /// Filters out the systems that are not installed.
    pub(super) fn installed(&self, by: &[(System, ClientMode)]) -> Vec<(System, ClientMode)> {
        let is_installed = |by: &&(System, ClientMode)| !self.processes(by.0).is_empty();
        by.iter().filter(is_installed).copied().collect()
    }

    /// The servers' processes.
    pub(super) fn processes(&self, system: System) -> Vec<String> {
        match self.peers.of(system) {
            Ok((_, servers)) => servers.servers.iter().map(|server| server.process()).collect(),
            Err(_) => self.synod.members.iter().map(|member| member.process()).collect(),
        }
    }

    /// Starts a server again that was killed.
    pub(super) fn restart(&mut self, system: System, server: usize) -> anyhow::Result<()> {
        match system {
            System::Etcd => self.peers.etcd.servers[server].restart(),
            System::Nats => self.peers.nats.servers[server].restart(),
            System::Postgres => self.peers.postgres.servers[server].restart(),
            System::Synod => self.synod.restart(server..server + 1).map(drop),
        }
    }

    /// Puts one load on one system.
    pub(super) async fn load(
        &self,
        (system, client_mode): (System, ClientMode),
        work: &Workload,
        options: &Options,
        shape: LoadShape,
    ) -> anyhow::Result<LoadStats> {
        if system == System::Synod && client_mode != ClientMode::Go {
            return self.load_synod(client_mode, work, options, shape).await;
        }
        let kind = match work.kind {
            Kind::Append => "append",
            Kind::Read => "read",
            Kind::Local => "local",
        };
        let quantiles = QUANTILES.map(|quantile| quantile.to_string()).join(",");
        let arguments = [
            format!("--work={kind}"),
            format!("--clients={}", work.clients),
            format!("--connections={}", options.connections),
            format!("--size={}", options.size),
            format!("--batch={}", work.batch),
            format!("--follower={}", work.follower),
            format!("--pipelined={}", client_mode == ClientMode::Shared),
            format!("--seconds={}", shape.seconds),
            format!("--rate={}", shape.rate.unwrap_or_default()),
            format!("--times={}", shape.times),
            format!("--quantiles={quantiles}"),
        ];
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let leader = [self.synod.members[self.synod.leader().await?].socket.display().to_string()];
        let (name, servers) = match self.peers.of(system) {
            Ok((name, servers)) => (name, servers.addresses.as_slice()),
            Err(_) => ("synod", leader.as_slice()),
        };
        let printed = self.peers.load(name, servers, &arguments).await?;
        serde_json::from_str(&printed).with_context(|| format!("{name}'s client printed {printed:?}"))
    }

    async fn load_synod(
        &self,
        client_mode: ClientMode,
        work: &Workload,
        options: &Options,
        shape: LoadShape,
    ) -> anyhow::Result<LoadStats> {
        let leader = self.synod.leader().await?;
        let server = (leader + usize::from(work.follower)) % self.synod.members.len();
        let load = Load {
            socket: vec![self.synod.members[server].socket.clone()],
            clients: work.clients,
            connections: options.connections,
            seconds: shape.seconds,
            warm_up: 1,
            rate: shape.rate,
            output: Format::Json,
        };
        if work.kind == Kind::Append {
            let mode = if client_mode == ClientMode::Shared { Mode::Stream } else { Mode::Unary };
            let (size, batch, identity) = (options.size, work.batch, Identity::Session);
            return Ok(load::append(&AppendOptions { load, mode, identity, size, batch }).await?.stats);
        }
        let consistency = if work.kind == Kind::Local {
            ReadConsistency::Sequential
        } else {
            ReadConsistency::Linearizable
        };
        let leases = |on| self.synod.admin(leader, &["settings", "--leases", on]);
        if client_mode == ClientMode::Leases {
            leases("true")?;
        }
        let outcome = load::read(&ReadOptions { load, consistency }).await;
        if client_mode == ClientMode::Leases {
            leases("false")?;
        }
        Ok(outcome?.stats)
    }

    /// Measures one load on one system, and what it costs.
    pub(super) async fn measure(
        &self,
        (system, client_mode): (System, ClientMode),
        work: &Workload,
        options: &Options,
        (round, durable_write_ms, shape): (u32, f64, LoadShape),
    ) -> anyhow::Result<Measurement> {
        let leader = self.leader(system).await?;
        let usages = || {
            self.processes(system).iter().map(|process| usage_with_children(process)).collect::<Vec<Usage>>()
        };
        let (before, (busy, time)) = (usages(), cpu_times());
        let stats = self.load((system, client_mode), work, options, shape).await?;
        sleep(SETTLE).await;
        let used: Vec<(f64, f64)> = usages()
            .iter()
            .zip(&before)
            .map(|(after, before)| {
                (after.cpu - before.cpu, after.written.saturating_sub(before.written) as f64)
            })
            .collect();
        let (busy, time) = (cpu_times().0 - busy, cpu_times().1 - time);
        let entries = (stats.all * u64::from(work.batch)) as f64;
        let [all, leaders] = [used.iter().map(|(cpu, _)| cpu).sum::<f64>(), used[leader].0];
        let written = used.iter().map(|(_, written)| written).sum::<f64>() / used.len() as f64;
        let elsewhere = ((busy - all - stats.cpu_us as f64 / 1e6) / time).max(0.0);
        Ok(Measurement {
            work: work.name.to_owned(),
            system,
            client_mode,
            round,
            rate: shape.rate,
            per_second: stats.rate() * f64::from(work.batch),
            latencies_ms: stats.latencies_us.iter().map(|micros| *micros as f64 / 1_000.0).collect(),
            failed: stats.failed,
            client_us: stats.cpu_us as f64 / entries,
            leader_us: leaders * 1e6 / entries,
            follower_us: (all - leaders) * 1e6 / entries / (used.len() - 1) as f64,
            written: written / entries / f64::from(options.size.max(1)),
            elsewhere,
            durable_write_ms,
        })
    }
}
