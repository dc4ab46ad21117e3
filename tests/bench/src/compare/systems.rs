//! The servers of all three systems, and one load on one of them.

use super::languages::Programs;
use super::peers::Peers;
use super::workloads::{Kind, Workload};
use super::{Options, disk};
use crate::cluster::{Cluster, Usage, usage_with_children};
use crate::disturbance::undisturbed;
use crate::load::{self, AppendOptions, Format, Identity, Load, Mode, ReadConsistency, ReadOptions};
use crate::measure::{LoadStats, Span, WARM_UP, quantiles_argument};
use crate::probe;
use crate::report::{ClientMode, Measurement, Part, System};
use anyhow::Context;
use bytes::Bytes;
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

/// The round that a measurement belongs to, and its load.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) number: u32,
    pub(super) durable_write_ms: f64,
    pub(super) shape: LoadShape,
}

pub(super) struct Systems {
    peers: Peers,
    synod: Cluster,
    /// Only if a workload needs them.
    languages: Option<Programs>,
}

impl Systems {
    /// Starts the servers that the workloads need.
    pub(super) async fn start(options: &Options, workloads: &[&Workload]) -> anyhow::Result<Systems> {
        let needs_languages = workloads.iter().any(|work| work.part == Part::Languages);
        let languages = if needs_languages { Some(Programs::build().await?) } else { None };
        let wanted: Vec<System> =
            workloads.iter().flat_map(|work| options.systems(work)).map(|by| by.0).collect();
        let (peers, synod) = tokio::try_join!(
            Peers::start(&options.peers, options.setup.dir(), &wanted),
            Cluster::start(&options.setup),
        )?;
        Ok(Systems { peers, synod, languages })
    }

    /// The index of the leader.
    pub(super) async fn leader(&self, system: System) -> anyhow::Result<usize> {
        match system {
            System::Synod => self.synod.leader().await,
            system => self.peers.leader(system).await,
        }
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

    /// Puts one load on one system, whose leader is given.
    pub(super) async fn load(
        &self,
        system: System,
        client_mode: ClientMode,
        leader: usize,
        work: &Workload,
        options: &Options,
        shape: LoadShape,
    ) -> anyhow::Result<LoadStats> {
        let size = work.size.unwrap_or(options.size);
        let socket = [self.synod.members[leader].socket.display().to_string()];
        let (name, servers, leader_address) = match self.peers.of(system) {
            Ok((name, servers)) => (name, servers.addresses.as_slice(), &servers.addresses[leader]),
            Err(_) => ("synod", socket.as_slice(), &socket[0]),
        };
        let kind = match work.kind {
            Kind::Append => "append",
            Kind::Read => "read",
            Kind::Local => "local",
            Kind::Delivery => "delivery",
            Kind::ReadAfterWrite => "read-after-write",
            Kind::Language(program) => {
                let programs = self.languages.as_ref().context("the programs were not built")?;
                return programs.load(program, name, leader_address, work.clients, size, shape.seconds).await;
            }
        };
        if system == System::Synod && client_mode != ClientMode::Go {
            return self.load_synod(client_mode, leader, work, options, shape).await;
        }
        let arguments = [
            format!("--work={kind}"),
            format!("--clients={}", work.clients),
            format!("--connections={}", options.connections),
            format!("--size={size}"),
            format!("--batch={}", work.batch),
            format!("--follower={}", work.follower),
            format!("--pipelined={}", client_mode == ClientMode::Shared),
            format!("--seconds={}", shape.seconds),
            format!("--rate={}", shape.rate.unwrap_or_default()),
            format!("--times={}", shape.times),
            format!("--quantiles={}", quantiles_argument()),
        ];
        let printed = self.peers.load(name, servers, &arguments.each_ref().map(String::as_str)).await?;
        serde_json::from_str(&printed).with_context(|| format!("{name}'s client printed {printed:?}"))
    }

    async fn load_synod(
        &self,
        client_mode: ClientMode,
        leader: usize,
        work: &Workload,
        options: &Options,
        shape: LoadShape,
    ) -> anyhow::Result<LoadStats> {
        let members = &self.synod.members;
        let member = &members[(leader + usize::from(work.follower)) % members.len()];
        let load = Load {
            socket: vec![member.socket.clone()],
            clients: work.clients,
            connections: options.connections,
            seconds: shape.seconds,
            warm_up: WARM_UP,
            rate: shape.rate,
            output: Format::Json,
        };
        let mode = if client_mode == ClientMode::Calls { Mode::Unary } else { Mode::Stream };
        let size = work.size.unwrap_or(options.size);
        let payload = Bytes::from(vec![b'x'; size as usize]);
        let span = Span { warm_up: WARM_UP, measured: Duration::from_secs(shape.seconds), rate: None };
        let consistency = match work.kind {
            Kind::Read => ReadConsistency::Linearizable,
            Kind::Local => ReadConsistency::Sequential,
            Kind::Delivery => {
                return probe::delivery(members[leader].client()?, member.client()?, payload, span).await;
            }
            Kind::ReadAfterWrite => return probe::read_after_write(member.client()?, payload, span).await,
            Kind::Append | Kind::Language(_) => {
                let (batch, identity) = (work.batch, Identity::Session);
                return Ok(load::append(&AppendOptions { load, mode, identity, size, batch }).await?.stats);
            }
        };
        Ok(load::read(&ReadOptions { load, consistency, mode }).await?.stats)
    }

    async fn set_leases(&self, are_on: bool) -> anyhow::Result<()> {
        self.synod.admin(self.synod.leader().await?, &["settings", "--leases", &are_on.to_string()]).map(drop)
    }

    /// Measures one load on one system, and what it costs; again if the machine was disturbed.
    pub(super) async fn measure(
        &self,
        by: (System, ClientMode),
        work: &Workload,
        options: &Options,
        round: Round,
    ) -> anyhow::Result<Measurement> {
        let has_leases = by.1 == ClientMode::Leases;
        if has_leases {
            self.set_leases(true).await?;
        }
        let result =
            undisturbed(work.name, async || self.measure_once(by.0, by.1, work, options, round).await).await;
        if has_leases {
            self.set_leases(false).await?;
        }
        result
    }

    async fn measure_once(
        &self,
        system: System,
        client_mode: ClientMode,
        work: &Workload,
        options: &Options,
        round: Round,
    ) -> anyhow::Result<Measurement> {
        let Round { number: round, durable_write_ms, shape } = round;
        let leader = self.leader(system).await?;
        let usages = || {
            self.processes(system).iter().map(|process| usage_with_children(process)).collect::<Vec<Usage>>()
        };
        let device = || disk::device_bytes_written(options.setup.dir());
        let (before, device_before) = (usages(), device());
        let stats = self.load(system, client_mode, leader, work, options, shape).await?;
        sleep(SETTLE).await;
        let used: Vec<(f64, f64)> = usages()
            .iter()
            .zip(&before)
            .map(|(after, before)| {
                (after.cpu - before.cpu, after.written.saturating_sub(before.written) as f64)
            })
            .collect();
        let entries = (stats.all * u64::from(work.batch)) as f64;
        let [all, leaders] = [used.iter().map(|(cpu, _)| cpu).sum::<f64>(), used[leader].0];
        let written = used.iter().map(|(_, written)| written).sum::<f64>() / used.len() as f64;
        let device_written = device().zip(device_before).map(|(after, before)| (after - before) as f64);
        let payload_bytes = entries * f64::from(work.size.unwrap_or(options.size).max(1));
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
            written: written / payload_bytes,
            device_written: device_written.map(|all| all / used.len() as f64 / payload_bytes),
            append_p50_ms: stats.append_p50_us as f64 / 1_000.0,
            durable_write_ms,
        })
    }
}
