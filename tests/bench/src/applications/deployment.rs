//! The servers of one system with one data set, and a measurement on them.

use super::data::{DataSet, STREAM_LENGTH};
use super::loader::Loader;
use super::plan::{Load, System, Workload};
use super::results::{LoadResult, Measurement, SampledTurn};
use super::stages::Sampler;
use super::timeline::{SealWatch, TICK};
use super::{Options, kafka};
use crate::cluster::{
    Cluster, bytes_on_disk, children, member_id, poll_until, temp_dir, usage, usage_with_children,
};
use crate::compare::peers::Peers;
use crate::compare::postgres;
use crate::compare::server::Servers;
use crate::disturbance::Ticks;
use crate::measure::{LoadStats, quantiles_argument};
use crate::profile::Profile;
use crate::report::{self, stdout_of};
use anyhow::{Context, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use synod_client::Consistency;
use synod_proto::v1::Role;
use tokio::time::{sleep, timeout};

/// These keep checkpoints, with their full-page writes, out of the run. The timeouts are off because the servers are suspended
/// between their turns.
const POSTGRES_SETTINGS: &[&str] = &[
    "hot_standby=off",
    "max_connections=300",
    "dynamic_shared_memory_type=mmap",
    "max_wal_size=16GB",
    "checkpoint_timeout=1h",
    "random_page_cost=1.1",
    "plan_cache_mode=force_generic_plan",
    "jit=off",
    "wal_sender_timeout=0",
    "wal_receiver_timeout=0",
];

/// With the primary, as many copies as Synod has. A commit waits for one of them, which also makes a majority.
const POSTGRES_STANDBYS: usize = 2;

const FILL_TIMEOUT: Duration = Duration::from_secs(600);
/// How much longer than its measured time a load may take.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Seals that follow each other faster than this count as one.
const SEAL_POLL_INTERVAL: Duration = Duration::from_millis(400);
const MIB: f64 = (1 << 20) as f64;

enum Processes {
    Synod(Box<Cluster>),
    Peer {
        servers: Servers,
        dir: tempfile::TempDir,
    },
    /// etcd or NATS. Their load program is that of tests/bench/peers.
    Raft(Box<Peers>, report::System),
}

/// The first word with a digit in what a program prints for `--version`.
fn version_of(program: &Path) -> String {
    let banner = stdout_of(&program.to_string_lossy(), &["--version"]);
    let version = banner.split_whitespace().find(|word| word.contains(|c: char| c.is_ascii_digit()));
    version.unwrap_or_default().trim_start_matches('v').to_owned()
}

/// Starts etcd or NATS. Also returns its name and version.
async fn start_raft(options: &Options, system: System) -> anyhow::Result<(Processes, String)> {
    let programs = options.peers.as_deref().context("pass --peers, or --without etcd,nats")?;
    let (peer, name, server) = match system {
        System::Etcd => (report::System::Etcd, "etcd", "server"),
        _ => (report::System::Nats, "NATS", "nats-server"),
    };
    let peers = Peers::start(programs, options.setup.dir(), &[peer]).await?;
    Ok((Processes::Raft(Box::new(peers), peer), format!("{name} {}", version_of(&programs.join(server)))))
}

/// Appends to etcd or NATS. Also returns the CPU time of the load program, in seconds.
async fn load_raft(peers: &Peers, peer: report::System, flags: &str) -> anyhow::Result<(LoadResult, f64)> {
    let (name, servers) = peers.of(peer)?;
    let flags = format!("{flags} -quantiles={}", quantiles_argument());
    let printed = peers.load(name, &servers.addresses, &Vec::from_iter(flags.split_whitespace())).await?;
    let stats: LoadStats = serde_json::from_str(&printed)?;
    ensure!(stats.failed == 0, "{} requests have failed", stats.failed);
    let load = LoadResult {
        per_second: stats.rate(),
        p50_ms: stats.millis(0.5),
        p99_ms: stats.millis(0.99),
        operations: stats.all,
        ..LoadResult::default()
    };
    Ok((load, stats.cpu_us as f64 / 1e6))
}

pub(super) struct Deployment<'a> {
    pub(super) options: &'a Options,
    pub(super) system: System,
    /// The executable, if the system is Synod or its baseline.
    pub(super) sidecar: PathBuf,
    /// The name and version of the system.
    pub(super) version: String,
    data: DataSet,
    profile: Profile,
    /// By the name of the program.
    loaders: BTreeMap<&'static str, Loader>,
    processes: Processes,
    /// The largest resident memory of a server before any load.
    idle_mib: f64,
}

/// Totals whose growth a measurement reports. CPU times are in seconds.
struct Counters {
    each_server_cpu: Vec<f64>,
    compiler_cpu: f64,
    syncs: u64,
    messages: u64,
}

impl<'a> Deployment<'a> {
    /// Starts empty servers with the budget of a data set.
    pub(super) async fn start(
        options: &'a Options,
        system: System,
        data: DataSet,
        profile: &Profile,
    ) -> anyhow::Result<Deployment<'a>> {
        let budget = data.budget(&options.sizes);
        let setup = match (system, &options.baseline) {
            (System::Baseline, Some(program)) => options.setup.with_program(program),
            _ => options.setup.clone(),
        };
        let (processes, version) = match system {
            System::Synod | System::Baseline => {
                let setup = setup.with_profile(profile).with_memory_budget(budget).with_open_ports();
                let name = if system == System::Baseline { "the baseline" } else { "Synod" };
                let version = format!("{name} {}", version_of(setup.program()));
                (Processes::Synod(Box::new(Cluster::start(&setup).await?)), version)
            }
            System::Postgres => {
                let programs = options.postgres()?;
                let version = format!("PostgreSQL {}", version_of(&programs.join("postgres")));
                let buffers = format!("shared_buffers={budget}MB");
                let settings = [POSTGRES_SETTINGS, &[buffers.as_str()]].concat();
                let (servers, dir) =
                    postgres::start(programs, setup.dir(), POSTGRES_STANDBYS, &settings, profile).await?;
                (Processes::Peer { servers, dir }, version)
            }
            System::Kafka | System::KafkaSynced => {
                let (jars, dir) = (options.programs.join("kafka"), temp_dir(setup.dir())?);
                let version = kafka::version(&jars)?;
                (Processes::Peer { servers: kafka::start(&jars, dir.path(), profile).await?, dir }, version)
            }
            System::Etcd | System::Nats => start_raft(options, system).await?,
        };
        let mut deployment = Deployment {
            options,
            system,
            sidecar: setup.program().to_owned(),
            version,
            data,
            profile: profile.clone(),
            loaders: BTreeMap::new(),
            processes,
            idle_mib: 0.0,
        };
        deployment.restore_leader().await?;
        deployment.idle_mib = deployment.peak_mib();
        Ok(deployment)
    }

    pub(super) fn cluster(&self) -> Option<&Cluster> {
        match &self.processes {
            Processes::Synod(cluster) => Some(cluster),
            _ => None,
        }
    }

    fn process_ids(&self) -> Vec<String> {
        match &self.processes {
            Processes::Synod(cluster) => cluster.members.iter().map(|member| member.process()).collect(),
            Processes::Peer { servers, .. } => {
                servers.servers.iter().map(|server| server.process()).collect()
            }
            Processes::Raft(peers, peer) => {
                let servers = peers.of(*peer).into_iter().flat_map(|(_, servers)| &servers.servers);
                servers.map(|server| server.process()).collect()
            }
        }
    }

    /// Prints the last lines of each server's log. Members log to the terminal.
    pub(super) fn print_logs(&self) {
        let Processes::Peer { dir, .. } = &self.processes else { return };
        for file in std::fs::read_dir(dir.path()).into_iter().flatten().flatten() {
            if file.path().extension().is_some_and(|extension| extension == "log") {
                eprintln!("{}", stdout_of("tail", &["-v", &file.path().to_string_lossy()]));
            }
        }
    }

    fn signal(&self, signal: &str) {
        let servers = self.process_ids();
        let children = servers.iter().flat_map(|server| children(server));
        // A child may have ended meanwhile.
        drop(Command::new("kill").args(["-s", signal]).args(&servers).args(children).output());
    }

    /// Leaves the machine to another system. Background work that remains continues in this system's next turn, and its dirty
    /// pages are written now.
    pub(super) fn suspend(&self) {
        // A suspension would cost NATS an election of several seconds. Both it and etcd are nearly idle without load.
        if !matches!(self.processes, Processes::Raft(..)) {
            self.signal("STOP");
        }
        stdout_of("sync", &[]);
    }

    /// Makes the first member lead. A suspension can cause an election, and only the member that has served reads has warm caches.
    async fn restore_leader(&self) -> anyhow::Result<()> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let first = &cluster.members[0];
        poll_until("the first member leads", || async {
            // A linearizable read waits for the end of an election.
            first.client().ok()?.tail(Consistency::Linearizable).await.ok()?;
            if first.status().await.ok()?.role() == Role::Leader {
                return Some(());
            }
            cluster
                .admin(cluster.leader().await.ok()?, &["transfer-leader", "--to", &member_id(first.id)])
                .ok()?;
            None
        })
        .await
    }

    /// Lets the servers finish their background work, for at most `limit`.
    pub(super) async fn settle(&self, limit: Duration) {
        const INTERVAL: Duration = Duration::from_millis(200);
        let began = Instant::now();
        while began.elapsed() < limit {
            let before = self.servers_cpu();
            sleep(INTERVAL).await;
            if self.servers_cpu() - before < INTERVAL.as_secs_f64() / 4.0 {
                return;
            }
        }
    }

    fn each_server_cpu(&self) -> Vec<f64> {
        self.process_ids().iter().map(|process| usage_with_children(process).cpu).collect()
    }

    fn servers_cpu(&self) -> f64 {
        self.each_server_cpu().iter().sum()
    }

    fn peak_mib(&self) -> f64 {
        // PostgreSQL's memory is spread over many processes.
        if self.system == System::Postgres {
            return 0.0;
        }
        self.process_ids().iter().map(|process| usage(process).resident as f64 / MIB).fold(0.0, f64::max)
    }

    fn counters(&self) -> anyhow::Result<Counters> {
        Ok(Counters {
            each_server_cpu: self.each_server_cpu(),
            compiler_cpu: self.process_ids().iter().map(|process| kafka::compiler_cpu(process)).sum(),
            syncs: self.profile.delayed_syncs()?,
            messages: crate::relay::delayed_messages(),
        })
    }

    /// A metric of the leader; 0 for other systems.
    async fn metric(&self, name: &str) -> anyhow::Result<u64> {
        match self.cluster() {
            Some(cluster) => timeout(LOAD_TIMEOUT, cluster.members[0].metric(name)).await?,
            None => Ok(0),
        }
    }

    /// Runs a load, adds the periods of seals to its timeline, and counts the seals that end meanwhile.
    async fn watch_seals(
        &self,
        load: impl Future<Output = anyhow::Result<LoadResult>>,
    ) -> anyhow::Result<(LoadResult, u32)> {
        const SEALED: &str = "synod_history_sealed_index";
        let Some(cluster) = self.cluster() else { return Ok((load.await?, 0)) };
        let mut load = std::pin::pin!(load);
        let (mut sealed, mut seals) = (self.metric(SEALED).await?, 0);
        let (mut watch, mut counted) = (SealWatch::default(), Instant::now());
        loop {
            let outcome = timeout(TICK, &mut load).await;
            watch.poll(cluster.members.iter().map(|member| member.dir.as_path()));
            if outcome.is_ok() || counted.elapsed() >= SEAL_POLL_INTERVAL {
                let now_sealed = self.metric(SEALED).await?;
                seals += u32::from(now_sealed > sealed);
                (sealed, counted) = (now_sealed, Instant::now());
            }
            if let Ok(result) = outcome {
                let mut load = result?;
                load.timeline.set_seals(&watch);
                return Ok((load, seals));
            }
        }
    }

    /// Runs the load program of a workload. Also returns its CPU time in seconds, and the number of seals.
    async fn load(
        &mut self,
        system: System,
        work: &Workload,
        tuning: &str,
        seconds: f64,
    ) -> anyhow::Result<(LoadResult, f64, u32)> {
        let limit = LOAD_TIMEOUT + Duration::from_secs_f64(seconds);
        if let Processes::Raft(peers, peer) = &self.processes {
            let flags = format!("-clients={} -seconds={seconds} {tuning}", work.clients);
            let (load, cpu) = timeout(limit, load_raft(peers, *peer, &flags)).await??;
            return Ok((load, cpu, 0));
        }
        let (program, flags) = self.invocation(system, work.load);
        let flags = format!("{flags} -clients={} -duration={seconds}s {tuning}", work.clients);
        let mut loader = self.take_loader(program)?;
        let cpu_before = loader.cpu();
        let (load, seals) = self.watch_seals(loader.run(&flags, limit)).await?;
        let cpu = loader.cpu() - cpu_before;
        self.loaders.insert(program, loader);
        Ok((load, cpu, seals))
    }

    /// The caller puts the loader back if it succeeds, so one that has failed is replaced.
    fn take_loader(&mut self, program: &'static str) -> anyhow::Result<Loader> {
        match self.loaders.remove(program) {
            Some(loader) => Ok(loader),
            None => Loader::start(Command::new(self.options.programs_of(self.system).join(program))),
        }
    }

    /// The flags that tell the Go program where the servers are, and which streams they have.
    fn target_flags(&self, system: System) -> String {
        let endpoints = match &self.processes {
            Processes::Synod(cluster) => {
                cluster.members.iter().filter_map(|member| Some(member.client_port?.to_string())).collect()
            }
            Processes::Peer { servers, .. } => servers.addresses.clone(),
            Processes::Raft(..) => Vec::new(),
        };
        let streams = self.data.streams(&self.options.sizes);
        format!("{} -endpoints={} -streams={streams}", system.flags(), endpoints.join(","))
    }

    /// The load program of a workload, and its flags.
    fn invocation(&self, system: System, load: Load) -> (&'static str, String) {
        let (target, sizes) = (self.target_flags(system), &self.options.sizes);
        let entries = sizes.scan_entries;
        match load {
            Load::Go(flags) => ("load", format!("{target} {flags}")),
            Load::Scan { is_tagged: false } => {
                ("load", format!("{target} -work=scan -entries={entries} -plain"))
            }
            Load::Scan { is_tagged: true } => {
                ("load", format!("{target} -work=scan -entries={entries} -skip={entries}"))
            }
            Load::ScanStreams => {
                ("load", format!("{target} -work=scan -entries={}", self.data.streams(sizes) * STREAM_LENGTH))
            }
            Load::Python => {
                let socket =
                    self.cluster().map(|cluster| cluster.members[0].socket.clone()).unwrap_or_default();
                ("decide", format!("-endpoints={} -streams={}", socket.display(), self.data.streams(sizes)))
            }
        }
    }

    /// Runs the Go program without measuring it. The servers must not be suspended.
    pub(super) async fn prepare(&mut self, flags: &str) -> anyhow::Result<()> {
        let mut loader = self.take_loader("load")?;
        loader.run(&format!("{} {flags}", self.target_flags(self.system)), FILL_TIMEOUT).await?;
        self.loaders.insert("load", loader);
        Ok(())
    }

    /// Resumes the servers for one run of a workload.
    pub(super) async fn measure(
        &mut self,
        system: System,
        work: &Workload,
        tuning: &str,
        seconds: f64,
    ) -> anyhow::Result<Measurement> {
        self.signal("CONT");
        let result = self.measure_running(system, work, tuning, seconds).await;
        self.suspend();
        result.inspect_err(|_| self.print_logs())
    }

    /// Runs a workload while Synod's leader and a follower are sampled.
    pub(super) async fn measure_stages(
        &mut self,
        work: &Workload,
        seconds: f64,
    ) -> anyhow::Result<SampledTurn> {
        let (members, dir) = (self.process_ids(), temp_dir(self.options.setup.dir())?);
        let sampler = Sampler::start([members[0].clone(), members[1].clone()], seconds, dir.path())?;
        // Attaching takes a moment, in which the members are still suspended.
        sleep(Duration::from_secs(1)).await;
        let turn = self.measure(self.system, work, "", seconds).await?;
        let stages = sampler.finish([turn.leader_us(), turn.follower_us()]).await?;
        Ok(SampledTurn { turn, stages })
    }

    async fn measure_running(
        &mut self,
        system: System,
        work: &Workload,
        tuning: &str,
        seconds: f64,
    ) -> anyhow::Result<Measurement> {
        self.restore_leader().await?;
        if work.clients == 1 && system.host() != System::Kafka {
            // A lone client would otherwise be measured during the background work of a far heavier load. Kafka has only its
            // compilers, which would work at any other time too.
            self.settle(Duration::from_secs(5)).await;
        }
        let (ticks, before, began) = (Ticks::now(), self.counters()?, Instant::now());
        let (load, client_cpu, seals) = self.load(system, work, tuning, seconds).await?;
        let machine_seconds =
            began.elapsed().as_secs_f64() * std::thread::available_parallelism()?.get() as f64;
        let after = self.counters()?;

        let operations = load.operations.max(1) as f64;
        let server_cpu = after.each_server_cpu.iter().zip(&before.each_server_cpu);
        let each_server_us =
            Vec::from_iter(server_cpu.map(|(after, before)| (after - before) * 1e6 / operations));
        Ok(Measurement {
            system,
            round: 0,
            tuning: tuning.to_owned(),
            seconds,
            load,
            client_us: client_cpu * 1e6 / operations,
            servers_us: each_server_us.iter().sum(),
            each_server_us,
            idle_mib: self.idle_mib,
            peak_mib: self.peak_mib(),
            seals,
            files: self.metric("synod_history_files").await?,
            disk_bytes: self.cluster().map_or(Ok(0), |cluster| bytes_on_disk(&cluster.members[0].dir))?,
            foreign_load: Ticks::now().since(&ticks).total(),
            compiler_load: (after.compiler_cpu - before.compiler_cpu) / machine_seconds,
            delayed_syncs: (after.syncs - before.syncs) as f64 / operations,
            delayed_messages: (after.messages - before.messages) as f64 / operations,
        })
    }
}

impl Drop for Deployment<'_> {
    fn drop(&mut self) {
        // PostgreSQL ends its processes itself, which it cannot do while it is suspended.
        self.signal("CONT");
    }
}
