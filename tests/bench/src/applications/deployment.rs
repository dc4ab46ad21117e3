//! The servers of one system with one data set, and a measurement on them.

use super::data::DataSet;
use super::loader::Loader;
use super::plan::{Load, System, Workload};
use super::results::Measurement;
use super::stages::{Sampler, StageTime};
use super::{Options, kafka};
use crate::cluster::{Cluster, children, member_id, poll_until, temp_dir, usage, usage_with_children};
use crate::compare::postgres;
use crate::compare::server::Servers;
use crate::disturbance::Ticks;
use crate::profile::Profile;
use crate::report::stdout_of;
use std::collections::BTreeMap;
use std::path::PathBuf;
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
    Peer { servers: Servers, dir: tempfile::TempDir },
}

pub(super) struct Deployment<'a> {
    pub(super) options: &'a Options,
    pub(super) system: System,
    /// The executable, if the system is Synod or its baseline.
    pub(super) sidecar: PathBuf,
    /// The name and version of any other system.
    pub(super) version: Option<String>,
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
    client_cpu: f64,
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
                (Processes::Synod(Box::new(Cluster::start(&setup).await?)), None)
            }
            System::Postgres => {
                let programs = options.postgres()?;
                let banner = stdout_of(&programs.join("postgres").to_string_lossy(), &["--version"]);
                let version = format!("PostgreSQL {}", banner.split(' ').nth(2).unwrap_or_default());
                let buffers = format!("shared_buffers={budget}MB");
                let settings = [POSTGRES_SETTINGS, &[buffers.as_str()]].concat();
                let (servers, dir) =
                    postgres::start(programs, setup.dir(), POSTGRES_STANDBYS, &settings, profile).await?;
                (Processes::Peer { servers, dir }, Some(version))
            }
            System::Kafka | System::KafkaSynced => {
                let (jars, dir) = (options.programs.join("kafka"), temp_dir(setup.dir())?);
                let version = kafka::version(&jars)?;
                (
                    Processes::Peer { servers: kafka::start(&jars, dir.path(), profile).await?, dir },
                    Some(version),
                )
            }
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
            Processes::Peer { .. } => None,
        }
    }

    fn process_ids(&self) -> Vec<String> {
        match &self.processes {
            Processes::Synod(cluster) => cluster.members.iter().map(|member| member.process()).collect(),
            Processes::Peer { servers, .. } => {
                servers.servers.iter().map(|server| server.process()).collect()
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
        self.signal("STOP");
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

    fn counters(&self, loader: &Loader) -> anyhow::Result<Counters> {
        Ok(Counters {
            each_server_cpu: self.each_server_cpu(),
            compiler_cpu: self.process_ids().iter().map(|process| kafka::compiler_cpu(process)).sum(),
            client_cpu: loader.cpu(),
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

    /// Runs a load, and counts the seals that end meanwhile.
    async fn count_seals<T>(
        &self,
        load: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(T, u32)> {
        const SEALED: &str = "synod_history_sealed_index";
        let mut load = std::pin::pin!(load);
        let (mut sealed, mut seals) = (self.metric(SEALED).await?, 0);
        loop {
            let outcome = timeout(SEAL_POLL_INTERVAL, &mut load).await;
            let now_sealed = self.metric(SEALED).await?;
            seals += u32::from(now_sealed > sealed);
            sealed = now_sealed;
            if let Ok(result) = outcome {
                return Ok((result?, seals));
            }
        }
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
    ) -> anyhow::Result<Vec<StageTime>> {
        let (members, dir) = (self.process_ids(), temp_dir(self.options.setup.dir())?);
        let sampler = Sampler::start([members[0].clone(), members[1].clone()], seconds, dir.path())?;
        // Attaching takes a moment, in which the members are still suspended.
        sleep(Duration::from_secs(1)).await;
        let turn = self.measure(self.system, work, "", seconds).await?;
        sampler.finish([turn.each_server_us[0], turn.each_server_us[1]]).await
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
        let (program, flags) = self.invocation(system, work.load);
        let flags = format!("{flags} -clients={} -duration={seconds}s {tuning}", work.clients);
        let mut loader = self.take_loader(program)?;

        let (ticks, before, began) = (Ticks::now(), self.counters(&loader)?, Instant::now());
        let limit = LOAD_TIMEOUT + Duration::from_secs_f64(seconds);
        let (load, seals) = self.count_seals(loader.run(&flags, limit)).await?;
        let machine_seconds =
            began.elapsed().as_secs_f64() * std::thread::available_parallelism()?.get() as f64;
        let after = self.counters(&loader)?;
        self.loaders.insert(program, loader);

        let operations = load.operations.max(1) as f64;
        let server_cpu = after.each_server_cpu.iter().zip(&before.each_server_cpu);
        let each_server_us =
            Vec::from_iter(server_cpu.map(|(after, before)| (after - before) * 1e6 / operations));
        Ok(Measurement {
            system,
            round: 0,
            tuning: tuning.to_owned(),
            load,
            client_us: (after.client_cpu - before.client_cpu) * 1e6 / operations,
            servers_us: each_server_us.iter().sum(),
            each_server_us,
            idle_mib: self.idle_mib,
            peak_mib: self.peak_mib(),
            seals,
            files: self.metric("synod_history_files").await?,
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
