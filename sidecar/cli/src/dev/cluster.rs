//! The members of a dev cluster: processes of their own, on ports of 127.0.0.1.

use super::backup::Backup;
use super::links::{Link, Links};
use super::remote::RemoteOptions;
use super::{Options, Target, http};
use crate::backup::BackupOptions;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde::Serialize;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use synod_api::dev_clock;
use synod_api::listen::SOCKET_PATH_BYTES;
use synod_client::wire::channel;
use synod_client::{Client, Consistency, MemberState, Role, Status};
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::admin::v1::{GenesisMember, InitializeRequest};
use synod_server::ADMIN_SOCKET;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

pub(super) const MAX_MEMBERS: u8 = 15;
/// The file with the members' addresses, in the cluster's directory.
const PEERS_FILE: &str = "peers";
pub(super) const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The same where the wait is only for a disk, and adds to each test of an application.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The most that the time may be advanced in total: due times end in 2199, and a delay may have 100 years.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(50 * 365 * 86_400);
/// Timeout of a request for a member's role.
const ROLE_TIMEOUT: Duration = Duration::from_secs(1);

/// What a fault does to one member.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Kill,
    Start,
    Pause,
    Resume,
    Cut,
    Heal,
    /// Delays its links by so many milliseconds each way.
    Slow(u32),
}

/// One member, running or not.
#[derive(Debug, Default)]
struct Member {
    child: Option<Child>,
    is_paused: bool,
}

/// A cluster of processes.
#[derive(Debug)]
pub(super) struct Cluster {
    dir: PathBuf,
    health_port: Option<u16>,
    limits: crate::run::ClientLimits,
    remote: RemoteOptions,
    archive: BackupOptions,
    log: String,
    /// One for each possible member. The first `size` belong to the cluster.
    members: Vec<Mutex<Member>>,
    size: AtomicUsize,
    links: Links,
    /// Locked for the whole of a backup, a restore, a change of the members or an advance of the time.
    backup: Mutex<Option<Arc<Backup>>>,
}

/// A member, as `synod dev show` prints it.
#[derive(Debug, Serialize)]
pub(super) struct MemberInfo {
    pub(super) number: usize,
    socket: PathBuf,
    /// running, paused or stopped.
    pub(super) state: &'static str,
    pub(super) is_cut: bool,
    pub(super) slow_ms: u128,
}

/// Why a fault cannot be injected.
#[derive(Debug, thiserror::Error)]
pub(super) enum FaultError {
    /// There is no such member.
    #[error("there is no member {number}: the members are 0 to {last}")]
    NoMember {
        /// The number that was requested.
        number: usize,
        /// The highest one.
        last: usize,
    },
    /// The member is in another state.
    #[error("member {number} {is}")]
    State {
        /// The member.
        number: usize,
        /// What it is.
        is: &'static str,
    },
    /// No member has the role.
    #[error("no running member is a {0} now: try again after the election, or give a member's number")]
    NoRole(Target),
    /// A system call failed.
    #[error("member {number}: {source}")]
    System {
        /// The member.
        number: usize,
        /// The operating system's error.
        source: std::io::Error,
    },
}

impl Member {
    fn pid(&self, number: usize) -> Result<Pid, FaultError> {
        let child = self.child.as_ref().and_then(Child::id);
        let pid = child.and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        pid.ok_or(FaultError::State { number, is: "does not run" })
    }

    fn signal(&self, number: usize, signal: Signal) -> Result<(), FaultError> {
        kill_process(self.pid(number)?, signal)
            .map_err(|error| FaultError::System { number, source: error.into() })
    }

    /// Stops the process, and waits until it has: on a busy machine its threads serve requests for a while after the signal.
    async fn suspend(&self, number: usize) -> Result<(), FaultError> {
        self.signal(number, Signal::STOP)?;
        let options =
            WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while waitid(WaitId::Pid(self.pid(number)?), options).is_ok_and(|status| status.is_none()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}

/// Waits until the members that are not cut off have applied all that is chosen.
async fn wait_until_applied(members: &[MemberInfo]) -> anyhow::Result<()> {
    for member in members.iter().filter(|member| !member.is_cut) {
        Client::connect(&member.socket)?.tail(Consistency::Linearizable).await?;
    }
    Ok(())
}

/// Rejects a directory in which the last member's sockets could not be bound.
pub(super) fn check_socket_paths(dir: &Path, replicas: u8) -> anyhow::Result<()> {
    let longest = dir.join(format!("dev-{}", replicas - 1)).join(ADMIN_SOCKET);
    ensure!(
        longest.as_os_str().len() <= SOCKET_PATH_BYTES,
        "the socket {} would have more than {SOCKET_PATH_BYTES} bytes: choose a shorter --dir",
        longest.display()
    );
    Ok(())
}

impl Cluster {
    /// Starts the members.
    pub(super) async fn start(dir: &Path, replicas: u8, options: &Options) -> anyhow::Result<Cluster> {
        let cluster = Cluster {
            dir: dir.to_owned(),
            health_port: options.health_port,
            limits: options.limits,
            remote: options.remote.clone(),
            archive: options.archive.clone(),
            log: options.log.clone(),
            members: (0..MAX_MEMBERS).map(|_| Mutex::default()).collect(),
            size: AtomicUsize::default(),
            links: Links::open(MAX_MEMBERS).await.context("cannot allocate ports of 127.0.0.1")?,
            backup: Mutex::default(),
        };
        cluster.set_size(usize::from(replicas))?;
        cluster.start_all().await?;
        Ok(cluster)
    }

    pub(super) fn size(&self) -> usize {
        self.size.load(Ordering::SeqCst)
    }

    /// Checks that there are sockets and ports for so many members.
    pub(super) fn check_size(&self, replicas: u8) -> anyhow::Result<()> {
        check_socket_paths(&self.dir, replicas)?;
        self.remote.check_ports(replicas)
    }

    /// Sets the number of members, and publishes their addresses. It starts and stops no process.
    pub(super) fn set_size(&self, size: usize) -> anyhow::Result<()> {
        let addresses: Vec<String> =
            self.links.addresses()[..size].iter().map(|of| format!("{}\n", of.proxy)).collect();
        // Running members must never read half of the list.
        let path = self.dir.join(PEERS_FILE);
        let draft = path.with_extension("new");
        let written =
            std::fs::write(&draft, addresses.concat()).and_then(|()| std::fs::rename(&draft, &path));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        self.size.store(size, Ordering::SeqCst);
        Ok(())
    }

    /// Excludes the other commands that concern the whole cluster.
    pub(super) async fn lock(&self) -> MutexGuard<'_, Option<Arc<Backup>>> {
        self.backup.lock().await
    }

    /// Starts the members that do not run, and repairs all links.
    async fn start_all(&self) -> anyhow::Result<()> {
        for number in 0..self.size() {
            self.start_member(number).await?;
        }
        Ok(())
    }

    /// Starts a member unless it runs, and repairs its links.
    pub(super) async fn start_member(&self, number: usize) -> anyhow::Result<()> {
        self.links.change(number, |link| *link = Link::default());
        let mut member = self.members[number].lock().await;
        if member.child.is_none() {
            member.child = Some(self.spawn(number).with_context(|| format!("member {number} cannot start"))?);
        }
        Ok(())
    }

    /// Kills a member if it runs, and deletes its data and its sockets.
    pub(super) async fn delete_member(&self, number: usize) -> anyhow::Result<()> {
        let mut member = self.members[number].lock().await;
        if let Some(mut child) = std::mem::take(&mut *member).child {
            child.kill().await?;
        }
        for socket in [self.socket(number), self.clock_socket(number)] {
            // A member that never started has none.
            drop(std::fs::remove_file(socket));
        }
        let dir = self.data_dir(number);
        if dir.exists() {
            std::fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
        }
        Ok(())
    }

    /// The members that run, are not cut off, and have not left the log.
    pub(super) async fn healthy_members(&self) -> Vec<usize> {
        let has_left =
            |state| matches!(state, MemberState::Removed | MemberState::Quarantined | MemberState::Halted);
        let mut healthy = Vec::new();
        for member in self.show().await {
            if member.state == "running"
                && !member.is_cut
                && let Ok(status) = self.status(member.number, Instant::now() + STARTUP_TIMEOUT).await
                && !has_left(status.state)
            {
                healthy.push(member.number);
            }
        }
        healthy
    }

    /// The members that an interrupted scale-up or wipe has left outside an existing log.
    pub(super) async fn unjoined_members(&self) -> anyhow::Result<Vec<usize>> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        let mut unjoined = Vec::new();
        for number in 0..self.size() {
            let state = self.status(number, deadline).await?.state;
            if matches!(state, MemberState::Uninitialized | MemberState::Joining) {
                unjoined.push(number);
            }
        }
        let has_log = unjoined.len() < self.size();
        Ok(if has_log { unjoined } else { Vec::new() })
    }

    /// Takes a backup from the members that run, which restart for it.
    pub(super) async fn backup(&self) -> anyhow::Result<()> {
        let mut backup = self.backup.lock().await;
        let sources: Vec<PathBuf> =
            self.stop().await.into_iter().map(|number| self.data_dir(number)).collect();
        let dir = self.dir.clone();
        // Not `block_in_place`: it would retire this thread, and members end with the thread that started them.
        let taken = spawn_blocking(move || Backup::take(&sources, &dir)).await?;
        self.start_all().await?;
        *backup = Some(Arc::new(taken?));
        self.form().await
    }

    /// Replaces the log by the backup, under a new id.
    pub(super) async fn restore(&self) -> anyhow::Result<()> {
        let backup = self.backup.lock().await;
        let backup = backup.clone().context("there is no backup: take one with `synod dev backup`")?;
        self.stop().await;
        let targets: Vec<PathBuf> = (0..self.size()).map(|number| self.data_dir(number)).collect();
        spawn_blocking(move || backup.restore(&targets)).await??;
        self.start_all().await?;
        self.form().await
    }

    /// Advances log time and the wall clocks. When it returns, a claim at any member that is not cut off gets what is due.
    pub(super) async fn advance_time(&self, by: Duration) -> anyhow::Result<()> {
        let _exclusive = self.backup.lock().await;
        let offset = dev_clock::read_offset(&self.dir)?.saturating_add(by);
        ensure!(offset <= MAX_CLOCK_OFFSET, "the time can be advanced by at most 50 years in total");
        let mut members = self.show().await;
        members.retain(|member| member.state != "stopped");
        ensure!(
            members.iter().all(|member| member.state == "running"),
            "a member is paused: resume it first"
        );
        for number in Vec::from_iter(members.iter().map(|member| member.number)) {
            if self.status(number, Instant::now() + STARTUP_TIMEOUT).await?.state == MemberState::Removed {
                members.retain(|member| member.number != number);
            }
        }
        // It also waits for an election.
        wait_until_applied(&members).await?;
        let leader = self.resolve(Target::Leader).await?;
        // Log time comes first: it would end the lease of a timer that a worker has just claimed.
        self.clock_request(leader, &format!("/log-time/{}", by.as_millis())).await?;
        dev_clock::write_offset(&self.dir, offset)?;
        for member in &members {
            self.clock_request(member.number, "/wall-clock").await?;
        }
        self.clock_request(leader, "/due-clock").await?;
        wait_until_applied(&members).await
    }

    fn clock_socket(&self, number: usize) -> PathBuf {
        dev_clock::socket_path(&self.dir, &format!("dev-{number}"))
    }

    async fn clock_request(&self, number: usize, path: &str) -> anyhow::Result<()> {
        let socket = self.clock_socket(number);
        let response = tokio::time::timeout(STARTUP_TIMEOUT, http::request(&socket, "POST", path)).await;
        response.with_context(|| format!("member {number} did not respond"))?.map(drop)
    }

    /// Returns the number of a member. Of several that claim to lead, the one with the newest epoch is the leader.
    pub(super) async fn resolve(&self, target: Target) -> Result<usize, FaultError> {
        let role = match target {
            Target::Number(number) => return Ok(number),
            Target::Leader => Role::Leader,
            Target::Follower => Role::Follower,
        };
        let mut found = None;
        for member in self.show().await.iter().filter(|member| member.state == "running") {
            let Ok(client) = Client::connect(&member.socket) else { continue };
            let status =
                client.timeout(ROLE_TIMEOUT).status().await.ok().filter(|status| status.role == role);
            found = found.max(status.map(|status| (status.fencing_epoch, member.number)));
        }
        found.map(|(_, number)| number).ok_or(FaultError::NoRole(target))
    }

    pub(super) fn socket(&self, number: usize) -> PathBuf {
        self.dir.join(format!("dev-{number}.sock"))
    }

    /// Where a member serves its metrics, which the web UI shows.
    pub(super) fn health_address(&self, number: usize) -> SocketAddr {
        match self.health_port.zip(u16::try_from(number).ok()) {
            Some((port, number)) => (Ipv4Addr::LOCALHOST, port.saturating_add(number)).into(),
            None => self.links.addresses()[number].health,
        }
    }

    pub(super) fn data_dir(&self, number: usize) -> PathBuf {
        self.dir.join(format!("dev-{number}"))
    }

    fn spawn(&self, number: usize) -> std::io::Result<Child> {
        let addresses = self.links.addresses()[number];
        let mut command = Command::new(std::env::current_exe()?);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SYNOD_")) {
            command.env_remove(name);
        }
        command.envs(self.remote.member_environment(&self.dir, number));
        command.envs(self.archive.member_environment());
        command.arg("run").args(["--name", &format!("dev-{number}")]);
        command.arg("--data-dir").arg(self.data_dir(number)).arg("--socket").arg(self.socket(number));
        command.arg(format!("--peer-listen={}", addresses.member));
        command.arg(format!("--advertise={}", addresses.proxy));
        command.arg(format!("--dev-number={number}"));
        command.arg("--peers-file").arg(self.dir.join(PEERS_FILE));
        command.arg(format!("--health-listen={}", self.health_address(number)));
        command.args(["--disk-reserve", &(16_u64 << 20).to_string(), "--log", &self.log]);
        command.arg(format!("--max-subscriptions={}", self.limits.max_subscriptions));
        command.arg(format!("--memory-budget={}", self.limits.memory_budget.bytes()));
        command.arg(format!("--end-with={}", std::process::id()));
        command.arg("--dev-clock").arg(&self.dir);
        // Ctrl-C is this process's alone: it ends the members in order.
        command.process_group(0).kill_on_drop(true).stdin(std::process::Stdio::null()).spawn()
    }

    pub(super) fn check_number(&self, number: usize) -> Result<(), FaultError> {
        let last = self.size() - 1;
        if number <= last { Ok(()) } else { Err(FaultError::NoMember { number, last }) }
    }

    /// Injects a fault.
    pub(super) async fn inject_fault(&self, number: usize, action: Action) -> Result<(), FaultError> {
        self.check_number(number)?;
        let mut member = self.members[number].lock().await;
        match action {
            Action::Kill => {
                let mut child =
                    member.child.take().ok_or(FaultError::State { number, is: "does not run" })?;
                member.is_paused = false;
                child.kill().await.map_err(|source| FaultError::System { number, source })?;
            }
            Action::Start if member.child.is_some() => {
                return Err(FaultError::State { number, is: "runs already" });
            }
            Action::Start => {
                member.child =
                    Some(self.spawn(number).map_err(|source| FaultError::System { number, source })?);
            }
            Action::Pause => {
                member.suspend(number).await?;
                member.is_paused = true;
            }
            Action::Resume => {
                member.signal(number, Signal::CONT)?;
                member.is_paused = false;
            }
            Action::Cut => self.links.change(number, |link| link.is_cut = true),
            Action::Heal => self.links.change(number, |link| *link = Link::default()),
            Action::Slow(by) => {
                self.links.change(number, |link| link.delay = Duration::from_millis(u64::from(by)))
            }
        }
        Ok(())
    }

    /// Returns the current state of each member.
    pub(super) async fn show(&self) -> Vec<MemberInfo> {
        let mut infos = Vec::new();
        for (number, link) in self.links.now().into_iter().take(self.size()).enumerate() {
            let member = self.members[number].lock().await;
            let state = match &member.child {
                None => "stopped",
                Some(_) if member.is_paused => "paused",
                Some(_) => "running",
            };
            let (is_cut, slow_ms) = (link.is_cut, link.delay.as_millis());
            infos.push(MemberInfo { number, socket: self.socket(number), state, is_cut, slow_ms });
        }
        infos
    }

    /// Returns the members that have exited on their own since the last poll, with their exit statuses.
    pub(super) async fn take_exited_members(&self) -> Vec<(usize, ExitStatus)> {
        let mut ended = Vec::new();
        for (number, member) in self.members.iter().enumerate() {
            let mut member = member.lock().await;
            if let Some(Ok(Some(how))) = member.child.as_mut().map(Child::try_wait) {
                *member = Member::default();
                ended.push((number, how));
            }
        }
        ended
    }

    /// Polls a member until it returns its status.
    async fn status(&self, number: usize, deadline: Instant) -> anyhow::Result<Status> {
        let client = Client::connect(self.socket(number))?;
        loop {
            // The client would back off while the socket is missing.
            if UnixStream::connect(self.socket(number)).await.is_ok()
                && let Ok(status) = client.status().await
            {
                return Ok(status);
            }
            if let Some((number, how)) = self.take_exited_members().await.first() {
                bail!("member {number} ended ({how}): see its log");
            }
            if Instant::now() > deadline {
                bail!("member {number} did not respond within {} s", STARTUP_TIMEOUT.as_secs());
            }
            tokio::time::sleep(SHORT_POLL_INTERVAL).await;
        }
    }

    /// Initialises empty members; waits until all are ready, except those that were removed.
    pub(super) async fn form(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        let mut bootstrap_members = Vec::new();
        let mut empty = 0;
        for number in 0..self.size() {
            let status = self.status(number, deadline).await?;
            empty += usize::from(status.state == MemberState::Uninitialized);
            bootstrap_members.push(GenesisMember { member: status.member, name: format!("dev-{number}") });
        }
        let initialized = bootstrap_members.len() - empty;
        if initialized > 0 && empty > 0 {
            bail!(
                "{empty} members have not joined the log: complete the change with `synod dev scale {}`",
                self.size()
            );
        }
        if initialized == 0 {
            let cluster_id = Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes());
            let request =
                InitializeRequest { cluster_id, members: bootstrap_members, ..InitializeRequest::default() };
            for number in 0..self.size() {
                let channel = channel(&self.data_dir(number).join(ADMIN_SOCKET))?;
                AdminClient::new(channel).initialize(request.clone()).await?;
            }
        }
        let is_settled = |status: Status| status.ready || status.state == MemberState::Removed;
        for number in 0..self.size() {
            while !is_settled(self.status(number, deadline).await?) {
                if Instant::now() > deadline {
                    bail!(
                        "the cluster did not find a leader within {} s; see the log",
                        STARTUP_TIMEOUT.as_secs()
                    );
                }
                if self.size() == 1 {
                    self.clock_request(number, "/election").await?;
                    tokio::time::sleep(SHORT_POLL_INTERVAL).await;
                } else {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    /// Ends all members, and waits for them. Returns the numbers of those that closed their disks.
    pub(super) async fn stop(&self) -> Vec<usize> {
        let mut children = Vec::new();
        for (number, member) in self.members.iter().enumerate() {
            let member = std::mem::take(&mut *member.lock().await);
            for signal in [Signal::CONT, Signal::TERM] {
                // A member that has already exited needs no signal.
                drop(member.signal(number, signal));
            }
            children.extend(member.child.map(|child| (number, child)));
        }
        let mut closed = Vec::new();
        for (number, mut child) in children {
            if child.wait().await.is_ok_and(|status| status.success()) {
                closed.push(number);
            }
        }
        for number in 0..self.size() {
            // A member that never started has none.
            drop(std::fs::remove_file(self.clock_socket(number)));
        }
        closed
    }
}
