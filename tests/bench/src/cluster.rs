//! Real sidecar processes on loopback.

use crate::profile::Profile;
use crate::relay::{Delays, Relay};
use anyhow::{Context, bail};
use clap::Args;
use std::fs;
use std::future::Future;
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use synod_client::Client;
use synod_proto::v1::Role;
use synod_proto::v1::StatusResponse;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

/// The sidecar executable and the location of its data.
#[derive(Clone, Debug, Args)]
pub(crate) struct Setup {
    /// The sidecar executable.
    #[arg(long, env = "SYNOD_BENCH_PROGRAM", value_name = "PATH")]
    sidecar: PathBuf,
    /// Parent of the members' data directories; by default the temporary directory. Bytes written are counted for real
    /// disks only.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The latency between members, if any is added.
    #[arg(skip)]
    peer_delays: Option<Delays>,
    #[arg(skip)]
    profile: Profile,
    /// The memory budget in MiB, unless it is the default.
    #[arg(skip)]
    memory_budget: Option<u64>,
    /// Whether each member has a port for metrics, and a client port even without TLS.
    #[arg(skip)]
    has_open_ports: bool,
}

impl Setup {
    /// The sidecar executable, which also has the admin commands.
    pub(crate) fn program(&self) -> &Path {
        &self.sidecar
    }

    /// The same setup with another executable.
    pub(crate) fn with_program(&self, sidecar: &Path) -> Setup {
        Setup { sidecar: sidecar.to_owned(), ..self.clone() }
    }

    /// The same setup with the disks and the network of a profile.
    pub(crate) fn with_profile(&self, profile: &Profile) -> Setup {
        Setup { peer_delays: profile.delays(), profile: profile.clone(), ..self.clone() }
    }

    /// The same setup with a memory budget.
    pub(crate) fn with_memory_budget(&self, mebibytes: u64) -> Setup {
        Setup { memory_budget: Some(mebibytes), ..self.clone() }
    }

    /// The same setup with ports for clients and for metrics.
    pub(crate) fn with_open_ports(&self) -> Setup {
        Setup { has_open_ports: true, ..self.clone() }
    }

    /// The directory in which others are created; `None` for the default.
    pub(crate) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }
}

/// A directory that is removed when it is dropped.
pub(crate) fn temp_dir(within: Option<&Path>) -> std::io::Result<tempfile::TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("synod-bench-");
    within.map_or_else(|| builder.tempdir(), |within| builder.tempdir_in(within))
}

/// Bytes that the files of a directory occupy on disk.
pub(crate) fn bytes_on_disk(dir: &Path) -> anyhow::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    for file in std::fs::read_dir(dir)? {
        let file = file?;
        // The file may have been removed since the directory was listed.
        let Ok(data) = file.metadata() else { continue };
        bytes += if data.is_dir() { bytes_on_disk(&file.path())? } else { data.blocks() * 512 };
    }
    Ok(bytes)
}

/// A number from the system's information about a process; 0 if it is missing.
fn proc_field(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Bytes that a process has written to disks. `process` is its name in `/proc`.
pub(crate) fn bytes_written(process: &str) -> u64 {
    proc_field(&fs::read_to_string(format!("/proc/{process}/io")).unwrap_or_default(), "write_bytes:")
}

/// Time limit of a step that is not measured.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two checks.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Where a member listens for its peers, and where they dial it. The two differ if a relay is between them.
#[derive(Clone, Copy)]
struct PeerAddress {
    listen: SocketAddr,
    advertised: SocketAddr,
}

impl PeerAddress {
    fn allocate(delays: Option<Delays>) -> anyhow::Result<PeerAddress> {
        let listen = free_address()?;
        let relay = delays.map(|delays| Relay::start(listen, delays)).transpose()?;
        Ok(PeerAddress { listen, advertised: relay.map_or(listen, |relay| relay.address) })
    }
}

/// A member's directory and its process, which is killed when this is dropped.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    pub(crate) socket: PathBuf,
    pub(crate) id: u64,
    pub(crate) client_port: Option<SocketAddr>,
    health_port: Option<SocketAddr>,
    peer: PeerAddress,
    process: Child,
}

/// Resources that a process has used since its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// User and system time in seconds.
    pub(crate) cpu: f64,
    /// Bytes written to the disk.
    pub(crate) written: u64,
    /// Largest resident memory in bytes.
    pub(crate) resident: u64,
    /// Current resident memory in bytes.
    pub(crate) resident_now: u64,
}

/// Resources that a process has used so far; zero if the system does not report them. `process` is its name in
/// `/proc`.
pub(crate) fn usage(process: &str) -> Usage {
    let read = |file: &str| fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default();
    let (stat, status) = (read("stat"), read("status"));
    // After the name in brackets, which may contain spaces: utime and stime are fields 12 and 13, in ticks of 10 ms.
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest).unwrap_or_default();
    let ticks: u64 = fields.split_whitespace().skip(11).take(2).filter_map(|t| t.parse::<u64>().ok()).sum();
    Usage {
        cpu: ticks as f64 / 100.0,
        written: bytes_written(process),
        resident: proc_field(&status, "VmHWM:") << 10,
        resident_now: proc_field(&status, "VmRSS:") << 10,
    }
}

/// The running processes that the main thread of a process has started.
pub(crate) fn children(process: &str) -> Vec<String> {
    let list = fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap_or_default();
    list.split_whitespace().map(str::to_owned).collect()
}

/// As [`usage`], including child processes, both running and exited.
pub(crate) fn usage_with_children(process: &str) -> Usage {
    let mut all = usage(process);
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest).unwrap_or_default();
    let ended: u64 = fields.split_whitespace().skip(13).take(2).filter_map(|t| t.parse::<u64>().ok()).sum();
    all.cpu += ended as f64 / 100.0;
    for child in children(process).iter().map(|child| usage_with_children(child)) {
        all.cpu += child.cpu;
        all.written += child.written;
    }
    all
}

impl Member {
    /// Starts a process with the existing content of its directory.
    /// With `credentials`, it uses TLS and has a client port.
    fn start(
        setup: &Setup,
        dir: &Path,
        name: &str,
        peer: PeerAddress,
        credentials: Option<&Path>,
    ) -> anyhow::Result<Member> {
        let (socket, data) = (dir.join(format!("{name}.sock")), dir.join(name));
        let sidecar = &setup.sidecar;
        let mut command = setup.profile.command(sidecar);
        for (variable, _) in std::env::vars().filter(|(variable, _)| variable.starts_with("SYNOD_")) {
            command.env_remove(variable);
        }
        command.arg("run").arg("--data-dir").arg(&data).arg("--socket").arg(&socket);
        command.args(["--peer-listen", &peer.listen.to_string(), "--name", name]);
        command.arg(format!("--advertise={}", peer.advertised));
        command.arg("--peers-file").arg(dir.join("peers"));
        let client_port = (setup.has_open_ports || credentials.is_some()).then(free_address).transpose()?;
        let health_port = setup.has_open_ports.then(free_address).transpose()?;
        command.args(client_port.map(|port| format!("--client-listen={port}")));
        command.args(health_port.map(|port| format!("--health-listen={port}")));
        command.envs(setup.memory_budget.map(|size| ("SYNOD_MEMORY_BUDGET", format!("{size}MiB"))));
        if let Some(credentials) = credentials {
            command
                .arg("--tls-dir")
                .arg(credentials)
                .arg("--access-file")
                .arg(credentials.join("access.json"));
        }
        // As in a pod.
        command.env("MALLOC_ARENA_MAX", "1").env("GLIBC_TUNABLES", "glibc.malloc.tcache_count=64");
        let log = std::env::var("SYNOD_LOG").unwrap_or_else(|_| "warn".to_owned());
        command.args(["--log", &log]).stdin(Stdio::null());
        let process = command.spawn().with_context(|| format!("{} cannot be started", sidecar.display()))?;
        Ok(Member {
            name: name.to_owned(),
            dir: data,
            socket,
            id: 0,
            client_port,
            health_port,
            peer,
            process,
        })
    }

    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(&self.socket)?)
    }

    pub(crate) async fn status(&self) -> anyhow::Result<StatusResponse> {
        Ok(synod_client::wire::status(&self.client()?).await?)
    }

    /// The value of a metric without labels.
    pub(crate) async fn metric(&self, name: &str) -> anyhow::Result<u64> {
        let mut stream =
            TcpStream::connect(self.health_port.context("the member has no health port")?).await?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await?;
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("there is no metric {name}"))?.parse::<f64>()? as u64)
    }

    /// The process id.
    pub(crate) fn process(&self) -> String {
        self.process.id().to_string()
    }

    /// Resources that the process has used so far; zero if the system does not report them.
    pub(crate) fn usage(&self) -> Usage {
        usage(&self.process())
    }

    /// Pauses the process: like a lost node, it neither responds nor resets connections.
    pub(crate) fn pause(&self) -> anyhow::Result<()> {
        let result = Command::new("kill").args(["-STOP", &self.process.id().to_string()]).status()?;
        if !result.success() {
            bail!("{} cannot be paused", self.name);
        }
        Ok(())
    }

    /// Kills the process.
    pub(crate) fn end(&mut self) {
        // It may have ended by itself.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end();
    }
}

/// An address below the ephemeral ports, so that no connection takes it before its server listens.
pub(crate) fn free_address() -> anyhow::Result<SocketAddr> {
    const PORTS: Range<u32> = 20_000..32_000;
    static TRIED: AtomicU32 = AtomicU32::new(0);
    for _ in PORTS {
        // Concurrent benchmarks begin at different ports.
        let number = std::process::id() * 500 + TRIED.fetch_add(1, Ordering::Relaxed);
        let port = PORTS.start + number % (PORTS.end - PORTS.start);
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port as u16)) {
            return Ok(listener.local_addr()?);
        }
    }
    bail!("no port is free")
}

pub(crate) fn member_id(id: u64) -> String {
    format!("{id:016x}")
}

/// Repeats a check until it returns a value.
pub(crate) async fn poll_until<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut poll: impl FnMut() -> F,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        if let Some(found) = poll().await {
            return Ok(found);
        }
        if began.elapsed() > TIMEOUT {
            bail!("{what}: not within {} s", TIMEOUT.as_secs());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A cluster of processes, in a directory that is removed with it.
pub(crate) struct Cluster {
    /// Declared before the directory, so that the processes are killed before it is removed.
    pub(crate) members: Vec<Member>,
    dir: tempfile::TempDir,
    setup: Setup,
    started: usize,
    /// The directory with the certificates and the access file, if the members have client ports.
    credentials: Option<PathBuf>,
}

impl Cluster {
    /// Starts and forms a cluster of three.
    pub(crate) async fn start(setup: &Setup) -> anyhow::Result<Cluster> {
        Cluster::start_formed(setup, 3).await
    }

    /// Starts and forms a cluster of `voters` members.
    pub(crate) async fn start_formed(setup: &Setup, voters: usize) -> anyhow::Result<Cluster> {
        Cluster::form(setup, voters, None).await
    }

    /// Starts and forms a cluster of three with TLS and client ports. `credentials` are those of `synod dev --auth`.
    pub(crate) async fn start_with_client_ports(
        setup: &Setup,
        credentials: &Path,
    ) -> anyhow::Result<Cluster> {
        Cluster::form(setup, 3, Some(credentials.to_owned())).await
    }

    async fn form(setup: &Setup, voters: usize, credentials: Option<PathBuf>) -> anyhow::Result<Cluster> {
        let dir = temp_dir(setup.dir.as_deref())?;
        let (members, id) = (Vec::new(), uuid::Uuid::new_v4());
        let mut cluster = Cluster { members, dir, setup: setup.clone(), started: 0, credentials };
        for _ in 0..voters {
            cluster.add().await?;
        }
        let mut arguments = vec!["initialize".to_owned(), format!("--cluster-id={id}")];
        let members = &cluster.members;
        arguments.extend(members.iter().map(|m| format!("--member={}={}", member_id(m.id), m.name)));
        for member in 0..cluster.members.len() {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            cluster.admin(member, &arguments)?;
        }
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Starts one more member with an empty directory.
    pub(crate) async fn add(&mut self) -> anyhow::Result<usize> {
        let name = format!("dev-{}", self.started);
        self.started += 1;
        let mut member = Member::start(
            &self.setup,
            self.dir.path(),
            &name,
            PeerAddress::allocate(self.setup.peer_delays)?,
            self.credentials.as_deref(),
        )?;
        let peers = self
            .members
            .iter()
            .chain([&member])
            .map(|m| format!("{}\n", m.peer.advertised))
            .collect::<String>();
        fs::write(self.dir.path().join("peers"), peers)?;
        member.id = poll_until("the member starts", || async { member.status().await.ok() }).await?.member;
        self.members.push(member);
        Ok(self.members.len() - 1)
    }

    /// Kills the processes of these members, then starts new ones with the same directories. Returns
    /// the time in between.
    pub(crate) fn restart(&mut self, members: Range<usize>) -> anyhow::Result<Instant> {
        let members = &mut self.members[members];
        members.iter_mut().for_each(Member::end);
        let began = Instant::now();
        for member in members {
            let id = member.id;
            *member = Member::start(
                &self.setup,
                self.dir.path(),
                &member.name,
                member.peer,
                self.credentials.as_deref(),
            )?;
            member.id = id;
        }
        Ok(began)
    }

    /// Runs an admin command at a member.
    pub(crate) fn admin(&self, member: usize, arguments: &[&str]) -> anyhow::Result<Output> {
        let (command, rest) = arguments.split_first().context("no command")?;
        let dir = &self.members[member].dir;
        let mut process = Command::new(self.setup.program());
        process.args(["admin", command, "--data-dir"]).arg(dir).args(rest).stdin(Stdio::null());
        let output = tokio::task::block_in_place(|| process.output())?;
        if !output.status.success() {
            bail!("{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(output)
    }

    /// The index of the leader.
    pub(crate) async fn leader(&self) -> anyhow::Result<usize> {
        poll_until("a member leads", || async {
            for (number, member) in self.members.iter().enumerate() {
                if member.status().await.is_ok_and(|status| status.role() == Role::Leader) {
                    return Some(number);
                }
            }
            None
        })
        .await
    }

    /// Waits until every member has everything on disk that the leader knows to be chosen.
    pub(crate) async fn wait_replicated(&self) -> anyhow::Result<()> {
        let through = self.members[self.leader().await?].status().await?.chosen_through;
        for member in &self.members {
            poll_until("a follower has it on its disk", || async {
                member.status().await.is_ok_and(|status| status.durable_through >= through).then_some(())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until every member has its connection to every other one.
    pub(crate) async fn wait_until_connected(&self) -> anyhow::Result<()> {
        for member in &self.members {
            let others = self.members.len() - 1;
            poll_until("the members are connected", || async {
                let peers = member.status().await.ok()?.peers;
                (peers.iter().filter(|peer| peer.connected).count() == others).then_some(())
            })
            .await?;
        }
        Ok(())
    }
}
